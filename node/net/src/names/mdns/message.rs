//! The multicast DNS wire format (RFC 6762), with multiple questions and known answers.

use std::net::IpAddr;

use super::super::wire::{A, AAAA, ANY};

/// The record types of DNS service discovery.
pub const PTR: u16 = 12;
pub const TXT: u16 = 16;
pub const SRV: u16 = 33;
/// Lists the types that a name has, as a negative answer for all others.
const NSEC: u16 = 47;
const CLASS_IN: u16 = 1;
/// The cache-flush bit in a record, and the unicast-response bit in a question.
const TOP_BIT: u16 = 0x8000;
/// The largest body that avoids fragmentation, with all headers.
const MAX_BODY_BYTES: usize = 1400;

/// A name in wire format: length-prefixed labels, ending with an empty one.
pub type Name = Vec<u8>;

/// Encodes a name; `None` if a label or the name has an invalid length.
#[must_use]
pub fn name(labels: &[&str]) -> Option<Name> {
    let mut name = Name::new();
    for label in labels {
        name.push(u8::try_from(label.len()).ok().filter(|length| (1..64).contains(length))?);
        name.extend(label.as_bytes());
    }
    name.push(0);
    (name.len() <= 255).then_some(name)
}

/// A resource record.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Record {
    pub name: Name,
    pub kind: u16,
    /// The record's data, with uncompressed names.
    pub data: Vec<u8>,
    /// The record is unique, not shared.
    pub whole: bool,
}

impl Record {
    /// A unique record.
    #[must_use]
    pub fn own(name: &Name, kind: u16, data: Vec<u8>) -> Self {
        Self { name: name.clone(), kind, data, whole: true }
    }

    /// A unique address record.
    #[must_use]
    pub fn address(name: &Name, address: IpAddr) -> Self {
        match address {
            IpAddr::V4(address) => Self::own(name, A, address.octets().to_vec()),
            IpAddr::V6(address) => Self::own(name, AAAA, address.octets().to_vec()),
        }
    }

    /// An NSEC record: the name has only these types.
    #[must_use]
    pub fn nothing_else(name: &Name, kinds: impl Iterator<Item = u16>) -> Self {
        // A bitmap of the first 48 types, which include all that are used here.
        let mut bits = [0_u8; 6];
        for kind in kinds.filter(|kind| *kind < 48) {
            bits[usize::from(kind / 8)] |= 0x80 >> (kind % 8);
        }
        Self::own(name, NSEC, [&name[..], &[0, 6], &bits].concat())
    }

    /// Whether it answers a question.
    #[must_use]
    pub fn answers(&self, question: &Question) -> bool {
        (question.kind == self.kind || question.kind == ANY) && question.is_of(&self.name)
    }

    fn write(&self, ttl: u32, flush: bool) -> Vec<u8> {
        let class = if flush && self.whole { CLASS_IN | TOP_BIT } else { CLASS_IN };
        let mut written = self.name.clone();
        written.extend([self.kind, class].into_iter().flat_map(u16::to_be_bytes));
        written.extend(ttl.to_be_bytes());
        written.extend((self.data.len() as u16).to_be_bytes());
        written.extend(&self.data);
        written
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Question {
    pub name: Name,
    pub kind: u16,
}

impl Question {
    /// Compares names ignoring case. That is safe on the wire format, because no length byte is a letter.
    #[must_use]
    pub fn is_of(&self, name: &Name) -> bool {
        self.name.eq_ignore_ascii_case(name)
    }
}

/// A received message.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MdnsMessage {
    /// The ID, which a response to a legacy unicast query repeats.
    pub id: [u8; 2],
    /// It is a response, not a query.
    pub tells: bool,
    pub questions: Vec<Question>,
    /// The answers, or a query's known answers, with their TTLs.
    pub known: Vec<(Record, u32)>,
    /// It is a probe.
    pub claims: bool,
}

/// Parses a message; `None` if it is invalid or unsupported.
#[must_use]
pub fn read(message: &[u8]) -> Option<MdnsMessage> {
    let mut reader = Reader { message, at: 0 };
    let id = reader.take(2)?.try_into().ok()?;
    let flags = reader.read_u16()?;
    let counts = [reader.read_u16()?, reader.read_u16()?, reader.read_u16()?, reader.read_u16()?];
    if flags & 0x780f != 0 {
        return None;
    }
    let mut heard = MdnsMessage {
        id,
        tells: flags & TOP_BIT != 0,
        claims: flags & TOP_BIT == 0 && counts[2] > 0,
        ..MdnsMessage::default()
    };
    for _ in 0..counts[0] {
        let (name, kind, _class) = (reader.name()?, reader.read_u16()?, reader.read_u16()?);
        heard.questions.push(Question { name, kind });
    }
    for _ in 0..counts[1] {
        heard.known.push(reader.record()?);
    }
    Some(heard)
}

struct Reader<'a> {
    message: &'a [u8],
    at: usize,
}

impl<'a> Reader<'a> {
    fn take(&mut self, length: usize) -> Option<&'a [u8]> {
        let taken = self.message.get(self.at..self.at + length)?;
        self.at += length;
        Some(taken)
    }

    fn read_u16(&mut self) -> Option<u16> {
        self.take(2).map(|bytes| u16::from_be_bytes([bytes[0], bytes[1]]))
    }

    /// Reads a name, following compression pointers.
    fn name(&mut self) -> Option<Name> {
        let (mut name, mut at, mut behind) = (Name::new(), self.at, None);
        loop {
            let length = *self.message.get(at)?;
            match usize::from(length) {
                0 => {
                    name.push(0);
                    self.at = behind.unwrap_or(at + 1);
                    return Some(name);
                }
                label @ 1..64 => {
                    name.extend(self.message.get(at..=at + label)?);
                    at += label + 1;
                }
                192.. => {
                    let to = usize::from(length & 63) << 8 | usize::from(*self.message.get(at + 1)?);
                    behind.get_or_insert(at + 2);
                    // Pointers only go backwards and the name's length is bounded, so the loop ends.
                    at = Some(to).filter(|to| *to < at)?;
                }
                _ => return None,
            }
            if name.len() > 254 {
                return None;
            }
        }
    }

    fn record(&mut self) -> Option<(Record, u32)> {
        let (name, kind, class) = (self.name()?, self.read_u16()?, self.read_u16()?);
        let ttl = u32::from_be_bytes(self.take(4)?.try_into().ok()?);
        let length = usize::from(self.read_u16()?);
        let end = self.at + length;
        self.message.get(self.at..end)?;
        let data = match kind {
            PTR => self.name()?,
            SRV => [self.take(6)?, &self.name()?].concat(),
            _ => self.take(length)?.to_vec(),
        };
        self.at = end;
        Some((Record { name, kind, data, whole: class & TOP_BIT != 0 }, ttl))
    }
}

/// Encodes multicast responses, split as needed. `ttl` is the TTL in seconds; 0 is a goodbye.
#[must_use]
pub fn encode_announcements(records: &[Record], ttl: u32) -> Vec<Vec<u8>> {
    let mut messages = Vec::new();
    let (mut body, mut count) = (Vec::new(), 0);
    for record in records {
        let written = record.write(ttl, true);
        if count > 0 && body.len() + written.len() > MAX_BODY_BYTES {
            messages.push(message([0, 0], 0x8400, [0, count, 0], &body));
            (body, count) = (Vec::new(), 0);
        }
        body.extend(written);
        count += 1;
    }
    if count > 0 {
        messages.push(message([0, 0], 0x8400, [0, count, 0], &body));
    }
    messages
}

/// Encodes a probe for these names, with the proposed records.
#[must_use]
pub fn encode_probe(names: &[&Name], records: &[&Record], ttl: u32) -> Vec<u8> {
    let mut body = Vec::new();
    for name in names {
        body.extend(*name);
        body.extend([ANY, CLASS_IN | TOP_BIT].into_iter().flat_map(u16::to_be_bytes));
    }
    records.iter().for_each(|record| body.extend(record.write(ttl, false)));
    message([0, 0], 0, [names.len() as u16, 0, records.len() as u16], &body)
}

/// Encodes a response to a legacy unicast query, which repeats the questions.
#[must_use]
pub fn answer(heard: &MdnsMessage, records: &[Record], ttl: u32) -> Vec<u8> {
    let mut body = Vec::new();
    for Question { name, kind } in &heard.questions {
        body.extend(name);
        body.extend([*kind, CLASS_IN].into_iter().flat_map(u16::to_be_bytes));
    }
    records.iter().for_each(|record| body.extend(record.write(ttl, false)));
    message(heard.id, 0x8400, [heard.questions.len() as u16, records.len() as u16, 0], &body)
}

fn message(id: [u8; 2], flags: u16, counts: [u16; 3], body: &[u8]) -> Vec<u8> {
    let mut message = id.to_vec();
    message.extend([flags, counts[0], counts[1], counts[2], 0].into_iter().flat_map(u16::to_be_bytes));
    message.extend(body);
    message
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use proptest::{collection::vec, prelude::*};

    use super::*;

    #[test]
    fn an_announcement_round_trips() {
        let host = name(&["orders-kiki", "local"]).unwrap();
        let records: Vec<Record> =
            (0..100).map(|n| Record::address(&host, IpAddr::from([10, 0, 0, n]))).collect();
        let announcements = encode_announcements(&records, 120);
        assert!(announcements.len() > 1 && announcements.iter().all(|message| message.len() < 1472));
        let read: Vec<Record> = announcements
            .iter()
            .map(|message| read(message).unwrap())
            .inspect(|heard| assert!(heard.tells))
            .flat_map(|heard| heard.known.into_iter().map(|(record, _)| record))
            .collect();
        assert_eq!(read, records);
    }

    #[test]
    fn a_name_may_end_elsewhere_but_not_in_itself() {
        // A question for `kiki.local`, and one for `lala` with a pointer to the suffix of the first.
        let mut message = vec![0, 0, 0, 0, 0, 2, 0, 0, 0, 0, 0, 0];
        message.extend(name(&["kiki", "local"]).unwrap());
        message.extend([0, 1, 0, 1, 4, b'l', b'a', b'l', b'a', 0xc0, 17, 0, 1, 0, 1]);
        let heard = read(&message).unwrap();
        assert_eq!(heard.questions[1].name, name(&["lala", "local"]).unwrap());
        let length = message.len();
        message[length - 5] = (length - 11) as u8; // `lala.lala.lala…`
        assert_eq!(read(&message), None);
        assert_eq!(name(&["a".repeat(64).as_str()]), None);
        assert_eq!(name(&[""]), None);
    }

    proptest! {
        #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

        #[test]
        fn whatever_arrives_is_read_or_passed_over(
            noise in vec(any::<u8>(), 0..80), at in 0..40_usize, byte in any::<u8>()
        ) {
            let host = name(&["orders", "local"]).unwrap();
            let record = Record::own(&host, SRV, [&[0; 6][..], &host].concat());
            let mut message = encode_probe(&[&host], &[&record], 120);
            message.extend(record.write(120, true));
            message[7] = 1;
            let at = at % message.len();
            message[at] = byte;
            for message in [&message, &noise, &[&message[..at], &noise].concat()] {
                if let Some(heard) = read(message) {
                    prop_assert!(heard.questions.iter().all(|question| question.name.len() <= 255));
                }
            }
        }
    }
}
