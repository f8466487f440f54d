//! A guard whose resources do not stop (R42).

use proptest::prelude::*;

use super::*;

const BUDGET: Duration = Duration::from_millis(100);
const LEASE: Duration = Duration::from_millis(800);
const STUCK: Event = Event::LeftOver { stuck: true };

fn at(millis: u64) -> Timestamp {
    Timestamp(millis * 1_000_000)
}

/// A guard whose lease lasts until 800 ms.
fn serving(has_watchdog: bool) -> Decider {
    let mut guard = Decider::new(BUDGET, LEASE).with_watchdog(has_watchdog);
    guard.on(Event::Started { remembered: None, runs: false, old_node: false }, at(0));
    guard.on(Event::Renewed { end: at(800) }, at(0));
    guard
}

#[test]
fn r42_a_node_starts_beside_leftovers_one_second_after_the_budget() {
    let mut guard = serving(false);
    guard.on(Event::Tick, at(800));
    assert_eq!(guard.on(STUCK, at(900)), [Action::Overdue]);
    assert_eq!(guard.on(STUCK, at(1899)), []);
    assert_eq!(guard.on(Event::StillRunning, at(1900)), [], "the old node has not exited");
    let actions = guard.on(Event::LeftOver { stuck: false }, at(1900));
    assert_eq!(actions, [Action::Remember(None), Action::StartNode]);
}

#[test]
fn r42_a_guard_that_wakes_late_does_not_take_everything_for_a_leftover() {
    let mut guard = serving(false);
    let stop = Action::StopAll { cause: Cause::LeaseEnded, deadline: at(30_050) };
    assert_eq!(guard.on(Event::Tick, at(30_000)).last(), Some(&stop));
    assert_eq!(guard.on(Event::LeftOver { stuck: false }, at(30_050)), [Action::Overdue]);
}

#[test]
fn r10_with_a_watchdog_a_leftover_leads_to_the_reset() {
    let mut guard = serving(true);
    guard.on(Event::Tick, at(800));
    assert_eq!(guard.on(STUCK, at(60_000)), [Action::Overdue]);
    assert_eq!(guard.lease_end(), Some(at(800)), "the expired lease forbids petting");
}

#[test]
fn r7_a_lease_is_not_acknowledged_beside_a_leftover_and_the_shutdown_still_ends() {
    let (mut guard, after) = (serving(false), AfterStop::Reboot);
    guard.on(Event::Renewed { end: at(60_000) }, at(1));
    guard.on(Event::ToLeave { after: Some(after) }, at(1));
    guard.on(Event::GivenBack { id: 1 }, at(100));
    let stop = Action::StopAll { cause: Cause::Leaving, deadline: at(1300) };
    assert_eq!(guard.on(STUCK, at(1200)), [Action::Overdue, Action::KillNode, Action::Remember(None), stop]);
    let slow = guard.on(Event::LeftOver { stuck: false }, at(9000));
    assert_eq!(slow, [Action::Overdue], "a slow stop is not cut short");
    assert_eq!(guard.on(STUCK, at(9001)), [Action::Remember(None), Action::End { after }]);
}

#[test]
fn r42_retries_back_off() {
    let (mut guard, mut now, mut ticks) = (serving(false), at(800), 0);
    while now < at(60_000) && ticks < 1000 {
        guard.on(Event::Tick, now);
        guard.on(Event::StillRunning, now);
        (now, ticks) = (guard.next_tick(now).unwrap_or(now), ticks + 1);
    }
    assert!(ticks < 200, "{ticks} ticks");
}

#[test]
fn a_node_that_cannot_be_executed_is_retried_after_a_pause_even_under_a_lease() {
    let mut guard = serving(false);
    assert_eq!(guard.on(Event::NodeNotStarted, at(10)), []);
    assert_eq!(guard.next_tick(at(10)), Some(at(60)));
    assert_eq!(guard.on(Event::Tick, at(60)), [Action::StartNode]);
}

fn any_event() -> impl Strategy<Value = Event> {
    let why = String::new;
    let plain = vec![
        Event::GivenBack { id: 1 },
        Event::AskedToStandDown { why: why() },
        Event::AskedToReset { why: why() },
        Event::Hangs { why: why() },
        Event::ToLeave { after: Some(AfterStop::Reboot) },
        Event::ToLeave { after: None },
        Event::Left { after: AfterStop::Nothing },
        Event::NodeEnded,
        Event::NodeNotStarted,
        Event::ClockJumped,
        Event::AskedToEnd,
        Event::AllStopped,
        Event::StillRunning,
        Event::LeftOver { stuck: false },
        STUCK,
        Event::Tick,
    ];
    prop_oneof![
        4 => prop::sample::select(plain),
        1 => (0..20_000_u64).prop_map(|end| Event::Renewed { end: at(end) }),
        1 => (0..20_000_u64).prop_map(|time| Event::Alive { part: WatchedComponent::Sync, at: at(time) }),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(4000))]

    /// The guard's loop ends each turn with `AllHeard` and `Tick`, and then sleeps until `next_tick`.
    #[test]
    fn r42_no_state_asks_for_a_tick_in_the_past(
        has_watchdog in any::<bool>(),
        turns in prop::collection::vec((0..1500_u64, prop::collection::vec(any_event(), 0..4)), 1..12),
    ) {
        let (mut guard, mut now) = (serving(has_watchdog), at(0));
        for (pause, events) in turns {
            now = now + Duration::from_millis(pause);
            for event in events {
                guard.on(event, now);
                prop_assert!(guard.next_tick(now).is_none_or(|tick| tick >= now), "{guard:?}");
            }
            guard.on(Event::AllHeard, now);
            guard.on(Event::Tick, now);
            prop_assert!(guard.next_tick(now).is_none_or(|tick| tick > now), "{guard:?}");
        }
    }
}
