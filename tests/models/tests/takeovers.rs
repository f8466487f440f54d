//! A takeover waits until the old owner cannot act, also while the timing changes and when a second machine
//! claims to be the same server. Disabling any one rule gives a group two owners. A database is taken over
//! only by a replica with every commit.

use tasuki_models::{
    boots::{self, Boots},
    lease_bounds::{self, LeaseBounds},
    postgresql::{self, Replication},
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

#[test]
fn r54_only_a_replica_with_every_acknowledged_commit_is_promoted() {
    holds(&walk("postgresql", Replication(postgresql::Rules::ALL), MOST));
    let lost = "no acknowledged commit is lost";
    type Disable = fn(&mut postgresql::Rules);
    let mutants: [(&str, Disable, &str); 6] = [
        ("R54, recording", |rules| rules.records_after_catch_up = false, lost),
        ("R54, releasing", |rules| rules.releases_after_record = false, lost),
        ("R54, the position", |rules| rules.checks_position = false, lost),
        ("R54, catching up", |rules| rules.catches_up = false, lost),
        (
            "R54, the timeline",
            |rules| rules.reserves_timeline = false,
            "a standby follows only its own history",
        ),
        (
            "R54, the holders",
            |rules| rules.keeps_holders = false,
            "a promotion that fails leaves the former primary eligible",
        ),
    ];
    for (name, disable, property) in mutants {
        let mut rules = postgresql::Rules::ALL;
        disable(&mut rules);
        assert_eq!(
            walk(name, Replication(rules), MOST).broken.map(|(what, _)| what),
            Some(property),
            "without {name}"
        );
    }
}

#[test]
fn r45_an_awaited_server_resumes_only_what_has_waited_for_it() {
    use tasuki_models::awaited::{AwaitedServer, Rules};
    let without = |disable: fn(&mut Rules)| {
        let mut rules = Rules::ALL;
        disable(&mut rules);
        walk("an awaited server", AwaitedServer(rules), 1_000_000)
    };
    let whole = without(|_| ());
    assert!(whole.broken.is_none() && whole.complete && whole.never.is_empty(), "{:?}", whole.broken);
    assert!(without(|rules| rules.readmits_first = false).broken.is_some());
    assert!(without(|rules| rules.has_barrier = false).broken.is_some());
    assert!(without(|rules| rules.loss_withholds = false).broken.is_some());
}

#[test]
fn r60_a_confirmed_survivor_and_the_absent_server_never_form_two_clusters() {
    use tasuki_models::survivor::{Rules, Survivor};
    type Mutant = (&'static str, fn(&mut Rules), &'static [&'static str]);
    const STALE: &str = "only an operator lets a server serve without a write";
    const TWO: &str = "never two clusters";
    holds(&walk("a survivor", Survivor::new(Rules::ALL), MOST));
    let mutants: [Mutant; 5] = [
        ("R19", |rules| rules.fences_only_if_current = false, &[STALE]),
        ("the question about a loss", |rules| rules.asks_about_loss = false, &[STALE]),
        ("the wait after a boot", |rules| rules.waits_after_boot = false, &[TWO, STALE]),
        ("the other's answer", |rules| rules.heeds_answer = false, &[TWO, STALE]),
        ("the refusal of a resync", |rules| rules.keeps_its_data = false, &["no write is destroyed"]),
    ];
    for (name, disable, properties) in mutants {
        let mut rules = Rules::ALL;
        disable(&mut rules);
        let broken = walk(name, Survivor::new(rules), MOST).broken;
        assert!(
            broken.as_ref().is_some_and(|(what, _)| properties.contains(what)),
            "without {name}: {broken:?}"
        );
    }
}
