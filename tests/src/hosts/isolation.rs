//! Observes isolation. A server that rides through keeps its pids and its incarnation, so neither of them
//! proves that no lease expired.

use std::io;

use tasuki_core::registry::{Level, level::KNOWN};
use tasuki_proto::v1 as wire;

use super::{Cluster, GROUP, await_some, await_true};
use crate::network::presence::{Activity, activity, resource_cgroup};

impl Cluster {
    /// Waits until every server has applied the feature level that isolates. A new cluster starts below it.
    pub fn await_isolation_level(&self) -> io::Result<()> {
        self.await_level(Level::ISOLATION)
    }

    /// The same for the highest level of this build.
    pub fn await_newest_level(&self) -> io::Result<()> {
        self.await_level(KNOWN)
    }

    fn await_level(&self, level: Level) -> io::Result<()> {
        let has_level = |server: usize| {
            self.calls().status(&self.data(server)).is_ok_and(|status| status.level >= level.0)
        };
        await_true(&format!("feature level {}", level.0), || Ok((0..self.size()).all(has_level)))
    }

    /// The state of a resource's processes, as the kernel reports it.
    #[must_use]
    pub fn activity(&self, server: usize, group: &str, resource: &str) -> Activity {
        resource_cgroup(self.lab(), server, group, resource).map_or(Activity::Absent, |path| activity(&path))
    }

    /// The same for the service of [`GROUP`].
    #[must_use]
    pub fn service_activity(&self, server: usize) -> Activity {
        self.activity(server, GROUP, "web")
    }

    /// The recent ride-throughs in the history, as `server` has applied it.
    pub fn ride_throughs(&self, server: usize) -> io::Result<Vec<wire::Change>> {
        let mut changes = await_some("history", || Ok(self.calls().history(&self.data(server), 2000).ok()))?;
        changes.retain(|change| change.what.contains("rode through"));
        Ok(changes)
    }

    /// Waits until a server with a quorum shows `server` as down, with no group that waits for it.
    pub fn await_declared_dead(&self, server: usize) -> io::Result<()> {
        let is_down = |one: &wire::ServerStatus| {
            one.name == self.lab().name(server)
                && one.state() == wire::ServerState::Down
                && one.groups.is_empty()
        };
        await_true("server that is declared dead", || {
            Ok(self.status().is_ok_and(|status| status.servers.iter().any(is_down)))
        })
    }
}
