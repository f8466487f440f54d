//! Answers DNS queries for the cluster's zone from the registry.

use std::net::IpAddr;

use hickory_proto::{
    op::{Message, Query, ResponseCode},
    rr::{
        RData, Record, RecordType,
        rdata::{NS, SOA},
    },
};
use tasuki_core::{names::addresses, registry::State};

/// The TTL in seconds. It also applies to negative answers, so that a new group is found soon.
const TTL_SECONDS: u32 = 10;

/// The cluster's DNS zone and its server's addresses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Zone {
    /// Its labels, in lower case.
    pub labels: Vec<String>,
    /// The addresses of this name server.
    pub at: Vec<IpAddr>,
}

impl Zone {
    /// Answers a query. `turn` rotates the addresses (round robin), because many clients try only the first.
    pub fn answer(&self, registry: &State, query: &Query, turn: usize, response: &mut Message) {
        let zone = query.name.trim_to(self.labels.len());
        let is_ours = zone.to_lowercase().iter().eq(self.labels.iter().map(String::as_bytes));
        let (true, Ok(server), Ok(mailbox)) =
            (is_ours, zone.prepend_label(&b"ns"[..]), zone.prepend_label(&b"hostmaster"[..]))
        else {
            response.metadata.response_code = ResponseCode::Refused;
            return;
        };
        response.metadata.authoritative = true;
        // The serial grows with the registry, and wraps around. No secondary uses refresh, retry and expire.
        let serial = registry.revision.0 as u32;
        let soa = RData::SOA(SOA::new(server.clone(), mailbox, serial, 3600, 600, 86_400, TTL_SECONDS));
        let labels: Vec<&[u8]> = query.name.iter().collect();
        let found: Option<Vec<RData>> = match &labels[..labels.len() - self.labels.len()] {
            [] if query.query_type == RecordType::SOA => Some(vec![soa.clone()]),
            [] if query.query_type == RecordType::NS => Some(vec![RData::NS(NS(server))]),
            [] => Some(Vec::new()),
            [own] if own.eq_ignore_ascii_case(b"ns") => {
                Some(self.at.iter().copied().map(RData::from).collect())
            }
            labels => String::from_utf8(labels.join(&b'.'))
                .ok()
                .and_then(|name| addresses(registry, &name))
                .map(|found| found.into_iter().map(RData::from).collect()),
        };
        // A name without this type gets NODATA: a client would apply NXDOMAIN to the other address family too.
        if found.is_none() {
            response.metadata.response_code = ResponseCode::NXDomain;
        }
        let mut found = found.unwrap_or_default();
        found.retain(|data| [data.record_type(), RecordType::ANY].contains(&query.query_type));
        if found.is_empty() {
            response.add_authority(Record::from_rdata(zone, TTL_SECONDS, soa));
            return;
        }
        let first = turn % found.len();
        found.rotate_left(first);
        let record = |data: RData| Record::from_rdata(query.name.clone(), TTL_SECONDS, data);
        response.add_answers(found.into_iter().map(record));
    }
}
