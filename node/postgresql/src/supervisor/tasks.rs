//! Carries out an operator's tasks; see [`tasuki_core::internal::replica_tasks`].

use std::time::Duration;

use tasuki_core::{
    internal::{
        major_upgrade::{Upgrade, is_result_current},
        replica_tasks::{Outcome, Target, Task, Work, is_ready_for_upgrade, may_discard},
    },
    postgresql::{Record, promotion::FORBIDDEN_SCORE},
};

use super::{Background, INTERVAL, Instance, RETRY_DELAY, standby_cluster::promote_cluster};
use crate::{
    Error, Result, Stopwatch, fail, files,
    peers::{self, FOR_REJOIN},
    postgres::{Marker, Observation, check_restore, check_upgrade},
};

const UPGRADED: &str = "not promotable: pg_upgrade has finished; `tasuki postgresql upgrade` continues or undoes the upgrade (TSK-1986)";

#[derive(Debug, Default)]
pub(super) struct Tasks {
    check: Background<(u64, Result<()>)>,
    /// It stays until the registry has taken it, so that a lost quorum does not repeat the task.
    unreported: Option<Outcome>,
}

impl Tasks {
    /// Returns a status if the rest of the round must not run.
    pub fn round(&mut self, instance: &mut Instance<'_>) -> Result<Option<String>> {
        if let Some((id, result)) = self.check.take() {
            self.unreported = Some(outcome(id, result));
        }
        if self.unreported.is_none() && self.check.is_ready() {
            self.take(instance);
        }
        if let Some(outcome) = &self.unreported {
            instance.registry.set_outcome(outcome)?;
            instance.snapshot.task.take_if(|task| task.id == outcome.id);
            self.unreported = None;
        }
        if !instance.postgres.marker(Marker::Upgrading).exists() {
            return Ok(None);
        }
        if is_result_current(instance.postgres.upgraded_in()?, instance.snapshot.record()) {
            instance.set_score(FORBIDDEN_SCORE)?;
            return Ok(Some(UPGRADED.to_owned()));
        }
        instance.report("not promotable: rolling back an unfinished upgrade (TSK-1986)");
        instance.postgres.roll_back_upgrade().map(|()| None)
    }

    fn take(&mut self, instance: &mut Instance<'_>) {
        let Some(task) = instance.snapshot.task.clone() else { return };
        let result = match confirm(instance, &task) {
            Ok(_) if task.work.is_check() => return self.begin_check(instance, task),
            Ok(record) => perform(instance, &task, record.as_ref()),
            Err(error) => Err(error),
        };
        if !matches!(result, Ok(false)) {
            self.unreported = Some(outcome(task.id, result.map(drop)));
        }
    }

    fn begin_check(&mut self, instance: &Instance<'_>, task: Task) {
        let (parameters, waker) = (instance.parameters.clone(), instance.waker.clone());
        self.check.begin(Duration::ZERO, move || {
            let result = match &task.work {
                Work::CheckRestore { target, is_stand_in } => {
                    check_restore(&parameters, target.as_ref(), *is_stand_in)
                }
                Work::CheckUpgrade { bindir } => check_upgrade(&parameters, bindir),
                _ => Ok(()),
            };
            let _is_awake_already = waker.try_send(());
            (task.id, result)
        });
    }
}

fn outcome(id: u64, result: Result<()>) -> Outcome {
    Outcome::new(id, result.err().map(|error| error.to_string()).as_deref())
}

/// Checks the task against the newest record, which a quorum confirms, and returns that record.
fn confirm(instance: &mut Instance<'_>, task: &Task) -> Result<Option<Record>> {
    instance.snapshot = instance.registry.read()?;
    if instance.snapshot.task.as_ref() != Some(task) {
        return fail("the request was withdrawn");
    }
    let record = instance.snapshot.record();
    task.check(record, &instance.parameters.server, instance.postgres.is_primary()).or_else(fail)?;
    Ok(record.cloned())
}

/// Returns `false` if the task has to wait for a later round.
fn perform(instance: &mut Instance<'_>, task: &Task, record: Option<&Record>) -> Result<bool> {
    match (&task.work, record) {
        (Work::Restore { target, timeline }, _) => restore(instance, task, target.as_ref(), *timeline)?,
        (Work::AcceptRestore, _) => return accept_restore(instance, record),
        (Work::Discard, Some(record)) => discard(instance, task, record)?,
        (Work::Upgrade { bindir }, Some(record)) => return upgrade(instance, record, bindir),
        (Work::InstallUpgrade, Some(record)) => {
            instance.postgres.install_upgrade(record)?;
            instance.postgres.permit_promotion(Some(record))?;
        }
        (Work::UndoUpgrade, Some(record)) => undo_upgrade(instance, record)?,
        (&Work::PromoteCluster { consent, is_dry_run }, None) => {
            let Some(seen) = observe(instance)? else { return Ok(false) };
            return promote_cluster(instance, &seen, consent, is_dry_run);
        }
        _ => return fail("the database has never had a primary"),
    }
    Ok(true)
}

fn restore(
    instance: &mut Instance<'_>,
    task: &Task,
    target: Option<&Target>,
    timeline: Option<u32>,
) -> Result<()> {
    if instance.postgres.marker(Marker::Upgrading).exists() {
        return fail("a major upgrade is under way; finish or undo it first");
    }
    instance.withdraw("restoring a backup")?;
    let backup = instance.postgres.fetch_backup(target, timeline)?;
    confirm(instance, task)?;
    for marker in [Marker::ForcePromotion, Marker::ForceRebuild] {
        files::remove(&instance.postgres.marker(marker))?;
    }
    instance.postgres.install(&backup)
}

fn accept_restore(instance: &mut Instance<'_>, record: Option<&Record>) -> Result<bool> {
    let Some(Observation { replica, .. }) = observe(instance)? else { return Ok(false) };
    if !replica.is_restored {
        return fail("it has no restored data");
    }
    if !replica.is_replaying {
        instance.postgres.permit_promotion(record)?;
    }
    Ok(!replica.is_replaying)
}

/// `None` while PostgreSQL does not answer.
fn observe(instance: &mut Instance<'_>) -> Result<Option<Observation>> {
    match instance.postgres.observe() {
        Err(Error::NotReady | Error::NoResponse) => Ok(None),
        seen => seen.map(Some),
    }
}

/// The following rounds copy the database.
fn discard(instance: &mut Instance<'_>, task: &Task, record: &Record) -> Result<()> {
    let (parameters, mut waited) = (instance.parameters, Stopwatch::default());
    let addresses = instance.members.get(&record.primary).map(|it| it.addresses.clone()).unwrap_or_default();
    let ask_primary = || match peers::ask(parameters, &record.primary, &addresses, FOR_REJOIN) {
        Ok(peer) if peer.is_primary => Ok(peer),
        Ok(_) => fail(format!("{} is not promoted", record.primary)),
        Err(why) => fail(format!("{} cannot be copied: {why}", record.primary)),
    };
    ask_primary()?;
    instance.postgres.check_no_foreign_server()?;
    instance.withdraw("deleting its data, because an operator has asked for it (TSK-1965)")?;
    instance.postgres.stop_for_restart()?;
    // The primary drops a stopped standby from the record.
    while let Some(newest) = confirm(instance, task)? {
        if may_discard(
            &newest,
            &parameters.server,
            parameters.policy.require_standby,
            &ask_primary()?.upstream,
        ) {
            files::write(&instance.postgres.marker(Marker::ForceRebuild), "")?;
            return instance.postgres.discard();
        }
        if waited.observe(true) >= RETRY_DELAY {
            break;
        }
        std::thread::sleep(INTERVAL / 4);
    }
    Err(Error::Failed(format!("{} has not confirmed that it has every commit", record.primary)))
}

fn upgrade(instance: &mut Instance<'_>, record: &Record, bindir: &str) -> Result<bool> {
    if instance.postgres.marker(Marker::Upgrading).exists() {
        let is_finished = is_result_current(instance.postgres.upgraded_in()?, Some(record))
            && instance.postgres.is_upgraded_for(bindir)?;
        if !is_finished {
            instance.postgres.roll_back_upgrade()?;
        }
        return Ok(is_finished);
    }
    let Some(seen) = observe(instance)? else { return Ok(false) };
    if !is_ready_for_upgrade(record, &seen.replica).or_else(fail)? {
        return Ok(false);
    }
    instance.withdraw("running pg_upgrade (TSK-1986)")?;
    instance.postgres.upgrade(bindir, record.term).map(|()| true)
}

fn undo_upgrade(instance: &mut Instance<'_>, record: &Record) -> Result<()> {
    let postgres = &mut instance.postgres;
    if postgres.marker(Marker::Upgrading).exists() {
        postgres.roll_back_upgrade()?;
    }
    // The new version may have written to the shared files, so the old data comes from a standby.
    let (replica, is_newer) = (postgres.identity()?, postgres.has_later_version()?);
    let is_abandoned =
        |it: &Upgrade| it.is_abandoned_in(&replica, is_newer, record, &instance.parameters.bindir);
    if instance.snapshot.upgrade.as_ref().is_some_and(is_abandoned) {
        files::remove(&postgres.marker(Marker::ForcePromotion))?;
        files::write(&postgres.marker(Marker::ForceRebuild), "")?;
        instance.set_score(FORBIDDEN_SCORE)?;
        // Its directories in the tablespaces would be in the way of the next upgrade.
        instance.postgres.discard()?;
    }
    Ok(())
}
