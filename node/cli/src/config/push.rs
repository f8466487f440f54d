//! `tasuki config push`

use std::{
    fs::{self, OpenOptions},
    os::unix::fs::FileExt as _,
    path::Path,
};

use serde_json::json;
use tasuki_app::{
    AppError,
    config::{Push, differences},
    difference::unified,
    error::{Exit, Problem},
    impact, input,
    plan::PlanScenario,
    secrets,
};
use tasuki_config::{Code, Loaded, Origin, parse_change, to_toml};
use tasuki_core::{
    config::{ClusterConfig, ServerConfig},
    group::changes::ResourceChange,
    ids::Revision,
};
use tasuki_rpc::client::Client;

use super::{current, load, load_change, render_push, rendered_problem, show_push};
use crate::{
    Context,
    output::{problems_text, with_changed},
    wait,
};

/// The most names in an error.
const MAX_NAMES: usize = 20;

/// What a push does about resources that it would stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stops {
    /// Prompts, if there is a terminal. Without one, only the resources that the file omits may stop.
    Ask,
    Allow,
    Refuse,
}

pub(super) async fn perform(
    context: &Context,
    file: &Path,
    dry_run: bool,
    stops: Stops,
) -> Result<(), AppError> {
    let loaded = load_for_node(context, file).await?;
    let push = send(context, &loaded, file, dry_run, stops).await?;
    if dry_run { show_dry_run(context, &push, loaded.config, file).await } else { show_push(context, &push) }
}

/// Loads the file locally, so that errors point into it and relative paths resolve against its directory. For a
/// single server it is completed, as by `single init`. The faults that the node has stored are only warnings.
pub(crate) async fn load_for_node(context: &Context, file: &Path) -> Result<Loaded, AppError> {
    // A pipe can be read only once.
    if file.is_file()
        && let Ok(loaded) = load(context, file)
    {
        return Ok(loaded);
    }
    let Ok((now, _)) = async { current(&context.connect().await?).await }.await else {
        return load(context, file);
    };
    let error = match load_change(context, file, None, Some(&now)) {
        Err(error) if file.is_file() => error,
        loaded => return loaded,
    };
    let mut servers = now.servers.iter();
    let (Some((name, server)), None) = (servers.next(), servers.next()) else { return Err(error) };
    let completed = load_change(context, file, Some(name.as_str()), Some(&now));
    if is_on_loopback(server) {
        return completed;
    }
    // After `single open`, the completion must not take the server off its networks again.
    completed.ok().filter(|loaded| !loaded.config.servers.values().any(is_on_loopback)).ok_or(error)
}

fn is_on_loopback(server: &ServerConfig) -> bool {
    server.addresses.values().all(|address| *address == std::net::Ipv4Addr::LOCALHOST)
}

pub(super) async fn send(
    context: &Context,
    loaded: &Loaded,
    file: &Path,
    dry_run: bool,
    stops: Stops,
) -> Result<Push, AppError> {
    let missing_files = tasuki_config::monitor_file_warnings(&loaded.config);
    // The result of the push shows the stored faults of resources.
    let warnings = loaded.warnings.iter().filter(|one| one.code != Code::BadResource).chain(&missing_files);
    let warnings: Vec<Problem> = warnings.map(|one| rendered_problem(context, one)).collect();
    if !warnings.is_empty() {
        context.out.say(problems_text(&warnings).trim_end_matches('\n'));
        context.out.say("");
    }
    let (mut text, name) = (loaded.to_push(), file.display().to_string());
    // With thousands of groups this exceeds the usual request timeout.
    let mut client = context.connect().await?.patient().await?.checked_unless(stops != Stops::Ask);
    // The revision line makes the node refuse the file if it would undo a push that follows the check below.
    if stops == Stops::Refuse
        && let Some(now) = Origin::of(&client.config_show().await?.text)
        && Origin::of(&text).is_none_or(|own| own.lineage != now.lineage)
    {
        text = now.mark(&text);
    }
    if stops == Stops::Refuse || stops == Stops::Ask && !dry_run && context.is_interactive() {
        let asked = client.config_push(text.clone(), name.clone(), true);
        let planned = wait::with_elapsed_time(context, "validating on every server", asked).await?;
        if stops == Stops::Ask {
            client = client.checked_unless(confirm_hazards(context, &planned)?);
            confirm_stops(context, &planned)?;
        } else if context.changed() {
            refuse_interruptions(&client, &planned, &loaded.config, &name).await?;
        }
        if dry_run {
            return Ok(planned);
        }
    }
    let pushed = client.config_push(text, name, dry_run);
    let pushed = wait::with_elapsed_time(context, "validating and applying on every server", pushed).await?;
    if let Some(revision) = pushed.revision
        && let Some(origin) = origin(file).filter(|origin| origin.revision != revision)
        // A file exported from another cluster keeps its revision line.
        && let Ok(shown) = client.config_show().await
        && Origin::of(&shown.text).is_some_and(|here| here.lineage == origin.lineage)
    {
        update_revision_line(context, file, revision);
    }
    Ok(pushed)
}

/// Whether the dry run found hazards, which the operator has accepted.
fn confirm_hazards(context: &Context, planned: &Push) -> Result<bool, AppError> {
    let Some(hazards) = planned.warnings.iter().find(|one| one.code == impact::CODE) else {
        return Ok(false);
    };
    if context.confirm(&format!("{}. Push anyway?", hazards.message))? {
        return Ok(true);
    }
    Err(impact::refusal(&hazards.message))
}

fn confirm_stops(context: &Context, planned: &Push) -> Result<(), AppError> {
    let stops = affected(planned, &[ResourceChange::Stops]).join(", ");
    if stops.is_empty() || context.confirm(&format!("{stops} will stop. Push anyway?"))? {
        return Ok(());
    }
    Err(AppError::Coded {
        code: "TSK-1729".to_owned(),
        message: format!("nothing was changed: {stops} would have stopped"),
        remedy: "add it back to the file, or use --yes to confirm".to_owned(),
        exit: Exit::Usage,
    })
}

/// Refuses a push that would stop or restart a resource, or make placement stop or move a group.
async fn refuse_interruptions(
    client: &Client,
    planned: &Push,
    config: &ClusterConfig,
    file: &str,
) -> Result<(), AppError> {
    let scenario = PlanScenario { config: Some(config.clone()), ..PlanScenario::default() };
    let plan = client.plan_forecast(scenario, file.to_owned()).await?;
    let mut names = affected(planned, &[ResourceChange::Stops, ResourceChange::Restarts]);
    let running = plan.interruptions.iter().filter(|one| one.from.is_some());
    names.extend(running.map(|one| format!("group {}", one.group)));
    names.sort();
    names.dedup();
    let more = match names.len() {
        0 => return Ok(()),
        count if count > MAX_NAMES => format!(" and {} more", count - MAX_NAMES),
        _ => String::new(),
    };
    names.truncate(MAX_NAMES);
    Err(AppError::Coded {
        code: "TSK-1983".to_owned(),
        message: format!("nothing was changed: the push would interrupt {}{more}", names.join(", ")),
        remedy: format!("`tasuki plan --apply {file}` shows the effect; push without --no-stop to accept it"),
        exit: Exit::Refused,
    })
}

/// The groups and resources on which a push has one of these effects.
fn affected(planned: &Push, effects: &[ResourceChange]) -> Vec<String> {
    let found = planned.consequences.iter().filter(|one| effects.contains(&one.change));
    found
        .map(|one| match one.resource.as_str() {
            "" => format!("group {}", one.group),
            resource => format!("{resource} of group {}", one.group),
        })
        .collect()
}

async fn show_dry_run(
    context: &Context,
    push: &Push,
    new: ClusterConfig,
    file: &Path,
) -> Result<(), AppError> {
    let client = context.connect().await?;
    let (old, _) = current(&client).await?;
    // Like the node, this keeps the names of the automatic monitors.
    let new = parse_change(&to_toml(&new), "", Some(&old)).map_or(new, |loaded| loaded.config);
    let new = new.at_level(client.cluster_status().await?.level);
    let differences = differences::between(&old, &new);
    let mut value = with_changed(push, context.changed());
    value["differences"] = json!(differences);
    if context.out.json {
        let masked = |config: &ClusterConfig| to_toml(&secrets::without(config));
        value["diff"] = unified(&masked(&old), &masked(&new), "now", &file.display().to_string()).into();
    }
    context.out.show(&value, |_| {
        let lines = differences.iter().map(|one| format!("{:<8}  {}\n", one.change, one.path));
        let list = match lines.collect::<String>() {
            _ if !context.changed() => "this is the current configuration\n".to_owned(),
            none if none.is_empty() => "only comments or layout differ\n".to_owned(),
            list => list,
        };
        format!("{list}\n{}", render_push(push, context.out.color))
    })
}

fn origin(file: &Path) -> Option<Origin> {
    // A pipe has already been consumed, and has no revision line to update.
    fs::metadata(file)
        .ok()?
        .is_file()
        .then(|| Origin::of(&input::read_text(file, input::MAX_CONFIG_MIB).ok()?))?
}

/// Updates the file's revision line after a push, so that it can be edited and pushed again.
fn update_revision_line(context: &Context, file: &Path, revision: Revision) {
    let write = || {
        let text = input::read_text(file, input::MAX_CONFIG_MIB).ok()?;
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
