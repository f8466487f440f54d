//! `/mirrors` and `/mirror/NAME`: the replicas of mirrored disks, with resync progress and actions.

use maud::{Markup, html};
use tasuki_app::{
    AppError, Role,
    mirrors::{CopyStatus, Difference, LocalReplica, ProgressView, VolumeStatus, remedy},
};
use tasuki_core::{
    ids::{ServerName, VolumeName},
    mirror::{Colour, LinkState, Role as CopyRole},
};
use tasuki_render::mirror::{amount, bytes, verdict};

use super::{
    actions::open_on,
    language::{t, t_html, term},
    page::{Badge, Page, PageContext, Part, action_link, at, group_actions, group_link, server_link},
    requests::quoted,
};

/// The most files or ranges listed for each replica.
const MAX_LISTED: usize = 100;

pub async fn all(seen: &PageContext<'_>) -> Result<Page, AppError> {
    let volumes = seen.app.mirror_status(seen.by, None).await?;
    let content = html! {
        @if volumes.is_empty() { p { (t!("No mirrored disks are configured.")) } }
        @else {
            table.cards {
                thead { tr {
                    @for word in [t!("Disk"), t!("Group"), t!("Primary"), t!("Replicas")] { th scope="col" { (word) } }
                } }
                tbody { @for volume in &volumes {
                    tr {
                        th scope="row" { (disk_link(&volume.name)) }
                        td data-label=(t!("Group")) { (group_link(&volume.group)) }
                        td data-label=(t!("Primary")) { (owner(volume)) }
                        td data-label=(t!("Replicas")) { @for copy in &volume.copies {
                            div { (server_link(&copy.server)) " " (state_badge(copy)) }
                        } @if !volume.different.is_empty() { div { (Badge::Caution.says(t!("The replicas differ"))) } } }
                    }
                } }
            }
        }
    };
    Ok(Page::new(t!("Mirrored disks"), vec![Part { id: "mirrors", content }]))
}

fn disk_link(name: &VolumeName) -> Markup {
    html! { a href={ "/mirror/" (quoted(name.as_str())) } { (name) } }
}

pub async fn one(seen: &PageContext<'_>, name: &str) -> Result<Page, AppError> {
    let name = VolumeName::new(name);
    let volumes = seen.app.mirror_status(seen.by, Some(&name)).await?;
    let content = html! { @for volume in &volumes {
        @let open = open_on(seen, volume);
        dl {
            dt { (t!("Group")) } dd { (group_link(&volume.group)) }
            dt { (t!("Primary")) } dd { (owner(volume)) }
            dt { (t!("Size")) } dd { @if volume.size == 0 { (t!("never opened yet")) } @else { (bytes(volume.size)) } }
            @if let Some(forced) = &volume.forced {
                dt { (t!("Forced")) }
                dd { (t_html!("{time}, from the replica on {server}", time = at(forced.at), server = forced.server)) }
            }
            @if let Some(when) = volume.verified_at { dt { (t!("Verified")) } dd { (at(when)) } }
            @if !volume.different.is_empty() {
                dt { (t!("Differences")) }
                dd {
                    (Badge::Caution.says(t!("The replicas differ"))) " " (amount(&volume.different)) " (TSK-1911). "
                    (t!("Tasuki cannot know which replica is right: check the differences, then repair from the server \
                         whose data to keep."))
                    (byte_ranges(&volume.different))
                }
            }
        }
        div.sides { @for copy in &volume.copies { (replica_card(seen, volume, copy, open.as_ref())) } }
        @if seen.may_act() { (disk_actions(seen, volume, open.as_ref())) }
    } };
    Ok(Page::new(t!("Mirrored disk {name}", name), vec![Part { id: "sides", content }]))
}

fn owner(volume: &VolumeStatus) -> Markup {
    html! { @if let Some(owner) = &volume.owner { (server_link(owner)) } @else { (t!("no server")) } }
}

fn state_badge(copy: &CopyStatus) -> Markup {
    let badge = match copy.colour {
        Colour::Green => Badge::Good,
        Colour::Yellow => Badge::Going,
        Colour::Red => Badge::Bad,
        Colour::Grey => Badge::Unknown,
    };
    match &copy.here {
        Some(here) => badge.says(term(here.disk)),
        None => badge.says(t!("unknown")),
    }
}

fn replica_card(
    seen: &PageContext<'_>,
    volume: &VolumeStatus,
    copy: &CopyStatus,
    open: Option<&ServerName>,
) -> Markup {
    html! {
        article {
            h2 { (server_link(&copy.server)) }
            p.big { (state_badge(copy)) }
            dl {
                @if let Some(here) = &copy.here {
                    dt { (t!("Role")) } dd { (term(here.role)) }
                    @if here.frozen { dt { (t!("Writes")) } dd { (t!("frozen, pending a decision")) } }
                    @if !here.problem.is_empty() {
                        dt { (t!("Not open")) }
                        dd { (here.problem) @if let Some(remedy) = remedy(&here.problem) { ". " (t!("What to do: {remedy}", remedy)) } }
                    }
                } @else { dt { (t!("No answer")) } dd { (copy.silent) } }
                dt { (t!("Connection")) } dd { (term(copy.link)) }
                dt { (t!("In sync")) } dd { @if volume.good.contains(&copy.server) { (t!("yes")) } @else { (t!("no")) } }
                @if let Some(dirty) = copy.dirty { dt { (t!("Out of sync")) } dd { (bytes(dirty)) } }
                @if let Some(verified) = copy.here.as_ref().and_then(|here| here.verified.as_ref()) {
                    dt { (t!("Last verification")) } dd { (verdict(verified)) }
                }
            }
            @if let Some(progress) = &copy.progress { (progress_bar(progress, copy)) }
            @if seen.may_act() {
                @match open {
                    Some(open) if *open == copy.server || copy.here.is_none() => {},
                    Some(_) => p.acts { (resync_actions(volume, copy)) },
                    None => (force_action(seen, volume, copy)),
                }
                @if open.is_some() { (repair_action(volume, copy)) }
            }
            (details(copy))
        }
    }
}

/// A link to the confirmation page of an action on a replica.
fn replica_action_link(
    label: &str,
    volume: &VolumeStatus,
    copy: &CopyStatus,
    does: &str,
    more: Option<&str>,
) -> Markup {
    let (disk, server) = (volume.name.as_str(), copy.server.as_str());
    let fields = [("do", does), ("disk", disk), ("server", server)];
    let fields: Vec<_> = fields.into_iter().chain(more.map(|more| (more, "yes"))).collect();
    action_link(label, &t!("{name} on {server}", name = disk, server), &fields)
}

/// The actions that the primary can run on another replica in its current state.
fn resync_actions(volume: &VolumeStatus, copy: &CopyStatus) -> Markup {
    let is_good = volume.good.contains(&copy.server);
    html! {
        @match copy.link {
            LinkState::Diverged => {
                a.act href={ "/mirror/" (quoted(volume.name.as_str())) "/differences" } { (t!("Differences")) } " "
                (replica_action_link(t!("Discard changes"), volume, copy, "mirror-rebuild", Some("discard")))
            },
            LinkState::Paused => {
                (replica_action_link(t!("Resume resync"), volume, copy, "mirror-resume", None)) " "
                (replica_action_link(t!("Stop resync"), volume, copy, "mirror-stop", None))
            },
            _ if copy.progress.is_some() && is_good => (replica_action_link(t!("Stop verification"), volume, copy, "mirror-stop", None)),
            LinkState::SyncTarget => {
                (replica_action_link(t!("Pause resync"), volume, copy, "mirror-pause", None)) " "
                (replica_action_link(t!("Stop resync"), volume, copy, "mirror-stop", None))
            },
            _ if is_good => {
                (replica_action_link(t!("Verify"), volume, copy, "mirror-verify", None)) " "
                (replica_action_link(t!("Full resync"), volume, copy, "mirror-rebuild", Some("full")))
            },
            _ => {
                (replica_action_link(t!("Resync"), volume, copy, "mirror-rebuild", None)) " "
                (replica_action_link(t!("Full resync"), volume, copy, "mirror-rebuild", Some("full")))
            },
        }
    }
}

/// Offers to keep this replica's data where the replicas are known to differ.
fn repair_action(volume: &VolumeStatus, copy: &CopyStatus) -> Markup {
    let is_ready = |one: &CopyStatus| volume.good.contains(&one.server) && one.progress.is_none();
    let is_offered = !volume.different.is_empty() && volume.copies.iter().all(is_ready);
    let label = t!("Repair from {server}", server = copy.server);
    html! { @if is_offered { p.acts { (replica_action_link(&label, volume, copy, "mirror-repair", None)) } } }
}

/// Offers to force this replica if no up-to-date one is reachable. That may lose data.
fn force_action(seen: &PageContext<'_>, volume: &VolumeStatus, copy: &CopyStatus) -> Markup {
    let answers =
        |server: &ServerName| volume.copies.iter().any(|copy| copy.server == *server && copy.here.is_some());
    let is_last = copy.here.is_some() && !volume.good.is_empty() && !volume.good.iter().any(answers);
    html! {
        @if is_last && seen.by.role >= Role::Admin {
            p.acts { (replica_action_link(t!("Force this replica"), volume, copy, "mirror-force", None)) }
        }
    }
}

/// The actions on the whole disk.
fn disk_actions(seen: &PageContext<'_>, volume: &VolumeStatus, open: Option<&ServerName>) -> Markup {
    let name = volume.name.as_str();
    html! {
        @if open.is_some() {
            p.acts {
                (action_link(t!("Grow"), name, &[("do", "mirror-resize"), ("disk", name)])) " "
                a.act href={ "/mirror/" (quoted(name)) "/differences" } { (t!("Differences")) }
            }
        } @else {
            p { (t!("Resync and verification need a primary: start the disk's group.")) " "
                (group_actions(seen, &volume.group, false)) }
        }
    }
}

fn details(copy: &CopyStatus) -> Markup {
    html! {
        details {
            summary { (t!("Details")) }
            dl {
                dt { (t!("Data area")) } dd { (copy.data.display()) }
                dt { (t!("Management area")) } dd { (copy.metadata.display()) }
                @if let Some(here) = &copy.here { (local_details(here)) }
            }
        }
    }
}

fn local_details(here: &LocalReplica) -> Markup {
    let counters = &here.counters;
    html! {
        dt { (t!("Epoch")) } dd { (t!("{epoch}, generation {generation}", epoch = here.epoch.0, generation = here.generation.0)) }
        @if let Some(device) = &here.device { dt { (t!("Device")) } dd { (device.display()) } }
        @if here.role == CopyRole::Primary {
            dt { (t!("Read")) } dd { (t!("{size} in {count} reads", size = bytes(counters.read_bytes), count = counters.reads)) }
            dt { (t!("Written")) } dd { (t!("{size} in {count} writes", size = bytes(counters.written_bytes), count = counters.writes)) }
        }
        @for peer in &here.peers {
            dt { (t!("Peer {server}", server = peer.server)) }
            dd { (t!("{link}, {size} out of sync", link = term(peer.link), size = bytes(peer.dirty))) }
        }
    }
}

fn progress_bar(progress: &ProgressView, copy: &CopyStatus) -> Markup {
    html! {
        progress max=(progress.total.max(1)) value=(progress.done)
            aria-label=(t!("Progress on {server}", server = copy.server)) {}
        p {
            (t!("{done} of {total}, {rate} per second",
                done = bytes(progress.done), total = bytes(progress.total), rate = bytes(progress.rate)))
            @if let Some(left) = progress.remaining_ms { (t!(", about {seconds} s left", seconds = left / 1000)) }
        }
    }
}

/// `/mirror/NAME/differences`: the data that each replica has and another may lack.
pub async fn differences(seen: &PageContext<'_>, name: &str) -> Result<Page, AppError> {
    let name = VolumeName::new(name);
    let sides = seen.app.mirror_differences(seen.by, &name, false).await?;
    let content = html! {
        p { (t_html!("Read from the disks when this page was loaded. {disk} shows the current state of the replicas.",
            disk = disk_link(&name))) }
        @if sides.is_empty() { p { (t!("No differences between the replicas are known.")) } }
        div.sides { @for one in &sides { (difference(one)) } }
        p { (t!("Equivalent command:")) " " code { "tasuki mirror differences " (name) } }
    };
    Ok(Page {
        is_live: false,
        ..Page::new(t!("Differences on {name}", name), vec![Part { id: "differences", content }])
    })
}

fn difference(one: &Difference) -> Markup {
    html! {
        article {
            h2 { (one.server) }
            @if let Some(lacks) = &one.lacks {
                @if one.mismatch {
                    p { (t!("Differs from {server}: {amount}. Either replica may be the wrong one.",
                        server = lacks, amount = amount(&one.places))) }
                } @else {
                    p { (t!("Has {size} in {count} ranges that {server} may lack.",
                        size = bytes(one.bytes), count = one.places_in_all, server = lacks)) }
                }
            }
            @if !one.note.is_empty() { p { (one.note) } }
            @if !one.files.is_empty() {
                p { (t!("Files ({filesystem}):", filesystem = one.filesystem)) }
                ul { @for file in one.files.iter().take(MAX_LISTED) { li { (file) } } }
                @if one.files.len() > MAX_LISTED { p { (t!("and {count} more", count = one.files.len() - MAX_LISTED)) } }
            }
            @else if !one.places.is_empty() { (byte_ranges(&one.places)) }
        }
    }
}

fn byte_ranges(ranges: &[(u64, u64)]) -> Markup {
    html! {
        details {
            summary { (t!("Byte ranges")) }
            ul { @for (from, length) in ranges.iter().take(MAX_LISTED) { li { (t!("{from} to {end}", from, end = from + length)) } } }
        }
    }
}
