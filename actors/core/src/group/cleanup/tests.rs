//! Tests of resource cleanup: order, time budget and retries.

#![allow(clippy::unwrap_used)]

use proptest::prelude::*;

use super::{AgentCall::*, *};

const TIMEOUT: Duration = Duration::from_secs(10);

fn at(millis: u64) -> Timestamp {
    Timestamp(millis * 1_000_000)
}

/// Parses `group/resource`.
fn name(text: &str) -> Name {
    let (group, resource) = text.split_once('/').unwrap();
    (group.into(), resource.into())
}

fn agent(needs: &[&str], holds_address: bool) -> Work {
    let needs = needs.iter().map(|name| (*name).into()).collect();
    Work::Agent(AgentStop { needs, holds_address, timeout: TIMEOUT })
}

/// A cleanup that begins at 0 with a budget of 100 ms, and its first actions.
fn begin(work: &[(&str, Work)]) -> (Cleanup, Vec<Action>) {
    let mut cleanup = Cleanup::default();
    let work = work.iter().map(|(text, work)| (name(text), work.clone())).collect();
    let actions = cleanup.on(Event::Found { work, deadline: at(100) }, at(0));
    (cleanup, actions)
}

fn call(text: &str, call: AgentCall) -> Action {
    Action::Call(name(text), call)
}

fn exited(text: &str, code: i32) -> Event {
    Event::Exited(name(text), Some(code))
}

fn in_state_d(text: &str) -> Event {
    Event::Tried(name(text), Part::Processes, Err("it has not exited".into()))
}

#[test]
fn r42_a_failed_stop_of_a_dead_daemon_counts_when_the_monitor_confirms_it() {
    let (mut cleanup, first) = begin(&[("g/daemon", agent(&[], false))]);
    assert_eq!(first, [call("g/daemon", Stop)]);
    assert_eq!(cleanup.on(exited("g/daemon", 1), at(10)), [call("g/daemon", Monitor)]);
    assert_eq!(cleanup.on(exited("g/daemon", 7), at(20)), [Action::Forget(name("g/daemon"), Part::Agent)]);
    assert!(cleanup.is_done());
}

#[test]
fn r42_a_stop_that_keeps_failing_is_retried_with_back_off() {
    let (mut cleanup, _) = begin(&[("g/link", agent(&[], false))]);
    let (mut now, mut pauses) = (at(0), Vec::new());
    assert!(!cleanup.is_stuck(now));
    for _ in 0..7 {
        cleanup.on(exited("g/link", 1), now);
        assert_eq!(cleanup.on(exited("g/link", 0), now), []);
        let next = cleanup.next_tick(now).unwrap();
        assert_eq!(cleanup.on(Event::Tick, next.before(MIN_TICK_INTERVAL)), []);
        assert_eq!(cleanup.on(Event::Tick, next), [call("g/link", Stop)]);
        pauses.push(next.since(now).as_secs());
        now = next;
    }
    assert_eq!(pauses, [1, 2, 4, 8, 16, 30, 30]);
    assert!(cleanup.is_stuck(now));
    assert!(cleanup.leftovers()[&"g".into()][&"link".into()].contains("monitor exits with 0"));
}

#[test]
fn r42_a_stop_that_hangs_is_killed_at_its_timeout_and_the_monitor_decides() {
    let (mut cleanup, _) = begin(&[("g/slow", agent(&[], false))]);
    assert_eq!(cleanup.next_tick(at(0)), Some(at(10_000)));
    assert_eq!(cleanup.on(Event::Tick, at(10_000)), [Action::Abort(name("g/slow"))]);
    assert_eq!(cleanup.on(Event::Tick, at(60_000)), [], "no second call beside one that has not exited");
    assert_eq!(cleanup.on(Event::Exited(name("g/slow"), None), at(60_001)), [call("g/slow", Monitor)]);
}

#[test]
fn r42_a_process_in_state_d_holds_up_only_the_agents_of_its_own_group() {
    let (mut cleanup, first) = begin(&[
        ("report/app", Work::Processes),
        ("report/disk", agent(&[], false)),
        ("web/nginx", agent(&[], false)),
    ]);
    assert_eq!(first, [Action::Kill(name("report/app")), call("web/nginx", Stop)]);
    cleanup.on(in_state_d("report/app"), at(0));
    cleanup.on(exited("web/nginx", 0), at(30));
    assert_eq!(cleanup.on(Event::Tick, at(5000)), [Action::Kill(name("report/app"))]);
    cleanup.on(in_state_d("report/app"), at(5000));
    assert_eq!(cleanup.next_tick(at(5000)), Some(at(6000)));
    assert_eq!(cleanup.leftovers().into_keys().collect::<Vec<_>>(), ["report".into()]);
    cleanup.on(Event::Tick, at(6000));
    cleanup.on(Event::Tried(name("report/app"), Part::Processes, Ok(())), at(6000));
    assert_eq!(cleanup.on(Event::Tick, at(6001)), [call("report/disk", Stop)]);
}

#[test]
fn r42_a_group_stops_in_reverse_dependency_order() {
    let (mut cleanup, first) = begin(&[
        ("g/ip", Work::Address),
        ("g/source", agent(&["ip"], false)),
        ("g/app", agent(&["ip", "source"], false)),
    ]);
    assert_eq!(first, [call("g/app", Stop)]);
    cleanup.on(exited("g/app", 0), at(10));
    assert_eq!(cleanup.on(Event::Tick, at(11)), [call("g/source", Stop)]);
    cleanup.on(exited("g/source", 0), at(20));
    assert_eq!(cleanup.on(Event::Tick, at(21)), [Action::RemoveAddress(name("g/ip"))]);
}

#[test]
fn r10_an_address_waits_half_the_budget_at_most() {
    let (mut cleanup, _) = begin(&[
        ("g/ip", Work::Address),
        ("g/ip2", agent(&[], true)),
        ("g/app", agent(&["ip", "ip2"], false)),
    ]);
    assert_eq!(cleanup.next_tick(at(0)), Some(at(50)));
    assert_eq!(cleanup.on(Event::Tick, at(49)), []);
    assert_eq!(cleanup.on(Event::Tick, at(50)), [Action::RemoveAddress(name("g/ip")), call("g/ip2", Stop)]);
}

/// Resources `r0` to `r3` in two groups, with any dependencies, also contradictory ones.
fn any_work() -> impl Strategy<Value = Vec<(Name, Work)>> {
    let needs = prop::collection::btree_set((0..4).prop_map(|n| ResourceName::new(format!("r{n}"))), 0..4);
    let agent = (needs, any::<bool>())
        .prop_map(|(needs, holds_address)| Work::Agent(AgentStop { needs, holds_address, timeout: TIMEOUT }));
    let work = prop_oneof![Just(Work::Processes), Just(Work::Address), agent];
    let name = (0..2, 0..4).prop_map(|(group, resource)| name(&format!("g{group}/r{resource}")));
    prop::collection::vec((name, work), 0..16)
}

proptest! {
    /// Every step of group `g0` fails for a minute, and then succeeds.
    #[test]
    fn r42_a_failing_group_delays_no_other_costs_few_ticks_and_ends_once_it_can(work in any_work()) {
        let (mut cleanup, mut now, healed) = (Cleanup::default(), at(0), at(60_000));
        let mut actions = cleanup.on(Event::Found { work, deadline: at(100) }, now);
        for ticks in 0.. {
            while let Some(action) = actions.pop() {
                let fails = |name: &Name| name.0.as_str() == "g0" && now < healed;
                let tried = |name: Name, part| {
                    let result = if fails(&name) { Err("no".to_owned()) } else { Ok(()) };
                    Event::Tried(name, part, result)
                };
                let answer = match action {
                    Action::Kill(name) => tried(name, Part::Processes),
                    Action::RemoveAddress(name) => tried(name, Part::Address),
                    Action::Call(name, _) => Event::Exited(name.clone(), Some(fails(&name).into())),
                    Action::Abort(_) | Action::Forget(..) => continue,
                };
                actions.extend(cleanup.on(answer, now));
            }
            prop_assert!(now < at(50) || !cleanup.leftovers().contains_key(&"g1".into()));
            prop_assert!(ticks < 500, "it spins");
            let Some(next) = cleanup.next_tick(now) else { break };
            prop_assert!(next > now);
            now = next;
            actions = cleanup.on(Event::Tick, now);
        }
        prop_assert!(cleanup.is_done() && now < healed + MAX_AGENT_RETRY_DELAY * 2);
    }
}
