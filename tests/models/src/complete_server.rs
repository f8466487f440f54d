//! A group with two volumes keeps, or regains, a server that is up to date in both (R51).
//!
//! Each volume decides by itself to outdate a replica, and the registry commits that later. A write and a resync are one
//! step each. The model leaves out flushes and epochs, which [`crate::mirror`] has, and a third replica.

use stateright::{Model, Property};

/// The rules, each of which can be disabled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Rules {
    /// The primary stands down rather than outdate the last complete server.
    pub stands_down: bool,
    /// The registry refuses to outdate that server, unless the proposer knew the state of both volumes.
    pub registry_checks: bool,
    /// A replica whose drive has failed is outdated in any case.
    pub drops_failed_drives: bool,
    /// A group without a complete server is resynced although it does not run.
    pub resyncs_offline: bool,
}

impl Rules {
    pub const ALL: Self =
        Self { stands_down: true, registry_checks: true, drops_failed_drives: true, resyncs_offline: true };
}

#[derive(Clone, Copy, Debug)]
pub struct CompleteServer(pub Rules);

/// By volume, then by server.
type Replicas = [[bool; 2]; 2];

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Proposal {
    server: usize,
    has_failed: bool,
    read: Replicas,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct World {
    good: Replicas,
    failed: Replicas,
    lacks_writes: Replicas,
    is_cut: bool,
    primary: Option<usize>,
    proposals: [Option<Proposal>; 2],
    was_split_by_link: bool,
    was_stopped_needlessly: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Step {
    ToggleLink,
    ToggleDrive { volume: usize, server: usize },
    Crash,
    Write(usize),
    Decide { volume: usize, server: usize },
    Commit(usize),
    Resync { volume: usize, server: usize },
    Start(usize),
}

impl World {
    fn is_complete(&self, server: usize) -> bool {
        self.good.iter().all(|good| good[server])
    }

    fn is_last_complete(&self, server: usize) -> bool {
        self.is_complete(server) && !self.is_complete(1 - server)
    }

    fn is_split(&self) -> bool {
        !self.is_complete(0) && !self.is_complete(1)
    }

    fn is_reachable(&self, volume: usize, server: usize) -> bool {
        !self.failed[volume][server] && (!self.is_cut || self.primary == Some(server))
    }

    fn has_all_data(&self) -> bool {
        (0..2)
            .all(|volume| (0..2).any(|server| self.good[volume][server] && self.is_reachable(volume, server)))
    }

    fn stop(&mut self) {
        (self.primary, self.proposals) = (None, [None; 2]);
    }

    fn decide(&mut self, rules: Rules, volume: usize, server: usize) {
        let has_failed = self.failed[volume][server];
        let is_kept =
            rules.stands_down && self.is_last_complete(server) && !(has_failed && rules.drops_failed_drives);
        if is_kept || !self.good[volume][1 - server] {
            self.was_stopped_needlessly |= self.has_all_data() && has_failed;
            self.stop();
        } else {
            self.proposals[volume] = Some(Proposal { server, has_failed, read: self.good });
        }
    }
}

impl Model for CompleteServer {
    type State = World;
    type Action = Step;

    /// In the second, a volume has just been added.
    fn init_states(&self) -> Vec<World> {
        let running = World { good: [[true; 2]; 2], primary: Some(0), ..World::default() };
        let mut added = running.clone();
        (added.good[1][1], added.lacks_writes[1][1]) = (false, true);
        vec![running, added]
    }

    fn actions(&self, _: &World, steps: &mut Vec<Step>) {
        steps.extend([Step::ToggleLink, Step::Crash, Step::Start(0), Step::Start(1)]);
        for volume in 0..2 {
            steps.extend([Step::Write(volume), Step::Commit(volume)]);
            steps.extend((0..2).flat_map(|server| {
                [
                    Step::ToggleDrive { volume, server },
                    Step::Decide { volume, server },
                    Step::Resync { volume, server },
                ]
            }));
        }
    }

    fn next_state(&self, before: &World, step: Step) -> Option<World> {
        let (mut world, rules, runs) = (before.clone(), self.0, before.primary.is_some());
        let blocks = |volume: usize, server: usize| {
            before.good[volume][server] && !before.is_reachable(volume, server)
        };
        match step {
            Step::ToggleLink => world.is_cut ^= true,
            Step::ToggleDrive { volume, server } => world.failed[volume][server] ^= true,
            Step::Crash => world.stop(),
            Step::Write(volume) if runs && !blocks(volume, 0) && !blocks(volume, 1) => {
                (0..2).for_each(|server| world.lacks_writes[volume][server] |= !before.good[volume][server]);
            }
            Step::Decide { volume, server }
                if runs && blocks(volume, server) && world.proposals[volume].is_none() =>
            {
                world.decide(rules, volume, server);
            }
            Step::Commit(volume) => {
                let Proposal { server, has_failed, read } = world.proposals[volume].take()?;
                let splits = world.is_last_complete(server);
                if !(rules.registry_checks && splits && read != world.good) {
                    world.good[volume][server] = false;
                    world.was_split_by_link |= splits && !has_failed;
                }
            }
            Step::Resync { volume, server } if !world.good[volume][server] => {
                let has_source =
                    world.primary == Some(1 - server) || !runs && rules.resyncs_offline && world.is_split();
                world.good[volume][server] =
                    (has_source && !world.is_cut && world.failed[volume] == [false; 2]).then_some(true)?;
                world.lacks_writes[volume][server] = world.lacks_writes[volume][1 - server];
            }
            Step::Start(server) if !runs && world.is_complete(server) => world.primary = Some(server),
            _ => return None,
        }
        Some(world)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("no write is lost", |_, world: &World| {
                let mut replicas = world.good.as_flattened().iter().zip(world.lacks_writes.as_flattened());
                !world.good.contains(&[false; 2]) && replicas.all(|(good, lacks)| !(*good && *lacks))
            }),
            Property::always("a lost link leaves a complete server", |_, world: &World| {
                !world.was_split_by_link
            }),
            Property::always("a failed drive stops no group that has its data", |_, world: &World| {
                !world.was_stopped_needlessly
            }),
            Property::always("a split group recovers", |model: &Self, world: &World| {
                let has_drives = |server: usize| world.failed.iter().all(|failed| !failed[server]);
                let resyncs = |server| {
                    (0..2).any(|volume| model.next_state(world, Step::Resync { volume, server }).is_some())
                };
                let is_due = world.primary.is_none() && world.is_split() && world.has_all_data();
                !is_due || (0..2).all(|server| !has_drives(server) || resyncs(server))
            }),
            Property::sometimes("a split group runs", |_, world: &World| {
                world.is_split() && world.primary.is_some()
            }),
        ]
    }
}
