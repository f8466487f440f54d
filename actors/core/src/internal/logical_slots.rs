//! What the registry knows of PostgreSQL's logical replication slots, so that none is lost in silence.
//!
//! A slot that is created again under its old name begins at the present position, and its consumer skips the changes
//! before that without an error. The primary therefore records each slot, and a later primary that lacks one reports the loss
//! until an operator has accepted it.
//!
//! Each slot has an agent attribute, which members of every version store. The primary writes the cluster's value, and each
//! standby with a usable copy writes the present term as its own value. An operator accepts a loss by deleting the cluster's
//! value.

use std::collections::BTreeMap;

use crate::{
    ids::{GroupName, ResourceName, ServerName},
    postgresql::promotion::STANDBY_SCORE,
    registry::{State, postgresql::Database, roles::AgentAttribute},
};

/// The most slots of one database that are recorded. A cluster has a limited number of attributes, and a promotion needs one.
pub const MAX_SLOTS: usize = 100;
const SEPARATOR: &str = "-slot:";

/// A primary in one of its terms.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Holder {
    pub server: ServerName,
    pub term: u64,
}

/// The cluster's value. The default is a slot that is not recorded.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SlotState {
    /// The last primary that was seen to have the slot.
    pub holder: Option<Holder>,
    /// Its consumer may have missed changes. That stays true if a slot with this name is created again.
    pub is_lost: bool,
}

impl SlotState {
    /// `None` deletes the value.
    #[must_use]
    pub fn encode(&self) -> Option<String> {
        let holder = self.holder.as_ref().map(|Holder { server, term }| format!("on={server}@{term}"));
        let fields: Vec<String> = holder.into_iter().chain(self.is_lost.then(|| "lost".to_owned())).collect();
        (!fields.is_empty()).then(|| fields.join(" "))
    }

    fn decode(value: &str) -> Self {
        let holder = |field: &str| {
            let (server, term) = field.strip_prefix("on=")?.split_once('@')?;
            Some(Holder { server: server.into(), term: term.parse().ok()? })
        };
        Self {
            holder: value.split(' ').find_map(holder),
            is_lost: value.split(' ').any(|field| field == "lost"),
        }
    }
}

/// What a primary finds under a slot's name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Found {
    /// Or PostgreSQL has invalidated it.
    Missing,
    Present,
    /// PostgreSQL has copied it from an earlier primary.
    Synchronized,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Slot {
    pub state: SlotState,
    /// The standbys with a usable copy, each with the term in which it has seen that.
    pub copies: BTreeMap<ServerName, u64>,
}

impl Slot {
    /// The name of its attribute.
    #[must_use]
    pub fn attribute(resource: &str, slot: &str) -> String {
        format!("{resource}{SEPARATOR}{slot}")
    }

    /// The resource and the slot in the name of an attribute.
    #[must_use]
    pub fn named_by(attribute: &str) -> Option<(&str, &str)> {
        attribute.rsplit_once(SEPARATOR)
    }

    #[must_use]
    pub fn decode(attribute: &AgentAttribute) -> Self {
        let copies = attribute
            .servers
            .iter()
            .filter_map(|(server, it)| Some((server.clone(), it.value.parse().ok()?)));
        Self {
            state: attribute.cluster.as_deref().map(SlotState::decode).unwrap_or_default(),
            copies: copies.collect(),
        }
    }

    /// Whether the slot exists, and would not if `server` were the primary.
    #[must_use]
    pub fn is_absent_on(&self, server: &ServerName) -> bool {
        self.state
            .holder
            .as_ref()
            .is_some_and(|it| it.server != *server && self.copies.get(server) != Some(&it.term))
    }

    /// The state that the primary records. `is_declared`: the configuration lists the slot.
    #[must_use]
    pub fn observed(&self, primary: &Holder, found: Found, is_declared: bool) -> SlotState {
        let SlotState { holder, is_lost } = &self.state;
        let is_newly_lost = match found {
            // This primary had it, so a consumer or an operator has dropped it on purpose.
            Found::Missing if holder.as_ref() == Some(primary) => is_declared,
            Found::Missing => holder.is_some(),
            // A consumer may create its slot again as soon as it reaches the new primary.
            Found::Present => self.is_absent_on(&primary.server),
            Found::Synchronized => false,
        };
        SlotState {
            holder: (found != Found::Missing).then(|| primary.clone()),
            is_lost: *is_lost || is_newly_lost,
        }
    }
}

/// Raises the promotion score of a synchronous standby by one for each slot that it has a copy of, so that a failover
/// loses as few as possible.
#[must_use]
pub fn score_with_copies<'a>(score: i64, server: &ServerName, slots: impl Iterator<Item = &'a Slot>) -> i64 {
    let copied = slots.filter(|slot| slot.state.holder.is_some() && !slot.is_absent_on(server));
    if score == STANDBY_SCORE { score + copied.take(MAX_SLOTS).map(|_| 1).sum::<i64>() } else { score }
}

/// The recorded slots of a database, by name.
pub fn slots<'a>(state: &'a State, resource: &str) -> impl Iterator<Item = (&'a str, Slot)> + use<'a> {
    let prefix = Slot::attribute(resource, "");
    let attributes = state.notes.range(prefix.clone()..);
    attributes.map_while(move |(name, item)| Some((name.strip_prefix(&prefix)?, Slot::decode(&item.value))))
}

/// The slots that would be lost if `group` promoted its databases on `server`.
pub fn lost_by_move<'a>(
    state: &'a State,
    group: &'a GroupName,
    server: &'a ServerName,
) -> impl Iterator<Item = (&'a ResourceName, &'a str)> {
    let promoted = state.databases().filter(move |(name, _)| state.promoter(name.as_str()) == Some(group));
    promoted.filter(move |(_, it)| it.record.primary != *server).flat_map(
        move |(database, Database { record, .. })| {
            // Until a new primary has recorded its slots, nothing is known of their copies.
            let is_outdated =
                move |slot: &Slot| slot.state.holder.as_ref().is_some_and(|it| it.term != record.term);
            let slots = slots(state, database.as_str());
            let absent = slots.filter(move |(_, slot)| slot.is_absent_on(server) || is_outdated(slot));
            absent.map(move |(name, _)| (database, name))
        },
    )
}

#[cfg(test)]
mod tests {
    use super::{Found::*, *};

    /// What `primary` in term 8 records, if the attribute has this value and lala has reported a copy in `copied` term.
    fn observed(value: &str, copied: u64, primary: &str, found: Found, is_declared: bool) -> Option<String> {
        let slot = Slot { state: SlotState::decode(value), copies: [("lala".into(), copied)].into() };
        slot.observed(&Holder { server: primary.into(), term: 8 }, found, is_declared).encode()
    }

    #[test]
    fn a_slot_that_a_later_primary_lacks_is_lost_until_an_operator_accepts_that() {
        for (value, copied, found, expected) in [
            ("on=kiki@7", 7, Missing, "lost"),
            ("lost", 7, Missing, "lost"),
            ("lost", 7, Present, "on=lala@8 lost"),
            ("on=lala@8 lost", 7, Missing, "lost"),
            // Its copy was of an earlier term, so this is a new slot.
            ("on=kiki@7", 6, Present, "on=lala@8 lost"),
        ] {
            assert_eq!(
                observed(value, copied, "lala", found, false).as_deref(),
                Some(expected),
                "{value} {found:?}"
            );
        }
    }

    #[test]
    fn a_slot_that_is_new_or_has_survived_is_not_lost() {
        for (value, copied, found) in [
            ("", 0, Present),
            ("on=lala@7", 0, Present),
            ("on=kiki@7", 7, Present),
            ("on=kiki@7", 0, Synchronized),
        ] {
            assert_eq!(observed(value, copied, "lala", found, true).as_deref(), Some("on=lala@8"), "{value}");
        }
        assert_eq!(observed("", 0, "lala", Missing, true), None, "it has yet to be created");
    }

    #[test]
    fn dropping_a_slot_is_a_loss_only_while_the_configuration_lists_it() {
        assert_eq!(observed("on=kiki@8", 0, "kiki", Missing, false), None);
        assert_eq!(observed("on=kiki@8", 0, "kiki", Missing, true).as_deref(), Some("lost"));
    }

    #[test]
    fn a_failover_prefers_the_synchronous_standby_with_a_current_copy() {
        let copies = [("lala".into(), 7), ("mimi".into(), 6)].into();
        let slots = [Slot { state: SlotState::decode("on=kiki@7"), copies }];
        let score = |score, server: &str| score_with_copies(score, &server.into(), slots.iter());
        assert_eq!([score(100, "lala"), score(100, "mimi"), score(100, "momo")], [101, 100, 100]);
        assert_eq!(score(-1, "lala"), -1, "a copy makes no server promotable");
    }
}
