//! What a probe's result means for its monitor. Only a failure starts recovery.

use super::probe::{ProbeError, ProbeOutput};
use crate::config::MonitorKind;

/// The outcome of a health check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProbeOutcome {
    /// Healthy, or the fault.
    Judged(Result<(), String>),
    /// Degraded or unknown: recovery would not help.
    Doubtful(String),
    /// The probe could not be run in time, so the target's state is unknown.
    Late(String),
}

impl ProbeOutcome {
    /// Classifies the result of a probe for a monitor of this kind.
    #[must_use]
    pub fn of(kind: &MonitorKind, result: Result<ProbeOutput, ProbeError>) -> Self {
        match result {
            Ok(ProbeOutput { code: 0, .. }) => Self::Judged(Ok(())),
            Ok(ProbeOutput { code, first_line }) if first_line.is_empty() => {
                Self::Judged(Err(format!("exit code {code}")))
            }
            Ok(ProbeOutput { code, first_line }) => {
                Self::Judged(Err(format!("exit code {code}: {first_line}")))
            }
            Err(ProbeError::Degraded(why) | ProbeError::NotRun(why)) if !kind.fails_when_degraded() => {
                Self::Doubtful(why)
            }
            Err(ProbeError::Failed(why) | ProbeError::Degraded(why) | ProbeError::NotRun(why)) => {
                Self::Judged(Err(why))
            }
            Err(ProbeError::Late(why)) => Self::Late(why),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{
        ProbeOutcome::{Doubtful, Judged, Late},
        *,
    };
    use crate::{
        config::{TypedConfig, Value},
        registry::Level,
    };

    fn http(values: &[(&str, &str)]) -> MonitorKind {
        let values = values.iter().map(|(key, text)| ((*key).to_owned(), Value::String((*text).to_owned())));
        let per_server = Default::default();
        MonitorKind::Look(TypedConfig { name: "http".into(), values: values.collect(), per_server })
    }

    fn outcomes(kind: &MonitorKind) -> [ProbeOutcome; 4] {
        [ProbeError::Failed, ProbeError::Degraded, ProbeError::NotRun, ProbeError::Late]
            .map(|error| ProbeOutcome::of(kind, Err(error("why".to_owned()))))
    }

    #[test]
    fn only_a_failure_asks_for_recovery_unless_configured_otherwise() {
        let why = || "why".to_owned();
        let failed = || Judged(Err(why()));
        assert_eq!(outcomes(&http(&[])), [failed(), Doubtful(why()), Doubtful(why()), Late(why())]);
        assert_eq!(outcomes(&http(&[("on_degraded", "fail")])), [failed(), failed(), failed(), Late(why())]);
    }

    #[test]
    fn a_program_fails_by_its_exit_code() {
        let kind = MonitorKind::Exec { command: Vec::new(), user: None, directory: None };
        let exit =
            |code, line: &str| ProbeOutcome::of(&kind, Ok(ProbeOutput { code, first_line: line.into() }));
        assert_eq!(exit(0, "fine"), Judged(Ok(())));
        assert_eq!(exit(3, ""), Judged(Err("exit code 3".into())));
        assert_eq!(exit(3, "no answer"), Judged(Err("exit code 3: no answer".into())));
    }

    #[test]
    fn keys_that_older_versions_would_ignore_need_their_level() {
        let levels = [&[][..], &[("on_degraded", "fail")], &[("verify", "ca")]].map(|own| http(own).level());
        assert_eq!(levels, [Level::TYPES, Level::MAINTENANCE, Level::MAINTENANCE]);
    }
}
