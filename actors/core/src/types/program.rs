//! Presents every resource that runs programs as an equivalent `exec` resource, so that all of them share one
//! launcher, one health check and one guard.

use std::borrow::Cow;

use super::{
    OcfCode, PROMOTED, SCRIPT, init_script, lsb, ocf, postgresql, promoted, promoted::AGENT, script,
};
use crate::{
    config::{ExecConfig, ResourceKind, TypedConfig},
    ids::ResourceName,
};

/// The purpose of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Call {
    Start,
    Stop,
    /// A recurring health check.
    Check,
    /// The first check, which finds out whether the resource is running.
    Probe,
    /// Validates the configuration.
    Validate,
    /// Applies new parameters while running.
    Reload,
    /// Notifies the agent of a change to another instance.
    Notify,
}

/// The exit codes of an `exec` resource's check.
const EXIT_NOT_RUNNING: i32 = 1;
const EXIT_RUNNING: i32 = 0;
const EXIT_UNKNOWN: i32 = 3;

impl ResourceKind {
    /// Its programs for a call; `None` if it runs none.
    #[must_use]
    pub fn programs(&self, resource: &ResourceName, call: Call) -> Option<Cow<'_, ExecConfig>> {
        match self {
            Self::Exec(exec) => Some(Cow::Borrowed(exec)),
            Self::Typed(typed) if typed.name.as_str() == SCRIPT => Some(Cow::Owned(script::program(typed))),
            Self::Typed(typed) if typed.name.as_str() == PROMOTED => {
                promoted::program(typed, call).map(Cow::Owned)
            }
            Self::Typed(typed) => {
                let agent = postgresql::as_agent(typed);
                ocf::program(agent.as_ref().unwrap_or(typed), resource, call)
                    .or_else(|| lsb::program(typed))
                    .map(Cow::Owned)
            }
            Self::FloatingIp(_) | Self::MirrorDisk(_) => None,
        }
    }

    /// Translates the exit code of its check to that of an `exec` check.
    #[must_use]
    pub fn check_code(&self, code: i32) -> i32 {
        if init_script(self.type_name()).is_some() {
            return lsb::check_code(code);
        }
        if !self.has_agent() {
            return code;
        }
        match OcfCode::of(code) {
            OcfCode::Promoted => EXIT_RUNNING,
            // The instance is running, but no longer promoted.
            OcfCode::Ok if self.promotes().is_some() => EXIT_NOT_RUNNING,
            OcfCode::Ok => EXIT_RUNNING,
            OcfCode::NotRunning => EXIT_NOT_RUNNING,
            // An outage of the API says nothing about the address.
            _ if self.moves_address() => EXIT_UNKNOWN,
            // Above every code that has another meaning for `exec`.
            OcfCode::Unfit | OcfCode::Misconfigured | OcfCode::Failed => 100_i32.saturating_add(code.max(0)),
        }
    }

    /// Whether a check result (`None`: a timeout) is inconclusive. A failed instance is detected by its own
    /// check, not by that of its promoted role. A slow API is no failure of its address.
    #[must_use]
    pub fn is_silent_about(&self, code: Option<i32>) -> bool {
        if self.moves_address() {
            return code.is_none();
        }
        let is_running = |code| matches!(OcfCode::of(code), OcfCode::Ok | OcfCode::Promoted);
        self.promotes().is_some() && !code.is_some_and(is_running)
    }

    /// Whether a check result means that a promotable instance has failed, and that its agent may recover it
    /// in place.
    #[must_use]
    pub fn may_be_mended(&self, code: i32) -> bool {
        self.is_promotable() && OcfCode::of(code) == OcfCode::Failed
    }

    /// Whether it is fully stopped once its processes have exited, regardless of its agent's `stop`.
    #[must_use]
    pub fn has_only_programs(&self) -> bool {
        let Self::Typed(typed) = self else { return false };
        let agent = if self.promotes().is_some() { typed.text(AGENT) } else { typed.name.as_str() };
        self.is_postgresql() || ocf::OcfAgent::of(agent).is_some_and(ocf::OcfAgent::has_only_programs)
    }

    /// Whether an OCF agent runs it.
    #[must_use]
    pub fn has_agent(&self) -> bool {
        let of_agent = |typed: &TypedConfig| ocf::OcfAgent::of(typed.name.as_str()).is_some();
        self.promotes().is_some()
            || self.is_postgresql()
            || matches!(self, Self::Typed(typed) if of_agent(typed))
    }
}
