//! Checks every state of a mirrored volume within the printed bounds: no acknowledged write is lost, none
//! reappears after a read that missed it, and in-sync replicas are equal. Disabling any one rule causes a
//! violation. `just model` uses larger bounds.

use tasuki_models::{
    mirror::{Bounds, Mirror, Rules, Step},
    walk::{Walk, walk},
};

/// One extent, two writes, one of each fault.
const ONE: Bounds =
    Bounds { extents: 1, writes: 2, crashes: 1, cuts: 1, promotions: 1, disks: 0, thaw: false };
/// Two of each fault.
const MORE: Bounds = Bounds { crashes: 2, cuts: 2, promotions: 2, ..ONE };

const MOST: usize = 60_000_000;

fn explore(name: &str, rules: Rules, bounds: Bounds) -> Walk<Step> {
    println!("{bounds:?}");
    walk(name, Mirror { rules, bounds }, MOST)
}

fn holds(name: &str, bounds: Bounds) {
    let walk = explore(name, Rules::ALL, bounds);
    assert_eq!(walk.broken, None, "{name}");
    assert!(walk.complete, "{name}: more states than {MOST}");
    assert!(walk.never.is_empty(), "{name}: never {:?}", walk.never);
}

fn missed(name: &str, rules: Rules, bounds: Bounds) {
    assert_ne!(rules, Rules::ALL, "{name} is in");
    assert!(explore(name, rules, bounds).broken.is_some(), "nobody misses {name}");
}

#[test]
fn one_extent() {
    holds("one extent", MORE);
    holds("one extent, a frozen old primary", Bounds { thaw: true, ..ONE });
    holds("one extent, a disk that fails", Bounds { disks: 1, ..ONE });
}

#[test]
fn two_extents() {
    holds("two extents", Bounds { extents: 2, ..ONE });
}

#[test]
fn without_a_rule_the_mirror_loses_or_brings_back() {
    let all = Rules::ALL;
    missed("R25, naming the revision", Rules { r25_names_the_revision: false, ..all }, MORE);
    let never_empty = Rules { r25_never_empty: false, ..all };
    missed("R25, never empty", never_empty, Bounds { disks: 1, ..MORE });
    missed("R26, acting as if committed", Rules { r26_acts_as_if_committed: false, ..all }, MORE);
    let waits = Rules { r26_waits_for_the_outcome: false, ..all };
    missed("R26, waiting for the outcome", waits, MORE);
    let disk = Bounds { disks: 1, ..ONE };
    missed("R27, committing", Rules { r27_own_disk_committed: false, ..all }, disk);
    missed("R27, recording", Rules { r27_recorded_by_the_peer: false, ..all }, disk);
    missed("R28", Rules { r28_peer_out_first: false, ..all }, MORE);
    missed("R29", Rules { r29_log_first: false, ..all }, MORE);
    missed("R30, both sides' maps", Rules { r30_union: false, ..all }, MORE);
    missed("R30, the target out first", Rules { r30_target_out: false, ..all }, MORE);
    missed("R31", Rules { r31_older_frames: false, ..all }, Bounds { thaw: true, ..ONE });
}

#[test]
#[ignore = "minutes and gigabytes: just model"]
fn further() {
    for (name, bounds) in [
        ("one extent, three writes", Bounds { writes: 3, ..MORE }),
        ("one extent, everything", Bounds { disks: 1, thaw: true, ..MORE }),
        ("two extents, two of each", Bounds { extents: 2, ..MORE }),
    ] {
        let walk = explore(name, Rules::ALL, bounds);
        assert_eq!(walk.broken, None, "{name}");
    }
}

#[test]
fn r51_the_secondary_keeps_one_moment_of_a_group() {
    use tasuki_models::consistency::{ConsistencyGroup, Rules};
    let without = |disable: fn(&mut Rules)| {
        let mut rules = Rules::ALL;
        disable(&mut rules);
        let walk = tasuki_models::walk::walk("a consistency group", ConsistencyGroup(rules), 1_000_000);
        (walk.broken.map(|(what, _)| what), walk.never.is_empty())
    };
    assert_eq!(without(|_| ()), (None, true));
    assert_eq!(without(|rules| rules.fall_behind_together = false).0, Some("one moment"));
    assert_eq!(without(|rules| rules.end_together = false).0, Some("one moment"));
}

#[test]
fn r51_a_group_keeps_or_regains_a_complete_server() {
    use tasuki_models::complete_server::{CompleteServer, Rules};
    let without = |disable: fn(&mut Rules)| {
        let mut rules = Rules::ALL;
        disable(&mut rules);
        let walk = walk("a complete server", CompleteServer(rules), MOST);
        (walk.broken.map(|(what, _)| what), walk.complete && walk.never.is_empty())
    };
    let split = Some("a lost link leaves a complete server");
    assert_eq!(without(|_| ()), (None, true));
    assert_eq!(without(|rules| rules.stands_down = false).0, split);
    assert_eq!(without(|rules| rules.registry_checks = false).0, split);
    let stopped = Some("no group that has its data is stopped");
    assert_eq!(without(|rules| rules.drops_failed_drives = false).0, stopped);
    assert_eq!(without(|rules| rules.drops_lost_streams = false).0, stopped);
    assert_eq!(
        without(|rules| rules.rebuilds_stopped = false).0,
        Some("a dead drive blocks no stopped group")
    );
    assert_eq!(without(|rules| rules.resyncs_offline = false).0, Some("a split group recovers"));
}

#[test]
fn r50_an_incomplete_copy_neither_serves_nor_overwrites_in_place_of_a_complete_replica() {
    use tasuki_models::changed_device::{Copies, Rules};
    let with = |change: fn(&mut Rules)| {
        let mut rules = Rules::ALL;
        change(&mut rules);
        let walk = tasuki_models::walk::walk("changed devices", Copies(rules), 10_000);
        (walk.broken.map(|(what, _)| what), walk.never.is_empty())
    };
    assert_eq!(with(|_| ()), (None, true));
    assert_eq!(with(|rules| rules.waits_for_peer = false).0, Some("an unchanged replica is preferred"));
    assert_eq!(with(|rules| rules.gives_way = false).0, Some("an unchanged replica is preferred"));
    assert_eq!(
        with(|rules| rules.resyncs_changed_peer = false).0,
        Some("an unchanged primary ends the doubt")
    );
    assert_eq!(with(|rules| rules.spares_peer = false).0, Some("no complete replica is destroyed"));
}

#[test]
fn r57_a_bad_block_never_reads_as_older_data() {
    use tasuki_models::bad_blocks::{BadBlock, Rules};
    let with = |change: fn(&mut Rules)| {
        let mut rules = Rules::ALL;
        change(&mut rules);
        let walk = tasuki_models::walk::walk("bad blocks", BadBlock(rules), 10_000);
        (walk.broken.map(|(what, _)| what), walk.never.is_empty())
    };
    let stale = Some("a read fails or has the last write");
    assert_eq!(with(|_| ()), (None, true));
    assert_eq!(with(|rules| rules.checks_dirty_map = false).0, stale);
    assert_eq!(with(|rules| rules.marks_lost = false).0, stale);
    assert_eq!(with(|rules| rules.stores_mark = false).0, stale);
}

#[test]
fn r50_a_restored_replica_is_never_the_source_and_no_crash_looks_like_a_restore() {
    use tasuki_models::rollback::{Restores, Rules};
    let with = |change: fn(&mut Rules)| {
        let mut rules = Rules::ALL;
        change(&mut rules);
        let walk = tasuki_models::walk::walk("restores", Restores(rules), 1_000_000);
        (walk.broken.map(|(what, _)| what), walk.never.is_empty())
    };
    let loss = Some("the source has every settled write");
    assert_eq!(with(|_| ()), (None, true));
    assert_eq!(with(|rules| rules.checks_samples = false).0, loss);
    assert_eq!(with(|rules| rules.tolerance = u8::MAX).0, loss);
    assert_eq!(with(|rules| rules.increments = 2).0, loss);
    assert_eq!(with(|rules| rules.tolerance = 0).0, Some("only a restore raises an alarm"));
}

#[test]
fn r33_a_mirror_that_acknowledges_at_the_flush_loses_no_flushed_write() {
    use tasuki_models::write_cache::{Rules, WriteCache};
    let without = |disable: fn(&mut Rules)| {
        let mut rules = Rules::ALL;
        disable(&mut rules);
        let walk = walk("a write cache", WriteCache(rules), MOST);
        (walk.broken.map(|(what, _)| what), walk.complete && walk.never.is_empty())
    };
    let (loss, stale) =
        (Some("no flushed write is lost"), Some("the primary reads what it has acknowledged"));
    assert_eq!(without(|_| ()), (None, true));
    assert_eq!(without(|rules| rules.flush_waits_for_peer = false).0, loss);
    assert_eq!(without(|rules| rules.flush_follows_writes = false).0, loss);
    assert_eq!(without(|rules| rules.diskless_follows_writes = false).0, stale);
    assert!(without(|rules| rules.write_waits_for_own_disk = false).0.is_some());
    assert!(without(|rules| rules.records_unflushed = false).0.is_some());
}

mod replica_sets {
    use tasuki_models::{
        replica_sets::{Budget, ReplicaSets, Rules, Servers},
        walk::walk,
    };

    const PAIR: Servers = 0b011;
    const THREE: Servers = 0b111;
    const FAULTS: Budget = Budget { writes: 2, faults: 3, switchovers: 0, pushes: 0 };
    const SWITCHOVERS: Budget = Budget { writes: 2, faults: 1, switchovers: 2, pushes: 0 };
    const ONE_CHANGE: Budget = Budget { writes: 1, faults: 1, switchovers: 1, pushes: 1 };
    const TWO_CHANGES: Budget = Budget { writes: 1, faults: 0, switchovers: 0, pushes: 2 };

    const UNEQUAL: Option<&str> = Some("replicas in sync are equal");
    const FEWER: Option<&str> = Some("planned work keeps the up-to-date replicas");

    /// The property that is violated after `change` has disabled a rule.
    fn violation(initial: Servers, budget: Budget, change: fn(&mut Rules)) -> Option<&'static str> {
        violation_with_minimum(1, initial, budget, change)
    }

    fn violation_with_minimum(
        min_replicas: u32,
        initial: Servers,
        budget: Budget,
        change: fn(&mut Rules),
    ) -> Option<&'static str> {
        let mut rules = Rules::ALL;
        change(&mut rules);
        let model = ReplicaSets { rules, initial, budget, min_replicas };
        let walk = walk(&format!("{initial:04b}, at least {min_replicas}, {budget:?}"), model, usize::MAX);
        let may_change_primary = budget.faults + budget.switchovers > 0;
        assert!(
            walk.broken.is_some() || !may_change_primary || walk.never.is_empty(),
            "never: {:?}",
            walk.never
        );
        walk.broken.map(|(property, _)| property)
    }

    #[test]
    fn r62_three_replicas_stay_equal_without_a_full_comparison() {
        let without = |change| violation(THREE, FAULTS, change);
        assert_eq!(without(|_| ()), None);
        assert_eq!(without(|rules| rules.secondaries_mark_writes = false), UNEQUAL);
        assert_eq!(without(|rules| rules.target_marks_resync = false), UNEQUAL);
        assert_eq!(without(|rules| rules.confirms_after_flush = false), UNEQUAL);
        assert_eq!(without(|rules| rules.keeps_later_writes = false), UNEQUAL);
        assert_eq!(violation(THREE, SWITCHOVERS, |_| ()), None);
        assert_eq!(violation(THREE, SWITCHOVERS, |rules| rules.confirms_at_close = false), FEWER);
    }

    #[test]
    fn r52_a_change_of_the_set_loses_no_write_and_no_redundancy() {
        assert_eq!(violation(PAIR, TWO_CHANGES, |_| ()), None);
        assert_eq!(violation(PAIR, Budget { faults: 0, ..ONE_CHANGE }, |_| ()), None);
        let without = |change| violation(THREE, ONE_CHANGE, change);
        assert_eq!(without(|_| ()), None);
        assert!(without(|rules| rules.compares_newcomers = false).is_some());
        assert_eq!(without(|rules| rules.keeps_replaced_server = false), FEWER);
    }

    #[test]
    fn r63_an_acknowledged_write_is_on_the_minimum_of_drives() {
        let too_few = Some("min_replicas drives have the acknowledged writes");
        for (initial, budget) in [(PAIR, FAULTS), (THREE, Budget { faults: 2, ..FAULTS })] {
            let without = |change| violation_with_minimum(2, initial, budget, change);
            assert_eq!(without(|_| ()), None);
            assert_eq!(without(|rules| rules.holds_below_minimum = false), too_few);
            assert_eq!(without(|rules| rules.counts_only_replicas_in_sync = false), too_few);
        }
    }

    #[test]
    #[ignore = "minutes and gigabytes: just model"]
    fn further() {
        assert_eq!(violation_with_minimum(2, THREE, FAULTS, |_| ()), None);
        assert_eq!(violation_with_minimum(2, THREE, ONE_CHANGE, |_| ()), None);
        assert_eq!(violation(THREE, Budget { switchovers: 1, ..FAULTS }, |_| ()), None);
        assert_eq!(violation(PAIR, ONE_CHANGE, |_| ()), None);
        assert_eq!(violation(THREE, Budget { faults: 2, ..ONE_CHANGE }, |_| ()), None);
        assert_eq!(violation(PAIR, Budget { faults: 1, ..TWO_CHANGES }, |_| ()), None);
    }
}
