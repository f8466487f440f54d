//! Multicast DNS messages (RFC 6762): probes, announcements, and queries with known answers.

use hickory_proto::{
    op::{Header, Message, MessageType, OpCode, Query, ResponseCode},
    rr::{Name, RData, Record, RecordType, rdata::NULL},
    serialize::binary::{BinDecodable as _, BinDecoder, BinEncodable as _},
};

/// The largest message that avoids fragmentation.
const MAX_MESSAGE_BYTES: usize = 1412;
const HEADER_BYTES: usize = 12;

/// `None` if a label or the name has an invalid length.
#[must_use]
pub fn name(labels: &[&str]) -> Option<Name> {
    Name::from_labels(labels.iter().map(|label| label.as_bytes())).ok()
}

/// A record that other hosts may have for the same name. It gets its TTL when it is sent.
#[must_use]
pub fn shared(name: &Name, data: RData) -> Record {
    Record::from_rdata(name.clone(), 0, data)
}

/// A record of a name that is ours alone.
#[must_use]
pub fn unique(name: &Name, data: RData) -> Record {
    let mut record = shared(name, data);
    record.mdns_cache_flush = true;
    record
}

/// An NSEC record: the name has only these types. The library has that type only together with DNSSEC.
#[must_use]
pub fn nothing_else(name: &Name, types: impl Iterator<Item = RecordType>) -> Record {
    // A bitmap of the first 48 types, which include all that are used here.
    let mut bits = [0_u8; 6];
    for code in types.map(u16::from).filter(|code| *code < 48) {
        bits[usize::from(code / 8)] |= 0x80 >> (code % 8);
    }
    let mut data = name.to_bytes().unwrap_or_default();
    data.extend([0, 6].into_iter().chain(bits));
    unique(name, RData::Unknown { code: RecordType::NSEC, rdata: NULL::with(data) })
}

/// A received message.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MdnsMessage {
    /// The ID, which a response to a legacy unicast query repeats.
    pub id: u16,
    pub is_response: bool,
    pub is_probe: bool,
    pub questions: Vec<Query>,
    /// The answers, or a query's known answers.
    pub answers: Vec<Record>,
}

/// Parses a message; `None` if it is invalid or unsupported. `Message::from_vec` would also reject an empty TXT
/// record, which some responders send, and parse the sections that are not needed.
#[must_use]
pub fn read(message: &[u8]) -> Option<MdnsMessage> {
    let mut decoder = BinDecoder::new(message);
    let Header { metadata, counts } = Header::read(&mut decoder).ok()?;
    if metadata.op_code != OpCode::Query || metadata.response_code != ResponseCode::NoError {
        return None;
    }
    let is_response = metadata.message_type == MessageType::Response;
    Some(MdnsMessage {
        id: metadata.id,
        is_response,
        is_probe: !is_response && counts.authorities > 0,
        questions: Message::read_queries(&mut decoder, counts.queries.into()).ok()?,
        answers: (0..counts.answers).map(|_| Record::read(&mut decoder).ok()).collect::<Option<_>>()?,
    })
}

/// Encodes multicast responses, split as needed. `ttl` is the TTL in seconds; 0 is a goodbye.
#[must_use]
pub fn encode_announcements(records: &[Record], ttl: u32) -> Vec<Vec<u8>> {
    let (mut messages, mut room) = (Vec::new(), 0);
    for record in records {
        let length = record.to_bytes().map_or(0, |uncompressed| uncompressed.len());
        if length > room {
            messages.push(response(0));
            room = MAX_MESSAGE_BYTES - HEADER_BYTES;
        }
        room = room.saturating_sub(length);
        if let Some(message) = messages.last_mut() {
            message.add_answer(as_sent(record, ttl, true));
        }
    }
    messages.iter().filter_map(|message| message.to_vec().ok()).collect()
}

/// Encodes a probe for these names, with the proposed records.
pub fn encode_probe<'a>(
    names: &[Name],
    records: impl Iterator<Item = &'a Record>,
    ttl: u32,
) -> Option<Vec<u8>> {
    let mut message = Message::new(0, MessageType::Query, OpCode::Query);
    for name in names {
        let mut query = Query::query(name.clone(), RecordType::ANY);
        query.mdns_unicast_response = true;
        message.add_query(query);
    }
    message.add_authorities(records.map(|record| as_sent(record, ttl, false)));
    message.to_vec().ok()
}

/// Encodes a response to a legacy unicast query, which repeats the questions. `None` if it would be too long.
#[must_use]
pub fn encode_legacy_response(heard: &MdnsMessage, records: &[Record], ttl: u32) -> Option<Vec<u8>> {
    let mut message = response(heard.id);
    message
        .add_queries(heard.questions.iter().map(|asked| Query::query(asked.name.clone(), asked.query_type)));
    message.add_answers(records.iter().map(|record| as_sent(record, ttl, false)));
    message.to_vec().ok().filter(|encoded| encoded.len() <= MAX_MESSAGE_BYTES)
}

fn response(id: u16) -> Message {
    let mut message = Message::response(id, OpCode::Query);
    message.metadata.authoritative = true;
    message
}

fn as_sent(record: &Record, ttl: u32, may_flush: bool) -> Record {
    let mut sent = record.clone();
    sent.ttl = ttl;
    sent.mdns_cache_flush &= may_flush;
    sent
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::net::IpAddr;

    use proptest::{collection::vec, prelude::*};

    use super::*;

    fn address(last: u8) -> Record {
        unique(&name(&["orders-kiki", "local"]).unwrap(), IpAddr::from([10, 0, 0, last]).into())
    }

    #[test]
    fn an_announcement_round_trips() {
        let records: Vec<Record> = (0..100).map(address).collect();
        let announcements = encode_announcements(&records, 120);
        assert!(announcements.len() > 1 && announcements.iter().all(|message| message.len() < 1472));
        let read: Vec<Record> = announcements
            .iter()
            .map(|message| read(message).unwrap())
            .inspect(|heard| assert!(heard.is_response))
            .flat_map(|heard| heard.answers)
            .collect();
        assert_eq!(read, records);
        assert!(read.iter().all(|record| record.mdns_cache_flush && record.ttl == 120));
    }

    #[test]
    fn a_name_may_end_elsewhere_but_not_in_itself() {
        // A question for `kiki.local`, and one for `lala` with a pointer to the suffix of the first.
        let mut message = vec![0, 0, 0, 0, 0, 2, 0, 0, 0, 0, 0, 0];
        message.extend(b"\x04kiki\x05local\0\0\x01\0\x01\x04lala\xc0\x11\0\x01\0\x01");
        let heard = read(&message).unwrap();
        assert_eq!(heard.questions[1].name, name(&["lala", "local"]).unwrap());
        let length = message.len();
        message[length - 5] = (length - 11) as u8; // `lala.lala.lala…`
        assert_eq!(read(&message), None);
        assert_eq!(name(&["a".repeat(64).as_str()]), None);
        assert_eq!(name(&[""]), None);
    }

    #[test]
    fn a_legacy_response_is_bounded_whatever_the_query_repeats() {
        let response = |questions| {
            let questions = vec![Query::query(address(1).name, RecordType::A); questions];
            encode_legacy_response(&MdnsMessage { questions, ..MdnsMessage::default() }, &[address(1)], 10)
        };
        assert!(!read(&response(1).unwrap()).unwrap().answers[0].mdns_cache_flush);
        assert_eq!(response(1000), None);
    }

    proptest! {
        #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

        #[test]
        fn whatever_arrives_is_read_or_passed_over(
            noise in vec(any::<u8>(), 0..80), at in 0..40_usize, byte in any::<u8>(), kind in any::<u8>()
        ) {
            let mut damaged = encode_announcements(&[address(1), address(2)], 120).remove(0);
            damaged[at] = byte;
            let header = [0, 0, 0x84, 0, 0, 0, 0, 1, 0, 0, 0, 0];
            let any_type = [&header[..], &[0, 0, kind, 0, 1, 0, 0, 0, 9, 0, noise.len() as u8], &noise].concat();
            for message in [&damaged, &noise, &[&damaged[..at], &noise].concat(), &any_type] {
                if let Some(heard) = read(message) {
                    prop_assert!(heard.questions.len() + heard.answers.len() <= message.len() / 5);
                }
            }
        }
    }
}
