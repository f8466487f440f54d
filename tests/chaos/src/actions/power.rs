//! Machines lose power, or are paused as a hypervisor pauses them.

use std::thread;

use super::{ANY_MACHINE, Action, Context, Kind};
use crate::history::{Event, Impact};

pub const ACTIONS: &[Action] = &[
    Action::new("power-loss", Kind::Failure, power_loss).on(ANY_MACHINE),
    Action::new("power-loss-everywhere", Kind::Failure, |step| power_cycle_all(step, || ())),
    Action::new("pause", Kind::Failure, pause).on(ANY_MACHINE).variants(&["unannounced", "announced"]),
];

fn power_loss(step: &Context<'_>) {
    step.on_machine(Impact::Lost);
    if step.cluster.power_off(step.machine) {
        step.hold();
        step.cluster.power_on(step.machine);
    }
}

/// Runs `meanwhile` while every machine is off.
pub fn power_cycle_all(step: &Context<'_>, meanwhile: impl FnOnce()) {
    step.on_every_server(Impact::Lost);
    // The switches go first, so that no server outlives another. The links stay up, or the nodes would report them.
    for machine in &step.cluster.machines {
        step.cluster.set_ports(machine, &["public", "interconnect"], |_| "nomaster".to_owned());
    }
    for machine in &step.cluster.machines {
        step.cluster.power_off(machine);
    }
    meanwhile();
    step.hold();
    step.cluster.machines.iter().for_each(|machine| step.cluster.power_on(machine));
}

fn pause(step: &Context<'_>) {
    let (cluster, machine, name) = (step.cluster, step.machine, step.machine.name());
    let announced = step.how == "announced" && cluster.layout.witness.as_deref() != Some(name);
    step.on_machine(Impact::Isolated);
    if announced {
        step.on_every_group(Impact::Unmanaged);
        step.admin(&format!("tasuki server pause {name} --for 2m"));
    }
    let networks = ["public", "interconnect"];
    let paused = machine.pause();
    cluster.set_ports(machine, &networks, |_| "nomaster".to_owned());
    step.hold();
    cluster.history.record(Event::Resumed { machine: name.to_owned() });
    cluster.set_ports(machine, &networks, |switch| format!("master {switch}"));
    drop(paused);
    if announced {
        // A hypervisor's hook runs a moment after the machine.
        thread::sleep(std::time::Duration::from_secs(1));
        step.insist(&format!("tasuki --idempotent server pause {name} --end"));
    }
}
