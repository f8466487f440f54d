//! Two servers with fencing as their tie-break, of which an operator confirms one as off without a quorum (R19, R60).
//!
//! Fencing keeps no record, so a server that boots alone cannot know whether the other has continued without it. The
//! operator is right that a server is off, but knows nothing of its past. A write stands for a registry entry and for a
//! block of a mirrored disk. Left out: terms and leases, which [`votes`](crate::votes) has, and any change of the
//! configuration.

use stateright::{Model, Property};

const WRITES: u8 = 4;

/// The safety rules, each of which can be disabled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Rules {
    /// R19: a server fences the other only if they have replicated since its boot.
    pub fences_only_if_current: bool,
    /// Without that proof, a confirmation counts only if the operator accepts a loss.
    pub asks_about_loss: bool,
    /// A server that has left the other behind waits after a boot, although it is the only voter.
    pub waits_after_boot: bool,
    /// It stops waiting only if the other answers that it has not continued alone too.
    pub heeds_answer: bool,
    /// While it waits, it accepts neither entries nor a resync.
    pub keeps_its_data: bool,
}

impl Rules {
    pub const ALL: Self = Self {
        fences_only_if_current: true,
        asks_about_loss: true,
        waits_after_boot: true,
        heeds_answer: true,
        keeps_its_data: true,
    };
}

#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Survivor(Rules);

impl Survivor {
    #[must_use]
    pub fn new(rules: Rules) -> Self {
        Self(rules)
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Server {
    /// Durable: its log names it as the only voter.
    is_alone: bool,
    /// Durable: one bit for each write that it has.
    writes: u8,
    is_on: bool,
    waits: bool,
    has_replicated: bool,
    /// An operator has accepted a loss on this server since its boot.
    may_lack_writes: bool,
}

impl Server {
    fn serves_alone(self) -> bool {
        self.is_on && self.is_alone && !self.waits
    }

    fn power_off(&mut self) {
        *self = Self { is_alone: self.is_alone, writes: self.writes, ..Self::default() };
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct World {
    servers: [Server; 2],
    is_cut: bool,
    acknowledged: u8,
    /// The servers have found that both have continued alone, and have raised an alert.
    is_reported: bool,
    /// A server that was confirmed as off has become a voter again.
    has_rejoined: bool,
    was_confirmed: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Step {
    PowerOff(usize),
    Boot(usize),
    CutOrHeal,
    /// The two voters exchange entries.
    Replicate,
    Write(usize),
    /// This server powers the other off, and continues alone.
    Fence(usize),
    /// An operator confirms on this server that the other is off. `true`: with `--accept-loss`.
    Confirm(usize, bool),
    /// A waiting server asks the other whether it has continued alone.
    Ask(usize),
    /// The only voter overwrites the other's log and replica, and makes it a voter.
    Readmit(usize),
}

impl Model for Survivor {
    type State = World;
    type Action = Step;

    fn init_states(&self) -> Vec<World> {
        vec![World { servers: [Server { is_on: true, ..Server::default() }; 2], ..World::default() }]
    }

    fn actions(&self, world: &World, steps: &mut Vec<Step>) {
        let rules = self.0;
        let is_connected = !world.is_cut && world.servers.iter().all(|server| server.is_on);
        let is_pair = is_connected && world.servers.iter().all(|server| !server.is_alone);
        let mut allow = |step, is_allowed: bool| steps.extend(is_allowed.then_some(step));
        allow(Step::CutOrHeal, true);
        allow(Step::Replicate, is_pair);
        for id in 0..2 {
            let (me, other) = (world.servers[id], world.servers[1 - id]);
            allow(Step::Boot(id), !me.is_on);
            if !me.is_on {
                continue;
            }
            let has_room = world.acknowledged.count_ones() < WRITES.into();
            let is_confirmable = !other.is_on && !me.serves_alone();
            allow(Step::PowerOff(id), true);
            allow(Step::Write(id), has_room && (is_pair || me.serves_alone()));
            allow(Step::Fence(id), !me.is_alone && (me.has_replicated || !rules.fences_only_if_current));
            allow(Step::Confirm(id, true), is_confirmable);
            allow(Step::Confirm(id, false), is_confirmable && (me.has_replicated || !rules.asks_about_loss));
            allow(Step::Ask(id), is_connected && me.waits);
            let accepts = !other.is_alone || !rules.keeps_its_data;
            allow(Step::Readmit(id), is_connected && me.serves_alone() && accepts);
        }
    }

    fn next_state(&self, before: &World, step: Step) -> Option<World> {
        let mut world = before.clone();
        let servers = &mut world.servers;
        match step {
            Step::PowerOff(id) => servers[id].power_off(),
            Step::Boot(id) => {
                servers[id].is_on = true;
                servers[id].waits = servers[id].is_alone && self.0.waits_after_boot;
            }
            Step::CutOrHeal => world.is_cut = !world.is_cut,
            Step::Replicate => servers.iter_mut().for_each(|server| server.has_replicated = true),
            Step::Write(id) => {
                let write = world.acknowledged + 1;
                world.acknowledged |= write;
                servers[id].writes |= write;
                if !servers[id].is_alone {
                    servers[1 - id].writes |= write;
                }
            }
            Step::Fence(id) => {
                servers[1 - id].power_off();
                servers[id].is_alone = true;
            }
            Step::Confirm(id, accepts_loss) => {
                servers[id] =
                    Server { is_alone: true, waits: false, may_lack_writes: accepts_loss, ..servers[id] };
                world.was_confirmed = true;
            }
            Step::Ask(id) if servers[1 - id].is_alone && self.0.heeds_answer => world.is_reported = true,
            Step::Ask(id) => servers[id].waits = false,
            Step::Readmit(id) => {
                servers[id].is_alone = false;
                servers[1 - id] = Server { has_replicated: false, ..servers[id] };
                world.has_rejoined = world.was_confirmed;
            }
        }
        Some(world)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("never two clusters", |_, world: &World| {
                !world.servers.iter().all(|server| server.serves_alone())
            }),
            Property::always("no write is destroyed", |_, world: &World| {
                world.servers[0].writes | world.servers[1].writes == world.acknowledged
            }),
            Property::always("only an operator lets a server serve without a write", |_, world: &World| {
                let lacks = |server: &Server| server.serves_alone() && server.writes != world.acknowledged;
                world.servers.iter().all(|server| server.may_lack_writes || !lacks(server))
            }),
            Property::sometimes("the absent server rejoins", |_, world: &World| world.has_rejoined),
            Property::sometimes("two histories are reported", |_, world: &World| world.is_reported),
        ]
    }
}
