//! The service layer: [`App`] has one method for each operation, named as on the command line. The front ends
//! (`tasuki-rpc`, `tasuki-web`, `tasuki-cli`) only translate to and from these methods.
//!
//! Reads come from the registry (confirmed by a quorum where it matters) and from this server's view. Writes
//! are registry commands through the leader. A long operation returns the revision that started it, without
//! blocking.
//!
//! [`ports`] has the traits that the program implements for this layer. [`local`] manages the files in a
//! member's own data directory, such as its profile and backups.

pub mod access;
mod address_conflicts;
mod addresses;
pub mod agent_check;
mod alert_subjects;
pub mod alerts;
mod backups;
pub mod bootstrap;
pub mod caller;
pub mod claims;
pub mod clocks;
pub mod clusters;
pub mod config;
pub mod consequences;
pub mod difference;
mod drift;
pub mod drill;
pub mod edits;
pub mod error;
pub mod events;
pub mod explain;
pub mod fences;
pub mod groups;
mod grpc_status;
pub mod health;
pub mod history;
pub mod idempotent;
pub mod impact;
pub mod incidents;
#[doc(hidden)]
pub mod input;
#[doc(hidden)] // which also keeps it out of `.ci/rust-api`
pub mod internal;
pub mod joins;
pub mod keys;
pub mod local;
pub mod member_certificates;
pub mod membership;
pub mod mirrors;
pub mod monitors;
pub mod mount_points;
pub mod notes;
pub mod observation;
pub mod ocf_parameters;
pub mod operations;
mod passwords;
pub mod plan;
pub mod pools;
pub mod ports;
mod postgresql;
pub mod profile;
pub mod registry;
mod rehearsals;
mod rename;
pub mod replay;
pub mod resources;
mod rules;
pub mod secrets;
pub mod servers;
pub mod shim;
pub mod stack;
pub mod stale_reads;
pub mod status;
pub mod support_bundle;
mod time;
pub mod times;
pub mod trends;
pub mod types;
mod user_space;
pub mod versions;
pub mod votes;
pub mod web;
pub mod wording;

use std::{path::PathBuf, sync::Arc, time::Duration};

use tasuki_actors::handle::Accepted;
use tasuki_core::{
    ids::Revision,
    reason::Reason,
    registry::{Author, Command, Key, Level, State},
    wall_clock::ClockSyncState,
};
pub use tasuki_system::clock::wall_now;
use tokio::sync::{Semaphore, watch};

use self::time::wall_after;
pub use self::{
    caller::{BY_CERTIFICATE, Caller, Role},
    error::{AppError, Kind},
    ports::{Authority, Fleet, Node},
};

/// The maximum length of an operator's reason, in characters.
const MAX_REASON_CHARS: usize = 200;
/// Limits concurrent joins: the call is unauthenticated, and each costs a quorum read.
const MAX_CONCURRENT_JOINS: usize = 4;
/// How long a reply waits for this server to apply an accepted change.
const LOCAL_APPLY_TIMEOUT: Duration = Duration::from_secs(2);

/// All operations that front ends can call on this node. Cheap to clone.
#[derive(Clone)]
pub struct App {
    node: Arc<dyn Node>,
    fleet: Arc<dyn Fleet>,
    authority: Arc<dyn Authority>,
    scripts: PathBuf,
    votes: Option<Arc<dyn votes::Votes>>,
    mirrors: Option<Arc<dyn mirrors::Mirrors>>,
    files: Option<Arc<dyn mirrors::FileFinder>>,
    resources: Option<Arc<dyn ports::ResourceCheck>>,
    machine: Option<Arc<dyn ports::Machine>>,
    web: Option<Arc<web::LoginLinks>>,
    /// The clock's synchronisation state, if it follows other servers.
    clock: Option<watch::Receiver<ClockSyncState>>,
    guard_info: stack::GuardInfo,
    /// Limits concurrent joins.
    joins: Arc<Semaphore>,
    unlisted: Arc<access::UnlistedClients>,
    stranded: Arc<status::StrandedCache>,
    redaction: Arc<secrets::RedactionCache>,
    /// The node's start time.
    started: tasuki_core::time::WallTime,
}

impl App {
    /// `scripts` is the directory against which the configuration's relative script paths are resolved.
    pub fn new(
        node: Arc<dyn Node>,
        fleet: Arc<dyn Fleet>,
        authority: Arc<dyn Authority>,
        scripts: PathBuf,
    ) -> Self {
        let (votes, mirrors, files, resources) = (None, None, None, None);
        let (machine, web, clock) = (None, None, None);
        let (joins, started) = (Arc::new(Semaphore::new(MAX_CONCURRENT_JOINS)), wall_now());
        let (unlisted, stranded) = (Arc::default(), Arc::default());
        Self {
            node,
            fleet,
            authority,
            scripts,
            votes,
            mirrors,
            files,
            resources,
            machine,
            web,
            clock,
            guard_info: stack::GuardInfo::default(),
            joins,
            unlisted,
            stranded,
            redaction: Arc::default(),
            started,
        }
    }

    #[must_use]
    pub fn with_votes(self, votes: Arc<dyn votes::Votes>) -> Self {
        Self { votes: Some(votes), ..self }
    }

    #[must_use]
    pub fn with_mirrors(self, mirrors: Arc<dyn mirrors::Mirrors>) -> Self {
        Self { mirrors: Some(mirrors), ..self }
    }

    #[must_use]
    pub fn with_files(self, files: Arc<dyn mirrors::FileFinder>) -> Self {
        Self { files: Some(files), ..self }
    }

    #[must_use]
    pub fn with_resources(self, resources: Arc<dyn ports::ResourceCheck>) -> Self {
        Self { resources: Some(resources), ..self }
    }

    #[must_use]
    pub fn with_machine(self, machine: Arc<dyn ports::Machine>) -> Self {
        Self { machine: Some(machine), ..self }
    }

    #[must_use]
    pub fn with_guard(self, guarded: stack::GuardInfo) -> Self {
        Self { guard_info: guarded, ..self }
    }

    #[must_use]
    pub fn with_web(self, web: Arc<web::LoginLinks>) -> Self {
        Self { web: Some(web), ..self }
    }

    /// The registry as this server has applied it.
    #[must_use]
    pub fn applied(&self) -> Arc<State> {
        self.node.watch().borrow().clone()
    }

    /// Like [`App::applied`], without secrets in reports, alerts, incidents and the history.
    fn redacted(&self) -> Arc<State> {
        self.redaction.redact(self.applied())
    }

    /// Follows the registry as this server applies it.
    #[must_use]
    pub fn watch(&self) -> tokio::sync::watch::Receiver<Arc<State>> {
        self.node.watch()
    }

    /// Proposes a command in an operator's name. Waits a bounded time for this server to apply it, so that
    /// the caller can read its own write.
    async fn propose(&self, by: &Caller, command: Command) -> Result<Accepted, AppError> {
        self.propose_if_unchanged(by, command, Vec::new()).await
    }

    /// Like [`App::propose`], with the operator's reason, which may be empty.
    async fn propose_with_reason(
        &self,
        by: &Caller,
        command: Command,
        because: String,
    ) -> Result<Accepted, AppError> {
        if because.is_empty() {
            return self.propose(by, command).await;
        }
        if because.chars().count() > MAX_REASON_CHARS || because.chars().any(char::is_control) {
            return Err(AppError::Invalid(format!(
                "a reason must be one line of at most {MAX_REASON_CHARS} characters"
            )));
        }
        let reason = Reason::said(because).ok_or_else(|| self.applied().not_yet(Level::OWN_WORDS))?;
        self.propose_with(by, command, Some(reason), Vec::new()).await
    }

    /// Like [`App::propose`], but refused if a key in `read` has changed since (R12).
    async fn propose_if_unchanged(
        &self,
        by: &Caller,
        command: Command,
        read: Vec<(Key, Revision)>,
    ) -> Result<Accepted, AppError> {
        self.propose_with(by, command, None, read).await
    }

    async fn propose_with(
        &self,
        by: &Caller,
        command: Command,
        reason: Option<Reason>,
        read: Vec<(Key, Revision)>,
    ) -> Result<Accepted, AppError> {
        let command = self.vet_one(command).await?;
        self.propose_as(Author::Operator(by.name.clone()), command, reason, read).await
    }

    async fn propose_as(
        &self,
        author: Author,
        command: Command,
        reason: Option<Reason>,
        read: Vec<(Key, Revision)>,
    ) -> Result<Accepted, AppError> {
        if idempotent::is_requested() {
            let state = self.node.read().await?;
            if state.satisfies(&command) {
                return Ok(idempotent::unchanged(&state));
            }
        }
        let accepted = self.node.propose(author, command, reason, read).await?;
        idempotent::record(true);
        let mut registry = self.node.watch();
        let applied = registry.wait_for(|state| state.revision >= accepted.revision);
        // The change was accepted, even if this server lags.
        let _behind = tokio::time::timeout(LOCAL_APPLY_TIMEOUT, applied).await;
        Ok(accepted)
    }
}

// Former names.
#[doc(hidden)]
pub use self::{
    member_certificates as certified, operations as intentions, shim as stand_in, stale_reads as old,
    support_bundle as collected,
};
