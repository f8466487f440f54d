//! Checks every state of votes and leases within the printed bounds: there are never two owners, no committed
//! entry is lost, and a returning server never deposes the record's sole owner. Disabling any one rule causes
//! a violation. `just model` uses larger bounds.

use tasuki_models::{
    votes::{Bounds, Rules, Step, Votes},
    walk::{Walk, walk},
};

/// Two servers and a record.
const TWO: Bounds = Bounds {
    servers: 2,
    time: 3,
    term: 4,
    log: 4,
    crashes: 0,
    cuts: 0,
    pauses: 0,
    losses: 0,
    writes: 0,
    changes: false,
    lost_answers: false,
    vain_elections: false,
    moves: false,
    asks: false,
    quorum_checks: false,
};
/// Two servers that separate and reunite: longer logs and more terms, less time.
const RETURN: Bounds = Bounds { log: 6, term: 5, time: 1, changes: true, ..TWO };
/// Three servers.
const THREE: Bounds = Bounds { servers: 3, time: 2, term: 2, log: 3, ..TWO };

const OWNERS: &str = "never two owners";
const KEPT: &str = "what is committed is kept";
const SHAKEN: &str = "whom the record names is not shaken";

/// The memory limit, in states. The checks in CI complete within it.
const MOST: usize = 60_000_000;

fn explore(name: &str, rules: Rules, bounds: Bounds) -> Walk<Step> {
    println!("{bounds:?}");
    walk(name, Votes { rules, bounds }, MOST)
}

fn holds(name: &str, bounds: Bounds) {
    let walk = explore(name, Rules::ALL, bounds);
    assert_eq!(walk.broken, None, "{name}");
    assert!(walk.complete, "{name}: more states than {MOST}");
    // A lease is two ticks, so no takeover can happen sooner.
    assert!(bounds.time < 2 || walk.never.is_empty(), "{name}: never {:?}", walk.never);
}

/// Asserts the violation that disabling one rule causes.
fn missed(name: &str, rules: Rules, bounds: Bounds, what: &str) {
    assert_ne!(rules, Rules::ALL, "{name} is in");
    let found = explore(name, rules, bounds).broken.map(|(what, _)| what);
    assert_eq!(found, Some(what), "without {name}");
}

#[test]
fn two_servers_part() {
    holds("two servers and a cut", Bounds { cuts: 1, time: 2, ..TWO });
    holds("two servers and a record that is lost", Bounds { losses: 1, time: 1, ..TWO });
}

#[test]
fn two_servers_and_a_pause() {
    holds("two servers and a pause", Bounds { pauses: 1, term: 3, time: 2, ..TWO });
}

#[test]
fn two_servers_part_and_are_two_again() {
    holds("two servers, a claim and a return", Bounds { time: 0, log: 5, ..RETURN });
}

#[test]
fn three_servers() {
    holds("three servers and a cut", Bounds { cuts: 1, ..THREE });
    holds("three servers and a pause", Bounds { pauses: 1, ..THREE });
}

/// R2a: a new leader waits only as long as its voters' reports require.
#[test]
fn a_new_leader_asks_when_others_were_answered() {
    let asks = Bounds { asks: true, ..THREE };
    holds("three servers, one asks", Bounds { cuts: 1, ..asks });
    holds("three servers, one asks after a crash", Bounds { crashes: 1, ..asks });
    holds("two servers, one asks", Bounds { asks: true, cuts: 1, time: 2, ..TWO });
    let all = Rules::ALL;
    let alone = Rules { r2a_a_quorum_says: false, ..all };
    missed("R2a, a quorum", alone, Bounds { cuts: 1, ..asks }, OWNERS);
    // The shortest counterexample comes after seven million states.
    if std::env::var_os("TASUKI_WHOLE").is_some() {
        let started = Rules { r2a_a_start_counts: false, ..all };
        missed("R2a, a start", started, Bounds { crashes: 1, cuts: 1, ..asks }, OWNERS);
    }
}

/// R11: leases are also granted from quorum checks, which bypass Raft.
#[test]
fn quorum_checks_stand_in_for_rounds_of_raft() {
    let three = Bounds { quorum_checks: true, asks: true, cuts: 1, ..THREE };
    holds("three servers, quorum checks and a cut", three);
    holds("two servers, quorum checks and a claim", Bounds { quorum_checks: true, time: 2, term: 3, ..TWO });
}

#[test]
fn without_a_rule_of_quorum_checks_two_servers_own_one_group() {
    let (all, three) = (Rules::ALL, Bounds { quorum_checks: true, cuts: 1, ..THREE });
    missed("R11, the voter's term", Rules { r11_acks_own_term: false, ..all }, three, OWNERS);
    missed("R11, a quorum of acks", Rules { r11_a_quorum_acks: false, ..all }, three, OWNERS);
    let stale = Rules { r11_an_ack_names_its_check: false, ..all };
    missed("R11, the ack's own check", stale, Bounds { time: 3, ..three }, OWNERS);
    let unrecorded = Rules { r2a_an_ack_is_recorded: false, ..all };
    missed("R2a, recording acks", unrecorded, Bounds { asks: true, ..three }, OWNERS);
}

#[test]
fn without_a_rule_of_leases_two_servers_own_one_group() {
    let all = Rules::ALL;
    missed("R1", Rules { r1_from_the_sending: false, ..all }, TWO, OWNERS);
    missed("R2", Rules { r2_an_empty_table_waits: false, ..all }, TWO, OWNERS);
    let without_r4 = Rules { r4_judging_withholds: false, r4_a_grant_names_the_log: false, ..all };
    missed("R4, withholding and naming", without_r4, TWO, OWNERS);
    let named = Rules { r4_a_grant_names_the_log: false, ..all };
    missed("R4, naming the log", named, Bounds { term: 5, log: 5, ..TWO }, OWNERS);
    missed("R13", Rules { r13_released_first: false, ..all }, Bounds { moves: true, ..TWO }, OWNERS);
    missed("R38", Rules { r38_pauses_count: false, ..all }, Bounds { pauses: 1, ..TWO }, OWNERS);
}

#[test]
fn without_a_rule_of_leases_two_of_three_servers_own_one_group() {
    let all = Rules::ALL;
    let cut = Bounds { cuts: 1, ..THREE };
    missed("R1 with three", Rules { r1_from_the_sending: false, ..all }, cut, OWNERS);
    missed("R2 with three", Rules { r2_an_empty_table_waits: false, ..all }, THREE, OWNERS);
    let without_r4 = Rules { r4_judging_withholds: false, r4_a_grant_names_the_log: false, ..all };
    missed("R4 with three", without_r4, THREE, OWNERS);
    missed(
        "R13 with three",
        Rules { r13_released_first: false, ..all },
        Bounds { moves: true, ..THREE },
        OWNERS,
    );
}

#[test]
fn without_a_rule_of_the_record_something_committed_is_lost() {
    let all = Rules::ALL;
    let lost = Bounds { losses: 1, ..TWO };
    missed("R14", Rules { r14_never_expires: false, ..all }, lost, KEPT);
    missed("R15, narrowing first", Rules { r15_narrowed_first: false, ..all }, RETURN, KEPT);
    missed("R15, releasing last", Rules { r15_widened_last: false, ..all }, RETURN, KEPT);
    missed("R15, a confirmed leader", Rules { r15_by_a_confirmed_leader: false, ..all }, RETURN, KEPT);
    missed("R16, the freeze", Rules { r16_freeze: false, ..all }, TWO, KEPT);
    missed(
        "R16, reading after it",
        Rules { r16_read_after_freeze: false, ..all },
        Bounds { writes: 1, ..TWO },
        KEPT,
    );
    missed("R17", Rules { r17_blank_refuses: false, ..all }, lost, KEPT);
}

#[test]
fn without_the_hold_a_server_that_comes_back_deposes_the_owner() {
    let hold = Rules { hold: false, ..Rules::ALL };
    missed("the hold", hold, Bounds { vain_elections: true, ..TWO }, SHAKEN);
}

#[test]
#[ignore = "minutes and gigabytes: just model"]
fn further() {
    for (name, bounds) in [
        ("two servers and a cut", Bounds { cuts: 1, ..TWO }),
        ("two servers and a pause", Bounds { pauses: 1, ..TWO }),
        ("two servers and a crash", Bounds { crashes: 1, time: 2, ..TWO }),
        ("two servers, lost answers", Bounds { lost_answers: true, cuts: 1, time: 2, ..TWO }),
        ("two servers, a claim and a return", RETURN),
        ("three servers and a cut", Bounds { cuts: 1, time: 3, log: 4, ..THREE }),
        ("three servers and a pause", Bounds { pauses: 1, time: 3, ..THREE }),
        ("three servers and a crash", Bounds { crashes: 1, ..THREE }),
    ] {
        let walk = explore(name, Rules::ALL, bounds);
        assert_eq!(walk.broken, None, "{name}");
    }
}
