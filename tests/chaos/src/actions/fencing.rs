//! The power switch with which the servers fence each other fails, and an operator stands in for it.

use std::{
    thread,
    time::{Duration, Instant},
};

use super::{ANY_SERVER, Action, Context, Kind, power::power_off_all};
use crate::{
    history::{Impact, reports},
    machine::Machine,
    outlet,
};

/// A reboot forgets the fault, so it is renewed this often.
const RENEWAL_INTERVAL: Duration = Duration::from_millis(100);

pub const ACTIONS: &[Action] = &[
    Action::new("outlet-unreachable", Kind::Failure, outlet_unreachable)
        .on(ANY_SERVER)
        .variants(&["everywhere", "here", "elsewhere"])
        .only(|layout, _| layout.has_outlet),
    Action::new("power-loss-follower-fences", Kind::Failure, power_loss_that_the_leader_cannot_fence)
        .only(|layout, _| layout.has_outlet && layout.servers.len() > 2),
    // Alone in its round, so that the survivor has every write.
    Action::new("survivor-confirm", Kind::LossOfData, confirm_on_survivor)
        .on(ANY_SERVER)
        .only(|layout, _| layout.fences_ties()),
];

/// With `elsewhere`, only the step's machine reaches the switch.
fn outlet_unreachable(step: &Context<'_>) {
    step.on_every_server(Impact::Weakened);
    keep_from_outlet(step, |server| match step.how {
        "here" => server.name() == step.machine.name(),
        "elsewhere" => server.name() != step.machine.name(),
        _ => true,
    });
}

/// The owner loses power, and the switch answers only a server that does not lead. The checker `ready` expects a
/// takeover all the same.
fn power_loss_that_the_leader_cannot_fence(step: &Context<'_>) {
    step.on_machine(Impact::Lost);
    if !step.cluster.power_off(step.machine) {
        return;
    }
    let began = step.cluster.history.now();
    keep_from_outlet(step, |server| {
        let history = step.cluster.history.read();
        let latest = reports(&history.entries).rev().find(|(_, it)| it.confirmed && it.began > began);
        latest
            .is_none_or(|(_, report)| [server.name(), step.machine.name()].contains(&report.leader.as_str()))
    });
    step.cluster.power_on(step.machine);
}

/// For as long as the step lasts, the switch does not answer the servers for which `is_cut_off` holds at the time.
fn keep_from_outlet(step: &Context<'_>, is_cut_off: impl Fn(&Machine) -> bool) {
    let began = Instant::now();
    while began.elapsed() < Duration::from_secs(step.step.seconds.into()) {
        step.cluster.servers().for_each(|server| outlet::cut_off(server, step.index, is_cut_off(server)));
        thread::sleep(RENEWAL_INTERVAL);
    }
    step.cluster.servers().for_each(|server| outlet::cut_off(server, step.index, false));
}

/// Both servers lose power, and only the step's machine boots. The other returns once the service has.
fn confirm_on_survivor(step: &Context<'_>) {
    let Some(absent) = step.cluster.servers().find(|server| server.name() != step.machine.name()) else {
        return;
    };
    power_off_all(step);
    step.cluster.power_on(step.machine);
    step.insist(&format!("tasuki fence confirm {} --yes --accept-loss", absent.name()));
    if step.here(&format!("until ip address | grep -qw {}; do sleep 0.5; done", step.service.address)) {
        step.hold();
        step.cluster.power_on(absent);
    }
}
