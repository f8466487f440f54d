//! Rebuilds a replica of the only server that could start its group (R51). The registry counts that replica as up to date,
//! and no primary can say otherwise. Outdating it splits the group, which is then resynced offline.

use std::time::Duration;

use tasuki_core::{
    ids::{ServerName, VolumeName},
    mirror::{
        DiskState,
        group::{GroupReplicas, only_complete_server},
        rebuild::Condition,
    },
    registry::{
        Command, Key, State,
        mirror::{Volume, VolumeCommand},
    },
};
use tokio::time::{Instant, sleep};

use super::{LocalReplica, MirrorRequest, MirrorRequestResult, requests::refusal};
use crate::{App, AppError, Caller};

/// For both servers to open their replicas, which they try every second or two.
const OPEN_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

impl App {
    async fn replica_on(
        &self,
        by: &Caller,
        state: &State,
        volume: &VolumeName,
        server: &ServerName,
    ) -> Option<LocalReplica> {
        self.replicas_on(by, state, server).await.ok()?.into_iter().find(|replica| replica.volume == *volume)
    }

    /// `None` if the server does not answer.
    pub(super) async fn condition_on(
        &self,
        by: &Caller,
        state: &State,
        volume: &VolumeName,
        server: &ServerName,
    ) -> Option<Condition> {
        self.replica_on(by, state, volume, server).await.map(|it| Condition::of(it.disk, &it.problem))
    }

    /// The only complete server, if it cannot use its replica.
    pub(super) async fn blocking_replica(
        &self,
        by: &Caller,
        state: &State,
        volume: &VolumeName,
    ) -> Option<ServerName> {
        let server = only_complete_server(state, volume)?;
        (self.condition_on(by, state, volume, &server).await? != Condition::Usable).then_some(server)
    }

    /// A server whose replica works, and will still open in the next generation.
    async fn working_source(
        &self,
        by: &Caller,
        state: &State,
        volume: &VolumeName,
        facts: &Volume,
    ) -> Option<ServerName> {
        for server in &facts.good {
            // A resync finishes in spite of bad blocks.
            let works = |it: &LocalReplica| it.problem.is_empty() || it.problem.starts_with("TSK-1869");
            let replica = self.replica_on(by, state, volume, server).await.filter(works);
            if replica.is_some_and(|it| it.disk == DiskState::UpToDate && it.generation == facts.generation) {
                return Some(server.clone());
            }
        }
        None
    }

    pub(super) async fn rebuild_offline(
        &self,
        by: &Caller,
        state: &State,
        volume: &VolumeName,
        target: &ServerName,
        request: &MirrorRequest,
    ) -> Result<MirrorRequestResult, AppError> {
        let item = &state.volumes[volume];
        let group = &item.value.group;
        let source =
            self.working_source(by, state, volume, &item.value).await.filter(|source| source != target);
        let source = source.ok_or_else(|| {
            refusal(
                format!(
                    "the replica of {volume} on {target} is unusable, and no other is up to date and working"
                ),
                "repair its drive, or start a server that `tasuki mirror status` shows as up to date",
            )
        })?;
        let has_owner = state.groups.get(group).is_some_and(|entry| entry.ownership.value.owner.is_some());
        if has_owner || state.is_unmanaged(group) {
            return Err(refusal(
                format!(
                    "the replica of {volume} on {target} can be rebuilt only while {group} is stopped and managed"
                ),
                &format!("end any maintenance or suspension, run `tasuki group stop {group}`, and try again"),
            ));
        }
        let command = VolumeCommand::Outdate {
            server: target.clone(),
            epoch: item.value.epoch,
            copies: [target.clone()].into(),
        };
        let mut read = GroupReplicas::around(state, volume).required_reads(volume, &command);
        read.push((Key::Volume(volume.clone()), item.modified));
        self.propose_if_unchanged(by, Command::Volume { volume: volume.clone(), command }, read).await?;
        self.begin_offline_resync(by, volume, target, request).await?;
        Ok(MirrorRequestResult { server: source, copies: vec![target.clone()], size: 0 })
    }

    /// Repeats the request until the source takes it, or an automatic resync has finished.
    async fn begin_offline_resync(
        &self,
        by: &Caller,
        volume: &VolumeName,
        target: &ServerName,
        request: &MirrorRequest,
    ) -> Result<(), AppError> {
        let deadline = Instant::now() + OPEN_TIMEOUT;
        let mut why = String::new();
        while Instant::now() < deadline {
            let state = self.node.read().await?;
            if state.volumes.get(volume).is_some_and(|item| item.value.good.contains(target)) {
                return Ok(());
            }
            why = match self.replica_on(by, &state, volume, target).await {
                None => format!("{target} does not answer"),
                Some(replica) if replica.disk == DiskState::Diskless => "it is not open".to_owned(),
                Some(_) => match self.send_to_primary(by, volume, request.clone(), false).await {
                    Ok(_) => return Ok(()),
                    Err(error) => error.to_string(),
                },
            };
            sleep(POLL_INTERVAL).await;
        }
        Err(refusal(
            format!(
                "the replica of {volume} on {target} is now outdated, but its resync has not begun: {why}"
            ),
            "`tasuki mirror status` shows the problem of each replica; correct it, and repeat the rebuild",
        ))
    }
}
