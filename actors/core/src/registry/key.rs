//! The registry's hierarchical keys.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};

use crate::ids::{GroupName, MonitorName, PoolName, ResourceName, ServerName, TypeName, VolumeName};

/// Names one object of the registry. Written as a path: `groups/web/ownership`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Key {
    /// `cluster/settings`: cluster-wide configuration.
    Settings,
    /// `cluster/mode`: running, suspended or shutting down.
    Mode,
    /// `cluster/config`: the whole configuration, for decisions that read all of it.
    Configuration,
    /// `cluster/level`: the feature level.
    Level,
    /// `servers/NAME/config`
    ServerConfig(ServerName),
    /// `servers/NAME/presence`: incarnation, boot, whether it is up.
    Presence(ServerName),
    /// `servers/NAME/fencing`: its last fencing.
    Fencing(ServerName),
    /// `servers/NAME/standby`: whether it is on standby, and until when.
    Standby(ServerName),
    /// `cluster/tie_break`: the committed note about the tie-break record.
    TieBreak,
    /// `cluster/access`: valid and revoked credentials.
    Access,
    /// `cluster/detect`: the current value of `detect = "auto"`.
    Knob,
    /// `cluster/alerts`
    Alerts,
    /// `groups/NAME/config`
    GroupConfig(GroupName),
    /// `groups/NAME/target`: the desired state, online or offline.
    Target(GroupName),
    /// `groups/NAME/ownership`: its owner and epoch.
    Ownership(GroupName),
    /// `groups/NAME/report`: the state that its owner last reported.
    Report(GroupName),
    /// `groups/NAME/failures`: its failure counters.
    Failures(GroupName),
    /// `groups/NAME/facts`: the start and stop history of its resources.
    Facts(GroupName),
    /// `groups/NAME/maintenance`: whether it is in maintenance, and until when. Needs level 14.
    Maintenance(GroupName),
    /// `groups/NAME/restart`: the member that its owner should restart. Needs level 14.
    Restart(GroupName),
    /// `types/NAME`: a resource type that a user added.
    Type(TypeName),
    /// `pools/NAME`: a server pool.
    Pool(PoolName),
    /// `cluster/pools`: which server is in which pool.
    PoolMembers,
    /// `resources/NAME`: a resource outside every group.
    Definition(ResourceName),
    /// `monitors/NAME/config`
    MonitorConfig(MonitorName),
    /// `monitors/NAME/suspended`: whether it is paused, and until when.
    MonitorSuspension(MonitorName),
    /// `monitors/NAME/failed`: the server of the last simulated failure.
    MonitorFailure(MonitorName),
    /// `monitors/NAME/reports`: its result on each server.
    MonitorReports(MonitorName),
    /// `volumes/NAME`: epoch, owner and up-to-date replicas of a mirrored volume.
    Volume(VolumeName),
    /// `notes/NAME`: attributes that agents share.
    Note(String),
    /// `tokens/ID`: a one-time token for a server that wants to join.
    Token(String),
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Settings => f.write_str("cluster/settings"),
            Self::Mode => f.write_str("cluster/mode"),
            Self::Configuration => f.write_str("cluster/config"),
            Self::Level => f.write_str("cluster/level"),
            Self::ServerConfig(server) => write!(f, "servers/{server}/config"),
            Self::Presence(server) => write!(f, "servers/{server}/presence"),
            Self::Fencing(server) => write!(f, "servers/{server}/fencing"),
            Self::Standby(server) => write!(f, "servers/{server}/standby"),
            Self::TieBreak => f.write_str("cluster/tie_break"),
            Self::Access => f.write_str("cluster/access"),
            Self::Knob => f.write_str("cluster/detect"),
            Self::Alerts => f.write_str("cluster/alerts"),
            Self::GroupConfig(group) => write!(f, "groups/{group}/config"),
            Self::Target(group) => write!(f, "groups/{group}/target"),
            Self::Ownership(group) => write!(f, "groups/{group}/ownership"),
            Self::Report(group) => write!(f, "groups/{group}/report"),
            Self::Failures(group) => write!(f, "groups/{group}/failures"),
            Self::Facts(group) => write!(f, "groups/{group}/facts"),
            Self::Maintenance(group) => write!(f, "groups/{group}/maintenance"),
            Self::Restart(group) => write!(f, "groups/{group}/restart"),
            Self::Type(name) => write!(f, "types/{name}"),
            Self::Pool(pool) => write!(f, "pools/{pool}"),
            Self::PoolMembers => f.write_str("cluster/pools"),
            Self::Definition(resource) => write!(f, "resources/{resource}"),
            Self::MonitorConfig(monitor) => write!(f, "monitors/{monitor}/config"),
            Self::MonitorReports(monitor) => write!(f, "monitors/{monitor}/reports"),
            Self::MonitorSuspension(monitor) => write!(f, "monitors/{monitor}/suspended"),
            Self::MonitorFailure(monitor) => write!(f, "monitors/{monitor}/failed"),
            Self::Volume(name) => write!(f, "volumes/{name}"),
            Self::Note(name) => write!(f, "notes/{name}"),
            Self::Token(id) => write!(f, "tokens/{id}"),
        }
    }
}

/// A path that is not a registry key.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{0:?} is not a registry key; keys look like cluster/settings, cluster/mode, \
     cluster/config, cluster/level, cluster/pools, cluster/tie_break, cluster/access, cluster/alerts, \
     cluster/detect, \
     servers/NAME/{{config,presence,fencing,standby}}, \
     groups/NAME/{{config,target,ownership,report,failures,facts,maintenance,restart}}, types/NAME, pools/NAME, \
     resources/NAME, monitors/NAME/{{config,reports,suspended,failed}}, volumes/NAME, notes/NAME or tokens/ID"
)]
pub struct UnknownKey(pub String);

impl FromStr for Key {
    type Err = UnknownKey;

    fn from_str(path: &str) -> Result<Self, UnknownKey> {
        let parts: Vec<&str> = path.trim_matches('/').split('/').collect();
        Ok(match parts[..] {
            ["cluster", "settings"] => Self::Settings,
            ["cluster", "mode"] => Self::Mode,
            ["cluster", "config"] => Self::Configuration,
            ["cluster", "level"] => Self::Level,
            ["servers", name, "config"] => Self::ServerConfig(name.into()),
            ["servers", name, "presence"] => Self::Presence(name.into()),
            ["servers", name, "fencing"] => Self::Fencing(name.into()),
            ["servers", name, "standby"] => Self::Standby(name.into()),
            ["cluster", "tie_break"] => Self::TieBreak,
            ["cluster", "access"] => Self::Access,
            ["cluster", "detect"] => Self::Knob,
            ["cluster", "alerts"] => Self::Alerts,
            ["groups", name, "config"] => Self::GroupConfig(name.into()),
            ["groups", name, "target"] => Self::Target(name.into()),
            ["groups", name, "ownership"] => Self::Ownership(name.into()),
            ["groups", name, "report"] => Self::Report(name.into()),
            ["groups", name, "failures"] => Self::Failures(name.into()),
            ["groups", name, "facts"] => Self::Facts(name.into()),
            ["groups", name, "maintenance"] => Self::Maintenance(name.into()),
            ["groups", name, "restart"] => Self::Restart(name.into()),
            ["types", name] => Self::Type(name.into()),
            ["pools", name] => Self::Pool(name.into()),
            ["cluster", "pools"] => Self::PoolMembers,
            ["resources", name] => Self::Definition(name.into()),
            ["monitors", name, "config"] => Self::MonitorConfig(name.into()),
            ["monitors", name, "reports"] => Self::MonitorReports(name.into()),
            ["monitors", name, "suspended"] => Self::MonitorSuspension(name.into()),
            ["monitors", name, "failed"] => Self::MonitorFailure(name.into()),
            ["volumes", name] => Self::Volume(name.into()),
            ["notes", name] => Self::Note(name.to_owned()),
            ["tokens", id] => Self::Token(id.to_owned()),
            _ => return Err(UnknownKey(path.to_owned())),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_key_reads_back_from_its_path() {
        let group = || GroupName::from("web");
        for key in [
            Key::Settings,
            Key::Mode,
            Key::Configuration,
            Key::Level,
            Key::Access,
            Key::Alerts,
            Key::ServerConfig("kiki".into()),
            Key::Presence("kiki".into()),
            Key::Standby("kiki".into()),
            Key::GroupConfig(group()),
            Key::Target(group()),
            Key::Ownership(group()),
            Key::Report(group()),
            Key::Failures(group()),
            Key::Facts(group()),
            Key::Maintenance(group()),
            Key::Restart(group()),
            Key::Type("webapp".into()),
            Key::Pool("front".into()),
            Key::PoolMembers,
            Key::Definition("db".into()),
            Key::MonitorConfig("ping".into()),
            Key::MonitorReports("ping".into()),
            Key::Volume("data".into()),
            Key::Note("master-db".into()),
            Key::Token("t1".into()),
        ] {
            assert_eq!(key.to_string().parse(), Ok(key));
        }
        assert!("groups/web".parse::<Key>().is_err());
    }
}
