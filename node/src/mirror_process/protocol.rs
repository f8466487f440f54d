//! The protocol between a node and the mirror process: one JSON message per line.
//!
//! After an upgrade of the node, the two are of different versions. So nothing here is ever renamed or removed, a
//! new field has a default, and a request that the mirror process does not know gets an error.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    net::{IpAddr, SocketAddr},
};

use serde::{Deserialize, Serialize};
use serde_json::Value;
use tasuki_actors::ports::volumes::{VolumeError, VolumeEvent, VolumeSpec, VolumeView};
use tasuki_core::{
    config::MirrorDiskConfig,
    ids::{Epoch, Generation, GroupName, NetworkName, ServerName, VolumeName},
    mirror::{
        handshake::LocalCopy,
        report::{ReplicaReport, SnapshotCall},
        standing::Standing,
        state::PeerMode,
    },
    registry::State,
    timing::Timing,
};
use tasuki_identity::KeyHandover;
use tokio::{io::AsyncWriteExt as _, net::unix::OwnedWriteHalf, sync::mpsc};

/// Numbers the requests of one connection. That of an `Open` also names the replica, until it is closed.
pub type RequestId = u64;

/// Requests start in order, and may complete in any.
#[derive(Serialize, Deserialize)]
pub struct ToMirror<R = Request> {
    pub id: RequestId,
    pub request: R,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Request {
    /// The first request, repeated after each change.
    Configure(Box<Settings>),
    /// The part of the registry that says which certificates are valid.
    Credentials(#[serde(with = "tasuki_storage::json")] Box<State>),
    /// Answered with the [`VolumeSpec`] of an earlier node, if the replica is open already.
    Open(Box<OpenRequest>),
    Call(RequestId, Call),
    /// Closes the replicas that this connection has not opened, except these.
    CloseUnclaimed(Vec<VolumeName>),
    Ping,
    /// Succeeds if the mirror process knows [`VolumeSpec::is_forced`]. An older one would erase the replica's history.
    CanForce,
    /// An older mirror process refuses this, and listens at new addresses only when a replica is opened.
    Listen(Vec<SocketAddr>),
}

#[derive(Serialize, Deserialize)]
pub struct OpenRequest {
    #[serde(flatten)]
    pub spec: VolumeSpec,
    /// All that an older node says about the standing, and all that an older mirror process reads.
    #[serde(default)]
    is_newcomer: bool,
    #[serde(default)]
    standing: Option<Standing>,
}

impl OpenRequest {
    pub fn new(spec: VolumeSpec, standing: Standing) -> Self {
        Self { spec, is_newcomer: standing == Standing::Newcomer, standing: Some(standing) }
    }

    pub fn standing(&self) -> Standing {
        self.standing.unwrap_or(if self.is_newcomer { Standing::Newcomer } else { Standing::Member })
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub struct Settings {
    pub keys: KeyHandover,
    pub timing: Timing,
    /// The network of each server's address, for simulated link failures.
    pub networks: BTreeMap<IpAddr, NetworkName>,
}

/// The methods of [`VolumePath`](tasuki_actors::ports::volumes::VolumePath), with their arguments.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Call {
    StoreEpoch(Epoch),
    StoreStep(Generation, ServerName),
    BecomePrimary(Epoch),
    Connect(ServerName, Vec<SocketAddr>, Epoch),
    Disconnect(ServerName),
    SetPeer(ServerName, PeerMode),
    StartResync { peer: ServerName, full: bool, save: bool },
    PauseResync { peer: ServerName, pause: bool },
    StopResync(ServerName),
    Verify { peer: ServerName, repair: bool },
    Repair { peer: ServerName, source: ServerName },
    StopVerify,
    SetLimits(Box<MirrorDiskConfig>),
    Attach,
    Detach,
    GoDiskless(ServerName),
    Lacks(ServerName),
    FailIo,
    Resize,
    Answers,
    BecomeSecondary,
    RememberFailure,
    Close,
    SetTopology(BTreeSet<ServerName>, GroupName),
    Snapshot(SnapshotCall),
    SetMinReplicas(usize),
}

/// A replica's status precedes every reply and event that concerns it, if it has changed.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ToNode {
    Reply(RequestId, Result<Value, VolumeError>),
    Event(RequestId, VolumeEvent),
    Status(RequestId, Box<Status>),
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    pub view: VolumeView,
    pub copy: LocalCopy,
    #[serde(default)]
    pub report: Option<ReplicaReport>,
}

/// Writes messages until their senders or the other side are gone.
pub async fn write_lines(
    mut socket: OwnedWriteHalf,
    mut messages: mpsc::UnboundedReceiver<impl Serialize>,
) -> io::Result<()> {
    loop {
        let Some(mut line) = messages.recv().await.map(|message| serde_json::to_vec(&message)).transpose()?
        else {
            return Ok(());
        };
        line.push(b'\n');
        socket.write_all(&line).await?;
    }
}
