//! An administrator's work on whole servers.

use super::{ANY_MACHINE, ANY_SERVER, Action, Context, Kind::Operation};
use crate::{
    cluster::{NEW_PROGRAMS, OLDER_UNIT},
    history::Impact,
    machine::Machine,
};

pub const ACTIONS: &[Action] = &[
    Action::new("standby", Operation, standby).on(ANY_SERVER),
    Action::new("shutdown", Operation, shutdown).on(ANY_SERVER).variants(&["command", "systemd", "cluster"]),
    Action::new("hold-level", Operation, hold_level).on(ANY_SERVER),
    Action::new("upgrade", Operation, upgrade).on(ANY_MACHINE).variants(&["server", "node"]).at_once(),
    Action::new("rolling-upgrade", Operation, rolling_upgrade).at_once(),
];

fn standby(step: &Context<'_>) {
    let name = step.machine.name();
    step.on_every_group(Impact::Moves);
    step.on_machine(Impact::Weakened);
    step.for_a_while(&format!("server standby {name} --for 10m --no-wait"), &format!("server resume {name}"));
}

fn shutdown(step: &Context<'_>) {
    // A group that has no other server stays down for as long.
    step.on_every_group(Impact::Unmanaged);
    if step.how == "cluster" {
        step.on_every_server(Impact::Lost);
        step.admin("tasuki cluster shutdown --yes --timeout 40s");
        step.hold();
        // That cancels a shutdown which has not ended, for example because a server is away.
        step.admin("tasuki --idempotent cluster resume");
        // A server whose node has left already is about to stop, and a start would find it running.
        let await_stop = "timeout 10 sh -c 'while systemctl -q is-active tasuki && ! tasuki server list; do sleep 0.1; done'";
        for server in step.cluster.servers() {
            step.cluster.sh(server, await_stop);
            start(step, server);
        }
        return;
    }
    step.on_machine(Impact::Lost);
    match step.how {
        "systemd" => step.here("systemctl stop tasuki"),
        _ => stop(step, step.machine),
    };
    step.hold();
    start(step, step.machine);
}

fn stop(step: &Context<'_>, server: &Machine) -> bool {
    // If the command fails, the shutdown may still follow. Stopping the unit waits for it.
    let script = format!("tasuki server shutdown {} --timeout 30s; systemctl stop tasuki", server.name());
    step.cluster.sh(server, &script).succeeded()
}

fn start(step: &Context<'_>, server: &Machine) {
    step.cluster.sh(server, "systemctl start tasuki");
}

/// Restarts a node with a hold on the feature level, under which it runs until its next start.
fn hold_level(step: &Context<'_>) {
    // An older version lacks the command.
    if !step.here("tasuki registry hold-level") {
        return;
    }
    step.on_machine(Impact::Isolated);
    step.here("pkill -f '^/usr/bin/tasuki node '");
    step.hold();
    step.here("tasuki registry hold-level --release");
}

/// One step of `docs/operate/upgrade.md`, which leaves the versions mixed.
fn upgrade(step: &Context<'_>) {
    upgrade_machine(step, step.machine, step.how);
}

/// All of `docs/operate/upgrade.md`: the idle servers, then the owner, and the witness last.
fn rolling_upgrade(step: &Context<'_>) {
    let mut machines: Vec<&Machine> = step.cluster.machines.iter().collect();
    let witness = step.cluster.layout.witness.as_deref();
    machines.sort_by_key(|machine| (Some(machine.name()) == witness, machine.name() == step.machine.name()));
    for machine in machines {
        upgrade_machine(step, machine, "server");
        step.insist("tasuki cluster status | grep -q 'lose one more server? yes' || tasuki check");
    }
}

fn upgrade_machine(step: &Context<'_>, machine: &Machine, how: &str) {
    let name = machine.name().to_owned();
    let install = NEW_PROGRAMS.map(|(new, path)| format!("mount --bind {new} {path}")).join(" && ");
    let install = format!("{install} && rm -f {OLDER_UNIT} && systemctl daemon-reload");
    if step.cluster.keep_new_programs(machine).is_err() || !step.cluster.sh(machine, &install).succeeded() {
        return;
    }
    if step.cluster.layout.witness.as_ref() == Some(&name) {
        step.impact(Impact::Weakened(name));
        step.cluster.sh(machine, "systemctl restart tasuki-witness");
    } else if how == "node" {
        step.impact(Impact::Isolated(name));
        step.cluster.sh(machine, "pkill -f '^/usr/bin/tasuki node '");
    } else {
        step.impact(Impact::Lost(name));
        step.on_every_group(Impact::Unmanaged);
        stop(step, machine);
        start(step, machine);
    }
}

/// Repeats a command on another server until it prints a join command, and runs that on the step's machine.
pub fn rejoin(step: &Context<'_>, command: &str) {
    let is_member = |server: &&Machine| server.name() != step.machine.name() && server.is_running();
    let Some(member) = step.cluster.servers().find(is_member) else { return };
    let printed = step.cluster.sh(member, &format!("until {command}; do sleep 1; done")).text;
    let start = |line: &str| line.find("tasuki cluster join ").or(line.find("tasuki witness join "));
    if let Some(join) = printed.lines().find_map(|line| Some(&line[start(line)?..])) {
        step.here(join);
    }
}
