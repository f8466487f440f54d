//! An administrator's commands for groups, instances and monitors.

use super::{ANY_SERVER, Action, Context, Kind::Operation};
use crate::history::Impact;

pub const ACTIONS: &[Action] = &[
    Action::new("group-move", Operation, relocate).at_once(),
    Action::new("group-restart", Operation, restart).at_once(),
    Action::new("group-stop", Operation, stop),
    Action::new("group-reset", Operation, reset).at_once(),
    Action::new("group-rename", Operation, rename),
    Action::new("maintenance", Operation, maintenance).variants(&["group", "cluster"]),
    Action::new("instance", Operation, instance)
        .on(ANY_SERVER)
        .variants(&["stop", "restart", "disable"])
        .only(|_, service| service.instances.is_some()),
    Action::new("monitor", Operation, monitor)
        .variants(&["suspend", "fail"])
        .only(|_, service| service.monitor.is_some()),
    Action::new("drill", Operation, drill).variants(&["move", "service", "kill", "cut"]).at_once(),
];

fn reset(step: &Context<'_>) {
    step.admin(&format!("tasuki group reset {}", step.group));
}

fn relocate(step: &Context<'_>) {
    step.on_group(Impact::Moves);
    step.admin(&format!("tasuki group move {} --timeout 40s", step.group));
}

fn restart(step: &Context<'_>) {
    step.on_group(Impact::Restarts);
    step.admin(&format!("tasuki group restart {} --force --timeout 40s", step.group));
}

fn stop(step: &Context<'_>) {
    step.on_group(Impact::Restarts);
    step.on_group(Impact::Unmanaged);
    step.admin(&format!("tasuki group stop {} --force --timeout 40s", step.group));
    step.hold();
    let layout = &step.cluster.layout;
    let dependants = layout.services.iter().filter(|service| service.needs.as_deref() == Some(step.group));
    for service in [step.service].into_iter().chain(dependants) {
        step.insist(&start(&service.group));
    }
}

/// A script that succeeds once a group is meant to run.
pub fn start(group: &str) -> String {
    format!(
        "tasuki --idempotent group start {group} --no-wait || \
         tasuki --json group status {group} | grep -q '\"target\": \"online\"'"
    )
}

fn rename(step: &Context<'_>) {
    let group = step.group;
    step.admin(&format!("tasuki group rename {group} {group}-renamed"));
    step.hold();
    step.insist(&format!("tasuki --idempotent group rename {group}-renamed {group}"));
}

fn maintenance(step: &Context<'_>) {
    if step.how == "cluster" {
        step.on_every_group(Impact::Unmanaged);
        return step.for_a_while("cluster suspend", "cluster resume");
    }
    step.on_group(Impact::Unmanaged);
    let command = format!("group maintenance {}", step.group);
    step.for_a_while(&format!("{command} --for 10m"), &format!("{command} --end"));
}

fn instance(step: &Context<'_>) {
    let Some(resource) = &step.service.instances else { return };
    let on = format!("{resource} --on {}", step.machine.name());
    if step.how != "disable" {
        step.on_group(Impact::Restarts);
        step.on_machine(Impact::Weakened);
    }
    step.on_group(Impact::Unmanaged);
    match step.how {
        "restart" => {
            step.admin(&format!("tasuki resource restart {on} --force --timeout 40s"));
        }
        "disable" => {
            step.for_a_while(&format!("resource disable {resource}"), &format!("resource enable {resource}"))
        }
        _ => {
            step.for_a_while(
                &format!("resource stop {on} --force --timeout 40s"),
                &format!("resource start {on}"),
            );
            step.insist(&start(step.group));
        }
    }
}

fn monitor(step: &Context<'_>) {
    let Some(monitor) = &step.service.monitor else { return };
    if step.how == "fail" {
        step.on_group(Impact::Restarts);
        step.admin(&format!("tasuki monitor fail {monitor} --yes"));
        return;
    }
    step.on_group(Impact::Unmanaged);
    step.for_a_while(&format!("monitor suspend {monitor} --for 10m"), &format!("monitor resume {monitor}"));
}

fn drill(step: &Context<'_>) {
    step.on_group(Impact::Restarts);
    // The way back is planned, and belongs to no incident.
    step.on_group(Impact::Moves);
    match step.how {
        "kill" | "cut" => step.on_machine(Impact::Lost),
        "service" => step.on_group(Impact::Hangs),
        _ => (),
    }
    step.admin(&format!(
        "tasuki drill {} --fault {} --yes --timeout 20s --report-dir /tmp",
        step.group, step.how
    ));
}
