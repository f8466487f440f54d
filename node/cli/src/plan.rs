//! `tasuki plan`

use std::{
    collections::BTreeSet,
    fs::{OpenOptions, Permissions},
    io::{self, Write as _},
    os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _},
    path::{Path, PathBuf},
};

use clap::Args;
use serde_json::json;
use tasuki_app::{
    AppError, input,
    plan::{self, MatrixRow, Plan, PlanScenario},
};
use tasuki_core::{
    ids::{GroupName, ServerName},
    placement::forecast::{ClusterSnapshot, Interruption},
};
pub use tasuki_render::forecast::happens;
use tasuki_render::{forecast::time, stored_text};

use super::{
    Context,
    config::{load_change, load_for_node},
    output::{Cell, Style, table},
};
/// `tasuki plan`
#[derive(Debug, Args)]
pub struct PlanArgs {
    /// Simulate a server losing power (repeatable)
    #[arg(long, value_name = "SERVER")]
    pub server_down: Vec<String>,
    /// Simulate a server starting (repeatable)
    #[arg(long, value_name = "SERVER")]
    pub server_up: Vec<String>,
    /// Simulate putting a server on standby (repeatable)
    #[arg(long, value_name = "SERVER")]
    pub standby: Vec<String>,
    /// Simulate taking a server off standby (repeatable)
    #[arg(long, value_name = "SERVER")]
    pub resume: Vec<String>,
    /// Simulate the failure of a server's link to a network (repeatable)
    #[arg(long, value_name = "SERVER=NETWORK")]
    pub cable_cut: Vec<LinkArg>,
    /// Simulate moving a group, by default to the next allowed server (repeatable)
    #[arg(long = "move", value_name = "GROUP[=SERVER]")]
    pub moved: Vec<PlacementArg>,
    /// Simulate starting a group, by default on the best allowed server (repeatable)
    #[arg(long, value_name = "GROUP[=SERVER]")]
    pub start: Vec<PlacementArg>,
    /// Simulate stopping a group (repeatable)
    #[arg(long, value_name = "GROUP")]
    pub stop: Vec<String>,
    /// Simulate pushing a configuration, before all other events
    #[arg(long, value_name = "FILE")]
    pub apply: Option<PathBuf>,
    /// Instead, show the effect of every single server failure and path failure
    #[arg(long, conflicts_with_all = ["server_down", "server_up", "standby", "resume", "cable_cut", "moved", "start", "stop", "apply"])]
    pub matrix: bool,
    /// Start from a state file written by --save; needs no node
    #[arg(long, value_name = "FILE", conflicts_with = "save")]
    pub state: Option<PathBuf>,
    /// Save the cluster's state to a file, for --state
    #[arg(long, value_name = "FILE", conflicts_with_all = ["server_down", "server_up", "standby", "resume", "cable_cut", "moved", "start", "stop", "apply", "matrix"])]
    pub save: Option<PathBuf>,
}

/// A server's link to a network: `kiki=public`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LinkArg {
    pub server: String,
    pub network: String,
}

impl std::str::FromStr for LinkArg {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text.split_once('=') {
            Some((server, network)) if !server.is_empty() && !network.is_empty() => {
                Ok(Self { server: server.to_owned(), network: network.to_owned() })
            }
            _ => Err(format!("{text:?} is not SERVER=NETWORK")),
        }
    }
}

/// A group with an optional server: `web` or `web=lala`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlacementArg {
    pub group: String,
    pub server: Option<String>,
}

impl std::str::FromStr for PlacementArg {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (group, server) = match text.split_once('=') {
            Some((group, server)) => (group, Some(server.to_owned())),
            None => (text, None),
        };
        if group.is_empty() || server.as_ref().is_some_and(String::is_empty) {
            return Err(format!("{text:?} is not GROUP or GROUP=SERVER"));
        }
        Ok(Self { group: group.to_owned(), server })
    }
}

/// The author of a simulation that runs without a node.
const OFFLINE_AUTHOR: &str = "nobody";

pub(super) async fn perform(context: &Context, arguments: PlanArgs) -> Result<(), AppError> {
    if let Some(file) = &arguments.save {
        return save(context, file).await;
    }
    let snapshot = arguments.state.as_deref().map(read).transpose()?;
    if arguments.matrix {
        let rows = match &snapshot {
            Some(snapshot) => plan::matrix(snapshot, &BTreeSet::new()),
            None => {
                let mut rows = context.connect().await?.plan_matrix().await?;
                // Older nodes send only the sentence.
                rows.iter_mut().for_each(|row| row.no_quorum |= row.ending.starts_with("no quorum"));
                rows
            }
        };
        return context.out.show(&rows, |rows| matrix(rows, context.out.color));
    }
    let scenario = build_scenario(context, &arguments, snapshot.as_ref()).await?;
    let plan = match &snapshot {
        Some(snapshot) => plan::forecast(snapshot, &scenario, OFFLINE_AUTHOR)?,
        None => {
            let file = arguments.apply.as_deref().unwrap_or(Path::new("")).display().to_string();
            context.connect().await?.plan_forecast(scenario, file).await?
        }
    };
    context.out.show(&plan, |plan| steps(plan, context.out.color))
}

async fn build_scenario(
    context: &Context,
    arguments: &PlanArgs,
    saved: Option<&ClusterSnapshot>,
) -> Result<PlanScenario, AppError> {
    let config = match (arguments.apply.as_deref(), saved) {
        (Some(file), Some(saved)) => Some(load_change(context, file, None, saved.state.config().as_ref())?),
        (Some(file), None) => Some(load_for_node(context, file).await?),
        (None, _) => None,
    };
    let servers = |names: &[String]| names.iter().map(|name| name.as_str().into()).collect();
    let placements = |placements: &[PlacementArg]| {
        let placement = |placement: &PlacementArg| {
            (placement.group.as_str().into(), placement.server.as_deref().map(Into::into))
        };
        placements.iter().map(placement).collect::<Vec<(GroupName, Option<ServerName>)>>()
    };
    Ok(PlanScenario {
        config: config.map(|loaded| loaded.config),
        wishes: None,
        server_down: servers(&arguments.server_down),
        server_up: servers(&arguments.server_up),
        standby: servers(&arguments.standby),
        resumed: servers(&arguments.resume),
        cable_cut: arguments
            .cable_cut
            .iter()
            .map(|link| (link.server.as_str().into(), link.network.as_str().into()))
            .collect(),
        moved: placements(&arguments.moved),
        started: placements(&arguments.start),
        stopped: arguments.stop.iter().map(|name| name.as_str().into()).collect(),
    })
}

async fn save(context: &Context, file: &Path) -> Result<(), AppError> {
    let snapshot = context.connect().await?.plan_picture().await?;
    let write = || -> io::Result<()> {
        let mut open = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(file)?;
        open.set_permissions(Permissions::from_mode(0o600))?; // also for an existing file
        open.write_all(snapshot.as_bytes())
    };
    write().map_err(|error| AppError::File(format!("{}: {error}", file.display())))?;
    let bytes = snapshot.len();
    context.out.show(&json!({ "file": file, "bytes": bytes }), |_| {
        format!("{}: the state of the cluster, for `tasuki plan --state`", file.display())
    })
}

fn read(file: &Path) -> Result<ClusterSnapshot, AppError> {
    let name = file.display().to_string();
    let text = input::read_text(file, input::MAX_REGISTRY_MIB)
        .map_err(|error| AppError::File(format!("{name}: {error}")))?;
    plan::read_snapshot(&text, &name)
}

/// Renders the steps, then the downtime that clients would see.
#[must_use]
pub fn steps(plan: &Plan, color: bool) -> String {
    let mut text = String::new();
    if plan.steps.is_empty() {
        text.push_str("nothing would happen\n");
    } else {
        let rows: Vec<Vec<Cell>> = plan
            .steps
            .iter()
            .enumerate()
            .map(|(at, step)| {
                let style = match step.kind.as_str() {
                    "lost" | "gone" | "cut" | "fails" | "stand_down" | "finally" => Style::Bad,
                    "stop" | "release" | "released" | "stopped" => Style::Warn,
                    "online" | "joined" => Style::Good,
                    _ => Style::Plain,
                };
                vec![
                    (at + 1).to_string().into(),
                    format!("+{}", time(step.after_ms)).into(),
                    Cell::new(stored_text::step(&step.text), style),
                    stored_text::reason(step.reason.as_deref().unwrap_or_default()).into_owned().into(),
                ]
            })
            .collect();
        text.push_str(&table(&["STEP", "AFTER", "EVENT", "REASON"], &rows, color));
    }
    if !plan.interruptions.is_empty() {
        let rows: Vec<Vec<Cell>> = plan.interruptions.iter().map(interruption_row).collect();
        text.push('\n');
        let heading = ["GROUP", "FROM", "TO", "DOWNTIME", "STOP", "WAIT", "START", "NEVER MEASURED"];
        text.push_str(&table(&heading, &rows, color));
    }
    text.push('\n');
    if !plan.down.is_empty() {
        let names: Vec<&str> = plan.down.iter().map(GroupName::as_str).collect();
        let warning = format!("should run but would stay down: {}", names.join(", "));
        text.push_str(&Style::Bad.paint(&warning, color));
        text.push('\n');
    }
    let style = if plan.settled { Style::Plain } else { Style::Bad };
    text.push_str(&style.paint(&stored_text::ending(&plan.ending), color));
    text
}

fn interruption_row(one: &Interruption) -> Vec<Cell> {
    let server_label =
        |server: &Option<ServerName>| server.as_ref().map_or("-".to_owned(), ToString::to_string);
    let unknown: Vec<String> = one.unknown.iter().map(ToString::to_string).collect();
    vec![
        one.group.as_str().into(),
        server_label(&one.from).into(),
        server_label(&one.to).into(),
        downtime_cell(one),
        time(one.stop_ms).into(),
        time(one.wait_ms).into(),
        time(one.start_ms).into(),
        unknown.join(" ").into(),
    ]
}

/// The expected downtime; a lower bound if some steps were never measured.
fn downtime_cell(one: &Interruption) -> Cell {
    match (one.interrupts(), one.total_ms()) {
        (_, None) => Cell::new("permanent", Style::Bad),
        (false, Some(_)) => Cell::new("starts", Style::Good),
        (true, Some(ms)) if one.unknown.is_empty() => Cell::new(time(ms), Style::Warn),
        (true, Some(ms)) => Cell::new(format!("over {}", time(ms)), Style::Warn),
    }
}

/// Renders one row per simulated failure.
#[must_use]
pub fn matrix(rows: &[MatrixRow], color: bool) -> String {
    let names = |names: Vec<&str>| if names.is_empty() { "-".to_owned() } else { names.join(" ") };
    let lines: Vec<Vec<Cell>> = rows
        .iter()
        .map(|row| {
            let down = names(row.down.iter().map(GroupName::as_str).collect());
            let style = if row.down.is_empty() { Style::Good } else { Style::Bad };
            let cut_off = row.cut_off.iter().map(ServerName::as_str).collect::<Vec<_>>().join(" ");
            vec![row.loss.as_str().into(), Cell::new(down, style), cut_off.into(), happens(row).into()]
        })
        .collect();
    table(&["FAILURE", "DOWN", "ISOLATED", "EFFECT"], &lines, color)
}

// Former names.
#[doc(hidden)]
pub use self::{LinkArg as CableArg, PlacementArg as PlaceArg};
