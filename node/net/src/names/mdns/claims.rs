//! The mDNS state machine for one link: probes, announces and defends the cluster's names. It does no I/O and
//! reads no clock.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use hickory_proto::{
    op::Query,
    rr::{Name, Record, RecordType},
};

use super::message::{MdnsMessage, encode_announcements, encode_legacy_response, encode_probe, nothing_else};

/// The TTL in seconds.
const TTL_SECONDS: u32 = 120;
/// The TTL for legacy unicast queries.
const LEGACY_TTL_SECONDS: u32 = 10;
/// The number of probes for a name, and their interval.
const PROBE_COUNT: u8 = 3;
const PROBE_INTERVAL: Duration = Duration::from_millis(250);
/// The interval between the two announcements, and between multicasts of the same record.
const ANNOUNCE_INTERVAL: Duration = Duration::from_secs(1);
/// The delay before probing again after a conflict.
const CONFLICT_DELAY: Duration = Duration::from_secs(60);

/// The ownership of a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Claim {
    /// Probing, with the number of probes sent.
    Asked(u8),
    /// Owned, with the number of announcements sent.
    Ours(u8),
    /// Another host has it.
    Taken,
}

#[derive(Clone, Debug)]
struct NameEntry {
    records: BTreeSet<Record>,
    claim: Claim,
    /// The time of its next action. All times are relative to the state machine's start.
    due: Option<Duration>,
    /// When it was last multicast.
    last_multicast: Option<Duration>,
}

/// An output of the state machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MdnsAction {
    /// Multicast on the link.
    All(Vec<u8>),
    /// Unicast to the querier.
    Back(Vec<u8>),
    /// Log a name conflict.
    Taken(Name),
}

/// All names on one link.
#[derive(Clone, Debug, Default)]
pub struct Claims(BTreeMap<Name, NameEntry>);

impl Claims {
    /// Replaces the published records.
    pub fn set(&mut self, records: BTreeSet<Record>, now: Duration) -> Vec<MdnsAction> {
        let mut names: BTreeMap<Name, BTreeSet<Record>> = BTreeMap::new();
        for record in records {
            names.entry(record.name.clone()).or_default().insert(record);
        }
        let mut gone = Vec::new();
        self.0.retain(|name, known| {
            let new_records = names.get(name);
            // A unique record needs no goodbye, since its replacement flushes caches.
            let ends = |record: &&Record| {
                new_records.is_none_or(|new| !record.mdns_cache_flush && !new.contains(record))
            };
            if matches!(known.claim, Claim::Ours(_)) {
                gone.extend(known.records.iter().filter(ends).cloned());
            }
            new_records.is_some()
        });
        for (name, records) in names {
            match self.0.get_mut(&name) {
                Some(known) if known.records == records => {}
                Some(known) => {
                    known.records = records;
                    if let Claim::Ours(_) = known.claim {
                        (known.claim, known.due) = (Claim::Ours(0), Some(now));
                    }
                }
                None => {
                    // Shared records, such as a service type's, need no probing.
                    let is_unique = records.iter().any(|record| record.mdns_cache_flush);
                    let claim = if is_unique { Claim::Asked(0) } else { Claim::Ours(0) };
                    self.0.insert(name, NameEntry { records, claim, due: Some(now), last_multicast: None });
                }
            }
        }
        encode_announcements(&gone, 0).into_iter().map(MdnsAction::All).collect()
    }

    /// When something is due next.
    #[must_use]
    pub fn due(&self) -> Option<Duration> {
        self.0.values().filter_map(|known| known.due).min()
    }

    /// Sends the probes and announcements that are due.
    pub fn on_time(&mut self, now: Duration) -> Vec<MdnsAction> {
        let (mut ask, mut to_announce) = (Vec::new(), Vec::new());
        for (name, known) in &mut self.0 {
            if known.due.is_none_or(|due| due > now) {
                continue;
            }
            match known.claim {
                Claim::Asked(times) if times < PROBE_COUNT => {
                    (known.claim, known.due) = (Claim::Asked(times + 1), Some(now + PROBE_INTERVAL));
                    ask.push(name.clone());
                }
                Claim::Taken => (known.claim, known.due) = (Claim::Asked(0), Some(now)),
                Claim::Asked(_) | Claim::Ours(0) => {
                    (known.claim, known.due, known.last_multicast) =
                        (Claim::Ours(1), Some(now + ANNOUNCE_INTERVAL), Some(now));
                    to_announce.extend(known.records.iter().cloned());
                }
                Claim::Ours(_) => {
                    (known.claim, known.due, known.last_multicast) = (Claim::Ours(2), None, Some(now));
                    to_announce.extend(known.records.iter().cloned());
                }
            }
        }
        let questions = ask.chunks(8).filter_map(|names| {
            let records = names.iter().filter_map(|name| self.0.get(name)).flat_map(|known| &known.records);
            encode_probe(names, records, TTL_SECONDS).map(MdnsAction::All)
        });
        questions
            .chain(encode_announcements(&to_announce, TTL_SECONDS).into_iter().map(MdnsAction::All))
            .collect()
    }

    /// Handles a received message. `legacy_unicast` marks a legacy unicast query, from a port other than 5353.
    pub fn on_heard(&mut self, heard: &MdnsMessage, legacy_unicast: bool, now: Duration) -> Vec<MdnsAction> {
        if heard.is_response {
            return self.on_response(heard, now);
        }
        let mut found = BTreeSet::new();
        for question in &heard.questions {
            found.extend(self.answers(question));
        }
        if legacy_unicast {
            let records: Vec<Record> = found.into_iter().collect();
            let response = encode_legacy_response(heard, &records, LEGACY_TTL_SECONDS);
            return response.filter(|_| !records.is_empty()).map(MdnsAction::Back).into_iter().collect();
        }
        // Known-answer suppression. The equality of records ignores their TTLs.
        found.retain(|record| {
            !heard.answers.iter().any(|known| known == record && known.ttl >= TTL_SECONDS / 2)
        });
        // Rate-limit multicasts, except to defend a name against a probe.
        let is_fresh =
            |known: &NameEntry| known.last_multicast.is_some_and(|sent_at| now < sent_at + ANNOUNCE_INTERVAL);
        found.retain(|record| heard.is_probe || !self.0.get(&record.name).is_some_and(is_fresh));
        for record in &found {
            if let Some(known) = self.0.get_mut(&record.name) {
                known.last_multicast = Some(now);
            }
        }
        encode_announcements(&found.into_iter().collect::<Vec<_>>(), TTL_SECONDS)
            .into_iter()
            .map(MdnsAction::All)
            .collect()
    }

    /// Detects conflicts during probing. Identical records are no conflict: they come from a server of this
    /// cluster that still has the address.
    fn on_response(&mut self, heard: &MdnsMessage, now: Duration) -> Vec<MdnsAction> {
        let mut taken = Vec::new();
        for (name, known) in &mut self.0 {
            let is_other = |received: &Record| {
                received.ttl > 0
                    && received.name == *name
                    && known.records.iter().any(|own| own.record_type() == received.record_type())
                    && !known.records.iter().any(|own| own.data == received.data)
            };
            if matches!(known.claim, Claim::Asked(1..)) && heard.answers.iter().any(is_other) {
                (known.claim, known.due) = (Claim::Taken, Some(now + CONFLICT_DELAY));
                taken.push(MdnsAction::Taken(name.clone()));
            }
        }
        taken
    }

    /// The records for a question, or an NSEC record if an owned name has none of that type.
    fn answers(&self, question: &Query) -> Vec<Record> {
        let ours = self.0.get(&question.name).filter(|known| matches!(known.claim, Claim::Ours(1..)));
        let Some(known) = ours else { return Vec::new() };
        let is_asked =
            |record: &&Record| [record.record_type(), RecordType::ANY].contains(&question.query_type);
        let found: Vec<Record> = known.records.iter().filter(is_asked).cloned().collect();
        match known.records.first() {
            Some(first) if found.is_empty() && first.mdns_cache_flush => {
                vec![nothing_else(&first.name, known.records.iter().map(|record| record.record_type()))]
            }
            _ => found,
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::net::IpAddr;

    use hickory_proto::rr::{
        RData,
        RecordType::{A, AAAA},
        rdata::PTR,
    };

    use super::{
        super::message::{name, read, shared, unique},
        *,
    };

    fn host() -> Name {
        name(&["orders", "local"]).unwrap()
    }

    fn records(last: u8) -> BTreeSet<Record> {
        BTreeSet::from([unique(&host(), IpAddr::from([10, 0, 0, last]).into())])
    }

    fn heard(actions: &[MdnsAction]) -> Vec<MdnsMessage> {
        let message = |actions: &MdnsAction| match actions {
            MdnsAction::All(message) | MdnsAction::Back(message) => read(message).unwrap(),
            MdnsAction::Taken(_) => panic!("it is taken"),
        };
        actions.iter().map(message).collect()
    }

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    /// Runs the timers until `end`, and returns what was sent.
    fn until(claims: &mut Claims, end: Duration) -> Vec<(Duration, MdnsMessage)> {
        let mut sent = Vec::new();
        while let Some(due) = claims.due().filter(|due| *due <= end) {
            sent.extend(heard(&claims.on_time(due)).into_iter().map(|heard| (due, heard)));
        }
        sent
    }

    fn question(kind: RecordType) -> MdnsMessage {
        MdnsMessage { questions: vec![Query::query(host(), kind)], ..MdnsMessage::default() }
    }

    fn ready() -> Claims {
        let mut claims = Claims::default();
        assert_eq!(claims.set(records(1), ms(0)), []);
        until(&mut claims, ms(2000));
        claims
    }

    #[test]
    fn a_name_is_probed_three_times_and_announced_twice() {
        let mut claims = Claims::default();
        claims.set(records(1), ms(0));
        let sent = until(&mut claims, ms(60_000));
        let short: Vec<_> = sent.iter().map(|(at, heard)| (at.as_millis(), heard.is_response)).collect();
        assert_eq!(short, [(0, false), (250, false), (500, false), (750, true), (1750, true)]);
        assert!(sent[0].1.is_probe && sent[3].1.answers[0] == records(1).pop_first().unwrap());
    }

    #[test]
    fn no_query_is_answered_before_the_name_is_ours() {
        let mut claims = Claims::default();
        claims.set(records(1), ms(0));
        claims.on_time(ms(0));
        assert_eq!(claims.on_heard(&question(A), false, ms(10)), []);
    }

    #[test]
    fn a_name_owned_by_another_host_is_yielded_and_retried() {
        let mut claims = Claims::default();
        claims.set(records(1), ms(0));
        claims.on_time(ms(0));
        let announcement = |last| {
            let all: Vec<Record> = records(last).into_iter().collect();
            read(&encode_announcements(&all, 120)[0]).unwrap()
        };
        assert_eq!(
            claims.on_heard(&announcement(1), false, ms(5)),
            [],
            "a server of the same cluster says the same"
        );
        assert_eq!(claims.on_heard(&announcement(2), false, ms(5)), [MdnsAction::Taken(host())]);
        assert_eq!(claims.on_heard(&question(A), false, ms(10)), []);
        assert!(until(&mut claims, ms(60_000)).is_empty());
        assert_eq!(until(&mut claims, ms(70_000)).len(), 5);
    }

    #[test]
    fn an_answer_omits_known_records() {
        let mut claims = ready();
        let now = ms(5000);
        let responses = heard(&claims.on_heard(&question(A), false, now));
        assert_eq!(responses[0].answers, [records(1).pop_first().unwrap()]);
        assert_eq!(responses[0].answers[0].ttl, TTL_SECONDS);
        assert_eq!(claims.on_heard(&question(A), false, now + ms(10)), [], "all have just heard it");
        let mut knows = question(A);
        knows.answers.clone_from(&responses[0].answers);
        assert_eq!(claims.on_heard(&knows, false, now * 2), []);
        knows.answers[0].ttl = 10;
        assert_eq!(claims.on_heard(&knows, false, now * 2).len(), 1, "he forgets it soon");
        let nothing = heard(&claims.on_heard(&question(AAAA), false, now * 3));
        assert_eq!(nothing[0].answers[0], nothing_else(&host(), [A].into_iter()));
        assert!(matches!(claims.on_heard(&question(A), true, now * 3)[..], [MdnsAction::Back(_)]));
    }

    #[test]
    fn a_move_is_announced_and_removed_records_are_withdrawn() {
        let mut claims = ready();
        assert_eq!(claims.set(records(2), ms(3000)), [], "what is new replaces what is known");
        let sent = until(&mut claims, ms(9000));
        assert_eq!(sent.len(), 2);
        assert_eq!(
            sent[0],
            (ms(3000), read(&encode_announcements(&[records(2).pop_first().unwrap()], 120)[0]).unwrap())
        );
        let back = heard(&claims.set(BTreeSet::new(), ms(10_000)));
        assert_eq!(back[0].answers, [records(2).pop_first().unwrap()]);
        assert_eq!(back[0].answers[0].ttl, 0);
        assert_eq!(claims.due(), None);
    }

    #[test]
    fn other_hosts_may_announce_the_same_service_type() {
        let kind = name(&["_domain", "_udp", "local"]).unwrap();
        let own = shared(&kind, RData::PTR(PTR(host())));
        let mut claims = Claims::default();
        claims.set(BTreeSet::from([own]), ms(0));
        assert!(heard(&claims.on_time(ms(0)))[0].is_response);
        let other = MdnsMessage { questions: vec![Query::query(kind, A)], ..MdnsMessage::default() };
        assert_eq!(claims.on_heard(&other, false, ms(5000)), []);
    }
}
