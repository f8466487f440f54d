//! Checks every state of a guard, a node and a mirror process within the printed bounds (R46). Disabling a rule
//! violates the property that the rule is there for.

use tasuki_models::{
    mirror_process::{
        Bounds, MirrorProcess, NO_IO_ERROR, NO_LOST_WRITE, NO_NEEDLESS_RESYNC, NO_SECOND_OWNER, Rules, Step,
    },
    walk::{Walk, walk},
};

const SMALL: Bounds = Bounds { crashes: 2, cuts: 2, expiries: 1, late_guard: true };
const LARGE: Bounds = Bounds { crashes: 3, cuts: 3, expiries: 2, ..SMALL };
const ONE_CRASH: Bounds = Bounds { crashes: 1, expiries: 0, ..SMALL };
/// The guard acts before any takeover, as it does on a machine that is not paused (R9).
const PROMPT_GUARD: Bounds = Bounds { late_guard: false, ..SMALL };

const MOST: usize = 60_000_000;
const ALL: Rules = Rules::ALL;

fn explore(name: &str, rules: Rules, bounds: Bounds) -> Walk<Step> {
    println!("{bounds:?}");
    walk(name, MirrorProcess { rules, bounds }, MOST)
}

fn holds(name: &str, rules: Rules, bounds: Bounds) {
    let walk = explore(name, rules, bounds);
    assert_eq!(walk.broken, None, "{name}");
    assert!(walk.complete, "{name}: more states than {MOST}");
    assert!(walk.never.is_empty(), "{name}: never {:?}", walk.never);
}

fn violates(property: &str, name: &str, rules: Rules, bounds: Bounds) {
    assert_eq!(explore(name, rules, bounds).broken.map(|(what, _)| what), Some(property), "{name}");
}

#[test]
fn r46_the_mirror_process_outlives_its_node() {
    holds("mirror process", ALL, LARGE);
}

#[test]
fn r46_without_a_rule_a_good_replica_lacks_a_write() {
    for (name, rules) in [
        ("it continues alone without a node", Rules { only_a_node_decides: false, ..ALL }),
        ("an old connection's request survives", Rules { old_requests_are_dropped: false, ..ALL }),
        ("adoption keeps the epoch with an outdated peer", Rules { adoption_checks_the_peer: false, ..ALL }),
        ("adoption reads an old registry", Rules { adoption_reads_the_latest: false, ..ALL }),
    ] {
        violates(NO_LOST_WRITE, name, rules, ONE_CRASH);
    }
}

#[test]
fn r46_without_a_rule_a_former_owner_admits_requests() {
    let node_holds = Rules { reads_the_lease_file: false, ..ALL };
    let neither = Rules { guard_kills_the_mirror: false, ..node_holds };
    for (name, rules, bounds) in [
        ("the node holds I/O, and the guard spares the mirror", neither, PROMPT_GUARD),
        ("the node holds I/O, and the guard is late", node_holds, SMALL),
        ("the guard spares the mirror", Rules { guard_kills_the_mirror: false, ..ALL }, PROMPT_GUARD),
        ("Resume overtakes the demotion", Rules { resume_awaits_demotion: false, ..ALL }, PROMPT_GUARD),
    ] {
        violates(NO_SECOND_OWNER, name, rules, bounds);
    }
}

#[test]
fn r46_without_a_rule_a_node_crash_disturbs_the_volume() {
    let late_open = Rules { late_open_promotes_again: false, ..ALL };
    violates(NO_IO_ERROR, "a dead node's Open counts as a takeover", late_open, SMALL);
    let new_epoch = Rules { adoption_keeps_the_epoch: false, ..ALL };
    violates(NO_NEEDLESS_RESYNC, "every adoption takes a new epoch", new_epoch, SMALL);
}

/// A takeover follows a lease expiry, after which the lease file admits nothing until the volume is demoted or
/// its process is killed. A write that was admitted earlier waits for the peer, which refuses the old epoch
/// (R31), and the registry refuses to outdate that peer (R25).
#[test]
fn r46_other_rules_mask_an_adoption_that_ignores_ownership() {
    holds("adoption ignores ownership", Rules { adoption_checks_ownership: false, ..ALL }, SMALL);
}
