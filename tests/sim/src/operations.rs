//! An operator's work on one group: maintenance, restarts, renames and drills. Each command is submitted through a
//! random server, whatever else is going on, so the registry refuses some of them.

use tasuki_core::{
    ids::{GroupName, ResourceName},
    registry::Command,
    time::WallTime,
};

use super::{
    drill,
    driver::Driver,
    faults::{log_fault, machine, tell},
    members,
    rng::SeededRng,
};

/// Issues one operation on a random group.
pub(super) fn any(driver: &mut Driver, dice: &mut SeededRng) {
    if let Some(group) = pick_group(driver, dice) {
        on(driver, dice, group);
    }
}

/// Issues one operation on the group with this current name.
pub(super) fn on(driver: &mut Driver, dice: &mut SeededRng, group: GroupName) {
    match dice.below(4) {
        0 => drop(maintain(driver, dice, group)),
        1 => restart(driver, dice, group),
        2 => rename(driver, dice, group),
        _ => drill::begin(driver, dice, group, |_, _| {}),
    }
}

/// The current name of a random group.
pub(super) fn pick_group(driver: &Driver, dice: &mut SeededRng) -> Option<GroupName> {
    dice.pick(&driver.newest.groups.keys().cloned().collect::<Vec<_>>()).cloned()
}

fn pick_member(driver: &Driver, dice: &mut SeededRng, group: &GroupName) -> Option<ResourceName> {
    let config = driver.newest.groups.get(group)?.config.as_ref()?;
    dice.pick(&config.value.resources.keys().cloned().collect::<Vec<_>>()).cloned()
}

/// The machine that owns a group.
pub(super) fn owner(driver: &Driver, group: &GroupName) -> Option<usize> {
    driver.world.state().number(driver.newest.groups.get(group)?.ownership.value.owner.as_ref()?)
}

/// A maintenance that the operator or its time limit ends, in which the administrator may stop a resource by hand.
/// Returns the milliseconds until its end at the latest.
pub(super) fn maintain(driver: &mut Driver, dice: &mut SeededRng, group: GroupName) -> u64 {
    let (by, lasts) = (machine(driver, dice), dice.between(100, 6000));
    let now = driver.world.state().wall(by);
    let until = dice.permille(400).then_some(WallTime(now.0 + lasts));
    tell(driver, by, Command::BeginMaintenance { group: group.clone(), until });
    if let Some(member) = pick_member(driver, dice, &group).filter(|_| dice.permille(600)) {
        let group = group.clone();
        driver.later(dice.between(0, lasts), move |driver| stop_by_hand(driver, &group, member));
    }
    if until.is_some() {
        return lasts + 4000; // the leader's wall clock may be that far behind
    }
    let by = machine(driver, dice);
    driver.later(lasts, move |driver| tell(driver, by, Command::EndMaintenance { group }));
    lasts
}

fn stop_by_hand(driver: &mut Driver, group: &GroupName, member: ResourceName) {
    let Some(at) = owner(driver, group).filter(|_| driver.newest.in_maintenance(group)) else { return };
    log_fault(driver, &format!("{member} is stopped by hand"));
    let which = (driver.newest.original_name(group).clone(), member);
    driver.world.state().kill_service(at, &which);
}

/// Restarts a group, or one member.
pub(super) fn restart(driver: &mut Driver, dice: &mut SeededRng, group: GroupName) {
    let member = pick_member(driver, dice, &group).filter(|_| dice.permille(500));
    tell(driver, machine(driver, dice), Command::Restart { group, member, force: false });
}

/// Gives a group another of three names, one of which is its original.
pub(super) fn rename(driver: &mut Driver, dice: &mut SeededRng, group: GroupName) {
    let original = driver.newest.original_name(&group);
    let mut names = ["", "-b", "-c"].map(|suffix| GroupName::new(format!("{original}{suffix}"))).to_vec();
    names.retain(|name| *name != group);
    let (Some(name), Some(mut config)) = (dice.pick(&names).cloned(), driver.newest.config()) else { return };
    let Some(renamed) = config.groups.remove(&group) else { return };
    config.groups.insert(name.clone(), renamed);
    let command = Command::RenameGroup { group, name, config, text: String::new() };
    members::decide_through(driver, machine(driver, dice), command);
}
