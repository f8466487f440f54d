//! `clpstat`. Scripts parse its columns and words, so the output matches CLUSTERPRO's exactly and has no
//! colours.

use std::collections::BTreeMap;

use tasuki_app::{
    AppError,
    monitors::MonitorStatus,
    status::{ClusterStatus, GroupStatus, MemberKind, ModeName, ServerState, ServerStatus},
};
use tasuki_core::{
    config::{ClusterConfig, HeartbeatPath, MonitorKind},
    ids::{NetworkName, ServerName},
    membership::view::PathState,
    registry::state::{GroupState, ResourceState},
};
use tasuki_storage::json::Json;

use super::parser::CommandSpec;
use crate::Context;

const STAT: CommandSpec = CommandSpec {
    command: "clpstat",
    flags: &["-s", "-g", "-m", "-n", "-i", "--local", "--long", "--json"],
    instead: &[
        ("-p", CLUSTER_STATUS_HINT),
        ("--np", CLUSTER_STATUS_HINT),
        ("-h", "`tasuki --address SERVER cluster status` asks another server"),
        ("--cl", CONFIG_SHOW_HINT),
        ("--sv", "`tasuki server list` shows servers with their paths"),
        ("--hb", "`tasuki server list` shows servers with their paths"),
        ("--svg", "`tasuki server list` shows servers with their paths"),
        ("--grp", "`tasuki group status GROUP` shows a group"),
        ("--rsc", "`tasuki resource status NAME --format full` shows a resource"),
        ("--mon", "`tasuki monitor status MONITOR` shows a monitor"),
        ("--detail", CONFIG_SHOW_HINT),
        ("--xcl", "`tasuki cluster status` shows all available information"),
    ],
};
const CLUSTER_STATUS_HINT: &str =
    "`tasuki cluster status` says whether the cluster can lose one more server, and who would decide";
const CONFIG_SHOW_HINT: &str = "`tasuki config show` prints the settings of everything";

/// Line width.
const WIDTH: usize = 69;
/// The column in which states begin.
const STATE_COLUMN: usize = 21;
/// The same for `--long`, which does not truncate names.
const LONG_STATE_COLUMN: usize = 38;

pub(super) async fn perform(context: &Context, args: &[String]) -> Result<(), AppError> {
    let given = STAT.read(args)?;
    if let Some(arg) = given.rest.first() {
        return Err(AppError::Invalid(format!("clpstat takes no {arg:?}; use flags to select the output")));
    }
    let client = context.connect().await?;
    let mut status = client.cluster_status().await?;
    // This list includes the guards' built-in monitors.
    status.monitors = client.monitor_status(None).await?;
    // Without a quorum, states are available but comments are not.
    let config = client.config_show().await.ok();
    let config = config.and_then(|shown| ClusterConfig::from_json(shown.config_json.as_bytes()).ok());
    let snapshot = StatusSnapshot {
        status,
        config,
        column: if given.has("--long") { LONG_STATE_COLUMN } else { STATE_COLUMN },
    };
    let mut out = context.out;
    out.json |= given.has("--json");
    out.show(&snapshot.status, |_| {
        let parts: [(&str, Part); 5] = [
            ("-s", StatusSnapshot::render_status),
            ("-g", StatusSnapshot::render_groups),
            ("-m", StatusSnapshot::render_monitors),
            ("-n", StatusSnapshot::render_heartbeats),
            ("-i", StatusSnapshot::render_information),
        ];
        let asked: Vec<String> =
            parts.iter().filter(|(flag, _)| given.has(flag)).map(|(_, part)| part(&snapshot)).collect();
        if asked.is_empty() { snapshot.render_status() } else { asked.join("\n") }
    })
}

/// Prints a part of the status.
type Part = fn(&StatusSnapshot) -> String;

struct StatusSnapshot {
    status: ClusterStatus,
    config: Option<ClusterConfig>,
    column: usize,
}

/// A heartbeat under its CLUSTERPRO name, such as `lanhb1`.
struct Heartbeat {
    name: String,
    description: &'static str,
    path: NetworkName,
}

impl StatusSnapshot {
    /// `clpstat -s`
    fn render_status(&self) -> String {
        let mut lines = vec![title("CLUSTER STATUS"), format!("  Cluster : {}", self.status.cluster)];
        lines.push("  <server>".to_owned());
        let heartbeats = self.heartbeat_names();
        for server in self.servers() {
            let here = if server.name == self.status.seen_from { '*' } else { ' ' };
            let comment = self.config.as_ref().and_then(|config| config.servers.get(&server.name));
            let comment = comment.map_or("", |of| &of.comment);
            lines.push(self.heading(
                &format!("   {here}"),
                server.name.as_str(),
                self.server_label(server),
                comment,
            ));
            for heartbeat in &heartbeats {
                let state = self.heartbeat_state(server, &heartbeat.path);
                lines.push(self.row("      ", &heartbeat.name, &state.to_string(), heartbeat.description));
            }
        }
        lines.push("  <group>".to_owned());
        for group in &self.status.groups {
            let config = self.config.as_ref().and_then(|config| config.groups.get(&group.name));
            let comment = config.map_or("", |of| &of.comment);
            lines.push(self.heading("    ", group.name.as_str(), &group.state.to_string(), comment));
            lines.push(self.row(
                "      ",
                "current",
                group.server.as_ref().map_or("None", ServerName::as_str),
                "",
            ));
            for resource in &group.resources {
                let comment = config.and_then(|config| config.resources.get(&resource.name));
                let comment = comment.map_or("", |of| &of.comment);
                lines.push(self.row(
                    "      ",
                    resource.name.as_str(),
                    &resource_label(resource.state),
                    comment,
                ));
            }
        }
        lines.push("  <monitor>".to_owned());
        for monitor in &self.status.monitors {
            let config = self.config.as_ref().and_then(|config| config.monitors.get(&monitor.name));
            // A built-in monitor has no comment, so it gets CLUSTERPRO's description.
            let comment = match config.map(|of| (of.comment.as_str(), &of.kind)) {
                None => "user mode monitor",
                Some(("", MonitorKind::Mirror)) => "mirror disk monitor",
                Some(("", MonitorKind::MirrorLink)) => "mirror disk connect monitor",
                Some((comment, _)) => comment,
            };
            lines.push(self.row("    ", monitor.name.as_str(), &monitor_label(monitor), comment));
        }
        lines.push(footer());
        lines.join("\n")
    }

    /// `clpstat -g`: which group is on which server.
    fn render_groups(&self) -> String {
        let groups = &self.status.groups;
        let mut lines = self.header_lines("GROUP STATUS");
        lines.extend(groups.iter().enumerate().map(|(at, group)| format!("   GROUP{at} : {}", group.name)));
        let sign = |server: &ServerStatus, group: &GroupStatus| match group.state {
            _ if group.server.as_ref() != Some(&server.name) => '-',
            GroupState::Online => 'o',
            GroupState::Error => 'x',
            GroupState::OnlinePending | GroupState::OfflinePending => 'p',
            GroupState::Offline | GroupState::Unknown => '-',
        };
        let rows =
            |server: &ServerStatus| groups.iter().map(|group| sign(server, group)).collect::<Vec<char>>();
        lines.extend(self.grid("GROUP", groups.len(), rows));
        lines.push(footer());
        lines.join("\n")
    }

    /// `clpstat -m`: each monitor's state on each server.
    fn render_monitors(&self) -> String {
        let mut lines = self.header_lines("MONITOR RESOURCE STATUS");
        for (at, monitor) in self.status.monitors.iter().enumerate() {
            lines.push(format!("  Monitor{at} : [{} : {}]", monitor.name, monitor_label(monitor)));
            lines.push(rule());
            for (number, server) in self.servers().enumerate() {
                let found = monitor.servers.iter().find(|found| found.server == server.name);
                let state = found.map_or_else(|| "Unused".to_owned(), |found| found.state.to_string());
                lines.push(format!("    server{number} : {state}"));
            }
        }
        lines.push(footer());
        lines.join("\n")
    }

    /// `clpstat -n`: heartbeat connectivity, as far as the responding server knows it.
    fn render_heartbeats(&self) -> String {
        let heartbeats = self.heartbeat_names();
        let mut lines = self.header_lines("HEARTBEAT RESOURCE STATUS");
        lines.extend(heartbeats.iter().enumerate().map(|(at, one)| format!("   HB{at} : {}", one.name)));
        for (number, server) in self.servers().enumerate() {
            lines.push(format!("  [on server{number} : {}]", self.server_label(server)));
            lines.push(column_numbers("HB", heartbeats.len()));
            lines.push(rule());
            for (other_number, other) in self.servers().enumerate() {
                let signs =
                    heartbeats.iter().map(|heartbeat| self.link_symbol(server, other, &heartbeat.path));
                lines.push(symbol_row(other_number, &signs.collect::<Vec<char>>()));
            }
        }
        lines.push(footer());
        lines.join("\n")
    }

    /// `clpstat -i`: the configured objects.
    fn render_information(&self) -> String {
        let mut lines = vec![title("CLUSTER INFORMATION")];
        let mut object = |what: &str, name: &str, comment: Option<&str>| {
            lines.push(format!("  [{what} : {name}]"));
            lines.extend(comment.filter(|text| !text.is_empty()).map(|text| format!("    Comment : {text}")));
        };
        let config = self.config.as_ref();
        object("Cluster Name", &self.status.cluster, config.map(|config| config.settings.comment.as_str()));
        for (at, server) in self.servers().enumerate() {
            let of = config.and_then(|config| config.servers.get(&server.name));
            object(&format!("Server{at}"), server.name.as_str(), of.map(|of| of.comment.as_str()));
        }
        for (at, heartbeat) in self.heartbeat_names().iter().enumerate() {
            object(
                &format!("HB{at}"),
                &heartbeat.name,
                Some(&format!("{}, {}", heartbeat.description, heartbeat.path)),
            );
        }
        for (at, group) in self.status.groups.iter().enumerate() {
            let of = config.and_then(|config| config.groups.get(&group.name));
            object(&format!("Group{at}"), group.name.as_str(), of.map(|of| of.comment.as_str()));
        }
        for (at, monitor) in self.status.monitors.iter().enumerate() {
            let of = config.and_then(|config| config.monitors.get(&monitor.name));
            object(&format!("Monitor{at}"), monitor.name.as_str(), of.map(|of| of.comment.as_str()));
        }
        lines.push(footer());
        lines.join("\n")
    }

    /// Witnesses are left out: CLUSTERPRO does not count them as servers.
    fn servers(&self) -> impl Iterator<Item = &ServerStatus> {
        self.status.servers.iter().filter(|server| server.kind == MemberKind::Server)
    }

    fn server_label(&self, server: &ServerStatus) -> &'static str {
        match server.state {
            ServerState::Up | ServerState::Leaving if server.silent => "Unknown",
            ServerState::Up | ServerState::Leaving if self.status.mode == ModeName::Suspended => "Suspend",
            // Its node keeps running, like CLUSTERPRO's auxiliary services.
            ServerState::Up if server.standby && server.groups.is_empty() => "Offline",
            ServerState::Up | ServerState::Leaving if server.caution => "Caution",
            ServerState::Up | ServerState::Leaving => "Online",
            ServerState::NotJoined | ServerState::Down => "Offline",
            ServerState::Heard | ServerState::NotHeard | ServerState::Joined => "Unknown",
        }
    }

    /// In configuration order, which is their priority.
    fn heartbeat_names(&self) -> Vec<Heartbeat> {
        let mut of_kind: BTreeMap<&str, usize> = BTreeMap::new();
        let mut named = |kind: &'static str, about, path| {
            let number = of_kind.entry(kind).or_default();
            *number += 1;
            Heartbeat { name: format!("{kind}{number}"), description: about, path }
        };
        let Some(config) = &self.config else {
            let paths =
                self.status.servers.iter().map(|server| &server.paths).max_by_key(|paths| paths.len());
            let paths = paths.into_iter().flatten();
            return paths.map(|path| named("lanhb", "LAN Heartbeat", path.network.clone())).collect();
        };
        let heartbeats = config.settings.heartbeats.iter();
        let names = heartbeats.map(|heartbeat| match heartbeat {
            HeartbeatPath::Lan { .. } => named("lanhb", "LAN Heartbeat", heartbeat.name()),
            HeartbeatPath::Com { .. } => named("comhb", "COM Heartbeat", heartbeat.name()),
            HeartbeatPath::Disk { .. } => named("diskhb", "DISK Heartbeat", heartbeat.name()),
        });
        names.collect()
    }

    /// The state of a server's heartbeat. For the responding server, it is combined over all peers that are
    /// up.
    fn heartbeat_state(&self, server: &ServerStatus, path: &NetworkName) -> PathState {
        if server.name != self.status.seen_from {
            return state_of(server, path);
        }
        let others =
            self.servers().filter(|other| other.name != server.name && other.state == ServerState::Up);
        let states: Vec<PathState> = others.map(|other| state_of(other, path)).collect();
        let all = |wanted: PathState| !states.is_empty() && states.iter().all(|state| *state == wanted);
        if all(PathState::Normal) {
            PathState::Normal
        } else if all(PathState::Error) {
            PathState::Error
        } else if states.iter().all(|state| *state == PathState::Unknown) {
            PathState::Unknown
        } else {
            PathState::Caution
        }
    }

    /// Whether two servers hear each other; `-` unless one of them is the responding server.
    fn link_symbol(&self, one: &ServerStatus, other: &ServerStatus, path: &NetworkName) -> char {
        let here = &self.status.seen_from;
        if one.name == other.name {
            return 'o';
        }
        let peer = match (one.name == *here, other.name == *here) {
            (true, _) => other,
            (_, true) => one,
            _ => return '-',
        };
        match state_of(peer, path) {
            PathState::Normal | PathState::Caution => 'o',
            PathState::Error => 'x',
            PathState::Unused | PathState::Unknown => '-',
        }
    }

    fn header_lines(&self, text: &str) -> Vec<String> {
        let mut lines = vec![title(text), format!("  Cluster : {}", self.status.cluster)];
        lines.extend(self.servers().enumerate().map(|(number, server)| {
            let here = if server.name == self.status.seen_from { '*' } else { ' ' };
            format!("  {here}server{number} : {}", server.name)
        }));
        lines
    }

    fn grid(&self, what: &str, columns: usize, row: impl Fn(&ServerStatus) -> Vec<char>) -> Vec<String> {
        let mut lines = vec![column_numbers(what, columns), rule()];
        lines.extend(self.servers().enumerate().map(|(number, server)| symbol_row(number, &row(server))));
        lines
    }

    /// A name with dots up to the colon.
    fn heading(&self, indent: &str, name: &str, state: &str, comment: &str) -> String {
        let width = self.column - indent.len();
        let name = format!("{} ", truncate(name, width - 1));
        self.line(indent, &format!("{name:.<width$}"), state, comment)
    }

    fn row(&self, indent: &str, name: &str, state: &str, comment: &str) -> String {
        let width = self.column - indent.len();
        self.line(indent, &format!("{:<width$}", truncate(name, width - 1)), state, comment)
    }

    fn line(&self, indent: &str, name: &str, state: &str, comment: &str) -> String {
        format!("{indent}{name}: {state:<16} {comment}").trim_end().to_owned()
    }
}

fn state_of(server: &ServerStatus, path: &NetworkName) -> PathState {
    server.paths.iter().find(|one| one.network == *path).map_or(PathState::Unknown, |one| one.state)
}

fn resource_label(state: ResourceState) -> String {
    match state {
        // CLUSTERPRO has no state for a resource that runs without serving.
        ResourceState::Intermediate => ResourceState::Online.to_string(),
        state => state.to_string(),
    }
}

fn monitor_label(monitor: &MonitorStatus) -> String {
    if monitor.suspended { "Suspend".to_owned() } else { monitor.state.to_string() }
}

fn truncate(name: &str, width: usize) -> String {
    name.chars().take(width).collect()
}

/// The row of column numbers.
fn column_numbers(what: &str, columns: usize) -> String {
    let numbers: String = (0..columns).map(|number| format!("{number:>4}")).collect();
    format!("    {what:>7} {numbers}")
}

fn symbol_row(number: usize, signs: &[char]) -> String {
    let signs: String = signs.iter().map(|sign| format!("{sign:>4}")).collect();
    format!("    {:<7} {signs}", format!("server{number}"))
}

fn title(text: &str) -> String {
    let rest = WIDTH - text.len() - 4;
    let left = rest / 2 - 1;
    format!(" {}  {text}  {}", "=".repeat(left), "=".repeat(rest - left))
}

fn rule() -> String {
    format!("   {}", "-".repeat(WIDTH - 4))
}

fn footer() -> String {
    format!(" {}", "=".repeat(WIDTH))
}
