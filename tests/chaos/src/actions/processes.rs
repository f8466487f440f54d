//! Tasuki's processes and the services' crash, hang and misbehave.

use super::{ANY_SERVER, Action, Context, Kind};
use crate::{
    history::Impact,
    layout::{Layout, Service},
    machine::Machine,
};

const TASUKI: &[&str] = &["node", "guard", "mirror"];

pub const ACTIONS: &[Action] = &[
    Action::new("kill", Kind::Failure, kill).on(ANY_SERVER).variants(TASUKI).at_once(),
    Action::new("hang", Kind::Failure, hang).on(ANY_SERVER).variants(TASUKI),
    Action::new("service-crash", Kind::Failure, service_crash).at_once(),
    Action::new("service-hang", Kind::Failure, service_hang),
    Action::new("service-sick", Kind::Failure, service_sick)
        .variants(&["here", "everywhere"])
        .only(is_generated),
    Action::new("start-fails", Kind::Failure, start_fails)
        .variants(&["here", "everywhere"])
        .only(is_generated),
    Action::new("stop-fails", Kind::Failure, stop_fails)
        .only(|_, service| ["mail", "legacy"].contains(&&*service.group)),
];

/// Files in `/run/chaos` steer the services of the generated workload.
fn is_generated(_: &Layout, service: &Service) -> bool {
    service.process().is_some_and(|text| text.contains("service.py"))
}

fn tasuki_process(step: &Context<'_>) -> Option<u32> {
    let name = if step.how == "mirror" { "__mirror" } else { step.how };
    step.machine.process(&format!("tasuki {name} ")).map(|process| process.pid)
}

fn kill(step: &Context<'_>) {
    let Some(pid) = tasuki_process(step) else { return };
    // A new node adopts the services, or lets them ride through if it starts too slowly.
    step.on_machine(if step.how == "node" { Impact::Isolated } else { Impact::Lost });
    step.here(&format!("kill -KILL {pid}"));
}

fn hang(step: &Context<'_>) {
    let Some(pid) = tasuki_process(step) else { return };
    step.on_machine(Impact::Lost);
    match step.how {
        "guard" => step.on_machine(Impact::Unguarded),
        "mirror" => step.on_every_group(Impact::Hangs),
        _ => (),
    }
    suspend(step, pid.to_string());
}

fn service_crash(step: &Context<'_>) {
    step.on_group(Impact::Restarts);
    // Only a health check notices the end of a daemon that Tasuki does not supervise.
    step.on_group(Impact::Hangs);
    crash(step);
}

fn crash(step: &Context<'_>) {
    if let Some(pids) = service_processes(step) {
        step.here(&format!("kill -KILL {pids}"));
    }
}

fn service_hang(step: &Context<'_>) {
    step.on_group(Impact::Hangs);
    if let Some(pids) = service_processes(step) {
        suspend(step, pids);
    }
}

/// A shell expression for the pids of the service's main process and its children.
fn service_processes(step: &Context<'_>) -> Option<String> {
    let pid = step.machine.process(step.service.process()?)?.pid;
    Some(format!("{pid} $(pgrep -P {pid})"))
}

fn suspend(step: &Context<'_>, pids: String) {
    // The file goes with a reboot, after which the pids belong to others.
    let file = format!("/run/stopped.{}", step.index);
    step.here(&format!("echo {pids} >{file}; kill -STOP $(cat {file})"));
    step.hold();
    step.here(&format!("[ ! -e {file} ] || kill -CONT $(cat {file}); rm -f {file}"));
}

fn service_sick(step: &Context<'_>) {
    step.on_group(Impact::Hangs);
    with_files(step, &["sick"], || ());
}

fn start_fails(step: &Context<'_>) {
    step.on_group(Impact::Restarts);
    with_files(step, &["broken"], || crash(step));
}

/// The group is moved, and its stop fails twice. The guard then stops everything on that server.
fn stop_fails(step: &Context<'_>) {
    step.on_machine(Impact::Lost);
    with_files(step, &["busy.1", "busy.2"], || {
        step.admin(&format!("tasuki group move {} --no-wait", step.group));
    });
}

/// Creates files that steer the service, runs `trigger`, and removes them at the step's end.
fn with_files(step: &Context<'_>, suffixes: &[&str], trigger: impl FnOnce()) {
    let files =
        suffixes.iter().map(|suffix| format!(" /run/chaos/{}.{suffix}", step.group)).collect::<String>();
    let chosen = |server: &&Machine| step.how == "everywhere" || server.name() == step.machine.name();
    let on_chosen = |script: &str| {
        step.cluster.servers().filter(chosen).for_each(|server| drop(step.cluster.sh(server, script)))
    };
    on_chosen(&format!("mkdir -p /run/chaos; touch{files}"));
    trigger();
    step.hold();
    on_chosen(&format!("rm -f{files}"));
}
