//! The synchronisation (sync) service: heartbeats, gossip, leases, the tie-break, voting files and fencing.

pub mod arbiter_actor;
mod claim;
pub(crate) mod confirmation;
pub mod fencing_actor;
pub mod gossip_actor;
pub mod lease_actor;
pub mod lease_call;
pub mod link_actor;
pub mod links;
mod reset_wait;
mod startup_record;
pub mod tie_break_watch_actor;
pub mod vote_actor;
pub mod voting_file_actor;

use std::{collections::BTreeMap, sync::Arc};

use self::{
    arbiter_actor::ArbiterActor,
    fencing_actor::FencingActor,
    gossip_actor::{GossipActor, GossipMsg},
    lease_actor::{LeaseActor, LeaseMsg},
    link_actor::LinkActor,
    links::{Links, PathKey, configured},
    tie_break_watch_actor::TieBreakWatchActor,
    vote_actor::VoteActor,
    voting_file_actor::VotingFileSet,
};
use crate::{
    context::Context,
    reconciler::reconciler,
    supervise::{Child, Intensity, Slot, Strategy, SupervisorMsg, SupervisorSpec},
};

/// Handles to the service's actors. Each actor gets only those it needs.
#[derive(Clone)]
pub struct Parts {
    pub links: Arc<Links>,
    pub gossip: Slot<GossipMsg>,
    /// Empty on a witness.
    pub lease: Slot<LeaseMsg>,
    pub voting: Arc<VotingFileSet>,
}

impl Default for Parts {
    fn default() -> Self {
        let (links, lease) = (Arc::new(Links::default()), Slot::default());
        let voting = Arc::new(VotingFileSet::new(links.clone(), lease.clone()));
        Self { links, gossip: Slot::default(), lease, voting }
    }
}

/// The supervisor spec. Restarting a child causes no outage: links, gossip and the verdict are only
/// observations, and the guard honours the lease until it expires.
pub fn children(context: &Arc<Context>, parts: &Parts) -> SupervisorSpec {
    let child = |context: &Arc<Context>| context.clone();
    let (a, b, c, d, e) = (child(context), child(context), child(context), child(context), child(context));
    let (fencing, vote, files, kept) = (child(context), child(context), child(context), child(context));
    let Parts { links, gossip, lease, voting } = parts.clone();
    let (gossips_over, leases_over, table) = (links.clone(), links.clone(), links.clone());
    let (breaks_tie, fences, file_set) = (lease.clone(), lease.clone(), voting.clone());
    SupervisorSpec {
        name: "sync".into(),
        strategy: Strategy::OneForOne,
        limit: Intensity::default(),
        children: vec![
            Child::supervisor("links", move || links_spec(&a, &table)),
            links_reconciler(context, &links),
            Child::worker("gossip", move || (GossipActor, (b.clone(), gossips_over.clone(), gossip.clone()))),
            Child::worker("vote", move || (VoteActor, (vote.clone(), breaks_tie.clone()))),
            Child::worker("tie_break_watch", move || (TieBreakWatchActor, c.clone())),
            Child::worker("arbiter", move || (ArbiterActor, d.clone())),
            Child::worker("lease", move || (LeaseActor, (e.clone(), leases_over.clone(), lease.clone()))),
            Child::supervisor("voting_files", move || voting_files_spec(&files, &file_set)),
            reconciler("voting_files_keeper", context, &Slot::default(), move || {
                let (context, voting) = (kept.clone(), voting.clone());
                move || voting.follow(&context)
            }),
            Child::worker("fencing", move || (FencingActor, (fencing.clone(), fences.clone())))
                .on(context.threads.work.as_ref()), // it starts programs
        ],
        clock: context.ports.clock.clone(),
        slot: None,
    }
}

/// The supervisor spec, with one child per peer and path.
pub(super) fn links_spec(context: &Arc<Context>, links: &Arc<Links>) -> SupervisorSpec {
    SupervisorSpec {
        name: "links".into(),
        strategy: Strategy::OneForOne,
        limit: Intensity::default(),
        children: configured(context).into_iter().map(|key| link_child(context, links, key)).collect(),
        clock: context.ports.clock.clone(),
        slot: Some(links.supervisor.clone()),
    }
}

fn link_name((server, network): &PathKey) -> String {
    format!("link {server} over {network}")
}

fn link_child(context: &Arc<Context>, links: &Arc<Links>, key: PathKey) -> Child {
    links.slot(&key);
    let (context, links) = (context.clone(), links.clone());
    Child::worker(link_name(&key), move || (LinkActor, (context.clone(), links.clone(), key.clone())))
}

/// The reconciler of the link actors.
pub(super) fn links_reconciler(context: &Arc<Context>, links: &Arc<Links>) -> Child {
    let (of, links) = (context.clone(), links.clone());
    reconciler("links_keeper", context, &Slot::default(), move || {
        let (context, links, mut seen) = (of.clone(), links.clone(), None);
        move || {
            let registry = context.state();
            let now = Some((registry.config_revision(), registry.servers.len()));
            if std::mem::replace(&mut seen, now) != now {
                reconcile_links(&context, &links);
            }
        }
    })
}

fn reconcile_links(context: &Arc<Context>, links: &Arc<Links>) {
    let (wanted, known) = (configured(context), links.known());
    for key in known.difference(&wanted) {
        links.forget(context, key);
        links.supervisor.cast(SupervisorMsg::Remove(link_name(key)));
    }
    for key in wanted.difference(&known) {
        links.supervisor.cast(SupervisorMsg::Add(link_child(context, links, key.clone())));
    }
    let mut peers: BTreeMap<_, BTreeMap<_, _>> = BTreeMap::new();
    for (name, server) in
        context.settings_and_servers().servers.into_iter().filter(|(name, _)| name != context.me())
    {
        peers.insert(name, server.addresses);
    }
    context.ports.links.set_peers(peers);
}

/// The supervisor spec, with one child per voting file.
fn voting_files_spec(context: &Arc<Context>, voting: &Arc<VotingFileSet>) -> SupervisorSpec {
    SupervisorSpec {
        name: "voting_files".into(),
        strategy: Strategy::OneForOne,
        limit: Intensity::default(),
        children: voting.children(context),
        clock: context.ports.clock.clone(),
        slot: Some(voting.supervisor.clone()),
    }
}
