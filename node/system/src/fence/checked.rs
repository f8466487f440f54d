//! Runs a fence agent only after checking its device against the agent's metadata. The check at a push does not
//! replace this one: a stored configuration may predate it, and an agent may have been installed or changed since.

use std::{collections::BTreeMap, path::Path, time::Duration};

use tasuki_core::{
    config::{AgentDevice, AgentMetadata},
    ids::ServerName,
};
use tokio::time::Instant;

use super::{FenceError, agent::Agent, find_program, run::Run, switch::Switch};
use crate::agent_metadata;

/// Maximum bytes of metadata.
const MAX_METADATA_BYTES: usize = 1 << 20;

/// An agent's metadata; `None` if it prints none, as an agent written for one site may.
///
/// # Errors
/// If the agent cannot be run, or does not exit by itself within `limit`.
pub async fn metadata(program: &Path, limit: Duration) -> Result<Option<AgentMetadata>, FenceError> {
    let run = Run {
        program: &find_program(program)?,
        arguments: &[],
        input: "action=metadata\n".to_owned(),
        environment: &BTreeMap::new(),
        secrets: Vec::new(),
        what: format!("{} (metadata)", program.display()),
    };
    let (ended, printed) = run.capture(limit, MAX_METADATA_BYTES).await?;
    if ended.code.is_none() {
        return Err(FenceError::Failed { what: run.what, how: ended.how, output: ended.output });
    }
    Ok(agent_metadata::parse(&printed).ok())
}

/// Powers `target` off and verifies that, within the device's timeout.
///
/// # Errors
/// If the device does not confirm it, or its confirmation would prove nothing.
pub async fn off(device: AgentDevice<'_>, target: &ServerName) -> Result<(), FenceError> {
    let end = Instant::now() + device.config.timeout;
    refuse_hazards(device, &[target]).await?;
    switch(device, target).off(time_until(end)).await
}

/// Tests that the device is safe for all of its servers, and that it answers for `target`. Where each server has its
/// own management controller, tests those of all servers but `local`, which never fences itself.
///
/// # Errors
/// The first failure.
pub async fn test(
    device: AgentDevice<'_>,
    target: &ServerName,
    local: &ServerName,
) -> Result<(), FenceError> {
    let end = Instant::now() + device.config.timeout;
    let servers: Vec<&ServerName> = device.servers().collect();
    refuse_hazards(device, &servers).await?;
    switch(device, target).monitor(time_until(end)).await?;
    for server in servers {
        if device.ports_are_addresses() && server != target && server != local {
            switch(device, server).monitor(time_until(end)).await?;
        }
    }
    Ok(())
}

async fn refuse_hazards(device: AgentDevice<'_>, targets: &[&ServerName]) -> Result<(), FenceError> {
    let metadata = metadata(device.program, device.config.timeout).await?;
    let device = device.with_metadata(metadata.as_ref());
    let hazard = targets.iter().find_map(|target| device.hazard(target));
    hazard.map_or(Ok(()), |hazard| Err(FenceError::Unsafe(hazard)))
}

fn switch<'a>(device: AgentDevice<'a>, target: &'a ServerName) -> Switch<'a> {
    let (program, parameters) = (device.program, device.parameters);
    Switch::Agent(Agent { program, parameters, target: target.as_str(), port: device.config.port_of(target) })
}

/// In whole milliseconds, because error messages show it.
fn time_until(end: Instant) -> Duration {
    let left = end.saturating_duration_since(Instant::now());
    Duration::new(left.as_secs(), left.subsec_millis() * 1_000_000)
}
