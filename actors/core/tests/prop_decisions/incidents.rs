//! The incidents of random histories: every outage that a fault causes is in one incident, none is resolved while a
//! group of it is down, and planned work raises nothing.

use tasuki_core::{
    incidents::Status,
    registry::state::{AfterStop, ClusterMode},
};

use super::*;

/// The server of a wanted group that the registry shows as online.
fn serving_on(state: &State, group: &GroupName) -> Option<ServerName> {
    let entry = &state.groups[group];
    let (ownership, report) = (&entry.ownership.value, &entry.report.as_ref()?.value);
    let is_online = report.epoch == ownership.epoch && report.state == GroupState::Online;
    ownership.owner.clone().filter(|_| is_online && entry.target.value == Target::Online)
}

/// Whether all resources of a group really run.
fn runs(world: &World, group: &GroupName) -> bool {
    world.running.iter().filter(|((of, _), on)| of == group && !on.is_empty()).count() == 2
}

fn incident_of(state: &State, group: &GroupName) -> Option<u64> {
    state.incidents.down.get(group)?.incident
}

/// Takes a step, and checks the incidents against what it did.
fn checked_step(world: &mut World, step: &Step) {
    let before = world.state.clone();
    // A node notices an exit only once it has adopted the group.
    let watched: Vec<GroupName> = before
        .groups
        .keys()
        .filter(|group| runs(world, group))
        .filter(|group| {
            let owner = serving_on(&before, group);
            (0..3)
                .any(|server| Some(name(server)) == owner && world.servers[server].lives.contains_key(*group))
        })
        .cloned()
        .collect();
    world.step(step);
    let state = &world.state;
    for (group, entry) in state.groups.iter().filter(|(_, entry)| entry.target.value == Target::Online) {
        let (ownership, earlier) = (&entry.ownership.value, &before.groups[group].ownership.value);
        let has_exited = matches!(step, Step::End(_)) && watched.contains(group) && !runs(world, group);
        let is_lost = matches!(step, Step::Judge(_) | Step::Boot(_))
            && earlier.owner.is_some()
            && ownership.owner.is_none();
        let report = entry.report.as_ref().map(|report| &report.value);
        let has_failed = ownership.owner.is_some()
            && report.is_some_and(|report| report.epoch == ownership.epoch && report.failed.is_some());
        if has_exited || is_lost || has_failed {
            assert!(incident_of(state, group).is_some(), "{group} is down after {step:?}, in no incident");
        }
        // One step may adopt a group and begin its release.
        let mut changes = state.history.iter().filter(|change| change.revision > before.revision);
        let was_online_meanwhile =
            changes.any(|change| change.what.starts_with(&format!("{group} is Online on")));
        if serving_on(state, group).is_some() {
            assert_eq!(state.incidents.down.get(group), None, "it is online");
        } else if let Some(id) = incident_of(&before, group).filter(|_| !was_online_meanwhile) {
            assert_eq!(incident_of(state, group), Some(id), "{group} has left its incident after {step:?}");
            let mut clears =
                state.alerts.kept.iter().filter(|alert| alert.id > before.alerts.last && alert.over);
            assert!(!clears.any(|alert| alert.object == format!("group/{group}")), "{step:?}");
        }
    }
    for incident in state.incidents.all() {
        let down = state.incidents.outages_of(incident.id).filter(|outage| outage.until.is_none()).count();
        assert_eq!(
            (incident.down as usize, incident.status() == Status::Down),
            (down, down > 0),
            "{incident:?}"
        );
    }
}

/// An operator's request, by its number.
fn plan(world: &mut World, what: u8, server: usize) {
    let group = GroupName::from(GROUPS[server % 2]);
    let command = match what {
        0 => Command::ServerStandby { server: name(server), until: None, force: server == 0 },
        1 => Command::ServerResume { server: name(server) },
        2 => Command::Restart { group, member: None, force: false },
        3 => Command::BeginMaintenance { group, until: None },
        4 => Command::EndMaintenance { group },
        5 => Command::ServerLeave { server: name(server), after: AfterStop::Nothing },
        6 => Command::SetMode { mode: ClusterMode::Stopping(AfterStop::Nothing) },
        _ => {
            let mut config = config();
            config.groups.get_mut(&group).unwrap().servers.retain(|listed| *listed != name(server));
            Command::SetConfig { config }
        }
    };
    world.submit(command);
}

/// Powers off the servers that are shutting down and own nothing any more.
fn finish_shutdowns(world: &mut World) {
    for server in 0..3 {
        let me = name(server);
        let presence = world.state.presence(&me).unwrap().clone();
        let leaves = presence.up && tasuki_core::incidents::local::is_planned(&world.state, &me, WallTime(0));
        if leaves && world.state.owned_by(&me).next().is_none() {
            world.submit(Command::ServerStopped { server: me, incarnation: presence.incarnation });
            world.step(&Step::Crash(server));
        }
    }
}

/// Lets the cluster act without a fault, checking each step.
fn advance(world: &mut World) {
    for step in [Step::Decide, Step::Arrive, Step::Arrive, Step::Look(0), Step::Look(1), Step::Look(2)] {
        checked_step(world, &step);
    }
    while !world.operations.is_empty() {
        checked_step(world, &Step::Finish(0, true));
    }
}

fn running_world() -> World {
    let mut world = World::new();
    advance(&mut world);
    assert!(GROUPS.iter().all(|group| serving_on(&world.state, &(*group).into()).is_some()));
    world
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn every_outage_of_a_fault_is_in_one_incident_that_lasts_as_long(steps in steps()) {
        let mut world = running_world();
        steps.iter().for_each(|step| checked_step(&mut world, step));
        world.heal();
        prop_assert_eq!(world.state.incidents.open().next(), None);
        prop_assert!(world.state.incidents.down.is_empty());
    }

    #[test]
    fn planned_work_raises_nothing(work in prop::collection::vec((0..12u8, 0..3usize, 0..3u8), 1..30)) {
        let mut world = running_world();
        for (what, server, rounds) in work {
            match what {
                ..8 => plan(&mut world, what, server),
                8 => world.step(&Step::Boot(server)),
                _ => world.step(&Step::Operate(server % 2, what - 9, server)),
            }
            (0..rounds).for_each(|_| advance(&mut world));
            finish_shutdowns(&mut world);
        }
        prop_assert_eq!(world.state.incidents.all().next(), None);
        prop_assert_eq!(world.state.alerts.kept.front(), None);
    }
}
