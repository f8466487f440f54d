//! Answers DNS queries for the cluster's zone from the registry.

use std::net::IpAddr;

use tasuki_core::{names::addresses, registry::State};

use super::wire::{A, AAAA, ANY, Answer, Authority, Code, NS, Question, SOA, SoaRecord};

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
    #[must_use]
    pub fn answer(&self, registry: &State, question: &Question, turn: usize) -> Answer {
        let nothing = |code, authority| Answer { code, addresses: Vec::new(), authority };
        let Some(before) = question.labels.len().checked_sub(self.labels.len()) else {
            return nothing(Code::Refused, Authority::Nobody);
        };
        let (name, zone) = question.labels.split_at(before);
        if !zone.iter().zip(&self.labels).all(|(asked, own)| asked.eq_ignore_ascii_case(own.as_bytes())) {
            return nothing(Code::Refused, Authority::Nobody);
        }
        // Grows with the registry, and wraps around as serials do.
        let start = SoaRecord { before, serial: registry.revision.0 as u32 };
        let found = match name {
            [] if question.kind == SOA => return nothing(Code::Done, Authority::Start(start)),
            [] if question.kind == NS => return nothing(Code::Done, Authority::Server),
            [] => Some(Vec::new()),
            [own] if own.eq_ignore_ascii_case(b"ns") => Some(self.at.clone()),
            labels => String::from_utf8(labels.join(&b'.'))
                .ok()
                .and_then(|name| addresses(registry, &name))
                .map(|found| found.into_iter().collect()),
        };
        // Negative answers have the same TTL as positive ones.
        let Some(mut found) = found else { return nothing(Code::NoSuchName, Authority::Beside(start)) };
        found.retain(|address| match question.kind {
            A => address.is_ipv4(),
            AAAA => address.is_ipv6(),
            kind => kind == ANY,
        });
        if found.is_empty() {
            // NODATA, not NXDOMAIN, which a client would also apply to the other address family.
            return nothing(Code::Done, Authority::Beside(start));
        }
        let first = turn % found.len();
        found.rotate_left(first);
        Answer { code: Code::Done, addresses: found, authority: Authority::Unsaid }
    }
}
