//! The node's side of an isolation (R43): keeps the guard's policy current, and asks it to resume the groups that this
//! server still owns.
//!
//! A group that was revoked meanwhile (R45) must leave nothing behind that could act after the guard lets go. So its
//! actors end and its mirrored disks fail their I/O first, then its addresses are abandoned, and only then is the guard
//! asked. What remains of it, such as a mount, is cleaned up afterwards.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use ractor::ActorRef;
use tasuki_core::{
    group::{
        isolation::{IsolationPolicy, Resumption},
        resume::ResumeOrder,
    },
    ids::{Epoch, GroupName, Revision},
    registry::{Author, Command, Key, State as Registry},
    time::Timestamp,
};

use super::{GroupsMsg, RECONCILE_INTERVAL, group_actor::GroupMsg};
use crate::{
    context::Context,
    ohas::{crs::agents::Agents, mirrors::MirrorsHandle},
    propose::propose,
    supervise::Slot,
    task,
};

/// How often to check whether the actors of a revoked group have ended.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

#[derive(Default)]
pub(super) struct RideThrough {
    /// The policy that the guard has.
    policy: Option<IsolationPolicy>,
    /// It is in force, so the guard was not isolating when it was last handed over.
    is_in_force: bool,
    /// The revoked groups that are not abandoned yet. Every actor and operation of a group holds its slot.
    revoked: BTreeMap<GroupName, Slot<GroupMsg>>,
    /// The abandoned groups that are not cleaned up yet, and whether that has begun.
    abandoned: BTreeMap<GroupName, bool>,
    /// The ownerships whose exemption was last proposed to end, and when.
    ending_exemptions: (BTreeSet<(GroupName, Epoch)>, Timestamp),
    reported_isolation: Option<u64>,
    reported_resumption: Option<Timestamp>,
    /// The agents have been told of the first lease, and of the resumption at this time.
    agents_told: (bool, Option<Timestamp>),
}

impl RideThrough {
    /// A group was taken from this server during an isolation, or before this node had a lease.
    pub(super) fn on_revoked(
        &mut self,
        context: &Arc<Context>,
        group: GroupName,
        slot: Slot<GroupMsg>,
        mirrors: Option<MirrorsHandle>,
    ) {
        self.revoked.insert(group.clone(), slot.clone());
        let (context, is_inherited) = (context.clone(), self.policy.is_none());
        task::spawn(async move {
            if let Some(mirrors) = mirrors
                && !mirrors.fail_io_of(&group).await
                && is_inherited
                && context.is_isolated()
            {
                give_up(&context, &group, &"its mirrored disk is not open");
                // The slot is never released, so the guard is never asked to resume.
                std::future::pending::<()>().await;
            }
            drop(slot);
        });
    }

    pub(super) fn on_cleaned(&mut self, group: &GroupName) {
        self.abandoned.remove(group);
    }

    /// Whether a group must not start yet, because an earlier ownership is still being cleaned up.
    pub(super) fn blocks(&self, group: &GroupName) -> bool {
        self.revoked.contains_key(group) || self.abandoned.contains_key(group)
    }

    /// Hands the guard the policy of `registry`, which must have been read under a lease of this node or later: an older
    /// one could name an exemption that has ended.
    pub(super) fn update_policy(&mut self, context: &Arc<Context>, registry: &Registry) {
        // A server that was declared dead owns nothing, but its exempt groups must survive the stop that follows.
        let policy = IsolationPolicy::of(registry, context.me()).filter(|_| is_up(context, registry));
        let Some(policy) = policy else { return };
        match context.ports.guard.set_policy(&policy, self.policy.as_ref() == Some(&policy)) {
            Ok(is_in_force) => {
                self.is_in_force = is_in_force;
                if is_in_force {
                    self.end_exemptions(context, registry, &policy);
                }
                self.policy = Some(policy);
            }
            Err(error) => {
                tracing::error!(
                    error,
                    "cannot write the isolation policy: lease expiry will stop everything"
                );
                (self.policy, self.is_in_force) = (None, true);
            }
        }
    }

    /// R44: a group may fail over again once the guard would isolate it.
    fn end_exemptions(&mut self, context: &Arc<Context>, registry: &Registry, policy: &IsolationPolicy) {
        let (now, (proposed, at)) = (context.ports.clock.now(), &mut self.ending_exemptions);
        if now.since(*at) >= RECONCILE_INTERVAL {
            (*proposed, *at) = (BTreeSet::new(), now);
        }
        for (group, entry) in
            registry.owned_by(context.me()).filter(|(_, entry)| entry.ownership.value.exempt)
        {
            let epoch = entry.ownership.value.epoch;
            if policy.groups.get(registry.original_name(group)).is_some_and(|policy| !policy.exempt)
                && proposed.insert((group.clone(), epoch))
            {
                let key = Key::GroupConfig(group.clone());
                let read = vec![(key.clone(), registry.revision_of(&key))];
                report(context, Command::EndExemption { group: group.clone(), epoch }, read);
            }
        }
    }

    /// `lease` must have been read before `registry`, so that no group was revoked since (R45).
    pub(super) fn advance(
        &mut self,
        context: &Arc<Context>,
        agents: &Arc<Agents>,
        me: &ActorRef<GroupsMsg>,
        lease: Option<Timestamp>,
        registry: &Registry,
    ) {
        let status = context.isolation.borrow().clone();
        self.emit_events(context, status.isolated, status.resumed.as_deref());
        // A node that was declared dead has asked the guard to stop everything.
        if !is_up(context, registry) {
            return;
        }
        self.abandon_revoked(context);
        if !self.revoked.is_empty() {
            me.send_after(POLL_INTERVAL, || GroupsMsg::Free);
        } else if let Some((id, until)) =
            status.isolated.zip(lease.filter(|end| *end > context.ports.clock.now()))
        {
            context.ports.guard.set_resume_order(&ResumeOrder::of(registry, context.me()));
            context.ports.guard.resume(id, until);
        } else if self.is_in_force && !context.is_isolated() {
            self.clean_up_abandoned(context, agents, me);
        }
        let told = (true, status.resumed.as_deref().map(|resumed| resumed.at));
        let is_clean = self.revoked.is_empty() && self.abandoned.is_empty();
        if self.agents_told != told && is_clean && context.holds_lease() && !context.is_isolated() {
            self.agents_told = told;
            let context = context.clone();
            task::spawn(async move { context.ports.agent.on_lease().await });
        }
    }

    fn abandon_revoked(&mut self, context: &Context) {
        self.revoked.retain(|group, slot| {
            if !slot.is_last() {
                return true;
            }
            let abandoned = context.ports.agent.abandon(group);
            match &abandoned {
                Ok(()) => drop(self.abandoned.insert(group.clone(), false)),
                Err(error) => give_up(context, group, error),
            }
            abandoned.is_err()
        });
    }

    fn clean_up_abandoned(&mut self, context: &Arc<Context>, agents: &Arc<Agents>, me: &ActorRef<GroupsMsg>) {
        for (group, has_begun) in self.abandoned.iter_mut().filter(|(_, has_begun)| !**has_begun) {
            *has_begun = true;
            let (context, agents, me, group) = (context.clone(), agents.clone(), me.clone(), group.clone());
            task::spawn(async move {
                match agents.cleanup.run(&*context.ports.agent, &group).await {
                    Ok(()) => drop(me.cast(GroupsMsg::Cleaned(group))),
                    Err(error) => give_up(&context, &group, &error),
                }
            });
        }
    }

    fn emit_events(&mut self, context: &Arc<Context>, isolated: Option<u64>, resumed: Option<&Resumption>) {
        let server = context.me();
        let tell = |kind, text: String| context.tell(kind, format!("server/{server}"), text);
        if let Some(&Resumption { at, isolated_for, ref stopped }) = resumed
            && self.reported_resumption.replace(at) != Some(at)
        {
            let millis = isolated_for.as_millis();
            let mut text = format!(
                "TSK-1512: {server} was isolated for {millis} ms without a lease, and has resumed its groups"
            );
            let killed = self.policy.iter().flat_map(|policy| policy.killed(&context.state(), stopped));
            let killed: Vec<&str> = killed.map(|resource| resource.as_str()).collect();
            if !killed.is_empty() {
                text += &format!("; it had killed {}, which it does not freeze", killed.join(", "));
            }
            tell("rode-through", text);
            let incarnation = *context.incarnation.borrow();
            report(
                context,
                Command::RodeThrough { server: server.clone(), incarnation, isolated_for },
                Vec::new(),
            );
        }
        if isolated.is_some() && std::mem::replace(&mut self.reported_isolation, isolated) != isolated {
            tell(
                "isolated",
                format!("the lease of {server} has expired: its groups are isolated until it has one again"),
            );
        }
    }
}

fn is_up(context: &Context, registry: &Registry) -> bool {
    let incarnation = *context.incarnation.borrow();
    registry.presence(context.me()).is_some_and(|presence| presence.up && presence.incarnation == incarnation)
}

/// The guard and the next node stop what resists, and block its group meanwhile (R42).
fn give_up(context: &Context, group: &GroupName, error: &impl std::fmt::Display) {
    context.ports.guard.stand_down(&format!("{group} was revoked, and could not be stopped: {error}"));
}

fn report(context: &Arc<Context>, command: Command, read: Vec<(Key, Revision)>) {
    let context = context.clone();
    task::spawn(async move {
        if let Err(error) = propose(&context, Author::Server(context.me().clone()), command, None, read).await
        {
            tracing::debug!(%error, "a report about isolation was not committed");
        }
    });
}
