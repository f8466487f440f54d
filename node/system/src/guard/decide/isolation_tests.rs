//! Tests of isolation at lease expiry (R43), and of pauses under an isolation policy (R38).

use proptest::prelude::*;
use tasuki_core::group::isolation::ISOLATION_LIMIT;

use super::*;

const BUDGET: Duration = Duration::from_millis(100);
const LEASE: Duration = Duration::from_millis(800);

fn at(millis: u64) -> Timestamp {
    Timestamp(millis * 1_000_000)
}

fn renewed(end: u64) -> Event {
    Event::Renewed { end: at(end) }
}

fn resume(id: u64, until: u64) -> Event {
    Event::Resume { id, until: at(until) }
}

fn paused(by: u64) -> Event {
    Event::Paused { by: Duration::from_millis(by) }
}

fn alive(sent: u64) -> Event {
    Event::Alive { part: WatchedComponent::Sync, at: at(sent) }
}

fn stand_down() -> Event {
    Event::AskedToStandDown { why: "it was declared dead".into() }
}

fn hangs() -> Event {
    Event::Hangs { why: "the lease actor does not move".into() }
}

fn isolates(id: u64, deadline: u64) -> [Action; 3] {
    [Action::Remember(None), Action::ReportIsolation { id }, Action::Isolate { deadline: at(deadline) }]
}

fn resumes(end: u64, isolated_for: u64) -> [Action; 2] {
    [Action::Remember(Some(at(end))), Action::Resume { isolated_for: Duration::from_millis(isolated_for) }]
}

fn kills(actions: &[Action]) -> bool {
    matches!(actions, [Action::KillNode, .., Action::StopAll { .. }])
}

/// The node has handed over a policy, and has a lease until 800 ms.
fn serving() -> Decider {
    let mut guard = Decider::new(BUDGET, LEASE);
    guard.on(Event::Started { remembered: None, runs: false, old_node: false }, at(0));
    guard.on(Event::HasPolicy, at(0));
    guard.on(renewed(800), at(1));
    guard
}

/// The first isolation began at 800 ms, and is incomplete.
fn isolating() -> Decider {
    let mut guard = serving();
    guard.on(Event::Tick, at(800));
    guard
}

fn isolated() -> Decider {
    let mut guard = isolating();
    guard.on(Event::AllStopped, at(810));
    guard
}

#[test]
fn r43_lease_expiry_isolates_and_spares_the_node() {
    let mut guard = serving();
    assert_eq!(guard.on(Event::Tick, at(799)), []);
    assert_eq!(guard.on(Event::Tick, at(800)), isolates(1, 900));
    assert_eq!((guard.is_isolated(), guard.lease_end()), (false, Some(at(800))), "it bounds the petting");
    assert_eq!(guard.on(Event::AllStopped, at(810)), []);
    assert_eq!((guard.is_isolated(), guard.lease_end()), (true, None));
}

/// The node died under its lease, and the successor had none at 800 ms.
fn isolated_with_successor() -> Decider {
    let mut guard = serving();
    assert_eq!(guard.on(Event::NodeEnded, at(10)), [Action::StartNode]);
    assert_eq!(guard.on(Event::Tick, at(800)), isolates(1, 900));
    guard.on(Event::AllStopped, at(810));
    guard
}

#[test]
fn r43_a_successor_resumes_an_isolation_by_its_predecessors_policy() {
    let mut guard = isolated_with_successor();
    guard.on(Event::HasPolicy, at(900));
    assert_eq!(guard.next_tick(at(900)), Some(at(800) + ISOLATION_LIMIT));
    assert_eq!(guard.on(resume(1, 1600), at(1000)), resumes(1600, 200));
}

#[test]
fn r43_a_successor_that_gets_no_lease_is_killed() {
    let (mut guard, limit) = (isolated_with_successor(), at(800) + isolation::SUCCESSOR_LIMIT);
    assert_eq!(guard.next_tick(at(810)), Some(limit));
    assert!(kills(&guard.on(Event::Tick, limit)));
}

#[test]
fn r43_nothing_is_isolated_without_a_node() {
    assert!(kills(&serving().on(Event::NodeEnded, at(800))), "it died after the expiry");
    let mut guard = serving();
    guard.on(Event::NodeEnded, at(770));
    assert_eq!(guard.on(Event::NodeNotStarted, at(770)), []);
    assert!(kills(&guard.on(Event::Tick, at(800))));
}

#[test]
fn r43_a_renewal_alone_never_resumes_but_counts_afterwards() {
    let mut guard = isolated();
    assert_eq!(guard.on(renewed(1700), at(900)), [Action::ReportIsolation { id: 1 }]);
    assert_eq!(guard.on(Event::Tick, at(901)), []);
    assert_eq!((guard.is_isolated(), guard.lease_end()), (true, None));
    assert_eq!(guard.on(resume(1, 1600), at(1000)), resumes(1700, 200));
}

#[test]
fn r43_a_renewal_read_after_expiry_still_isolates() {
    assert_eq!(serving().on(renewed(1600), at(810)), isolates(1, 900));
}

#[test]
fn r43_resume_is_refused_until_the_isolation_is_complete() {
    let mut guard = isolating();
    assert_eq!(guard.on(resume(1, 1600), at(805)), []);
    guard.on(Event::AllStopped, at(810));
    assert_eq!(guard.on(resume(1, 1600), at(820)), resumes(1600, 20));
}

#[test]
fn r43_resume_is_refused_once_its_own_lease_has_expired() {
    let mut guard = isolated();
    guard.on(renewed(2300), at(1500));
    assert_eq!(guard.clone().on(resume(1, 1600), at(1599)), resumes(2300, 799));
    assert_eq!(guard.on(resume(1, 1600), at(1600)), []);
}

#[test]
fn r43_resume_is_refused_for_an_earlier_isolation() {
    let mut guard = isolated();
    guard.on(resume(1, 1600), at(1000));
    assert_eq!(guard.on(Event::Tick, at(1600)), isolates(2, 1700));
    guard.on(Event::AllStopped, at(1610));
    assert_eq!(guard.on(resume(1, 2400), at(1700)), []);
    assert_eq!(guard.on(resume(2, 2400), at(1700)), resumes(2400, 100));
}

#[test]
fn r43_an_isolation_ends_in_a_stop_at_the_limit() {
    let (mut guard, limit) = (isolated(), at(800) + ISOLATION_LIMIT);
    assert_eq!(guard.next_tick(at(810)), Some(limit));
    assert_eq!(guard.on(Event::Tick, limit.before(BUDGET)), []);
    assert!(kills(&guard.on(Event::Tick, limit)));
}

#[test]
fn r43_a_stuck_resource_ends_the_isolation_in_a_stop() {
    let mut guard = isolating();
    assert_eq!(guard.on(Event::LeftOver { stuck: true }, at(2000)), []);
    assert_eq!(guard.on(Event::Tick, at(3899)), [Action::Isolate { deadline: at(900) }]);
    assert_eq!(guard.next_tick(at(3899)), Some(at(3900)));
    assert!(kills(&guard.on(Event::Tick, at(3900))));
}

#[test]
fn r43_a_slow_stop_spares_what_is_frozen_until_it_fails_or_takes_fifteen_seconds() {
    let mut waiting = isolating();
    waiting.on(Event::LeftOver { stuck: false }, at(900));
    assert_eq!(waiting.on(Event::Tick, at(11_000)), [Action::Isolate { deadline: at(900) }]);
    assert_eq!(waiting.on(resume(1, 12_000), at(11_000)), []);

    let mut finished = waiting.clone();
    finished.on(Event::AllStopped, at(11_001));
    assert_eq!(finished.on(resume(1, 12_000), at(11_002)), resumes(12_000, 10_202));

    let mut failed = waiting.clone();
    failed.on(Event::LeftOver { stuck: true }, at(11_001));
    assert!(kills(&failed.on(Event::Tick, at(11_001))));

    assert!(kills(&waiting.on(Event::Tick, at(15_900))));
}

#[test]
fn r43_a_failed_isolation_a_dead_node_and_a_stand_down_end_in_a_stop() {
    for event in [Event::CannotIsolate, Event::NodeEnded, stand_down()] {
        for mut guard in [isolating(), isolated()] {
            assert!(kills(&guard.on(event.clone(), at(820))), "{event:?}");
            assert_eq!(guard.on(resume(1, 1600), at(825)), []);
            assert_eq!(guard.on(Event::AllStopped, at(830)), [Action::Remember(None), Action::StartNode]);
        }
    }
}

#[test]
fn r44_a_stop_spares_exempt_groups_only_if_another_node_follows() {
    let spares = |events: &[Event]| {
        let mut guard = isolated();
        for event in events {
            guard.on(event.clone(), at(820));
        }
        guard.spares_exempt()
    };
    assert!(spares(&[stand_down()]));
    assert!(spares(&[Event::NodeEnded]));
    assert!(!spares(&[Event::GivenBack { id: 7 }]));
    assert!(!spares(&[Event::ToLeave { after: Some(AfterStop::Nothing) }, Event::NodeEnded]));
    assert!(!spares(&[stand_down(), Event::AskedToEnd]));
}

#[test]
fn r38_a_pause_is_subtracted_from_the_lease() {
    let mut guard = serving();
    assert_eq!(guard.on(paused(300), at(100)), [Action::Remember(Some(at(500)))]);
    assert_eq!(guard.on(Event::Tick, at(499)), []);
    assert_eq!(guard.on(Event::Tick, at(500)), isolates(1, 600));
}

#[test]
fn r38_pauses_are_subtracted_from_renewals_that_were_requested_before_them() {
    let mut guard = serving();
    guard.on(paused(100), at(100));
    guard.on(paused(200), at(100));
    assert_eq!(guard.on(renewed(900), at(110)), [Action::Remember(Some(at(600)))]);
    assert_eq!(guard.on(renewed(901), at(110)), [Action::Remember(Some(at(901)))]);
}

#[test]
fn r38_a_long_pause_isolates_and_only_a_later_lease_resumes() {
    for event in [paused(5000), Event::ClockJumped] {
        let mut guard = serving();
        assert!(guard.on(event, at(100)).ends_with(&isolates(1, 200)));
        guard.on(Event::AllStopped, at(110));
        assert_eq!(guard.on(resume(1, 800), at(120)), []);
        assert_eq!(guard.on(resume(1, 950), at(160)), resumes(950, 60));
    }
}

#[test]
fn r38_a_pause_during_an_isolation_shortens_the_renewals_received_so_far() {
    let mut guard = isolated();
    guard.on(renewed(1700), at(900));
    assert_eq!(guard.on(paused(300), at(910)), []);
    assert_eq!(guard.on(resume(1, 1600), at(920)), resumes(1400, 120));
}

#[test]
fn r43_a_node_with_a_policy_may_hang_for_three_seconds() {
    let mut guard = serving();
    guard.on(alive(100), at(100));
    assert_eq!(guard.on(Event::Tick, at(800)), isolates(1, 900));
    guard.on(Event::AllStopped, at(810));
    assert_eq!(guard.on(hangs(), at(900)), []);
    assert_eq!(guard.next_tick(at(900)), Some(at(3100)));
    assert_eq!(guard.on(Event::AllHeard, at(3099)), []);
    assert!(kills(&guard.on(Event::AllHeard, at(3100))));
}

#[test]
fn r43_on_hang_reset_keeps_the_limit_of_one_lease() {
    for event in [Event::AllHeard, hangs()] {
        let mut guard = serving();
        guard.set_times(BUDGET, LEASE, OnHang::Reset, at(1));
        guard.on(renewed(60_000), at(2));
        guard.on(alive(100), at(100));
        assert!(matches!(guard.on(event, at(900))[..], [Action::Reset { .. }, ..]));
    }
}

#[test]
fn r38_a_pause_of_the_guard_itself_is_no_hang_of_the_node() {
    for on_hang in [OnHang::Stop, OnHang::Reset] {
        let mut guard = serving();
        guard.set_times(BUDGET, LEASE, on_hang, at(1));
        guard.on(alive(100), at(100));
        assert_eq!(guard.on(Event::Tick, at(10_000)), isolates(1, 10_050));
        for event in [Event::AllStopped, alive(150), hangs(), Event::AllHeard, alive(10_001)] {
            assert_eq!(guard.on(event.clone(), at(10_001)), [], "{event:?}");
        }
    }
}

proptest! {
    #[test]
    fn r43_only_a_timely_request_ends_a_complete_isolation_and_no_tick_is_in_the_past(
        steps in prop::collection::vec((0..22_u8, 0..400_u64, 0..1000_u64), 1..80),
    ) {
        let (mut guard, mut now, mut reported, mut is_complete) = (serving(), 200_u64, 0_u64, false);
        let mut is_frozen = false;
        for (kind, wait, span) in steps {
            now += wait;
            let end = now + span - 200;
            let event = match kind {
                0..=3 => Event::Tick,
                4..=5 => renewed(end),
                6..=9 => Event::AllStopped,
                10..=13 => resume(reported, end),
                14 => resume(reported.saturating_sub(1), end),
                15 => paused(span),
                16 => alive(now),
                17 => Event::NodeEnded,
                18..=19 => Event::LeftOver { stuck: kind == 18 },
                _ => Event::HasPolicy,
            };
            is_complete |= is_frozen && event == Event::AllStopped;
            for action in guard.on(event.clone(), at(now)) {
                match action {
                    Action::ReportIsolation { id } => reported = id,
                    Action::Isolate { .. } => (is_frozen, is_complete) = (true, false),
                    Action::StopAll { .. } => (is_frozen, is_complete) = (false, false),
                    Action::Resume { .. } => {
                        prop_assert!(is_complete && now < end);
                        prop_assert_eq!(&event, &resume(reported, end));
                        (is_frozen, is_complete) = (false, false);
                    }
                    _ => {}
                }
            }
            prop_assert_eq!(guard.is_isolated(), is_complete);
            prop_assert!(guard.next_tick(at(now)).is_none_or(|tick| tick >= at(now)));
            let mut woken = guard.clone();
            woken.on(Event::AllHeard, at(now));
            woken.on(Event::Tick, at(now));
            prop_assert!(woken.next_tick(at(now)).is_none_or(|tick| tick > at(now)));
        }
    }
}
