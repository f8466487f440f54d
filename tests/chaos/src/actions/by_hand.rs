//! Work behind Tasuki's back.

use super::{
    ANY_SERVER, Action, Context,
    Kind::{LossOfData, Operation},
    groups::start,
};
use crate::{
    bystanders::in_lasting_shell,
    history::Impact,
    layout::{Layout, Protocol, Service},
};

pub const ACTIONS: &[Action] = &[
    Action::new("restart-by-hand", Operation, restart)
        .variants(&["in-maintenance", "suspended", "unannounced"])
        .only(|_, service| service.restart_by_hand.is_some()),
    Action::new("reload-by-hand", Operation, reload)
        .at_once()
        .only(|_, service| service.reload_by_hand.is_some()),
    Action::new("unmount", Operation, unmount).at_once().only(mounts_disk),
    Action::new("hold-mount", Operation, hold_mount).variants(&["bind-mount", "shell"]).only(mounts_disk),
    Action::new("move-held-disk", Operation, move_held_disk)
        .variants(&["overlay", "socket", "sandbox"])
        .only(mounts_disk),
    // Nothing protects a disk that another step starts while it is being mounted by hand.
    Action::new("mount-by-hand", LossOfData, mount_by_hand)
        .on(ANY_SERVER)
        .only(|layout, _| layout.shared_mount().is_some()),
    Action::new("fsfreeze", Operation, fsfreeze).only(|layout, _| layout.data_mount().is_some()),
    Action::new("alter-system", Operation, alter_system)
        .at_once()
        .variants(&["work_mem=8192", "default_transaction_isolation=serializable", "statement_timeout=5000"])
        .only(|_, service| service.protocol == Protocol::Postgres),
];

fn mounts_disk(layout: &Layout, _: &Service) -> bool {
    layout.mirror().or(layout.shared_mount()).is_some()
}

fn restart(step: &Context<'_>) {
    let Some(restart) = &step.service.restart_by_hand else { return };
    step.on_group(Impact::Restarts);
    let maintenance = format!("tasuki --idempotent group maintenance {}", step.group);
    let end = match step.how {
        "in-maintenance" => {
            step.on_group(Impact::Unmanaged);
            step.admin(&format!("{maintenance} --for 10m"));
            Some(format!("{maintenance} --end"))
        }
        "suspended" => {
            step.on_every_group(Impact::Unmanaged);
            step.admin("tasuki --idempotent cluster suspend");
            Some("tasuki --idempotent cluster resume".to_owned())
        }
        _ => None,
    };
    // An administrator restarts only what runs there.
    let running = step.service.process().and_then(|text| step.machine.process(text));
    if running.is_some_and(|process| !process.is_frozen()) {
        step.here(&in_lasting_shell(restart));
    }
    if let Some(end) = end {
        step.hold();
        step.insist(&end);
    }
}

fn reload(step: &Context<'_>) {
    if let Some(reload) = &step.service.reload_by_hand {
        step.here(reload);
    }
}

/// The service keeps its open files, and finds no others.
fn unmount(step: &Context<'_>) {
    let Some(mount) = step.cluster.layout.data_mount() else { return };
    step.on_group(Impact::Restarts);
    step.on_group(Impact::Hangs);
    step.here(&format!("umount --lazy {mount}"));
}

fn hold_mount(step: &Context<'_>) {
    let Some(mount) = step.cluster.layout.data_mount() else { return };
    if step.how == "shell" {
        step.here(&format!("mountpoint -q {mount} && cd {mount} && sleep {}", step.step.seconds));
        return;
    }
    step.here(&format!("mountpoint -q {mount} && mount --bind {mount} /srv"));
    step.hold();
    step.here("! mountpoint -q /srv || umount /srv");
}

/// The kernel holds the disk for as long as the step lasts. A mirror is cut off, and a shared disk's server fenced.
fn move_held_disk(step: &Context<'_>) {
    let (Some(mount), seconds) = (step.cluster.layout.data_mount(), step.step.seconds) else { return };
    step.on_group(Impact::Restarts);
    if step.cluster.layout.shared_mount().is_some() {
        step.on_machine(Impact::Lost);
    }
    let holder = match step.how {
        "overlay" => format!(
            "mkdir -p /run/merged; mount -t overlay -o lowerdir={mount}:/run/lock none /run/merged && sleep {seconds} && umount /run/merged"
        ),
        "socket" => format!(
            "rm -f {mount}/held; python3 -c 'import socket, time; s = socket.socket(socket.AF_UNIX); s.bind(\"{mount}/held\"); time.sleep({seconds})'"
        ),
        _ => format!("unshare --map-root-user --mount sleep {seconds}"),
    };
    let relocate = format!("sleep 0.5; tasuki group move {} --no-wait", step.group);
    step.here(&format!("mountpoint -q {mount} || exit; ({relocate}) & {holder}"));
}

/// An administrator inspects a shared disk, and starts its group before unmounting it.
fn mount_by_hand(step: &Context<'_>) {
    step.on_group(Impact::Restarts);
    step.on_group(Impact::Unmanaged);
    if step.admin(&format!("tasuki group stop {} --force --timeout 40s", step.group)) {
        step.here("blockdev --flushbufs /dev/sdb2 && mount /dev/sdb2 /srv");
    }
    step.admin(&format!("tasuki group start {} --force --no-wait", step.group));
    step.hold();
    step.here("! mountpoint -q /srv || umount /srv");
    step.insist(&start(step.group));
}

/// As a backup tool does around a snapshot.
fn fsfreeze(step: &Context<'_>) {
    let Some(mount) = step.cluster.layout.data_mount() else { return };
    step.on_group(Impact::Hangs);
    step.here(&format!("mountpoint -q {mount} && touch /run/frozen && fsfreeze --freeze {mount}"));
    step.hold();
    step.here(&format!("rm /run/frozen && mountpoint -q {mount} && fsfreeze --unfreeze {mount}"));
}

/// The setting stays, on every server that runs PostgreSQL now.
fn alter_system(step: &Context<'_>) {
    let psql = format!("psql -c 'ALTER SYSTEM SET {}' -c 'SELECT pg_reload_conf()'", step.how);
    for server in step.cluster.servers().filter(|server| server.is_running()) {
        step.cluster.sh(server, &format!("timeout 10 su - postgres -c \"{psql}\""));
    }
}
