//! Decides whether a final action may take a server down. It may only if a quorum remains and every group
//! keeps an eligible server. A withheld action is reported, and its group keeps retrying.

use std::{collections::BTreeSet, fmt};

use serde::{Deserialize, Serialize};

use super::{
    board::Board,
    snapshot::{ServerId, UnitId},
};
use crate::{
    config::{FinalAction, GroupConfig, TieBreak},
    ids::{GroupName, ResourceName, ServerName},
    membership::voters,
    registry::state::{ServerMode, Target},
};

/// A withheld final action, with the reason.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct WithheldFinalAction {
    pub group: GroupName,
    pub resource: ResourceName,
    /// The server that the action would take down.
    pub server: ServerName,
    pub because: WithholdReason,
}

/// Why the cluster cannot lose a server.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(tag = "why", rename_all = "snake_case")]
pub enum WithholdReason {
    /// Too few voters would be left.
    Quorum { left: usize, needed: usize },
    /// No other server could run a group.
    LastServer { group: GroupName },
}

impl fmt::Display for WithheldFinalAction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the final action of {} is not taken: without {}, ", self.resource, self.server)?;
        match &self.because {
            WithholdReason::Quorum { left, needed } => {
                write!(f, "{left} voters would be left, and a quorum needs {needed}")
            }
            WithholdReason::LastServer { group } => write!(f, "no server could run {group}"),
        }
    }
}

impl Board<'_> {
    /// Whether the cluster can lose a server to a final action, in addition to the servers in `going`.
    pub(super) fn check_can_lose(
        &self,
        server: ServerId,
        action: FinalAction,
        going: &[ServerId],
    ) -> Result<(), WithholdReason> {
        let stays_up = |other: ServerId| {
            let presence = self.snapshot.servers[other].presence;
            let active = presence.is_some_and(|presence| presence.up && presence.mode == ServerMode::Active);
            other != server && !going.contains(&other) && active && self.is_lease_renewed(other)
        };
        self.keeps_quorum(action, stays_up)?;
        let others: Vec<ServerId> =
            (0..self.snapshot.servers.len()).filter(|other| stays_up(*other)).collect();
        let takes = |unit: UnitId, other: ServerId| {
            self.check_listed(unit, other).is_ok() && self.check_eligible(unit, other).is_ok()
        };
        let needs_it = |unit: &UnitId| {
            let of = &self.snapshot.units[*unit];
            let bound = |config: &GroupConfig| config.instance.as_ref().is_some_and(|i| i.bound.is_some());
            let wanted = of.entry.target.value == Target::Online;
            let wanted = wanted && of.config.is_some_and(|config| config.enabled && !bound(config));
            let here = of.owner == Some(server) || (of.owner.is_none() && takes(*unit, server));
            wanted && here && !others.iter().any(|other| takes(*unit, *other))
        };
        match (0..self.snapshot.units.len()).find(needs_it) {
            Some(unit) => Err(WithholdReason::LastServer { group: self.snapshot.units[unit].name.clone() }),
            None => Ok(()),
        }
    }

    fn keeps_quorum(
        &self,
        action: FinalAction,
        stays_up: impl Fn(ServerId) -> bool,
    ) -> Result<(), WithholdReason> {
        let state = self.snapshot.state;
        let joined: Vec<_> = state.servers.values().filter_map(voters::Candidate::of).collect();
        let chosen = voters::choose(&joined, &BTreeSet::new());
        let left = state.servers.iter().filter(|(name, entry)| {
            let votes = entry.presence.as_ref().is_some_and(|item| chosen.contains(&item.value.raft_id));
            // The registry does not track whether a witness is up.
            votes && self.snapshot.server(name).is_none_or(&stays_up)
        });
        let (left, voters) = (left.count(), chosen.len());
        let settings = state.settings.as_ref().map(|settings| &settings.value);
        let tie_break = settings.is_some_and(|settings| settings.votes.tie_break != TieBreak::None);
        // One of two voters may leave in an orderly way, and the other continues alone (R22).
        let alone = voters == 2 && (action != FinalAction::Reset || tie_break);
        let needed = if alone { 1 } else { voters / 2 + 1 };
        if left < needed { Err(WithholdReason::Quorum { left, needed }) } else { Ok(()) }
    }
}

// Former names.
#[doc(hidden)]
pub use self::{WithheldFinalAction as Withheld, WithholdReason as Because};
