//! `tasuki.v1.Cluster`: cluster status, maintenance, shutdown and join tokens.

use std::{collections::BTreeMap, time::Duration};

use tasuki_actors::handle::Accepted;
use tasuki_app::{
    clusters::IssuedToken,
    status::{ClusterStatus, MemberKind, ModeName, PathStatus, ServerState, ServerStatus, Survival},
    times::{ClusterTimes, NamedTime},
};
use tasuki_core::{
    ids::ServerName,
    membership::view::{GossipState, PathState},
    registry::state::AfterStop,
};
use tasuki_proto::v1 as wire;

use super::convert::{Malformed, OnWire};

calls! {
    /// The cluster's status.
    fn cluster_status() -> ClusterStatus = ClusterStatusRequest, |app, by| app.cluster_status(&by).await;
    /// Enters maintenance mode: groups keep running, unmanaged.
    fn cluster_suspend() -> Accepted = SuspendRequest, |app, by| app.cluster_suspend(&by).await;
    /// Leaves maintenance mode.
    fn cluster_resume() -> Accepted = ResumeRequest, |app, by| app.cluster_resume(&by).await;
    /// Stops every group and every node.
    fn cluster_shutdown(after: AfterStop, acknowledged: bool) -> Accepted = ClusterShutdownRequest,
        |app, by| app.cluster_shutdown(&by, after, acknowledged).await;
    /// Issues a single-use join token.
    fn cluster_token(server: Option<ServerName>, valid_seconds: Option<Duration>) -> IssuedToken
        = IssueTokenRequest, |app, by| app.cluster_token(&by, server, valid_seconds).await;
    /// The cluster's timeouts and intervals.
    fn cluster_times() -> ClusterTimes = ClusterTimesRequest, |app, by| app.cluster_times(&by);
    /// The live supervision tree of the node as indented text.
    fn cluster_tree() -> String = TreeRequest, |app, by| app.cluster_tree(&by).await;
}

messages! {
    ClusterStatus = ClusterStatusResponse {
        cluster, lineage, revision, mode, confirmed, seen_from, leader, term, survival, servers, groups, monitors,
        warnings, level
    }
    Survival = Survival { survives, voters, voters_up, needed, stranded, tie_break }
    ServerStatus = ServerStatus {
        name, number, kind, state, because, incarnation, voter, leader, silent, caution, gossip, lease_left_ms,
        version, level, standby, paths, groups, attributes; standby_until = standby_until_ms, paused_until = paused_until_ms
    }
    PathStatus = PathStatus { network, state, latency_us, loss_percent, state_for_ms, jitter_us, too_tight }
    IssuedToken = IssueTokenResponse { join_at, witness; text = token, expires = expires_ms }
    ClusterTimes = ClusterTimesResponse { times }
    NamedTime = NamedTime { name, ms, derived_ms, meaning }
}
wrapped! { String = TreeResponse { text } }
words! {
    ModeName = ClusterMode { Running, Suspended, Stopping }
    ServerState = ServerState { NotJoined, Up, Leaving, Down, Heard, NotHeard, Joined }
    MemberKind = MemberKind { Server, Voter, Register }
    GossipState = GossipState { Joining, Alive, Suspect, Dead, Left }
    PathState = PathState { Normal, Caution, Error, Unused, Unknown }
}
or_nothing!(i32: GossipState);

impl OnWire<Vec<wire::ServerAttribute>> for BTreeMap<String, String> {
    fn into_wire(self) -> Vec<wire::ServerAttribute> {
        self.into_iter().map(|(name, value)| wire::ServerAttribute { name, value }).collect()
    }

    fn from_wire(attributes: Vec<wire::ServerAttribute>) -> Result<Self, Malformed> {
        Ok(attributes.into_iter().map(|one| (one.name, one.value)).collect())
    }
}

/// Only the revision is sent.
impl OnWire<wire::Accepted> for Accepted {
    fn into_wire(self) -> wire::Accepted {
        wire::Accepted { revision: self.revision.into_wire() }
    }

    fn from_wire(accepted: wire::Accepted) -> Result<Self, Malformed> {
        Ok(Self { revision: OnWire::from_wire(accepted.revision)?, raft_id: None })
    }
}

/// An unspecified value leaves the machine running.
impl OnWire<i32> for AfterStop {
    fn into_wire(self) -> i32 {
        (match self {
            Self::Nothing => wire::AfterStop::Nothing,
            Self::Reboot => wire::AfterStop::Reboot,
            Self::PowerOff => wire::AfterStop::PowerOff,
            Self::Reset => wire::AfterStop::Reset,
        }) as i32
    }

    fn from_wire(number: i32) -> Result<Self, Malformed> {
        Ok(match wire::AfterStop::try_from(number) {
            Ok(wire::AfterStop::Unspecified | wire::AfterStop::Nothing) => Self::Nothing,
            Ok(wire::AfterStop::Reboot) => Self::Reboot,
            Ok(wire::AfterStop::PowerOff) => Self::PowerOff,
            Ok(wire::AfterStop::Reset) => Self::Reset,
            Err(_) => return Err(Malformed("AfterStop")),
        })
    }
}
