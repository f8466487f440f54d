//! Operators' requests for mirrored disks: rebuild, verify, repair, resize, create and force.

use std::time::Duration;

use tasuki_actors::ohas::mirrors::MirrorError;
use tasuki_core::{
    config::GroupConfig,
    ids::{GroupName, Revision, ServerName, VolumeName},
    internal::min_replicas,
    mirror::{DiskState, LinkState, rebuild::Condition, report::BEFORE_RESYNC, state::ResyncRequest},
    registry::{
        Command, Key, State,
        mirror::{VolumeCommand, volumes_of},
    },
};
use tokio::time::timeout;

use super::{
    LocalReplica, PeerStatus, coded, endpoint_of, failed, group_of_disk, known_differences,
    remedies::is_unverified_copy,
};
pub use crate::ports::mirrors::{MirrorRequest, MirrorRequestResult};
use crate::{App, AppError, Caller, Role, config::Push, error::Exit};

/// The phrase that confirms possible data loss.
pub const CONFIRM: &str = "may lose data";
/// The phrase that also confirms the use of a replica that may be half copied.
const CONFIRM_INCONSISTENT: &str = "may be corrupt";

/// Shorter than the timeout of a forwarded request.
const RESIZE_WAIT: Duration = Duration::from_secs(5);

impl App {
    /// Forwards a request to the primary; with `here`, fails unless that is this server.
    ///
    /// # Errors
    /// Not allowed, no such disk, it is not open, or the server's refusal.
    pub async fn mirror_order(
        &self,
        by: &Caller,
        volume: &VolumeName,
        request: MirrorRequest,
        here: bool,
    ) -> Result<MirrorRequestResult, AppError> {
        by.must_be(Role::Operator)?;
        let state = self.applied();
        group_of_disk(&state, volume)?;
        if request == MirrorRequest::Mend {
            return self.repair_local_replica(volume).await;
        }
        if let MirrorRequest::Verify { repair: true, .. } = request {
            return Err(refusal(
                format!("the repair of {volume} does not name the replica whose data is kept"),
                &format!(
                    "run `tasuki mirror verify {volume} --repair --from SERVER`, or send the order `repair` with a `source`"
                ),
            ));
        }
        if let MirrorRequest::Rebuild { server, .. } = &request
            && let Some(target) = self.blocking_replica(by, &state, volume).await
            && server.as_ref().is_none_or(|server| *server == target)
        {
            if server.is_none() {
                return Err(refusal(
                    format!("the replica of {volume} on {target} is unusable, but counts as up to date"),
                    &format!(
                        "`tasuki mirror status` says why; if its data is lost, `tasuki mirror rebuild {volume} --server {target}` overwrites it"
                    ),
                ));
            }
            return self.rebuild_offline(by, &state, volume, &target, &request).await;
        }
        self.send_to_primary(by, volume, request, here).await
    }

    pub(super) async fn send_to_primary(
        &self,
        by: &Caller,
        volume: &VolumeName,
        request: MirrorRequest,
        here: bool,
    ) -> Result<MirrorRequestResult, AppError> {
        let state = self.applied();
        let (group_name, group) = group_of_disk(&state, volume)?;
        let facts = state.volumes.get(volume).map(|item| &item.value).filter(|facts| state.is_open(facts));
        let owner = facts.and_then(|facts| facts.owner.clone());
        let owner = owner.ok_or_else(|| not_open(volume, &group_name))?;
        if owner == self.node.status().server {
            return self.handle_request_locally(by, &state, volume, &group, request, owner).await;
        }
        if here {
            let remedy = "`tasuki mirror status` shows which server has it open now; try again";
            return Err(refusal(
                format!("{owner} has {volume} open, but the request was forwarded to a different server"),
                remedy,
            ));
        }
        let (addresses, port) = endpoint_of(&state, &owner);
        self.fleet.mirror_order_there(&owner, &addresses, port, by, volume, &request).await
    }

    async fn repair_local_replica(&self, volume: &VolumeName) -> Result<MirrorRequestResult, AppError> {
        let server = self.node.status().server;
        let Some(mirrors) = &self.mirrors else {
            let why = format!("{server} has no replica of {volume}");
            return Err(refusal(why, "`tasuki mirror status` shows the servers that have one"));
        };
        mirrors.repair_replica(volume).await.map_err(failed)?;
        Ok(MirrorRequestResult { copies: vec![server.clone()], server, size: 0 })
    }

    /// Puts the failed ones among `copies` back in use before their full resync. The request could mean so many
    /// `candidates`.
    async fn repair_failed_replicas(
        &self,
        by: &Caller,
        state: &State,
        volume: &VolumeName,
        copies: &[ServerName],
        candidates: usize,
    ) -> Result<(), AppError> {
        let (group, _) = group_of_disk(state, volume)?;
        let mut failed = Vec::new();
        for copy in copies {
            match self.condition_on(by, state, volume, copy).await {
                Some(condition)
                    if !condition.may_overwrite(state.is_newcomer(&group, volume, copy), candidates) =>
                {
                    return Err(protected(volume, copy));
                }
                Some(Condition::Failed | Condition::Protected) => failed.push(copy),
                _ => {}
            }
        }
        for copy in failed {
            let (addresses, port) = endpoint_of(state, copy);
            self.fleet.mirror_order_there(copy, &addresses, port, by, volume, &MirrorRequest::Mend).await?;
        }
        Ok(())
    }

    async fn handle_request_locally(
        &self,
        by: &Caller,
        state: &State,
        volume: &VolumeName,
        group: &GroupConfig,
        request: MirrorRequest,
        me: ServerName,
    ) -> Result<MirrorRequestResult, AppError> {
        let mirrors = self.mirrors.as_ref().ok_or_else(|| {
            refusal(
                format!("this server has no replica of {volume}"),
                "`tasuki mirror status` shows the servers that have one",
            )
        })?;
        let good = state.volumes.get(volume).map(|item| item.value.good.clone()).unwrap_or_default();
        let peers = || group.servers.iter().filter(|server| **server != me);
        let chosen = |only: Option<&ServerName>| -> Result<Vec<ServerName>, AppError> {
            match only {
                Some(server) if peers().any(|peer| peer == server) => Ok(vec![server.clone()]),
                Some(server) => Err(refusal(
                    format!("{server} has no secondary replica of {volume}"),
                    "`tasuki mirror status` shows the servers with replicas",
                )),
                None => Ok(peers().cloned().collect()),
            }
        };
        let good_peer = |only: Option<&ServerName>| -> Result<ServerName, AppError> {
            chosen(only)?.into_iter().find(|copy| good.contains(copy)).ok_or_else(|| {
                refusal(
                    match only.filter(|_| good.len() > 1) {
                        Some(server) => format!(
                            "the replica of {volume} on {server} is not up to date, so it cannot be compared"
                        ),
                        None => {
                            format!("no other replica of {volume} is up to date: there is nothing to compare")
                        }
                    },
                    "wait for the resync to finish, or see `tasuki mirror rebuild`",
                )
            })
        };
        let mut done = MirrorRequestResult { server: me.clone(), copies: Vec::new(), size: 0 };
        match request {
            MirrorRequest::Rebuild { server, full, discard } => {
                let failed_here = mirrors.list().into_iter().any(|own| {
                    own.volume == *volume
                        && own.disk == DiskState::Failed
                        && server.as_ref().is_none_or(|it| *it == me)
                });
                if failed_here {
                    return Err(failed(MirrorError::OpenHere(volume.clone())));
                }
                let mut copies = chosen(server.as_ref())?;
                let candidates = copies.len();
                copies.retain(|copy| full || discard || !good.contains(copy));
                let own =
                    mirrors.list().into_iter().find(|own| own.volume == *volume).map(LocalReplica::from);
                let up_to_date: Vec<_> = copies.iter().filter(|copy| good.contains(*copy)).collect();
                if full && own.as_ref().is_some_and(|own| resyncs_all_secondaries(&own.peers, &up_to_date)) {
                    return Err(refusal(
                        format!(
                            "a full rebuild of both secondaries would leave {volume} with one usable replica"
                        ),
                        &format!(
                            "rebuild one when the other is up to date: `tasuki mirror rebuild {volume} --full --server SERVER`"
                        ),
                    ));
                }
                if full && min_replicas::blocks_writes(state, volume, &up_to_date) {
                    return Err(coded(
                        "TSK-1873",
                        format!(
                            "a full rebuild would leave {volume} with fewer replicas than min_replicas, and stop its group"
                        ),
                        &format!(
                            "`tasuki mirror verify {volume}` compares the replicas without that; or lower min_replicas first"
                        ),
                        Exit::Refused,
                    ));
                }
                if let Some(copy) = copies.iter().find(|copy| !discard && mirrors.is_apart(volume, copy)) {
                    return Err(coded(
                        "TSK-1805",
                        format!(
                            "split brain: the replicas of {volume} here and on {copy} each have data that the other lacks"
                        ),
                        &format!(
                            "`tasuki mirror differences {volume}` lists the differences; --discard {copy} then overwrites the data that only {copy} has, after saving it there"
                        ),
                        Exit::Refused,
                    ));
                }
                let catches_up = !copies.is_empty() && copies.iter().all(|copy| !good.contains(copy));
                if !discard && !catches_up && !known_differences(state, volume, own.as_ref()).is_empty() {
                    return Err(needs_repair(volume));
                }
                if copies.is_empty() {
                    return Err(already_in_sync(volume));
                }
                self.repair_failed_replicas(by, state, volume, &copies, candidates).await?;
                for peer in &copies {
                    let resync = ResyncRequest::Rebuild { peer: peer.clone(), full, discard };
                    mirrors.wish(volume, resync).map_err(failed)?;
                    // R51: this resync waits for those of the group's other disks.
                    for other in volumes_of(group).filter(|other| other != volume) {
                        let resync = ResyncRequest::Rebuild { peer: peer.clone(), full: false, discard };
                        let _it_may_be_stopped = mirrors.wish(&other, resync);
                    }
                }
                done.copies = copies;
            }
            MirrorRequest::Verify { server, .. } => {
                mirrors.verify(volume, &good_peer(server.as_ref())?, false).map_err(failed)?;
                done.copies = peers().filter(|peer| good.contains(*peer)).cloned().collect();
            }
            MirrorRequest::Repair { server, from } => {
                let peer = good_peer(server.as_ref())?;
                if !good.contains(&from) {
                    return Err(refusal(
                        format!("{from} has no up-to-date replica of {volume} to repair from"),
                        "`tasuki mirror status` shows the servers with replicas",
                    ));
                }
                // An older mirror process compares only the named peer, so that must be the source if any peer is.
                mirrors.repair(volume, if from == me { &peer } else { &from }, &from).map_err(failed)?;
                done.copies = peers().filter(|peer| good.contains(*peer)).cloned().collect();
            }
            MirrorRequest::Stop => mirrors.stop(volume).map_err(failed)?,
            MirrorRequest::Pause => mirrors.wish(volume, ResyncRequest::Pause).map_err(failed)?,
            MirrorRequest::Resume => mirrors.wish(volume, ResyncRequest::Resume).map_err(failed)?,
            MirrorRequest::Resize => {
                let grown = timeout(RESIZE_WAIT, mirrors.resize(volume)).await;
                let progress = || mirrors.report(volume).and_then(|report| report.growth);
                done.size = grown.map_err(|_| still_growing(volume, progress()))?.map_err(failed)?;
                if state.volumes.get(volume).is_some_and(|item| done.size <= item.value.size) {
                    return Err(not_grown(volume, done.size));
                }
            }
            MirrorRequest::Mend => return self.repair_local_replica(volume).await,
        }
        Ok(done)
    }

    /// Adds a mirrored disk to a group.
    ///
    /// # Errors
    /// Not allowed, invalid values, a server's refusal, no quorum.
    pub async fn mirror_create(
        &self,
        by: &Caller,
        volume: &VolumeName,
        group: &GroupName,
        keys: Vec<(String, String)>,
        dry_run: bool,
    ) -> Result<Push, AppError> {
        let mut all = vec![("type".to_owned(), "mirror_disk".to_owned())];
        all.extend(keys);
        by.must_be(Role::Admin)?;
        let has_it = |config: &tasuki_core::config::ClusterConfig| {
            let name = volume.as_str();
            config.groups.get(group).is_some_and(|group| group.resources.contains_key(&name.into()))
                && tasuki_config::is_defined_as(config, tasuki_config::Kind::Resource, name, None, &all)
        };
        if let Some(push) = self.already_configured(dry_run, has_it).await? {
            return Ok(push);
        }
        let there = |_: &State| Ok(());
        self.edit(by, dry_run, there, |config| {
            tasuki_config::edit_member_add(config, group.as_str(), volume.as_str(), &all, "mirror create")
        })
        .await
    }

    /// Declares a replica up to date, whatever the others contain, and with it the group's other replicas on that
    /// server. The history records the operator's decision.
    ///
    /// # Errors
    /// Not allowed, not confirmed, no such disk or replica, the volume is open, no quorum.
    pub async fn mirror_force(
        &self,
        by: &Caller,
        volume: &VolumeName,
        server: &ServerName,
        confirm: &str,
    ) -> Result<Revision, AppError> {
        by.must_be(Role::Admin)?;
        let state = self.node.read().await?;
        let (group_name, group) = group_of_disk(&state, volume)?;
        if !group.servers.contains(server) {
            let remedy = "`tasuki mirror status` shows the servers with replicas";
            return Err(refusal(format!("{server} has no replica of {volume}"), remedy));
        }
        let replicas = self.replicas_on(by, &state, server).await.unwrap_or_default();
        let mut replicas =
            replicas.iter().filter(|replica| volumes_of(&group).any(|own| own == replica.volume));
        if confirm != CONFIRM_INCONSISTENT
            && let Some(refusal) =
                replicas.find_map(|replica| refuse_if_half_copied(replica, &group_name, server))
        {
            return Err(refusal);
        }
        if ![CONFIRM, CONFIRM_INCONSISTENT].contains(&confirm) {
            return Err(coded(
                "TSK-1816",
                format!("continuing from the replica on {server} may lose acknowledged writes"),
                &format!("to proceed, add --confirm \"{CONFIRM}\""),
                Exit::Refused,
            ));
        }
        let is_outdated =
            |other: &VolumeName| state.volumes.get(other).is_some_and(|it| !it.value.good.contains(server));
        // R51: the group starts only once all its disks are up to date there, so none is opened in between.
        let others = volumes_of(&group).filter(|other| other != volume && is_outdated(other));
        let mut revision = state.revision;
        for volume in std::iter::once(volume.clone()).chain(others) {
            let key = Key::Volume(volume.clone());
            let read = vec![(key.clone(), state.revision_of(&key))];
            let command =
                Command::Volume { volume, command: VolumeCommand::Force { server: server.clone() } };
            revision = self.propose_if_unchanged(by, command, read).await?.revision;
        }
        Ok(revision)
    }
}

/// Whether a full rebuild of the `up_to_date` secondaries would make all of several secondaries targets of a resync at once.
pub(super) fn resyncs_all_secondaries(peers: &[PeerStatus], up_to_date: &[&ServerName]) -> bool {
    let is_target = |peer: &PeerStatus| {
        up_to_date.contains(&&peer.server) || [LinkState::SyncSource, LinkState::Paused].contains(&peer.link)
    };
    peers.len() > 1 && !up_to_date.is_empty() && peers.iter().all(is_target)
}

/// The phrase that a force needs, given all replicas of the group on the server that is forced.
pub fn phrase_to_force<'a>(mut replicas: impl Iterator<Item = &'a LocalReplica>) -> &'static str {
    if replicas.any(may_be_half_copied) { CONFIRM_INCONSISTENT } else { CONFIRM }
}

/// Whether the replica's resync did not finish, or it is a copy that was never compared.
fn may_be_half_copied(replica: &LocalReplica) -> bool {
    replica.disk == DiskState::Inconsistent || is_unverified_copy(&replica.problem)
}

/// The refusal of a force, if the replica may be half copied.
fn refuse_if_half_copied(replica: &LocalReplica, group: &GroupName, server: &ServerName) -> Option<AppError> {
    if !may_be_half_copied(replica) {
        return None;
    }
    let volume = &replica.volume;
    let (what, better) = if replica.disk == DiskState::Inconsistent {
        let revert = format!(
            "if `tasuki mirror snapshot list` shows `{BEFORE_RESYNC}`, go back to it with `tasuki mirror snapshot revert {group}` before any reboot, and force again"
        );
        ("is inconsistent: its resync did not finish, so it mixes old and new blocks", revert)
    } else {
        (
            "is a copy on another device, which may be incomplete",
            "bring the other server back if you can".to_owned(),
        )
    };
    Some(coded(
        "TSK-1816",
        format!("the replica of {volume} on {server} {what}; its file system can be corrupt"),
        &format!(
            "{better}; to use the replica as it is, run `tasuki mirror force {volume} --server {server} --confirm \"{CONFIRM_INCONSISTENT}\"`"
        ),
        Exit::Refused,
    ))
}

fn still_growing(volume: &VolumeName, progress: Option<(u64, u64)>) -> AppError {
    let far = progress.map(|(done, total)| format!(": {} of {} MiB are zeroed", done >> 20, total >> 20));
    coded(
        "TSK-1865",
        format!("{volume} is still growing{}", far.unwrap_or_default()),
        "it continues while the disk is in use; repeat the request to wait for it",
        Exit::Failed,
    )
}

pub(super) fn refusal(message: String, remedy: &str) -> AppError {
    coded("TSK-1818", message, remedy, Exit::Refused)
}

fn protected(volume: &VolumeName, server: &ServerName) -> AppError {
    coded(
        "TSK-1832",
        format!("the data area of {volume} on {server} may have other data, so no replica was rebuilt"),
        &format!("name the replica to overwrite: `tasuki mirror rebuild {volume} --server SERVER`"),
        Exit::Refused,
    )
}

fn not_grown(volume: &VolumeName, size: u64) -> AppError {
    coded(
        "TSK-1864",
        format!("{volume} did not grow: its size is still {} MiB ({size} bytes)", size >> 20),
        "enlarge the data areas on all its servers first (`lvextend`, `truncate`), then resize again",
        Exit::Refused,
    )
}

/// The error for a volume without a primary.
pub fn not_open(volume: &VolumeName, group: &GroupName) -> AppError {
    refusal(
        format!("no server has {volume} open"),
        &format!("start its group first: `tasuki group start {group}`"),
    )
}

/// The error for a rebuild of up-to-date replicas in which a verification has found differences.
pub fn needs_repair(volume: &VolumeName) -> AppError {
    coded(
        "TSK-1911",
        format!("the replicas of {volume} differ, and a rebuild could overwrite the only correct data"),
        &format!(
            "name the server whose data to keep: `tasuki mirror verify {volume} --repair --from SERVER`"
        ),
        Exit::Refused,
    )
}

/// The error for a rebuild of replicas that are in sync.
pub fn already_in_sync(volume: &VolumeName) -> AppError {
    coded(
        "TSK-1817",
        format!("the replicas of {volume} do not differ"),
        "nothing needs to be done; --full copies everything anyway",
        Exit::Refused,
    )
}
