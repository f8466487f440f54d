//! A server returns with a new boot ID: after a reboot, or as a clone next to the original (R5).
//!
//! The registry reassigns the server's groups when it accepts another boot or declares the server dead. From
//! that moment the known boot must not act. Raft is reduced to one committed registry and proposals that
//! commit late and in any order. The stop time is part of the lease, and there is no clock drift.

use stateright::{Model, Property};

/// In ticks.
const LEASE: u8 = 2;

/// The safety rules, each of which can be disabled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rules {
    /// A node registers by itself only while its server is down, or up with the same boot id.
    pub new_boot_asks: bool,
    /// A node's own registration is refused when the server's presence has changed since it was read (R12).
    pub registration_names_presence: bool,
    /// The leader admits a new boot only after the known boot's lease has run out.
    pub admission_waits: bool,
    /// The leader grants the known incarnation nothing once it has proposed the admission (R4).
    pub admission_withholds: bool,
    /// An admission is refused when the server's presence has changed since the leader decided.
    pub admission_names_presence: bool,
}

impl Rules {
    pub const ALL: Self = Self {
        new_boot_asks: true,
        registration_names_presence: true,
        admission_waits: true,
        admission_withholds: true,
        admission_names_presence: true,
    };
}

#[derive(Clone, Copy, Debug)]
pub struct Boots {
    pub rules: Rules,
    /// Upper bounds on ticks and on changes of the presence.
    pub time: u8,
    pub revisions: u8,
}

/// One of the two machines that claim to be the server.
type Boot = usize;

/// The registry's presence of the server, the leader's table, and both machines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct World {
    now: u8,
    known: Boot,
    down: bool,
    revision: u8,
    /// The leader's table: a lease may last until then.
    until: u8,
    withheld: bool,
    lease_ends: [u8; 2],
    /// The revision that each machine's proposed registration names.
    registrations: [Option<u8>; 2],
    /// The leader's proposal: the boot to admit, or none for a death, and the revision that it names.
    decision: Option<(Option<Boot>, u8)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Step {
    Tick,
    /// The leader renews the lease of the known boot.
    Grant,
    /// A new leader takes the server to hold a full lease (R2). The old leader's decision is void (R3).
    Elect,
    /// A node starts on this machine and proposes its registration.
    Register(Boot),
    CommitRegistration(Boot),
    /// The leader proposes to admit the other boot.
    Admit,
    DeclareDead,
    CommitDecision,
}

impl World {
    /// A new incarnation gets a new slot in the leader's table.
    fn start(&mut self, boot: Boot) {
        (self.known, self.down, self.revision) = (boot, false, self.revision + 1);
        (self.until, self.withheld) = (self.now + LEASE, false);
    }
}

impl Model for Boots {
    type State = World;
    type Action = Step;

    fn init_states(&self) -> Vec<World> {
        vec![World { until: LEASE, lease_ends: [LEASE, 0], ..World::default() }]
    }

    fn actions(&self, world: &World, steps: &mut Vec<Step>) {
        let decides = !world.down && world.decision.is_none();
        let ran_out = world.now >= world.until;
        let mut possible = vec![
            (Step::Tick, world.now < self.time),
            (Step::Grant, !world.down && !world.withheld),
            (Step::Elect, true),
            (Step::Admit, decides && (ran_out || !self.rules.admission_waits)),
            (Step::DeclareDead, decides && ran_out),
            (Step::CommitDecision, true),
        ];
        for boot in 0..2 {
            let may = world.down || world.known == boot || !self.rules.new_boot_asks;
            possible.extend([(Step::Register(boot), may), (Step::CommitRegistration(boot), true)]);
        }
        steps.extend(possible.into_iter().filter_map(|(step, possible)| possible.then_some(step)));
    }

    fn next_state(&self, before: &World, step: Step) -> Option<World> {
        let mut world = *before;
        match step {
            Step::Tick => world.now += 1,
            Step::Grant => {
                (world.until, world.lease_ends[world.known]) = (world.now + LEASE, world.now + LEASE)
            }
            Step::Elect => (world.until, world.withheld, world.decision) = (world.now + LEASE, false, None),
            Step::Register(boot) => world.registrations[boot] = Some(world.revision),
            Step::CommitRegistration(boot) => {
                if world.registrations[boot].take()? == world.revision
                    || !self.rules.registration_names_presence
                {
                    world.start(boot);
                }
            }
            Step::Admit => {
                world.withheld |= self.rules.admission_withholds;
                world.decision = Some((Some(1 - world.known), world.revision));
            }
            Step::DeclareDead => (world.withheld, world.decision) = (true, Some((None, world.revision))),
            Step::CommitDecision => match world.decision.take()? {
                (Some(boot), named) if named == world.revision || !self.rules.admission_names_presence => {
                    world.start(boot);
                }
                (None, named) if named == world.revision => (world.down, world.revision) = (true, named + 1),
                _ => {}
            },
        }
        (world.revision <= self.revisions).then_some(world)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("never two owners", |_, world: &World| {
                let replaced = |boot: Boot| world.down || boot != world.known;
                (0..2).all(|boot| !replaced(boot) || world.now >= world.lease_ends[boot])
            }),
            Property::sometimes("the new boot holds a lease", |_, world: &World| world.lease_ends[1] > 0),
        ]
    }
}
