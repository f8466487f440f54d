//! The `dns` probe: checks over UDP that a name server resolves a name.

use std::{
    collections::{BTreeSet, hash_map::RandomState},
    hash::BuildHasher as _,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    time::Duration,
};

use tasuki_core::{
    config::TypedConfig,
    monitor::{ProbeError, ProbeOutput, ProbeRequest},
    types::{AttributeKind, BuiltIn, Preset},
};
use tasuki_system::running_timeout::within;
use tokio::net::{UdpSocket, lookup_host};

use crate::{
    current_step::CurrentStep,
    dialogue::{REMOTE_ADDRESS, ReceiveBuffer, Server, invalid_setting, port},
    rights::Rights,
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
    rights: Rights::Few,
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
    /// In wire format.
    name: Vec<u8>,
    record: Record,
    contains: Option<IpAddr>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Record {
    A = 1,
    Aaaa = 28,
}

impl Record {
    fn type_name(self) -> &'static str {
        match self {
            Self::A => "A",
            Self::Aaaa => "AAAA",
        }
    }
}

impl Question {
    fn of(given: &TypedConfig) -> Result<Self, Fault> {
        let server = Server::remote(given, (53, 53))?;
        let name = encode(given.text("ask")).ok_or_else(|| Fault {
            key: "ask",
            why: "is not a valid DNS name".to_owned(),
            expected: "a name such as `shop.example.com`; write non-ASCII names as `xn--…`",
        })?;
        let (record, kind) = match given.text("record") {
            "AAAA" => (Record::Aaaa, "an IPv6 address, or `record = \"A\"`"),
            _ => (Record::A, "an IPv4 address, or `record = \"AAAA\"`"),
        };
        let contains = Some(given.text("contains")).filter(|text| !text.is_empty());
        let wrong = || Fault {
            key: "contains",
            why: "is not an address of this record type".to_owned(),
            expected: kind,
        };
        let fits = |address: &IpAddr| address.is_ipv6() == (record == Record::Aaaa);
        let contains = contains.map(|text| text.parse().ok().filter(fits).ok_or_else(wrong)).transpose()?;
        Ok(Self { server, name, record, contains })
    }

    fn packet(&self, id: u16) -> Vec<u8> {
        let recursion_desired = 0x0100_u16;
        let head = [id, recursion_desired, 1, 0, 0, 0];
        let tail = [self.record as u16, CLASS_IN];
        let bytes = |words: &[u16]| words.iter().flat_map(|word| word.to_be_bytes()).collect::<Vec<_>>();
        [bytes(&head), self.name.clone(), bytes(&tail)].concat()
    }

    /// Checks a response against the expected result.
    fn check_answer(&self, answer: Answer) -> Result<(), String> {
        let found = &answer.addresses;
        match self.contains {
            _ if answer.code != 0 => Err(describe_rcode(answer.code)),
            _ if found.is_empty() => Err(format!("the name has no {} record", self.record.type_name())),
            Some(address) if !found.contains(&address) => {
                let found: Vec<String> = found.iter().map(ToString::to_string).collect();
                let cut = if answer.truncated { " (truncated)" } else { "" };
                Err(format!("{}{cut} without {address}", found.join(", ")))
            }
            _ => Ok(()),
        }
    }
}

const CLASS_IN: u16 = 1;

/// `shop.example.com` as labels, each after its length.
fn encode(name: &str) -> Option<Vec<u8>> {
    let mut wire = Vec::new();
    for label in name.strip_suffix('.').unwrap_or(name).split('.') {
        let letter = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_';
        let length = u8::try_from(label.len()).ok().filter(|length| (1..64).contains(length))?;
        if !label.bytes().all(letter) {
            return None;
        }
        wire.push(length);
        wire.extend(label.bytes());
    }
    wire.push(0);
    Some(wire).filter(|wire| wire.len() < 256)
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

/// A cursor over a response.
struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn take(&mut self, length: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.0.split_at_checked(length)?;
        self.0 = rest;
        Some(taken)
    }

    fn read_u16(&mut self) -> Option<u16> {
        self.take(2).map(|bytes| u16::from_be_bytes([bytes[0], bytes[1]]))
    }

    /// A name ends with an empty label or a compression pointer.
    fn skip_name(&mut self) -> Option<()> {
        loop {
            match self.take(1)?[0] {
                0 => return Some(()),
                length @ 1..64 => {
                    self.take(length.into())?;
                }
                192.. => return self.take(1).map(drop),
                _ => return None,
            }
        }
    }
}

/// Parses the response to the query `asked`; `None` for any other packet.
fn parse_response(answer: &[u8], asked: &[u8]) -> Option<Answer> {
    let mut reader = Reader(answer);
    let (id, flags, questions) = (reader.take(2)?, reader.read_u16()?, reader.read_u16()?);
    let (records, _of_others) = (reader.read_u16()?, reader.take(4)?);
    let mut found = Answer { code: (flags & 15) as u8, truncated: flags & 0x0200 != 0, ..Answer::default() };
    if id != &asked[..2] || flags & 0x8000 == 0 {
        return None;
    }
    if questions == 0 && found.code != 0 {
        return Some(found); // an error response need not repeat the question
    }
    if questions != 1 || !reader.take(asked.len() - 12)?.eq_ignore_ascii_case(&asked[12..]) {
        return None;
    }
    for _ in 0..records {
        let record = parse_record(&mut reader);
        match record {
            Some(address) => found.addresses.extend(address),
            None if found.truncated => break,
            None => return None,
        }
    }
    Some(found)
}

/// Parses the next record: `None` if it is malformed, `Some(None)` if it is not an address.
fn parse_record(reader: &mut Reader<'_>) -> Option<Option<IpAddr>> {
    reader.skip_name()?;
    let (kind, class, _time_to_live) = (reader.read_u16()?, reader.read_u16()?, reader.take(4)?);
    let length = reader.read_u16()?;
    let data = reader.take(length.into())?;
    let (v4_octets, v6_octets) = (<[u8; 4]>::try_from(data), <[u8; 16]>::try_from(data));
    Some(match (kind, class) {
        (1, CLASS_IN) => Some(Ipv4Addr::from(v4_octets.ok()?).into()),
        (28, CLASS_IN) => Some(Ipv6Addr::from(v6_octets.ok()?).into()),
        _ => None,
    })
}

async fn run_probe(request: ProbeRequest) -> Result<ProbeOutput, ProbeError> {
    let question = Question::of(&request.what).map_err(invalid_setting)?;
    let (doing, heard, at) = (CurrentStep::default(), ReceiveBuffer::default(), question.server.endpoint());
    let steps = async {
        let socket = doing.step(format!("connecting to {at}"), connect_udp(&question.server)).await?;
        let answered = async { question.check_answer(send_query(&socket, &question, &heard).await?) };
        doing.step(format!("the response from {at}"), answered).await
    };
    heard.with_timeout(request.limit, &doing, steps).await
}

async fn connect_udp(server: &Server) -> Result<UdpSocket, String> {
    let to = async {
        let mut found = lookup_host((server.address.as_str(), server.port)).await?;
        let to = found.next().ok_or_else(|| std::io::Error::other("it has no address"))?;
        let any: IpAddr =
            if to.is_ipv6() { Ipv6Addr::UNSPECIFIED.into() } else { Ipv4Addr::UNSPECIFIED.into() };
        let socket = UdpSocket::bind(SocketAddr::new(any, 0)).await?;
        socket.connect(to).await?;
        std::io::Result::Ok(socket)
    };
    to.await.map_err(|error| error.to_string())
}

/// Retransmits until a response arrives. The last unrelated packet is kept for the timeout message.
async fn send_query(
    socket: &UdpSocket,
    question: &Question,
    heard: &ReceiveBuffer,
) -> Result<Answer, String> {
    let id = RandomState::new().hash_one(question.server.port) as u16; // unpredictable
    let packet = question.packet(id);
    let answered = async {
        let mut answer = [0; MAX_RESPONSE_BYTES];
        loop {
            let length = socket.recv(&mut answer).await.map_err(|error| error.to_string())?;
            if let Some(answer) = parse_response(&answer[..length], &packet) {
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
