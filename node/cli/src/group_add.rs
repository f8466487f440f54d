//! `tasuki group add`: takes over a service that runs on this server, by a recipe.
//!
//! | file | purpose |
//! |---|---|
//! | `request.rs` | completes the command line from the recipe and the cluster |
//! | `survey.rs` | examines the service on every server |
//! | `steps.rs` | changes the cluster and stops the units |
//! | `copy.rs` | copies the data onto the new disk |
//!
//! [`tasuki_core::internal::takeover`] decides whether the takeover may begin or go on.

mod copy;
mod request;
mod steps;
mod survey;

use std::{
    fs::File,
    net::IpAddr,
    path::{Path, PathBuf},
    process::ExitCode,
};

use clap::{Command, CommandFactory as _, Parser, builder::PossibleValuesParser};
use serde::Serialize;
use tasuki_app::{AppError, error::Exit};
use tasuki_config::internal::recipes::RECIPES;
use tasuki_core::{
    ids::{GroupName, ServerName},
    internal::takeover::{DataMove, Stage},
};

use self::{request::Request, steps::Steps};
use crate::{Context, wait::interrupted};

const REFUSED: &str = "TSK-1993";
const UNFINISHED: &str = "TSK-1994";
/// Held by the command and by its copy, which may outlive it. A second takeover would empty the disk under the first.
const LOCK_FILE: &str = "/run/tasuki-group-add.lock";

/// Protect a service that runs on this server, by a recipe
///
/// The command checks every server, shows its steps and asks. It then stops and disables the service's systemd unit,
/// copies the data onto a new mirrored disk, and starts the service in a new group. It never deletes the old data, and
/// never overwrites a drive that has a signature. After an interruption, run it again.
#[derive(Debug, Parser)]
#[command(
    name = "add",
    after_help = "Example:\n  \
    tasuki group add shop --recipe mariadb --virtual-ip 10.1.0.89 --data-area /dev/sdb"
)]
pub(crate) struct AddArgs {
    /// The name of the new group
    group: String,
    /// The kind of service; nfs and postgresql-replication work only with --print
    #[arg(long, value_parser = PossibleValuesParser::new(RECIPES.iter().map(|recipe| recipe.name)))]
    recipe: String,
    /// An unused address on the clients' network
    #[arg(long, value_name = "ADDRESS")]
    virtual_ip: IpAddr,
    /// A blank drive or partition for the data, at the same path on both servers
    #[arg(long, value_name = "PATH")]
    data_area: Option<PathBuf>,
    /// A blank partition or a new file for the mirror's metadata (default: a file in Tasuki's data directory)
    #[arg(long, value_name = "PATH", requires = "data_area")]
    metadata_area: Option<PathBuf>,
    /// The directory with the service's data (default: the recipe's)
    #[arg(long, value_name = "DIR", requires = "data_area")]
    directory: Option<PathBuf>,
    /// The service's systemd unit (default: the recipe's)
    #[arg(long)]
    unit: Option<String>,
    /// The TCP port of the health check (default: the recipe's)
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
    port: Option<u16>,
    /// The servers that may take the service over, separated by commas (default: all others; a mirrored disk allows one)
    #[arg(long, value_name = "SERVERS", value_delimiter = ',')]
    standby: Vec<String>,
    /// Check every server and show the steps, but change nothing
    #[arg(long)]
    dry_run: bool,
    /// Only print the recipe's sections, unchecked, to add them to the configuration by hand
    #[arg(long, conflicts_with_all = ["dry_run", "yes"])]
    print: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
}

pub(crate) fn command() -> Command {
    AddArgs::command()
}

#[derive(Serialize)]
struct Outcome<'a> {
    group: &'a GroupName,
    /// The server that runs the service.
    server: ServerName,
    steps: Vec<String>,
    warnings: Vec<String>,
    /// Where the old data stays.
    set_aside: Option<PathBuf>,
    dry_run: bool,
}

pub(crate) async fn perform(context: &Context, arguments: AddArgs) -> Result<ExitCode, AppError> {
    let client = context.connect().await?.patient().await?;
    let request = Request::complete(context, &client, &arguments).await?;
    if arguments.print {
        let text = request.sections_by_hand();
        context.out.show(&serde_json::json!({ "text": text }), |_| text.trim_start().to_owned())?;
        return Ok(ExitCode::SUCCESS);
    }
    let lock = lock(context)?;
    let steps = Steps::plan(context, client, &request).await?;
    let takeover = &request.takeover;
    let mut outcome = Outcome {
        group: &takeover.group,
        server: takeover.server.clone(),
        steps: steps.describe(),
        warnings: steps.survey.review.warnings.clone(),
        set_aside: takeover.disk.as_ref().map(DataMove::set_aside),
        dry_run: arguments.dry_run,
    };
    if arguments.dry_run {
        context.out.show(&outcome, |it| format!("{}\nnothing was changed (dry run)", it.plan()))?;
        return Ok(ExitCode::SUCCESS);
    }
    context.out.say(&outcome.plan());
    if !arguments.yes && !context.confirm("Continue?")? {
        let message = "nothing was changed: the takeover was not confirmed";
        return Err(coded(REFUSED, message, "use --yes to confirm", Exit::Usage));
    }
    let hint = format!("run the command again to continue, with --unit {}", takeover.unit);
    tokio::select! {
        biased;
        _ = tokio::signal::ctrl_c() => {
            context.out.say(&format!("interrupted; the service may be stopped, and its data is intact; {hint}"));
            return Ok(interrupted());
        }
        done = steps.run(&lock, !arguments.yes) => done.map_err(|error| {
            let remedy = format!("the service may be stopped, and its data is intact; correct this, and {hint}");
            coded(UNFINISHED, &format!("the takeover has not finished: {}", explained(&error)), &remedy, Exit::Failed)
        })?,
    }
    outcome.server = steps.owner().await?.unwrap_or(outcome.server);
    context
        .out
        .outcome(steps.stage != Stage::Complete, &outcome, |it| it.result(request.takeover.address))?;
    Ok(ExitCode::SUCCESS)
}

impl Outcome<'_> {
    fn plan(&self) -> String {
        let steps = (1..).zip(&self.steps).map(|(number, step)| format!("{number:>2}. {step}"));
        let warnings = self.warnings.iter().map(|warning| format!("warning: {warning}"));
        steps.chain(warnings).collect::<Vec<_>>().join("\n")
    }

    fn result(&self, address: IpAddr) -> String {
        let Self { group, server, set_aside, .. } = self;
        let old_data = set_aside.as_deref().filter(|path| path.exists()).map(Path::display);
        let old_data = old_data.map(|path| format!("\nthe old data stays in {path} until you delete it"));
        format!("{group} runs on {server}; point its clients at {address}{}", old_data.unwrap_or_default())
    }
}

fn lock(context: &Context) -> Result<File, AppError> {
    if context.options.address.is_some() {
        let remedy = "run it there as root, without --address; the service's address is --virtual-ip";
        return Err(coded(
            REFUSED,
            "a takeover works only on the server that runs the service",
            remedy,
            Exit::Usage,
        ));
    }
    let file = File::create(LOCK_FILE).map_err(|error| {
        coded(REFUSED, &format!("{LOCK_FILE}: {error}"), "run the command as root", Exit::Usage)
    })?;
    file.try_lock().map_err(|_| {
        let remedy = format!("wait until it has ended; `fuser -v {LOCK_FILE}` shows it");
        coded(REFUSED, "another takeover, or its copy, is running on this server", &remedy, Exit::Refused)
    })?;
    Ok(file)
}

/// Refuses the takeover before any change.
fn refusal(objections: &[String]) -> AppError {
    let message = match objections {
        [only] => format!("nothing was changed: {only}"),
        several => format!("nothing was changed:\n- {}", several.join("\n- ")),
    };
    coded(REFUSED, &message, "correct this, and run the command again", Exit::Refused)
}

fn explained(error: &AppError) -> String {
    match error {
        AppError::Failed(why) => why.clone(),
        other => format!("{other} ({})", other.code()),
    }
}

fn coded(code: &str, message: &str, remedy: &str, exit: Exit) -> AppError {
    AppError::Coded { code: code.to_owned(), message: message.to_owned(), remedy: remedy.to_owned(), exit }
}
