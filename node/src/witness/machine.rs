//! Stubs for the ports that a witness lacks. None of its actors uses them, and any attempt to run something
//! is refused.

use std::{collections::BTreeSet, path::Path};

use async_trait::async_trait;
use tasuki_actors::ports::{
    AgentError, DiskBeat, FenceAttempt, Fencer, Guard, Prober, RegisterError, RegisterLocation,
    ResourceAgent, ResourceRequest, RunStatus, Swap, TieBreakRegister, VotingFileError, VotingFiles,
};
use tasuki_core::{
    ids::{GroupName, ResourceName},
    membership::tie_break::Record,
    monitor::{ProbeError, ProbeOutput, ProbeRequest},
    registry::state::AfterStop,
    time::Timestamp,
};
use tokio::sync::oneshot;

const REFUSAL_REASON: &str = "a witness runs nothing";

/// A machine on which nothing runs.
#[derive(Clone, Copy, Debug)]
pub(super) struct NoMachine;

#[async_trait]
impl Guard for NoMachine {
    fn renew(&self, _end: Timestamp) {}

    fn lease_end(&self) -> Option<Timestamp> {
        None
    }

    fn held_nothing(&self) -> bool {
        true
    }

    async fn end_lease(&self) -> Result<(), String> {
        Ok(())
    }

    fn stand_down(&self, _why: &str) {}

    fn reset(&self, _why: &str) {}

    fn leave(&self, _after: AfterStop) {}
}

#[async_trait]
impl ResourceAgent for NoMachine {
    async fn start(&self, _: &ResourceRequest) -> Result<Option<oneshot::Receiver<String>>, AgentError> {
        Err(AgentError::Failed(REFUSAL_REASON.into()))
    }

    async fn stop(&self, _: &ResourceRequest) -> Result<(), AgentError> {
        Ok(())
    }

    async fn probe(&self, _: &ResourceRequest) -> Result<RunStatus, AgentError> {
        Ok(RunStatus::Stopped)
    }

    async fn running(&self) -> Result<BTreeSet<(GroupName, ResourceName)>, AgentError> {
        Ok(BTreeSet::new())
    }

    async fn clean(&self, _: &GroupName, _: &ResourceName) -> Result<(), AgentError> {
        Ok(())
    }
}

#[async_trait]
impl Prober for NoMachine {
    async fn look(&self, _: &ProbeRequest) -> Result<ProbeOutput, ProbeError> {
        Err(ProbeError::NotRun(REFUSAL_REASON.into()))
    }
}

#[async_trait]
impl TieBreakRegister for NoMachine {
    async fn read(&self, _: &RegisterLocation) -> Result<Option<Record>, RegisterError> {
        Err(RegisterError::Unusable(REFUSAL_REASON.into()))
    }

    async fn swap(
        &self,
        _: &RegisterLocation,
        _: Option<&Record>,
        _: &Record,
    ) -> Result<Swap, RegisterError> {
        Err(RegisterError::Unusable(REFUSAL_REASON.into()))
    }
}

#[async_trait]
impl VotingFiles for NoMachine {
    async fn exchange(&self, _: &Path, _: &DiskBeat) -> Result<Vec<DiskBeat>, VotingFileError> {
        Err(VotingFileError::Failed(REFUSAL_REASON.into()))
    }
}

#[async_trait]
impl Fencer for NoMachine {
    async fn act(&self, _: &FenceAttempt) -> Result<(), String> {
        Err(REFUSAL_REASON.into())
    }
}
