//! The registry's lease bounds together with the grantor that waits for them (R9).

use proptest::prelude::*;

use super::*;
use crate::{
    ids::Term,
    membership::{
        lease::{Grantor, GrantorAction, GrantorEvent, Request},
        reset::reset_by,
        timing_transition::EffectiveTiming,
    },
    registry::lease_bounds::LeaseBound,
    time::Timestamp,
    timing::Timing,
};

fn times(detect_ms: u64, watchdog_s: u64) -> Timing {
    let plain = Timing::from_detect(Duration::from_millis(detect_ms));
    let timing = Timing { watchdog: Duration::from_secs(watchdog_s), ..plain };
    Timing { clock_margin: timing.least_clock_margin(), ..timing }
}

fn set(fixture: &mut Fixture, timing: &Timing) {
    fixture.configure(|config| config.settings.timing = timing.clone());
}

/// All three servers are up at level 11, and the timing has never changed.
fn cluster(timing: &Timing) -> Fixture {
    let mut fixture = Fixture::all_up();
    fixture.raise_to_newest_level();
    set(&mut fixture, timing);
    for server in ["kiki", "lala", "momo"] {
        fixture.start(server, 2, "boot-2");
    }
    expire(&mut fixture);
    fixture
}

fn expiry(fixture: &Fixture) -> Command {
    let servers = fixture.state.lease_bounds.iter().map(|(server, earlier)| (server.clone(), earlier.since));
    Command::ExpireLeaseBounds { servers: servers.collect() }
}

fn expire(fixture: &mut Fixture) {
    fixture.ok(expiry(fixture));
}

fn bound(fixture: &Fixture) -> LeaseBound {
    fixture.state.lease_bound(&"kiki".into()).unwrap()
}

#[test]
fn r9_the_longest_bound_survives_further_changes_and_a_node_restart_but_not_a_reboot() {
    let mut fixture = cluster(&times(30_000, 0));
    let longest = bound(&fixture);
    set(&mut fixture, &times(2000, 0));
    let outdated = expiry(&fixture);
    set(&mut fixture, &times(1000, 0));
    fixture.ok(outdated);
    assert_eq!(bound(&fixture), longest);
    fixture.start("kiki", 3, "boot-2");
    assert_eq!(bound(&fixture), longest);
    fixture.ok(gone("lala", 2));
    assert!(!fixture.state.lease_bounds.contains_key(&ServerName::from("lala")));
    fixture.start("momo", 3, "boot-3");
    fixture.start("kiki", 4, "boot-3");
    assert_eq!(bound(&fixture), LeaseBound::of(&times(1000, 0)));
}

#[test]
fn r9_a_server_that_starts_while_long_leases_are_still_granted_gets_their_bound() {
    let mut fixture = cluster(&times(30_000, 0));
    set(&mut fixture, &times(1000, 0));
    fixture.start("kiki", 3, "boot-3");
    assert_eq!(bound(&fixture), LeaseBound::of(&times(30_000, 0)), "lala and momo have not restarted");
}

#[test]
fn r9_a_raise_leaves_a_bound_only_where_it_shortens_the_wait_for_a_watchdog() {
    let mut fixture = cluster(&times(1000, 0));
    set(&mut fixture, &times(15_000, 0));
    assert!(fixture.state.lease_bounds.is_empty());

    let mut fixture = cluster(&times(1000, 10));
    let timeout = Duration::from_secs(10);
    fixture.ok(Command::WatchdogArmed { server: "kiki".into(), incarnation: Incarnation(2), timeout });
    let reset = |fixture: &Fixture| reset_by(&fixture.state, &"kiki".into(), Some(Timestamp(0))).unwrap();
    let before = reset(&fixture);
    set(&mut fixture, &times(15_000, 10));
    assert!(reset(&fixture) >= before);
    expire(&mut fixture);
    assert!(reset(&fixture) < before);
}

#[test]
fn r9_an_armed_watchdog_counts_after_it_has_left_the_settings_and_across_a_node_restart() {
    let mut fixture = cluster(&times(1000, 10));
    let (armed, timeout) = (bound(&fixture), Duration::from_secs(10));
    fixture.ok(Command::WatchdogArmed { server: "kiki".into(), incarnation: Incarnation(2), timeout });
    set(&mut fixture, &times(1000, 0));
    expire(&mut fixture);
    assert_eq!(bound(&fixture), armed);
    fixture.start("kiki", 3, "boot-2");
    assert_eq!(bound(&fixture), armed);
}

#[test]
fn below_level_11_no_bound_is_stored_and_the_upgrade_recovers_the_last_change() {
    let mut fixture = Fixture::all_up();
    set(&mut fixture, &times(30_000, 0));
    set(&mut fixture, &times(1000, 0));
    fixture.start("kiki", 2, "boot-1");
    assert!(fixture.state.lease_bounds.is_empty());
    assert!(matches!(fixture.refused(expiry(&fixture)), Refusal::NotYet { .. }));
    fixture.raise_to_newest_level();
    assert_eq!(bound(&fixture), LeaseBound::of(&times(30_000, 0)));
}

#[derive(Clone, Debug)]
enum Step {
    Change(Timing),
    /// Another node leads, which has just started and remembers nothing.
    Elect,
    Wait(Duration),
    /// kiki renews its lease. The leader may want to grant an earlier, longer one.
    Renew {
        long: bool,
    },
    /// kiki applies the current timing without getting a grant.
    Learn,
    Restart,
}

fn timings() -> impl Strategy<Value = Timing> {
    let (detect, watchdog) = (vec![500, 1000, 2000, 15_000, 30_000], vec![0, 0, 2, 10]);
    (prop::sample::select(detect), prop::sample::select(watchdog)).prop_map(|(ms, s)| times(ms, s))
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        3 => timings().prop_map(Step::Change),
        2 => Just(Step::Elect),
        4 => prop_oneof![0..500u64, 0..8000u64].prop_map(|ms| Step::Wait(Duration::from_millis(ms))),
        4 => any::<bool>().prop_map(|long| Step::Renew { long }),
        1 => Just(Step::Learn),
        1 => Just(Step::Restart),
    ]
}

/// The registry, its leader, and the deadline of kiki's guard.
struct Walk {
    fixture: Fixture,
    grantor: Grantor,
    now: Timestamp,
    incarnation: u64,
    lease_end: Timestamp,
    stop: Duration,
    gone: bool,
}

impl Walk {
    fn new(first: Timing) -> Self {
        let (fixture, now) = (cluster(&first), Timestamp(0));
        let (grantor, stop) = (Grantor::new(first), Duration::ZERO);
        Self { fixture, grantor, now, incarnation: 2, lease_end: now, stop, gone: false }
    }

    fn timing(&self) -> Timing {
        self.fixture.state.timing().unwrap()
    }

    fn follow(&mut self) {
        self.grantor.set_times(EffectiveTiming::settled(self.timing()));
        self.grantor.set_bounds(&self.fixture.state, self.now);
        let members = BTreeMap::from([("kiki".into(), Incarnation(self.incarnation))]);
        self.grantor.on(GrantorEvent::Members(members), self.now);
    }

    fn take(&mut self, step: Step) {
        match step {
            Step::Change(timing) => set(&mut self.fixture, &timing),
            Step::Elect => {
                self.grantor = Grantor::new(self.timing());
                self.follow();
                self.grantor.on(GrantorEvent::Elected(Term(1)), self.now);
            }
            Step::Wait(time) => self.wait(time),
            Step::Renew { long } => self.renew(long),
            // A guard that has begun to stop keeps its deadline.
            Step::Learn if self.now >= self.lease_end => {}
            Step::Learn => self.stop = LeaseBound::of(&self.timing()).stop,
            Step::Restart => {
                self.incarnation += 1;
                self.fixture.start("kiki", self.incarnation, "boot-2");
            }
        }
        self.follow();
    }

    fn renew(&mut self, long: bool) {
        if long {
            let granted = Duration::from_secs(24);
            self.grantor.set_times(EffectiveTiming { granted, ..EffectiveTiming::settled(self.timing()) });
        }
        self.grantor.on(GrantorEvent::Confirmed { sent: self.now }, self.now);
        let request =
            Request { incarnation: Incarnation(self.incarnation), seq: 1, applied: 0, healthy: true };
        let asked = GrantorEvent::Asked { server: "kiki".into(), request, last_log: 0 };
        if let Some(GrantorAction::Grant { grant, .. }) = self.grantor.on(asked, self.now).pop() {
            self.lease_end = self.lease_end.max(self.now + grant.left);
            self.stop = LeaseBound::of(&self.timing()).stop;
        }
    }

    fn wait(&mut self, time: Duration) {
        let until = self.now + time;
        while self.now < until && !self.gone {
            self.now = until.min(self.now + Duration::from_millis(100));
            for action in self.grantor.on(GrantorEvent::Tick, self.now) {
                match action {
                    GrantorAction::ExpireBounds(servers) => {
                        self.fixture.ok(Command::ExpireLeaseBounds { servers });
                        self.follow();
                    }
                    GrantorAction::Judge { .. } => {
                        assert!(self.now >= self.lease_end + self.stop, "kiki may still act");
                        self.gone = true;
                    }
                    other => panic!("{other:?}"),
                }
            }
        }
    }
}

#[test]
fn r9_repeated_changes_do_not_add_up_to_a_longer_wait() {
    let mut walk = Walk::new(times(500, 0));
    walk.take(Step::Elect);
    for detect in [15_000, 500, 15_000, 500, 15_000] {
        walk.take(Step::Change(times(detect, 0)));
    }
    walk.wait(Duration::from_secs(17));
    assert!(walk.gone);
}

proptest! {
    #[test]
    fn r9_no_leader_takes_over_early_and_the_wait_shrinks_to_the_present_times(
        first in timings(),
        steps in prop::collection::vec(step(), 0..30),
        stays in any::<bool>(),
    ) {
        let mut walk = Walk::new(first);
        for step in [Step::Elect, Step::Renew { long: false }].into_iter().chain(steps) {
            if !walk.gone {
                walk.take(step);
            }
        }
        if stays && !walk.gone {
            let bounds = walk.fixture.state.servers.keys().filter_map(|it| walk.fixture.state.lease_bound(it));
            let end = walk.now + bounds.map(LeaseBound::takeover_wait).max().unwrap();
            while walk.now <= end {
                walk.take(Step::Renew { long: false });
                walk.take(Step::Wait(Duration::from_millis(300)));
            }
            prop_assert!(!walk.gone && walk.fixture.state.lease_bounds.is_empty());
        }
        walk.wait(Duration::from_secs(60));
        prop_assert!(walk.gone);
    }
}
