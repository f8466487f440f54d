//! Machines lose power, are shut down, or are paused as a hypervisor pauses them.

use std::{
    fs, iter, thread,
    time::{Duration, Instant},
};

use rand::{
    SeedableRng as _,
    rngs::Xoshiro256PlusPlus,
    seq::{IndexedRandom as _, SliceRandom as _},
};

use super::{ANY_MACHINE, Action, Context, Kind};
use crate::{
    cluster::{AWAITS_NETWORK, Cluster, READY_FOR_POWER_OFF},
    history::{Event, Impact},
    machine::Machine,
};

const REBOOT: &str = "reboot";
const SHUTDOWN_EVERYWHERE: &str = "shutdown-everywhere";
/// The actions in which systemd shuts a machine down.
pub const SHUTDOWNS: [&str; 2] = [REBOOT, SHUTDOWN_EVERYWHERE];
/// The times between two shutdowns: none, less than a stop, about a switchover, and more than a lease.
const GAPS_MILLIS: [u64; 6] = [0, 0, 50, 300, 1_500, 4_000];
/// Long enough for any other step to undo its fault, and for the stops after that.
const SHUTDOWN_LIMIT: Duration = Duration::from_secs(90);
/// A shutdown is polled, because a watch on a file would end with its machine.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

pub const ACTIONS: &[Action] = &[
    Action::new("power-loss", Kind::Failure, power_loss).on(ANY_MACHINE),
    Action::new("power-loss-everywhere", Kind::Failure, |step| power_cycle_all(step, || ())),
    Action::new(REBOOT, Kind::Operation, reboot).on(ANY_MACHINE).variants(&["plain", "on-standby"]),
    Action::new(SHUTDOWN_EVERYWHERE, Kind::Operation, shutdown_everywhere)
        .on(ANY_MACHINE)
        .variants(&["running", "suspended"]),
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
    power_off_all(step);
    meanwhile();
    step.hold();
    step.cluster.machines.iter().for_each(|machine| step.cluster.power_on(machine));
}

pub fn power_off_all(step: &Context<'_>) {
    step.on_every_server(Impact::Lost);
    // The switches go first, so that no server outlives another. The links stay up, or the nodes would report them.
    for machine in &step.cluster.machines {
        step.cluster.set_ports(machine, &["public", "interconnect"], |_| "nomaster".to_owned());
    }
    for machine in &step.cluster.machines {
        step.cluster.power_off(machine);
    }
}

/// With `on-standby`, this is the patching procedure of `docs/operate/servers.md`.
fn reboot(step: &Context<'_>) {
    let name = step.machine.name();
    let is_drained = step.how == "on-standby" && step.cluster.layout.witness.as_deref() != Some(name);
    step.on_machine(Impact::Lost);
    // A group that has no other server stays down for as long.
    step.on_every_group(Impact::Unmanaged);
    if is_drained {
        step.on_every_group(Impact::Moves);
        step.admin(&format!("tasuki server standby {name} --timeout 40s"));
    }
    if shut_down(step.cluster, step.machine) {
        step.hold();
        step.cluster.power_on(step.machine);
    }
    if is_drained {
        step.insist(&format!("tasuki --idempotent server resume {name}"));
    }
}

/// systemd powers every machine off, as it does when a UPS runs low.
fn shutdown_everywhere(step: &Context<'_>) {
    step.on_every_server(Impact::Lost);
    step.on_every_group(Impact::Unmanaged);
    let is_suspended = step.how == "suspended";
    if is_suspended {
        step.admin("tasuki cluster suspend");
    }
    let schedule = shutdown_schedule(step);
    thread::scope(|scope| {
        for &(gap, machine) in &schedule {
            thread::sleep(gap);
            scope.spawn(|| shut_down(step.cluster, machine));
        }
    });
    step.hold();
    schedule.iter().for_each(|(_, machine)| step.cluster.power_on(machine));
    if is_suspended {
        step.insist("tasuki --idempotent cluster resume");
    }
}

/// The machines in order, each with the time to wait before its shutdown begins. The step's machine is the last.
fn shutdown_schedule<'a>(step: &Context<'a>) -> Vec<(Duration, &'a Machine)> {
    // The step's position is no part of the seed, so that a shrunk plan keeps the schedule.
    let seed = step.cluster.history.read().plan.seed;
    let seed = step.step.to_string().bytes().fold(seed, |seed, byte| seed.rotate_left(7) ^ u64::from(byte));
    let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed);
    let mut machines: Vec<&Machine> = step.cluster.machines.iter().collect();
    machines.shuffle(&mut rng);
    machines.sort_by_key(|machine| machine.name() == step.machine.name());
    let gap = || Duration::from_millis(*GAPS_MILLIS.choose(&mut rng).unwrap_or(&0));
    [Duration::ZERO].into_iter().chain(iter::repeat_with(gap)).zip(machines).collect()
}

/// Shuts a machine down, and cuts its power when that has ended or its time is over. Returns false if another step
/// has cut its power first.
fn shut_down(cluster: &Cluster, machine: &Machine) -> bool {
    let Some(init) = machine.init() else { return false };
    // What `systemctl poweroff` asks logind for, which these machines lack.
    cluster.sh(machine, "systemctl start --no-block --job-mode=replace-irreversibly poweroff.target");
    let began = Instant::now();
    let ended = loop {
        if machine.init() != Some(init) {
            return false;
        }
        let ended = machine.path(READY_FOR_POWER_OFF).exists();
        if ended || began.elapsed() > SHUTDOWN_LIMIT {
            break ended;
        }
        thread::sleep(POLL_INTERVAL);
    };
    cluster.history.record(Event::Shutdown { machine: machine.name().to_owned(), ended });
    if !ended {
        cluster.sh(machine, "systemctl list-jobs");
    }
    let _it_may_be_off = fs::write(machine.path(AWAITS_NETWORK), "");
    cluster.power_off(machine)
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
        thread::sleep(Duration::from_secs(1));
        step.insist(&format!("tasuki --idempotent server pause {name} --end"));
    }
}
