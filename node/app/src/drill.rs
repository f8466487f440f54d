//! Drills. The caller conducts one; the owner injects the fault when it sees the record in the registry.

use std::time::Duration;

use tasuki_actors::handle::Accepted;
use tasuki_core::{
    drill::{
        plan::{self, DrillPlan, DrillRefusal, DrillRequest, MAX_TIMEOUT},
        progress::{DrillProgress, progress},
        record::{Drill, DrillFault, DrillStep},
    },
    ids::{Epoch, GroupName, Revision},
    registry::{Command, State},
};

use super::{App, AppError, Caller, Role, error::Exit, plan::broken, status, wall_now};

/// The limit for the recovery, and again for the restoration, if the caller names none.
pub const DEFAULT_TIMEOUT: Duration = Duration::from_secs(120);

impl App {
    /// What a drill would do.
    ///
    /// # Errors
    /// Not allowed, no quorum, or the drill is refused.
    pub async fn drill_plan(
        &self,
        by: &Caller,
        group: GroupName,
        fault: &str,
        timeout: Option<Duration>,
    ) -> Result<DrillPlan, AppError> {
        let snapshot = self.plan_picture(by).await?;
        let (fault, timeout) = (parse(fault)?, timeout.unwrap_or(DEFAULT_TIMEOUT));
        if timeout > MAX_TIMEOUT {
            return Err(AppError::Invalid("the timeout of a drill is at most 1h".to_owned()));
        }
        let config = snapshot.state.groups.get(&group).and_then(|entry| entry.config.as_ref());
        if fault == DrillFault::Service
            && config.is_some_and(|config| !plan::may_have_processes(&config.value))
        {
            let remedy =
                "name the group or instance that runs the service, such as 'pg#1', or use `--fault kill`";
            return Err(refused(&format!("{group} has no process that could be killed"), remedy.to_owned()));
        }
        let client = self.node.status().server;
        let links_down = broken(&client, &self.node.view());
        let request = DrillRequest { group, fault, client, timeout };
        plan::plan(&snapshot, &links_down, &request).map_err(|refusal| match refusal {
            DrillRefusal::Registry(refusal) => AppError::Refused(refusal),
            other => refused(&other.to_string(), other.remedy()),
        })
    }

    /// Begins a drill whose plan, with this epoch and these affected groups, the caller has confirmed. The revision
    /// is the drill's id.
    ///
    /// # Errors
    /// Not allowed, no quorum, the drill is refused, or its plan has changed.
    pub async fn drill_begin(
        &self,
        by: &Caller,
        group: GroupName,
        fault: &str,
        timeout: Option<Duration>,
        (epoch, affected): (Epoch, &[GroupName]),
    ) -> Result<Accepted, AppError> {
        by.must_be(Role::Operator)?;
        by.must_be(role_for(parse(fault)?))?;
        let plan = self.drill_plan(by, group, fault, timeout).await?;
        if plan.epoch != epoch || !plan.affected.iter().map(|one| &one.group).eq(affected) {
            return Err(refused("its plan has changed", "repeat the command to see the new plan".to_owned()));
        }
        self.propose(by, plan.command(wall_now(), timeout.unwrap_or(DEFAULT_TIMEOUT))).await
    }

    /// The state of a drill, as applied on this server.
    ///
    /// # Errors
    /// Not allowed, or the drill is over.
    pub fn drill_progress(&self, by: &Caller, id: Revision) -> Result<DrillProgress, AppError> {
        by.must_be(Role::Viewer)?;
        let state = self.redacted();
        let wait = state.timing().map(|timing| timing.takeover_wait()).unwrap_or_default();
        let servers = status::servers(&state, &self.node.view(), &self.node.status(), false).into_iter();
        let silent = servers.filter(|server| {
            let shortest = server.paths.iter().map(|path| Duration::from_millis(path.state_for_ms)).min();
            server.silent && shortest.is_some_and(|silent| silent >= wait)
        });
        Ok(progress(&state, find(&state, id)?, &silent.map(|server| server.name).collect()))
    }

    /// Prevents the fault if it is not injected yet, and has a killed service restarted.
    ///
    /// # Errors
    /// Not allowed, no quorum, or the drill is over.
    pub async fn drill_abort(&self, by: &Caller, id: Revision) -> Result<Accepted, AppError> {
        self.drill_step(by, id, DrillStep::Abort { id }).await
    }

    /// Ends a drill. With `restore`, its groups get their earlier fail counts back.
    ///
    /// # Errors
    /// Not allowed, no quorum, or the drill is over.
    pub async fn drill_end(&self, by: &Caller, id: Revision, restore: bool) -> Result<Accepted, AppError> {
        self.drill_step(by, id, DrillStep::End { id, restore }).await
    }

    async fn drill_step(&self, by: &Caller, id: Revision, step: DrillStep) -> Result<Accepted, AppError> {
        by.must_be(Role::Operator)?;
        let state = self.applied();
        let drill = find(&state, id)?;
        by.must_be(role_for(drill.fault))?;
        self.propose(by, Command::Drill { group: drill.group.clone(), step }).await
    }
}

fn role_for(fault: DrillFault) -> Role {
    if fault == DrillFault::Move { Role::Operator } else { Role::Admin }
}

fn parse(fault: &str) -> Result<DrillFault, AppError> {
    fault.parse().map_err(AppError::Invalid)
}

fn find(state: &State, id: Revision) -> Result<&Drill, AppError> {
    let found = state.drill.as_ref().filter(|drill| drill.id == id);
    found.ok_or_else(|| AppError::Invalid(format!("drill {id} is not in progress")))
}

/// The error for a drill that has not begun.
#[must_use]
pub fn refused(why: &str, remedy: String) -> AppError {
    let message = format!("the drill is refused: {why}");
    AppError::Coded { code: "TSK-1950".to_owned(), message, remedy, exit: Exit::Refused }
}
