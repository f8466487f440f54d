//! Runs one actor for each mirrored volume configured on this server.
//!
//! An actor makes no decisions and moves no data: it feeds events to the core's state machine and passes the
//! actions to the volume's data path. The data path stays open while its actor restarts.

mod event_text;
mod handle;
pub mod mirror_actor;
mod path_queue;
mod volume_slot;
mod watch;
mod wiring;

use std::sync::Arc;

use tasuki_core::ids::VolumeName;

pub use self::{
    handle::{MirrorError, MirrorView, MirrorsHandle, Promoted},
    volume_slot::Mirrors,
    wiring::{ReplicaConfig, configured, listen_addresses, network_of},
};
use self::{
    mirror_actor::{MirrorActor, MirrorMsg},
    volume_slot::VolumeSlot,
};
use crate::{
    context::Context,
    supervise::{Child, Intensity, Strategy, SupervisorMsg, SupervisorSpec},
};

/// The supervisor spec, with one child per volume.
pub fn children(context: &Arc<Context>, mirrors: &Mirrors) -> SupervisorSpec {
    let all = mirrors.all_slots();
    SupervisorSpec {
        name: "mirrors".into(),
        strategy: Strategy::OneForOne,
        limit: Intensity::default(),
        children: all.iter().map(|(name, volume_slot)| child(context, mirrors, name, volume_slot)).collect(),
        clock: context.ports.clock.clone(),
        slot: Some(mirrors.supervisor.clone()),
    }
}

fn name_of(volume: &VolumeName) -> String {
    format!("mirror {volume}")
}

fn child(
    context: &Arc<Context>,
    mirrors: &Mirrors,
    volume: &VolumeName,
    volume_slot: &Arc<VolumeSlot>,
) -> Child {
    let (context, reconciler) = (context.clone(), mirrors.reconciler.clone());
    let (volume, volume_slot) = (volume.clone(), volume_slot.clone());
    Child::worker(name_of(&volume), move || {
        (MirrorActor, (context.clone(), reconciler.clone(), volume.clone(), volume_slot.clone()))
    })
}

/// Starts an actor for each volume with a local replica, and stops the others. A removed volume is kept until
/// it is no longer in use.
pub fn follow(context: &Arc<Context>, mirrors: &Mirrors) {
    let wanted = configured(&context.state(), context.me());
    let mut slots = mirrors.slots();
    slots.retain(|name, volume_slot| {
        let keep = wanted.contains_key(name) || volume_slot.is_in_use();
        if keep {
            volume_slot.slot.cast(MirrorMsg::Registry);
        } else {
            mirrors.supervisor.cast(SupervisorMsg::Remove(name_of(name)));
            volume_slot.close();
        }
        keep
    });
    for name in wanted.keys() {
        if !slots.contains_key(name) {
            let volume_slot = mirrors.new_slot();
            let child = child(context, mirrors, name, &volume_slot);
            slots.insert(name.clone(), volume_slot);
            mirrors.supervisor.cast(SupervisorMsg::Add(child));
        }
    }
}

// Former names.
#[doc(hidden)]
pub use self::{ReplicaConfig as Configured, listen_addresses as places_of};
