//! Forced recovery: the last surviving server continues alone with the state that it has (R24, R35).
//!
//! 1. [`inspect_survivor`] reads the surviving state without changing it, and [`SurvivingState::plan`] shows the outcome.
//! 2. [`SurvivingState::prepare`] creates a new identity and registry in the staging directory `recovery`. The old
//!    ones stay in force until its last write.
//! 3. [`finish`] moves them into place. It can be interrupted and repeated; no node starts meanwhile.
//!
//! Tasuki cannot prove that the other servers are powered off. The operator confirms it by naming them.
//!
//! A server that has no data left, or an unreadable registry, recovers from a registry backup
//! ([`inspect_backup`]).

mod commit;
mod disks;
mod error;
mod from_backup;
mod plan;

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File, OpenOptions},
    path::{Path, PathBuf},
};

use rustix::fs::{FlockOperation, flock};
use tasuki_core::{
    config::profile::Profile,
    ids::{Epoch, Incarnation, Lineage, ServerName, VolumeName},
    registry::{
        Author,
        forced_recovery::{
            RecoveredRegistry, ReplicaFitness, SurvivingReplica, Survivor, floor, force_recovery,
        },
    },
    time::WallTime,
};
use tasuki_identity::{Identity, IdentityError, next_incarnation};
use tasuki_storage::{
    OpenOptions as StoreOptions, StoreError,
    raft_types::Member,
    registry::{self, ExpectedIdentity, SurvivingRegistry},
};

use self::{commit::file_error, disks::Disk};
pub use self::{
    commit::{RecoveryManifest, RecoveryResult, finish, is_unfinished, unfinished},
    error::RecoverError,
    from_backup::inspect_backup,
    plan::{DatabasePlan, DiskPlan, GroupPlan, Outcome, Plan},
};
use crate::{
    AppError,
    bootstrap::Bootstrap,
    error::Exit,
    joins::addresses_of,
    local::profile::{SignedProfile, responding_servers},
    wall_now,
};

/// Prevents a concurrent start or recovery of this server.
#[derive(Debug)]
pub struct Lock(#[expect(dead_code, reason = "held until it is dropped")] File);

impl Lock {
    /// Takes the guard's lock.
    ///
    /// # Errors
    /// When the guard is running.
    pub fn take(data: &Path) -> Result<Self, AppError> {
        let path = data.join("guard.lock");
        let opened = OpenOptions::new().read(true).write(true).create(true).truncate(false).open(&path);
        let lock = opened.map_err(|error| file_error(&path, error))?;
        flock(&lock, FlockOperation::NonBlockingLockExclusive).map_err(|_| RecoverError::Runs)?;
        Ok(Self(lock))
    }
}

/// The state that survives on a server.
pub struct SurvivingState {
    data: PathBuf,
    identity: Identity,
    /// The old cluster ID.
    old_lineage: Lineage,
    /// The registry comes from a backup.
    from_backup: bool,
    registry: SurvivingRegistry,
    metadata_paths: BTreeMap<VolumeName, PathBuf>,
    disks: BTreeMap<VolumeName, SurvivingReplica>,
    running_servers: Vec<String>,
    /// The operator has named an upper bound of all epochs, so the clock need not be right.
    has_epoch_bound: bool,
}

/// Reads a server's surviving state, and checks whether any other server responds.
///
/// # Errors
/// When there is no usable state.
pub async fn inspect_survivor(data: &Path) -> Result<SurvivingState, AppError> {
    let identity = Identity::load(data)?;
    let (me, lineage) = (identity.server(), identity.lineage());
    let expected = ExpectedIdentity {
        server: me.clone(),
        lineage: Some(lineage.clone()),
        raft_id: Some(identity.raft_id()),
    };
    let options = StoreOptions { expected: Some(expected), must_exist: true, ..StoreOptions::default() };
    let registry =
        registry::left_over(&data.join("registry"), &options).map_err(|error| store_error(&error))?;
    let config = registry.state.config().filter(|config| config.servers.contains_key(me));
    let config = config.ok_or_else(|| {
        AppError::Failed("this server's registry has no configuration that includes it".to_owned())
    })?;
    let answers = responding_servers(&identity, &config).await?;
    let from = lineage.clone();
    Ok(SurvivingState::new(data, identity, from, registry, answers))
}

impl SurvivingState {
    fn new(
        data: &Path,
        identity: Identity,
        from: Lineage,
        registry: SurvivingRegistry,
        answers: Vec<String>,
    ) -> Self {
        let me = identity.server();
        let metadata_paths = disks::metadata_areas(&registry.state, me);
        let disks = metadata_paths
            .iter()
            .map(|(volume, at)| (volume.clone(), disks::read_replica_state(volume, at, &from, me)));
        let disks = disks.collect();
        let (data, by_backup, has_bound) = (data.to_owned(), false, false);
        Self {
            data,
            identity,
            old_lineage: from,
            from_backup: by_backup,
            registry,
            metadata_paths,
            disks,
            running_servers: answers,
            has_epoch_bound: has_bound,
        }
    }

    /// Continues above `bound`, which the operator knows to exceed every epoch and fencing token ever issued.
    #[must_use]
    pub fn epochs_above(mut self, bound: Epoch) -> Self {
        let retired = &mut self.registry.state.retired_epoch;
        *retired = bound.max(*retired);
        Self { has_epoch_bound: true, ..self }
    }

    fn check_clock(&self, now: WallTime) -> Result<(), RecoverError> {
        if !self.has_epoch_bound {
            let highest = self.registry.state.last_epoch(&self.disks);
            floor::checked(now, highest, self.registry.last).map_err(RecoverError::Clock)?;
        }
        Ok(())
    }

    /// The outcome of a recovery. `accepted_loss` lists the disks for which the operator accepts data loss.
    ///
    /// # Errors
    /// When there is no such disk, or the clock is evidently wrong.
    pub fn plan(&self, accepted_loss: &BTreeSet<VolumeName>) -> Result<Plan, AppError> {
        self.check_clock(wall_now())?;
        let fitness = self.registry.state.standings(self.identity.server(), &self.disks);
        if let Some(unknown) = accepted_loss.iter().find(|volume| !fitness.contains_key(*volume)) {
            let known: Vec<&str> = fitness.keys().map(VolumeName::as_str).collect();
            let known = if known.is_empty() { "none".to_owned() } else { known.join(", ") };
            return Err(AppError::Invalid(format!(
                "there is no mirrored disk {unknown} in this registry; known disks: {known}"
            )));
        }
        let plan =
            plan::new(&self.registry, &self.identity, fitness, accepted_loss, self.running_servers.clone());
        Ok(Plan { by_backup: self.from_backup, ..plan })
    }

    /// The part of the outcome that concerns replicated databases.
    #[must_use]
    pub fn databases(&self) -> Vec<DatabasePlan> {
        plan::databases(&self.registry.state, self.identity.server())
    }

    /// Stages the recovery, and returns the remaining work. `off` lists the servers that the operator has
    /// confirmed as powered off.
    ///
    /// # Errors
    /// When `off` is not exactly the set of abandoned servers, one of them responds, a disk is unusable, or a
    /// write fails. The old registry then stays in force.
    pub fn prepare(
        self,
        off: &BTreeSet<ServerName>,
        accepted_loss: BTreeSet<VolumeName>,
        author: Author,
    ) -> Result<RecoveryManifest, AppError> {
        let (me, old) = (self.identity.server().clone(), &self.registry.state);
        self.check_preconditions(off, &accepted_loss)?;
        let at = wall_now();
        self.check_clock(at)?;
        let lineage = self.identity.next_lineage()?;
        let survivor = Survivor {
            server: me.clone(),
            lineage: lineage.clone(),
            author,
            at,
            disks: self.disks.clone(),
            by_word: accepted_loss,
        };
        let RecoveredRegistry { state, raft_id, generations } = force_recovery(old, &survivor)?;

        let stage = commit::stage(&self.data);
        if stage.exists() {
            // Left by an attempt that did not finish staging.
            fs::remove_dir_all(&stage).map_err(|error| file_error(&stage, error))?;
        }
        fs::create_dir(&stage).map_err(|error| file_error(&stage, error))?;
        let addresses = addresses_of(&state, &me);
        let last = match next_incarnation(&self.data) {
            // The counter was lost too. Every earlier incarnation has the old cluster ID, so none can be
            // confused with this one.
            Err(IdentityError::Missing { .. }) if self.from_backup => Incarnation::default(),
            counted => counted?,
        };
        let identity = self.identity.begin_anew(&stage, lineage.clone(), raft_id, &addresses, last)?;
        let config = state
            .config()
            .ok_or_else(|| AppError::Failed("the registry has lost its configuration".into()))?;
        let registry_identity = registry::Identity { server: me.clone(), lineage: lineage.clone(), raft_id };
        let member = Member { server: me.clone(), addresses, port: config.settings.port, generation: 1 };
        registry::begin_with(&stage.join("registry"), &registry_identity, member, &state)
            .map_err(|error| store_error(&error))?;
        let made = stage.join("registry.made");
        fs::write(&made, b"").map_err(|error| file_error(&made, error))?;
        if let Some(profile) = Profile::of(&state) {
            SignedProfile::sign(&identity, profile)?.save(&stage)?;
        }
        let votes = config.settings.votes.files.clone();
        let bootstrap = Bootstrap::Found { config, text: None };
        bootstrap.save(&stage).map_err(|error| file_error(&stage, error))?;

        let copies = self.metadata_paths.into_iter().filter(|(volume, _)| state.volumes.contains_key(volume));
        let disks = copies.map(|(volume, metadata)| {
            let generation = generations.get(&volume).copied();
            Disk { volume, metadata, generation }
        });
        let manifest = RecoveryManifest {
            cluster: identity.cluster().to_owned(),
            server: me,
            from: self.old_lineage,
            to: lineage,
            disks: disks.collect(),
            votes,
        };
        commit::ready(&self.data, &manifest)?;
        Ok(manifest)
    }

    /// The servers that the recovery abandons.
    #[must_use]
    pub fn lost(&self) -> BTreeSet<ServerName> {
        self.registry.state.others(self.identity.server())
    }

    fn check_preconditions(
        &self,
        off: &BTreeSet<ServerName>,
        accepted_loss: &BTreeSet<VolumeName>,
    ) -> Result<(), AppError> {
        let (me, lost) = (self.identity.server(), self.lost());
        if lost.is_empty() && !self.from_backup {
            return Err(RecoverError::Alone(me.clone()).into());
        }
        if !self.running_servers.is_empty() {
            return Err(RecoverError::Answers(self.running_servers.join(" and ")).into());
        }
        for (disk, fitness) in self.registry.state.standings(me, &self.disks) {
            if let (ReplicaFitness::Unusable { why }, false) = (fitness, accepted_loss.contains(&disk)) {
                return Err(RecoverError::Disk { disk, why }.into());
            }
        }
        if *off != lost {
            return Err(RecoverError::NotSaid { lost: lost.into_iter().collect() }.into());
        }
        Ok(())
    }
}

/// Converts a store error, whose text begins with its code.
fn store_error(error: &StoreError) -> AppError {
    if matches!(error, StoreError::InUse { .. }) {
        return RecoverError::Runs.into();
    }
    let (code, text) = (error.code(), error.to_string());
    AppError::Coded {
        code: code.to_owned(),
        message: text.trim_start_matches(code).trim_start_matches(": ").to_owned(),
        remedy: format!("docs/errors/{code}.md says what to do"),
        exit: Exit::Failed,
    }
}

// Former names.
#[doc(hidden)]
pub use self::{
    RecoveryManifest as Order, RecoveryResult as Recovered, SurvivingState as Found,
    inspect_backup as look_into, inspect_survivor as look,
};

#[cfg(test)]
mod tests;
