//! `tasuki config check | build | push | show`; `diff` and `rollback` are in `versions.rs`.

use std::{
    fs::{self, OpenOptions},
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
};

use clap::Subcommand;
use serde_json::json;
use tasuki_app::{
    AppError,
    agent_check::{fence_problems, fence_problems_without_agents, is_about_agent},
    config::{Push, PushResult, problem},
    consequences::Consequence,
    error::{Exit, Problem},
};
use tasuki_config::Origin;
use tasuki_core::{group::changes::ResourceChange, ids::Revision};

use super::{
    Context,
    output::{Cell, Style, problems_text, table},
    versions, wait,
};

/// `tasuki config …`
#[derive(Debug, Subcommand)]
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
        /// Do not ask before stopping resources (the prompt appears only on a terminal)
        #[arg(long)]
        yes: bool,
    },
    /// Print the current configuration
    Show,
    /// Show the differences between two configuration revisions
    Diff {
        /// Any revision at which the first configuration was current
        from: u64,
        /// The same for the second (default: the current configuration)
        to: Option<u64>,
    },
    /// Restore an earlier configuration as a new revision
    Rollback {
        /// Any revision at which that configuration was current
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
        ConfigVerb::Push { file, dry_run, yes } => push(context, &file, dry_run, yes).await,
        ConfigVerb::Diff { from, to } => versions::diff(context, from, to).await,
        ConfigVerb::Rollback { revision, yes } => versions::rollback(context, revision, yes).await,
        ConfigVerb::Show => {
            let shown = context.connect().await?.config_show().await?;
            let config: serde_json::Value = serde_json::from_str(&shown.config_json)
                .map_err(|error| AppError::Failed(format!("the node's answer cannot be read: {error}")))?;
            context.out.show(&config, |_| shown.text)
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
    let value = json!({
        "cluster": config.settings.name,
        "servers": config.servers.keys().collect::<Vec<_>>(),
        "groups": config.groups.keys().collect::<Vec<_>>(),
        "warnings": warnings,
    });
    context.out.show(&value, |_| {
        let mut text = problems_text(&warnings);
        text.push_str(&format!(
            "{}: no errors; cluster {} with {} servers and {} groups",
            file.display(),
            config.settings.name,
            config.servers.len(),
            config.groups.len()
        ));
        text
    })
}

async fn push(context: &Context, file: &Path, dry_run: bool, yes: bool) -> Result<(), AppError> {
    show_push(context, &push_file(context, file, dry_run, yes).await?)
}

/// Pushes a file; `yes` skips the prompt before resources are stopped.
pub(super) async fn push_file(
    context: &Context,
    file: &Path,
    dry_run: bool,
    yes: bool,
) -> Result<Push, AppError> {
    // Load it locally first, so that errors point into the file and relative paths resolve against its
    // directory.
    let loaded = load(context, file)?;
    let missing_files = tasuki_config::monitor_file_warnings(&loaded.config);
    let warnings = loaded.warnings.iter().chain(&missing_files);
    let warnings: Vec<Problem> = warnings.map(|one| rendered_problem(context, one)).collect();
    if !warnings.is_empty() {
        context.out.say(problems_text(&warnings).trim_end_matches('\n'));
        context.out.say("");
    }
    let (text, name) = (loaded.to_push(), file.display().to_string());
    // With thousands of groups this exceeds the usual request timeout.
    let client = context.connect().await?.patient().await?;
    if !dry_run && !yes && context.is_interactive() {
        let asked = client.config_push(text.clone(), name.clone(), true);
        let planned = wait::with_elapsed_time(context, "validating on every server", asked).await?;
        let stops = list_stopped(&planned);
        if !stops.is_empty() && !context.confirm(&format!("{stops} will stop. Push anyway?"))? {
            return Err(AppError::Coded {
                code: "TSK-1729".to_owned(),
                message: format!("nothing was changed: {stops} would have stopped"),
                remedy: "add it back to the file, or use --yes to confirm".to_owned(),
                exit: Exit::Usage,
            });
        }
    }
    let pushed = client.config_push(text, name, dry_run);
    let pushed = wait::with_elapsed_time(context, "validating and applying on every server", pushed).await?;
    if let Some(revision) = pushed.revision
        && let Some(origin) = origin(file)
        // A file exported from another cluster keeps its revision line.
        && let Ok(shown) = client.config_show().await
        && Origin::of(&shown.text).is_some_and(|here| here.lineage == origin.lineage)
    {
        update_revision_line(context, file, revision);
    }
    Ok(pushed)
}

/// Lists the groups and resources that a push would stop.
fn list_stopped(planned: &Push) -> String {
    let stops = planned.consequences.iter().filter(|one| one.change == ResourceChange::Stops);
    let names: Vec<String> = stops
        .map(|one| match one.resource.as_str() {
            "" => format!("group {}", one.group),
            resource => format!("{resource} of group {}", one.group),
        })
        .collect();
    names.join(", ")
}

fn origin(file: &Path) -> Option<Origin> {
    // A pipe has already been consumed, and has no revision line to update.
    fs::metadata(file).ok()?.is_file().then(|| Origin::of(&fs::read_to_string(file).ok()?))?
}

/// Updates the file's revision line after a push, so that it can be edited and pushed again.
fn update_revision_line(context: &Context, file: &Path, revision: Revision) {
    let write = || {
        let text = fs::read_to_string(file).ok()?;
        let (span, origin) = (Origin::place(&text)?, Origin::of(&text)?);
        let line = Origin { revision, ..origin }.line();
        let open = || OpenOptions::new().write(true).open(file);
        let same = span.len() == line.len();
        same.then(|| open()?.write_all_at(line.as_bytes(), u64::try_from(span.start).unwrap_or(u64::MAX)))?
            .ok()
    };
    if write().is_none() {
        context.out.say(&format!(
            "{} is the configuration of revision {revision}: write that number into its line `# Revision …`, or the \
             next push of it is refused",
            file.display()
        ));
    }
}

pub(super) fn show_push(context: &Context, push: &Push) -> Result<(), AppError> {
    context.out.show(push, |push| render_push(push, context.out.color))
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
    let warnings: Vec<Problem> = push.warnings.iter().filter(|one| is_about_agent(one)).cloned().collect();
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
