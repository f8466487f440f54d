//! `tasuki cluster recover`: shows the effects of a forced recovery, has the operator confirm that the lost
//! servers are off, and performs it.

use std::{collections::BTreeSet, fs::DirBuilder, os::unix::fs::DirBuilderExt as _, path::PathBuf};

use clap::{Args, value_parser};
use serde::Serialize;
use tasuki_app::{
    AppError,
    local::{
        backups::Backup,
        recover::{
            DatabasePlan, DiskPlan, GroupPlan, Lock, Outcome, Plan, RecoverError, RecoveryResult, finish,
            inspect_backup, inspect_survivor, unfinished,
        },
    },
};
use tasuki_core::{
    ids::{Epoch, ServerName, VolumeName},
    registry::{
        Author,
        forced_recovery::{ReplicaFitness, floor},
    },
};

use super::{
    Context,
    output::{Cell, Style, table},
};

/// `tasuki cluster recover`
#[derive(Debug, Args)]
pub struct RecoverArgs {
    /// Only show the effects
    #[arg(long)]
    dry_run: bool,
    /// Confirm that these servers (all lost ones) are powered off, and stay off until their data directories
    /// are erased
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    lost_are_off: Vec<String>,
    /// Use the local replica of this mirrored disk, even if it lacks writes
    #[arg(long, value_name = "DISK", value_delimiter = ',')]
    accept_loss: Vec<String>,
    /// Continue epochs and fencing tokens above this number; needed only if this or an earlier clock was wrong
    #[arg(long, value_name = "NUMBER", value_parser = value_parser!(u64).range(..=floor::HIGHEST.0))]
    epochs_above: Option<u64>,
    #[command(flatten)]
    source: Source,
}

/// Options for recovering from a backup.
#[derive(Debug, Args)]
struct Source {
    /// Start from this registry backup, if the local registry is lost too
    #[arg(long, value_name = "BACKUP")]
    from: Option<PathBuf>,
    /// This server's name in the backup, if the data directory no longer records it
    #[arg(long, value_name = "NAME", requires = "from")]
    server: Option<String>,
}

#[derive(Serialize)]
struct WholePlan {
    #[serde(flatten)]
    cluster: Plan,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    databases: Vec<DatabasePlan>,
}

/// The result of a recovery, with its plan.
#[derive(Serialize)]
struct RecoveryReport<'a> {
    plan: Option<&'a WholePlan>,
    #[serde(flatten)]
    recovered: &'a RecoveryResult,
}

pub(super) async fn perform(context: &Context, arguments: RecoverArgs) -> Result<(), AppError> {
    let data = &context.options.data;
    let Source { from, server } = arguments.source;
    let backup = from.as_deref().map(Backup::open).transpose()?;
    if backup.is_some() {
        let made = DirBuilder::new().recursive(true).mode(0o700).create(data);
        made.map_err(|error| AppError::File(format!("{}: {error}", data.display())))?;
    }
    if !data.exists() {
        return Err(AppError::File(format!("there is no data directory {}", data.display())));
    }
    let _nobody_starts_it = Lock::take(data)?;
    if let Some(pending) = unfinished(data)? {
        if arguments.dry_run {
            return Err(RecoverError::Unfinished(data.clone()).into());
        }
        context.out.say("Resuming an interrupted recovery.");
        return show_result(context, None, &finish(data, &pending)?);
    }
    let accepted_losses: BTreeSet<VolumeName> =
        arguments.accept_loss.iter().map(|name| name.trim().into()).collect();
    let mut found = match backup {
        Some(backup) => inspect_backup(data, backup, server.map(ServerName::new)).await?,
        None => inspect_survivor(data).await?,
    };
    if let Some(bound) = arguments.epochs_above {
        found = found.epochs_above(Epoch(bound));
    }
    let whole = WholePlan { cluster: found.plan(&accepted_losses)?, databases: found.databases() };
    let render = |WholePlan { cluster, databases }: &WholePlan| {
        render_plan(cluster, context.out.color)
            + &render_databases(databases, &cluster.server, context.out.color)
    };
    if arguments.dry_run {
        return context.out.show(&whole, render);
    }
    context.out.say(&render(&whole));
    let plan = &whole.cluster;
    let mut off: BTreeSet<ServerName> =
        arguments.lost_are_off.iter().map(|name| name.trim().into()).collect();
    if off.is_empty() && plan.answer.is_empty() && !plan.given_up.is_empty() {
        let question = format!(
            "Tasuki cannot verify that these servers are off: {}. If one runs, services run twice (split brain).\n\
             Power them off, then type their names:",
            join_names(&plan.given_up)
        );
        let typed = context.prompt(&question)?.unwrap_or_default();
        let names = typed.split(|c: char| c == ',' || c.is_whitespace()).filter(|name| !name.is_empty());
        off = names.map(ServerName::from).collect();
    }
    let user = nix::unistd::User::from_uid(nix::unistd::getuid()).ok().flatten();
    let author = Author::Operator(user.map_or_else(|| "root".to_owned(), |user| user.name));
    let pending = found.prepare(&off, accepted_losses, author)?;
    show_result(context, Some(&whole), &finish(data, &pending)?)
}

fn show_result(
    context: &Context,
    plan: Option<&WholePlan>,
    recovered: &RecoveryResult,
) -> Result<(), AppError> {
    context.out.show(&RecoveryReport { plan, recovered }, |RecoveryReport { recovered, .. }| {
        let RecoveryResult { cluster, server, kept, votes_missing, .. } = recovered;
        let missing: String = votes_missing
            .iter()
            .map(|why| {
                format!("\nA voting file was not recreated: {why}\nMove it with `tasuki vote replace`.")
            })
            .collect();
        let before = match kept.join("identity").exists() {
            true => format!("The previous data is in {}; do not start a node from it.", kept.display()),
            false => "Remote operators need new certificates: `tasuki cluster certificate`.".to_owned(),
        };
        format!(
            "cluster {cluster} is recovered, with {server} as its only member\n\n\
             Start it:                   systemctl start tasuki\n\
             For each other server:      tasuki cluster token --server NAME\n\
             Erase its old data directory first: a server with the old data is refused.\n\
             {before}{missing}"
        )
    })
}

fn join_names(names: &[ServerName]) -> String {
    names.iter().map(ServerName::as_str).collect::<Vec<_>>().join(", ")
}

fn render_plan(plan: &Plan, color: bool) -> String {
    let Plan { cluster, server, by_backup, revision, last_entry, given_up, witnesses, answer, groups, disks } =
        plan;
    let (source, after) = match by_backup {
        true => ("the backup's state".to_owned(), "All changes"),
        false => (format!("the state on {server}"), "Changes and writes by the other servers"),
    };
    let mut text = format!(
        "Cluster {cluster} continues with {server} alone, from {source} at {last_entry} (revision {revision}).\n\
         {after} after that time are lost.\n\n"
    );
    if !given_up.is_empty() {
        text.push_str(&format!("Lost servers: {}\n", join_names(given_up)));
    }
    if !witnesses.is_empty() {
        text.push_str(&format!("Witnesses that must rejoin: {}\n", join_names(witnesses)));
    }
    for one in answer {
        text.push_str(&format!("{}\n", Style::Bad.paint(&format!("Not lost: {one} is responding"), color)));
    }
    if !groups.is_empty() {
        let rows: Vec<Vec<Cell>> = groups.iter().map(group_row).collect();
        text.push_str(&format!("\n{}", table(&["GROUP", "OUTCOME"], &rows, color)));
    }
    if !disks.is_empty() {
        let rows: Vec<Vec<Cell>> = disks.iter().map(disk_row).collect();
        text.push_str(&format!("\n{}", table(&["DISK", "LOCAL REPLICA", "OUTCOME"], &rows, color)));
    }
    text
}

fn render_databases(databases: &[DatabasePlan], server: &ServerName, color: bool) -> String {
    let row = |DatabasePlan { database, up_to_date, position, goes_on, .. }: &DatabasePlan| -> Vec<Cell> {
        let (replica, outcome) = if *goes_on {
            let condition =
                position.as_ref().map(|at| format!(" if its WAL reaches {at}")).unwrap_or_default();
            (
                "up to date when last recorded".to_owned(),
                Cell::new(format!("is promoted{condition}"), Style::Good),
            )
        } else {
            let command = format!("tasuki postgresql promote {database} --server {server} --accept-loss");
            let outcome = Cell::new(format!("is not promoted; `{command}` does it anyway"), Style::Bad);
            let replica = match up_to_date.is_empty() {
                true => "unknown: another server may have later commits".to_owned(),
                false => format!("outdated: every commit is on {}", join_names(up_to_date)),
            };
            (replica, outcome)
        };
        vec![database.as_str().into(), replica.into(), outcome]
    };
    let rows: Vec<_> = databases.iter().map(row).collect();
    if rows.is_empty() {
        String::new()
    } else {
        format!("\n{}", table(&["DATABASE", "LOCAL REPLICA", "OUTCOME"], &rows, color))
    }
}

fn group_row(plan: &GroupPlan) -> Vec<Cell> {
    let then = match &plan.outcome {
        Outcome::Starts => Cell::new("starts here", Style::Good),
        Outcome::StaysOffline => Cell::new("stays offline (its desired state)", Style::Plain),
        Outcome::Elsewhere { servers } => {
            Cell::new(format!("does not start: it may run on {} only", join_names(servers)), Style::Bad)
        }
        Outcome::WaitsForDisk { disk } => {
            Cell::new(format!("does not start: {disk} has no up-to-date replica here"), Style::Bad)
        }
    };
    vec![plan.group.as_str().into(), then]
}

fn disk_row(plan: &DiskPlan) -> Vec<Cell> {
    let copy = match &plan.standing {
        ReplicaFitness::Good => "up to date".to_owned(),
        ReplicaFitness::Outdated { good } if good.is_empty() => {
            "unknown: other replicas may be newer".to_owned()
        }
        ReplicaFitness::Outdated { good } => {
            let good: Vec<&str> = good.iter().map(ServerName::as_str).collect();
            format!("outdated: it lacks what {} wrote since", good.join(" and "))
        }
        ReplicaFitness::Older { own, known } => {
            format!("outdated: generation {own}, but the newest is {known}")
        }
        ReplicaFitness::Inconsistent => "inconsistent: a resync was interrupted".to_owned(),
        ReplicaFitness::Failed => "its disk has failed".to_owned(),
        ReplicaFitness::Unusable { why } => why.clone(),
        ReplicaFitness::Elsewhere { copies } => {
            let copies: Vec<&str> = copies.iter().map(ServerName::as_str).collect();
            format!("none: it was on {}", copies.join(" and "))
        }
    };
    let then = match plan {
        DiskPlan { accepted: false, goes_on: true, .. } => Cell::new("is used", Style::Good),
        DiskPlan { standing: ReplicaFitness::Elsewhere { .. }, .. } => Cell::new("is lost", Style::Bad),
        DiskPlan { accepted: true, standing: ReplicaFitness::Unusable { .. }, .. } => {
            Cell::new("is recreated: its data is lost", Style::Bad)
        }
        DiskPlan { accepted: true, .. } => Cell::new("is used, accepting the loss", Style::Warn),
        DiskPlan { disk, .. } => {
            Cell::new(format!("is not used; --accept-loss {disk} uses it anyway"), Style::Bad)
        }
    };
    vec![plan.disk.as_str().into(), copy.into(), then]
}
