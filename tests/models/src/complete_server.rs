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
    /// A replica whose stream is lost is outdated if the other volume still reaches its server.
    pub drops_lost_streams: bool,
    /// An operator's rebuild outdates the failed replica that keeps the last complete server from starting the group.
    pub rebuilds_stopped: bool,
}

impl Rules {
    pub const ALL: Self = Self {
        stands_down: true,
        registry_checks: true,
        drops_failed_drives: true,
        resyncs_offline: true,
        drops_lost_streams: true,
        rebuilds_stopped: true,
    };
}

#[derive(Clone, Copy, Debug)]
pub struct CompleteServer(pub Rules);

/// By volume, then by server.
type Replicas = [[bool; 2]; 2];

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Proposal {
    server: usize,
    is_for_cut_link: bool,
    read: Replicas,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Link {
    #[default]
    Up,
    Cut,
    /// Only this volume's stream is lost.
    Without(usize),
}

impl Link {
    fn next(self) -> Self {
        match self {
            Self::Up => Self::Cut,
            Self::Cut => Self::Without(0),
            Self::Without(0) => Self::Without(1),
            Self::Without(_) => Self::Up,
        }
    }

    fn carries(self, volume: usize) -> bool {
        self != Self::Cut && self != Self::Without(volume)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct World {
    good: Replicas,
    failed: Replicas,
    lacks_writes: Replicas,
    link: Link,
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
        !self.failed[volume][server] && (self.link.carries(volume) || self.primary == Some(server))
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
        let is_dropped = match has_failed {
            true => rules.drops_failed_drives,
            false => rules.drops_lost_streams && self.is_reachable(1 - volume, server),
        };
        let is_kept = rules.stands_down && self.is_last_complete(server) && !is_dropped;
        if is_kept || !self.good[volume][1 - server] {
            self.was_stopped_needlessly |= self.has_all_data();
            self.stop();
        } else {
            let is_for_cut_link = !has_failed && self.link == Link::Cut;
            self.proposals[volume] = Some(Proposal { server, is_for_cut_link, read: self.good });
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
            Step::ToggleLink => world.link = world.link.next(),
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
            Step::Decide { volume, server }
                if !runs
                    && rules.rebuilds_stopped
                    && world.is_last_complete(server)
                    && world.failed[volume][server] =>
            {
                world.good[volume][server] = world.good[volume][1 - server].then_some(false)?;
            }
            Step::Commit(volume) => {
                let Proposal { server, is_for_cut_link, read } = world.proposals[volume].take()?;
                let splits = world.is_last_complete(server);
                if !(rules.registry_checks && splits && read != world.good) {
                    world.good[volume][server] = false;
                    world.was_split_by_link |= splits && is_for_cut_link;
                }
            }
            Step::Resync { volume, server } if !world.good[volume][server] => {
                let has_source =
                    world.primary == Some(1 - server) || !runs && rules.resyncs_offline && world.is_split();
                world.good[volume][server] =
                    (has_source && world.link.carries(volume) && world.failed[volume] == [false; 2])
                        .then_some(true)?;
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
            Property::always("no group that has its data is stopped", |_, world: &World| {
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
            Property::always("a dead drive blocks no stopped group", |model: &Self, world: &World| {
                let is_blocked = |volume: usize, server: usize| {
                    world.is_last_complete(server)
                        && world.failed[volume][server]
                        && model.next_state(world, Step::Decide { volume, server }).is_none()
                };
                let is_due = world.primary.is_none() && world.has_all_data();
                !is_due || !(0..2).any(|volume| (0..2).any(|server| is_blocked(volume, server)))
            }),
            Property::sometimes("a split group runs", |_, world: &World| {
                world.is_split() && world.primary.is_some()
            }),
        ]
    }
}
