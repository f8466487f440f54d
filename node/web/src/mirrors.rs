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
    page::{Badge, Page, PageContext, Part, action_link, at, group_actions, group_link, server_link},
    requests::quoted,
};

/// The most files or ranges listed for each replica.
const MAX_LISTED: usize = 100;

pub async fn all(seen: &PageContext<'_>) -> Result<Page, AppError> {
    let volumes = seen.app.mirror_status(seen.by, None).await?;
    let content = html! {
        @if volumes.is_empty() { p { "No mirrored disks are configured." } }
        @else {
            table.cards {
                thead { tr {
                    @for word in ["Disk", "Group", "Primary", "Replicas"] { th scope="col" { (word) } }
                } }
                tbody { @for volume in &volumes {
                    tr {
                        th scope="row" { (disk_link(&volume.name)) }
                        td data-label="Group" { (group_link(&volume.group)) }
                        td data-label="Primary" { (owner(volume)) }
                        td data-label="Replicas" { @for copy in &volume.copies {
                            div { (server_link(&copy.server)) " " (state_badge(copy)) }
                        } @if !volume.different.is_empty() { div { (Badge::Caution.says("The replicas differ")) } } }
                    }
                } }
            }
        }
    };
    Ok(Page::new("Mirrored disks", vec![Part { id: "mirrors", content }]))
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
            dt { "Group" } dd { (group_link(&volume.group)) }
            dt { "Primary" } dd { (owner(volume)) }
            dt { "Size" } dd { @if volume.size == 0 { "never opened yet" } @else { (bytes(volume.size)) } }
            @if let Some(forced) = &volume.forced {
                dt { "Forced" }
                dd { (at(forced.at)) ", from the replica on " (forced.server) }
            }
            @if let Some(when) = volume.verified_at { dt { "Verified" } dd { (at(when)) } }
            @if !volume.different.is_empty() {
                dt { "Differences" }
                dd {
                    (Badge::Caution.says("The replicas differ")) " " (amount(&volume.different))
                    " (TSK-1911). Tasuki cannot know which replica is right: check the differences, then repair"
                    " from the server whose data to keep."
                    (byte_ranges(&volume.different))
                }
            }
        }
        div.sides { @for copy in &volume.copies { (replica_card(seen, volume, copy, open.as_ref())) } }
        @if seen.may_act() { (disk_actions(seen, volume, open.as_ref())) }
    } };
    Ok(Page::new(format!("Mirrored disk {name}"), vec![Part { id: "sides", content }]))
}

fn owner(volume: &VolumeStatus) -> Markup {
    html! { @if let Some(owner) = &volume.owner { (server_link(owner)) } @else { "no server" } }
}

fn state_badge(copy: &CopyStatus) -> Markup {
    let badge = match copy.colour {
        Colour::Green => Badge::Good,
        Colour::Yellow => Badge::Going,
        Colour::Red => Badge::Bad,
        Colour::Grey => Badge::Unknown,
    };
    match &copy.here {
        Some(here) => badge.says(here.disk),
        None => badge.says("unknown"),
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
                    dt { "Role" } dd { (here.role) }
                    @if here.frozen { dt { "Writes" } dd { "frozen, pending a decision" } }
                    @if !here.problem.is_empty() {
                        dt { "Not open" }
                        dd { (here.problem) @if let Some(remedy) = remedy(&here.problem) { ". What to do: " (remedy) } }
                    }
                } @else { dt { "No answer" } dd { (copy.silent) } }
                dt { "Connection" } dd { (copy.link) }
                dt { "In sync" } dd { @if volume.good.contains(&copy.server) { "yes" } @else { "no" } }
                @if let Some(dirty) = copy.dirty { dt { "Out of sync" } dd { (bytes(dirty)) } }
                @if let Some(verified) = copy.here.as_ref().and_then(|here| here.verified.as_ref()) {
                    dt { "Last verification" } dd { (verdict(verified)) }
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
    action_link(label, &format!("{disk} on {server}"), &fields)
}

/// The actions that the primary can run on another replica in its current state.
fn resync_actions(volume: &VolumeStatus, copy: &CopyStatus) -> Markup {
    let is_good = volume.good.contains(&copy.server);
    html! {
        @match copy.link {
            LinkState::Diverged => {
                a.act href={ "/mirror/" (quoted(volume.name.as_str())) "/differences" } { "Differences" } " "
                (replica_action_link("Discard changes", volume, copy, "mirror-rebuild", Some("discard")))
            },
            LinkState::Paused => {
                (replica_action_link("Resume resync", volume, copy, "mirror-resume", None)) " "
                (replica_action_link("Stop resync", volume, copy, "mirror-stop", None))
            },
            _ if copy.progress.is_some() && is_good => (replica_action_link("Stop verification", volume, copy, "mirror-stop", None)),
            LinkState::SyncTarget => {
                (replica_action_link("Pause resync", volume, copy, "mirror-pause", None)) " "
                (replica_action_link("Stop resync", volume, copy, "mirror-stop", None))
            },
            _ if is_good => {
                (replica_action_link("Verify", volume, copy, "mirror-verify", None)) " "
                (replica_action_link("Full resync", volume, copy, "mirror-rebuild", Some("full")))
            },
            _ => {
                (replica_action_link("Resync", volume, copy, "mirror-rebuild", None)) " "
                (replica_action_link("Full resync", volume, copy, "mirror-rebuild", Some("full")))
            },
        }
    }
}

/// Offers to keep this replica's data where the replicas are known to differ.
fn repair_action(volume: &VolumeStatus, copy: &CopyStatus) -> Markup {
    let is_ready = |one: &CopyStatus| volume.good.contains(&one.server) && one.progress.is_none();
    let is_offered = !volume.different.is_empty() && volume.copies.iter().all(is_ready);
    let label = format!("Repair from {}", copy.server);
    html! { @if is_offered { p.acts { (replica_action_link(&label, volume, copy, "mirror-repair", None)) } } }
}

/// Offers to force this replica if no up-to-date one is reachable. That may lose data.
fn force_action(seen: &PageContext<'_>, volume: &VolumeStatus, copy: &CopyStatus) -> Markup {
    let answers =
        |server: &ServerName| volume.copies.iter().any(|copy| copy.server == *server && copy.here.is_some());
    let is_last = copy.here.is_some() && !volume.good.is_empty() && !volume.good.iter().any(answers);
    html! {
        @if is_last && seen.by.role >= Role::Admin {
            p.acts { (replica_action_link("Force this replica", volume, copy, "mirror-force", None)) }
        }
    }
}

/// The actions on the whole disk.
fn disk_actions(seen: &PageContext<'_>, volume: &VolumeStatus, open: Option<&ServerName>) -> Markup {
    let name = volume.name.as_str();
    html! {
        @if open.is_some() {
            p.acts {
                (action_link("Grow", name, &[("do", "mirror-resize"), ("disk", name)])) " "
                a.act href={ "/mirror/" (quoted(name)) "/differences" } { "Differences" }
            }
        } @else {
            p { "Resync and verification need a primary: start the disk's group. "
                (group_actions(seen, &volume.group, false)) }
        }
    }
}

fn details(copy: &CopyStatus) -> Markup {
    html! {
        details {
            summary { "Details" }
            dl {
                dt { "Data area" } dd { (copy.data.display()) }
                dt { "Management area" } dd { (copy.metadata.display()) }
                @if let Some(here) = &copy.here { (local_details(here)) }
            }
        }
    }
}

fn local_details(here: &LocalReplica) -> Markup {
    let counters = &here.counters;
    html! {
        dt { "Epoch" } dd { (here.epoch.0) ", generation " (here.generation.0)  }
        @if let Some(device) = &here.device { dt { "Device" } dd { (device.display()) } }
        @if here.role == CopyRole::Primary {
            dt { "Read" } dd { (bytes(counters.read_bytes)) " in " (counters.reads) " reads" }
            dt { "Written" } dd { (bytes(counters.written_bytes)) " in " (counters.writes) " writes" }
        }
        @for peer in &here.peers {
            dt { "Peer " (peer.server) } dd { (peer.link) ", " (bytes(peer.dirty)) " out of sync" }
        }
    }
}

fn progress_bar(progress: &ProgressView, copy: &CopyStatus) -> Markup {
    html! {
        progress max=(progress.total.max(1)) value=(progress.done) aria-label={ "Progress on " (copy.server) } {}
        p {
            (bytes(progress.done)) " of " (bytes(progress.total)) ", " (bytes(progress.rate)) " per second"
            @if let Some(left) = progress.remaining_ms { ", about " (left / 1000) " s left" }
        }
    }
}

/// `/mirror/NAME/differences`: the data that each replica has and another may lack.
pub async fn differences(seen: &PageContext<'_>, name: &str) -> Result<Page, AppError> {
    let name = VolumeName::new(name);
    let sides = seen.app.mirror_differences(seen.by, &name, false).await?;
    let content = html! {
        p { "Read from the disks when this page was loaded. " (disk_link(&name)) " shows the current state of the replicas." }
        @if sides.is_empty() { p { "No differences between the replicas are known." } }
        div.sides { @for one in &sides { (difference(one)) } }
        p { "Equivalent command: " code { "tasuki mirror differences " (name) } }
    };
    Ok(Page {
        is_live: false,
        ..Page::new(format!("Differences on {name}"), vec![Part { id: "differences", content }])
    })
}

fn difference(one: &Difference) -> Markup {
    html! {
        article {
            h2 { (one.server) }
            @if let Some(lacks) = &one.lacks {
                @if one.mismatch {
                    p { "Differs from " (lacks) ": " (amount(&one.places)) ". Either replica may be the wrong one." }
                } @else {
                    p { "Has " (bytes(one.bytes)) " in " (one.places_in_all) " ranges that " (lacks) " may lack." }
                }
            }
            @if !one.note.is_empty() { p { (one.note) } }
            @if !one.files.is_empty() {
                p { "Files (" (one.filesystem) "):" }
                ul { @for file in one.files.iter().take(MAX_LISTED) { li { (file) } } }
                @if one.files.len() > MAX_LISTED { p { "and " (one.files.len() - MAX_LISTED) " more" } }
            }
            @else if !one.places.is_empty() { (byte_ranges(&one.places)) }
        }
    }
}

fn byte_ranges(ranges: &[(u64, u64)]) -> Markup {
    html! {
        details {
            summary { "Byte ranges" }
            ul { @for (from, length) in ranges.iter().take(MAX_LISTED) { li { (from) " to " (from + length) } } }
        }
    }
}
