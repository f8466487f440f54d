//! The DNS wire format (RFC 1035, RFC 6891), as far as a server for address records needs it.

use std::net::IpAddr;

/// The UDP response limit without EDNS.
const MAX_UDP_BYTES: usize = 512;
/// The UDP response limit with EDNS, which avoids fragmentation.
const MAX_EDNS_UDP_BYTES: usize = 1232;
const HEADER_LEN: usize = 12;

/// Record types.
pub const A: u16 = 1;
pub const NS: u16 = 2;
pub const SOA: u16 = 6;
pub const AAAA: u16 = 28;
const OPT: u16 = 41;
/// The query type for all records.
pub const ANY: u16 = 255;
const CLASS_IN: u16 = 1;

/// The response code (RCODE).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Code {
    Done = 0,
    /// FORMERR: the query cannot be parsed.
    Malformed = 1,
    /// NXDOMAIN.
    NoSuchName = 3,
    /// NOTIMP: only standard queries are supported.
    NotKnown = 4,
    /// REFUSED: the name is outside the zone.
    Refused = 5,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Question {
    /// The query's ID.
    id: [u8; 2],
    flags: u16,
    /// The question section, which is echoed byte for byte.
    raw: Vec<u8>,
    /// The labels of its name.
    pub labels: Vec<Vec<u8>>,
    /// The query type.
    pub kind: u16,
    /// The UDP response limit.
    udp_limit: usize,
    /// The query uses EDNS (RFC 6891), so the response does too.
    edns: bool,
}

/// A parsed message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ParsedQuery {
    /// Not a query. It gets no response, or two servers could loop for ever.
    Nothing,
    /// An invalid query, with the error response.
    Wrong(Vec<u8>),
    Question(Question),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    pub code: Code,
    /// The addresses, in this order.
    pub addresses: Vec<IpAddr>,
    /// The zone's records to include.
    pub authority: Authority,
}

/// The zone's records in a response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Authority {
    /// None: the name is outside the zone.
    Nobody,
    /// None: the response has addresses.
    Unsaid,
    /// The NS record, as the answer.
    Server,
    /// The SOA record, as the answer.
    Start(SoaRecord),
    /// The SOA record in the authority section of a negative response, which gives its TTL.
    Beside(SoaRecord),
}

/// The zone's SOA record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SoaRecord {
    /// How many labels of the question's name come before the zone's.
    pub before: usize,
    /// Grows when something changes.
    pub serial: u32,
}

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

    /// Reads an uncompressed name. Nothing precedes the question that a pointer could refer to.
    fn labels(&mut self) -> Option<Vec<Vec<u8>>> {
        let (mut labels, mut length) = (Vec::new(), 1);
        loop {
            match usize::from(self.take(1)?[0]) {
                0 => return Some(labels),
                label @ 1..64 => {
                    length += label + 1;
                    labels.push(self.take(label)?.to_vec());
                }
                _ => return None,
            }
            if length > 255 {
                return None;
            }
        }
    }
}

#[must_use]
pub fn read(message: &[u8]) -> ParsedQuery {
    let Some((head, rest)) = message.split_at_checked(HEADER_LEN) else { return ParsedQuery::Nothing };
    let u16_at = |at: usize| u16::from_be_bytes([head[2 * at], head[2 * at + 1]]);
    let (id, flags) = ([head[0], head[1]], u16_at(1));
    if flags & 0x8000 != 0 {
        return ParsedQuery::Nothing;
    }
    let wrong = |code| ParsedQuery::Wrong(self::encode_header(id, flags, code, false, [0; 4]));
    if flags >> 11 & 15 != 0 {
        return wrong(Code::NotKnown);
    }
    let mut reader = Reader(rest);
    let asked = (u16_at(2) == 1 && u16_at(3) == 0 && u16_at(4) == 0).then(|| {
        let labels = reader.labels()?;
        let (kind, class) = (reader.read_u16()?, reader.read_u16()?);
        Some((labels, kind, class))
    });
    let Some(Some((labels, kind, class))) = asked else { return wrong(Code::Malformed) };
    let raw = rest[..rest.len() - reader.0.len()].to_vec();
    if class != CLASS_IN {
        return wrong(Code::Refused);
    }
    let mut question = Question { id, flags, raw, labels, kind, udp_limit: MAX_UDP_BYTES, edns: false };
    for _ in 0..u16_at(5) {
        let mut record = || {
            reader.labels()?;
            let (kind, size) = (reader.read_u16()?, reader.read_u16()?);
            reader.take(4)?;
            let length = reader.read_u16()?;
            reader.take(length.into())?;
            Some((kind, size))
        };
        match record() {
            Some((OPT, size)) => {
                (question.edns, question.udp_limit) =
                    (true, usize::from(size).clamp(MAX_UDP_BYTES, MAX_EDNS_UDP_BYTES));
            }
            Some(_) => {}
            None => return wrong(Code::Malformed),
        }
    }
    ParsedQuery::Question(question)
}

/// A response header. `counts` are those of the question, answer, authority and additional sections.
fn encode_header(id: [u8; 2], asked: u16, code: Code, cut: bool, counts: [u16; 4]) -> Vec<u8> {
    let ours = !matches!(code, Code::Refused | Code::Malformed | Code::NotKnown);
    // Set QR, and copy the opcode and RD from the query.
    let flags = 0x8000 | asked & 0x7900 | u16::from(ours) << 10 | u16::from(cut) << 9 | code as u16;
    let mut head = id.to_vec();
    head.extend(flags.to_be_bytes());
    head.extend(counts.into_iter().flat_map(u16::to_be_bytes));
    head
}

impl Question {
    /// Encodes the response. One that is too long for UDP is truncated, so that the client retries over TCP.
    #[must_use]
    pub fn answered(&self, answer: &Answer, ttl: u32, over_udp: bool) -> Vec<u8> {
        let whole = self.encode_response(answer, ttl, false);
        if over_udp && whole.len() > self.udp_limit { self.encode_response(answer, ttl, true) } else { whole }
    }

    fn encode_response(&self, answer: &Answer, ttl: u32, cut: bool) -> Vec<u8> {
        let mut records = Vec::new();
        let mut counts = [1, 0, 0, u16::from(self.edns)];
        if !cut {
            for address in &answer.addresses {
                let (kind, data) = match address {
                    IpAddr::V4(address) => (A, address.octets().to_vec()),
                    IpAddr::V6(address) => (AAAA, address.octets().to_vec()),
                };
                push_record(&mut records, pointer(HEADER_LEN), kind, ttl, &data);
                counts[1] += 1;
            }
            match &answer.authority {
                Authority::Nobody | Authority::Unsaid => {}
                Authority::Server => {
                    push_record(&mut records, pointer(HEADER_LEN), NS, ttl, &prefixed_name("ns", HEADER_LEN));
                    counts[1] += 1;
                }
                Authority::Start(start) | Authority::Beside(start) => {
                    let zone = HEADER_LEN
                        + self.labels[..start.before].iter().map(|label| label.len() + 1).sum::<usize>();
                    let mut data = [prefixed_name("ns", zone), prefixed_name("hostmaster", zone)].concat();
                    // Serial, refresh, retry and expire, although there are no secondaries; then the negative
                    // TTL.
                    let numbers = [start.serial, 3600, 600, 86_400, ttl];
                    data.extend(numbers.into_iter().flat_map(u32::to_be_bytes));
                    push_record(&mut records, pointer(zone), SOA, ttl, &data);
                    counts[if matches!(answer.authority, Authority::Start(_)) { 1 } else { 2 }] += 1;
                }
            }
        }
        if self.edns {
            records.push(0);
            records.extend(OPT.to_be_bytes());
            records.extend((MAX_EDNS_UDP_BYTES as u16).to_be_bytes());
            records.extend([0; 6]);
        }
        [encode_header(self.id, self.flags, answer.code, cut, counts), self.raw.clone(), records].concat()
    }
}

/// A compression pointer to the name at this offset.
fn pointer(at: usize) -> [u8; 2] {
    (0xc000 | at as u16).to_be_bytes()
}

/// `label`, followed by a pointer to the name at this offset.
fn prefixed_name(label: &str, at: usize) -> Vec<u8> {
    [&[label.len() as u8], label.as_bytes(), &pointer(at)[..]].concat()
}

fn push_record(records: &mut Vec<u8>, name: [u8; 2], kind: u16, ttl: u32, data: &[u8]) {
    records.extend(name);
    records.extend([kind, CLASS_IN].into_iter().flat_map(u16::to_be_bytes));
    records.extend(ttl.to_be_bytes());
    records.extend((data.len() as u16).to_be_bytes());
    records.extend(data);
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use proptest::{collection::vec, prelude::*};

    use super::*;

    fn asked(name: &[&str], kind: u16, extended: Option<u16>) -> Vec<u8> {
        let mut message = vec![7, 9, 1, 0, 0, 1, 0, 0, 0, 0, 0, u8::from(extended.is_some())];
        for label in name {
            message.push(label.len() as u8);
            message.extend(label.as_bytes());
        }
        message.push(0);
        message.extend([kind, CLASS_IN].into_iter().flat_map(u16::to_be_bytes));
        if let Some(size) = extended {
            message.extend([0, 0, 41].into_iter().chain(size.to_be_bytes()).chain([0; 6]));
        }
        message
    }

    fn question(message: &[u8]) -> Question {
        match read(message) {
            ParsedQuery::Question(question) => question,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_question_comes_back_letter_by_letter_with_its_answer() {
        let message = asked(&["WeB", "ha", "example"], A, None);
        let question = question(&message);
        assert_eq!(question.labels, [b"WeB".to_vec(), b"ha".to_vec(), b"example".to_vec()]);
        let addresses = vec!["10.1.0.9".parse().unwrap(), "10.1.0.8".parse().unwrap()];
        let answer = Answer { code: Code::Done, addresses, authority: Authority::Unsaid };
        let response = question.answered(&answer, 10, true);
        assert_eq!(response[..4], [7, 9, 0x85, 0], "an answer of ours, and recursion was wished");
        assert_eq!(response[4..12], [0, 1, 0, 2, 0, 0, 0, 0]);
        assert_eq!(response[12..message.len()], message[12..]);
        let first = [0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 10, 0, 4, 10, 1, 0, 9];
        assert_eq!(response[message.len()..message.len() + 16], first);
    }

    #[test]
    fn a_long_answer_is_truncated_over_udp_and_whole_over_tcp() {
        let addresses: Vec<IpAddr> = (0..60).map(|n| IpAddr::from([10, 0, 0, n])).collect();
        let answer = Answer { code: Code::Done, addresses, authority: Authority::Unsaid };
        let plain = question(&asked(&["a"], A, None));
        let cut = plain.answered(&answer, 10, true);
        assert!(cut.len() < MAX_UDP_BYTES && cut[2] & 2 != 0 && cut[6..8] == [0, 0]);
        assert!(plain.answered(&answer, 10, false).len() > 900);
        let roomy = question(&asked(&["a"], A, Some(4096))).answered(&answer, 10, true);
        assert!(roomy[2] & 2 == 0 && roomy[6..8] == [0, 60] && roomy[10..12] == [0, 1]);
    }

    #[test]
    fn answers_are_not_answered_and_what_is_no_question_is_refused() {
        let mut message = asked(&["a"], A, None);
        let refused = |message: &[u8]| match read(message) {
            ParsedQuery::Wrong(answer) => answer[3] & 15,
            other => panic!("{other:?}"),
        };
        assert_eq!(refused(&message[..15]), 1);
        message[2] = 0x28; // an update
        assert_eq!(refused(&message), 4);
        message[2] = 0x80;
        assert_eq!(read(&message), ParsedQuery::Nothing);
        assert_eq!(read(&message[..11]), ParsedQuery::Nothing);
    }

    proptest! {
        #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

        #[test]
        fn whatever_arrives_is_read_or_refused(
            noise in vec(any::<u8>(), 0..80), at in 0..40_usize, byte in any::<u8>(), before in 0..4_usize
        ) {
            let mut message = asked(&["web", "ha", "example"], ANY, Some(1000));
            let at = at % message.len();
            message[at] = byte;
            for message in [&message, &noise, &[&message[..at], &noise].concat()] {
                if let ParsedQuery::Question(question) = read(message) {
                    let before = before.min(question.labels.len());
                    let authority = Authority::Beside(SoaRecord { before, serial: 1 });
                    let answer = Answer { code: Code::NoSuchName, addresses: Vec::new(), authority };
                    let said = question.answered(&answer, 10, true);
                    prop_assert!(said.len() <= MAX_EDNS_UDP_BYTES && said[..2] == message[..2]);
                }
            }
        }
    }
}
