//! `tasuki cluster recover`: shows what would follow, asks what nobody can prove, and does it.

use std::{collections::BTreeSet, fs::DirBuilder, os::unix::fs::DirBuilderExt as _, path::PathBuf};

use clap::{Args, value_parser};
use serde::Serialize;
use tasuki_core::{
    ids::{Epoch, ServerName, VolumeName},
    registry::{
        Author,
        anew::{Standing, floor},
    },
};

use super::{
    Context,
    output::{Cell, Style, table},
};
use crate::{
    app::AppError,
    backups::Backup,
    recover::{
        DiskPlan, GroupPlan, Lock, Outcome, Plan, RecoverError, Recovered, finish, look, look_into,
        unfinished,
    },
};

/// How a cluster is recovered.
#[derive(Debug, Args)]
pub struct RecoverArgs {
    /// Only show what would follow
    #[arg(long)]
    dry_run: bool,
    /// The lost servers, all of them: they are switched off, and stay so until their data folders are erased
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    lost_are_off: Vec<String>,
    /// Go on with the copy of this mirrored disk here, whatever it lacks
    #[arg(long, value_name = "DISK", value_delimiter = ',')]
    accept_loss: Vec<String>,
    /// Continue epochs and fencing tokens above this number; needed only if this or an earlier clock was wrong
    #[arg(long, value_name = "NUMBER", value_parser = value_parser!(u64).range(..=floor::HIGHEST.0))]
    epochs_above: Option<u64>,
    #[command(flatten)]
    source: Source,
}

/// A registry that is not this server's own.
#[derive(Debug, Args)]
struct Source {
    /// Begin with this backup of the registry, because the one here is lost too
    #[arg(long, value_name = "BACKUP")]
    from: Option<PathBuf>,
    /// Which server of the backup this is, where the data folder does not say it any more
    #[arg(long, value_name = "NAME", requires = "from")]
    server: Option<String>,
}

/// What was done, with what led to it.
#[derive(Serialize)]
struct Done<'a> {
    plan: Option<&'a Plan>,
    #[serde(flatten)]
    recovered: &'a Recovered,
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
        return Err(AppError::File(format!("there is no data folder {}", data.display())));
    }
    let _nobody_starts_it = Lock::take(data)?;
    if let Some(order) = unfinished(data)? {
        if arguments.dry_run {
            return Err(RecoverError::Unfinished(data.clone()).into());
        }
        context.out.say("An interrupted recovery goes on.");
        return done(context, None, &finish(data, &order)?);
    }
    let by_word: BTreeSet<VolumeName> = arguments.accept_loss.iter().map(|name| name.trim().into()).collect();
    let mut found = match backup {
        Some(backup) => look_into(data, backup, server.map(ServerName::new)).await?,
        None => look(data).await?,
    };
    if let Some(bound) = arguments.epochs_above {
        found = found.epochs_above(Epoch(bound));
    }
    let plan = found.plan(&by_word)?;
    if arguments.dry_run {
        return context.out.show(&plan, |plan| text(plan, context.out.color));
    }
    context.out.say(&text(&plan, context.out.color));
    let mut off: BTreeSet<ServerName> =
        arguments.lost_are_off.iter().map(|name| name.trim().into()).collect();
    if off.is_empty() && plan.answer.is_empty() && !plan.given_up.is_empty() {
        let question = format!(
            "Nobody can check that these servers are off: {}. If one of them runs, everything here runs twice.\n\
             Switch them off, then type their names:",
            list(&plan.given_up)
        );
        let typed = context.answer(&question)?.unwrap_or_default();
        let names = typed.split(|c: char| c == ',' || c.is_whitespace()).filter(|name| !name.is_empty());
        off = names.map(ServerName::from).collect();
    }
    let user = nix::unistd::User::from_uid(nix::unistd::getuid()).ok().flatten();
    let author = Author::Operator(user.map_or_else(|| "root".to_owned(), |user| user.name));
    let order = found.prepare(&off, by_word, author)?;
    done(context, Some(&plan), &finish(data, &order)?)
}

fn done(context: &Context, plan: Option<&Plan>, recovered: &Recovered) -> Result<(), AppError> {
    context.out.show(&Done { plan, recovered }, |Done { recovered, .. }| {
        let Recovered { cluster, server, kept, votes_missing, .. } = recovered;
        let missing: String = votes_missing
            .iter()
            .map(|why| {
                format!(
                    "\nA voting file was not made anew: {why}\n`tasuki vote replace` gives it a new place."
                )
            })
            .collect();
        let before = match kept.join("identity").exists() {
            true => format!("What was here before is in {}; nothing may be started from it.", kept.display()),
            false => "Operators elsewhere need new certificates: `tasuki cluster certificate`.".to_owned(),
        };
        format!(
            "cluster {cluster} is recovered, with {server} as its only member\n\n\
             Start it:                   systemctl start tasuki\n\
             For each other server:      tasuki cluster token --server NAME\n\
             Erase its data folder first, if it is still there: it is refused with that.\n\
             {before}{missing}"
        )
    })
}

fn list(names: &[ServerName]) -> String {
    names.iter().map(ServerName::as_str).collect::<Vec<_>>().join(", ")
}

fn text(plan: &Plan, color: bool) -> String {
    let Plan { cluster, server, by_backup, revision, last_entry, given_up, witnesses, answer, groups, disks } =
        plan;
    let (whose, after) = match by_backup {
        true => ("the backup has".to_owned(), "was changed"),
        false => (format!("{server} knew"), "the others changed or wrote without it"),
    };
    let mut text = format!(
        "Cluster {cluster} goes on with {server} alone, as {whose} it at {last_entry} (revision {revision}).\n\
         What {after} after that time is lost.\n\n"
    );
    if !given_up.is_empty() {
        text.push_str(&format!("Given up: {}\n", list(given_up)));
    }
    if !witnesses.is_empty() {
        text.push_str(&format!("Have to join anew too: {}\n", list(witnesses)));
    }
    for one in answer {
        text.push_str(&format!("{}\n", Style::Bad.paint(&format!("Not lost: {one} answers"), color)));
    }
    if !groups.is_empty() {
        let rows: Vec<Vec<Cell>> = groups.iter().map(group).collect();
        text.push_str(&format!("\n{}", table(&["GROUP", "THEN"], &rows, color)));
    }
    if !disks.is_empty() {
        let rows: Vec<Vec<Cell>> = disks.iter().map(disk).collect();
        text.push_str(&format!("\n{}", table(&["DISK", "COPY HERE", "THEN"], &rows, color)));
    }
    text
}

fn group(plan: &GroupPlan) -> Vec<Cell> {
    let then = match &plan.outcome {
        Outcome::Starts => Cell::new("starts here", Style::Good),
        Outcome::StaysOffline => Cell::new("stays offline, as it was wanted", Style::Plain),
        Outcome::Elsewhere { servers } => {
            Cell::new(format!("does not start: it may run on {} only", list(servers)), Style::Bad)
        }
        Outcome::WaitsForDisk { disk } => {
            Cell::new(format!("does not start: disk {disk} has no good copy here"), Style::Bad)
        }
    };
    vec![plan.group.as_str().into(), then]
}

fn disk(plan: &DiskPlan) -> Vec<Cell> {
    let copy = match &plan.standing {
        Standing::Good => "good".to_owned(),
        Standing::Outdated { good } if good.is_empty() => "nobody knows whether others are newer".to_owned(),
        Standing::Outdated { good } => {
            let good: Vec<&str> = good.iter().map(ServerName::as_str).collect();
            format!("old: it lacks what {} wrote since", good.join(" and "))
        }
        Standing::Older { own, known } => format!("old: generation {own}, and {known} was reached"),
        Standing::Inconsistent => "half of it is old: it was being brought up to date".to_owned(),
        Standing::Failed => "its disk has failed".to_owned(),
        Standing::Unusable { why } => why.clone(),
        Standing::Elsewhere { copies } => {
            let copies: Vec<&str> = copies.iter().map(ServerName::as_str).collect();
            format!("none: it was on {}", copies.join(" and "))
        }
    };
    let then = match plan {
        DiskPlan { accepted: false, goes_on: true, .. } => Cell::new("goes on from it", Style::Good),
        DiskPlan { standing: Standing::Elsewhere { .. }, .. } => Cell::new("is lost", Style::Bad),
        DiskPlan { accepted: true, standing: Standing::Unusable { .. }, .. } => {
            Cell::new("is made anew: its data is lost", Style::Bad)
        }
        DiskPlan { accepted: true, .. } => Cell::new("goes on from it all the same", Style::Warn),
        DiskPlan { disk, .. } => {
            Cell::new(format!("is not used; --accept-loss {disk} goes on from it"), Style::Bad)
        }
    };
    vec![plan.disk.as_str().into(), copy.into(), then]
}
