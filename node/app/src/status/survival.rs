//! Computes whether the quorum and all running groups would survive the loss of one more server.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Mutex, PoisonError,
        mpsc::{self, Receiver, RecvTimeoutError},
    },
    thread,
    time::{Duration, Instant},
};

use serde::{Deserialize, Serialize};
use tasuki_actors::handle::NodeStatus;
use tasuki_core::{
    config::TieBreak,
    ids::{GroupName, Lineage, NetworkName, Revision, ServerName},
    membership::{
        tie_break::Mode,
        view::{GossipState, PathState, View},
    },
    placement::matrix,
    registry::State,
    time::Timestamp,
};

use super::{MemberKind, ServerStatus, is_responsive, plan};
use crate::wording::say;

/// Whether the loss of one more server would be survived.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Survival {
    /// After losing any one server that is up, a quorum would remain.
    pub survives: bool,
    /// Servers with a vote.
    pub voters: u32,
    /// Voters that are up and reachable.
    pub voters_up: u32,
    /// How many must be up.
    pub needed: u32,
    /// Running groups that could not fail over if their owner were lost.
    pub stranded: Vec<GroupName>,
    /// The location of the reachable tie-break that would let one of two voters continue.
    #[serde(default)]
    pub tie_break: Option<String>,
}

/// The lifetime of a cached result, which also depends on the age of past failures.
const CACHE_LIFETIME: Duration = Duration::from_secs(10);
/// With more groups, the simulation runs on its own thread, and the status waits at most [`MAX_WAIT`] for it.
const BACKGROUND_ABOVE_GROUPS: usize = 50;
const MAX_WAIT: Duration = Duration::from_millis(200);
/// The code of the warning that [`Survival::stranded`] is outdated.
pub(crate) const OUTDATED_FORECAST: &str = "TSK-1545";

/// Caches the stranded groups. Computing them simulates the loss of each server, and status is polled often.
#[derive(Debug, Default)]
pub struct StrandedCache {
    simulations: Mutex<Simulations>,
    always_waits: bool,
}

#[derive(Debug, Default)]
struct Simulations {
    last: Option<CachedStranded>,
    /// At most one runs in the background.
    running: Option<Receiver<CachedStranded>>,
}

#[derive(Debug)]
struct CachedStranded {
    key: StrandedCacheKey,
    computed_at: Timestamp,
    took: Duration,
    groups: Vec<GroupName>,
}

/// The cache key: every input of the result.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct StrandedCacheKey {
    registry: (Option<Lineage>, Revision),
    peers: BTreeMap<ServerName, (GossipState, BTreeMap<NetworkName, PathState>)>,
    voters: BTreeSet<ServerName>,
    tie_break: (Option<String>, Option<String>),
}

impl StrandedCacheKey {
    fn of(state: &State, view: &View, node: &NodeStatus) -> Self {
        let heard = view.peers.iter().map(|(server, peer)| {
            let paths = peer.paths.iter().map(|(network, path)| (network.clone(), path.state));
            (server.clone(), (peer.gossip, paths.collect()))
        });
        let problem = node.tie_break.as_ref().and_then(|seen| seen.problem.clone());
        Self {
            registry: (state.lineage.clone(), state.revision),
            peers: heard.collect(),
            voters: node.raft.voters.iter().cloned().collect(),
            tie_break: (tie_break(state, node), problem),
        }
    }
}

impl StrandedCache {
    /// A cache whose results are never outdated.
    pub(super) fn always_waiting() -> Self {
        Self { always_waits: true, ..Self::default() }
    }

    /// Runs the simulation of `plan --matrix`, unless the cached result is valid. Also returns a warning if the
    /// result is outdated.
    pub(crate) fn get_or_compute(
        &self,
        state: &State,
        view: &View,
        node: &NodeStatus,
    ) -> (Vec<GroupName>, Option<String>) {
        let is_bounded = !self.always_waits && state.groups.len() > BACKGROUND_ABOVE_GROUPS;
        let (asked, key) = (Instant::now(), StrandedCacheKey::of(state, view, node));
        let mut simulations = self.simulations.lock().unwrap_or_else(PoisonError::into_inner);
        let deadline = is_bounded.then(|| asked + simulations.max_wait());
        simulations.refresh(&key, node.now, deadline, || {
            let (snapshot, broken) = (plan::picture(state, view, node), plan::broken(&node.server, view));
            move || matrix::stranded(&snapshot, &broken)
        });
        simulations.answer(&key, node.now)
    }
}

impl Simulations {
    /// Zero if the last simulation took longer than the status would wait.
    fn max_wait(&self) -> Duration {
        if self.last.as_ref().is_some_and(|last| last.took > MAX_WAIT) { Duration::ZERO } else { MAX_WAIT }
    }

    /// Brings `last` up to date, if that is possible before `deadline`. `prepare` returns the simulation.
    fn refresh<F: FnOnce() -> Vec<GroupName> + Send + 'static>(
        &mut self,
        key: &StrandedCacheKey,
        now: Timestamp,
        deadline: Option<Instant>,
        prepare: impl FnOnce() -> F,
    ) {
        let is_valid =
            |last: &CachedStranded| last.key == *key && now.since(last.computed_at) < CACHE_LIFETIME;
        if let Some(deadline) = deadline
            && !self.last.as_ref().is_some_and(is_valid)
        {
            self.wait(deadline);
        }
        if self.last.as_ref().is_some_and(is_valid) || deadline.is_some() && self.running.is_some() {
            return;
        }
        let (key, simulate) = (key.clone(), prepare());
        let run = move || {
            let began = Instant::now();
            let groups = simulate();
            CachedStranded { key, computed_at: now, took: began.elapsed(), groups }
        };
        let Some(deadline) = deadline else {
            *self = Self { last: Some(run()), running: None };
            return;
        };
        let (done, running) = mpsc::channel();
        // If the thread does not start, the channel closes and the next status tries again.
        drop(thread::Builder::new().name("forecast".to_owned()).spawn(move || drop(done.send(run()))));
        self.running = Some(running);
        self.wait(deadline);
    }

    fn wait(&mut self, deadline: Instant) {
        let Some(running) = self.running.take() else { return };
        match running.recv_timeout(deadline.saturating_duration_since(Instant::now())) {
            Ok(found) => self.last = Some(found),
            Err(RecvTimeoutError::Timeout) => self.running = Some(running),
            Err(RecvTimeoutError::Disconnected) => {}
        }
    }

    fn answer(&self, key: &StrandedCacheKey, now: Timestamp) -> (Vec<GroupName>, Option<String>) {
        let (groups, age) = match &self.last {
            Some(last) if last.key == *key => return (last.groups.clone(), None),
            Some(last) => {
                (last.groups.clone(), format!("up to {} s old", now.since(last.computed_at).as_secs() + 1))
            }
            None => (Vec::new(), "not known yet".to_owned()),
        };
        let what = "the list of groups that no other server could take";
        (groups, Some(format!("{OUTDATED_FORECAST}: {what} is {age}; ask again in a moment")))
    }
}

/// Also returns a warning if the stranded groups are outdated.
pub(super) fn survival(
    state: &State,
    view: &View,
    node: &NodeStatus,
    servers: &[ServerStatus],
    last: Option<&StrandedCache>,
) -> (Survival, Option<String>) {
    // Without quorum, no group can be placed.
    let (stranded, warning) = last.map(|last| last.get_or_compute(state, view, node)).unwrap_or_default();
    (Survival { stranded, ..votes(state, node, servers, last.is_some()) }, warning)
}

/// The part of the answer that is about the quorum.
pub(crate) fn votes(
    state: &State,
    node: &NodeStatus,
    servers: &[ServerStatus],
    has_quorum: bool,
) -> Survival {
    let voters = servers.iter().filter(|server| server.voter);
    let up: Vec<&ServerName> = voters.clone().filter(|it| is_responsive(it)).map(|it| &it.name).collect();
    let (voters, count) = (voters.count(), |n: usize| u32::try_from(n).unwrap_or(u32::MAX));
    let needed = voters / 2 + 1;
    let mut witnesses = servers.iter().filter(|server| server.kind == MemberKind::Register);
    let reach_witness =
        witnesses.all(|witness| up.iter().all(|voter| state.can_connect(voter, &witness.name)));
    let tie_break = tie_break(state, node).filter(|_| voters == 2 && up.len() == 2 && reach_witness);
    let survives =
        has_quorum && (up.len() > needed && state.could_elect_after_loss(&up, needed) || tie_break.is_some());
    let (voters, voters_up, needed) = (count(voters), count(up.len()), count(needed));
    Survival { survives, voters, voters_up, needed, stranded: Vec::new(), tie_break }
}

/// The tie-break that would let either of two voters continue alone. A record must be reachable and name both (R14).
pub(crate) fn tie_break(state: &State, node: &NodeStatus) -> Option<String> {
    match state.settings.as_ref().map(|settings| &settings.value.votes.tie_break) {
        Some(TieBreak::Fence) => return Some("fencing".to_owned()),
        Some(TieBreak::UnsafePing { .. }) => return Some("a ping".to_owned()),
        _ => {}
    }
    let seen = node.tie_break.as_ref().filter(|seen| seen.problem.is_none() && seen.record.is_some())?;
    let both = state.tie_break.as_ref().is_some_and(|note| matches!(note.value.record.mode, Mode::Pair(..)));
    both.then(|| seen.place.clone())
}

impl Survival {
    /// Whether everything that runs would survive the loss of any one server.
    #[must_use]
    pub fn keeps_all(&self) -> bool {
        self.survives && self.stranded.is_empty()
    }

    fn is_or_are(&self) -> &'static str {
        if self.needed == 1 { "is" } else { "are" }
    }

    pub(crate) fn no_quorum(&self) -> String {
        let Self { voters, voters_up, needed, .. } = self;
        if *voters == 1 && *voters_up == 1 {
            return say!("there is no quorum now (the only voter does not lead)");
        }
        say!(
            "there is no quorum now ({voters_up} of {voters} voters heard, {needed} {is} needed)",
            voters_up,
            voters,
            needed,
            is = self.is_or_are()
        )
    }

    /// The answer in a sentence.
    #[must_use]
    pub fn sentence(&self, confirmed: bool) -> String {
        let Self { voters, voters_up, needed, .. } = self;
        if !confirmed {
            return say!("no: {voters}", voters = self.no_quorum());
        }
        let voters = match &self.tie_break {
            Some(location) => say!(
                "{voters_up} of {voters} voters are up, {location} breaks a tie",
                voters_up,
                voters,
                location
            ),
            None if *voters == 1 => say!("only one server has a vote"),
            None if !self.survives && voters_up > needed => {
                say!(
                    "{voters_up} of {voters} voters are up, but a port between them is blocked",
                    voters_up,
                    voters
                )
            }
            None => say!(
                "{voters_up} of {voters} voters are up, {needed} {is} needed",
                voters_up,
                voters,
                needed,
                is = self.is_or_are()
            ),
        };
        let names: Vec<&str> = self.stranded.iter().map(GroupName::as_str).collect();
        let stranded = say!("no other server could take {groups}", groups = names.join(", "));
        match (self.survives, names.is_empty()) {
            (true, true) => say!("yes: {voters}", voters),
            (true, false) => say!("no: {stranded} ({voters})", stranded, voters),
            (false, true) => say!("no: {voters}", voters),
            (false, false) => say!("no: {voters}; {stranded}", voters, stranded),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_simulation_runs_once_and_the_status_says_that_it_is_outdated() {
        let (mut simulations, mut begun, mut gates) = (Simulations::default(), 0, Vec::new());
        // Each simulation takes until the test lets it finish.
        let mut ask = |revision: u64, finish: bool| {
            let key =
                StrandedCacheKey { registry: (None, Revision(revision)), ..StrandedCacheKey::default() };
            let now = Timestamp(revision * 1_000_000_000);
            if finish {
                gates.clear();
            }
            let wait = if finish { Duration::from_secs(3600) } else { Duration::ZERO };
            simulations.refresh(&key, now, Some(Instant::now() + wait), || {
                let (gate, opened) = mpsc::channel::<()>();
                gates.extend((!finish).then_some(gate));
                begun += 1;
                move || {
                    let _closed = opened.recv_timeout(Duration::from_secs(10));
                    vec![GroupName::new(format!("at {revision}"))]
                }
            });
            let (groups, warning) = simulations.answer(&key, now);
            (groups.iter().map(GroupName::as_str).collect::<String>(), warning.unwrap_or_default(), begun)
        };
        let warning = |age: &str| {
            format!(
                "TSK-1545: the list of groups that no other server could take is {age}; ask again in a moment"
            )
        };
        assert_eq!(ask(1, false), (String::new(), warning("not known yet"), 1));
        assert_eq!(ask(2, false), (String::new(), warning("not known yet"), 1));
        assert_eq!(ask(3, true), ("at 3".to_owned(), String::new(), 2), "the first result is of no use");
        assert_eq!(ask(3, false), ("at 3".to_owned(), String::new(), 2));
        assert_eq!(ask(7, false), ("at 3".to_owned(), warning("up to 5 s old"), 3));
        assert_eq!(ask(7, true), ("at 7".to_owned(), String::new(), 3));
    }

    #[test]
    fn the_status_does_not_wait_after_a_simulation_that_was_too_slow() {
        let mut simulations = Simulations::default();
        assert_eq!(simulations.max_wait(), MAX_WAIT);
        simulations.refresh(&StrandedCacheKey::default(), Timestamp(0), None, || {
            || {
                thread::sleep(MAX_WAIT + Duration::from_millis(1));
                Vec::new()
            }
        });
        assert_eq!(simulations.max_wait(), Duration::ZERO);
    }

    #[test]
    fn the_sentence_counts_what_runs_and_not_voters_alone() {
        let survival = |voters_up, stranded: &[&str]| Survival {
            survives: voters_up > 2,
            voters: 3,
            voters_up,
            needed: 2,
            stranded: stranded.iter().map(|name| GroupName::new(*name)).collect(),
            tie_break: None,
        };
        let sentence = |voters_up, stranded| survival(voters_up, stranded).sentence(true);
        assert_eq!(sentence(3, &[]), "yes: 3 of 3 voters are up, 2 are needed");
        assert_eq!(
            sentence(3, &["db"]),
            "no: no other server could take db (3 of 3 voters are up, 2 are needed)"
        );
        assert_eq!(sentence(2, &[]), "no: 2 of 3 voters are up, 2 are needed");
        assert_eq!(
            sentence(2, &["db"]),
            "no: 2 of 3 voters are up, 2 are needed; no other server could take db"
        );
    }
}
