//! Runs one actor for each group that the registry assigns to this server.
//!
//! Groups are known here by their [original names](tasuki_core::registry::State::original_name), so a rename replaces no actor.

mod applied;
mod availability;
pub mod group_actor;
mod group_slot;
mod live;
mod recover_commands;
mod ride_through;

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError, atomic::Ordering},
    time::Duration,
};

use ractor::{Actor, ActorProcessingErr, ActorRef};
use tasuki_core::{
    group::isolation::IsolationPolicy,
    ids::{Epoch, GroupName, Revision},
    planted::{self, Planted},
    time::Timestamp,
};
use tokio::sync::watch;

pub use self::live::{Live, LiveMap, Runs};
use self::{
    applied::AppliedConfigs,
    availability::AvailabilityChecks,
    group_actor::{GroupActor, GroupMsg, Shared},
    recover_commands::RecoverCommands,
    ride_through::RideThrough,
};
use crate::{
    context::Context,
    follow::TaskGuard,
    ohas::{
        crs::agents::{Agents, ResourceKey},
        mirrors::MirrorsHandle,
    },
    supervise::{Child, Intensity, Slot, Strategy, SupervisorMsg, SupervisorSpec},
    task,
};

/// The group actors of one node.
pub struct Groups {
    /// The actor that starts and stops the group actors.
    pub keeper: Slot<GroupsMsg>,
    supervisor: Slot<SupervisorMsg>,
    owned: Mutex<BTreeMap<(GroupName, Epoch), Slot<GroupMsg>>>,
    shared: Shared,
    recover_commands: RecoverCommands,
    mirrors: Option<MirrorsHandle>,
}

impl Groups {
    #[must_use]
    pub fn new(agents: Arc<Agents>) -> Self {
        let shared =
            Shared { agents, live: Arc::default(), places: Arc::default(), has_policy: Arc::default() };
        Self {
            keeper: Slot::default(),
            supervisor: Slot::default(),
            owned: Mutex::default(),
            shared,
            recover_commands: RecoverCommands::default(),
            mirrors: None,
        }
    }

    pub(super) fn with_mirrors(self, mirrors: MirrorsHandle) -> Self {
        Self { mirrors: Some(mirrors), ..self }
    }

    pub fn actor(&self, group: &GroupName, epoch: Epoch) -> Option<ActorRef<GroupMsg>> {
        let owned = self.owned.lock().unwrap_or_else(PoisonError::into_inner);
        owned.get(&(group.clone(), epoch))?.get()
    }

    pub(super) fn applied(&self) -> &AppliedConfigs {
        &self.shared.live.applied
    }

    /// Watches the runs of one resource on this server.
    pub(super) fn runs_of(&self, resource: &tasuki_core::ids::ResourceName) -> watch::Receiver<Runs> {
        self.shared.live.runs_of(resource)
    }

    /// When a running resource was started, and the limit of its grace period.
    pub(super) fn start_of(&self, key: &ResourceKey) -> Option<(Timestamp, Duration)> {
        self.shared.live.start_of(key)
    }

    /// Watches the resources running on this server.
    pub fn live(&self) -> watch::Receiver<LiveMap> {
        self.shared.live.subscribe()
    }

    fn child(&self, context: &Arc<Context>, key: &(GroupName, Epoch), slot: &Slot<GroupMsg>) -> Child {
        let (context, shared, key, slot) = (context.clone(), self.shared.clone(), key.clone(), slot.clone());
        Child::worker(name_of(&key), move || {
            (GroupActor, (context.clone(), shared.clone(), key.0.clone(), key.1, slot.clone()))
        })
    }
}

/// The supervisor spec, with one child per owned group.
pub fn children(context: &Arc<Context>, groups: &Groups) -> SupervisorSpec {
    let owned = groups.owned.lock().unwrap_or_else(PoisonError::into_inner);
    SupervisorSpec {
        name: "groups".into(),
        strategy: Strategy::OneForOne,
        limit: Intensity::default(),
        children: owned.iter().map(|(key, slot)| groups.child(context, key, slot)).collect(),
        clock: context.ports.clock.clone(),
        slot: Some(groups.supervisor.clone()),
    }
}

fn name_of((group, epoch): &(GroupName, Epoch)) -> String {
    format!("group {group} epoch {epoch}")
}

pub enum GroupsMsg {
    /// The registry or the lease has changed.
    Registry,
    /// The resources left running or frozen at lease expiry, with their epochs.
    Left(Vec<(ResourceKey, Epoch)>),
    /// A group actor has ended, so the actor of a later epoch may start; or an isolation has begun or ended.
    Free,
    /// Nothing is left of a group that was revoked during an isolation.
    Cleaned(GroupName),
    /// Liveness probe: the actor calls the function.
    Ping(Box<dyn FnOnce() + Send>),
}

/// Reconciliation interval when nothing changes.
const RECONCILE_INTERVAL: Duration = Duration::from_secs(1);

/// Keeps one group actor for each group and epoch that this server owns.
pub struct GroupsActor;

pub struct State {
    context: Arc<Context>,
    groups: Arc<Groups>,
    me: ActorRef<GroupsMsg>,
    ride_through: RideThrough,
    /// The previous node's policy, until this node has a lease and knows which of its groups are left.
    inherited: Option<IsolationPolicy>,
    /// Resources left at lease expiry and not yet handled.
    survivors: Vec<(ResourceKey, Epoch)>,
    availability: AvailabilityChecks,
    /// The registry's revision and the lease state at the last pass, and until when that pass is valid.
    last_pass: Option<(Revision, bool, Timestamp)>,
    _follow: [TaskGuard; 5],
}

impl Actor for GroupsActor {
    type Msg = GroupsMsg;
    type State = State;
    type Arguments = (Arc<Context>, Arc<Groups>);

    async fn pre_start(
        &self,
        me: ActorRef<GroupsMsg>,
        (context, groups): Self::Arguments,
    ) -> Result<State, ActorProcessingErr> {
        groups.keeper.set(me.clone());
        let has_begun = groups.shared.has_policy.load(Ordering::SeqCst);
        // An earlier actor knew which groups were revoked.
        if has_begun && context.is_isolated() {
            context.ports.guard.stand_down("the resource manager has restarted during an isolation");
        }
        let follow = [
            TaskGuard::changes(context.registry.subscribe(), me.clone(), || GroupsMsg::Registry),
            TaskGuard::changes(context.lease_turns.subscribe(), me.clone(), || GroupsMsg::Registry),
            TaskGuard::changes(groups.shared.places.subscribe_released(), me.clone(), || GroupsMsg::Free),
            TaskGuard::changes(context.isolation.clone(), me.clone(), || GroupsMsg::Free),
            // Retries any group actor that failed to start.
            TaskGuard::beats(context.born, RECONCILE_INTERVAL, me.clone(), || GroupsMsg::Registry),
        ];
        find_survivors(&context, me.clone());
        let inherited = if has_begun { None } else { context.ports.guard.inherited_policy() };
        let mut state = State {
            context,
            groups,
            me,
            ride_through: RideThrough::default(),
            inherited,
            survivors: Vec::new(),
            availability: AvailabilityChecks::default(),
            last_pass: None,
            _follow: follow,
        };
        state.reconcile();
        Ok(state)
    }

    async fn handle(
        &self,
        _me: ActorRef<GroupsMsg>,
        message: GroupsMsg,
        state: &mut State,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            GroupsMsg::Registry if state.is_up_to_date() => {}
            GroupsMsg::Registry | GroupsMsg::Free => state.reconcile(),
            GroupsMsg::Left(left) => {
                state.survivors = left;
                state.reconcile();
            }
            GroupsMsg::Cleaned(group) => {
                state.ride_through.on_cleaned(&group);
                state.reconcile();
            }
            GroupsMsg::Ping(answer) => answer(),
        }
        Ok(())
    }
}

impl State {
    /// Coalesces bursts of changes, and ignores lease renewals unless one may end an isolation.
    fn is_up_to_date(&mut self) -> bool {
        let (revision, now) = (self.context.state().revision, self.context.ports.clock.now());
        let holds = self.context.holds_lease();
        let same = |(seen, held, until): &(Revision, bool, Timestamp)| {
            *seen == revision && *held == holds && now < *until
        };
        let has = self.last_pass.as_ref().is_some_and(same) && !self.context.is_isolated();
        if !has {
            self.last_pass = Some((revision, holds, now + RECONCILE_INTERVAL / 2));
        }
        has
    }

    fn reconcile(&mut self) {
        let (context, groups) = (&self.context, &self.groups);
        // In this order: a lease takes effect only after the revocations before it (R45).
        let lease = *context.lease.borrow();
        let registry = context.state();
        if lease.is_some() {
            for group in self.inherited.take().iter().flat_map(|policy| policy.lost(&registry, context.me()))
            {
                self.ride_through.on_revoked(context, group, Slot::default(), groups.mirrors.clone());
            }
            self.ride_through.update_policy(context, &registry);
            groups.shared.has_policy.store(true, Ordering::SeqCst);
        } else if self.inherited.is_some() {
            return; // an adopted address would return after an isolation, even if its group was revoked
        }
        let mut mine: Vec<(GroupName, Epoch)> = registry
            .owned_by(context.me())
            .map(|(name, entry)| (registry.original_name(name).clone(), entry.ownership.value.epoch))
            .collect();
        mine.sort();
        let mut owned = groups.owned.lock().unwrap_or_else(PoisonError::into_inner);
        // The guard's report may still be on its way.
        let has_revocation =
            registry.presence(context.me()).is_some_and(|presence| presence.revoked.is_some());
        let was_revoked = context.is_isolated() || has_revocation && context.isolation.borrow().enabled;
        owned.retain(|key, slot| {
            // R44: an awaited server gets its retained groups back.
            let keep = mine.binary_search(key).is_ok()
                || registry.is_awaited(context.me())
                    && registry.retained_on(registry.current_name(&key.0)) == Some(context.me());
            if !keep {
                groups.shared.live.forget(&key.0);
                groups.supervisor.cast(SupervisorMsg::Remove(name_of(key)));
                if was_revoked {
                    self.ride_through.on_revoked(
                        context,
                        key.0.clone(),
                        slot.clone(),
                        groups.mirrors.clone(),
                    );
                }
            }
            keep
        });
        let leftovers = context.ports.agent.leftovers();
        for key in mine {
            match owned.get(&key) {
                Some(slot) => {
                    // The actor is still starting, or the request to start it was lost.
                    if !slot.cast(GroupMsg::Registry) {
                        groups.supervisor.cast(SupervisorMsg::Add(groups.child(context, &key, slot)));
                    }
                }
                // R42: without an actor the group is neither started nor released.
                None if leftovers.contains_key(&key.0) && !planted::is(Planted::StartsOverLeftover) => {}
                None if self.ride_through.blocks(&key.0) => {}
                None if groups.shared.places.has_other(&key.0, key.1) => {} // retried when that actor ends
                None => {
                    let slot = Slot::default();
                    let child = groups.child(context, &key, &slot);
                    owned.insert(key, slot);
                    groups.supervisor.cast(SupervisorMsg::Add(child));
                }
            }
        }
        drop(owned);
        self.ride_through.advance(context, &groups.shared.agents, &self.me, lease, &registry);
        self.availability.reconcile(&self.context, &registry);
        self.groups.recover_commands.run_due(&self.context, &registry);
        self.clean_up_survivors();
    }

    /// Lease expiry spares frozen and read-only resources. They continue if this server still owns their
    /// group, and are stopped here if their epoch is over. Holding a lease proves that the local registry has
    /// caught up with the leader's (R4).
    fn clean_up_survivors(&mut self) {
        if self.survivors.is_empty() || !self.context.holds_lease() {
            return;
        }
        let registry = self.context.state();
        let mine = |group: &GroupName, epoch: Epoch| {
            registry.owned_by(self.context.me()).any(|(name, entry)| {
                registry.original_name(name) == group && entry.ownership.value.epoch == epoch
            })
        };
        for ((group, resource), epoch) in std::mem::take(&mut self.survivors) {
            if mine(&group, epoch) {
                continue;
            }
            // This server owns the group in a later epoch, whose start first stops what it finds.
            if registry.owned_by(self.context.me()).any(|(name, _)| *registry.original_name(name) == group) {
                continue;
            }
            let context = self.context.clone();
            task::spawn(async move {
                let text = format!("{resource} outlived the lease, and this server no longer owns {group}");
                context.tell("left-over-ended", format!("group/{group}"), text);
                if let Err(error) = context.ports.agent.end_left(&group, &resource, epoch).await {
                    tracing::error!(%group, %resource, %error, "cannot stop a resource left at lease expiry");
                }
            });
        }
    }
}

fn find_survivors(context: &Arc<Context>, me: ActorRef<GroupsMsg>) {
    let context = context.clone();
    task::spawn(async move {
        match context.ports.agent.left_at_lease_end().await {
            Ok(left) => {
                let left = left.into_iter().map(|(group, name, epoch)| ((group, name), epoch)).collect();
                let _ = me.cast(GroupsMsg::Left(left)); // it may be restarting, and then asks again
            }
            Err(error) => tracing::error!(%error, "cannot list the resources left at lease expiry"),
        }
    });
}

#[cfg(test)]
mod tests {
    use tasuki_core::{
        group::isolation::GroupPolicy,
        ids::Incarnation,
        registry::{
            Command, State as Registry,
            level::{KNOWN, SupportedVersion},
            state::{GroupState, StartEvent},
        },
    };

    use super::*;
    use crate::{
        mock::{self, Machine},
        ohas::crs::agents,
        supervise::Supervisor,
    };

    /// The group actors of kiki, which has just been assigned `web`.
    async fn owned(machine: &Arc<Machine>) -> (Arc<Context>, Arc<Groups>) {
        let context = mock::node(mock::with_a_group(), machine);
        mock::found(&context).await;
        mock::up(&context, "kiki").await;
        let below = Arc::new(Agents::default());
        let groups = Arc::new(Groups::new(below.clone()));
        mock::start(Supervisor, agents::children(&context, &below)).await;
        mock::start(Supervisor, children(&context, &groups)).await;
        mock::start(GroupsActor, (context.clone(), groups.clone())).await;
        let (group, server, event) = ("web".into(), "kiki".into(), StartEvent::Start);
        mock::tell(&context, Command::Assign { group, server, epoch: Epoch(1), event })
            .await
            .expect("its own");
        tokio::time::sleep(RECONCILE_INTERVAL * 2).await;
        (context, groups)
    }

    fn grant(context: &Context) {
        context.set_lease(Some(context.ports.clock.now() + Duration::from_secs(3600)));
    }

    #[tokio::test(start_paused = true)]
    async fn r6_a_group_starts_with_the_lease_and_r13_is_released_when_all_of_it_has_stopped() {
        let machine = Machine::new();
        let (context, groups) = owned(&machine).await;
        assert_eq!(machine.done(), [""; 0], "there is no lease yet");
        grant(&context);
        tokio::time::sleep(RECONCILE_INTERVAL * 2).await;
        assert_eq!(machine.done(), ["start service"]);
        let group = |state: &Registry| state.groups[&"web".into()].clone();
        let report = group(&context.state()).report.map(|report| report.value.state);
        assert_eq!(report, Some(GroupState::Online));
        assert_eq!(groups.live().borrow().len(), 1);

        let (epoch, event) = (Epoch(1), StartEvent::Start);
        let release = Command::Release { group: "web".into(), epoch, to: None, event, charge: None };
        mock::tell(&context, release).await.expect("it is to stop");
        tokio::time::sleep(RECONCILE_INTERVAL * 3).await;
        assert_eq!(machine.done(), ["stop service"]);
        assert_eq!(group(&context.state()).ownership.value.owner, None);
        assert!(groups.live().borrow().is_empty() && groups.actor(&"web".into(), epoch).is_none());
    }

    #[tokio::test(start_paused = true)]
    async fn r43_a_successor_cleans_up_the_groups_that_only_its_predecessors_policy_names() {
        let machine = Machine::new();
        let of = |name: &str| {
            machine.inner().running.insert((name.into(), "service".into()), Vec::new());
            (name.into(), GroupPolicy { epoch: Epoch(1), exempt: false, resources: BTreeMap::new() })
        };
        let groups = [of("web"), of("revoked")].into();
        machine.inner().inherited_policy = Some(IsolationPolicy { groups });
        let (context, groups) = owned(&machine).await;
        assert!(groups.actor(&"web".into(), Epoch(1)).is_none(), "it may have been revoked too");
        let (server, incarnation) = (context.me().clone(), Incarnation(1));
        let announce = Command::Announce { server, incarnation, speaks: SupportedVersion::here("1") };
        for command in [announce, Command::RaiseLevel { level: KNOWN }] {
            mock::tell(&context, command).await.expect("a level that isolates");
        }
        context.incarnation.send_replace(incarnation);
        grant(&context);
        tokio::time::sleep(RECONCILE_INTERVAL * 2).await;
        let running: Vec<_> = machine.inner().running.keys().map(|(group, _)| group.to_string()).collect();
        assert_eq!(running, ["web"]);
        assert_eq!(groups.live().borrow().len(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn running_resources_are_also_adopted_by_the_next_group_actor() {
        let machine = Machine::new();
        machine.inner().running.insert(("web".into(), "service".into()), Vec::new());
        let (context, groups) = owned(&machine).await;
        grant(&context);
        tokio::time::sleep(RECONCILE_INTERVAL * 2).await;
        let actor = || groups.actor(&"web".into(), Epoch(1)).expect("it has an actor");
        let first = actor();
        first.kill();
        tokio::time::sleep(RECONCILE_INTERVAL * 2).await;
        assert_ne!(actor().get_id(), first.get_id());
        assert_eq!(machine.done(), [""; 0], "nothing was started or stopped");
        // The new actor notices the exit.
        machine.kill("web", "service");
        tokio::time::sleep(RECONCILE_INTERVAL * 2).await;
        assert_eq!(machine.done(), ["start service"]);
    }
}
