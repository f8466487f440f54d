//! R40: the placement of a group with a mirrored disk when one server boots after all have lost power.

use std::{collections::BTreeSet, time::Duration};

use super::{disk::name, mutant::MirrorMutant, settings::Settings, world::World};
use crate::{
    mirror::mutant,
    placement::plan::{Input, decide},
    registry::Command,
};

/// Both servers lose power while lala's replica lacks the last write, then `boots` start. Returns the group's
/// new owner.
fn given(boots: &[usize]) -> Option<usize> {
    let mut world = World::new(Settings { known_equal: true, ..Settings::of(2) });
    for line in [
        "open kiki",
        "write kiki 0",
        "cut kiki lala",
        "write kiki 1",
        "power kiki and power lala and gone kiki and gone lala",
    ] {
        world.line(line);
    }
    for boot in boots {
        world.line(&format!("start {}", name(*boot)));
    }
    let fit: BTreeSet<_> = boots.iter().map(|boot| name(*boot)).collect();
    let input = Input { state: &world.state, fit: &fit, since_start: Duration::from_secs(3600) };
    decide(&input).into_iter().find_map(|decision| match decision.command {
        Command::Assign { server, .. } => (0..2).find(|side| name(*side) == server),
        _ => None,
    })
}

#[test]
fn r40_a_group_stays_unassigned_until_the_good_replica_boots() {
    mutant::inject(None);
    assert_eq!(given(&[1]), None);
    assert_eq!(given(&[1, 0]), Some(0));
}

#[test]
fn r40_without_it_the_first_server_to_boot_gets_the_group() {
    mutant::inject(Some(MirrorMutant::AnyCopy));
    let given = given(&[1]);
    mutant::inject(None);
    assert_eq!(given, Some(1));
}
