//! The latency and the backends of each replica.

use std::time::Duration;

use futures::future::join_all;
use tasuki_core::{
    config::DeviceBackend,
    ids::{ServerName, VolumeName},
    mirror::report::ReplicaReport,
};

use super::{endpoint_of, group_of_disk};
pub use crate::ports::mirrors::ReplicaIo;
use crate::{App, AppError, Caller, Role};

impl ReplicaIo {
    fn of(server: &ServerName, report: ReplicaReport) -> Self {
        let micros = |latency: &Duration| u64::try_from(latency.as_micros()).unwrap_or(u64::MAX);
        let name = |backend| match backend {
            DeviceBackend::Ublk => "ublk",
            DeviceBackend::Nbd => "nbd",
            DeviceBackend::Loop => "loop",
        };
        Self {
            server: server.to_string(),
            device_backend: report.device_backend.map(|backend| name(backend).to_owned()),
            disk_latency_us: report.disk_latency.as_ref().map(micros),
            peer_latency_us: report.peer_latency.values().max().map(micros),
            repaired_blocks: report.repaired_blocks,
            disk_backend: report.disk_backend,
        }
    }
}

impl App {
    /// The I/O of a disk's open replicas, on the servers that answer; with `here`, only on this one.
    ///
    /// # Errors
    /// Not allowed, or no disk of that name.
    pub async fn mirror_io(
        &self,
        by: &Caller,
        volume: &VolumeName,
        here: bool,
    ) -> Result<Vec<ReplicaIo>, AppError> {
        by.must_be(Role::Viewer)?;
        let (state, me) = (self.applied(), self.node.status().server);
        let (_, group) = group_of_disk(&state, volume)?;
        let is_asked =
            |server: &&ServerName| !here && **server != me && state.presence(server).is_some_and(|it| it.up);
        let mut others = Vec::new();
        for server in group.servers.iter().filter(is_asked) {
            let (addresses, port) = endpoint_of(&state, server);
            others.push(async move {
                self.fleet.mirror_io_there(server, &addresses, port, volume).await.unwrap_or_default()
            });
        }
        Ok(self.local_io(volume).into_iter().chain(join_all(others).await.concat()).collect())
    }

    /// The I/O of this server's replica, if that is open. It asks no other server.
    #[must_use]
    pub fn local_io(&self, volume: &VolumeName) -> Option<ReplicaIo> {
        Some(ReplicaIo::of(&self.node.status().server, self.mirrors.as_ref()?.report(volume)?))
    }
}
