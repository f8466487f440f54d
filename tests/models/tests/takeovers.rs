//! A takeover waits until the old owner cannot act, also while the timing changes and when a second machine
//! claims to be the same server. Disabling any one rule gives a group two owners.

use tasuki_models::{
    boots::{self, Boots},
    lease_bounds::{self, LeaseBounds},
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

#[test]
fn r9_a_leader_waits_for_the_longest_times_that_a_server_may_use() {
    let all = lease_bounds::Rules::ALL;
    let model = |rules| LeaseBounds { rules, time: 6, changes: 3, elections: 1 };
    holds(&walk("lease bounds", model(all), MOST));
    for (name, rules) in [
        ("R9, all earlier settings", lease_bounds::Rules { covers_all_settings: false, ..all }),
        ("R9, each component", lease_bounds::Rules { per_component: false, ..all }),
        ("R9, the stop time", lease_bounds::Rules { bounds_the_stop: false, ..all }),
        ("R9, waiting for the expiry", lease_bounds::Rules { expiry_waits: false, ..all }),
        ("R9, the expiry's stamp", lease_bounds::Rules { expiry_names_the_change: false, ..all }),
    ] {
        missed(name, walk(name, model(rules), MOST));
    }
}

#[test]
fn r5_a_new_boot_proves_no_stop_while_the_old_one_holds_a_lease() {
    let all = boots::Rules::ALL;
    let model = |rules| Boots { rules, time: 8, revisions: 5 };
    holds(&walk("new boots", model(all), MOST));
    for (name, rules) in [
        ("R5, asking the leader", boots::Rules { new_boot_asks: false, ..all }),
        ("R12, a registration", boots::Rules { registration_names_presence: false, ..all }),
        ("R5, waiting for the lease", boots::Rules { admission_waits: false, ..all }),
        ("R4, withholding", boots::Rules { admission_withholds: false, ..all }),
        ("R12, an admission", boots::Rules { admission_names_presence: false, ..all }),
    ] {
        missed(name, walk(name, model(rules), MOST));
    }
}
