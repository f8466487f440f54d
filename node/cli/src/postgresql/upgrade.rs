//! `tasuki postgresql upgrade`. The registry holds its plan, so any server can continue or undo it.

use std::process::ExitCode;

use clap::Args;
use tasuki_app::{AppError, config::PushResult, internal::database::Role};
use tasuki_core::{
    ids::{ResourceName, ServerName},
    internal::{
        logical_slots,
        major_upgrade::{Course, Refusal, Request, Upgrade, UpgradeStep},
        replica_tasks::{Attribute as _, Work},
    },
    postgresql::Record,
};
use tasuki_rpc::client::Client;

use super::{
    await_promotable, read_state, show,
    steps::{Steps, UNCHANGED, with_remedy},
};
use crate::{Context, wait::interrupted};

const UNFINISHED: &str = "TSK-1986";

#[derive(Debug, Args)]
pub(super) struct UpgradeArgs {
    /// The resource
    resource: String,
    /// The directory of the new version's programs, on every server; not needed to continue
    #[arg(long, value_name = "DIR")]
    bindir: Option<String>,
    /// Only check whether the upgrade is possible
    #[arg(long, requires = "bindir")]
    check: bool,
    /// Return to the old version after an upgrade that has not finished
    #[arg(long, conflicts_with_all = ["bindir", "check"])]
    undo: bool,
    /// Confirm that logical slots may be lost
    #[arg(long, conflicts_with = "undo")]
    accept_slot_loss: bool,
    /// Also stop the groups that depend on the database's group; implies --accept-slot-loss
    #[arg(long)]
    force: bool,
}

/// What the registry says about the database.
struct Situation {
    record: Record,
    bindir: String,
    under_way: Option<(Upgrade, UpgradeStep)>,
    logical_slot: Option<String>,
}

impl Situation {
    async fn read(Steps { client, resource, .. }: &Steps<'_>) -> Result<Self, AppError> {
        let state = read_state(client).await?;
        let Some(record) = state.database(resource).map(|database| database.record) else {
            return Err(AppError::Invalid(format!(
                "{resource} has no database yet; change its bindir instead"
            )));
        };
        let definition = state.definitions.get(&ResourceName::from(*resource));
        let Some(bindir) = definition.and_then(|it| it.value.resource.kind.common_bindir()) else {
            return Err(AppError::Invalid(format!(
                "{resource} needs type = \"postgresql\", and the same bindir on every server"
            )));
        };
        let upgrade = Upgrade::read(&state, resource, None);
        let step = upgrade.as_ref().and_then(|upgrade| upgrade.next_step(&record, bindir));
        let mut slots =
            logical_slots::slots(&state, resource).filter(|(_, slot)| slot.state.holder.is_some());
        let logical_slot = slots.next().map(|(name, _)| name.to_owned());
        Ok(Self { record, bindir: bindir.to_owned(), under_way: upgrade.zip(step), logical_slot })
    }
}

pub(super) async fn perform(
    context: &Context,
    client: &Client,
    arguments: UpgradeArgs,
) -> Result<ExitCode, AppError> {
    let steps = Steps::begin(context, client, &arguments.resource).await?;
    let hint = format!(
        "`tasuki postgresql upgrade {}` continues, and --undo returns to the old version",
        steps.resource
    );
    match steps.finishes(&hint, run(&steps, &arguments, &hint)).await? {
        true => show(context, &steps.database().await?),
        false => Ok(interrupted()),
    }
}

async fn run(steps: &Steps<'_>, arguments: &UpgradeArgs, hint: &str) -> Result<(), AppError> {
    let (situation, resource) = (Situation::read(steps).await?, steps.resource);
    let request = match arguments.bindir.as_deref() {
        _ if arguments.undo => Request::Undo,
        Some(bindir) if arguments.check => Request::Check { bindir },
        bindir => Request::Upgrade { bindir },
    };
    let serves = steps.database().await?.with_role(Role::Primary).next().is_some();
    let course = request.course(situation.under_way.clone(), serves).map_err(|refusal| {
        AppError::Invalid(match refusal {
            Refusal::NoneUnderWay if arguments.undo => format!("no upgrade of {resource} is under way"),
            Refusal::NoneUnderWay => {
                format!("no upgrade of {resource} is under way; begin one with --bindir")
            }
            Refusal::UnderWay(bindir) => format!("an upgrade of {resource} to {bindir} is under way; {hint}"),
            Refusal::Promoted => {
                format!(
                    "the new version of {resource} has been promoted, so only a restore undoes the upgrade"
                )
            }
        })
    })?;
    let (upgrade, step) = match course {
        Course::Undo(upgrade, step) => return undo(steps, &upgrade, step, &situation.record.primary).await,
        Course::Continue(upgrade, step) => (upgrade, step),
        Course::Begin { bindir } => {
            let checked =
                check(steps, &situation, &bindir, arguments.force || arguments.accept_slot_loss).await;
            checked.map_err(|error| with_remedy(error, UNFINISHED, UNCHANGED))?;
            if arguments.check {
                steps.say(&format!("{resource} can be upgraded"));
                return Ok(());
            }
            let upgrade = Upgrade { origin: situation.record.origin, from: situation.bindir, to: bindir };
            steps.set(None, Some(&upgrade)).await?;
            (upgrade, UpgradeStep::Convert)
        }
    };
    if step < UpgradeStep::Start {
        let converted = convert(steps, &upgrade, arguments.force).await;
        converted.map_err(|error| with_remedy(error, UNFINISHED, hint))?;
    }
    start(steps).await
}

/// Changes nothing, and leaves the database serving.
async fn check(
    steps: &Steps<'_>,
    situation: &Situation,
    bindir: &str,
    accepts_slot_loss: bool,
) -> Result<(), AppError> {
    let (database, resource) = (steps.database().await?, steps.resource);
    let (Some(primary), Some(_)) =
        (database.with_role(Role::Primary).next(), database.with_role(Role::Synchronous).next())
    else {
        return Err(AppError::Invalid(format!(
            "{resource} needs a primary and a synchronous standby, which keeps the old version's data for an undo"
        )));
    };
    if let Some(slot) = situation.logical_slot.as_ref().filter(|_| !accepts_slot_loss) {
        return Err(AppError::Invalid(format!(
            "the upgrade may lose the logical slot {slot}; stop the writes, let its consumer catch up, and add --accept-slot-loss"
        )));
    }
    steps.say(&format!("checking {bindir} on every server"));
    set_bindir(steps, bindir, true).await?;
    steps.say(&format!("running pg_upgrade --check on {primary}"));
    steps.perform(primary, Work::CheckUpgrade { bindir: bindir.to_owned() }).await
}

/// Every server that is up validates it.
async fn set_bindir(steps: &Steps<'_>, bindir: &str, dry_run: bool) -> Result<(), AppError> {
    let (client, change) =
        (steps.client.unchecked().patient().await?, vec![("bindir".to_owned(), bindir.to_owned())]);
    let push = client.resource_modify(steps.resource.into(), change, dry_run).await?;
    for later in push.servers.iter().filter(|answer| dry_run && answer.result == PushResult::Unreachable) {
        steps.say(&format!("{} is down, so its {bindir} is not checked", later.server));
    }
    Ok(())
}

/// Returns when the new version's data may be promoted.
async fn convert(steps: &Steps<'_>, upgrade: &Upgrade, force: bool) -> Result<(), AppError> {
    steps.stop_group(force, &format!("upgrade of {}", steps.resource)).await?;
    // Until now there may have been a failover, or the promotion that an interrupted run had asked for.
    let Situation { record, bindir, .. } = Situation::read(steps).await?;
    let (step, server) = (upgrade.next_step(&record, &bindir), record.primary);
    if step == Some(UpgradeStep::Start) {
        return Ok(());
    }
    if step == Some(UpgradeStep::Convert) {
        steps.say(&format!("running pg_upgrade on {server}"));
        steps.perform(&server, Work::Upgrade { bindir: upgrade.to.clone() }).await?;
        steps.stop_instances().await?;
        steps.say(&format!("setting bindir to {}", upgrade.to));
        set_bindir(steps, &upgrade.to, false).await?;
    }
    steps.say(&format!("installing the new data on {server}"));
    steps.perform(&server, Work::InstallUpgrade).await?;
    await_promotable(steps.context, &steps.client, steps.resource, &server).await
}

async fn start(steps: &Steps<'_>) -> Result<(), AppError> {
    let server = Situation::read(steps).await?.record.primary;
    if steps.database().await?.with_role(Role::Primary).next().is_none() {
        steps.start_instances(Some(&server)).await?;
        steps.start_group(Some(&server), &format!("upgrade of {}", steps.resource)).await?;
    }
    steps.say("the new version runs; rebuilding the standbys");
    steps.join_standbys().await?;
    steps.set::<Upgrade>(None, None).await?;
    steps.say(
        "the upgrade has finished; now prepare the WAL archive for the new version, take a new backup, run \
         `vacuumdb --all --analyze-in-stages`, and change bindir in your copy of the cluster's file",
    );
    Ok(())
}

async fn undo(
    steps: &Steps<'_>,
    upgrade: &Upgrade,
    step: UpgradeStep,
    server: &ServerName,
) -> Result<(), AppError> {
    let because = format!("undoing the upgrade of {}", steps.resource);
    if step == UpgradeStep::Install {
        steps.stop_group(false, &because).await?;
        steps.stop_instances().await?;
        // A promotion that was under way may have begun its history.
        if Situation::read(steps).await?.record.origin != upgrade.origin {
            return Err(AppError::Failed(
                "the new version has just been promoted; continue the upgrade".to_owned(),
            ));
        }
        steps.say(&format!("setting bindir to {}", upgrade.from));
        set_bindir(steps, &upgrade.from, false).await?;
    }
    if steps.database().await?.with_role(Role::Primary).next().is_none() {
        steps.start_instances(None).await?;
        if steps.is_running(server).await? {
            steps.say(&format!("rolling back on {server}"));
            steps.perform(server, Work::UndoUpgrade).await?;
        } else {
            let rebuild = format!("tasuki postgresql rebuild {} --server {server}", steps.resource);
            steps.say(&format!(
                "{server} rolls back when it returns; if it then reports another database, run `{rebuild}`"
            ));
        }
        steps.start_group(None, &because).await?;
    }
    steps.set::<Upgrade>(None, None).await?;
    steps.say("the old version runs again");
    steps.join_standbys().await
}
