//! The process that runs beside each PostgreSQL server, and reconciles it with the newest record in rounds.
//!
//! It lives in the instance's cgroup, so it is frozen or killed with the primary at lease expiry. It never
//! promotes, and does not restart a server that has exited: the cluster decides that. A round of a healthy server writes
//! to the database's disk only on another thread, so it can still report a disk that hangs.

mod commits;
mod copies;
mod kept_wal;
mod logical_slots;
mod preferences;
mod primary;
mod standby;
mod standby_cluster;
mod tasks;
mod upstream;

use std::{
    sync::{
        Arc, Mutex, PoisonError,
        mpsc::{Receiver, SyncSender, sync_channel},
    },
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use tasuki_agents::answer_probes;
use tasuki_core::{
    internal::standby_cluster::{Report, is_copy},
    postgresql::{Record, Replica, promotion::FORBIDDEN_SCORE, record::Request, wal::Position},
};

use self::{kept_wal::WalKeeper, primary::Primary, standby::Follower, standby_cluster::Member, tasks::Tasks};
use crate::{
    Error, Result,
    connection::{QUERY_TIMEOUT, ping},
    files,
    parameters::{Environment, Parameters},
    postgres::{InData, Marker, Postgres, archive_leftovers},
    registry::{Members, Registry, Snapshot},
    runtime::{FAILED, Runtime},
    until,
};

const INTERVAL: Duration = Duration::from_secs(1);
/// The interval of a standby that streams. A new record wakes it at once.
const STREAMING_INTERVAL: Duration = Duration::from_secs(2);
/// The interval for [`HURRY_TIME`] after a change.
const HURRIED_INTERVAL: Duration = Duration::from_millis(25);
const HURRY_TIME: Duration = Duration::from_secs(2);
/// The interval for what changes without notice: positions in the registry, files, and the postmaster's health.
const SLOW_INTERVAL: Duration = Duration::from_secs(5);
/// The interval for the servers' addresses. An instance that starts on a new server wakes the others at once.
const MEMBERS_INTERVAL: Duration = Duration::from_secs(30);
const RETRY_DELAY: Duration = Duration::from_secs(30);
const UNANSWERED_ROUNDS: u32 = 3;

/// Returns if it cannot begin, or has given up a primary.
pub(crate) fn run(parameters: &Parameters, runtime: &Runtime, environment: &Environment) -> Result<()> {
    let _it_may_lead_a_session_already = nix::unistd::setsid();
    let (password, registry) = (parameters.password()?, Registry::new(parameters, environment)?);
    if !runtime.become_supervisor()? {
        return Ok(());
    }
    let (waker, woken) = sync_channel(1);
    registry.watch(waker.clone());
    let readable = Readable::default();
    if let Some(port) = parameters.read_port {
        let readable = readable.clone();
        registry.tasks.spawn(answer_probes(port, move || readable.get()));
    }
    parameters.as_user(move || {
        let postgres = Postgres::new(parameters, runtime);
        if postgres.postmaster().is_some() && !postgres.is_foreign() {
            postgres.publish_role()?;
        }
        let instance = Instance {
            parameters,
            runtime,
            postgres,
            registry,
            password,
            waker,
            readable,
            snapshot: Snapshot::default(),
            members: Members::new(),
            read_members: Timer::default(),
            hurry_until: Instant::now() + HURRY_TIME,
            settings: Default::default(),
            acknowledging: Background::default(),
            archiving: Background::default(),
        };
        Supervisor {
            instance,
            primary: None,
            follower: Follower::default(),
            member: Member::default(),
            tasks: Tasks::default(),
            wal: WalKeeper::default(),
            refresh: Timer::default(),
            ping: Timer::default(),
        }
        .run(&woken)
    })
}

/// Says when something is due. It is due at first.
#[derive(Debug, Default)]
struct Timer(Option<Instant>);

impl Timer {
    fn is_due(&self) -> bool {
        self.0.is_none_or(|due| Instant::now() >= due)
    }

    fn set(&mut self, delay: Duration) {
        self.0 = Some(Instant::now() + delay);
    }

    fn expire(&mut self) {
        self.0 = None;
    }
}

/// Work on another thread, of which at most one runs.
#[derive(Debug)]
struct Background<T>(Option<JoinHandle<T>>, Timer);

impl<T> Default for Background<T> {
    fn default() -> Self {
        Self(None, Timer::default())
    }
}

impl<T: Send + 'static> Background<T> {
    /// Does nothing while work runs, its result has not been taken, or the last began less than `pause` ago.
    fn begin(&mut self, pause: Duration, work: impl FnOnce() -> T + Send + 'static) {
        if self.is_ready() {
            self.0 = thread::Builder::new().spawn(work).ok();
            self.1.set(pause);
        }
    }

    fn is_ready(&self) -> bool {
        self.0.is_none() && self.1.is_due()
    }

    fn take(&mut self) -> Option<T> {
        self.0.take_if(|thread| thread.is_finished())?.join().ok()
    }

    fn wait(&mut self) -> Option<T> {
        self.0.take()?.join().ok()
    }
}

/// Whether the standby is fit for reading. The answer outlasts a restart of the node, and expires if the rounds
/// hang or keep failing.
#[derive(Clone, Debug, Default)]
struct Readable(Arc<Mutex<Option<Instant>>>);

impl Readable {
    fn get(&self) -> bool {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).is_some_and(|at| at.elapsed() < QUERY_TIMEOUT)
    }

    fn set(&self, is_readable: bool) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = is_readable.then(Instant::now);
    }
}

/// What both roles use.
struct Instance<'a> {
    parameters: &'a Parameters,
    runtime: &'a Runtime,
    postgres: Postgres<'a>,
    registry: Registry<'a>,
    password: String,
    waker: SyncSender<()>,
    readable: Readable,
    snapshot: Snapshot,
    members: Members,
    read_members: Timer,
    hurry_until: Instant,
    /// When PostgreSQL last read its configuration, and the remarks on that.
    settings: (String, String),
    acknowledging: Background<()>,
    archiving: Background<Result<()>>,
}

struct Supervisor<'a> {
    instance: Instance<'a>,
    primary: Option<Primary>,
    follower: Follower,
    /// For a standby cluster.
    member: Member,
    tasks: Tasks,
    wal: WalKeeper,
    refresh: Timer,
    ping: Timer,
}

impl Supervisor<'_> {
    fn run(mut self, woken: &Receiver<()>) -> Result<()> {
        let mut unanswered = 0;
        loop {
            let lock = self.instance.runtime.exclusive()?;
            // An action that held the lock may have changed the record.
            if woken.try_recv().is_ok() || self.instance.postgres.is_primary() != self.primary.is_some() {
                self.expire();
            }
            let result = self.round();
            unanswered = if matches!(result, Err(Error::NoResponse)) { unanswered + 1 } else { 0 };
            let instance = &mut self.instance;
            let role = if instance.postgres.is_primary() { "promoted; " } else { "" };
            match result {
                Ok(status) => instance.report(&status),
                Err(error @ Error::HungDisk(_)) => return instance.abandon(&error),
                Err(error) if unanswered >= UNANSWERED_ROUNDS => {
                    instance.report(&format!("{FAILED}{error} (TSK-1966)"))
                }
                Err(Error::NoResponse) => {}
                Err(error) => instance.report(&format!("{role}{error}")),
            }
            drop(lock);
            self.wait(woken);
        }
    }

    /// Makes the next round read everything again.
    fn expire(&mut self) {
        self.refresh.expire();
        self.instance.read_members.expire();
    }

    /// Waits for the next round, and at least long enough for an action to take the lock.
    fn wait(&mut self, woken: &Receiver<()>) {
        let now = Instant::now();
        let interval = match self.follower.is_streaming() {
            _ if now < self.instance.hurry_until => HURRIED_INTERVAL,
            true => STREAMING_INTERVAL,
            false => INTERVAL,
        };
        if woken.recv_timeout(interval).is_ok() {
            self.expire();
            thread::sleep((HURRIED_INTERVAL / 2).saturating_sub(now.elapsed()));
        }
    }

    fn round(&mut self) -> Result<String> {
        let instance = &mut self.instance;
        if instance.postgres.marker(Marker::Promoting).exists() {
            // It has no role, so it starts again as a standby.
            instance.postgres.stop_for_restart()?;
            instance.report("its promotion was interrupted");
        }
        if let Err(why) = instance.postgres.check_no_foreign_server() {
            return Ok(format!("{FAILED}{why}"));
        }
        let postmaster = instance.postgres.postmaster();
        match (instance.runtime.started(), postmaster) {
            (Some(_), None) => {
                instance.readable.set(false);
                return Ok(format!("{FAILED}{}", instance.postgres.exit_reason()));
            }
            // An operator has restarted it by hand.
            (Some(started), Some(pid)) if started.postmaster != pid.as_raw() => {
                instance.postgres.publish_role()?
            }
            _ => {}
        }
        let is_running = postmaster.is_some();
        if is_running && self.ping.is_due() {
            if let Err(Error::NoResponse) = ping(instance.parameters) {
                return Err(Error::NoResponse);
            }
            self.ping.set(SLOW_INTERVAL);
        }
        if self.refresh.is_due() {
            instance.refresh()?;
            self.refresh.set(SLOW_INTERVAL);
        }
        let had_task = instance.snapshot.task.is_some();
        if let Some(status) = self.tasks.round(instance)? {
            return Ok(status);
        }
        if had_task && instance.snapshot.task.is_none() {
            // Its data may be another now.
            self.follower = Follower::default();
        }
        self.wal.round(instance);
        let record = instance.snapshot.record().cloned();
        let is_primary = is_running && instance.postgres.is_primary();
        if record.is_none() && !is_primary {
            let replica = instance.postgres.identity()?;
            if instance.snapshot.is_standby_cluster(instance.parameters, &replica) {
                return Ok(self.member.round(instance)? + &instance.remarks());
            }
        }
        // If it still had the role, that fails now, and its restart is a real promotion.
        if instance.runtime.is_leading() {
            instance.runtime.set_leading(false)?;
        }
        instance.set_report(None)?;
        let status = match record {
            _ if !is_primary => {
                self.primary = None;
                self.follower.round(instance, record.as_ref())?
            }
            Some(record) if record.primary == instance.parameters.server => {
                if self.primary.as_ref().is_none_or(|primary| primary.term != record.term) {
                    self.primary = Some(Primary::new(instance, &record)?);
                    self.follower = Follower::default();
                }
                let status = self.primary.as_mut().map(|primary| primary.round(instance, record));
                // It may just have dropped a dead standby, for which every further round waits until its connection ends.
                self.wal.round(instance);
                status.unwrap_or(Ok(String::new()))?
            }
            _ => {
                // It has a history of its own now, which no rewind may discard.
                files::remove(&instance.postgres.file(InData::Origin))?;
                return Ok(format!("{FAILED}it was promoted outside the cluster (TSK-1966)"));
            }
        };
        Ok(status + &instance.remarks())
    }
}

impl Instance<'_> {
    fn hurry(&mut self) {
        self.hurry_until = Instant::now() + HURRY_TIME;
    }

    fn report(&self, status: &str) {
        self.runtime.report(self.parameters, status);
    }

    /// Ends a primary without touching its disk, so that its role can move while its processes wait in the kernel.
    fn abandon(&mut self, why: &Error) -> Result<()> {
        let _its_instance_fails_anyway = self.set_score(FORBIDDEN_SCORE);
        self.report(&format!("{FAILED}{why}"));
        until(QUERY_TIMEOUT, || self.postgres.kill_all() || !self.postgres.has_live_processes());
        Ok(self.runtime.resign()?)
    }

    /// Reads the registry, and applies what it and the cluster's file say.
    fn refresh(&mut self) -> Result<()> {
        let term = |snapshot: &Snapshot| snapshot.record().map(|record| (record.term, record.is_confirmed()));
        let before = term(&self.snapshot);
        self.snapshot = self.registry.read()?;
        if self.read_members.is_due() {
            self.members = self.registry.members()?;
            self.read_members.set(MEMBERS_INTERVAL);
        }
        if before != term(&self.snapshot) {
            self.hurry();
        }
        // Only the registry's thread is still root.
        let (tasks, parameters) = (&self.registry.tasks, self.parameters.clone());
        if let Ok(Ok(password)) = tasks.block_on(tasks.spawn(async move { parameters.password() }))
            && password != self.password
            && self.postgres.set_password(&password).is_ok()
        {
            self.password = password;
        }
        if let Some(request) = self.snapshot.request.take() {
            match request {
                Request::Promote => self.postgres.permit_promotion(self.snapshot.record())?,
                _ => files::write(&self.postgres.marker(Marker::ForceRebuild), "").map(drop)?,
            }
            self.registry.delete_requests(std::slice::from_ref(&self.parameters.server))?;
        }
        self.postgres.review_permission(&self.snapshot)?;
        let record = self.snapshot.record();
        let is_own = |replica: Replica| record.map_or(is_copy(&replica), |record| replica.belongs_to(record));
        if self.postgres.postmaster().is_some() && self.postgres.identity().is_ok_and(is_own) {
            // A mistake in the configuration files must not keep the primary from releasing a lost standby.
            let _reported_at_its_next_start =
                (self.postgres.apply_settings(), self.postgres.apply_access(&self.members));
        }
        Ok(())
    }

    fn set_score(&mut self, score: i64) -> Result<()> {
        if self.snapshot.score != Some(score) {
            self.snapshot.score = None;
            self.registry.set_score(Some(score))?;
            self.snapshot.score = Some(score);
        }
        Ok(())
    }

    fn set_wal_end(&mut self, end: Option<Position>) -> Result<()> {
        if self.snapshot.wal_end != end {
            self.registry.set_wal_end(end)?;
            self.snapshot.wal_end = end;
        }
        Ok(())
    }

    fn set_report(&mut self, report: Option<Report>) -> Result<()> {
        if self.snapshot.report != report {
            self.registry.set_report(report)?;
            self.snapshot.report = report;
        }
        Ok(())
    }

    /// Withdraws the replica from promotions and from reads, before its data is changed.
    fn withdraw(&mut self, what: &str) -> Result<()> {
        self.set_score(FORBIDDEN_SCORE)?;
        self.set_wal_end(None)?;
        self.readable.set(false);
        self.report(&format!("not promotable: {what}"));
        self.acknowledging.wait();
        Ok(())
    }

    /// Only the choice of the first primary needs it.
    fn report_data(&mut self, has_data: Option<bool>) -> Result<()> {
        if self.snapshot.has_data.get(&self.parameters.server).copied() != has_data {
            self.registry.report_data(has_data)?;
            self.snapshot = self.registry.read()?;
        }
        Ok(())
    }

    /// Notes beside the data that it contains the record's position (R55). The term is written first, so that a position
    /// never seems to be from an earlier term than it is.
    fn acknowledge(&mut self, replica: &Replica, record: &Record) {
        self.acknowledging.take();
        let Some(position) = record.position.filter(|_| record.position > replica.acknowledged) else {
            return;
        };
        let term = Some(record.term_id()).filter(|term| replica.acknowledged_in != Some(*term));
        let term = term.map(|term| (self.postgres.file(InData::AcknowledgedIn), term.encode()));
        let notes = term.into_iter().chain([(self.postgres.file(InData::Acknowledged), position.encode())]);
        self.acknowledging.begin(Duration::ZERO, move || {
            let _the_next_round_repeats_it =
                notes.into_iter().try_for_each(|(file, text)| files::write(&file, &text).map(drop));
        });
    }

    /// `loaded` is the time at which PostgreSQL last read its configuration.
    fn review_settings(&mut self, loaded: &str) -> Result<()> {
        if self.settings.0 != loaded {
            self.settings = (loaded.to_owned(), self.postgres.review_settings()?);
        }
        Ok(())
    }

    /// What the status says in any role.
    fn remarks(&mut self) -> String {
        let mut remarks = self.settings.1.clone();
        self.archiving.take();
        let unarchived = self.postgres.archive_remarks();
        if !unarchived.is_empty() && self.postgres.has_data() {
            let parameters = self.parameters.clone();
            self.archiving.begin(SLOW_INTERVAL, move || archive_leftovers(&parameters));
            remarks += &unarchived;
        }
        remarks
    }
}
