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

fn set(play: &mut Play, timing: &Timing) {
    play.configure(|config| config.settings.timing = timing.clone());
}

/// All three servers are up at level 11, and the timing has never changed.
fn cluster(timing: &Timing) -> Play {
    let mut play = Play::all_up();
    play.read_all_words();
    set(&mut play, timing);
    for server in ["kiki", "lala", "momo"] {
        play.start(server, 2, "boot-2");
    }
    expire(&mut play);
    play
}

fn expiry(play: &Play) -> Command {
    let servers = play.state.lease_bounds.iter().map(|(server, earlier)| (server.clone(), earlier.since));
    Command::ExpireLeaseBounds { servers: servers.collect() }
}

fn expire(play: &mut Play) {
    play.ok(expiry(play));
}

fn bound(play: &Play) -> LeaseBound {
    play.state.lease_bound(&"kiki".into()).unwrap()
}

#[test]
fn r9_the_longest_bound_survives_further_changes_and_a_node_restart_but_not_a_reboot() {
    let mut play = cluster(&times(30_000, 0));
    let longest = bound(&play);
    set(&mut play, &times(2000, 0));
    let outdated = expiry(&play);
    set(&mut play, &times(1000, 0));
    play.ok(outdated);
    assert_eq!(bound(&play), longest);
    play.start("kiki", 3, "boot-2");
    assert_eq!(bound(&play), longest);
    play.ok(gone("lala", 2));
    assert!(!play.state.lease_bounds.contains_key(&ServerName::from("lala")));
    play.start("momo", 3, "boot-3");
    play.start("kiki", 4, "boot-3");
    assert_eq!(bound(&play), LeaseBound::of(&times(1000, 0)));
}

#[test]
fn r9_a_server_that_starts_while_long_leases_are_still_granted_gets_their_bound() {
    let mut play = cluster(&times(30_000, 0));
    set(&mut play, &times(1000, 0));
    play.start("kiki", 3, "boot-3");
    assert_eq!(bound(&play), LeaseBound::of(&times(30_000, 0)), "lala and momo have not restarted");
}

#[test]
fn r9_a_raise_leaves_a_bound_only_where_it_shortens_the_wait_for_a_watchdog() {
    let mut play = cluster(&times(1000, 0));
    set(&mut play, &times(15_000, 0));
    assert!(play.state.lease_bounds.is_empty());

    let mut play = cluster(&times(1000, 10));
    let timeout = Duration::from_secs(10);
    play.ok(Command::WatchdogArmed { server: "kiki".into(), incarnation: Incarnation(2), timeout });
    let reset = |play: &Play| reset_by(&play.state, &"kiki".into(), Some(Timestamp(0))).unwrap();
    let before = reset(&play);
    set(&mut play, &times(15_000, 10));
    assert!(reset(&play) >= before);
    expire(&mut play);
    assert!(reset(&play) < before);
}

#[test]
fn r9_an_armed_watchdog_counts_after_it_has_left_the_settings_and_across_a_node_restart() {
    let mut play = cluster(&times(1000, 10));
    let (armed, timeout) = (bound(&play), Duration::from_secs(10));
    play.ok(Command::WatchdogArmed { server: "kiki".into(), incarnation: Incarnation(2), timeout });
    set(&mut play, &times(1000, 0));
    expire(&mut play);
    assert_eq!(bound(&play), armed);
    play.start("kiki", 3, "boot-2");
    assert_eq!(bound(&play), armed);
}

#[test]
fn below_level_11_no_bound_is_stored_and_the_upgrade_recovers_the_last_change() {
    let mut play = Play::all_up();
    set(&mut play, &times(30_000, 0));
    set(&mut play, &times(1000, 0));
    play.start("kiki", 2, "boot-1");
    assert!(play.state.lease_bounds.is_empty());
    assert!(matches!(play.refused(expiry(&play)), Refusal::NotYet { .. }));
    play.read_all_words();
    assert_eq!(bound(&play), LeaseBound::of(&times(30_000, 0)));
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
    play: Play,
    grantor: Grantor,
    now: Timestamp,
    incarnation: u64,
    lease_end: Timestamp,
    stop: Duration,
    gone: bool,
}

impl Walk {
    fn timing(&self) -> Timing {
        self.play.state.timing().unwrap()
    }

    fn follow(&mut self) {
        self.grantor.set_times(EffectiveTiming::settled(self.timing()));
        self.grantor.set_bounds(&self.play.state, self.now);
        let members = BTreeMap::from([("kiki".into(), Incarnation(self.incarnation))]);
        self.grantor.on(GrantorEvent::Members(members), self.now);
    }

    fn take(&mut self, step: Step) {
        match step {
            Step::Change(timing) => set(&mut self.play, &timing),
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
                self.play.start("kiki", self.incarnation, "boot-2");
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
                        self.play.ok(Command::ExpireLeaseBounds { servers });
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

proptest! {
    #[test]
    fn r9_no_leader_takes_over_early_and_the_wait_shrinks_to_the_present_times(
        first in timings(),
        steps in prop::collection::vec(step(), 0..30),
        stays in any::<bool>(),
    ) {
        let (play, grantor, now) = (cluster(&first), Grantor::new(first), Timestamp(0));
        let stop = Duration::ZERO;
        let mut walk = Walk { play, grantor, now, incarnation: 2, lease_end: now, stop, gone: false };
        for step in [Step::Elect, Step::Renew { long: false }].into_iter().chain(steps) {
            if !walk.gone {
                walk.take(step);
            }
        }
        if stays && !walk.gone {
            let bounds = walk.play.state.servers.keys().filter_map(|it| walk.play.state.lease_bound(it));
            let end = walk.now + bounds.map(LeaseBound::takeover_wait).max().unwrap();
            while walk.now <= end {
                walk.take(Step::Renew { long: false });
                walk.take(Step::Wait(Duration::from_millis(300)));
            }
            prop_assert!(!walk.gone && walk.play.state.lease_bounds.is_empty());
        }
        walk.wait(Duration::from_secs(60));
        prop_assert!(walk.gone);
    }
}
