//! The transitions of the model of the mirror process.

use super::{
    Device, Guard, MirrorProcess, Mode, Node, Phase, Proposal, Registry, Request, Stream, World, Write,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Step {
    // The mirror process.
    Admit,
    Replicate,
    Acknowledge,
    Cut,
    Handshake,
    Resync,
    /// It executes the node's request, and replies.
    Execute,
    /// It executes a dead node's request.
    ExecuteOld,
    /// With an injected bug: it gives up on a lost peer by itself.
    ContinueAlone,

    // The node.
    Crash,
    Restart,
    /// It connects to the mirror process, and gets a snapshot.
    Connect,
    /// It reads the registry, or applies more of it.
    Apply,
    /// It receives the mirror process's state.
    Report,
    Adopt,
    Propose(Proposal),
    /// It proposes to outdate a peer that is connected, but slow.
    TimeOut,
    StoreEpoch,
    SetPeer(Mode),
    /// It reacts to a registry that shows another owner or another epoch.
    CheckOwnership,

    // The guard.
    Expire,
    Isolate,
    SelfFence,
    Resume,

    // The rest of the cluster.
    Commit(Proposal),
    Grant,
    TakeOver,
    PeerOpens,
}

impl MirrorProcess {
    pub(super) fn possible(&self, world: &World, steps: &mut Vec<Step>) {
        let (rules, bounds, status) = (self.rules, self.bounds, world.status);
        let attached = world.device == Device::Attached;
        let carries = status.stream == Stream::Connected && status.mode != Mode::Absent;
        let waits = world.write == Some(Write::Local) && (carries || status.mode == Mode::Required);
        let is_down = attached && status.stream == Stream::Down;
        let has_acted = world.guard != Guard::Late || bounds.late_guard;
        let registry = world.registry;
        let possible = [
            (Step::Admit, self.admits(world) && world.write.is_none()),
            (Step::Replicate, carries && world.write == Some(Write::Local)),
            (Step::Acknowledge, world.write.is_some() && !waits),
            (Step::Cut, attached && status.stream != Stream::Down && world.cuts < bounds.cuts),
            (Step::Handshake, is_down && !world.peer_is_primary),
            (Step::Resync, attached && carries && status.mode == Mode::Syncing),
            (Step::ExecuteOld, true),
            (Step::ContinueAlone, !rules.only_a_node_decides && is_down && world.node.is_none()),
            (Step::Restart, world.node.is_none()),
            (Step::Expire, world.has_lease && world.expiries < bounds.expiries),
            (Step::Isolate, world.guard == Guard::Late && world.node.is_some()),
            (Step::SelfFence, matches!(world.guard, Guard::Late | Guard::Isolated)),
            (Step::TakeOver, !world.has_lease && has_acted && registry.owns_group && registry.peer_is_good),
            (Step::PeerOpens, !registry.owns_group && registry.peer_is_good && !world.peer_is_primary),
        ];
        steps.extend(enabled(possible));
        let proposals = [Proposal::Open, Proposal::Outdate, Proposal::UpToDate];
        steps.extend(proposals.into_iter().filter(|it| world.proposals[*it as usize]).map(Step::Commit));
        if let Some(node) = &world.node {
            self.possible_for_node(world, node, steps);
        }
    }

    fn possible_for_node(&self, world: &World, node: &Node, steps: &mut Vec<Step>) {
        // The barrier of a grant covers a takeover (R4), and a late renewal does not avoid the isolation (R43).
        let owns = node.applied.map(|applied| applied.owns_group);
        let counts = owns == Some(world.registry.owns_group) && world.guard != Guard::Late;
        let is_demoted = node.phase == Phase::Demoted
            && (world.device != Device::Attached || !self.rules.resume_awaits_demotion);
        let may_resume = world.has_lease && (owns == Some(true) || is_demoted);
        steps.extend(enabled([
            (Step::Crash, world.crashes < self.bounds.crashes),
            (Step::Connect, node.reported.is_none() && world.device != Device::Gone),
            (Step::Apply, true),
            (Step::Report, node.reported.is_some()),
            (Step::Execute, true),
            (Step::Grant, !world.has_lease && counts),
            (Step::Resume, world.guard == Guard::Isolated && may_resume),
        ]));
        let (Some(applied), Some(reported), None) = (node.applied, node.reported, node.request) else {
            return;
        };
        let is_lost = !applied.owns_group && !node.ignores_ownership;
        match node.phase {
            Phase::Starting => steps.push(Step::Adopt),
            Phase::Promoting(_) | Phase::Open(_) if is_lost => steps.push(Step::CheckOwnership),
            Phase::Promoting(wanted) if wanted == Some(applied.epoch) => steps.push(Step::StoreEpoch),
            Phase::Promoting(_) => steps.push(Step::Propose(Proposal::Open)),
            Phase::Open(epoch) if epoch != applied.epoch && !node.ignores_ownership => {
                steps.push(Step::CheckOwnership);
            }
            Phase::Open(_) => {
                let may_be_good = applied.peer_is_good || node.claimed;
                let (is_down, is_connected) =
                    (reported.stream == Stream::Down, reported.stream == Stream::Connected);
                let may_be_required = applied.peer_is_good || reported.mode == Mode::Syncing;
                steps.extend(enabled([
                    (Step::Propose(Proposal::Outdate), may_be_good && !is_connected),
                    (Step::TimeOut, may_be_good && is_connected && world.cuts < self.bounds.cuts),
                    (Step::Propose(Proposal::UpToDate), !applied.peer_is_good && reported.is_in_sync()),
                    (Step::SetPeer(Mode::Absent), !may_be_good && is_down),
                    (Step::SetPeer(Mode::Syncing), !may_be_good && !is_down),
                    (Step::SetPeer(Mode::Required), may_be_required && !is_down),
                ]));
            }
            Phase::Demoted => {}
        }
    }

    pub(super) fn perform(&self, world: &mut World, step: Step) -> Option<()> {
        match step {
            Step::Admit => world.write = Some(Write::Local),
            Step::Replicate => world.write = Some(Write::Replicated),
            Step::Acknowledge => world.peer_lacks_write |= world.write.take()? == Write::Local,
            Step::Cut => (world.status.stream, world.cuts) = (Stream::Down, world.cuts + 1),
            Step::Handshake => world.status.stream = Stream::Handshaking,
            Step::Resync => world.peer_lacks_write = false,
            Step::Execute => {
                let request = world.node.as_mut()?.request.take()?;
                world.execute(request);
                world.node.as_mut()?.reported = Some(world.status);
            }
            Step::ExecuteOld => {
                let request = world.old_request.take()?;
                world.execute(request);
            }
            Step::ContinueAlone => world.status.mode = Mode::Absent,

            Step::Crash => {
                world.crashes += 1;
                world.end_node();
                if world.guard == Guard::Isolated {
                    self.self_fence(world);
                }
            }
            Step::Restart => world.node = Some(Node::NEW),
            Step::Connect => {
                if self.rules.old_requests_are_dropped {
                    world.old_request = None;
                }
                world.node.as_mut()?.reported = Some(world.status);
            }
            Step::Apply => {
                let node = world.node.as_mut()?;
                let is_stale = node.applied.is_none() && !self.rules.adoption_reads_the_latest;
                node.claimed &= !node.is_behind;
                node.applied = Some(if is_stale { Registry::FIRST } else { world.registry });
                node.is_behind = is_stale;
            }
            Step::Report => world.node.as_mut()?.reported = Some(world.status),
            Step::Adopt => self.adopt(world.node.as_mut()?)?,
            Step::Propose(proposal) => world.propose(proposal)?,
            Step::TimeOut => {
                world.cuts += 1;
                world.propose(Proposal::Outdate)?;
            }
            Step::StoreEpoch => {
                let node = world.node.as_mut()?;
                let epoch = node.applied?.epoch;
                (node.phase, node.request) = (Phase::Open(epoch), Some(Request::StoreEpoch(epoch)));
            }
            Step::SetPeer(mode) => world.node.as_mut()?.request = Some(Request::SetPeer(mode)),
            Step::CheckOwnership => {
                let node = world.node.as_mut()?;
                if node.applied?.owns_group && self.rules.late_open_promotes_again {
                    node.phase = Phase::Promoting(None);
                } else {
                    node.demote();
                }
            }

            Step::Expire => {
                (world.has_lease, world.expiries) = (false, world.expiries + 1);
                if world.guard == Guard::Serving {
                    world.guard = Guard::Late;
                }
                world.held_by_node |= world.node.is_some() && !self.rules.reads_the_lease_file;
            }
            Step::Isolate => world.guard = Guard::Isolated,
            Step::SelfFence => self.self_fence(world),
            Step::Resume => (world.guard, world.held_by_node) = (Guard::Serving, false),

            Step::Commit(proposal) => {
                match proposal {
                    Proposal::Open => world.registry.owns_group.then(|| world.registry.epoch += 1)?,
                    Proposal::Outdate => world.registry.peer_is_good = false,
                    Proposal::UpToDate => world.registry.peer_is_good = true,
                }
                world.advance_revision();
            }
            Step::Grant => {
                world.has_lease = true;
                if world.guard == Guard::Fenced {
                    world.guard = Guard::Serving;
                }
            }
            Step::TakeOver => world.registry.owns_group = false,
            Step::PeerOpens => {
                world.registry.epoch += 1;
                world.advance_revision();
                (world.peer_is_primary, world.status.stream) = (true, Stream::Down);
            }
        }
        Some(())
    }

    fn adopt(&self, node: &mut Node) -> Option<()> {
        let (rules, applied, status) = (self.rules, node.applied?, node.reported?);
        if !applied.owns_group && rules.adoption_checks_ownership {
            node.demote();
            return Some(());
        }
        node.ignores_ownership = !applied.owns_group;
        let same_epoch = applied.epoch == status.epoch || node.ignores_ownership;
        let peer_fits =
            if applied.peer_is_good { status.is_in_sync() } else { !rules.adoption_checks_the_peer };
        let resumes = same_epoch && peer_fits && rules.adoption_keeps_the_epoch;
        node.phase = if resumes { Phase::Open(status.epoch) } else { Phase::Promoting(None) };
        Some(())
    }

    fn self_fence(&self, world: &mut World) {
        world.end_node();
        (world.guard, world.has_lease) = (Guard::Fenced, false);
        if self.rules.guard_kills_the_mirror {
            (world.device, world.write, world.old_request) = (Device::Gone, None, None);
            world.status.stream = Stream::Down;
        }
    }
}

fn enabled<const N: usize>(steps: [(Step, bool); N]) -> impl Iterator<Item = Step> {
    steps.into_iter().filter_map(|(step, possible)| possible.then_some(step))
}

impl Node {
    fn demote(&mut self) {
        (self.phase, self.request) = (Phase::Demoted, Some(Request::FailIo));
    }
}

impl World {
    fn execute(&mut self, request: Request) {
        let is_down = self.status.stream == Stream::Down;
        match request {
            Request::SetPeer(Mode::Required) if is_down || self.peer_lacks_write => {}
            Request::SetPeer(mode) => {
                self.status.mode = mode;
                if !is_down {
                    self.status.stream = Stream::Connected;
                }
            }
            Request::StoreEpoch(epoch) => (self.status.epoch, self.status.stream) = (epoch, Stream::Down),
            Request::FailIo => (self.device, self.write) = (Device::Failing, None),
        }
    }

    fn end_node(&mut self) {
        self.old_request = self.node.take().and_then(|node| node.request).or(self.old_request);
    }

    /// A proposal that the registry would refuse is dropped at once (R25).
    fn propose(&mut self, proposal: Proposal) -> Option<()> {
        let node = self.node.as_mut()?;
        node.claimed |= proposal == Proposal::UpToDate;
        if proposal == Proposal::Open {
            node.phase = Phase::Promoting(Some(node.applied?.epoch + 1));
        }
        let has_epoch = proposal == Proposal::Open || node.phase == Phase::Open(self.registry.epoch);
        self.proposals[proposal as usize] |= has_epoch && !node.is_behind;
        Some(())
    }

    /// Voids every proposal in flight.
    fn advance_revision(&mut self) {
        self.proposals = [false; 3];
        if let Some(node) = &mut self.node {
            node.is_behind = node.applied.is_some();
        }
    }
}
