//! Incidents: one record for each fault, with the outages that it caused.
//!
//! The leader's records are the cluster's. Every server derives a *draft* of the incidents and alerts from each change,
//! with the rules of its own version, and shows it at once. The leader commits its draft, and that replaces the others.
//! A correction of a rule therefore needs no feature level, as long as the stored types stay the same.
//! `docs/decisions/025-incidents.md` has the reasons.
//!
//! Drafts may differ, so `apply` hides them from its own rules.
//!
//! ```text
//!  a service is down       a server or an instance is missing             neither
//!        Down  <------------------------>  Degraded  ----------------->  Resolved
//!          ^------------- the same fault before the resolution settles -----'
//! ```
//!
//! Once its resolution has settled, an incident is closed, and a recurrence is a new one that is linked to it.
//!
//! | module | contents |
//! |---|---|
//! | `follow` | the entry points, which choose between the current and the frozen rules |
//! | `draft` | what the leader commits, and how every server stores it |
//! | `log` | the bounded store, and the accounting of outages |
//! | `groups` | when an outage begins and ends, and whether it is planned |
//! | `checks` | the health checks that must answer before an outage ends |
//! | `services` | the outages of instances, of their frontends, and of groups that are online |
//! | `servers` | lost servers, and the gaps in their leases that they report afterwards |
//! | `alerts` | which incident an alert belongs to |
//! | [`local`] | what a server without a quorum knows by itself |
//! | `text` | the headline, the cause, what was done and what comes next |
//! | `frozen` | the rules below level 31, which must never change |

mod alerts;
mod checks;
pub(crate) mod draft;
mod follow;
pub(crate) mod frozen;
mod gap;
mod groups;
pub mod local;
mod log;
mod servers;
mod services;
mod text;
mod tracker;

use std::{collections::BTreeMap, time::Duration};

use serde::{Deserialize, Serialize};

pub(crate) use self::follow::{Before, follow, follow_recovery};
pub use self::{
    log::{INCIDENTS_LIMIT, Incidents, OPEN_LIMIT, OUTAGES_LIMIT},
    text::{Description, describe, describe_in, span, span_in},
};
use crate::{
    ids::{GroupName, MonitorName, ResourceName, ServerName},
    reason::Reason,
    registry::{Shared, alerts::Severity},
    time::WallTime,
};

/// The same fault counts as a recurrence for this long after an incident was resolved.
const FLAP_WINDOW: Duration = Duration::from_secs(5 * 60);
/// How long a resolution must last before it is announced, if the incident was never reopened.
const SETTLE_TIME: Duration = Duration::from_secs(10);
/// The groups that an incident names.
const NAMED_GROUPS_LIMIT: usize = 10;

/// One fault and its consequences.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Incident {
    /// Zero for the [local](local::LeaseLog::incident) one.
    pub id: u64,
    pub cause: Cause,
    /// When the trouble began. A server's later report may move it back.
    pub since: WallTime,
    /// When the cluster recorded it.
    pub opened: WallTime,
    pub resolved: Option<WallTime>,
    /// How often its fault has recurred, in this record or in those that it [follows](Self::follows).
    pub reopened: u32,
    /// The first few affected groups.
    pub groups: Vec<GroupName>,
    /// The number of affected groups.
    pub affected: u32,
    /// How many of them are down now.
    pub down: u32,
    /// The last absence of each server that was involved.
    pub servers: BTreeMap<ServerName, Absence>,
    /// Assignments of its groups to other servers.
    pub failovers: u32,
    /// Restarts of resources in place.
    pub restarts: u32,
    /// A drill caused it, and no real fault has joined since.
    pub drill: bool,
    /// Outages that ended because the group was no longer wanted.
    stopped: u32,
    /// The outage that ended last.
    last: Option<Shared<Outage>>,
    /// The start of its first outage.
    first_down: Option<WallTime>,
    /// The end of its latest outage.
    last_up: WallTime,
    /// The time between its outages, in milliseconds.
    up_ms: u64,
    /// Its outages in progress that interrupt no service. Needs level 21.
    #[serde(default, skip_serializing_if = "is_zero")]
    tolerated: u32,
    /// Needs level 21.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    follows: Option<u64>,
    /// The value of `reopened` when it was opened. Needs level 21.
    #[serde(default, skip_serializing_if = "is_zero")]
    earlier_recurrences: u32,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
fn is_zero(count: &u32) -> bool {
    *count == 0
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Status {
    /// A service that should work does not.
    Down,
    /// All services work, but a server or an instance is still missing.
    Degraded,
    Resolved,
}

impl Status {
    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Self::Down => "down",
            Self::Degraded => "degraded",
            Self::Resolved => "resolved",
        }
    }
}

/// What opened an incident. A `detail` is the output of a program.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Cause {
    /// The first of the servers that were lost together.
    ServerLost {
        server: ServerName,
    },
    /// Servers had no lease, and no other took their groups over.
    QuorumLost,
    ResourceFailed {
        group: GroupName,
        resource: ResourceName,
        server: ServerName,
        detail: String,
    },
    CheckFailed {
        group: GroupName,
        monitor: MonitorName,
        server: ServerName,
        detail: String,
    },
    /// A server lost an attribute that a group requires.
    RuleUnmet {
        group: GroupName,
        server: ServerName,
        unmet: String,
    },
    /// The failures beyond [`OPEN_LIMIT`].
    Many,
}

impl Cause {
    /// The stable name.
    #[must_use]
    pub fn word(&self) -> &'static str {
        match self {
            Self::ServerLost { .. } => "server-lost",
            Self::QuorumLost => "quorum-lost",
            Self::ResourceFailed { .. } => "resource-failed",
            Self::CheckFailed { .. } => "check-failed",
            Self::RuleUnmet { .. } => "rule-unmet",
            Self::Many => "many",
        }
    }

    /// The group that failed.
    #[must_use]
    pub fn group(&self) -> Option<&GroupName> {
        match self {
            Self::ResourceFailed { group, .. }
            | Self::CheckFailed { group, .. }
            | Self::RuleUnmet { group, .. } => Some(group),
            Self::ServerLost { .. } | Self::QuorumLost | Self::Many => None,
        }
    }

    fn is_of_servers(&self) -> bool {
        matches!(self, Self::ServerLost { .. } | Self::QuorumLost)
    }

    /// Whether both are failures of one group, or of one health check on one server.
    fn is_same_failure(&self, other: &Self) -> bool {
        if let (Self::CheckFailed { monitor, server, .. }, Self::CheckFailed { monitor: m, server: s, .. }) =
            (self, other)
            && (monitor, server) == (m, s)
        {
            return true;
        }
        self.group().is_some_and(|group| other.group() == Some(group))
    }
}

/// A time during which a server ran nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Absence {
    pub since: WallTime,
    /// When it was declared lost; `None` if it only had no lease.
    pub lost: Option<WallTime>,
    /// When it returned, or was removed from the cluster.
    pub back: Option<WallTime>,
    /// The start of the gap that it reported itself, which identifies its local incident.
    pub gap: Option<WallTime>,
    /// `since` is its last heartbeat, and not just the time at which its absence was noticed.
    heard: bool,
}

/// The time from when a group stopped serving until it served again.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outage {
    /// Counts the finished outages from 1; zero while it lasts.
    pub number: u64,
    pub group: GroupName,
    /// `None` if it is planned.
    pub incident: Option<u64>,
    /// Why it left its server, if it did.
    pub reason: Option<Reason>,
    pub from: Option<ServerName>,
    /// The last heartbeat, the first failed check, the lease's expiry, or the start of a planned stop.
    pub since: WallTime,
    /// The leader declared the server lost, or the owner reported the failure.
    pub detected: Phase,
    /// The last assignment; `None` after a restart in place.
    pub assigned: Option<Phase>,
    /// `None` while it lasts, and if the group ceased to be wanted.
    pub online: Option<Phase>,
    /// The first good health check after `online`, if a monitor reports one.
    pub checked: Option<Phase>,
    pub until: Option<WallTime>,
}

/// A step of an outage, by the clock of the server that proposed it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Phase {
    pub at: WallTime,
    pub server: ServerName,
}

impl Outage {
    #[must_use]
    pub fn length(&self, now: WallTime) -> Duration {
        between(self.since, self.until.unwrap_or(now))
    }

    /// Whether a fault brought the group online on another server.
    #[must_use]
    pub fn is_failover(&self) -> bool {
        self.incident.is_some()
            && self.online.as_ref().is_some_and(|online| self.from.as_ref() != Some(&online.server))
    }
}

impl Incident {
    fn new(id: u64, cause: Cause, since: WallTime, opened: WallTime) -> Self {
        Self {
            id,
            cause,
            since,
            opened,
            resolved: None,
            reopened: 0,
            groups: Vec::new(),
            affected: 0,
            down: 0,
            servers: BTreeMap::new(),
            failovers: 0,
            restarts: 0,
            drill: false,
            stopped: 0,
            last: None,
            first_down: None,
            last_up: WallTime(0),
            up_ms: 0,
            tolerated: 0,
            follows: None,
            earlier_recurrences: 0,
        }
    }

    /// The incident of the same group or server that was resolved at most five minutes before this one.
    #[must_use]
    pub fn follows(&self) -> Option<u64> {
        self.follows
    }

    pub(crate) fn earlier_recurrences(&self) -> u32 {
        self.earlier_recurrences
    }

    #[must_use]
    pub fn status(&self) -> Status {
        match self.resolved {
            Some(_) => Status::Resolved,
            None if self.down > 0 || self.id == 0 => Status::Down,
            None => Status::Degraded,
        }
    }

    /// It only rises.
    #[must_use]
    pub fn severity(&self) -> Severity {
        if self.affected > 0 || self.cause == Cause::QuorumLost { Severity::Error } else { Severity::Warning }
    }

    /// The time during which at least one of its groups was down.
    #[must_use]
    pub fn outage(&self, now: WallTime) -> Duration {
        let until = if self.down > 0 { now } else { self.last_up };
        let whole = self.first_down.map_or(Duration::ZERO, |since| between(since, until));
        whole.saturating_sub(Duration::from_millis(self.up_ms))
    }

    /// When its resolution has lasted long enough to be announced. The wait grows with each reopening, so that
    /// flapping stays quiet.
    #[must_use]
    pub fn settles_at(&self) -> Option<WallTime> {
        let wait = (SETTLE_TIME * 4_u32.pow(self.reopened.min(3))).min(FLAP_WINDOW);
        self.resolved.map(|at| later(at, wait))
    }

    /// The code of the page about its cause.
    #[must_use]
    pub fn code(&self) -> &'static str {
        match self.cause {
            Cause::ServerLost { .. } => "TSK-1901",
            Cause::QuorumLost => "TSK-1914",
            Cause::ResourceFailed { .. } | Cause::Many => "TSK-1904",
            Cause::CheckFailed { .. } => "TSK-1905",
            Cause::RuleUnmet { .. } => "TSK-1902",
        }
    }

    /// Whether the same fault at `now` still belongs to it.
    fn is_recent(&self, now: WallTime) -> bool {
        self.resolved.is_none_or(|at| later(at, FLAP_WINDOW) >= now)
    }

    /// Whether a fault at `at` needs a record of its own. A drill never shares a resolved one.
    fn is_closed(&self, at: WallTime, is_drilled: bool) -> bool {
        let is_over = self.resolved.is_some_and(|resolved| resolved < at);
        is_over && (is_drilled || self.drill || self.settles_at().is_some_and(|settles| settles <= at))
    }

    /// Notes whether a fault that is about to join was injected by a drill.
    fn note_fault(&mut self, is_drilled: bool) {
        let is_first =
            self.resolved.is_some() || self.affected == 0 && self.tolerated == 0 && self.servers.is_empty();
        self.drill = is_drilled && (is_first || self.drill);
    }

    fn is_away(&self, server: &ServerName) -> bool {
        self.servers.get(server).is_some_and(|absence| absence.back.is_none())
    }

    /// Counts a group that it has not affected before.
    fn add_group(&mut self, group: &GroupName) {
        self.affected = self.affected.saturating_add(1);
        if self.groups.len() < NAMED_GROUPS_LIMIT {
            self.groups.push(group.clone());
        }
    }

    fn begin_outage(&mut self, since: WallTime) {
        if self.down == 0 && self.first_down.is_some() {
            self.up_ms = self.up_ms.saturating_add(since.0.saturating_sub(self.last_up.0));
        }
        self.down += 1;
        self.backdate(since);
    }

    fn backdate(&mut self, since: WallTime) {
        self.first_down = Some(self.first_down.map_or(since, |first| first.min(since)));
        self.since = self.since.min(since);
    }

    fn end_outage(&mut self, outage: &Shared<Outage>) {
        self.down = self.down.saturating_sub(1);
        self.stopped = self.stopped.saturating_add(outage.online.is_none().into());
        self.last_up = self.last_up.max(outage.until.unwrap_or_default());
        self.last = Some(outage.clone());
    }
}

/// Zero if the clocks of two servers put `until` first.
fn between(since: WallTime, until: WallTime) -> Duration {
    Duration::from_millis(until.0.saturating_sub(since.0))
}

fn later(at: WallTime, span: Duration) -> WallTime {
    WallTime(at.0.saturating_add(millis(span)))
}

fn earlier(at: WallTime, span: Duration) -> WallTime {
    WallTime(at.0.saturating_sub(millis(span)))
}

fn millis(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}
