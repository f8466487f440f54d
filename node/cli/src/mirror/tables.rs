//! Renders the status of mirrored disks.

use tasuki_app::mirrors::{CopyStatus, ProgressView, ReplicaIo, VolumeStatus, remedy};
use tasuki_core::mirror::{Colour, DiskState, LinkState, Role};
use tasuki_render::internal::time_zone::time_text;
use tasuki_render::mirror::{amount, outvoted_replicas, repair_advice};
pub use tasuki_render::mirror::{bytes, verdict};

use super::differences::render_ranges;
use crate::output::{Cell, Style, table};

/// Renders one row per replica.
#[must_use]
pub fn status(volumes: &[VolumeStatus], color: bool) -> String {
    if volumes.is_empty() {
        return "no mirrored disks are configured".to_owned();
    }
    let rows: Vec<Vec<Cell>> =
        volumes.iter().flat_map(|volume| volume.copies.iter().map(|copy| row(volume, copy))).collect();
    let heading = [
        "VOLUME",
        "GROUP",
        "SERVER",
        "ROLE",
        "DISK",
        "LINK",
        "COLOUR",
        "OUT OF SYNC",
        "PROGRESS",
        "LEFT",
        "NOTE",
    ];
    let mut text = table(&heading, &rows, color);
    for volume in volumes {
        let frozen = volume.copies.iter().find(|copy| copy.here.as_ref().is_some_and(|here| here.frozen));
        if let Some(copy) = frozen {
            text += &format!(
                "writes to {} are blocked on {}, which has lost a replica\n",
                volume.name, copy.server
            );
        }
        for copy in &volume.copies {
            let problem = copy.here.as_ref().map(|here| here.problem.as_str()).unwrap_or_default();
            if let Some(remedy) = remedy_for(problem, volume.name.as_str(), copy) {
                text += &format!("{} on {}: {remedy}\n", volume.name, copy.server);
            }
        }
        if let Some(copy) = diverged(volume) {
            text += &format!(
                "TSK-1805: split brain: the replicas of {} have diverged; `tasuki mirror differences {}` shows how, \
                 `tasuki mirror rebuild {} --discard {}` discards the changes on {}\n",
                volume.name, volume.name, volume.name, copy.server, copy.server
            );
        }
        if !volume.different.is_empty() {
            let (name, amount) = (&volume.name, amount(&volume.different));
            text +=
                &format!("TSK-1911: the replicas of {name} differ: {amount}. {}\n", repair_advice(volume));
        }
    }
    text
}

/// A replica that has diverged from the primary (split brain).
fn diverged(volume: &VolumeStatus) -> Option<&CopyStatus> {
    let is_open = |copy: &CopyStatus| copy.here.as_ref().is_some_and(|here| here.role == Role::Primary);
    volume.copies.iter().find(|copy| copy.link == LinkState::Diverged && !is_open(copy))
}

fn row(volume: &VolumeStatus, copy: &CopyStatus) -> Vec<Cell> {
    let (role, disk) = match &copy.here {
        Some(here) => (here.role.to_string(), Cell::new(here.disk.to_string(), style_of(here.disk))),
        None => (String::new(), Cell::new("?", Style::Warn)),
    };
    let outvoted = outvoted_replicas(volume);
    let note = match &copy.here {
        Some(here) if !here.problem.is_empty() => here.problem.clone(),
        Some(_) if volume.different.is_empty() || !outvoted.is_empty() => String::new(),
        Some(_) if volume.copies.len() > 2 => "may differ from the other replicas".to_owned(),
        Some(_) => "differs from the other replica".to_owned(),
        None => copy.silent.clone(),
    };
    vec![
        volume.name.as_str().into(),
        volume.group.as_str().into(),
        copy.server.as_str().into(),
        role.into(),
        disk,
        if copy.here.is_some() { copy.link.to_string() } else { String::new() }.into(),
        colour_cell(copy.colour),
        copy.dirty.filter(|dirty| *dirty > 0).map(bytes).unwrap_or_default().into(),
        copy.progress.as_ref().map(percent).unwrap_or_default().into(),
        copy.progress.as_ref().and_then(time_left).unwrap_or_default().into(),
        note.into(),
    ]
}

fn style_of(disk: DiskState) -> Style {
    match disk {
        DiskState::UpToDate => Style::Good,
        DiskState::Consistent | DiskState::Inconsistent => Style::Warn,
        DiskState::Diskless | DiskState::Failed | DiskState::Outdated => Style::Bad,
    }
}

fn colour_cell(colour_cell: Colour) -> Cell {
    let style = match colour_cell {
        Colour::Green => Style::Good,
        Colour::Yellow => Style::Warn,
        Colour::Red => Style::Bad,
        Colour::Grey => Style::Plain,
    };
    Cell::new(colour_cell.to_string(), style)
}

/// Renders all details of one disk.
#[must_use]
pub fn detail(volume: &VolumeStatus, color: bool) -> String {
    detail_with_io(volume, &[], color)
}

pub(super) fn detail_with_io(volume: &VolumeStatus, io: &[ReplicaIo], color: bool) -> String {
    let mut text = String::new();
    let mut line = |key: &str, value: String| {
        if !value.is_empty() {
            text += &format!("{key:<12} {value}\n");
        }
    };
    line("volume", volume.name.to_string());
    line("group", volume.group.to_string());
    line("size", if volume.size == 0 { "never opened yet".to_owned() } else { bytes(volume.size) });
    line("open on", volume.owner.as_ref().map_or_else(|| "no server".to_owned(), ToString::to_string));
    line("epoch", format!("{}, generation {} of its data", volume.epoch.0, volume.generation.0));
    let good: Vec<&str> = volume.good.iter().map(|server| server.as_str()).collect();
    line("up to date", if good.is_empty() { "none yet".to_owned() } else { good.join(", ") });
    if let Some(forced) = &volume.forced {
        let instead: Vec<&str> = forced.instead_of.iter().map(|server| server.as_str()).collect();
        line(
            "forced",
            format!(
                "from the replica on {} at {}, instead of {}",
                forced.server,
                forced.at,
                instead.join(", ")
            ),
        );
    }
    if let Some(copy) = diverged(volume) {
        line(
            "diverged",
            format!(
                "TSK-1805: split brain: the replica on {} and the primary each have data that the other lacks; see `tasuki mirror differences {}`",
                copy.server, volume.name
            ),
        );
    }
    line("verified", volume.verified_at.map(time_text).unwrap_or_default());
    if !volume.different.is_empty() {
        line(
            "differences",
            format!("TSK-1911: {}{}", amount(&volume.different), render_ranges(&volume.different)),
        );
        line("remedy", repair_advice(volume));
    }
    for copy in &volume.copies {
        text += &format!("\n{}\n", Style::Bold.paint(copy.server.as_str(), color));
        text += &copy_detail(volume.name.as_str(), copy, color);
        text.extend(io.iter().find(|io| io.server == copy.server.as_str()).map(io_detail));
    }
    text
}

fn io_detail(io: &ReplicaIo) -> String {
    let time = |what: &str, micros: Option<u64>| Some(format!("{what} {:.2} ms", micros? as f64 / 1000.0));
    let device = io.device_backend.as_ref().map(|backend| format!("device {backend}"));
    let line = |key: &str, parts: [Option<String>; 2]| {
        let value = parts.into_iter().flatten().collect::<Vec<_>>().join(", ");
        if value.is_empty() { value } else { format!("  {key:<12} {value}\n") }
    };
    line("backend", [Some(format!("disk {}", io.disk_backend)), device])
        + &line("latency", [time("disk", io.disk_latency_us), time("peer", io.peer_latency_us)])
        + &line(
            "repaired",
            [(io.repaired_blocks > 0).then(|| format!("unreadable blocks: {}", io.repaired_blocks)), None],
        )
}

/// The remedy for a replica's problem, with a command that can be pasted.
fn remedy_for(problem: &str, volume: &str, copy: &CopyStatus) -> Option<String> {
    let server = format!(" --server {}`", copy.server);
    Some(remedy(problem)?.replace(" NAME", &format!(" {volume}")).replace(" --server SERVER`", &server))
}

fn copy_detail(volume: &str, copy: &CopyStatus, color: bool) -> String {
    let mut text = String::new();
    let mut line = |key: &str, value: String| {
        if !value.is_empty() {
            text += &format!("  {key:<12} {value}\n");
        }
    };
    line("data", copy.data.display().to_string());
    line("metadata", copy.metadata.display().to_string());
    line("silent", copy.silent.clone());
    line("out of sync", copy.dirty.filter(|dirty| *dirty > 0).map(bytes).unwrap_or_default());
    line("progress", copy.progress.as_ref().map(progress_bar).unwrap_or_default());
    let Some(here) = &copy.here else { return text };
    line("role", here.role.to_string());
    line("disk", style_of(here.disk).paint(&here.disk.to_string(), color));
    line("link", format!("{} ({})", copy.link, copy.colour));
    line("problem", here.problem.clone());
    line("remedy", remedy_for(&here.problem, volume, copy).unwrap_or_default());
    line("size", if here.size == 0 { String::new() } else { bytes(here.size) });
    line("epoch", format!("{}, generation {}", here.epoch.0, here.generation.0));
    line("device", here.device.as_ref().map(|path| path.display().to_string()).unwrap_or_default());
    line("export", here.export.as_ref().map(|path| path.display().to_string()).unwrap_or_default());
    if here.role == Role::Primary {
        let counters = &here.counters;
        line(
            "writes",
            format!(
                "{} ({}), {} in flight",
                counters.writes,
                bytes(counters.written_bytes),
                bytes(counters.in_flight)
            ),
        );
        line("reads", format!("{} ({})", counters.reads, bytes(counters.read_bytes)));
        line("flushes", counters.flushes.to_string());
        line("frozen", if here.frozen { "writes wait for a lost replica".to_owned() } else { String::new() });
    }
    for peer in &here.peers {
        line("peer", format!("{}: {}, lacks {}", peer.server, peer.link, bytes(peer.dirty)));
    }
    if let Some(verified) = &here.verified {
        line("verified", verdict(verified));
    }
    text
}

fn percent(progress: &ProgressView) -> String {
    let done = u128::from(progress.done) * 100;
    format!("{} %", done.checked_div(u128::from(progress.total)).unwrap_or(100))
}

fn time_left(progress: &ProgressView) -> Option<String> {
    let seconds = progress.remaining_ms?.div_ceil(1000);
    Some(match seconds {
        0..=99 => format!("{seconds} s"),
        100..=5999 => format!("{} min", seconds.div_ceil(60)),
        _ => format!("{} h {} min", seconds / 3600, seconds % 3600 / 60),
    })
}

/// Formats progress, with a bar.
#[must_use]
pub(crate) fn progress_bar(progress_bar: &ProgressView) -> String {
    let parts = u128::from(progress_bar.done) * 20;
    let parts = usize::try_from(parts.checked_div(u128::from(progress_bar.total)).unwrap_or(20))
        .unwrap_or(20)
        .min(20);
    let bar = format!("[{}{}]", "#".repeat(parts), ".".repeat(20 - parts));
    let left = time_left(progress_bar).map(|left| format!(", {left} left")).unwrap_or_default();
    format!(
        "{bar} {}, {} of {}, {} a second{left}",
        percent(progress_bar),
        bytes(progress_bar.done),
        bytes(progress_bar.total),
        bytes(progress_bar.rate)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_times_and_bars_are_short() {
        for (number, text) in [
            (0, "0 B"),
            (1023, "1023 B"),
            (1024, "1.0 KiB"),
            (1536, "1.5 KiB"),
            (1024 * 1024 - 1, "1023.9 KiB"),
            (5 << 30, "5.0 GiB"),
            (u64::MAX, "16383.9 PiB"),
        ] {
            assert_eq!(bytes(number), text);
        }
        let half = ProgressView { total: 200, done: 100, sent: 50, rate: 10, remaining_ms: Some(10_001) };
        assert_eq!(
            progress_bar(&half),
            "[##########..........] 50 %, 100 B of 200 B, 10 B a second, 11 s left"
        );
        let none = ProgressView::default();
        assert_eq!(progress_bar(&none), "[####################] 100 %, 0 B of 0 B, 0 B a second");
        assert_eq!(
            time_left(&ProgressView { remaining_ms: Some(7_260_000), ..none }).as_deref(),
            Some("2 h 1 min")
        );
    }
}
