//! The `dns` probe: checks over UDP that a name server resolves a name.

use std::{
    collections::{BTreeSet, hash_map::RandomState},
    hash::BuildHasher as _,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    time::Duration,
};

use hickory_proto::{
    op::{Header, Message, MessageType, OpCode, Query},
    rr::{DNSClass, Name, Record, RecordType},
    serialize::binary::{BinDecodable as _, BinDecoder},
};
use tasuki_core::{
    config::TypedConfig,
    monitor::{ProbeError, ProbeOutput, ProbeRequest},
    types::{AttributeKind, BuiltIn, Preset},
};
use tasuki_system::running_timeout::within;
use tokio::net::UdpSocket;

use crate::{
    current_step::CurrentStep,
    dialogue::{REMOTE_ADDRESS, ReceiveBuffer, Server, invalid_setting, port},
    rights::Rights,
    sockets,
    table::{Fault, ProbeType, TEXT, key},
};

pub(crate) const PROBE: ProbeType = ProbeType {
    name: "dns",
    doc: "a name server resolves a name",
    keys: &[
        REMOTE_ADDRESS,
        port("Its port; by default 53."),
        BuiltIn { required: true, ..key("ask", TEXT, "The name to resolve, such as `shop.example.com`.") },
        BuiltIn {
            default: Preset::Text("A"),
            ..key("record", AttributeKind::Word(&["A", "AAAA"]), "The record type, for IPv4 or IPv6")
        },
        key("contains", TEXT, "An address that must be in its answer."),
    ],
    check: |given| Question::of(given).map(drop),
    rights: Rights::UNPRIVILEGED,
    run: |order, _places| Box::pin(run_probe(order)),
};

/// Retransmission interval.
const RETRANSMIT_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum size of a UDP response without EDNS.
const MAX_RESPONSE_BYTES: usize = 512;

/// The query, and the expected result.
#[derive(Debug)]
struct Question {
    server: Server,
    query: Query,
    contains: Option<IpAddr>,
}

impl Question {
    fn of(given: &TypedConfig) -> Result<Self, Fault> {
        let server = Server::remote(given, (53, 53))?;
        let name = parse_name(given.text("ask")).ok_or_else(|| Fault {
            key: "ask",
            why: "is not a valid DNS name".to_owned(),
            expected: "a name such as `shop.example.com`; write non-ASCII names as `xn--…`",
        })?;
        let (record, kind) = match given.text("record") {
            "AAAA" => (RecordType::AAAA, "an IPv6 address, or `record = \"A\"`"),
            _ => (RecordType::A, "an IPv4 address, or `record = \"AAAA\"`"),
        };
        let contains = Some(given.text("contains")).filter(|text| !text.is_empty());
        let wrong = || Fault {
            key: "contains",
            why: "is not an address of this record type".to_owned(),
            expected: kind,
        };
        let fits = |address: &IpAddr| address.is_ipv6() == (record == RecordType::AAAA);
        let contains = contains.map(|text| text.parse().ok().filter(fits).ok_or_else(wrong)).transpose()?;
        Ok(Self { server, query: Query::query(name, record), contains })
    }

    fn message(&self, id: u16) -> Message {
        let mut message = Message::new(id, MessageType::Query, OpCode::Query);
        message.metadata.recursion_desired = true;
        message.add_query(self.query.clone());
        message
    }

    /// Checks a response against the expected result.
    fn check_answer(&self, answer: Answer) -> Result<(), ProbeError> {
        let found = &answer.addresses;
        match self.contains {
            // SERVFAIL is typically about an upstream server, and REFUSED about this client.
            _ if matches!(answer.code, 2 | 5) => Err(ProbeError::Degraded(describe_rcode(answer.code))),
            _ if answer.code != 0 => Err(describe_rcode(answer.code).into()),
            _ if found.is_empty() => Err(format!("the name has no {} record", self.query.query_type).into()),
            Some(address) if !found.contains(&address) => {
                let found: Vec<String> = found.iter().map(ToString::to_string).collect();
                let cut = if answer.truncated { " (truncated)" } else { "" };
                Err(format!("{}{cut} without {address}", found.join(", ")).into())
            }
            _ => Ok(()),
        }
    }
}

/// Accepts only host and service names, which the library does not check in raw labels.
fn parse_name(name: &str) -> Option<Name> {
    let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
    let labels = name.strip_suffix('.').unwrap_or(name).split('.').map(str::as_bytes);
    Name::from_labels(labels).ok().filter(|_| is_plain)
}

/// The name and meaning of a response code.
fn describe_rcode(code: u8) -> String {
    let description = match code {
        1 => "FORMERR: the server did not understand the query",
        2 => "SERVFAIL: the server could not resolve the name",
        3 => "NXDOMAIN: there is no such name",
        5 => "REFUSED: the server refused the query",
        _ => return format!("error {code}"),
    };
    description.to_owned()
}

#[derive(Debug, Default, PartialEq, Eq)]
struct Answer {
    code: u8,
    /// The response was truncated.
    truncated: bool,
    addresses: BTreeSet<IpAddr>,
}

/// Parses the response to the query `asked`; `None` for any other packet. It is read record by record, because a
/// truncated response may end anywhere.
fn parse_response(answer: &[u8], asked: &Message) -> Option<Answer> {
    let mut decoder = BinDecoder::new(answer);
    let Header { metadata, counts } = Header::read(&mut decoder).ok()?;
    if metadata.id != asked.metadata.id || metadata.message_type != MessageType::Response {
        return None;
    }
    let (code, truncated) = (metadata.response_code.low(), metadata.truncation);
    let mut found = Answer { code, truncated, ..Answer::default() };
    if counts.queries == 0 && code != 0 {
        return Some(found); // an error response need not repeat the question
    }
    if Message::read_queries(&mut decoder, counts.queries.into()).ok()? != asked.queries {
        return None;
    }
    for _ in 0..counts.answers {
        let record: Result<Record, _> = Record::read(&mut decoder);
        match record {
            Ok(record) if record.dns_class == DNSClass::IN => found.addresses.extend(record.data.ip_addr()),
            Ok(_) => {}
            Err(_) if truncated => break,
            Err(_) => return None,
        }
    }
    Some(found)
}

async fn run_probe(request: ProbeRequest) -> Result<ProbeOutput, ProbeError> {
    let question = Question::of(&request.what).map_err(invalid_setting)?;
    let (doing, heard, at) = (CurrentStep::default(), ReceiveBuffer::default(), question.server.endpoint());
    let steps = async {
        let socket =
            doing.step(format!("connecting to {at}"), connect_udp(&question.server, request.limit)).await?;
        let answered = async { question.check_answer(send_query(&socket, &question, &heard).await?) };
        doing.step(format!("the response from {at}"), answered).await
    };
    heard.with_timeout(request.limit, &doing, steps).await
}

async fn connect_udp(server: &Server, limit: Duration) -> Result<UdpSocket, ProbeError> {
    let to = sockets::resolve(&server.address, server.port, limit).await?[0];
    let connected = async {
        let any: IpAddr =
            if to.is_ipv6() { Ipv6Addr::UNSPECIFIED.into() } else { Ipv4Addr::UNSPECIFIED.into() };
        let socket = UdpSocket::bind(SocketAddr::new(any, 0)).await?;
        socket.connect(to).await?;
        std::io::Result::Ok(socket)
    };
    connected.await.map_err(|error| sockets::classify(&error))
}

/// Retransmits until a response arrives. The last unrelated packet is kept for the timeout message.
async fn send_query(
    socket: &UdpSocket,
    question: &Question,
    heard: &ReceiveBuffer,
) -> Result<Answer, String> {
    let id = RandomState::new().hash_one(question.server.port) as u16; // unpredictable
    let asked = question.message(id);
    let packet = asked.to_vec().map_err(|error| error.to_string())?;
    let answered = async {
        let mut answer = [0; MAX_RESPONSE_BYTES];
        loop {
            let length = socket.recv(&mut answer).await.map_err(|error| error.to_string())?;
            if let Some(answer) = parse_response(&answer[..length], &asked) {
                return Ok(answer);
            }
            *heard.lock_buffer() = answer[..length].to_vec();
        }
    };
    let mut answered = std::pin::pin!(answered);
    loop {
        socket.send(&packet).await.map_err(|error| error.to_string())?;
        if let Some(answer) = within(RETRANSMIT_INTERVAL, &mut answered).await {
            return answer;
        }
    }
}

#[cfg(test)]
mod tests;
