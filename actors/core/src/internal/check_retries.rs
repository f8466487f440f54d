//! `check_retries`: how many consecutive failures of a resource's own health check are tolerated.
//!
//! Retries are for a check that may be wrong, such as one that timed out on a busy server. A resource that is known to
//! have exited is recovered at once.

use crate::{config::ResourceKind, group::lifecycle::CheckedState, types::init_script};

/// The exit code of a check, in the convention of `exec`, for a resource that is not running.
const EXIT_NOT_RUNNING: i32 = 1;

/// Whether a check's own exit code proves that the resource is not running. OCF agents and init scripts have a code for
/// that. A program's exit code 1 proves nothing, because most tools use it for every error.
#[must_use]
pub fn proves_exit(kind: &ResourceKind, code: i32) -> bool {
    (kind.has_agent() || init_script(kind.type_name()).is_some()) && kind.check_code(code) == EXIT_NOT_RUNNING
}

/// The results of one resource's checks since it was started or adopted.
#[derive(Clone, Debug, Default)]
pub struct CheckHistory {
    /// The failures since the last check that found it running.
    failures: u32,
    /// The state that this check found.
    last_state: Option<CheckedState>,
    had_processes: bool,
}

/// What is known beside the result of one check.
#[derive(Clone, Copy, Debug)]
pub struct Circumstances {
    pub retries: u32,
    /// See [`proves_exit`].
    pub has_exited: bool,
    /// `None` if that cannot be known.
    pub has_processes: Option<bool>,
}

impl CheckHistory {
    /// Records a result. For a failure that is tolerated, returns the state and the detail to report in its place: the
    /// resource keeps its last state, so that nothing reacts, and is unknown if no check has passed yet.
    pub fn tolerate(&mut self, state: &CheckedState, known: Circumstances) -> Option<(CheckedState, String)> {
        let has_lost_processes = self.had_processes && known.has_processes == Some(false);
        self.had_processes |= known.has_processes == Some(true);
        let why = match state {
            CheckedState::Failed(why) => why,
            CheckedState::Unknown => return None,
            CheckedState::Online | CheckedState::Intermediate => {
                (self.failures, self.last_state) = (0, Some(state.clone()));
                self.had_processes = known.has_processes == Some(true);
                return None;
            }
        };
        self.failures = self.failures.saturating_add(1);
        if known.has_exited || has_lost_processes || self.failures > known.retries {
            return None;
        }
        let detail = format!("failed check {} of {} is tolerated: {why}", self.failures, known.retries);
        Some((self.last_state.clone().unwrap_or(CheckedState::Unknown), detail))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::config::{ExecConfig, TypedConfig};

    /// One letter for each check. Given: `o`nline, `i`ntermediate, `u`nknown, `f`ailed, failed and e`x`ited, or failed
    /// with its processes `g`one. Returned: the state that is reported.
    fn reported(retries: u32, has_processes: Option<bool>, checks: &str) -> String {
        let mut history = CheckHistory::default();
        let report = |letter| {
            let found = match letter {
                'o' => CheckedState::Online,
                'i' => CheckedState::Intermediate,
                'u' => CheckedState::Unknown,
                _ => CheckedState::Failed("slow".into()),
            };
            let has_processes = if letter == 'g' { Some(false) } else { has_processes };
            let known = Circumstances { retries, has_exited: letter == 'x', has_processes };
            match history.tolerate(&found, known).map_or(found, |(state, _)| state) {
                CheckedState::Online => 'o',
                CheckedState::Intermediate => 'i',
                CheckedState::Unknown => 'u',
                CheckedState::Failed(_) => 'f',
            }
        };
        checks.chars().map(report).collect()
    }

    #[test]
    fn only_consecutive_failures_beyond_the_retries_count() {
        assert_eq!(reported(0, None, "of"), "of");
        assert_eq!(reported(2, None, "offoffiff"), "ooooooiii");
        assert_eq!(reported(2, None, "offf"), "ooof");
        assert_eq!(reported(2, None, "ofufuf"), "oououf", "an inconclusive check forgives nothing");
    }

    #[test]
    fn a_tolerated_failure_is_never_the_first_pass() {
        assert_eq!(reported(2, None, "ffo"), "uuo");
    }

    #[test]
    fn a_resource_that_has_exited_gets_no_retries() {
        assert_eq!(reported(5, None, "ox"), "of");
        assert_eq!(reported(5, Some(true), "ofg"), "oof");
        assert_eq!(reported(5, Some(false), "og"), "oo", "a mount never has processes");
    }

    #[test]
    fn only_agents_and_init_scripts_can_prove_an_exit() {
        let typed = |name: &str| {
            let (values, per_server) = (BTreeMap::new(), BTreeMap::new());
            ResourceKind::Typed(TypedConfig { name: name.into(), values, per_server })
        };
        let (agent, script) = (typed("ocf:heartbeat:nginx"), typed("lsb:vsftpd"));
        assert!(proves_exit(&agent, 7) && proves_exit(&script, 3));
        assert!(!proves_exit(&agent, 1) && !proves_exit(&script, 4));
        assert!(!proves_exit(&ResourceKind::Exec(ExecConfig::of(Vec::new())), 1));
    }
}
