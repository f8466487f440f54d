//! Which notification the leader owes a receiver. The answer follows from the registry and the time alone.
//!
//! | the receiver knows the incident as | it gets a message when |
//! |---|---|
//! | nothing, or resolved | the incident has been open for [`GATHER`], flaps, or has a settled resolution |
//! | open | the resolution has settled, services have gone down or come back, or a reminder is due |
//!
//! Alerts that belong to no incident are sent in batches. `[notify.programs]` gets every alert by itself.

use std::{sync::Arc, time::Duration};

use super::{
    delivery::GATHER,
    message::{self, MAX_ALERTS_PER_MESSAGE, Message},
    notification::{Notification, NotificationStatus, QUORUM_LOST, Thread, cluster_name, web_url},
    progress::{IncidentProgress, OpenAnnouncement, ProgressStep, ReceiverProgress},
};
use crate::{
    config::{HttpFormat, NotifyChannel, Receiver},
    ids::ServerName,
    incidents::{Cause, Incident},
    internal::delivery::labels,
    registry::{
        Level, State,
        alerts::{Alert, AlertCommand},
    },
    time::WallTime,
};

/// Each message that corrects whether the services run delays the next one by this much more.
const UPDATE_BACKOFF: Duration = Duration::from_secs(300);
/// How often Alertmanager gets the active alerts again. It forgets them when it restarts.
pub const REFRESH_INTERVAL: Duration = Duration::from_secs(60);

/// One receiver, as seen by one server at one time.
#[derive(Clone, Debug)]
pub struct Schedule<'a> {
    pub(super) state: &'a State,
    pub(super) me: &'a ServerName,
    pub(super) now: WallTime,
    pub(super) name: &'a str,
    pub receiver: Receiver,
}

/// A delivery, and the command that records it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Due {
    /// `None` for an incident that the receiver does not want. It is recorded, so that a wider filter does not
    /// send it later.
    pub notification: Option<Notification>,
    pub command: AlertCommand,
}

impl<'a> Schedule<'a> {
    /// `None` if there is no such receiver.
    #[must_use]
    pub fn of(state: &'a State, me: &'a ServerName, name: &'a str, now: WallTime) -> Option<Self> {
        let receiver = state.settings.as_ref()?.value.notify.receiver(name)?;
        Some(Self { state, me, now, name, receiver })
    }

    /// The next delivery, if one is due.
    #[must_use]
    pub fn due(&self) -> Option<Due> {
        if self.state.level() < Level::INCIDENTS {
            let outlet = NotifyChannel::named(self.name)?;
            return self.batch(message::next(self.state, outlet)?, |to| AlertCommand::Told { outlet, to });
        }
        let progress = self.progress()?;
        let of_incidents =
            || self.state.incidents.all().find_map(|incident| self.due_for(incident, progress));
        let of_alerts = || {
            // These keep a state for each alert, or run once for each.
            let is_single = matches!(self.receiver, Receiver::Program(_))
                || matches!(self.receiver.format(), Some(HttpFormat::Pagerduty | HttpFormat::Alertmanager));
            let new =
                self.own_alerts().filter(|alert| alert.id > progress.alerts && self.is_sent_alone(alert));
            let mut alerts: Vec<_> =
                new.take(if is_single { 1 } else { MAX_ALERTS_PER_MESSAGE }).cloned().collect();
            if let Some(index) = alerts.iter().position(|alert| self.ends_own_message(alert)) {
                alerts.truncate(index.max(1));
            }
            let message = (!alerts.is_empty()).then(|| Message::of(cluster_name(self.state), alerts))?;
            self.batch(message, |to| self.command(ProgressStep::Alerts { to }))
        };
        if self.gets_every_alert() { of_alerts() } else { of_incidents().or_else(of_alerts) }
    }

    /// Everything that the receiver has been told of, and knows as open.
    #[must_use]
    pub fn active(&self) -> Vec<Notification> {
        let Some(progress) = self.progress() else { return Vec::new() };
        let incidents = progress.incidents.iter().filter_map(|(id, known)| {
            let (incident, open) = (self.state.incidents.get(*id)?, known.open.as_ref()?);
            let thread = Thread { key: known.key.clone(), last: Some((open.at, open.severity)) };
            let notification = self.compose(incident, NotificationStatus::Open, thread, Vec::new());
            Some(Notification { severity: open.severity, earlier_severity: None, ..notification })
        });
        let conditions = self.state.alerts.lasting.iter().filter_map(|condition| {
            let mut alerts = self.own_alerts().rev();
            let alert = alerts
                .find(|alert| alert.kind == condition.kind && alert.lasting().as_ref() == Some(condition))?;
            let message = Message::of(cluster_name(self.state), vec![alert.clone()]);
            (alert.id <= progress.alerts && self.is_sent_alone(alert)).then(|| self.of_alerts(message))
        });
        incidents.chain(conditions).collect()
    }

    pub(super) fn progress(&self) -> Option<&'a ReceiverProgress> {
        self.state.alerts.progress.get(self.name).map(|progress| &**progress)
    }

    fn command(&self, step: ProgressStep) -> AlertCommand {
        AlertCommand::Delivered { receiver: self.name.to_owned(), step }
    }

    /// `[notify.programs]` serves Pacemaker's alert agents, which expect each alert at once.
    fn gets_every_alert(&self) -> bool {
        self.name == NotifyChannel::Programs.word()
    }

    /// Whether less than `span` has passed since `at`. A time ahead of this clock holds nothing back.
    pub(super) fn is_within(&self, at: WallTime, span: Duration) -> bool {
        self.now.0.checked_sub(at.0).is_some_and(|passed| Duration::from_millis(passed) < span)
    }

    /// Whether the reminder interval has passed since a message.
    pub(super) fn needs_reminder(&self, sent: WallTime) -> bool {
        let interval =
            self.state.settings.as_ref().and_then(|settings| settings.value.notify.reminder_interval());
        interval.is_some_and(|interval| Duration::from_millis(self.now.0.abs_diff(sent.0)) >= interval)
    }

    /// The kept alerts that pass the receiver's filter.
    fn own_alerts(&self) -> impl DoubleEndedIterator<Item = &Arc<Alert>> {
        self.state.alerts.kept.iter().filter(|alert| self.receiver.wanted().has(alert))
    }

    /// Whether an alert is sent apart from any incident. So is the resolution of such an alert.
    fn is_sent_alone(&self, alert: &Alert) -> bool {
        let is_loose = |alert: &Alert| self.state.incidents.of_alert(alert.id).is_none();
        let raised = || {
            let mut earlier = self.state.alerts.kept.iter().rev().filter(|other| other.id < alert.id);
            earlier.find(|other| other.kind == alert.kind && other.lasting() == alert.lasting())
        };
        self.gets_every_alert()
            || is_loose(alert)
            || (alert.over && raised().is_some_and(|alert| is_loose(alert)))
    }

    /// Whether an alert resolves one that may have had a message of its own. Only such a message has the condition's key, by
    /// which a receiver closes its page. An alert shares its message with those that follow within [`GATHER`].
    fn ends_own_message(&self, resolution: &Alert) -> bool {
        let Some(condition) = resolution.lasting().filter(|_| resolution.over) else { return false };
        let is_same =
            |alert: &Alert| alert.kind == condition.kind && alert.lasting().as_ref() == Some(&condition);
        let mut next = resolution;
        for alert in self.own_alerts().rev().filter(|alert| alert.id < resolution.id) {
            if is_same(alert) {
                let gap = Duration::from_millis(next.at.0.abs_diff(alert.at.0));
                return gap >= GATHER || next.over && !is_same(next);
            }
            if self.state.incidents.of_alert(alert.id).is_none() {
                next = alert;
            }
        }
        true
    }

    fn of_alerts(&self, message: Message) -> Notification {
        Notification::of_alerts(
            message,
            self.state.events(),
            self.me,
            self.now,
            web_url(self.state).as_deref(),
        )
    }

    fn batch(&self, message: Message, command: impl FnOnce(u64) -> AlertCommand) -> Option<Due> {
        if !self.gets_every_alert() && self.is_within(message.alerts.first()?.at, GATHER) {
            return None;
        }
        Some(Due { command: command(message.to()), notification: Some(self.of_alerts(message)) })
    }

    pub(super) fn compose(
        &self,
        incident: &Incident,
        status: NotificationStatus,
        thread: Thread,
        alerts: Vec<Arc<Alert>>,
    ) -> Notification {
        // A program runs once for each alert, so it gets the incident as one.
        let alerts = if matches!(self.receiver, Receiver::Program(_)) { Vec::new() } else { alerts };
        Notification::of_incident((self.state, self.me, self.now), incident, status, thread, alerts)
    }

    fn attached(&self, incident: u64) -> impl Iterator<Item = &Arc<Alert>> {
        self.state
            .alerts
            .kept
            .iter()
            .filter(move |alert| self.state.incidents.of_alert(alert.id) == Some(incident))
    }

    pub(super) fn wants(&self, incident: &Incident) -> bool {
        let (filter, lost_quorum) = (self.receiver.wanted(), incident.cause == Cause::QuorumLost);
        // A lost quorum keeps the cluster from raising the alerts about its servers and groups.
        let kinds = if lost_quorum {
            vec![QUORUM_LOST, "server-lost", "group-failed"]
        } else {
            vec![incident.cause.word()]
        };
        filter.is_default()
            || filter.level.is_some_and(|level| incident.severity() >= level)
            || kinds.into_iter().any(|kind| filter.kinds.contains(kind))
            || self.attached(incident.id).any(|alert| filter.has(alert))
    }

    /// When a group or a server of the incident last went or came back.
    fn last_change(&self, incident: &Incident) -> WallTime {
        let outages = self.state.incidents.outages_of(incident.id);
        let groups = outages.map(|outage| outage.until.unwrap_or(outage.detected.at));
        groups
            .chain(incident.servers.values().filter_map(|absence| absence.lost))
            .fold(incident.opened, WallTime::max)
    }

    /// The message that an incident needs, whatever the receiver's filter says.
    fn next_status(
        &self,
        incident: &Incident,
        known: Option<&IncidentProgress>,
    ) -> Option<NotificationStatus> {
        let is_settled = incident
            .resolved
            .zip(incident.settles_at())
            .is_some_and(|(resolved, settles)| !(resolved..settles).contains(&self.now))
            // The message would say that a service runs which a later fault has taken down.
            && !incident.groups.iter().any(|group| self.state.incidents.has_failed(group));
        let is_steady = || !self.is_within(self.last_change(incident), GATHER);
        let Some(open) = known.and_then(|known| known.open.as_ref()) else {
            let reopenings = incident
                .reopened
                .saturating_sub(known.map_or(incident.earlier_recurrences(), |known| known.reopened));
            if known.is_some() && reopenings == 0 && incident.resolved.is_some() {
                return None;
            }
            if is_settled {
                return Some(NotificationStatus::Resolved);
            }
            // A fault that recurs before it settles may never be seen open.
            let flaps = reopenings > u32::from(known.is_some());
            let lasts = flaps || incident.resolved.is_none();
            let is_ripe = match known {
                None => !self.is_within(incident.opened, GATHER),
                Some(_) => flaps || is_steady(),
            };
            return (lasts && is_ripe).then_some(NotificationStatus::Open);
        };
        if is_settled {
            return Some(NotificationStatus::Resolved);
        }
        let is_outdated = incident.resolved.is_none() && open.down != (incident.down > 0);
        if is_outdated && !self.is_within(open.at, UPDATE_BACKOFF.saturating_mul(open.updates)) && is_steady()
        {
            return Some(NotificationStatus::Open);
        }
        self.needs_reminder(open.at).then_some(NotificationStatus::Reminder)
    }

    fn due_for(&self, incident: &Incident, progress: &ReceiverProgress) -> Option<Due> {
        let known = progress.incidents.get(&incident.id);
        let status = self.next_status(incident, known)?;
        let before = known.and_then(|known| known.open.as_ref());
        let mut after = IncidentProgress::closed(incident, &self.state.alerts);
        let record = |progress| self.command(ProgressStep::Incident { id: incident.id, progress });
        if before.is_none() && !self.wants(incident) {
            let is_over = status == NotificationStatus::Resolved;
            return is_over.then(|| Due { notification: None, command: record(after) });
        }
        let key =
            known.filter(|_| before.is_some()).map_or_else(|| self.key(incident), |known| known.key.clone());
        after.key.clone_from(&key);
        if status != NotificationStatus::Resolved {
            let updates =
                before.map_or(0, |open| open.updates + u32::from(status == NotificationStatus::Open));
            let (severity, down) = (incident.severity(), incident.down > 0);
            after.open = Some(OpenAnnouncement { at: self.now, severity, down, updates });
        }
        let is_new = |alert: &&Arc<Alert>| alert.id > known.map_or(0, |known| known.alerts);
        let alerts =
            self.attached(incident.id).filter(is_new).filter(|alert| self.receiver.wanted().has(alert));
        let alerts = alerts.take(MAX_ALERTS_PER_MESSAGE).cloned().collect();
        let thread = Thread { key, last: before.map(|open| (open.at, open.severity)) };
        Some(Due {
            notification: Some(self.compose(incident, status, thread, alerts)),
            command: record(after),
        })
    }

    /// The record of a lost quorum continues the message that a server has sent meanwhile.
    pub(super) fn key(&self, incident: &Incident) -> String {
        let cluster = cluster_name(self.state);
        // A server that has rebooted was off, and has sent nothing.
        let gaps =
            incident.servers.iter().filter_map(|(server, it)| Some((it.lost.is_some(), server, it.gap?)));
        match gaps.min().filter(|_| incident.cause == Cause::QuorumLost) {
            Some((_, server, since)) => format!("tasuki/{cluster}/{QUORUM_LOST}/{server}/{}", since.0),
            None => {
                let key = format!("tasuki/{cluster}/incident/{}/{}", incident.id, incident.opened.0);
                labels::append_to_key(key, incident, &self.receiver, self.state.level())
            }
        }
    }
}
