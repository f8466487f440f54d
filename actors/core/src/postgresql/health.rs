//! Whether the primary commits, as its own test commits show.

use std::{collections::BTreeMap, fmt, time::Duration};

use super::{fields, join, wal::Lsn};
use crate::ids::ServerName;

/// The time that the primary needs to notice a slow standby and to record that it is no longer synchronous.
const RELEASE_TIME: Duration = Duration::from_secs(3);
/// A shorter shortage of connections is a burst of load.
const CONNECTIONS_GRACE: Duration = Duration::from_secs(5);

/// Why clients cannot commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Obstacle {
    Standby,
    Disk,
    Connections,
    /// PostgreSQL answers the test commit with an error.
    Refused,
}

impl Obstacle {
    const NAMES: [(Self, &str); 4] = [
        (Self::Standby, "standby"),
        (Self::Disk, "disk"),
        (Self::Connections, "connections"),
        (Self::Refused, "refused"),
    ];
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Standby => "commits wait for a standby",
            Self::Disk => "commits wait for the disk",
            Self::Connections => "max_connections is used up",
            Self::Refused => "PostgreSQL refuses commits",
        })
    }
}

/// What the primary has observed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Symptoms {
    /// The time since a test commit was first tried without success.
    pub without_commit: Duration,
    /// The part of that time until a commit was last refused, or seen to wait for a standby.
    pub excused: Duration,
    pub waits_for_standby: bool,
    pub was_refused: bool,
    /// How long no connection has been free for ordinary users.
    pub without_connections: Duration,
}

impl Symptoms {
    /// `max_delay` is the time that a standby may take to flush a commit.
    #[must_use]
    pub fn obstacle(&self, max_delay: Duration) -> Option<Obstacle> {
        if self.without_commit < max_delay + RELEASE_TIME {
            return (self.without_connections >= CONNECTIONS_GRACE).then_some(Obstacle::Connections);
        }
        Some(match (self.waits_for_standby, self.was_refused) {
            (true, _) => Obstacle::Standby,
            (false, true) => Obstacle::Refused,
            (false, false) => Obstacle::Disk,
        })
    }

    /// Whether another server would do better. Only the disk stays behind: clients, their connections and the
    /// database's own state follow the primary.
    #[must_use]
    pub fn needs_failover(&self, max_delay: Duration, disk_timeout: Duration, has_standby: bool) -> bool {
        has_standby
            && self.without_commit >= self.excused + disk_timeout
            && self.obstacle(max_delay) == Some(Obstacle::Disk)
    }
}

/// The primary's report in the registry.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Health {
    /// The term of the primary that wrote it.
    pub term: u64,
    pub obstacle: Option<Obstacle>,
    /// The last request for a checkpoint that it has completed.
    pub checkpoint: u64,
    /// The position that the primary has flushed, and that each connected standby has replayed.
    pub flushed: Lsn,
    pub replayed: BTreeMap<ServerName, Lsn>,
    /// The oldest WAL that each declared slot keeps.
    pub slots: BTreeMap<String, Lsn>,
    /// The number of enabled subscriptions whose commits do not wait for the standbys.
    pub asynchronous_subscriptions: u32,
}

impl Health {
    /// The name of its attribute.
    #[must_use]
    pub fn name(resource: &str) -> String {
        format!("{resource}-health")
    }

    #[must_use]
    pub fn encode(&self) -> String {
        let Self { term, checkpoint, flushed, .. } = self;
        let obstacle = Obstacle::NAMES.iter().find(|(obstacle, _)| Some(*obstacle) == self.obstacle);
        let obstacle = obstacle.map_or("none", |(_, name)| name);
        let replayed = join(self.replayed.iter().map(|(server, lsn)| format!("{server}@{lsn}")), ",");
        let slots = join(self.slots.iter().map(|(slot, lsn)| format!("{slot}@{lsn}")), ",");
        let subscriptions = match self.asynchronous_subscriptions {
            0 => String::new(),
            count => format!(" subscriptions={count}"),
        };
        format!(
            "term={term} obstacle={obstacle} checkpoint={checkpoint} flushed={flushed} replayed={replayed} slots={slots}{subscriptions}"
        )
    }

    #[must_use]
    pub fn decode(value: &str) -> Option<Self> {
        fn positions<K: Ord + for<'a> From<&'a str>>(text: &str) -> BTreeMap<K, Lsn> {
            let pairs = text.split(',').filter_map(|pair| pair.split_once('@'));
            pairs.filter_map(|(name, lsn)| Some((name.into(), Lsn::parse(lsn)?))).collect()
        }
        let fields = fields(value);
        let obstacle = *fields.get("obstacle")?;
        let known = Obstacle::NAMES.iter().find(|(_, name)| *name == obstacle).map(|(obstacle, _)| *obstacle);
        Some(Self {
            term: fields.get("term")?.parse().ok()?,
            obstacle: (obstacle != "none").then(|| known.unwrap_or(Obstacle::Refused)),
            checkpoint: fields.get("checkpoint")?.parse().ok()?,
            flushed: Lsn::parse(fields.get("flushed")?)?,
            replayed: positions(fields.get("replayed")?),
            slots: positions(fields.get("slots")?),
            asynchronous_subscriptions: fields
                .get("subscriptions")
                .and_then(|count| count.parse().ok())
                .unwrap_or(0),
        })
    }

    /// The bytes that a standby has yet to replay; `None` if it is not connected.
    #[must_use]
    pub fn lag(&self, server: &ServerName) -> Option<u64> {
        self.replayed.get(server).map(|replayed| replayed.behind(self.flushed))
    }
}
