//! Refuses a request whose forecast shows an outage or a missed aim, unless it is forced.
//!
//! The command line asks for the check, unless a command opts out. Any other gRPC caller has to ask for the check, because
//! programs written against earlier versions cannot force every request. A node's own shutdown does not pass through
//! the service layer, so it is never checked.

use tasuki_actors::handle::NodeStatus;
use tasuki_core::{
    placement::forecast::{
        Hazard,
        impact::{Assessment, assess, is_assessed},
    },
    registry::{Command, State},
};

use super::{
    App, AppError, Caller, Role,
    error::{Exit, Problem},
    internal::request::{self, Options},
    plan::picture,
    wording::{say, worded},
};

/// The code of the refusal, and of the warning in a dry run.
pub const CODE: &str = "TSK-1662";
/// The most hazards in one message, which is sent in a gRPC header.
pub const MAX_SHOWN: usize = 10;

const REMEDY: &str =
    "`tasuki plan` and `tasuki explain GROUP` show the details; add --force to proceed anyway";

/// Runs a request, which is refused for its hazards if `is_checked`.
pub async fn checked<T>(is_checked: bool, work: impl Future<Output = T>) -> T {
    request::run(Options { checks_hazards: is_checked, ..request::options() }, work).await.0
}

fn is_checked() -> bool {
    request::options().checks_hazards
}

/// Passes a request that has no hazards.
///
/// # Errors
/// `TSK-1662`, which lists them.
pub fn refuse(hazards: &[Hazard]) -> Result<(), AppError> {
    describe(hazards).map_or(Ok(()), |hazards| Err(refusal(&hazards)))
}

/// The error for hazards that are already text.
#[must_use]
pub fn refusal(hazards: &str) -> AppError {
    AppError::Coded {
        code: CODE.to_owned(),
        message: say!("nothing was changed: {hazards}", hazards),
        remedy: REMEDY.to_owned(),
        exit: Exit::Refused,
    }
}

fn describe(hazards: &[Hazard]) -> Option<String> {
    let mut clauses: Vec<String> = hazards.iter().take(MAX_SHOWN).map(worded).collect();
    if hazards.len() > MAX_SHOWN {
        clauses.push(say!("and {count} more", count = hazards.len() - MAX_SHOWN));
    }
    (!clauses.is_empty()).then(|| clauses.join("; "))
}

fn is_forced(command: &Command) -> bool {
    matches!(
        command,
        Command::StopGroup { force: true, .. }
            | Command::MoveGroup { force: true, .. }
            | Command::Restart { force: true, .. }
            | Command::ServerStandby { force: true, .. }
    )
}

impl App {
    /// The hazards of a request, for a front end that shows them before it asks for a confirmation.
    ///
    /// # Errors
    /// Not allowed, no quorum.
    pub async fn hazards(&self, by: &Caller, commands: Vec<Command>) -> Result<Vec<Hazard>, AppError> {
        by.must_be(Role::Viewer)?;
        Ok(self.assess(&*self.read().await?, commands).hazards)
    }

    /// The commands to propose for a request: one for each of the given ones.
    pub(crate) async fn vet(&self, commands: Vec<Command>) -> Result<Vec<Command>, AppError> {
        let may_refuse = is_checked() && commands.iter().any(|one| is_assessed(one) && !is_forced(one));
        let needs_destination = matches!(commands[..], [Command::MoveGroup { to: None, .. }]);
        if !may_refuse && !needs_destination {
            return Ok(commands);
        }
        let assessment = self.assess(&*self.node.read().await?, commands);
        if may_refuse {
            refuse(&assessment.hazards)?;
        }
        Ok(assessment.commands)
    }

    /// Like [`App::vet`], for a request of one command.
    pub(crate) async fn vet_one(&self, command: Command) -> Result<Command, AppError> {
        let mut commands = self.vet(vec![command]).await?;
        Ok(commands.swap_remove(0))
    }

    /// The warning of a dry run whose real request would be refused.
    pub(crate) fn hazard_warning(&self, state: &State, command: Command) -> Option<Problem> {
        let message = is_checked().then(|| describe(&self.assess(state, vec![command]).hazards))??;
        Some(Problem {
            code: CODE.to_owned(),
            rendered: format!("warning[{CODE}]: {message}\n  = remedy: {REMEDY}"),
            message,
            remedy: REMEDY.to_owned(),
            warning: true,
            ..Problem::default()
        })
    }

    /// Adds a command's hazards to the request for its confirmation. Needs no quorum.
    pub(crate) fn with_hazards(&self, question: String, command: Command) -> String {
        match describe(&self.assess(&self.applied(), vec![command]).hazards) {
            Some(hazards) => format!("{question}; {hazards}"),
            None => question,
        }
    }

    fn assess(&self, state: &State, commands: Vec<Command>) -> Assessment {
        let node = self.node.status();
        let mut snapshot = picture(state, &self.node.view(), &node);
        // A shutdown needs only a record that can be changed. Just after a server's return, it does not name both yet.
        if matches!(commands[..], [Command::ServerLeave { .. }]) {
            snapshot.no_tie_break = is_record_unavailable(state, &node);
        }
        assess(&snapshot, commands)
    }
}

/// Whether the tie-break's store does not answer, or has lost its record (R17).
fn is_record_unavailable(state: &State, node: &NodeStatus) -> bool {
    let was_made = state.tie_break.as_ref().is_some_and(|note| note.value.made);
    node.tie_break.as_ref().is_some_and(|seen| seen.problem.is_some() || was_made && seen.record.is_none())
}
