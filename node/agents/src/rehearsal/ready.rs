//! Runs a resource's `ready` command.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    time::Duration,
};

use futures::FutureExt as _;
use tasuki_core::{
    config::{ENVIRONMENT_FILE, ResourceKind},
    group::environment::variables,
    internal::{
        added_keys::{AddedKeys as _, ResourceKeys},
        call_context::plain_start,
        rehearsal::Part,
    },
    registry::State,
    types::POSTGRESQL,
};
use tasuki_system::{
    exec::{CheckOutput, CheckProgram, ExecError, run_check},
    layout::Layout,
};

use super::{
    Candidate, Objection, Validation,
    rota::{Job, Permit, too_slow},
};

const TIMEOUT: Duration = Duration::from_secs(10);
/// The CPU time of a short shell script.
const COST: Duration = Duration::from_millis(8);
const MAX_LINE_CHARS: usize = 200;
/// The variables that describe one start.
const START_VARIABLES: [&str; 4] = ["CLP_EVENT", "CLP_DISK", "TASUKI_EPOCH", "_CRS_CARDINALITY_ID"];

/// `None` if the resource has no such command.
pub(super) fn job<'a>(
    candidate: &Candidate<'a>,
    state: &State,
    layout: &'a Layout,
    mounts: &[PathBuf],
) -> Option<Job<'a>> {
    let command = ResourceKeys::in_registry(&state.types, candidate.name.as_str()).ready?;
    let kind = &candidate.config.resources.get(candidate.name)?.kind;
    let user = kind.program_user().flatten().or_else(|| Some(kind.typed(POSTGRESQL)?.text("user")));
    let environment = environment(candidate, mounts);
    let input = format!("{command:?} {user:?} {environment:?}");
    let run = move |permit: Permit| async move {
        let (command, environment) = (&command, &environment);
        let program = CheckProgram { command, user, directory: None, nice: 0, limit: TIMEOUT, environment };
        objection(run_check(program, layout.data_dir(), permit).await).into_iter().collect::<Validation>()
    };
    let work = Box::new(move |permit| run(permit).boxed());
    Some(Job { name: candidate.name, part: Part::Site, input, cost: COST, work })
}

fn environment(candidate: &Candidate<'_>, mounts: &[PathBuf]) -> BTreeMap<String, String> {
    let mut environment =
        variables(&plain_start(candidate.group, candidate.config, candidate.name, candidate.server));
    environment.retain(|name, _| !START_VARIABLES.contains(&name.as_str()));
    if let ResourceKind::Exec(exec) = &candidate.kind {
        exec.tell(&mut environment);
    }
    // Only the disk's owner could read such a file.
    let is_on_disk = |file: &str| mounts.iter().any(|mount| Path::new(file).starts_with(mount));
    environment.retain(|name, value| name != ENVIRONMENT_FILE || !is_on_disk(value));
    environment
}

fn objection(ended: Result<CheckOutput, ExecError>) -> Option<Objection> {
    let failed = |what: String| Objection::failed(Part::Site, format!("its `ready` command {what}"));
    Some(match ended {
        Ok(CheckOutput { code: 0, .. }) => return None,
        Ok(CheckOutput { code, first_line }) if first_line.is_empty() => {
            failed(format!("ends with exit code {code}; run it by hand to see why"))
        }
        Ok(CheckOutput { first_line, .. }) => {
            let line: String = first_line.chars().take(MAX_LINE_CHARS).collect();
            failed(format!("says: {line}; correct that"))
        }
        // `tasuki_config::check_scripts` reports these, with the other programs.
        Err(ExecError::Missing { .. } | ExecError::NotExecutable { .. }) => return None,
        Err(ExecError::Timeout { .. }) => too_slow(Part::Site),
        Err(ExecError::Io { source, .. }) => Objection::unknown(
            Part::Site,
            format!("its `ready` command could not run: {source}; see the server's load"),
        ),
        Err(ExecError::Failed { how, .. }) => failed(format!("was {how}; run it by hand to see why")),
        Err(error) => failed(format!("cannot run: {error}; correct that, or `ready`")),
    })
}
