//! Unrelated groups on a lost server do not affect each other. `TASUKI_WHOLE` adds every pair of kinds.

use tasuki_core::registry::{Level, level::KNOWN};
use tasuki_sim::independence::{KINDS, fates};

/// The groups whose fate in one of these sets differs from their fate alone.
fn affected(sets: &[Vec<&str>], loses_power: bool, level: Level) -> Vec<String> {
    let run = |kinds: &[_]| fates(kinds, loses_power, level).unwrap_or_else(|why| panic!("{kinds:?}: {why}"));
    let (mut alone, mut found) = (std::collections::BTreeMap::new(), Vec::new());
    for set in sets {
        for (kind, fate) in run(set) {
            let alone = &alone.entry(kind).or_insert_with(|| run(&[kind]))[kind];
            if !fate.is_like(alone) {
                found.push(format!("{kind} in {set:?}: {fate:?}, but alone {alone:?}"));
            }
        }
    }
    found
}

fn holds(loses_power: bool) {
    let mut sets = vec![KINDS.to_vec(), vec!["exempt", "manual"]];
    if std::env::var_os("TASUKI_WHOLE").is_some() {
        sets.extend(
            (0..KINDS.len()).flat_map(|one| (0..one).map(move |other| vec![KINDS[one], KINDS[other]])),
        );
    }
    let found = affected(&sets, loses_power, KNOWN);
    assert!(found.is_empty(), "{found:#?}");
}

#[test]
fn r45_no_group_affects_another_when_their_server_is_cut_off() {
    holds(false);
}

#[test]
fn r45_no_group_affects_another_when_their_server_loses_its_power() {
    holds(true);
}

#[test]
fn r45_a_group_that_fails_over_within_its_pool_leaves_a_waiting_one_its_server() {
    assert_eq!(affected(&[vec!["wide", "wide-manual"]], false, Level::AWAITED), [""; 0]);
}

/// The manual group delays the pooled one, which then has it killed.
#[test]
fn groups_affect_each_other_below_level_20() {
    let found = affected(&[vec!["pooled", "manual"]], false, Level::PAGING);
    assert_eq!(found.len(), 2, "{found:#?}");
}
