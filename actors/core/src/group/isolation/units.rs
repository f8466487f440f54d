//! Which systemd units are frozen at lease expiry (R43).
//!
//! A unit is frozen unless its `isolation` key or an obstacle says otherwise. Only its server can read the unit's
//! properties, so that server records an obstacle in the registry, where the policy and the status both find it.

use std::{collections::BTreeMap, fmt};

use crate::{
    config::ResourceKind,
    ids::{ResourceName, ServerName},
    internal::added_state::Entry,
    registry::{Command, Level, State},
    types::{SYSTEMD, unit::Unit},
};

/// Each server records here the obstacle of each resource.
pub(crate) const OBSTACLES: Entry<FreezeObstacle> = Entry::with_encoding(
    "tasuki-freeze-obstacle-",
    Level::MAINTENANCE,
    |obstacle| obstacle.word().to_owned(),
    |word| FreezeObstacle::REPORTED.into_iter().find(|obstacle| obstacle.word() == word),
);
/// Programs that run a service outside their caller's cgroup.
const CONTAINER_CLIENTS: [&str; 7] =
    ["ctr", "docker", "docker-compose", "nerdctl", "podman", "podman-compose", "virsh"];

/// Why a unit is not frozen by default.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum FreezeObstacle {
    /// Its effect is not that of a process, as with the kernel's NFS server.
    NoDaemon,
    Container,
    Delegation,
    /// systemd would kill it for its silence.
    Watchdog,
    /// That guard would let the frozen unit block systemd.
    OlderGuard,
    /// Its owner may be a version that freezes no unit by default.
    FeatureLevel,
}

/// What decides whether an active unit can be frozen, besides the properties in [`Unit`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct UnitTraits {
    /// It has `WatchdogSec=`.
    pub has_watchdog: bool,
    /// It has `Delegate=`.
    pub is_delegated: bool,
    /// Its cgroup has no process.
    pub is_empty: bool,
}

impl FreezeObstacle {
    /// Those that a server reports.
    const REPORTED: [Self; 5] =
        [Self::NoDaemon, Self::Container, Self::Delegation, Self::Watchdog, Self::OlderGuard];

    /// The obstacle of an active unit, if it has one.
    #[must_use]
    pub fn of(unit: &Unit, traits: UnitTraits) -> Option<Self> {
        let found = [
            (Self::Container, controls_container(unit)),
            (Self::NoDaemon, unit.kind == "oneshot" || unit.remains && traits.is_empty),
            (Self::Delegation, traits.is_delegated),
            (Self::Watchdog, traits.has_watchdog),
        ];
        found.into_iter().find_map(|(obstacle, applies)| applies.then_some(obstacle))
    }

    /// Its value in the registry.
    fn word(self) -> &'static str {
        match self {
            Self::NoDaemon => "no-daemon",
            Self::Container => "container",
            Self::Delegation => "delegation",
            Self::Watchdog => "watchdog",
            Self::OlderGuard => "older-guard",
            Self::FeatureLevel => "feature-level",
        }
    }
}

/// R47: whether a kill of its processes may leave a unit's work running, so that the guard also has systemd stop it.
#[must_use]
pub fn outlives_its_processes(unit: &Unit) -> bool {
    unit.remains || controls_container(unit)
}

/// R47: whether a unit's stop commands must run even after a kill or a crash. `is_never_frozen` is its `isolation = "stop"`.
///
/// A unit that can be frozen is killed only when its group is lost. A command that connects to the virtual IP would then
/// stop the new owner's service.
#[must_use]
pub fn must_repeat_stop(unit: &Unit, traits: UnitTraits, is_never_frozen: bool) -> bool {
    outlives_its_processes(unit) && (is_never_frozen || FreezeObstacle::of(unit, traits).is_some())
}

fn controls_container(unit: &Unit) -> bool {
    unit.programs
        .iter()
        .filter_map(|path| path.rsplit('/').next())
        .any(|name| CONTAINER_CLIENTS.contains(&name))
}

impl fmt::Display for FreezeObstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NoDaemon => "its unit runs no daemon",
            Self::Container => "its unit controls a container or a virtual machine",
            Self::Delegation => "its unit manages its own cgroups (Delegate=)",
            Self::Watchdog => "its unit has a watchdog (WatchdogSec=)",
            Self::OlderGuard => "an older guard runs; restart the tasuki service",
            Self::FeatureLevel => "the cluster is below feature level 30",
        })
    }
}

impl State {
    /// The obstacle that keeps `server` from freezing a resource. `None` unless it is a unit without an `isolation` key.
    #[must_use]
    pub fn freeze_obstacle(
        &self,
        server: &ServerName,
        resource: &ResourceName,
        kind: &ResourceKind,
    ) -> Option<FreezeObstacle> {
        let reported =
            is_decided_by_properties(kind).then(|| OBSTACLES.of(resource).get(self, Some(server)))?;
        reported.or((self.level() < Level::QUORUM_SHUTDOWN).then_some(FreezeObstacle::FeatureLevel))
    }

    /// The next command that brings the registry up to date with what a server has `found` about its active units.
    #[must_use]
    pub fn report_freeze_obstacle(
        &self,
        server: &ServerName,
        found: &BTreeMap<ResourceName, Option<FreezeObstacle>>,
    ) -> Option<Command> {
        found.iter().find_map(|(resource, obstacle)| {
            OBSTACLES.of(resource).update(self, Some(server), obstacle.as_ref())
        })
    }
}

/// Whether a resource is a unit that is not frozen although it has no `isolation` key. An obstacle that only a newer
/// version knows counts too. Below the feature level, the owner may be a version that freezes no such unit.
pub(super) fn is_unfit_to_freeze(
    state: &State,
    owner: Option<&ServerName>,
    resource: &ResourceName,
    kind: &ResourceKind,
) -> bool {
    is_decided_by_properties(kind)
        && (state.level() < Level::QUORUM_SHUTDOWN
            || owner.is_some_and(|owner| OBSTACLES.of(resource).text(state, Some(owner)).is_some()))
}

fn is_decided_by_properties(kind: &ResourceKind) -> bool {
    kind.type_name() == SYSTEMD && kind.configured_isolation().is_none()
}

#[cfg(test)]
mod tests {
    use super::{FreezeObstacle::*, *};

    #[test]
    fn r43_only_a_unit_whose_work_is_in_its_own_processes_is_frozen() {
        let unit = |kind: &str, remains, program: &str| Unit {
            kind: kind.into(),
            remains,
            programs: vec!["/bin/true".into(), program.into()],
            ..Unit::default()
        };
        let plain = UnitTraits::default();
        let empty = UnitTraits { is_empty: true, ..plain };
        for (unit, traits, expected) in [
            (unit("notify", false, "/usr/sbin/mariadbd"), plain, None),
            (unit("forking", true, "/etc/init.d/daemon"), plain, None),
            (unit("simple", false, "/usr/bin/docker-registry"), plain, None),
            // Its daemon has just exited, which systemd is about to notice.
            (unit("simple", false, "/usr/bin/daemon"), empty, None),
            (unit("oneshot", true, "/usr/sbin/rpc.nfsd"), empty, Some(NoDaemon)),
            (unit("forking", true, "/etc/init.d/firewall"), empty, Some(NoDaemon)),
            (unit("simple", false, "/usr/bin/docker"), plain, Some(Container)),
            (
                unit("notify", false, "/usr/bin/manager"),
                UnitTraits { is_delegated: true, ..plain },
                Some(Delegation),
            ),
            (
                unit("notify", false, "/usr/bin/daemon"),
                UnitTraits { has_watchdog: true, ..plain },
                Some(Watchdog),
            ),
        ] {
            assert_eq!(FreezeObstacle::of(&unit, traits), expected, "{unit:?} {traits:?}");
        }
    }
}
