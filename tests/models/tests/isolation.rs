//! An isolated group resumes only if no other server has owned it, and an exempt group moves only once its
//! guard isolates it. Disabling any one rule gives a group two owners.

use tasuki_models::{
    containment::{self, Containment},
    exemption::{self, Exemption},
    isolation::{Isolation, Rules},
    restoration::{self, Restoration},
    walk::{Walk, walk},
};

const MOST: usize = 60_000_000;

fn holds<Step: std::fmt::Debug + PartialEq>(walk: &Walk<Step>) {
    assert_eq!(walk.broken, None);
    assert!(walk.complete, "more states than {MOST}");
    assert!(walk.never.is_empty(), "never {:?}", walk.never);
}

fn missed<Step>(name: &str, walk: Walk<Step>) {
    assert_eq!(walk.broken.map(|(what, _)| what), Some("never two owners"), "without {name}");
}

fn isolation(rules: Rules) -> Isolation {
    Isolation { rules, lease: 2, queue: 2 }
}

#[test]
fn r43_a_frozen_group_never_executes_after_a_takeover() {
    let all = Rules::ALL;
    holds(&walk("isolation", isolation(all), MOST));
    for (name, rules) in [
        ("R43, waiting for Resume", Rules { only_resume_thaws: false, ..all }),
        ("R43, the expiry of Resume", Rules { resume_expires: false, ..all }),
        ("R43, reading the lease first", Rules { lease_is_read_first: false, ..all }),
        ("R43, a late renewal", Rules { late_renewal_isolates: false, ..all }),
        ("R43, comparing epochs", Rules { resume_compares_epochs: false, ..all }),
        ("R43, the lock", Rules { lock_blocks_starts: false, ..all }),
        ("R43, the check under the lock", Rules { start_rereads_registry: false, ..all }),
        ("R43, the predecessor's groups", Rules { successor_reads_policy: false, ..all }),
    ] {
        missed(name, walk(name, isolation(rules), MOST));
    }
}

#[test]
fn r44_an_exempt_group_moves_only_after_its_guard_has_isolated_it() {
    let all = exemption::Rules::ALL;
    let model = |rules| Exemption { rules, changes: 5 };
    holds(&walk("exempt groups", model(all), MOST));
    for (name, rules) in [
        ("R44, retaining", exemption::Rules { death_retains: false, ..all }),
        ("R44, tightening first", exemption::Rules { policy_is_tightened_first: false, ..all }),
        ("R44, an isolation in progress", exemption::Rules { end_awaits_resume: false, ..all }),
        ("R12, the end of an exemption", exemption::Rules { end_names_revision: false, ..all }),
    ] {
        missed(name, walk(name, model(rules), MOST));
    }
}

/// The test of R43 checks the same model with all rules.
#[test]
fn r45_no_grant_hides_a_revocation() {
    let all = Rules::ALL;
    for (name, rules) in [
        ("R45, withholding", Rules { revocation_withholds: false, ..all }),
        ("R45, the barrier", Rules { barrier_covers_revocation: false, ..all }),
    ] {
        missed(name, walk(name, isolation(rules), MOST));
    }
}

#[test]
fn r47_nothing_acts_outside_a_frozen_cgroup() {
    let without = |disable: fn(&mut containment::Rules)| {
        let mut rules = containment::Rules::ALL;
        disable(&mut rules);
        walk("containment", Containment(rules), MOST)
    };
    holds(&without(|_| ()));
    missed("R47, recording first", without(|rules| rules.records_stop_first = false));
    missed("R47, the guard's search", without(|rules| rules.guard_searches = false));
    missed("R47, recording instances", without(|rules| rules.records_instances = false));
    missed("R47, an empty cgroup", without(|rules| rules.stops_if_empty = false));
    missed("R47, a failed stop", without(|rules| rules.failed_stop_is_leftover = false));
}

#[test]
fn r49_nothing_is_restored_behind_the_guards_back() {
    let without = |disable: fn(&mut restoration::Rules)| {
        let mut rules = restoration::Rules::ALL;
        disable(&mut rules);
        walk("restoring an address", Restoration(rules), MOST)
    };
    holds(&without(|_| ()));
    missed("R49, the lock", without(|rules| rules.release_takes_lock = false));
    missed("R49, the lease", without(|rules| rules.needs_lease = false));
    missed("R49, the record", without(|rules| rules.needs_record = false));
}
