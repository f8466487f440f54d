//! Chooses where a node's volumes run.

use std::{io, sync::Arc};

use tasuki_actors::{NodeHandle, ports::Volumes};
use tasuki_core::timing::Timing;
use tasuki_identity::Identity;
use tasuki_net::peer::Cuts;
use tasuki_system::{
    guard::{self, GuardClient},
    layout::Layout,
};

use super::client::RemoteVolumes;
use crate::ports::SystemVolumes;

pub(crate) enum VolumeHost {
    MirrorProcess(Arc<RemoteVolumes>),
    /// Under a guard from before the mirror process. The devices then end with the node.
    Node(Arc<SystemVolumes>),
}

impl VolumeHost {
    pub fn start(
        identity: &Identity,
        timing: &Timing,
        cuts: &Arc<Cuts>,
        layout: &Layout,
        guard: GuardClient,
    ) -> io::Result<Self> {
        if guard::starts_mirror_process() {
            return Ok(Self::MirrorProcess(Arc::new(RemoteVolumes::new(layout, guard, identity.clone()))));
        }
        let volumes = SystemVolumes::start(identity, timing, cuts.clone(), layout)?;
        Ok(Self::Node(Arc::new(volumes.held_while(move || guard.holds_io()))))
    }

    pub fn port(&self) -> Arc<dyn Volumes> {
        match self {
            Self::MirrorProcess(volumes) => volumes.clone(),
            Self::Node(volumes) => volumes.clone(),
        }
    }

    /// Connects the volumes to the registry. Needs a runtime.
    pub fn follow(&self, node: &NodeHandle) {
        match self {
            Self::MirrorProcess(volumes) => drop(tokio::spawn(volumes.clone().follow(node.clone()))),
            Self::Node(volumes) => volumes.follow(node.watch()),
        }
    }

    /// The mirror process gets its timing from [`Self::follow`].
    pub fn set_times(&self, timing: &Timing) {
        if let Self::Node(volumes) = self {
            volumes.set_times(timing);
        }
    }
}
