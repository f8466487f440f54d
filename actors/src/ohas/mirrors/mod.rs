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
        children: all.iter().map(|(name, desk)| child(context, mirrors, name, desk)).collect(),
        clock: context.ports.clock.clone(),
        slot: Some(mirrors.supervisor.clone()),
    }
}

fn name_of(volume: &VolumeName) -> String {
    format!("mirror {volume}")
}

fn child(context: &Arc<Context>, mirrors: &Mirrors, volume: &VolumeName, desk: &Arc<VolumeSlot>) -> Child {
    let (context, keeper) = (context.clone(), mirrors.keeper.clone());
    let (volume, desk) = (volume.clone(), desk.clone());
    Child::worker(name_of(&volume), move || {
        (MirrorActor, (context.clone(), keeper.clone(), volume.clone(), desk.clone()))
    })
}

/// Starts an actor for each volume with a local replica, and stops the others. A removed volume is kept until
/// it is no longer in use.
pub fn follow(context: &Arc<Context>, mirrors: &Mirrors) {
    let wanted = configured(&context.state(), context.me());
    let mut desks = mirrors.desks();
    desks.retain(|name, desk| {
        let stays = wanted.contains_key(name) || desk.is_in_use();
        if stays {
            desk.slot.cast(MirrorMsg::Registry);
        } else {
            mirrors.supervisor.cast(SupervisorMsg::Remove(name_of(name)));
            desk.close();
        }
        stays
    });
    for name in wanted.keys() {
        if !desks.contains_key(name) {
            let desk = Arc::new(VolumeSlot::default());
            let child = child(context, mirrors, name, &desk);
            desks.insert(name.clone(), desk);
            mirrors.supervisor.cast(SupervisorMsg::Add(child));
        }
    }
}

// Former names.
#[doc(hidden)]
pub use self::{ReplicaConfig as Configured, listen_addresses as places_of};
