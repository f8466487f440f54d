//! The steps of a restore, an upgrade and a standby cluster's promotion. Each can be repeated, and returns when it has had its effect.

use std::time::Duration;

use tasuki_actors::handle::Accepted;
use tasuki_app::{
    AppError,
    error::Exit,
    internal::database::{Database, Instance, Role},
    wall_now,
};
use tasuki_core::{
    ids::{GroupName, ResourceName, ServerName},
    internal::replica_tasks::{Attribute, Outcome, Task, Work},
    registry::{Level, state::Target},
};
use tasuki_rpc::client::{Client, Goal};
use tokio::{
    sync::Mutex,
    time::{Instant, sleep},
};

use super::{POLL_INTERVAL, Progress, read_database, read_state, streams};
use crate::Context;

/// The code of a standby that has no room for a copy.
const NO_ROOM: &str = "TSK-1974";
/// The codes of a standby whose copy has failed or waits for the operator, and of a split brain.
const CANNOT_JOIN: [&str; 2] = ["TSK-1965", "TSK-1967"];
/// The agent has tried again by then.
const JOIN_PATIENCE: Duration = Duration::from_secs(45);
/// The codes of a primary that has no synchronous standby, and of one whose commits wait.
const LACKS_STANDBY: [&str; 2] = ["TSK-1963", "TSK-1968"];
/// A standby that streams becomes synchronous in this time, unless it lags or may not.
const SETTLING_TIME: Duration = Duration::from_secs(15);
/// The remedy after a check has failed.
pub(super) const UNCHANGED: &str = "nothing was changed; correct this, and run the command again";

pub(super) struct Steps<'a> {
    pub context: &'a Context,
    /// A request for what is already so succeeds.
    pub client: Client,
    pub resource: &'a str,
    /// The group that promotes the database.
    pub group: GroupName,
    /// The server that has a task of this command.
    busy: Mutex<Option<ServerName>>,
}

impl<'a> Steps<'a> {
    pub async fn begin(context: &'a Context, client: &Client, resource: &'a str) -> Result<Self, AppError> {
        let state = read_state(client).await?;
        let group = Database::of(&state, &[], resource)?.group;
        let group = group.ok_or_else(|| AppError::Invalid(format!("no group promotes {resource}")))?;
        if state.level() < Level::REPLICA_TASKS {
            return Err(AppError::Refused(state.not_yet(Level::REPLICA_TASKS)));
        }
        Ok(Self { context, client: client.clone().idempotent(true), resource, group, busy: Mutex::default() })
    }

    /// Runs the steps. After Ctrl-C, it prints `hint` and returns `false`.
    pub async fn finishes(
        &self,
        hint: &str,
        steps: impl Future<Output = Result<(), AppError>>,
    ) -> Result<bool, AppError> {
        let done = tokio::select! {
            biased;
            done = steps => Some(done),
            _ = tokio::signal::ctrl_c() => None,
        };
        let removed = self.remove_task().await;
        let Some(done) = done else {
            self.say(&format!("interrupted; {hint}"));
            return removed.map(|()| false);
        };
        done.map(|()| true)
    }

    /// Removes the task of this command, so that it is not carried out later.
    async fn remove_task(&self) -> Result<(), AppError> {
        if let Some(server) = self.busy.lock().await.take() {
            self.set::<Task>(Some(&server), None).await?;
            self.set::<Outcome>(Some(&server), None).await?;
        }
        Ok(())
    }

    pub fn say(&self, text: &str) {
        self.context.out.say(text);
    }

    pub async fn database(&self) -> Result<Database, AppError> {
        read_database(&self.client, self.resource).await
    }

    pub async fn is_running(&self, server: &ServerName) -> Result<bool, AppError> {
        Ok(self.database().await?.on(server)?.is_running)
    }

    /// Without `force`, it is refused if other groups depend on this one.
    pub async fn stop_group(&self, force: bool, because: &str) -> Result<(), AppError> {
        self.say(&format!("stopping the group {}", self.group));
        self.client.checked_unless(force).group_stop(self.group.clone(), force, because.to_owned()).await?;
        self.await_goal(&self.group, &Goal::Offline).await
    }

    pub async fn start_group(&self, on: Option<&ServerName>, because: &str) -> Result<(), AppError> {
        self.say(&format!(
            "starting the group {}{}",
            self.group,
            on.map(|on| format!(" on {on}")).unwrap_or_default()
        ));
        self.client.unchecked().group_start(self.group.clone(), on.cloned(), because.to_owned()).await?;
        self.await_goal(&self.group, &Goal::Online { on: on.cloned(), not_on: None }).await
    }

    pub async fn stop_instances(&self) -> Result<(), AppError> {
        self.say("stopping PostgreSQL on every server");
        for instance in self.client.unchecked().resource_stop(self.resource.into(), None, false).await? {
            self.await_goal(&instance.unit, &Goal::Offline).await?;
        }
        Ok(())
    }

    /// Starts the instance on one server, or on all. In the second case, it passes over the servers that are down.
    pub async fn start_instances(&self, on: Option<&ServerName>) -> Result<(), AppError> {
        let (state, mut awaited) = (read_state(&self.client).await?, Vec::new());
        let name = ResourceName::new(self.resource);
        for (unit, entry) in &state.groups {
            let config = entry.config.as_ref().filter(|config| config.value.resources.contains_key(&name));
            let server = config.and_then(|config| config.value.servers.first());
            let Some(server) = server.filter(|server| on.is_none_or(|on| on == *server)) else { continue };
            let is_up = state.presence(server).is_some_and(|presence| presence.up);
            if on.is_some() && !is_up {
                return Err(AppError::Failed(format!("{server} is down")));
            }
            if entry.target.value == Target::Offline {
                self.client.unchecked().resource_start(name.clone(), Some(server.clone())).await?;
            }
            awaited.extend(is_up.then(|| unit.clone()));
        }
        for unit in awaited {
            self.await_goal(&unit, &Goal::Online { on: None, not_on: None }).await?;
        }
        Ok(())
    }

    async fn await_goal(&self, group: &GroupName, goal: &Goal) -> Result<(), AppError> {
        self.context.target_node().until(group, goal, &mut |_| {}).await.map(drop)
    }

    /// Starts the other instances, and waits until each that runs has joined the primary.
    pub async fn join_standbys(&self) -> Result<(), AppError> {
        self.start_instances(None).await?;
        for server in self.database().await?.instances.into_iter().map(|instance| instance.server) {
            let (mut progress, mut last_unblocked) = (Progress::begin(self.context), Instant::now());
            loop {
                let database = self.database().await?;
                let instance = database.on(&server)?;
                if instance.role == Role::Primary || streams(instance) {
                    break;
                }
                progress.show(instance)?;
                // A copy that is under way has the same code, but its status has only one part.
                let obstacle = instance.status.split_once("; ").map_or("", |(_, obstacle)| obstacle);
                if !CANNOT_JOIN.iter().any(|code| obstacle.contains(code)) {
                    last_unblocked = Instant::now();
                }
                if instance.status.contains(NO_ROOM) || last_unblocked.elapsed() >= JOIN_PATIENCE {
                    let why = &instance.status;
                    return Err(AppError::Failed(format!(
                        "the primary runs, but {server} cannot join it: {why}"
                    )));
                }
                if !instance.is_running {
                    self.say(&format!("{server} joins when its instance runs"));
                    break;
                }
                sleep(POLL_INTERVAL).await;
            }
        }
        let is_settled = |instance: &Instance| match instance.role {
            Role::Primary => {
                instance.status.starts_with("promoted")
                    && !LACKS_STANDBY.iter().any(|code| instance.status.contains(code))
            }
            Role::Synchronous => instance.status.starts_with("synchronous"),
            Role::Leader | Role::Asynchronous | Role::Disconnected => true,
        };
        let began = Instant::now();
        while began.elapsed() < SETTLING_TIME && !self.database().await?.instances.iter().all(is_settled) {
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Has the agent on `server` carry out a task, and starts its instance for that.
    pub async fn perform(&self, server: &ServerName, work: Work) -> Result<(), AppError> {
        // First, because the task may be to replace data that cannot start.
        self.assign(server, work).await?;
        self.start_instances(Some(server)).await?;
        self.await_outcome(server).await
    }

    pub async fn assign(&self, server: &ServerName, work: Work) -> Result<Accepted, AppError> {
        let term =
            read_state(&self.client).await?.database(self.resource).map(|database| database.record.term);
        *self.busy.lock().await = Some(server.clone());
        self.set(Some(server), Some(&Task { id: wall_now().0, term, work })).await
    }

    /// Waits for the outcome of the server's task, and removes both.
    pub async fn await_outcome(&self, server: &ServerName) -> Result<(), AppError> {
        let (mut progress, resource) = (Progress::begin(self.context), self.resource);
        let result = loop {
            // In this order, an instance that fails after its task is not taken for one that has not done it.
            let (database, state) = (self.database().await?, read_state(&self.client).await?);
            let (instance, task) = (database.on(server)?, Task::read(&state, resource, Some(server)));
            let outcome = Outcome::read(&state, resource, Some(server));
            match (task, outcome) {
                (Some(task), Some(outcome)) if outcome.id == task.id => break outcome.error,
                (Some(_), _) if instance.is_running => progress.show(instance)?,
                _ => break Some(format!("its instance has stopped ({})", instance.status)),
            }
            sleep(POLL_INTERVAL).await;
        };
        self.remove_task().await?;
        result.map_or(Ok(()), |why| Err(AppError::Failed(format!("on {server}, {why}"))))
    }

    /// Sets or removes an attribute. That of a server ends with its boot.
    pub async fn set<T: Attribute>(
        &self,
        server: Option<&ServerName>,
        value: Option<&T>,
    ) -> Result<Accepted, AppError> {
        let (name, value) = (T::name(self.resource), value.map(T::encode));
        self.client.agent_note(name, server.cloned(), value, server.is_some()).await
    }
}

/// Gives a failure the page of its command, and a remedy that says in which state it has left the database.
pub(super) fn with_remedy(error: AppError, code: &str, remedy: &str) -> AppError {
    match error {
        AppError::Failed(message) => {
            AppError::Coded { code: code.to_owned(), message, remedy: remedy.to_owned(), exit: Exit::Failed }
        }
        other => other,
    }
}
