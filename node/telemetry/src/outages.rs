//! Follows the outages that the registry records: counts them, and traces each failover to this server.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use opentelemetry_proto::tonic::trace::v1::ResourceSpans;
use tasuki_app::{monitors, wall_now};
use tasuki_core::{
    ids::{GroupName, ServerName},
    incidents::Outage,
    measure::Histogram,
    reason::Reason,
    registry::State,
    time::WallTime,
};
use tokio::{
    sync::{mpsc, watch},
    time::{Instant, sleep_until},
};

use crate::{lock, trace::Failover};

pub const MOVE_CAUSES: [&str; 5] = ["operator", "server-lost", "monitor", "failback", "other"];
/// The longest wait for a group's first good health check, before its trace is sent without it.
const MAX_CHECK_WAIT: Duration = Duration::from_secs(300);

/// The counts since this node started.
#[derive(Clone, Debug, Default)]
pub struct Totals {
    /// In the order of [`MOVE_CAUSES`].
    pub moves: BTreeMap<GroupName, [u64; MOVE_CAUSES.len()]>,
    /// By whether they were planned.
    pub outages: BTreeMap<bool, Histogram>,
    pub traces_dropped: u64,
}

impl Totals {
    fn count(&mut self, outage: &Outage) {
        let Some(online) = &outage.online else { return };
        let lengths = self.outages.entry(outage.incident.is_none()).or_insert(Histogram::OUTAGES);
        lengths.record(outage.length(online.at));
        if outage.from.as_ref().is_some_and(|from| *from != online.server) {
            let counts = self.moves.entry(outage.group.clone()).or_default();
            let all = MOVE_CAUSES.into_iter().zip(counts);
            all.filter(|(one, _)| *one == cause(outage)).for_each(|(_, count)| *count += 1);
        }
    }
}

/// One of [`MOVE_CAUSES`].
pub fn cause(outage: &Outage) -> &'static str {
    match &outage.reason {
        Some(Reason::ServerGone { .. } | Reason::LeaseRanOut { .. } | Reason::Fenced { .. }) => "server-lost",
        Some(
            Reason::MonitorFound { .. }
            | Reason::StartFailed { .. }
            | Reason::ResourceFailed { .. }
            | Reason::FailedTooOften { .. }
            | Reason::Lacks { .. },
        ) => "monitor",
        Some(Reason::HomeIsBack { .. }) => "failback",
        Some(
            Reason::OperatorMoved { .. }
            | Reason::OperatorStarted { .. }
            | Reason::OperatorStopped { .. }
            | Reason::OperatorRestarted { .. }
            | Reason::ServerOnStandby { .. }
            | Reason::ServerLeaving { .. }
            | Reason::ClusterStopping
            | Reason::NotConfigured,
        ) if outage.incident.is_none() => "operator",
        _ => "other",
    }
}

struct Follower {
    /// Earlier outages are replayed from the log, and an earlier node has handled them.
    started: WallTime,
    /// The number of the last outage that was handled.
    last: u64,
    /// Failovers that await a health check, each with its deadline. The registry's limit of outages bounds them.
    waiting: Vec<(Failover, Instant)>,
}

impl Follower {
    /// Returns the failovers whose traces are complete.
    fn advance(
        &mut self,
        state: &State,
        me: &ServerName,
        totals: &mut Totals,
        now: Instant,
    ) -> Vec<Failover> {
        let ended = &state.incidents.ended;
        let is_traced = state.settings.as_ref().is_some_and(|it| it.value.telemetry.traces.is_some());
        // The number falls if a leader of another version has recorded fewer outages.
        let last = self.last;
        self.last = last.max(state.incidents.last_outage);
        for outage in ended.iter().rev().take_while(|outage| outage.number > last) {
            if outage.until.is_none_or(|until| until < self.started) {
                continue;
            }
            totals.count(outage);
            let is_here = outage.online.as_ref().is_some_and(|online| online.server == *me);
            if is_traced && is_here && outage.is_failover() {
                self.waiting.push((Failover::new(state, outage), now + check_wait(state, &outage.group)));
            }
        }
        if last != self.last {
            totals.moves.retain(|group, _| state.groups.contains_key(group));
        }
        let is_complete = |(failover, deadline): &mut (Failover, Instant)| {
            let found = ended.binary_search_by_key(&failover.outage.number, |outage| outage.number);
            let Ok(at) = found else { return true };
            failover.outage.checked.clone_from(&ended[at].checked);
            failover.outage.checked.is_some() || now >= *deadline
        };
        self.waiting.extract_if(.., is_complete).map(|(failover, _)| failover).collect()
    }
}

/// The time within which a monitor of the group that has just started should have a result.
fn check_wait(state: &State, group: &GroupName) -> Duration {
    let own =
        state.groups.get(group).map(|entry| monitors::of_group(state, group, entry)).unwrap_or_default();
    let configs = own.iter().filter_map(|monitor| Some(&state.monitors.get(&monitor.name)?.config.value));
    let waits = configs.map(|config| config.start_delay + config.interval + config.timeout);
    waits.max().unwrap_or_default().min(MAX_CHECK_WAIT)
}

pub async fn follow(
    mut registry: watch::Receiver<Arc<State>>,
    me: &ServerName,
    totals: &Mutex<Totals>,
    queue: mpsc::Sender<Vec<ResourceSpans>>,
) {
    let mut follower = Follower { started: wall_now(), last: 0, waiting: Vec::new() };
    loop {
        let (state, now) = (registry.borrow_and_update().clone(), Instant::now());
        let complete = follower.advance(&state, me, &mut lock(totals), now);
        // A reader makes the next change copy the registry.
        drop(state);
        for failover in complete {
            if queue.try_send(failover.spans()).is_err() {
                lock(totals).traces_dropped += 1;
            }
        }
        let deadline = follower.waiting.iter().map(|(_, deadline)| *deadline).min();
        tokio::select! {
            changed = registry.changed() => if changed.is_err() { return },
            () = sleep_until(deadline.unwrap_or(now)), if deadline.is_some() => {}
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use tasuki_core::{
        config::{ClusterSettings, TracesConfig},
        ids::Revision,
        incidents::Phase,
        registry::Item,
    };

    use super::*;

    /// `db` fails over from kiki, which lala declares lost, to mimi.
    pub(crate) fn failover(number: u64) -> Outage {
        let phase = |at, server: &str| Phase { at: WallTime(at), server: server.into() };
        Outage {
            number,
            group: "db".into(),
            incident: Some(7),
            reason: Some(Reason::ServerGone { server: "kiki".into() }),
            from: Some("kiki".into()),
            since: WallTime(1000),
            detected: phase(2000, "lala"),
            assigned: Some(phase(2100, "mimi")),
            online: Some(phase(2600, "mimi")),
            checked: None,
            until: Some(WallTime(2600)),
        }
    }

    pub(crate) fn tracing_to(url: &str) -> State {
        let mut value = ClusterSettings::new("shop");
        value.telemetry.traces = Some(TracesConfig { url: url.to_owned() });
        let settings = Item { value, created: Revision(1), modified: Revision(1), at: WallTime(0) };
        State { settings: Some(settings), ..State::default() }
    }

    #[test]
    fn only_the_new_owner_traces_a_failover_and_only_once() {
        let mut state = tracing_to("http://collector");
        let planned = Outage { incident: None, ..failover(2) };
        state.incidents.ended.extend([failover(1).into(), planned.into()]);
        state.incidents.last_outage = 2;
        let handled = |me: &str, started| {
            let mut follower = Follower { started: WallTime(started), last: 0, waiting: Vec::new() };
            let mut totals = Totals::default();
            let mut advance = || follower.advance(&state, &me.into(), &mut totals, Instant::now()).len();
            (advance() + advance(), totals.outages.values().map(Histogram::count).sum::<u64>())
        };
        assert_eq!([handled("mimi", 0), handled("lala", 0)], [(1, 2), (0, 2)]);
        assert_eq!(handled("mimi", 3000), (0, 0), "a restarted node replays the log");
    }

    #[test]
    fn a_move_is_counted_by_its_cause_and_a_restart_is_none() {
        let mut totals = Totals::default();
        let moved = Some(Reason::OperatorMoved { by: "mei".to_owned() });
        totals.count(&failover(1));
        totals.count(&Outage { incident: None, reason: moved, ..failover(2) });
        totals.count(&Outage { from: Some("mimi".into()), ..failover(3) });
        totals.count(&Outage { online: None, ..failover(4) });
        assert_eq!(totals.moves[&GroupName::from("db")], [1, 1, 0, 0, 0]);
        assert_eq!(totals.outages[&false].sum(), Duration::from_millis(3200));
    }
}
