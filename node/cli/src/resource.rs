//! `tasuki resource add | modify | delete | start | stop | restart | relocate | enable | disable | status`

use std::{
    path::{Path, PathBuf},
    process::ExitCode,
    time::Duration,
};

use clap::{Subcommand, ValueEnum};
use tasuki_app::{
    AppError, input,
    resources::{
        AffectedInstance,
        log::{OutputLine, OutputRequest},
    },
    wall_now,
};
use tasuki_core::{
    ids::{GroupName, ResourceName, ServerName},
    time::WallTime,
};
use tasuki_render::internal::time_zone::time_text;
use tasuki_render::{resources, spans::since};
use tasuki_rpc::client::{Client, Goal};
use tasuki_system::sanitise::harmless;

use super::{
    Context,
    args::{Attributes, EditOptions, RequiredAttributes, WaitOptions},
    config::show_push,
    history::Since,
    member_wait,
    output::Style,
    wait,
};

/// Polling interval of `log --follow`.
const FOLLOW_INTERVAL: Duration = Duration::from_secs(1);
/// Overlap between polls in milliseconds, to allow for clock skew.
const CLOCK_SKEW_MARGIN_MS: u64 = 2000;

/// `tasuki resource …`
#[derive(Debug, Subcommand)]
pub enum ResourceVerb {
    /// Add a resource to the configuration
    Add {
        /// Name of the resource
        name: String,
        /// Resource type; `tasuki type list` shows them
        #[arg(long = "type", value_name = "TYPE", required_unless_present = "file")]
        type_name: Option<String>,
        /// Its attributes.
        #[command(flatten)]
        attributes: Attributes,
        /// Also read keys from this TOML file (those of a [[resource]] section)
        #[arg(long, value_name = "FILE")]
        file: Option<PathBuf>,
        /// Proceed even if the forecast shows an outage, or that the request would fail
        #[arg(long)]
        force: bool,
        /// Dry-run option.
        #[command(flatten)]
        edit: EditOptions,
    },
    /// Change attributes of a resource; the others stay unchanged
    Modify {
        /// The resource
        name: String,
        /// The attributes to change.
        #[command(flatten)]
        attributes: RequiredAttributes,
        /// Proceed even if the forecast shows an outage, or that the request would fail
        #[arg(long)]
        force: bool,
        /// Dry-run option.
        #[command(flatten)]
        edit: EditOptions,
    },
    /// Stop a resource and delete it from the configuration
    Delete {
        /// The resource
        name: String,
        /// Proceed even if the forecast shows an outage, or that the request would fail
        #[arg(long)]
        force: bool,
        /// Dry-run option.
        #[command(flatten)]
        edit: EditOptions,
    },
    /// Start all stopped instances of a resource, or a non-critical member of a group
    Start {
        /// The resource
        name: String,
        /// Only the instance on this server
        #[arg(long, value_name = "SERVER")]
        on: Option<String>,
        /// Proceed even if the forecast shows an outage, or that the request would fail
        #[arg(long)]
        force: bool,
        /// How long to wait for it.
        #[command(flatten)]
        wait: WaitOptions,
    },
    /// Stop all running instances of a resource, or a non-critical member of a group
    Stop {
        /// The resource
        name: String,
        /// Only the instance on this server
        #[arg(long, value_name = "SERVER")]
        on: Option<String>,
        /// Proceed even if this stops dependent groups or resources
        #[arg(long)]
        force: bool,
        /// How long to wait for it.
        #[command(flatten)]
        wait: WaitOptions,
    },
    /// Restart a member of a group, or all running instances of a resource, with what depends on it
    Restart {
        /// The resource
        name: String,
        /// Only the instance on this server
        #[arg(long, value_name = "SERVER")]
        on: Option<String>,
        /// Proceed even if this stops dependent groups or resources that may not start again with it
        #[arg(long)]
        force: bool,
        /// How long to wait for it.
        #[command(flatten)]
        wait: WaitOptions,
    },
    /// Move one instance to another server
    Relocate {
        /// The resource
        name: String,
        /// Move the instance on this server; required if several are running
        #[arg(long, value_name = "SERVER")]
        from: Option<String>,
        /// Server to move it to (default: the next allowed one)
        #[arg(long, value_name = "SERVER")]
        to: Option<String>,
        /// Proceed even if this stops dependent groups or resources, or would not end on that server
        #[arg(long)]
        force: bool,
        /// How long to wait for it.
        #[command(flatten)]
        wait: WaitOptions,
    },
    /// Allow a disabled resource to start again
    Enable {
        /// The resource
        name: String,
    },
    /// Prevent a resource from starting; running instances keep running
    Disable {
        /// The resource
        name: String,
    },
    /// Show the output of a resource's programs from all servers, oldest first
    Log {
        /// The resource
        name: String,
        /// Only output from this server
        #[arg(long, value_name = "SERVER")]
        server: Option<String>,
        /// Maximum number of lines (default: 100; with --since, all)
        #[arg(long, short = 'n', value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
        lines: Option<u32>,
        /// Only output since WHEN: a duration before now, like 12h, or a time, like "2026-11-22 23:00" (UTC)
        #[arg(long, value_name = "WHEN", value_parser = since)]
        since: Option<Since>,
        /// Keep printing new output
        #[arg(long, short)]
        follow: bool,
    },
    /// Show where resources run, including those in groups
    #[command(visible_alias = "list")]
    Status {
        /// Only this resource
        name: Option<String>,
        /// Output format (default: `list` for one resource, `table` for all)
        #[arg(long, value_enum, value_name = "FORM")]
        format: Option<StatusFormat>,
    },
}

/// Output formats of `resource status`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum StatusFormat {
    /// One line per instance, local resources first
    Table,
    /// NAME, TYPE, TARGET and STATE of each resource
    List,
    /// All details of each instance
    Full,
}

pub(super) async fn perform(context: &Context, verb: ResourceVerb) -> Result<ExitCode, AppError> {
    let client = context.connect().await?;
    let push = match verb {
        ResourceVerb::Add { name, type_name, attributes, file, force, edit } => {
            let (of, text) = (type_name.unwrap_or_default(), read_optional_file(file.as_deref())?);
            client
                .checked_unless(force)
                .resource_add(name, of, attributes.attributes, text, edit.dry_run)
                .await?
        }
        ResourceVerb::Modify { name, attributes, force, edit } => {
            client
                .checked_unless(force)
                .resource_modify(ResourceName::new(name), attributes.attributes, edit.dry_run)
                .await?
        }
        ResourceVerb::Delete { name, force, edit } => {
            client.checked_unless(force).resource_delete(ResourceName::new(name), edit.dry_run).await?
        }
        ResourceVerb::Enable { name } => client.unchecked().resource_enable(ResourceName::new(name)).await?,
        ResourceVerb::Disable { name } => {
            client.unchecked().resource_disable(ResourceName::new(name)).await?
        }
        ResourceVerb::Start { name, on, force, wait } => {
            let (name, on) = (ResourceName::new(name), on.map(ServerName::new));
            return start(context, &client.checked_unless(force), name, on, wait).await;
        }
        ResourceVerb::Stop { name, on, force, wait } => {
            let name = ResourceName::new(name);
            let acted = client
                .checked_unless(force)
                .resource_stop(name.clone(), on.map(ServerName::new), force)
                .await?;
            return wait_and_show(context, &client, name, acted, |_| Goal::Offline, wait).await;
        }
        ResourceVerb::Restart { name, on, force, wait } => {
            let name = ResourceName::new(name);
            let acted = client
                .checked_unless(force)
                .resource_restart(name.clone(), on.map(ServerName::new), force)
                .await?;
            let goal = |acted: &AffectedInstance| Goal::Online { on: acted.from.clone(), not_on: None };
            return wait_and_show(context, &client, name, acted, goal, wait).await;
        }
        ResourceVerb::Relocate { name, from, to, force, wait } => {
            let (name, from, to) =
                (ResourceName::new(name), from.map(ServerName::new), to.map(ServerName::new));
            let acted =
                client.checked_unless(force).resource_relocate(name.clone(), from, to.clone(), force).await?;
            let goal = |acted: &AffectedInstance| Goal::Online { on: to.clone(), not_on: acted.from.clone() };
            return wait_and_show(context, &client, name, acted, goal, wait).await;
        }
        ResourceVerb::Log { name, server, lines, since, follow } => {
            let asked = OutputRequest {
                name: ResourceName::new(name),
                server: server.map(ServerName::new),
                lines: match lines {
                    Some(lines) => usize::try_from(lines).ok(),
                    None => since.as_ref().map(|_| usize::MAX),
                },
                since: since.map_or(WallTime(0), |since| since.begins(wall_now())),
                here: false,
            };
            log(context, &client, asked, follow).await?;
            return Ok(ExitCode::SUCCESS);
        }
        ResourceVerb::Status { name, format } => {
            status(context, &client, name.map(ResourceName::new), format).await?;
            return Ok(ExitCode::SUCCESS);
        }
    };
    show_push(context, &push)?;
    Ok(ExitCode::SUCCESS)
}

/// Reads the file of `--file`; empty without one.
pub(super) fn read_optional_file(file: Option<&Path>) -> Result<String, AppError> {
    let Some(file) = file else { return Ok(String::new()) };
    input::read_text(file, input::MAX_CONFIG_MIB)
        .map_err(|error| AppError::File(format!("{}: {error}", file.display())))
}

async fn start(
    context: &Context,
    client: &Client,
    name: ResourceName,
    on: Option<ServerName>,
    waiting: WaitOptions,
) -> Result<ExitCode, AppError> {
    let mut acted = client.resource_start(name.clone(), on.clone()).await?;
    for later in &acted {
        if let Some(server) = &later.waits_for {
            context.out.say(&format!("{} starts when {server} is up", later.unit));
        }
    }
    if !waiting.no_wait {
        acted.retain(|acted| acted.waits_for.is_none());
    }
    let goal = |_: &AffectedInstance| Goal::Online { on: on.clone(), not_on: None };
    wait_and_show(context, client, name, acted, goal, waiting).await
}

/// Waits for each instance, then shows the resource.
async fn wait_and_show(
    context: &Context,
    client: &Client,
    name: ResourceName,
    acted: Vec<AffectedInstance>,
    goal: impl Fn(&AffectedInstance) -> Goal,
    waiting: WaitOptions,
) -> Result<ExitCode, AppError> {
    let goals: Vec<(GroupName, Goal)> = acted.iter().map(|acted| (acted.unit.clone(), goal(acted))).collect();
    if waiting.no_wait {
        member_wait::ensure_reached(context, client, &name, &goals).await?;
        context.show_outcome(&acted, |acted| {
            let line =
                |acted: &AffectedInstance| format!("{}: accepted (revision {})", acted.unit, acted.revision);
            acted.iter().map(line).collect::<Vec<_>>().join("\n")
        })?;
        return Ok(ExitCode::SUCCESS);
    }
    let hint = format!("`tasuki resource status {name}` shows it");
    if !member_wait::wait_for_resource(context, client, &name, &goals, waiting.timeout, &hint).await? {
        return Ok(wait::interrupted());
    }
    context.show_outcome(&client.resource_status(Some(name)).await?, |views| resources::table(views))?;
    Ok(ExitCode::SUCCESS)
}

async fn log(
    context: &Context,
    client: &Client,
    mut asked: OutputRequest,
    follow: bool,
) -> Result<(), AppError> {
    let ask = |asked: &OutputRequest| {
        let OutputRequest { name, server, lines, since, here } = asked.clone();
        client.resource_log(name, server, lines, since, here)
    };
    let printed = ask(&asked).await?;
    for note in &printed.notes {
        context.out.say(note);
    }
    if !follow {
        if printed.lines.is_empty() {
            context.out.say(&format!("{} has no recorded output", asked.name));
        }
        return match context.out.json || !printed.lines.is_empty() {
            true => context.out.show(&printed, |printed| {
                let lines: Vec<String> =
                    printed.lines.iter().map(|line| render_log_line(context, line)).collect();
                lines.join("\n")
            }),
            false => Ok(()),
        };
    }
    let mut lines = printed.lines;
    let mut seen: Vec<OutputLine> = Vec::new();
    loop {
        for line in lines.iter().filter(|line| !seen.contains(line)) {
            context.out.line(line, |line| render_log_line(context, line))?;
        }
        if let Some(last) = lines.last() {
            // Overlap the polls, to catch lines with the same timestamp or from a server whose clock is
            // slightly behind.
            asked.since = WallTime(last.at.0.saturating_sub(CLOCK_SKEW_MARGIN_MS));
            seen = lines;
        }
        asked.lines = Some(usize::MAX);
        tokio::time::sleep(FOLLOW_INTERVAL).await;
        lines = ask(&asked).await?.lines;
    }
}

/// Renders a log line, with the program's own escape sequences neutralised.
fn render_log_line(context: &Context, line: &OutputLine) -> String {
    let text = harmless(line.text.trim_end_matches('\r'), false);
    let prefix = format!("{}  {}", time_text(line.at), line.server);
    format!("{}  {text}", Style::Dim.paint(&prefix, context.out.color))
}

async fn status(
    context: &Context,
    client: &Client,
    name: Option<ResourceName>,
    form: Option<StatusFormat>,
) -> Result<(), AppError> {
    let form = form.unwrap_or(if name.is_some() { StatusFormat::List } else { StatusFormat::Table });
    context.out.show(&client.resource_status(name).await?, |views| match form {
        StatusFormat::Table => resources::table(views),
        StatusFormat::List => resources::list(views),
        StatusFormat::Full => resources::full(views),
    })
}
