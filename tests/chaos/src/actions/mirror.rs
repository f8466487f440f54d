//! An administrator's commands for a mirrored disk, none of which has a reason to disturb its service.

use super::{Action, Context, Kind::Operation, configuration::push_through};
use crate::{
    history::Impact,
    layout::{Layout, Service},
    plan::Role,
};

const GROWTH_MEBIBYTES: usize = 16;

pub const ACTIONS: &[Action] = &[
    Action::new("mirror-verify", Operation, verify)
        .variants(&["to-the-end", "stopped"])
        .at_once()
        .only(has_mirror),
    Action::new("mirror-rebuild", Operation, rebuild).on(&[Role::Standby]).only(has_mirror),
    Action::new("mirror-resize", Operation, resize).at_once().only(has_mirror),
    Action::new("mirror-trim", Operation, trim).at_once().only(has_mirror),
    Action::new("mirror-snapshot", Operation, snapshot).on(&[Role::Standby]).only(has_mirror),
    Action::new("mirror-move", Operation, move_replica).variants(&["kiki", "lala"]).only(has_spare_server),
    Action::new("mirror-remove-replica", Operation, remove_replica)
        .variants(&["kiki", "lala", "momo"])
        .only(|layout, _| layout.has_three_replicas()),
    Action::new("mirror-create", Operation, create).only(has_mirror),
    Action::new("mirror-acknowledge", Operation, acknowledge)
        .variants(&["write", "flush"])
        .at_once()
        .only(has_mirror),
];

fn has_mirror(layout: &Layout, _: &Service) -> bool {
    layout.mirror().is_some()
}

fn has_spare_server(layout: &Layout, service: &Service) -> bool {
    has_mirror(layout, service) && layout.servers.len() > service.servers.len()
}

/// The spare server replaces the one that the variant names, and is replaced by it again.
fn move_replica(step: &Context<'_>) {
    let layout = &step.cluster.layout;
    let (Some(spare), Some(disk)) = (layout.servers.last(), layout.mirror()) else { return };
    // Below feature level 17, such a push drops the old replica at once.
    if step.admin(r#"tasuki cluster status --json | grep -Eq '"level": *1[0-6]\b'"#) {
        return;
    }
    let replace = |old: &str, new: &str| {
        // The cluster may have the group's name, so the search begins at the first group.
        let edit = format!(r#"/^name *= "{}"/,/^servers/s/"{old}"/"{new}"/"#, step.group);
        push_through(&format!(r"sed '/^\[\[group]]/,${{{edit}}}'")) + " --yes"
    };
    step.on_group(Impact::Moves);
    step.admin(&replace(step.how, spare));
    confirm_overwrite(step, disk, spare, "*TSK-1868*");
    step.hold();
    step.insist(&replace(spare, step.how));
}

/// docs/disks/mirror.md: a drive that has grown is too large to be proven blank. Waits while the status matches `pending`.
fn confirm_overwrite(step: &Context<'_>, disk: &str, server: &str, pending: &str) {
    step.admin(&format!(
        "for _ in $(seq 10); do
             case $(tasuki mirror status {disk}) in
             *TSK-1832*) exec tasuki mirror rebuild {disk} --server {server} --no-wait ;;
             {pending}) sleep 1 ;;
             esac
         done"
    ));
}

/// The server that the variant names leaves the set of three, and joins it again.
fn remove_replica(step: &Context<'_>) {
    let layout = &step.cluster.layout;
    let Some(disk) = layout.mirror() else { return };
    let request = |servers: Vec<&String>| {
        // The cluster may have the group's name, so the search begins at the first group.
        let edit = format!(r#"/^name *= "{}"/,/^servers/s/^servers.*/servers = {servers:?}/"#, step.group);
        push_through(&format!(r"sed '/^\[\[group]]/,${{{edit}}}'")) + " --yes"
    };
    step.on_group(Impact::Moves);
    step.admin(&request(layout.servers.iter().filter(|server| *server != step.how).collect()));
    step.hold();
    step.insist(&request(layout.servers.iter().collect()));
    confirm_overwrite(step, disk, step.how, "*Disconnected*");
}

/// The setting stays for the rest of the run. A cluster below feature level 28 refuses it.
fn acknowledge(step: &Context<'_>) {
    let set = format!(r#"-e '/^acknowledge/d' -e '/^type *= "mirror_disk"/a acknowledge = "{}"'"#, step.how);
    step.admin(&(push_through(&format!("sed {set}")) + " --no-stop"));
}

fn verify(step: &Context<'_>) {
    let Some(disk) = step.cluster.layout.mirror() else { return };
    match step.how {
        "stopped" => {
            step.admin(&format!("tasuki mirror verify {disk} --no-wait && tasuki mirror stop {disk}"))
        }
        _ => step.admin(&format!("tasuki mirror verify {disk} --timeout 40s")),
    };
}

/// A full resync, which is paused for as long as the step lasts.
fn rebuild(step: &Context<'_>) {
    let Some(disk) = step.cluster.layout.mirror() else { return };
    step.on_machine(Impact::Weakened);
    let rebuild = format!("tasuki mirror rebuild {disk} --full --server {} --no-wait", step.machine.name());
    step.admin(&format!("{rebuild} && tasuki mirror pause {disk}"));
    step.hold();
    step.insist(&format!(
        "tasuki mirror resume {disk} || {{ replicas=$(tasuki mirror status {disk}) && ! echo $replicas | grep -q Paused; }}"
    ));
}

fn resize(step: &Context<'_>) {
    let Some(disk) = step.cluster.layout.mirror() else { return };
    if step.cluster.servers().all(|server| server.disks[0].grow(GROWTH_MEBIBYTES).is_ok()) {
        step.here(&format!("tasuki mirror resize {disk} && resize2fs /dev/tasuki/{disk}"));
    }
}

fn trim(step: &Context<'_>) {
    let Some(mount) = step.cluster.layout.data_mount() else { return };
    step.here(&format!("mountpoint -q {mount} && fstrim -v {mount}"));
}

/// A backup. The snapshot is gone by itself if its server restarts meanwhile.
fn snapshot(step: &Context<'_>) {
    let Some(disk) = step.cluster.layout.mirror() else { return };
    let (command, group) = ("tasuki mirror snapshot", &step.group);
    step.admin(&format!("{command} {group} --name backup && {command} export {group} backup"));
    step.here(&format!("cksum /dev/tasuki/{disk}@backup"));
    step.hold();
    step.admin(&format!("{command} delete {group} backup"));
}

/// A second disk, on files, is added to the running group and removed again.
fn create(step: &Context<'_>) {
    for server in step.cluster.servers().filter(|server| server.is_running()) {
        step.cluster.sh(server, "cd /var/tmp && rm -f extra.* && truncate -s 16M extra.data extra.metadata");
    }
    let areas = "--data-area /var/tmp/extra.data --metadata-area /var/tmp/extra.metadata";
    // Programs that depend on every disk of the group restart when it is removed.
    step.on_group(Impact::Restarts);
    step.for_a_while(&format!("mirror create extra --group {} {areas}", step.group), "resource delete extra");
}
