//! Validates a DNS query and encodes its response, with EDNS (RFC 6891) and truncation.

use hickory_proto::{
    op::{Edns, Header, Message, MessageType, Metadata, OpCode, Query, ResponseCode},
    rr::DNSClass,
    serialize::binary::BinDecodable as _,
};

/// The UDP response limit with EDNS, which avoids fragmentation.
const MAX_EDNS_UDP_BYTES: u16 = 1232;

/// The response to a message. `answer` completes it if the message is a valid query of class IN.
///
/// A response gets none, or two servers could loop for ever. One that is too long for UDP is truncated, so that the
/// client retries over TCP.
pub fn respond(message: &[u8], over_udp: bool, answer: impl FnOnce(&Query, &mut Message)) -> Option<Vec<u8>> {
    let Header { metadata, counts } = Header::from_bytes(message).ok()?;
    if metadata.message_type == MessageType::Response {
        return None;
    }
    let mut response = Message::response(metadata.id, metadata.op_code);
    response.metadata = Metadata::response_from_request(&metadata);
    if metadata.op_code != OpCode::Query {
        response.metadata.response_code = ResponseCode::NotImp;
        return response.to_vec().ok();
    }
    let is_one_question = (counts.queries, counts.answers, counts.authorities) == (1, 0, 0);
    let Some(Ok(request)) = is_one_question.then(|| Message::from_vec(message)) else {
        response.metadata.response_code = ResponseCode::FormErr;
        return response.to_vec().ok();
    };
    let query = request.queries.first()?;
    response.add_query(query.clone());
    if let Some(asked) = &request.edns {
        let mut edns = Edns::new();
        edns.set_max_payload(MAX_EDNS_UDP_BYTES).set_dnssec_ok(asked.flags().dnssec_ok);
        response.set_edns(edns);
    }
    if request.version() > 0 {
        response.metadata.response_code = ResponseCode::BADVERS;
    } else if query.query_class != DNSClass::IN || query.mdns_unicast_response {
        // The library reads the top bit of the class as a flag of multicast DNS.
        response.metadata.response_code = ResponseCode::Refused;
    } else {
        answer(query, &mut response);
    }
    let whole = response.to_vec().ok()?;
    let is_too_long = over_udp && whole.len() > usize::from(request.max_payload().min(MAX_EDNS_UDP_BYTES));
    if is_too_long { response.truncate().to_vec().ok() } else { Some(whole) }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::net::IpAddr;

    use hickory_proto::rr::{RData, Record};
    use proptest::{collection::vec, prelude::*};

    use super::*;

    /// A query for the A records of `WeB.ha.example`, with recursion desired.
    fn query(class: u16, additional: &[u8]) -> Vec<u8> {
        let header = [7, 9, 1, 0, 0, 1, 0, 0, 0, 0, 0, u8::from(!additional.is_empty())];
        [&header[..], b"\x03WeB\x02ha\x07example\0\0\x01", &class.to_be_bytes(), additional].concat()
    }

    /// An OPT record for 4096 bytes.
    fn edns(version: u8, dnssec_ok: bool) -> [u8; 11] {
        [0, 0, 41, 16, 0, 0, version, u8::from(dnssec_ok) << 7, 0, 0, 0]
    }

    fn with_addresses(count: u8, message: &[u8], over_udp: bool) -> Option<Vec<u8>> {
        respond(message, over_udp, |query, response| {
            let data = (0..count).map(|n| RData::from(IpAddr::from([10, 1, 0, n])));
            response.add_answers(data.map(|data| Record::from_rdata(query.name.clone(), 10, data)));
        })
    }

    #[test]
    fn a_question_comes_back_letter_by_letter_with_its_answer() {
        let message = query(1, &[]);
        let response = with_addresses(2, &message, true).unwrap();
        assert_eq!(response[..12], [7, 9, 0x81, 0, 0, 1, 0, 2, 0, 0, 0, 0]);
        assert_eq!(response[12..message.len()], message[12..]);
        let first = [0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 10, 0, 4, 10, 1, 0, 0];
        assert_eq!(response[message.len()..message.len() + 16], first);
    }

    #[test]
    fn a_long_answer_is_truncated_over_udp_and_whole_over_tcp() {
        let answers = |count, additional: &[u8], over_udp| {
            let response = with_addresses(count, &query(1, additional), over_udp).unwrap();
            let response = Message::from_vec(&response).unwrap();
            (response.answers.len(), response.metadata.truncation)
        };
        assert_eq!((answers(60, &[], true), answers(60, &[], false)), ((0, true), (60, false)));
        assert_eq!(answers(60, &edns(0, false), true), (60, false));
        assert_eq!(answers(80, &edns(0, false), true), (0, true), "1232 bytes at most");
    }

    #[test]
    fn responses_get_none_and_invalid_queries_an_error() {
        let mut message = query(1, &[]);
        let code = |message: &[u8]| with_addresses(1, message, true).map(|response| response[3] & 15);
        assert_eq!((code(&message[..15]), code(&message[..11])), (Some(1), None));
        message[2] = 0x28; // an update
        assert_eq!(code(&message), Some(4));
        message[2] = 0x80;
        assert_eq!(code(&message), None);
    }

    #[test]
    fn an_unknown_edns_version_gets_badvers_and_the_do_bit_is_copied() {
        for (version, dnssec_ok) in [(0, false), (0, true), (1, false)] {
            let response = with_addresses(1, &query(1, &edns(version, dnssec_ok)), true).unwrap();
            // BADVERS is 16, so it shows in the extended code only.
            let opt = [0, 0, 41, 4, 208, version, 0, u8::from(dnssec_ok) << 7, 0, 0, 0];
            assert!(response.ends_with(&opt), "{response:?}");
            assert_eq!((response[3], response[7]), (0, 1 - version));
        }
    }

    #[test]
    fn another_class_is_refused_with_its_question() {
        for class in [3, 0x8001] {
            let message = query(class, &[]);
            let response = with_addresses(1, &message, true).unwrap();
            assert_eq!((response[3], &response[4..]), (5, &message[4..]));
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

        #[test]
        fn garbage_causes_no_panic_and_no_amplification(
            noise in vec(any::<u8>(), 0..80), at in 0..43_usize, byte in any::<u8>(), kind in any::<u8>()
        ) {
            let mut damaged = query(1, &edns(0, false));
            damaged[at] = byte;
            let record = [&[0, 0, kind, 0, 1, 0, 0, 0, 0, 0, noise.len() as u8][..], &noise].concat();
            for message in [&damaged, &noise, &[&damaged[..at], &noise].concat(), &query(1, &record)] {
                if let Some(response) = with_addresses(0, message, true) {
                    // A question may point into the header, and is repeated in full.
                    prop_assert!(response.len() <= message.len() + 12 && response[..2] == message[..2]);
                }
            }
        }
    }
}
