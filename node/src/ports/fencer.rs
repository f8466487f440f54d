//! Implements the `Fencer` port: fence agents, scripts, and reservations on shared disks.

use async_trait::async_trait;
use tasuki_actors::ports::{FenceAction, FenceAttempt, Fencer};
use tasuki_core::{
    config::{AgentDevice, FenceKind},
    ids::{Lineage, ServerName},
};
use tasuki_system::fence::{
    agent::Agent,
    checked,
    reservation::{cut_off, keep, key_of, monitor, register},
    script::Script,
    switch::Switch,
};

#[derive(Debug)]
pub struct SystemFencer {
    me: ServerName,
    lineage: Lineage,
}

impl SystemFencer {
    #[must_use]
    pub fn new(me: ServerName, lineage: Lineage) -> Self {
        Self { me, lineage }
    }

    /// A server's reservation key: configured in hexadecimal, or derived from its name.
    fn key(&self, attempt: &FenceAttempt, server: &ServerName) -> Result<u64, String> {
        let Some(text) = attempt.config.ports.get(server) else {
            return Ok(key_of(self.lineage.as_str(), server.as_str()));
        };
        let digits = text.trim_start_matches("0x");
        let key = u64::from_str_radix(digits, 16).ok().filter(|key| *key != 0);
        key.ok_or_else(|| format!("`{text}` is not a reservation key: write it as 0x and up to 16 digits"))
    }

    async fn switch(&self, attempt: &FenceAttempt) -> Result<(), String> {
        let (target, port) = (attempt.target.as_str(), attempt.config.port_of(&attempt.target));
        let limit = attempt.config.timeout;
        let device = match &attempt.config.kind {
            FenceKind::Agent { program, parameters, .. } => {
                Switch::Agent(Agent { program, parameters, target, port })
            }
            FenceKind::Script { program } => {
                Switch::Script(Script { program, local: self.me.as_str(), target, port })
            }
            FenceKind::Reservation { devices } => return self.reserve(attempt, devices).await,
            // The fencing actor waits instead.
            FenceKind::Watchdog => {
                return Err("a watchdog accepts no commands: its timeout has to expire".to_owned());
            }
        };
        let done = match (attempt.action, AgentDevice::named(&attempt.cluster, &attempt.device)) {
            (FenceAction::Off, Some(agent)) => checked::off(agent, &attempt.target).await,
            (FenceAction::Off, None) => device.off(limit).await,
            (FenceAction::On, _) => device.on(limit).await,
            (FenceAction::Monitor, Some(agent)) => checked::test(agent, &attempt.target, &self.me).await,
            (FenceAction::Monitor, None) => device.monitor(limit).await,
            (FenceAction::Keep, _) => Ok(()), // it stays on by itself
        };
        done.map_err(|error| error.to_string())
    }

    async fn reserve(&self, attempt: &FenceAttempt, disks: &[std::path::PathBuf]) -> Result<(), String> {
        let (disks, limit) = (disks.to_vec(), attempt.config.timeout);
        let own = self.key(attempt, &self.me)?;
        let done = match attempt.action {
            FenceAction::Off => cut_off(disks, own, self.key(attempt, &attempt.target)?, limit).await,
            // A server can register only its own key.
            FenceAction::On if attempt.target != self.me => {
                return Err(format!("{} has to register itself", attempt.target));
            }
            FenceAction::On => register(disks, own, limit).await,
            FenceAction::Keep => keep(disks, own, limit).await,
            FenceAction::Monitor => monitor(disks, own, limit).await,
        };
        done.map_err(|error| error.to_string())
    }
}

#[async_trait]
impl Fencer for SystemFencer {
    async fn act(&self, attempt: &FenceAttempt) -> Result<(), String> {
        self.switch(attempt).await
    }
}
