//! The simulated cluster: servers with replicas of one volume, their registry, and a client that records
//! acknowledgements. It is deterministic: every step is a [`super::moves::Move`].

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    rc::Rc,
};

use super::{
    Side,
    disk::{Disk, name},
    moves::Held,
    process::Process,
    promise::Promise,
    settings::Settings,
    streams::Stream,
    table::Table,
};
use crate::{
    config::{
        ClusterConfig, ClusterSettings, GroupConfig, MirrorDiskConfig, ResourceConfig, ResourceKind,
        ServerConfig,
    },
    ids::{BootId, Epoch, GroupName, Incarnation, Lineage, Revision, ServerName, VolumeName},
    mirror::state::Event,
    registry::{
        Author, Command, State,
        mirror::{Volume, VolumeCommand},
    },
    time::WallTime,
};

/// Event counts of a walk.
#[derive(Clone, Copy, Debug, Default)]
pub struct Counts {
    pub writes: u64,
    pub flushes: u64,
    pub reads: u64,
    pub opened: u64,
    pub outdated: u64,
    pub back: u64,
    pub resyncs: u64,
    pub full: u64,
    pub diskless: u64,
    pub diverged: u64,
    pub crashes: u64,
    pub frozen: u64,
    pub unclear: u64,
    /// Adoptions under the same epoch, and under a new one (R46).
    pub resumed: u64,
    pub promoted_again: u64,
}

/// The registry's state after one change.
#[derive(Clone, Debug)]
pub struct Shown {
    pub facts: Option<(Volume, Revision)>,
    pub owner: Option<(ServerName, Epoch)>,
    pub release: bool,
    /// The group's servers.
    pub servers: Vec<ServerName>,
}

/// A command in flight to the log.
#[derive(Clone, Debug)]
pub struct Asked {
    pub from: Side,
    pub incarnation: u64,
    pub command: VolumeCommand,
    pub read: Option<Revision>,
    /// An outcome was reported, but the command may still be applied.
    pub answered: bool,
}

#[derive(Clone, Debug)]
pub struct Server {
    pub disk: Disk,
    pub process: Option<Process>,
    pub frozen: bool,
    pub boot: u64,
    pub incarnation: u64,
}

#[derive(Clone)]
pub struct World {
    pub settings: Settings,
    pub servers: Vec<Server>,
    pub state: Rc<State>,
    pub shown: Vec<Rc<Shown>>,
    pub asked: Vec<Asked>,
    pub cut: BTreeSet<(Side, Side)>,
    pub streams: Vec<Stream>,
    /// Pairs of primary and peer in split brain, not yet resolved by an operator.
    pub apart: BTreeSet<(Side, Side)>,
    pub promise: Promise,
    /// The number of the next request.
    pub next: u64,
    pub counts: Counts,
    pub broken: Option<String>,
    pub trace: VecDeque<String>,
    /// Whether to record a trace.
    pub telling: bool,
    /// Collects the state transitions, if set.
    pub table: Option<Table>,
    pub held: Held,
}

pub fn group() -> GroupName {
    "db".into()
}

pub fn volume() -> VolumeName {
    "data".into()
}

fn config(sides: usize) -> ClusterConfig {
    let server = |number| ServerConfig {
        attributes: Default::default(),
        role: Default::default(),
        domain: None,
        fencing: Vec::new(),
        number,
        comment: String::new(),
        addresses: BTreeMap::new(),
    };
    let disk = MirrorDiskConfig::of("/dev/sdb2".into(), "/dev/sdb1".into());
    let disk = ResourceConfig::of(ResourceKind::MirrorDisk(disk));
    let servers: Vec<ServerName> = (0..sides).map(name).collect();
    let db = GroupConfig {
        servers: servers.clone(),
        resources: BTreeMap::from([("data".into(), disk)]),
        ..GroupConfig::default()
    };
    ClusterConfig {
        settings: ClusterSettings {
            startup_wait: std::time::Duration::ZERO,
            ..ClusterSettings::new("mirror")
        },
        servers: servers.into_iter().zip((1..).map(server)).collect(),
        groups: BTreeMap::from([(group(), db)]),
        types: BTreeMap::new(),
        pools: BTreeMap::new(),
        resources: BTreeMap::new(),
        monitors: BTreeMap::new(),
    }
}

impl World {
    /// All servers run, and the volume has never been opened.
    pub fn new(settings: Settings) -> Self {
        let (sides, extents) = (settings.sides, settings.extents);
        let disk = || Disk::new(extents);
        let server = |_| Server { disk: disk(), process: None, frozen: false, boot: 1, incarnation: 0 };
        let mut world = Self {
            promise: Promise::new(sides, extents),
            settings,
            servers: (0..sides).map(server).collect(),
            state: Rc::new(State::default()),
            shown: Vec::new(),
            asked: Vec::new(),
            cut: BTreeSet::new(),
            streams: Vec::new(),
            apart: BTreeSet::new(),
            next: 1,
            counts: Counts::default(),
            broken: None,
            trace: VecDeque::new(),
            telling: false,
            table: None,
            held: Held::default(),
        };
        let (lineage, config, founder) = (Lineage::new("history-1"), config(sides), name(0));
        world.must(Command::Initialise { lineage, config, founder, text: None });
        if !world.settings.has_secondary_maps {
            // At lower levels, a volume has three replicas during a move.
            Rc::make_mut(&mut world.state).level = None;
        }
        for side in 1..sides {
            let (id, digest) = (name(side).to_string(), "d".to_owned());
            let expires = WallTime(u64::MAX);
            world.must(Command::IssueToken { id: id.clone(), digest: digest.clone(), server: None, expires });
            world.must(Command::Join { token: id, digest, server: name(side) });
        }
        for side in 0..sides {
            world.come_back(side);
        }
        world
    }

    pub fn sides(&self) -> usize {
        self.servers.len()
    }

    pub fn say(&mut self, text: String) {
        if self.trace.len() > 400 {
            self.trace.pop_front();
        }
        self.trace.push_back(text);
    }

    pub fn fail(&mut self, why: String) {
        if self.broken.is_none() {
            if self.telling {
                self.say(format!("!! {why}"));
            }
            self.broken = Some(why);
        }
    }

    pub fn mail(&mut self, side: Side, incarnation: u64, event: Event) {
        if let Some(process) = &mut self.servers[side].process
            && process.incarnation == incarnation
        {
            process.mailbox.push_back(event);
        }
    }

    pub fn facts(&self) -> Option<&Volume> {
        self.state.volumes.get(&volume()).map(|item| &item.value)
    }

    pub fn is_good(&self, side: Side) -> bool {
        self.facts().is_some_and(|facts| facts.good.contains(&name(side)))
    }

    /// The owner of the volume's group.
    pub fn owner(&self) -> Option<Side> {
        let owner = self.state.groups.get(&group())?.ownership.value.owner.clone()?;
        (0..self.sides()).find(|side| name(*side) == owner)
    }

    /// A server's node starts.
    pub fn come_back(&mut self, side: Side) -> bool {
        if self.servers[side].process.is_some() {
            return false;
        }
        self.servers[side].frozen = false;
        self.register_node(side);
        let counted_on = self.is_good(side);
        let (shown, opened) = (self.shown.len() - 1, self.counts.opened > 0);
        let settings = self.settings.clone();
        let server = &mut self.servers[side];
        if !server.disk.failed {
            server.disk.recover(settings.sides, settings.gap);
        }
        let mut process = Process::new(side, server.incarnation, &server.disk, shown, &settings);
        process.lost = server.disk.blank && counted_on && opened;
        server.process = Some(process);
        self.look(side);
        true
    }

    /// Commits a server's next incarnation.
    pub fn register_node(&mut self, side: Side) {
        let server = &mut self.servers[side];
        server.incarnation += 1;
        let (incarnation, boot) = (Incarnation(server.incarnation), BootId::new(format!("{}", server.boot)));
        self.must(Command::ServerStarted { server: name(side), incarnation, boot });
    }

    /// Kills the process. A power loss also drops the unflushed writes, except those selected by the bits.
    pub fn end_process(&mut self, side: Side, power: Option<u32>) -> bool {
        let server = &mut self.servers[side];
        server.frozen = false;
        let had = server.process.take();
        let ended = had.is_some();
        if let Some(mut process) = had {
            self.counts.crashes += 1;
            self.promise.forget(&mut process.path);
            self.end_streams_of(side);
        }
        let Some(kept) = power else { return ended };
        let server = &mut self.servers[side];
        server.boot += 1;
        server.disk.lose_power(kept);
        self.promise.weak[side] = true;
        true
    }

    /// Another disk is put in, or the old one works again, while the server is down.
    pub fn mend_disk(&mut self, side: Side, other: bool) -> bool {
        let last = self.facts().is_some_and(|facts| facts.good.iter().all(|good| *good == name(side)));
        let server = &mut self.servers[side];
        if !server.disk.failed || server.process.is_some() || other && last {
            return false;
        }
        if other {
            let size = server.disk.size;
            server.disk = Disk::new(self.settings.extents);
            server.disk.size = size;
        }
        server.disk.failed = false;
        true
    }

    /// A push removes the last server from the group.
    pub fn remove_last_server(&mut self) -> bool {
        let mut config = config(self.sides());
        config.groups.values_mut().for_each(|group| drop(group.servers.pop()));
        self.must(Command::SetConfig { config });
        true
    }

    fn must(&mut self, command: Command) {
        use crate::registry::Reply;
        let reply = self.commit(Author::Operator("test".into()), command, Vec::new());
        assert!(matches!(reply, Reply::Applied { .. }), "{reply:?}");
    }
}
