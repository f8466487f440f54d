//! `tasuki config check | build | show`, and the results of pushes; `history`, `diff` and `rollback` are in `versions.rs`.

mod push;

use std::path::{Path, PathBuf};

use clap::Subcommand;
use serde_json::json;
use tasuki_app::{
    AppError,
    agent_check::{fence_problems, fence_problems_without_agents, is_about_agent},
    config::{LOCAL_FAULT, Push, PushResult, problem},
    consequences::Consequence,
    error::Problem,
    impact, mount_points,
};
use tasuki_core::{
    config::{ClusterConfig, mirror_disks},
    group::changes::ResourceChange,
};
use tasuki_rpc::client::Client;
use tasuki_storage::json::Json;
use tasuki_volume::device::probe;

use self::push::Stops;
pub(super) use self::push::load_for_node;
use super::{
    Context,
    output::{Cell, NOTHING_TO_DO, Style, problems_text, table, with_changed},
    versions,
};

/// `tasuki config …`
#[derive(Debug, Subcommand)]
#[command(subcommands = [versions::history_command()])]
pub enum ConfigVerb {
    /// Validate a configuration file (offline)
    Check {
        /// The configuration file
        file: PathBuf,
        /// Do not check that the scripts exist on this machine
        #[arg(long)]
        no_scripts: bool,
    },
    /// Build a configuration file step by step in a local browser (offline)
    Build {
        /// The file, or the directory that holds it and its scripts
        #[arg(default_value = ".")]
        file: PathBuf,
        /// Local port to listen on (0: any free port)
        #[arg(long, default_value_t = 0)]
        port: u16,
    },
    /// Validate a configuration file on every server, then apply it
    Push {
        /// The configuration file
        file: PathBuf,
        /// Validate on every server, but change nothing
        #[arg(long)]
        dry_run: bool,
        /// Do not ask before stopping resources, and proceed even if this stops a group that the file keeps
        #[arg(long, visible_alias = "force")]
        yes: bool,
        /// Refuse the push if it would stop, restart or move anything that runs
        #[arg(long)]
        no_stop: bool,
    },
    /// Print the current configuration
    Show,
    /// Show the differences between two configuration revisions
    Diff {
        /// The revision of the first configuration, from `tasuki config history`
        from: u64,
        /// The revision of the second (default: the current configuration)
        to: Option<u64>,
    },
    /// Restore an earlier configuration as a new revision
    Rollback {
        /// The revision of that configuration, from `tasuki config history`
        revision: u64,
        /// Apply the rollback; without this flag, only show its effects
        #[arg(long)]
        yes: bool,
    },
}

pub(super) async fn perform(context: &Context, verb: ConfigVerb) -> Result<(), AppError> {
    match verb {
        ConfigVerb::Check { file, no_scripts } => check(context, &file, no_scripts).await,
        ConfigVerb::Build { file, port } => (context.builder)(context.out, file, port).await,
        ConfigVerb::Push { file, dry_run, yes, no_stop } => {
            let stops = match (no_stop, yes) {
                (true, _) => Stops::Refuse,
                (false, true) => Stops::Allow,
                (false, false) => Stops::Ask,
            };
            push::perform(context, &file, dry_run, stops).await
        }
        ConfigVerb::Diff { from, to } => versions::diff(context, from, to).await,
        ConfigVerb::Rollback { revision, yes } => versions::rollback(context, revision, yes).await,
        ConfigVerb::Show => {
            let shown = context.connect().await?.config_show().await?;
            let config: serde_json::Value = serde_json::from_str(&shown.config_json)
                .map_err(|error| AppError::Failed(format!("the node's answer cannot be read: {error}")))?;
            if context.out.json {
                context.out.show(&config, |_| shown.text)
            } else {
                context.out.file(&shown.text)
            }
        }
    }
}

/// Loads a configuration file as the node would, and reports each problem separately.
pub(super) fn load(context: &Context, file: &Path) -> Result<tasuki_config::Loaded, AppError> {
    tasuki_config::load(file).map_err(|errors| config_error(context, &errors))
}

/// Like [`load`] for a single server: cluster-only settings may be missing.
pub(super) fn load_single(
    context: &Context,
    file: &Path,
    server: &str,
) -> Result<tasuki_config::Loaded, AppError> {
    tasuki_config::load_alone(file, server).map_err(|errors| config_error(context, &errors))
}

/// Like [`load`] or [`load_single`], for a file that replaces `stored`.
pub(super) fn load_change(
    context: &Context,
    file: &Path,
    alone: Option<&str>,
    stored: Option<&ClusterConfig>,
) -> Result<tasuki_config::Loaded, AppError> {
    tasuki_config::load_change(file, alone, stored).map_err(|errors| config_error(context, &errors))
}

fn config_error(context: &Context, errors: &tasuki_config::ConfigErrors) -> AppError {
    AppError::Config(errors.problems().iter().map(|one| rendered_problem(context, one)).collect())
}

fn rendered_problem(context: &Context, one: &tasuki_config::Problem) -> Problem {
    Problem { rendered: one.render(context.out.color), ..problem(one) }
}

/// Returns the warnings among these problems, or fails with the errors.
pub(super) fn refuse_errors(problems: Vec<Problem>) -> Result<Vec<Problem>, AppError> {
    let (warnings, errors): (Vec<_>, Vec<_>) = problems.into_iter().partition(|problem| problem.warning);
    if errors.is_empty() { Ok(warnings) } else { Err(AppError::Config([warnings, errors].concat())) }
}

async fn check(context: &Context, file: &Path, no_scripts: bool) -> Result<(), AppError> {
    let loaded = load(context, file)?;
    let mut warnings: Vec<Problem> =
        loaded.warnings.iter().map(|one| rendered_problem(context, one)).collect();
    warnings.extend(refuse_errors(match no_scripts {
        true => fence_problems_without_agents(&loaded.config),
        false => fence_problems(&loaded.config, None).await,
    })?);
    refuse_errors(mount_points::problems(&loaded.config, None))?;
    if !no_scripts {
        let base = file.parent().unwrap_or(Path::new("."));
        if let Err(errors) = loaded.check_scripts(base) {
            context.out.say(problems_text(&warnings).trim_end_matches('\n'));
            return Err(config_error(context, &errors));
        }
        warnings.extend(
            tasuki_config::host_warnings(&loaded.config, Path::new("/dev/watchdog"))
                .iter()
                .map(|one| rendered_problem(context, one)),
        );
        let can_freeze = tasuki_system::confinement::machine_can_freeze();
        let frozen = tasuki_config::freezer_warning(&loaded.config, can_freeze);
        let unsupported = tasuki_system::confinement::machine_cannot_limit();
        let unlimited = tasuki_config::limits_warning(&loaded.config, &unsupported);
        warnings.extend(frozen.iter().chain(&unlimited).map(|one| rendered_problem(context, one)));
    }
    let config = &loaded.config;
    let chooses_backend = mirror_disks(&config.groups).any(|(.., disk)| disk.backend.is_none());
    let backend = (chooses_backend && !no_scripts).then(|| probe::describe_choice(&probe::probe()));
    let value = json!({
        "cluster": config.settings.name,
        "servers": config.servers.keys().collect::<Vec<_>>(),
        "groups": config.groups.keys().collect::<Vec<_>>(),
        "warnings": warnings,
    });
    context.out.show(&value, |_| {
        let mut text = problems_text(&warnings);
        text.extend(
            backend.map(|backend| format!("device backend of mirrored disks on this machine: {backend}\n")),
        );
        let servers = config.runners().len();
        let witnesses = match config.servers.len() - servers {
            0 => String::new(),
            1 => ", 1 witness".to_owned(),
            count => format!(", {count} witnesses"),
        };
        text.push_str(&format!(
            "{}: no errors; cluster {} with {servers} servers{witnesses} and {} groups",
            file.display(),
            config.settings.name,
            config.groups.len()
        ));
        text
    })
}

/// Pushes a file; `yes` skips the prompt before resources are stopped.
pub(super) async fn push_file(
    context: &Context,
    file: &Path,
    dry_run: bool,
    yes: bool,
) -> Result<Push, AppError> {
    push::send(
        context,
        &load_for_node(context, file).await?,
        file,
        dry_run,
        if yes { Stops::Allow } else { Stops::Ask },
    )
    .await
}

/// The current configuration, and its text.
pub(super) async fn current(client: &Client) -> Result<(ClusterConfig, String), AppError> {
    let shown = client.config_show().await?;
    let config = ClusterConfig::from_json(shown.config_json.as_bytes())
        .map_err(|error| AppError::Failed(format!("the node's answer cannot be read: {error}")))?;
    Ok((config, shown.text))
}

pub(super) fn show_push(context: &Context, push: &Push) -> Result<(), AppError> {
    context.out.show(&with_changed(push, context.changed()), |_| {
        let rendered = render_push(push, context.out.color);
        match () {
            () if context.changed() => rendered,
            // No server was asked.
            () if push.servers.is_empty() => NOTHING_TO_DO.to_owned(),
            () => format!("{rendered}\n{NOTHING_TO_DO}"),
        }
    })
}

/// Renders each server's result, and the effects of the push.
pub(super) fn render_push(push: &Push, color: bool) -> String {
    let rows: Vec<Vec<Cell>> = push
        .servers
        .iter()
        .map(|server| {
            let (label, style) = match server.result {
                PushResult::Applied => ("applied", Style::Good),
                PushResult::Checked => ("checked", Style::Good),
                PushResult::Unreachable => ("unreachable", Style::Bad),
                PushResult::NotJoined => ("not joined", Style::Dim),
                PushResult::Refused => ("refused", Style::Bad),
                PushResult::Behind => ("behind", Style::Warn),
            };
            vec![server.server.as_str().into(), Cell::new(label, style), server.detail.as_str().into()]
        })
        .collect();
    // The parser's warnings were shown when the file was loaded.
    let warnings: Vec<Problem> = push
        .warnings
        .iter()
        .filter(|one| {
            is_about_agent(one) || [impact::CODE, mount_points::CODE, LOCAL_FAULT].contains(&&*one.code)
        })
        .cloned()
        .collect();
    let mut text = problems_text(&warnings);
    text.push_str(&table(&["SERVER", "RESULT", "DETAIL"], &rows, color));
    if !push.consequences.is_empty() {
        let rows: Vec<Vec<Cell>> = push.consequences.iter().map(consequence_row).collect();
        text.push_str(&format!("\n{}", table(&["GROUP", "RESOURCE", "EFFECT"], &rows, color)));
    }
    match push.revision {
        Some(revision) => format!("{text}\nthe configuration is revision {revision}"),
        None => format!("{text}\nnothing was changed (dry run)"),
    }
}

fn consequence_row(of: &Consequence) -> Vec<Cell> {
    let style = match of.change {
        ResourceChange::Stops | ResourceChange::Restarts => Style::Warn,
        ResourceChange::Starts | ResourceChange::FromNextStart | ResourceChange::Reloads => Style::Plain,
    };
    let text = Cell::new(of.says(), style);
    vec![of.group.as_str().into(), of.resource.as_str().into(), text]
}
