//! The properties of a resource that cluster logic needs, for every kind of resource.

use std::{collections::BTreeMap, path::Path, time::Duration};

use super::{
    EXEC, FLOATING_IP, MIRROR_DISK, PARAMETER, POSTGRESQL, Rank, ResourceType, RunsAs, SCRIPT,
    TypeProperties, facts_of, find,
};
use crate::{
    config::{
        AddressExtras, FloatingIpConfig, HIDDEN, ResourceKind, StartDependency, StopDependency, TypedConfig,
        Value, hide_passwords, is_secret,
    },
    ids::{ServerName, VolumeName},
    registry::Level,
    secrets::hide_variable,
};

/// For a type that only a later version knows. This version cannot start it.
const UNKNOWN: TypeProperties = TypeProperties {
    rank: Rank::Program,
    runs_as: RunsAs::Root,
    only_in_groups: true,
    keeps_its_words: false,
    by_table: true,
};

impl ResourceKind {
    /// The type's name in files and tables.
    #[must_use]
    pub fn type_name(&self) -> &str {
        match self {
            Self::Exec(_) => EXEC,
            Self::FloatingIp(_) => FLOATING_IP,
            Self::MirrorDisk(_) => MIRROR_DISK,
            Self::Typed(typed) => typed.name.as_str(),
        }
    }

    /// Its built-in type, if this version knows it.
    #[must_use]
    pub fn resource_type(&self) -> Option<&'static ResourceType> {
        find(self.type_name())
    }

    #[must_use]
    pub fn facts(&self) -> TypeProperties {
        facts_of(self.type_name()).unwrap_or(UNKNOWN)
    }

    /// Its values, if it is a table-driven resource of this type.
    #[must_use]
    pub fn typed(&self, name: &str) -> Option<&TypedConfig> {
        match self {
            Self::Typed(typed) if typed.name.as_str() == name => Some(typed),
            _ => None,
        }
    }

    /// The extra settings of an address; `None` for other kinds.
    #[must_use]
    pub fn extras(&self) -> Option<&AddressExtras> {
        match self {
            Self::FloatingIp(address) => Some(&address.extras),
            _ => None,
        }
    }

    /// Its implicit start and stop dependencies.
    #[must_use]
    pub fn brings(&self) -> Option<(Vec<StartDependency>, Vec<StopDependency>)> {
        self.extras().map(AddressExtras::brings)
    }

    #[must_use]
    pub fn is_storage(&self) -> bool {
        self.facts().rank == Rank::Storage
    }

    /// `None` if it runs no programs; otherwise their user, with `None` for Tasuki's own.
    #[must_use]
    pub fn program_user(&self) -> Option<Option<&str>> {
        match self {
            Self::Exec(exec) => Some(exec.user.as_deref()),
            Self::Typed(typed) if typed.name.as_str() == SCRIPT => {
                Some(Some(typed.text("user")).filter(|user| !user.is_empty()))
            }
            Self::FloatingIp(_) | Self::MirrorDisk(_) | Self::Typed(_) => None,
        }
    }

    /// Whether it is a read-only program, which may keep running without a lease.
    #[must_use]
    pub fn only_reads(&self) -> bool {
        matches!(self, Self::Exec(exec) if exec.read_only)
    }

    /// Its start and stop timeouts.
    #[must_use]
    pub fn limits(&self) -> (Duration, Duration) {
        match self {
            Self::Exec(exec) => (exec.start_timeout, exec.stop_timeout),
            Self::FloatingIp(_) => (Duration::ZERO, Duration::ZERO),
            Self::MirrorDisk(disk) => (disk.start_timeout, disk.stop_timeout),
            Self::Typed(typed) => (typed.time("start_timeout"), typed.time("stop_timeout")),
        }
    }

    /// Its mount point.
    #[must_use]
    pub fn mount(&self) -> Option<&Path> {
        match self {
            Self::Exec(_) | Self::FloatingIp(_) => None,
            Self::MirrorDisk(disk) => disk.mount.as_deref(),
            Self::Typed(typed) => typed.path("mount"),
        }
    }

    /// Its mount point, or that of a `Filesystem` agent.
    #[must_use]
    pub fn mount_point(&self) -> Option<&Path> {
        let agent = self.typed(self.type_name()).filter(|_| self.is_storage());
        self.mount().or_else(|| agent?.path("parameters.directory"))
    }

    /// The block device of a `disk` or a `Filesystem` agent, without the overrides of single servers.
    #[must_use]
    pub fn mounted_device(&self) -> Option<std::path::PathBuf> {
        let Self::Typed(typed) = self else { return None };
        super::disk::device(typed).or_else(|| super::ocf::device(typed))
    }

    /// Every path, on any server, of the shared device that it uses exclusively. Each begins with `/`, so
    /// none clashes with the name of a mirrored volume.
    pub fn shared_devices(&self) -> impl Iterator<Item = VolumeName> {
        let Self::Typed(typed) = self else { return Vec::new().into_iter() };
        let all = std::iter::once(&typed.values).chain(typed.per_server.values());
        let devices = all.filter_map(|values| match values.get("device") {
            Some(Value::String(path)) if path.starts_with('/') => Some(VolumeName::new(path.as_str())),
            _ => None,
        });
        devices.collect::<Vec<_>>().into_iter()
    }

    /// The configuration with a server's overrides applied.
    #[must_use]
    pub fn on(&self, server: &ServerName) -> Self {
        match self {
            Self::FloatingIp(address) => {
                let device = address.device_on(server).cloned();
                Self::FloatingIp(FloatingIpConfig { address: address.on(server), device, ..address.clone() })
            }
            Self::Typed(typed) => Self::Typed(typed.on(server)),
            Self::Exec(_) | Self::MirrorDisk(_) => self.clone(),
        }
    }

    /// Removes a server's overrides.
    pub fn forget(&mut self, server: &ServerName) {
        match self {
            Self::Exec(_) => {}
            Self::FloatingIp(floating) => {
                floating.per_server.remove(server);
                floating.extras.devices.remove(server);
            }
            Self::MirrorDisk(disk) => drop(disk.per_server.remove(server)),
            Self::Typed(typed) => drop(typed.per_server.remove(server)),
        }
    }

    /// Keeps the overrides that a server had in an earlier configuration.
    pub(crate) fn inherit(&mut self, before: &Self, server: &ServerName) {
        fn copy<T: Clone>(
            to: &mut BTreeMap<ServerName, T>,
            from: &BTreeMap<ServerName, T>,
            server: &ServerName,
        ) {
            to.extend(from.get(server).map(|value| (server.clone(), value.clone())));
        }
        match (self, before) {
            (Self::FloatingIp(now), Self::FloatingIp(before)) => {
                copy(&mut now.per_server, &before.per_server, server);
                copy(&mut now.extras.devices, &before.extras.devices, server);
            }
            (Self::MirrorDisk(now), Self::MirrorDisk(before))
                if now.areas(server) != before.areas(server) =>
            {
                now.per_server.insert(server.clone(), before.areas(server));
            }
            (Self::Typed(now), Self::Typed(before)) => copy(&mut now.per_server, &before.per_server, server),
            _ => {}
        }
    }

    /// Masks the secrets in its parameters, environment and commands.
    pub fn hide_secrets(&mut self) {
        if let Self::Exec(exec) = self {
            for (name, value) in &mut exec.environment {
                hide_variable(name, value);
            }
            let check = exec.check.as_mut().map(|check| &mut check.command);
            let others = [exec.stop.as_mut(), check, exec.recover.as_mut()];
            hide_passwords(&mut exec.start);
            others.into_iter().flatten().for_each(hide_passwords);
        }
        let Self::Typed(typed) = self else { return };
        let all = std::iter::once(&mut typed.values).chain(typed.per_server.values_mut());
        for (name, value) in all.flatten() {
            match (name.strip_prefix(PARAMETER), value) {
                (Some(name), Value::String(text)) => hide_variable(name, text),
                (Some(name), value) if is_secret(name) => *value = Value::String(HIDDEN.to_owned()),
                _ => {}
            }
        }
    }

    /// The feature level that the registry needs to store it.
    #[must_use]
    pub fn level(&self) -> Level {
        match self {
            _ if self.has_upstream_keys() => Level::STANDBY_CLUSTER,
            _ if self.has_restore_command() || self.has_patroni_paths() => Level::REPLICA_TASKS,
            _ if self.typed(POSTGRESQL).is_some() => Level::POSTGRESQL,
            _ if self.is_health_port() || self.sets_moves_address() => Level::RECIPES,
            Self::Exec(exec) => exec.level(),
            Self::MirrorDisk(disk) => disk.level(),
            Self::FloatingIp(address) if !address.extras.is_none() || address.is_labelled() => Level::ROLES,
            Self::FloatingIp(_) => Level::BASE,
            Self::Typed(typed) if super::init_script(typed.name.as_str()).is_some() => Level::MAINTENANCE,
            Self::Typed(_) if self.configured_isolation().is_some() => Level::ISOLATION,
            Self::Typed(_) if self.is_promotable() || self.promotes().is_some() => Level::ROLES,
            Self::Typed(_) => Level::TYPES,
        }
    }
}
