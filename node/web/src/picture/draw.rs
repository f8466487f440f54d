//! Draws a scene. Text is HTML, so that it wraps and can be read aloud, and wires are SVG. Each server carries its
//! own piece of every heartbeat bus, so the grid of servers may wrap at any width. Horizontal positions are
//! percentages, because the Content-Security-Policy forbids `style` attributes.

use maud::{Markup, html};
use tasuki_core::{
    config::{Role, TieBreak},
    ids::{GroupName, ServerName},
    internal::verdict::is_web_manager,
    membership::view::PathState,
    mirror::LinkState,
};
use tasuki_render::mirror::bytes;

use super::scene::{Disk, Group, Member, Replica, Scene};
use crate::{
    condition::Condition,
    language::{self, t},
    page::{Badge, group_link, server_link},
    requests::quoted,
};

/// Up to this many servers stand in one row on any screen, and up to [`MAX_IN_WIDE_ROW`] on a wide one.
const MAX_IN_ROW: usize = 3;
const MAX_IN_WIDE_ROW: usize = 6;
/// The most groups that are named on one server; a larger cluster names only those that stand out.
const MAX_GROUPS: usize = 5;
const MAX_ADDRESSES: usize = 2;
const MAX_DISKS: usize = 4;
/// SVG text does not wrap, so it is cut to this many characters.
const MAX_LABEL_CHARS: usize = 18;
/// The distance between two heartbeat buses, in pixels.
const BUS_PITCH: usize = 18;

const DOT: &str = "M-3 0a3 3 0 1 0 6 0a3 3 0 1 0-6 0";
const TRIANGLE: &str = "M0-5l5 8h-10z";
const CROSS: &str = "M-4-4l8 8m0-8l-8 8";
const CYLINDER: &str = "M-11-8v16a11 4 0 0 0 22 0v-16a11 4 0 0 0-22 0a11 4 0 0 0 22 0";

pub fn draw(scene: &Scene, caption: Option<&str>) -> Markup {
    let size = match scene.members.len() {
        0..=MAX_IN_ROW => "few",
        count if count <= MAX_IN_WIDE_ROW => "some",
        _ => "crowd",
    };
    let unplaced = groups_on(scene, None);
    html! {
        figure class={ "picture " (size) } {
            @if let Some(caption) = caption {
                figcaption { (caption) @if !scene.has_quorum { " " (Badge::Bad.says(t!("No quorum"))) } }
            }
            ul.members { @for (index, member) in scene.members.iter().enumerate() {
                li { (wires(scene, member, index == 0)) (server_box(scene, member)) }
            } }
            (mirrors(scene))
            @if let Some(tie_break) = &scene.tie_break { p.tie { (tie_break_note(tie_break)) } }
            @if !unplaced.is_empty() {
                div.unplaced { span { (t!("On no server")) } (chips(&unplaced, 2 * MAX_GROUPS, "/#where")) }
            }
        }
    }
}

/// A server's piece of each heartbeat bus, and its connections to them.
fn wires(scene: &Scene, member: &Member, is_labelled: bool) -> Markup {
    let count = scene.paths.len();
    let (height, y) = (BUS_PITCH * count + 12, |index: usize| BUS_PITCH * index + 16);
    let links = scene.paths.iter().enumerate();
    let links: Vec<_> =
        links.filter_map(|(index, path)| Some((index, path, *member.links.get(path)?))).collect();
    let spoken = links.iter().map(|(_, path, state)| format!("{path}: {}", link_word(*state)));
    let label = match spoken.collect::<Vec<_>>().join(", ") {
        paths if paths.is_empty() => t!("No heartbeats from {server}", server = member.name),
        paths => t!(
            "Heartbeats of {server}, as {here} sees them: {paths}",
            server = member.name,
            here = scene.seen_from,
            paths
        ),
    };
    html! {
        svg.wires height=(height) role="img" aria-label=(label) {
            @for index in 0..count { line x2="100%" y1=(y(index)) y2=(y(index)) {} }
            svg x="50%" { @for (index, _, state) in &links {
                @let (badge, mark) = match state {
                    PathState::Normal => (Badge::Good, DOT),
                    PathState::Caution => (Badge::Caution, TRIANGLE),
                    PathState::Error => (Badge::Bad, CROSS),
                    PathState::Unused | PathState::Unknown => (Badge::Unknown, DOT),
                };
                @let x = 14.0 * *index as f64 - 7.0 * (count - 1) as f64;
                g class=(badge.class()) transform={ "translate(" (x) " " (y(*index)) ")" } {
                    path.wire d={ "M0 0V" (height - y(*index)) } {}
                    path d=(mark) {}
                }
            } }
            @if is_labelled { @for (index, path) in scene.paths.iter().enumerate() {
                text x="2" y=(y(index) - 5) { (shortened(path.as_str())) }
            } }
        }
    }
}

fn link_word(state: PathState) -> String {
    match state {
        PathState::Error => t!("silent").to_owned(),
        state => language::term(state),
    }
}

fn server_box(scene: &Scene, member: &Member) -> Markup {
    let (badge, state) = &member.state;
    let role = match member.role {
        Role::Server => member.is_leader.then(|| t!("leader")),
        Role::Voter { .. } => Some(t!("witness")),
        Role::Register { .. } => Some(t!("tie-break")),
    };
    let groups = groups_on(scene, Some(&member.name));
    let most = match scene.members.len() > MAX_IN_WIDE_ROW {
        true => groups.iter().filter(|(_, group)| stands_out(group)).count().min(MAX_GROUPS),
        false => MAX_GROUPS,
    };
    let is_faulty =
        |state: &PathState| member.responds && matches!(state, PathState::Caution | PathState::Error);
    html! {
        div class={ "member " (badge.class()) @if member.changes { " changes" } @if !member.role.runs_groups() { " witness" } } {
            p.name { (server_link(&member.name)) @if let Some(role) = role { " " small { (role) } } }
            p { (badge.says(state)) }
            p.addresses { @for address in &member.addresses { span { (address) } " " } }
            @for (path, state) in member.links.iter().filter(|(_, state)| is_faulty(state)) {
                p { (Badge::Caution.says(format!("{path}: {}", link_word(*state)))) }
            }
            (chips(&groups, most, &format!("/server/{}", quoted(member.name.as_str()))))
        }
    }
}

fn stands_out(group: &Group) -> bool {
    group.change.is_some() || group.condition.needs_attention()
}

/// Those that a plan changes come first, then the worst, then the user's.
fn groups_on<'a>(scene: &'a Scene, server: Option<&ServerName>) -> Vec<(&'a GroupName, &'a Group)> {
    let mut groups: Vec<_> =
        scene.groups.iter().filter(|(_, group)| group.server.as_ref() == server).collect();
    groups.sort_by_key(|(name, group)| {
        (group.change.is_none(), group.condition, is_web_manager(name.as_str()))
    });
    groups
}

/// The first `most` groups, and a link to `all` of them.
fn chips(groups: &[(&GroupName, &Group)], most: usize, all: &str) -> Markup {
    let count = groups.len().saturating_sub(most);
    html! {
        @if !groups.is_empty() {
            ul.chips {
                @for (name, group) in groups.iter().take(most) { (chip(name, group)) }
                @if count > 0 {
                    li.more { a href=(all) {
                        @if most > 0 { (t!("and {count} more", count)) }
                        @else if count == 1 { (t!("1 group")) }
                        @else { (t!("{count} groups", count)) }
                    } }
                }
            }
        }
    }
}

fn chip(name: &GroupName, group: &Group) -> Markup {
    let badge = group.condition.badge();
    html! {
        li class={ (badge.class()) @if group.change.is_some() { " changes" } } {
            span.name { (badge.shape()) (group_link(name)) } " "
            small.spoken[group.condition == Condition::Running] { (group.condition.word()) }
            @if let Some(change) = &group.change { " " em { (change) } }
            @if !group.addresses.is_empty() {
                " " span.addresses {
                    @for address in group.addresses.iter().take(MAX_ADDRESSES) { span { (address) } " " }
                    @if group.addresses.len() > MAX_ADDRESSES { "+" (group.addresses.len() - MAX_ADDRESSES) }
                }
            }
        }
    }
}

/// The replication from one replica to another.
struct Replication<'a> {
    disk: &'a Disk,
    from: &'a Replica,
    to: &'a Replica,
    /// The disk's group runs on `from`, so writes flow from there.
    has_primary: bool,
    badge: Badge,
    state: String,
}

impl<'a> Replication<'a> {
    /// One for each secondary.
    fn all_of(scene: &Scene, disk: &'a Disk) -> Vec<Self> {
        let owner = scene.groups.get(&disk.group).and_then(|group| group.server.as_ref());
        let primary = disk.replicas.iter().find(|replica| Some(&replica.server) == owner);
        let Some(from) =
            primary.or(disk.replicas.iter().find(|replica| replica.in_sync)).or(disk.replicas.first())
        else {
            return Vec::new();
        };
        let others = disk.replicas.iter().filter(|replica| replica.server != from.server);
        others.map(|to| Self::between(scene, disk, (from, to), primary.is_some())).collect()
    }

    fn between(
        scene: &Scene,
        disk: &'a Disk,
        (from, to): (&'a Replica, &'a Replica),
        has_primary: bool,
    ) -> Self {
        let responds =
            |replica: &Replica| scene.members.iter().any(|m| m.name == replica.server && m.responds);
        let lag = to.lag_bytes.filter(|lag| *lag > 0).map(bytes);
        let (badge, state) = match (to.link, lag) {
            (Some(LinkState::Diverged), _) => (Badge::Bad, t!("split brain").to_owned()),
            (_, Some(lag)) if !responds(to) => (Badge::Bad, t!("{lag} behind", lag)),
            _ if !responds(from) || !responds(to) => (Badge::Bad, t!("not mirrored").to_owned()),
            _ if !from.in_sync && !to.in_sync => (Badge::Off, t!("never opened yet").to_owned()),
            _ if disk.differs => (Badge::Caution, t!("replicas differ").to_owned()),
            _ if from.in_sync && to.in_sync => (Badge::Good, t!("in sync").to_owned()),
            (Some(LinkState::SyncTarget), Some(lag)) => (Badge::Going, t!("resync, {lag} left", lag)),
            (_, Some(lag)) => (Badge::Caution, t!("{lag} behind", lag)),
            (_, None) => (Badge::Caution, t!("out of sync").to_owned()),
        };
        Self { disk, from, to, has_primary, badge, state }
    }
}

fn mirrors(scene: &Scene) -> Markup {
    let mut all: Vec<_> = scene.disks.iter().flat_map(|disk| Replication::all_of(scene, disk)).collect();
    all.sort_by_key(|one| (one.badge != Badge::Bad, one.badge == Badge::Good));
    html! {
        @for one in all.iter().take(MAX_DISKS) {
            @let (disk, from, to) = (&one.disk.name, &one.from.server, &one.to.server);
            a class={ "mirror " (one.badge.class()) } href={ "/mirror/" (quoted(disk.as_str())) } {
                @if scene.members.len() <= MAX_IN_WIDE_ROW { (arrow(scene, one)) }
                span.words { (one.badge.says(match one.has_primary {
                    true => t!("Disk {disk}, from {from} to {to}: {state}", disk, from, to, state = one.state),
                    false => t!("Disk {disk}, on {from} and {to}: {state}", disk, from, to, state = one.state),
                })) }
            }
        }
        @if all.len() > MAX_DISKS {
            p.tie { a href="/mirrors" { (t!("All {count} mirrored disks", count = scene.disks.len())) } }
        }
    }
}

/// Two disks under their servers, the primary filled, and the direction of the writes between them.
fn arrow(scene: &Scene, one: &Replication<'_>) -> Markup {
    let centre = |replica: &Replica| {
        let column = scene.members.iter().position(|member| member.name == replica.server).unwrap_or(0);
        (200 * column + 100) as f64 / (2 * scene.members.len()) as f64
    };
    let (from, to) = (centre(one.from), centre(one.to));
    let percent = |x: f64| format!("{x:.1}%");
    let mark = match one.badge {
        Badge::Bad => CROSS,
        _ if !one.has_primary => DOT,
        _ if from < to => "M-5-5l10 5l-10 5z",
        _ => "M5-5l-10 5l10 5z",
    };
    html! {
        svg height="52" aria-hidden="true" {
            line.wire x1=(percent(from)) x2=(percent(to)) y1="25" y2="25" {}
            svg x=(percent(from)) y="25" { path.disk.primary[one.has_primary] d=(CYLINDER) {} }
            svg x=(percent(to)) y="25" { path.disk d=(CYLINDER) {} }
            svg x=(percent(from.midpoint(to))) y="25" {
                path d=(mark) {}
                text.name y="-11" { (shortened(one.disk.name.as_str())) }
                text y="23" { (one.state) }
            }
        }
    }
}

fn tie_break_note(tie_break: &TieBreak) -> Markup {
    html! {
        @match tie_break {
            TieBreak::None => { (Badge::Caution.says(t!("No tie-break: if one server fails, the other stops too"))) },
            TieBreak::UnsafePing { .. } => { (Badge::Caution.says(t!("Tie-break by ping: split brain is possible"))) },
            TieBreak::Witness { witness } => { (t!("Tie-break: the witness {witness}", witness)) },
            TieBreak::VotingFiles => { (t!("Tie-break: the voting files")) },
            TieBreak::Fence => { (t!("Tie-break: fencing")) },
        }
    }
}

fn shortened(name: &str) -> String {
    match name.chars().count() > MAX_LABEL_CHARS {
        true => name.chars().take(MAX_LABEL_CHARS - 1).chain(['…']).collect(),
        false => name.to_owned(),
    }
}
