//! What one server owes the receivers by itself. The node saves it, so that it survives a restart.
//!
//! **Without quorum**, no leader sends, so one of the servers that hear each other does. After the recovery, the
//! leader's message about the incident has the same key. If no such message follows, as when the other servers
//! had a quorum, this server sends the resolution.
//!
//! **A mail that one recipient defers** is kept here, so that it neither holds up nor repeats the mail to the others.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use serde::{Deserialize, Serialize};

use super::{
    notification::{Notification, NotificationStatus, Thread},
    schedule::Schedule,
};
use crate::{
    config::Receiver,
    ids::ServerName,
    incidents::{Incident, local::is_planned},
    membership::view::View,
    registry::{Level, State, alerts::Severity},
    time::{Timestamp, WallTime},
};

/// A server notifies after this long without a lease, and no sooner than after [`QUIET_LEASES`].
const QUIET_TIME: Duration = Duration::from_secs(10);
const QUIET_LEASES: u32 = 2;
/// How long the leader has to send the resolution.
const HANDOVER_TIME: Duration = Duration::from_secs(30);
/// The servers that may speak for those that they hear.
const MAX_SENDERS: usize = 5;
/// Beyond this, the oldest deferred mail is dropped.
const MAX_DEFERRED: usize = 100;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outbox {
    /// The receivers that this server has told of its lack of quorum.
    pub announced: BTreeMap<String, QuorumAnnouncement>,
    /// Oldest first.
    pub deferred: Vec<DeferredMail>,
}

/// The last message about a lack of quorum.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuorumAnnouncement {
    pub key: String,
    pub since: WallTime,
    pub at: WallTime,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeferredMail {
    pub receiver: String,
    pub to: String,
    pub notification: Notification,
}

/// A server's lack of quorum, as far as it has lasted long enough to be announced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QuorumState {
    Lost {
        incident: Box<Incident>,
        /// This server sends for all that it hears.
        is_sender: bool,
    },
    /// It has had a lease since this time, and the leader has had its turn.
    Held {
        since: WallTime,
    },
    Unsettled,
}

/// Times how long a server has been with or without a lease, by the boot clock.
#[derive(Clone, Copy, Debug, Default)]
pub struct QuorumTimer {
    lost: Option<Timestamp>,
    held: Option<(Timestamp, WallTime)>,
}

/// A message, and what [`Outbox::record`] is given once it is delivered.
pub type QuorumStep = (Option<Notification>, Option<QuorumAnnouncement>);

impl QuorumTimer {
    /// `local` is this server's local incident, and `lease` is `None` while it holds one, or else a lease's length.
    pub fn observe(
        &mut self,
        (state, view, me): (&State, &View, &ServerName),
        local: Option<Incident>,
        lease: Option<Duration>,
        (now, wall): (Timestamp, WallTime),
    ) -> QuorumState {
        let Some(lease) = lease else {
            let (at, since) = *self.held.get_or_insert((now, wall));
            self.lost = None;
            return if now.since(at) < HANDOVER_TIME {
                QuorumState::Unsettled
            } else {
                QuorumState::Held { since }
            };
        };
        self.held = None;
        let Some(incident) = local.filter(|_| state.level() >= Level::INCIDENTS) else {
            self.lost = None;
            return QuorumState::Unsettled;
        };
        if now.since(*self.lost.get_or_insert(now)) < QUIET_TIME.max(lease * QUIET_LEASES) {
            return QuorumState::Unsettled;
        }
        let heard =
            view.peers.iter().filter(|(_, peer)| !peer.is_silent() && peer.heard_only_on().is_empty());
        let heard: BTreeSet<_> = heard.map(|(name, _)| name).collect();
        let voters = state.servers.iter().filter(|(_, entry)| entry.config.value.role.may_vote());
        let missing = voters.map(|(name, _)| name).filter(|name| *name != me && !heard.contains(name));
        QuorumState::Lost {
            incident: Box::new(incident.with_missing(missing)),
            is_sender: is_sender(state, me, &heard, wall),
        }
    }
}

/// Whether a server without quorum sends. It is the first by name of those that hear each other. If the network
/// falls into many parts, only a part with one of the first [`MAX_SENDERS`] servers, or with most of the others, sends.
pub(super) fn is_sender(
    state: &State,
    me: &ServerName,
    heard: &BTreeSet<&ServerName>,
    now: WallTime,
) -> bool {
    let can_send = |server: &&ServerName| {
        let runs_groups =
            state.servers.get(*server).is_some_and(|entry| entry.config.value.role.runs_groups());
        let is_up = state.presence(server).is_some_and(|presence| presence.up);
        *server == me || (runs_groups && is_up && !is_planned(state, server, now))
    };
    let all: Vec<&ServerName> = state.servers.keys().filter(can_send).collect();
    let Some(rank) = all.iter().position(|server| *server == me) else { return false };
    let others = all.iter().filter(|server| heard.contains(**server)).count();
    all[..rank].iter().all(|server| !heard.contains(*server))
        && (rank < MAX_SENDERS || (others + 1) * 2 > all.len() - MAX_SENDERS)
}

impl Outbox {
    /// What this server owes one receiver about its quorum.
    #[must_use]
    pub fn due(&self, schedule: &Schedule<'_>, quorum: &QuorumState) -> Option<QuorumStep> {
        let known = self.announced.get(schedule.name);
        match (quorum, known) {
            (QuorumState::Lost { incident, is_sender: true }, _) => {
                // The leader may have resolved an earlier loss before this server's turn came.
                let known = known.filter(|known| {
                    let mut told =
                        schedule.progress().into_iter().flat_map(|progress| progress.incidents.values());
                    known.key == schedule.key(incident)
                        || !told.any(|told| told.key == known.key && told.open.is_none())
                });
                let status = match known {
                    None => schedule.wants(incident).then_some(NotificationStatus::Open),
                    Some(known) => schedule.needs_reminder(known.at).then_some(NotificationStatus::Reminder),
                }?;
                let (key, since) = match known {
                    Some(known) => (known.key.clone(), known.since),
                    None => (schedule.key(incident), incident.since),
                };
                let thread =
                    known.map_or_else(|| Thread { key: key.clone(), last: None }, QuorumAnnouncement::thread);
                let notification = schedule.compose(incident, status, thread, Vec::new());
                Some((Some(notification), Some(QuorumAnnouncement { key, since, at: schedule.now })))
            }
            (QuorumState::Held { since }, Some(known)) => {
                let mut told =
                    schedule.progress().into_iter().flat_map(|progress| progress.incidents.values());
                let leader_has_sent = told.any(|told| told.key == known.key);
                let sender = (schedule.state, schedule.me, schedule.now);
                let resolution =
                    || Notification::of_regained_quorum(sender, (known.since, *since), known.thread());
                Some(((!leader_has_sent).then(resolution), None))
            }
            _ => None,
        }
    }

    /// The message about the lack of quorum, if the receiver has it and it still holds.
    #[must_use]
    pub fn active(&self, schedule: &Schedule<'_>, quorum: &QuorumState) -> Option<Notification> {
        let QuorumState::Lost { incident, .. } = quorum else { return None };
        let thread = self.announced.get(schedule.name)?.thread();
        Some(schedule.compose(incident, NotificationStatus::Open, thread, Vec::new()))
    }

    pub fn record(&mut self, receiver: &str, announcement: Option<QuorumAnnouncement>) {
        match announcement {
            Some(announcement) => self.announced.insert(receiver.to_owned(), announcement),
            None => self.announced.remove(receiver),
        };
    }

    pub fn defer(&mut self, mail: DeferredMail) {
        if self.deferred.len() >= MAX_DEFERRED {
            self.deferred.remove(0);
        }
        self.deferred.push(mail);
    }

    /// Drops the deferred resolutions that a later message of the same thread contradicts. Returns whether there were any.
    pub fn supersede(&mut self, receiver: &str, later: &Notification) -> bool {
        let before = self.deferred.len();
        self.deferred.retain(|DeferredMail { receiver: of, notification, .. }| {
            of != receiver
                || notification.key != later.key
                || notification.status != NotificationStatus::Resolved
        });
        self.deferred.len() < before
    }

    /// Forgets the receivers and recipients that are no longer configured. Returns whether there were any.
    pub fn prune(&mut self, state: &State) -> bool {
        let Some(settings) = &state.settings else { return false };
        let (notify, before) = (&settings.value.notify, self.announced.len() + self.deferred.len());
        self.announced.retain(|name, _| notify.names().any(|configured| configured == name));
        self.deferred.retain(|deferred| {
            matches!(notify.receiver(&deferred.receiver), Some(Receiver::Mail(mail)) if mail.to.contains(&deferred.to))
        });
        self.announced.len() + self.deferred.len() < before
    }
}

impl QuorumAnnouncement {
    fn thread(&self) -> Thread {
        Thread { key: self.key.clone(), last: Some((self.at, Severity::Error)) }
    }
}
