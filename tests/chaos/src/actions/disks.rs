//! Drives slow down, hang, fail, get bad sectors, fill up, or come back without their latest content.

use std::{
    thread,
    time::{Duration, Instant},
};

use super::{ANY_SERVER, Action, Context, Kind, power::power_cycle_all, servers::rejoin};
use crate::{
    disk::{Disk, Health, Image},
    history::Impact,
    layout::{DiskUse, Layout, Service},
};

const SLOW: Duration = Duration::from_millis(200);
/// The default `disk_timeout` of a mirror, after which a drive that hangs has failed.
const DISK_TIMEOUT: Duration = Duration::from_secs(30);
/// The age of an old snapshot. A mirror detects it by blocks that were last written over 5 s ago (`docs/disks/mirror-drives.md`).
const SNAPSHOT_AGE: Duration = Duration::from_secs(7);
/// Few enough that many such steps do not wear a drive out.
const BAD_SECTORS: usize = 16;

pub const ACTIONS: &[Action] = &[
    Action::new("disk-slow", Kind::Failure, |step| degrade(step, Health::Slow(SLOW)))
        .on(ANY_SERVER)
        .only(has_drive),
    Action::new("disk-hangs", Kind::Failure, hang).on(ANY_SERVER).only(has_drive),
    Action::new("disk-fails", Kind::Failure, fail).on(ANY_SERVER).only(has_drive),
    Action::new("disk-full", Kind::Failure, fill).only(has_drive),
    Action::new("disk-bad-sectors", Kind::LossOfData, decay)
        .on(ANY_SERVER)
        .only(|layout, _| layout.mirror().is_some()),
    Action::new("disk-blank", Kind::LossOfData, blank)
        .on(ANY_SERVER)
        .only(has_drive)
        .variants(&["drive", "partition"]),
    Action::new("disk-old", Kind::LossOfData, restore_snapshot)
        .on(ANY_SERVER)
        .variants(&["one-server-off", "all-servers-off"])
        // The manual forbids an old copy of Tasuki's own store.
        .only(|layout, _| layout.disk.is_some() && layout.data_mount().is_some()),
    Action::new("replica-old", Kind::LossOfData, restore_snapshot)
        .on(ANY_SERVER)
        .variants(&["metadata", "both-areas", "both-areas-all-servers-off", "without-checkpoint"])
        .only(|layout, _| layout.mirror().is_some()),
];

fn has_drive(layout: &Layout, _: &Service) -> bool {
    layout.disk.is_some()
}

fn degrade(step: &Context<'_>, health: Health) {
    match step.cluster.layout.disk {
        Some(DiskUse::Store) if health != Health::Failed => step.on_machine(Impact::Weakened),
        Some(DiskUse::Store) => step.on_machine(Impact::Lost),
        _ => {
            step.on_machine(Impact::Weakened);
            step.on_group(Impact::Hangs);
            step.on_group(Impact::Restarts);
        }
    }
    step.machine.disks.iter().for_each(|disk| disk.medium.set_health(health));
    step.hold();
    step.machine.disks.iter().for_each(|disk| disk.medium.set_health(Health::Good));
}

fn hang(step: &Context<'_>) {
    let began = Instant::now();
    degrade(step, Health::Hung);
    if began.elapsed() >= DISK_TIMEOUT && step.cluster.layout.mirror().is_some() {
        repair(step);
    }
}

fn fail(step: &Context<'_>) {
    degrade(step, Health::Failed);
    repair(step);
}

/// Nothing may stop for that. A verification repairs what the service has not read meanwhile.
fn decay(step: &Context<'_>) {
    let Some(disk) = step.cluster.layout.mirror() else { return };
    step.on_machine(Impact::Weakened);
    step.machine.disks[0].medium.decay(BAD_SECTORS);
    step.hold();
    step.insist(&format!("tasuki mirror verify {disk} --timeout 40s"));
}

/// The steps that a drive needs after it has failed.
fn repair(step: &Context<'_>) {
    match step.cluster.layout.mirror() {
        // docs/disks/mirror.md, "Replace a failed disk".
        Some(disk) => {
            let (server, status) = (step.machine.name(), format!("tasuki mirror status {disk}"));
            step.insist(&format!(
                "{status} | grep -Eq ' {server} +(Primary|Secondary) +(UpToDate|Inconsistent|Outdated) +(Connected|Sync)' || {{
                     tasuki group status {group} | grep -Eq '^{group} +Online +{server} ' && tasuki group move {group}
                     tasuki mirror rebuild {disk} --server {server} --no-wait; false
                 }}",
                group = step.group
            ));
        }
        // A file system that has had I/O errors stays read-only until it is checked and mounted again.
        None => reboot_with(step, || ()),
    }
}

fn fill(step: &Context<'_>) {
    let mount = step.cluster.layout.data_mount().unwrap_or("/var/lib/tasuki");
    step.on_machine(Impact::Lost);
    step.on_every_group(Impact::Hangs);
    step.here(&format!(
        "mountpoint -q {mount} && cd {mount} && {{
             fallocate -l $(($(df -k --output=avail . | tail -n 1) - 64))K ballast; cat /dev/zero >>ballast; true
         }}"
    ));
    step.hold();
    // A mirrored disk takes the file along to another server.
    match step.cluster.layout.mirror() {
        Some(_) => step.insist(&format!("mountpoint -q {mount} && rm -f {mount}/ballast && sync {mount}")),
        None => step.insist(&format!("[ $(hostname) = {} ] && rm -f {mount}/ballast", step.machine.name())),
    }
}

/// With `partition`, a mirror keeps its metadata area, as it does if that is on another drive.
fn blank(step: &Context<'_>) {
    let replace = |disks: &[Disk]| {
        reboot_with(step, || {
            disks.iter().for_each(|disk| disk.medium.restore(Image::default()));
            step.hold();
        });
    };
    if step.cluster.layout.mirror().is_some() {
        return replace(&step.machine.disks[..if step.how == "drive" { 2 } else { 1 }]);
    }
    step.here("systemctl disable tasuki");
    replace(&step.machine.disks);
    step.here("sh /etc/format-drive");
    if matches!(step.cluster.layout.disk, Some(DiskUse::Store)) {
        // docs/operate/recovery.md, "A server is lost".
        rejoin(step, &format!("tasuki server replace {}", step.machine.name()));
    }
    step.here("systemctl enable --now tasuki");
}

/// The data area, or what the variant names, returns to a snapshot, as after a restore by the storage array or the hypervisor.
fn restore_snapshot(step: &Context<'_>) {
    let disks = match step.how {
        "one-server-off" | "all-servers-off" => &step.machine.disks[..1],
        "metadata" => &step.machine.disks[1..],
        _ => &step.machine.disks,
    };
    let snapshots: Vec<_> = disks.iter().map(|disk| disk.medium.snapshot()).collect();
    let restore = || disks.iter().zip(snapshots).for_each(|(disk, snapshot)| disk.medium.restore(snapshot));
    // The clients' few rows may all go to one page of the database's log.
    if let Some(mount) = step.cluster.layout.data_mount().filter(|_| step.cluster.layout.mirror().is_some()) {
        step.insist(&format!("mountpoint -q {mount} && date >{mount}/after-snapshot && sync -f {mount}"));
    }
    thread::sleep(SNAPSHOT_AGE);
    // As if the whole server were restored, which only the peer's write counter shows.
    if step.how == "without-checkpoint" {
        step.here("cd /var/lib/tasuki && rm replicas/* && mount -t tmpfs none replicas");
    }
    match step.how {
        "all-servers-off" | "both-areas-all-servers-off" => power_cycle_all(step, restore),
        _ => reboot_with(step, || {
            restore();
            step.hold();
        }),
    }
}

fn reboot_with(step: &Context<'_>, while_off: impl FnOnce()) {
    step.on_machine(Impact::Lost);
    step.cluster.power_off(step.machine);
    while_off();
    step.cluster.power_on(step.machine);
}
