//! In the mirror process: one open replica, as one node's connection sees it.

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use serde::Serialize;
use serde_json::Value;
use tasuki_actors::ports::volumes::{VolumeError, VolumeEvent, VolumePath};
use tokio::{sync::mpsc, time::sleep};

use super::protocol::{Call, RequestId, Status, ToNode};

/// How often a change that comes with no event, such as progress, is looked for.
const STATUS_INTERVAL: Duration = Duration::from_millis(100);

/// Sends a replica's status, events and replies to one node.
pub struct Reporter {
    id: RequestId,
    pub path: Arc<dyn VolumePath>,
    node: mpsc::UnboundedSender<ToNode>,
    last_status: Mutex<Option<Status>>,
}

impl Reporter {
    pub fn new(id: RequestId, path: Arc<dyn VolumePath>, node: mpsc::UnboundedSender<ToNode>) -> Arc<Self> {
        Arc::new(Self { id, path, node, last_status: Mutex::default() })
    }

    pub fn id(&self) -> RequestId {
        self.id
    }

    pub fn send(&self, message: ToNode) {
        self.send_status();
        let _the_node_is_gone = self.node.send(message);
    }

    pub fn send_event(&self, event: VolumeEvent) {
        self.send(ToNode::Event(self.id, event));
    }

    pub fn send_status(&self) {
        let status = Status { view: self.path.view(), copy: self.path.copy(), report: self.path.report() };
        let mut last = self.last_status.lock().unwrap_or_else(PoisonError::into_inner);
        if last.as_ref() != Some(&status) {
            let _the_node_is_gone =
                self.node.send(ToNode::Status(self.id, Box::new(last.insert(status).clone())));
        }
    }

    /// Sends changes of the status, for as long as another task keeps this reporter.
    pub fn follow_status(self: &Arc<Self>) {
        let reporter = Arc::downgrade(self);
        tokio::spawn(async move {
            while reporter.upgrade().map(|reporter| reporter.send_status()).is_some() {
                sleep(STATUS_INTERVAL).await;
            }
        });
    }
}

pub fn reply(value: impl Serialize) -> Result<Value, VolumeError> {
    serde_json::to_value(value).map_err(|error| VolumeError::Device(error.to_string()))
}

/// Makes a call. It takes its place among the others at its first poll.
pub async fn perform(path: &dyn VolumePath, call: Call) -> Result<Value, VolumeError> {
    match call {
        Call::SetPeer(peer, mode) => return reply(path.set_peer(&peer, mode).await),
        Call::Attach => return reply(path.attach().await?),
        Call::Lacks(peer) => return reply(path.lacks(&peer)),
        Call::Resize => return reply(path.resize().await?),
        Call::StoreEpoch(epoch) => path.store_epoch(epoch).await?,
        Call::StoreStep(generation, by) => path.store_step(generation, &by).await?,
        Call::BecomePrimary(epoch) => path.become_primary(epoch).await?,
        Call::Connect(peer, at, epoch) => path.connect(&peer, &at, epoch),
        Call::Disconnect(peer) => path.disconnect(&peer),
        Call::StartResync { peer, full, save } => path.start_resync(&peer, full, save),
        Call::PauseResync { peer, pause } => path.pause_resync(&peer, pause),
        Call::StopResync(peer) => path.stop_resync(&peer),
        Call::Verify { peer, repair } => path.verify(&peer, repair),
        Call::Repair { peer, source } => path.repair(&peer, &source),
        Call::StopVerify => path.stop_verify(),
        Call::SetLimits(config) => path.set_limits(&config),
        Call::Detach => path.detach().await?,
        Call::GoDiskless(through) => path.go_diskless(&through).await?,
        Call::FailIo => path.fail_io(),
        Call::Answers => path.answers().await?,
        Call::BecomeSecondary => path.become_secondary().await?,
        Call::RememberFailure => path.remember_failure().await?,
        Call::SetTopology(peers, group) => path.set_topology(&peers, &group),
        Call::SetMinReplicas(replicas) => path.set_min_replicas(replicas),
        Call::Snapshot(call) => path.snapshot(call).await?,
        Call::Close => path.close().await,
    }
    Ok(Value::Null)
}
