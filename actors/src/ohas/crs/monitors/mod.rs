//! Runs one actor for each configured monitor.

mod mirror;
pub mod monitor_actor;
mod probe;

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
};

use ractor::ActorRef;
use tasuki_core::ids::MonitorName;

use self::monitor_actor::{MonitorActor, WatchMsg};
use crate::{
    context::Context,
    ohas::{crs::groups::Groups, mirrors::MirrorsHandle},
    supervise::{Child, Intensity, Slot, Strategy, SupervisorMsg, SupervisorSpec},
};

/// The monitor actors of one node.
pub struct Monitors {
    groups: Arc<Groups>,
    mirrors: MirrorsHandle,
    supervisor: Slot<SupervisorMsg>,
    configured: Mutex<BTreeMap<MonitorName, Slot<WatchMsg>>>,
}

impl Monitors {
    /// The monitors request recovery from `groups`.
    #[must_use]
    pub fn new(groups: Arc<Groups>, mirrors: MirrorsHandle) -> Self {
        Self { groups, mirrors, supervisor: Slot::default(), configured: Mutex::default() }
    }

    pub fn actor(&self, monitor: &MonitorName) -> Option<ActorRef<WatchMsg>> {
        self.configured.lock().unwrap_or_else(PoisonError::into_inner).get(monitor)?.get()
    }

    fn child(&self, context: &Arc<Context>, monitor: &MonitorName, slot: &Slot<WatchMsg>) -> Child {
        let (context, groups, mirrors) = (context.clone(), self.groups.clone(), self.mirrors.clone());
        let (monitor, slot) = (monitor.clone(), slot.clone());
        Child::worker(name_of(&monitor), move || {
            (MonitorActor, (context.clone(), groups.clone(), mirrors.clone(), monitor.clone(), slot.clone()))
        })
    }

    /// Starts an actor for each configured monitor, and stops those of removed monitors.
    pub fn follow(&self, context: &Arc<Context>) {
        let registry = context.state();
        let mut configured = self.configured.lock().unwrap_or_else(PoisonError::into_inner);
        configured.retain(|name, slot| {
            let keep = registry.monitors.contains_key(name);
            if keep {
                slot.cast(WatchMsg::Registry);
            } else {
                self.supervisor.cast(SupervisorMsg::Remove(name_of(name)));
            }
            keep
        });
        for name in registry.monitors.keys() {
            if !configured.contains_key(name) {
                let slot = Slot::default();
                let child = self.child(context, name, &slot);
                configured.insert(name.clone(), slot);
                self.supervisor.cast(SupervisorMsg::Add(child));
            }
        }
    }
}

/// The supervisor spec, with one child per monitor.
pub fn children(context: &Arc<Context>, monitors: &Monitors) -> SupervisorSpec {
    let configured = monitors.configured.lock().unwrap_or_else(PoisonError::into_inner);
    SupervisorSpec {
        name: "monitors".into(),
        strategy: Strategy::OneForOne,
        limit: Intensity::default(),
        children: configured.iter().map(|(name, slot)| monitors.child(context, name, slot)).collect(),
        clock: context.ports.clock.clone(),
        slot: Some(monitors.supervisor.clone()),
    }
}

fn name_of(monitor: &MonitorName) -> String {
    format!("monitor {monitor}")
}
