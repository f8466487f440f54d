//! Checks, shows and pushes the cluster configuration. Every reachable server validates it before it is
//! applied.

pub mod differences;
pub(crate) mod local;
pub(super) mod text;
mod witness;

use std::{collections::BTreeSet, time::Duration};

use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use tasuki_config::MOST_SHOWN;
use tasuki_core::{
    config::ClusterConfig,
    ids::{ResourceName, Revision, ServerName},
    internal::{
        replica_sets::{LostRedundancy, lost_redundancy},
        standby_cluster::ignoring_upstream,
    },
    registry::{Author, Command, Key, Level, Proposal, Reply, State, apply, level},
};
use tasuki_storage::json::Json;

use super::{
    App, AppError, Caller, Role,
    consequences::{Consequence, consequences},
    error::{Exit, Problem},
    idempotent,
    joins::addresses_of,
    mount_points,
    ports::LocalCheck,
    secrets, wall_now,
};

/// The code of a warning about a fault on one server that does not block the push.
pub const LOCAL_FAULT: &str = "TSK-1651";
/// How long a server has to apply a configuration before it is shown as behind, and to report its feature
/// level.
const APPLY_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a push waits for an optional feature level: one that stores the operator's text, or isolates.
const TEXT_LEVEL_TIMEOUT: Duration = Duration::from_secs(1);
/// Bounds the text of remote problems, because errors are sent in gRPC headers.
const MAX_PROBLEM_BYTES: usize = 2000;

/// The current configuration, redacted for the caller's role.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShownConfig {
    /// As TOML.
    pub text: String,
    /// The revision that was read.
    pub revision: Revision,
    /// The same as JSON.
    pub config_json: String,
}

/// The result of a push or a dry run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Push {
    /// The revision of the configuration, which is an earlier one if nothing differed; `None` after a dry run.
    pub revision: Option<Revision>,
    /// Each server's answer, by number.
    pub servers: Vec<ServerPush>,
    /// Warnings about the configuration itself, and those of the servers' agents.
    pub warnings: Vec<Problem>,
    /// The effect on running resources.
    #[serde(default)]
    pub consequences: Vec<Consequence>,
}

/// One server's result of a push.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerPush {
    pub server: ServerName,
    pub result: PushResult,
    pub detail: String,
}

/// One server's answer to a new configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PushResult {
    /// Applied on the server.
    Applied,
    /// Validated (dry run).
    Checked,
    /// The server applies it when it returns.
    Unreachable,
    /// The server has not joined yet.
    NotJoined,
    /// Validation failed on the server.
    Refused,
    /// The server responds but has not applied it yet.
    Behind,
}

impl App {
    /// The configuration that this server has applied, redacted for the caller's role.
    #[must_use]
    pub fn stored_config(&self, by: &Caller) -> Option<ClusterConfig> {
        self.applied().config().map(|config| secrets::shown_to(by, &config))
    }

    /// Validates a configuration, also against the current one.
    ///
    /// # Errors
    /// Not allowed. Validation errors are part of the result.
    pub fn config_check(&self, by: &Caller, text: &str, file: &str) -> Result<Vec<Problem>, AppError> {
        by.must_be(Role::Viewer)?;
        Ok(match parse_change(text, file, self.stored_config(by).as_ref()) {
            Ok((config, mut problems)) => {
                let state = self.applied();
                let config = config.at_level(state.level());
                problems.extend(mount_points::problems(&config, Some(&state)));
                if let Err(refused) = would_accept(&state, by, Command::SetConfig { config }) {
                    problems.push(refused_problem(&refused, file));
                }
                problems
            }
            Err(AppError::Config(problems)) => problems,
            Err(other) => return Err(other),
        })
    }

    /// Validates a configuration on every reachable server, then applies it. If it fails on any server,
    /// nothing changes. An unreachable server does not block the push. The current configuration, pushed again,
    /// makes no revision.
    ///
    /// # Errors
    /// Not allowed, an invalid configuration, a server's refusal, no quorum.
    pub async fn config_push(
        &self,
        by: &Caller,
        text: &str,
        file: &str,
        dry_run: bool,
    ) -> Result<Push, AppError> {
        by.must_be(Role::Admin)?;
        let state = self.node.read().await?;
        let (config, warnings) = parse_change(text, file, state.config().as_ref())?;
        super::votes::ensure_same_files(&state, &config)?;
        let read = text::check_no_lost_update(&state, text, &config)?;
        self.adopt_from(by, &state, config, warnings, dry_run, read, text::ConfigSource::File(text)).await
    }

    /// Validates a configuration on every server, then proposes it. `read` holds the revisions that it was
    /// computed from (R12): [`Key::Configuration`] for an edit of the current one.
    pub(super) async fn adopt(
        &self,
        by: &Caller,
        state: &State,
        config: ClusterConfig,
        warnings: Vec<Problem>,
        dry_run: bool,
        read: Vec<(Key, Revision)>,
    ) -> Result<Push, AppError> {
        self.adopt_from(by, state, config, warnings, dry_run, read, text::ConfigSource::Edit).await
    }

    /// Like [`App::adopt`], for any source of the configuration.
    #[expect(clippy::too_many_arguments, reason = "a configuration, and all that is known of it")]
    pub(super) fn adopt_from<'a>(
        &'a self,
        by: &'a Caller,
        state: &'a State,
        config: ClusterConfig,
        mut warnings: Vec<Problem>,
        dry_run: bool,
        read: Vec<(Key, Revision)>,
        wanted: text::ConfigSource<'a>,
    ) -> BoxFuture<'a, Result<Push, AppError>> {
        Box::pin(async move {
            // The level may rise during the wait below, and an edit must not undo the new default.
            let config =
                if state.level() < Level::ISOLATION { wanted.as_written(state, config) } else { config };
            let required = level::of_config(&config.clone().at_level(state.level()));
            let mut wanted_levels = vec![(required, APPLY_TIMEOUT)];
            if state.highest_spoken() >= Level::ROLES {
                wanted_levels.push((Level::ROLES, TEXT_LEVEL_TIMEOUT));
            }
            if state.highest_spoken() >= Level::ISOLATION && level::of_config(&config) > required {
                wanted_levels.push((Level::ISOLATION, TEXT_LEVEL_TIMEOUT));
            }
            wanted_levels.retain(|(level, _)| state.is_soon_at(*level));
            let newer;
            let state = if wanted_levels.is_empty() {
                state
            } else {
                for (wanted_level, within) in wanted_levels {
                    let mut states = self.node.watch();
                    // After a timeout, the refusal names the members that have not reported.
                    let _ =
                        tokio::time::timeout(within, states.wait_for(|state| state.level() >= wanted_level))
                            .await;
                }
                newer = self.node.read().await?;
                &newer
            };
            let nested = mount_points::problems(&config, Some(state));
            if nested.iter().any(|problem| !problem.warning) {
                return Err(AppError::Config(nested));
            }
            warnings.extend(nested);
            warnings.extend(witness::renumbering_warnings(state, &config));
            let command = wanted.command(state, &config);
            let config = config.at_level(state.level());
            let after = would_accept(state, by, command.clone())?;
            let identical = state.versions.back().map(|version| version.revision).filter(|_| match wanted {
                text::ConfigSource::File(_) => after.config_revision() == state.config_revision(),
                text::ConfigSource::Edit => after.config() == state.config(),
                text::ConfigSource::Without(_) | text::ConfigSource::Again(..) => false,
            });
            drop(after);
            let consequences = consequences(state, &config, self.resources.as_deref()).await;
            let text = tasuki_config::to_toml(&config);
            let checked = self.check_on_all_servers(state, &config, &text, Revision(0), &mut warnings).await;
            if let Some(why) = refusal_reasons(&checked) {
                return Err(AppError::ConfigElsewhere(why));
            }
            idempotent::record(identical.is_none());
            if dry_run {
                warnings.extend(self.hazard_warning(state, command));
                return Ok(Push { revision: None, servers: checked, warnings, consequences });
            }
            let revision = match identical {
                Some(revision) => revision,
                None => self.propose_if_unchanged(by, command, read).await?.revision,
            };
            // Use the old endpoints: a server whose endpoint changes opens the new one at once, and closes the
            // old one only at its next start.
            let servers = self.check_on_all_servers(state, &config, "", revision, &mut warnings).await;
            warnings.extend(missed_validations(&checked, &servers));
            Ok(Push { revision: Some(revision), servers, warnings, consequences })
        })
    }

    /// The present configuration and the revision that was read.
    ///
    /// # Errors
    /// Not allowed, no quorum.
    pub async fn config_show(&self, by: &Caller) -> Result<ShownConfig, AppError> {
        by.must_be(Role::Viewer)?;
        let state = self.read().await?;
        let config = state
            .config()
            .ok_or_else(|| AppError::Failed("the registry has no configuration yet".to_owned()))?;
        let config_json = secrets::shown_to(by, &config).to_json().map_err(|error| {
            AppError::Failed(format!("cannot serialise the configuration as JSON: {error}"))
        })?;
        Ok(ShownConfig {
            text: text::render_for_caller(&state, by, &config),
            revision: state.revision,
            config_json,
        })
    }

    /// Runs the checks that only this server can run, then waits a few seconds at most for revision
    /// `wait_for` to be applied here.
    ///
    /// # Errors
    /// Not allowed, or the text is not a configuration.
    pub fn config_check_here<'a>(
        &'a self,
        by: &'a Caller,
        text: &'a str,
        wait_for: Revision,
    ) -> BoxFuture<'a, Result<LocalCheck, AppError>> {
        Box::pin(async move {
            by.must_be(Role::Viewer)?;
            // The result reveals whether any given file exists. A server asks on behalf of an administrator.
            if !by.is_server() && !text.is_empty() {
                by.must_be(Role::Admin)?;
            }
            let (problems, warnings) = if text.is_empty() {
                Default::default()
            } else {
                let (config, _) = parse_change(text, "", self.applied().config().as_ref())?;
                self.local_problems(&config).await
            };
            let mut states = self.node.watch();
            // A timeout is not an error: the reply carries this server's revision.
            let _ = tokio::time::timeout(APPLY_TIMEOUT, states.wait_for(|s| s.revision >= wait_for)).await;
            let revision = states.borrow().revision;
            Ok(LocalCheck { revision, problems, warnings })
        })
    }

    /// Adds the servers' warnings to `warnings`, each once.
    async fn check_on_all_servers(
        &self,
        state: &State,
        config: &ClusterConfig,
        text: &str,
        wait_for: Revision,
        warnings: &mut Vec<Problem>,
    ) -> Vec<ServerPush> {
        let here = self.node.status().server;
        let questions = config.runners().into_iter().map(|(server, _)| {
            let here = here.clone();
            async move {
                let answer = if *server == here {
                    Some(self.check_locally(config, text, wait_for).await)
                } else if state.presence(server).is_none() {
                    None
                } else {
                    let port = state.settings.as_ref().map_or(0, |settings| settings.value.port);
                    let addresses = addresses_of(state, server);
                    Some(self.fleet.check_there(server, &addresses, port, text, wait_for).await)
                };
                (server, answer)
            }
        });
        let answers = futures::future::join_all(questions).await;
        let checks = answers.iter().filter_map(|(_, answer)| answer.as_ref()?.as_ref().ok());
        let mut seen = BTreeSet::new();
        warnings.extend(
            checks.flat_map(|check| &check.warnings).filter(|one| seen.insert(one.message.clone())).cloned(),
        );
        answers.into_iter().map(|(server, answer)| to_server_push(server, answer, wait_for)).collect()
    }

    async fn check_locally(
        &self,
        config: &ClusterConfig,
        text: &str,
        wait_for: Revision,
    ) -> Result<LocalCheck, String> {
        let (problems, warnings) =
            if text.is_empty() { Default::default() } else { self.local_problems(config).await };
        let mut states = self.node.watch();
        let _ = tokio::time::timeout(APPLY_TIMEOUT, states.wait_for(|s| s.revision >= wait_for)).await;
        let revision = states.borrow().revision;
        Ok(LocalCheck { revision, problems, warnings })
    }
}

/// The first few problems, and the number of the rest.
fn summarise_problems(problems: &[String]) -> String {
    let mut length = 0;
    let fits = |problem: &&String| {
        length += problem.len();
        length <= MAX_PROBLEM_BYTES
    };
    let fit = problems.iter().take(MOST_SHOWN).take_while(fits).count().max(1);
    let first = problems[..fit.min(problems.len())].join("; ");
    match problems.len().saturating_sub(fit) {
        0 => first,
        more => format!("{first}; and {more} more"),
    }
}

/// The reasons for a refusal. Servers with the same reason are listed together.
fn refusal_reasons(servers: &[ServerPush]) -> Option<String> {
    let mut reasons: Vec<(&str, Vec<&str>)> = Vec::new();
    for push in servers.iter().filter(|push| push.result == PushResult::Refused) {
        match reasons.iter_mut().find(|(why, _)| *why == push.detail) {
            Some((_, who)) => who.push(push.server.as_str()),
            None => reasons.push((&push.detail, vec![push.server.as_str()])),
        }
    }
    let reasons: Vec<String> =
        reasons.iter().map(|(why, who)| format!("{}: {why}", who.join(", "))).collect();
    (!reasons.is_empty()).then(|| summarise_problems(&reasons))
}

/// A warning for each server that has the configuration, but did not answer its validation. One that still does not
/// answer is listed as unreachable anyway.
fn missed_validations(checked: &[ServerPush], applied: &[ServerPush]) -> Vec<Problem> {
    let is_unreachable = |pushes: &[ServerPush], server: &ServerName| {
        pushes.iter().any(|push| push.server == *server && push.result == PushResult::Unreachable)
    };
    let servers = applied.iter().map(|push| &push.server);
    let missed = servers.filter(|server| is_unreachable(checked, server) && !is_unreachable(applied, server));
    let warning = |server| {
        let message =
            format!("{server} did not answer in time, so the configuration was not validated there");
        server_warning(
            message,
            "run `tasuki check --now` to see whether that server can run its groups".to_owned(),
        )
    };
    missed.map(warning).collect()
}

/// A warning about one server, which has no place in the file.
fn server_warning(message: String, remedy: String) -> Problem {
    Problem {
        code: LOCAL_FAULT.to_owned(),
        rendered: format!("warning[{LOCAL_FAULT}]: {message}\n  = remedy: {remedy}"),
        message,
        remedy,
        warning: true,
        ..Problem::default()
    }
}

fn to_server_push(
    server: &ServerName,
    answer: Option<Result<LocalCheck, String>>,
    wait_for: Revision,
) -> ServerPush {
    let (result, detail) = match answer {
        None => (PushResult::NotJoined, "has not joined; it gets the configuration when it does".to_owned()),
        Some(Err(why)) => {
            (PushResult::Unreachable, format!("{why}; it applies the configuration when it returns"))
        }
        Some(Ok(check)) if !check.problems.is_empty() => {
            (PushResult::Refused, summarise_problems(&check.problems))
        }
        Some(Ok(_)) if wait_for == Revision(0) => (PushResult::Checked, "validation passed".to_owned()),
        // The server's own revision also counts all later changes of the cluster's state.
        Some(Ok(check)) if check.revision >= wait_for => {
            (PushResult::Applied, format!("applied, revision {wait_for}"))
        }
        Some(Ok(_)) => (PushResult::Behind, "has not applied it yet, and will as it catches up".to_owned()),
    };
    ServerPush { server: server.clone(), result, detail }
}

/// Dry run: applies the command to a copy of the registry, and returns that.
fn would_accept(state: &State, by: &Caller, command: Command) -> Result<State, AppError> {
    let proposal = Proposal {
        id: None,
        author: Author::Operator(by.name.clone()),
        at: wall_now(),
        lineage: state.lineage.clone(),
        read: Vec::new(),
        reason: None,
        command,
    };
    let mut copy = state.clone();
    match apply(&mut copy, &proposal) {
        Reply::Applied { .. } => {
            refuse_late_upstream(state, &copy)?;
            refuse_lost_redundancy(state, &copy).map(|()| copy)
        }
        Reply::Refused(refusal) => Err(AppError::Refused(refusal)),
    }
}

/// An operator who adds `upstream` expects a standby. This database would ignore the key, and accept writes.
fn refuse_late_upstream(before: &State, after: &State) -> Result<(), AppError> {
    let is_new = |name: &&ResourceName| !ignoring_upstream(before).any(|earlier| earlier == *name);
    let Some(name) = ignoring_upstream(after).find(is_new) else { return Ok(()) };
    Err(AppError::Coded {
        code: "TSK-1988".to_owned(),
        message: format!("{name} has had a primary of its own, so it cannot become a standby cluster"),
        remedy: "remove `upstream`, or give the resource another name and an empty directory".to_owned(),
        exit: Exit::Refused,
    })
}

fn refuse_lost_redundancy(before: &State, after: &State) -> Result<(), AppError> {
    let Some(LostRedundancy { volume, dropped }) = lost_redundancy(before, after) else { return Ok(()) };
    let dropped: Vec<&str> = dropped.iter().map(ServerName::as_str).collect();
    Err(AppError::Coded {
        code: "TSK-1872".to_owned(),
        message: format!(
            "{volume} would lose its up-to-date replica on {} before another server has one",
            dropped.join(" and ")
        ),
        remedy: format!(
            "replace one server at a time, and wait until `tasuki mirror status {volume}` shows the new replica as up to date"
        ),
        exit: Exit::Refused,
    })
}

fn refused_problem(refused: &AppError, file: &str) -> Problem {
    Problem {
        code: refused.code().to_owned(),
        file: file.to_owned(),
        message: refused.to_string(),
        remedy: refused.remedy().to_owned(),
        rendered: format!("error[{}]: {refused}\n  = remedy: {}", refused.code(), refused.remedy()),
        ..Problem::default()
    }
}

/// Parses a configuration, and returns it with its warnings.
///
/// # Errors
/// Every error in it.
pub fn parse(text: &str, file: &str) -> Result<(ClusterConfig, Vec<Problem>), AppError> {
    parse_change(text, file, None)
}

/// Like [`parse`], for a text that replaces `stored`, whose faults are only warnings.
pub(crate) fn parse_change(
    text: &str,
    file: &str,
    stored: Option<&ClusterConfig>,
) -> Result<(ClusterConfig, Vec<Problem>), AppError> {
    match tasuki_config::parse_change(text, file, stored) {
        Ok(loaded) => Ok((loaded.config, loaded.warnings.iter().map(problem).collect())),
        Err(errors) => Err(AppError::Config(errors.problems().iter().map(problem).collect())),
    }
}

/// Converts a problem of the configuration crate for the front ends.
#[must_use]
pub fn problem(from: &tasuki_config::Problem) -> Problem {
    let position = |position: Option<usize>| position.and_then(|n| u32::try_from(n).ok()).unwrap_or(0);
    Problem {
        code: from.code.to_string(),
        file: from.file.clone(),
        line: position(from.line),
        column: position(from.column),
        message: from.message.clone(),
        remedy: from.remedy.clone(),
        warning: from.is_warning(),
        rendered: from.render(false),
    }
}

// Former names.
#[doc(hidden)]
pub use self::ShownConfig as Shown;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_that_answers_only_after_the_validation_gets_a_warning() {
        use PushResult::{Applied, Checked, Unreachable};
        let pushes = |results: [PushResult; 3]| {
            let push = |(server, result): (&str, _)| ServerPush {
                server: server.into(),
                result,
                detail: String::new(),
            };
            ["kiki", "lala", "mimi"].into_iter().zip(results).map(push).collect::<Vec<_>>()
        };
        let warnings = missed_validations(
            &pushes([Checked, Unreachable, Unreachable]),
            &pushes([Applied, Applied, Unreachable]),
        );
        assert!(
            matches!(&warnings[..], [one] if one.rendered.contains("lala did not answer")),
            "{warnings:?}"
        );
    }

    #[test]
    fn a_common_message_is_reported_once_and_bounded() {
        let refused = |server: &str, problems: &[String]| ServerPush {
            server: server.into(),
            result: PushResult::Refused,
            detail: summarise_problems(problems),
        };
        let (one, many) = (vec!["x is missing".to_owned()], vec!["y is missing".to_owned(); 5000]);
        let fine = ServerPush { result: PushResult::Checked, ..refused("nana", &one) };
        assert_eq!(refusal_reasons(std::slice::from_ref(&fine)), None);
        let all = [refused("kiki", &one), refused("lala", &many), refused("mimi", &one), fine];
        let text = refusal_reasons(&all).unwrap_or_default();
        assert!(text.starts_with("kiki, mimi: x is missing; lala: y is missing; y is missing"), "{text}");
        assert!(text.ends_with("; and 4980 more") && text.len() < 500, "{text}");
    }
}
