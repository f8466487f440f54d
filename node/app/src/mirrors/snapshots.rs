//! Snapshots of a group's mirrored disks. Each is on one server, to which its requests are forwarded.

use std::collections::BTreeSet;

use tasuki_core::{
    config::GroupConfig,
    ids::{GroupName, ServerName, VolumeName},
    mirror::report::{BEFORE_RESYNC, SnapshotCall},
    registry::{State, mirror::volumes_of},
};

use super::{coded, disks, endpoint_of};
pub use crate::ports::mirrors::{SnapshotPart, SnapshotRequest};
use crate::{App, AppError, Caller, Role, error::Exit, wall_now};

/// The name becomes part of a device's name and of a socket's path.
const MAX_NAME_BYTES: usize = 32;
const LIST_REMEDY: &str = "`tasuki mirror snapshot list` shows the snapshots";

fn refused(message: String, remedy: &str) -> AppError {
    coded("TSK-1866", message, remedy, Exit::Refused)
}

fn group_with_disks(state: &State, name: &GroupName) -> Result<GroupConfig, AppError> {
    let found = disks(state).find(|(_, group, ..)| group == name).map(|(_, _, config, _)| config);
    let remedy = "`tasuki mirror status` lists the disks with their groups";
    found.ok_or_else(|| {
        coded("TSK-1810", format!("no group named {name} has a mirrored disk"), remedy, Exit::NotFound)
    })
}

fn checked_name(name: Option<String>) -> Result<String, AppError> {
    let of_now = || {
        let digits: String = wall_now().to_string().chars().filter(char::is_ascii_digit).take(14).collect();
        format!("{}-{}", digits.get(..8).unwrap_or_default(), digits.get(8..).unwrap_or_default())
    };
    let name = name.unwrap_or_else(of_now);
    let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte));
    let begins_well = name.starts_with(|first: char| first.is_ascii_alphanumeric());
    if is_plain && begins_well && name.len() <= MAX_NAME_BYTES && name != BEFORE_RESYNC {
        return Ok(name);
    }
    Err(AppError::Invalid(format!(
        "{name:?} cannot name a snapshot: use up to {MAX_NAME_BYTES} letters, digits, `.`, `_` and `-`, begin with a letter or digit, and avoid `{BEFORE_RESYNC}`"
    )))
}

/// The named server, or else the last secondary that is fit. Its replicas must be up to date.
fn source(state: &State, name: &GroupName, named: Option<ServerName>) -> Result<ServerName, AppError> {
    let group = group_with_disks(state, name)?;
    let owner = state.groups.get(name).and_then(|entry| entry.ownership.value.owner.as_ref());
    let is_fit = |server: &&ServerName| {
        let is_good = |volume| state.volumes.get(&volume).is_some_and(|it| it.value.good.contains(*server));
        state.presence(server).is_some_and(|presence| presence.up) && volumes_of(&group).all(is_good)
    };
    let is_wanted =
        |server: &&ServerName| named.as_ref().map_or(Some(*server) != owner, |named| named == *server);
    group.servers.iter().filter(is_wanted).rfind(is_fit).cloned().ok_or_else(|| {
        let secondary = if group.servers.len() > 2 { "each secondary" } else { "the secondary" };
        let which = named.as_ref().map_or(secondary, ServerName::as_str);
        refused(
            format!("{which} is down, or has no up-to-date replica of every disk of {name}"),
            "`tasuki mirror status` shows the replicas; wait for the resync, or name the primary with --server",
        )
    })
}

/// The calls that carry out a request, in order, on a server that has these `parts` of the snapshot.
fn calls(
    request: &SnapshotRequest,
    name: &str,
    parts: &[SnapshotPart],
    volumes: Vec<VolumeName>,
) -> Result<Vec<(VolumeName, SnapshotCall)>, String> {
    let name = name.to_owned();
    let to = |part: &SnapshotPart, call: SnapshotCall| (VolumeName::new(part.volume.as_str()), call);
    Ok(match request {
        SnapshotRequest::Export(..) => {
            if let Some(why) = parts.iter().find_map(|part| part.ended.as_ref()) {
                return Err(format!("TSK-1867: it has ended, because {why}"));
            }
            let needed = parts.iter().filter(|part| part.location.is_none());
            needed.map(|part| to(part, SnapshotCall::Export { name: name.clone() })).collect()
        }
        // A device that is in use must not leave half a snapshot.
        SnapshotRequest::Delete(..) => {
            [SnapshotCall::Unexport { name: name.clone() }, SnapshotCall::Delete { name }]
                .iter()
                .flat_map(|call| parts.iter().map(|part| to(part, call.clone())))
                .collect()
        }
        // The disks must end at one moment. The snapshot stays until all are done, so that the request can be repeated.
        SnapshotRequest::Revert(group) => {
            let is_usable = |volume: &VolumeName| {
                parts.iter().any(|it| it.volume == volume.as_str() && it.ended.is_none())
            };
            if let Some(volume) = volumes.iter().find(|volume| !is_usable(volume)) {
                return Err(format!("{volume} has no such snapshot, or it has ended"));
            }
            let deletion =
                calls(&SnapshotRequest::Delete(group.clone(), name.clone()), &name, parts, volumes)?;
            parts.iter().map(|part| to(part, SnapshotCall::Revert)).chain(deletion).collect()
        }
        _ => {
            let first = volumes.first().cloned();
            first.map(|first| (first, SnapshotCall::Create { name, volumes })).into_iter().collect()
        }
    })
}

impl App {
    /// Takes, lists, exports, deletes or reverts to snapshots, and returns those concerned.
    ///
    /// # Errors
    /// Not allowed, no such group or snapshot, no up-to-date replica, or the server's refusal.
    pub async fn mirror_snapshot(
        &self,
        by: &Caller,
        request: SnapshotRequest,
        server: Option<ServerName>,
    ) -> Result<Vec<SnapshotPart>, AppError> {
        by.must_be(match request {
            SnapshotRequest::List(_) => Role::Viewer,
            SnapshotRequest::Revert(_) => Role::Admin,
            _ => Role::Operator,
        })?;
        let state = self.applied();
        let has_replicas =
            |server: &ServerName| disks(&state).any(|(_, _, group, _)| group.servers.contains(server));
        if let Some(server) = server.as_ref().filter(|server| !has_replicas(server)) {
            let remedy = "`tasuki mirror status` shows the servers with replicas";
            return Err(refused(format!("no server named {server} has a replica"), remedy));
        }
        let (server, request) = match request {
            SnapshotRequest::List(group) => return self.list_snapshots(by, &state, group, server).await,
            SnapshotRequest::Create(group, name) => {
                let name = checked_name(name)?;
                (source(&state, &group, server)?, SnapshotRequest::Create(group, Some(name)))
            }
            SnapshotRequest::Export(ref group, ref name) | SnapshotRequest::Delete(ref group, ref name) => {
                (self.holder(by, &state, group, name, server).await?, request)
            }
            SnapshotRequest::Revert(ref group) => {
                (self.holder(by, &state, group, BEFORE_RESYNC, server).await?, request)
            }
        };
        self.snapshots_on(by, &state, &server, &request).await
    }

    /// A server that is not named is left out if it does not answer.
    async fn list_snapshots(
        &self,
        by: &Caller,
        state: &State,
        group: Option<GroupName>,
        server: Option<ServerName>,
    ) -> Result<Vec<SnapshotPart>, AppError> {
        group.as_ref().map(|group| group_with_disks(state, group)).transpose()?;
        let wanted = disks(state).filter(|(_, name, ..)| group.as_ref().is_none_or(|group| group == name));
        let mut servers: BTreeSet<ServerName> = wanted.flat_map(|(_, _, config, _)| config.servers).collect();
        servers.retain(|server| state.presence(server).is_some_and(|presence| presence.up));
        let (request, mut all) = (SnapshotRequest::List(group), Vec::new());
        if let Some(server) = server {
            return self.snapshots_on(by, state, &server, &request).await;
        }
        for server in servers {
            all.extend(self.snapshots_on(by, state, &server, &request).await.unwrap_or_default());
        }
        Ok(all)
    }

    async fn holder(
        &self,
        by: &Caller,
        state: &State,
        group: &GroupName,
        name: &str,
        server: Option<ServerName>,
    ) -> Result<ServerName, AppError> {
        let all = self.list_snapshots(by, state, Some(group.clone()), server).await?;
        let mut servers: BTreeSet<String> =
            all.into_iter().filter(|it| it.name == name).map(|it| it.server).collect();
        match (servers.pop_first(), servers.pop_first()) {
            (Some(only), None) => Ok(ServerName::new(only)),
            (Some(one), Some(other)) => Err(refused(
                format!("{one} and {other} both have a snapshot {name}"),
                "name one with --server",
            )),
            _ => {
                Err(coded("TSK-1866", format!("{group} has no snapshot {name}"), LIST_REMEDY, Exit::NotFound))
            }
        }
    }

    async fn snapshots_on(
        &self,
        by: &Caller,
        state: &State,
        server: &ServerName,
        request: &SnapshotRequest,
    ) -> Result<Vec<SnapshotPart>, AppError> {
        if *server != self.node.status().server {
            let (addresses, port) = endpoint_of(state, server);
            return self.fleet.snapshots_there(server, &addresses, port, by, request).await;
        }
        let (group, name) = match request {
            SnapshotRequest::List(group) => return Ok(self.local_snapshots(state, group.as_ref())),
            SnapshotRequest::Create(group, name) => (group, name.clone().unwrap_or_default()),
            SnapshotRequest::Export(group, name) | SnapshotRequest::Delete(group, name) => {
                (group, name.clone())
            }
            SnapshotRequest::Revert(group) => (group, BEFORE_RESYNC.to_owned()),
        };
        let parts = || self.local_snapshots(state, Some(group)).into_iter().filter(|part| part.name == name);
        let (before, volumes): (Vec<_>, Vec<_>) =
            (parts().collect(), volumes_of(&group_with_disks(state, group)?).collect());
        let mirrors =
            self.mirrors.as_ref().ok_or_else(|| refused(format!("{server} has no replicas"), LIST_REMEDY))?;
        let failed = |why: String| {
            let (verb, remedy) = match request {
                SnapshotRequest::Export(..) => ("exported", LIST_REMEDY),
                SnapshotRequest::Delete(..) => ("deleted", "unmount or close its devices, and try again"),
                SnapshotRequest::Revert(_) => {
                    ("restored", "`tasuki mirror status` shows the state of the replicas")
                }
                _ => ("taken", "nothing was left behind; correct that, and try again"),
            };
            refused(format!("the snapshot {name} of {group} cannot be {verb} on {server}: {why}"), remedy)
        };
        for (volume, call) in calls(request, &name, &before, volumes).map_err(failed)? {
            mirrors.snapshot(&volume, call).await.map_err(|error| failed(error.to_string()))?;
        }
        Ok(if matches!(request, SnapshotRequest::Delete(..) | SnapshotRequest::Revert(_)) {
            before
        } else {
            parts().collect()
        })
    }

    fn local_snapshots(&self, state: &State, only: Option<&GroupName>) -> Vec<SnapshotPart> {
        let (server, mut parts) = (self.node.status().server, Vec::new());
        for (volume, group, ..) in disks(state).filter(|(_, group, ..)| only.is_none_or(|only| only == group))
        {
            let report =
                self.mirrors.as_ref().and_then(|mirrors| mirrors.report(&volume)).unwrap_or_default();
            parts.extend(report.snapshots.into_iter().map(|snapshot| SnapshotPart {
                group: group.to_string(),
                name: snapshot.name,
                server: server.to_string(),
                volume: volume.to_string(),
                taken_at: snapshot.taken_at,
                paused_ms: u64::try_from(snapshot.paused.as_millis()).unwrap_or(u64::MAX),
                used: snapshot.used,
                limit: snapshot.limit,
                location: snapshot.location,
                ended: snapshot.ended,
            }));
        }
        parts.sort_by(|one, other| (&one.group, one.taken_at).cmp(&(&other.group, other.taken_at)));
        parts
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn planned(request: &SnapshotRequest, ended: Option<&str>) -> Result<Vec<SnapshotCall>, String> {
        let part = |volume: &str, ended: Option<&str>| SnapshotPart {
            volume: volume.to_owned(),
            location: Some(volume.into()),
            ended: ended.map(str::to_owned),
            ..SnapshotPart::default()
        };
        let all = calls(request, "n", &[part("data", None), part("log", ended)], Vec::new())?;
        Ok(all.into_iter().map(|(_, call)| call).collect())
    }

    #[test]
    fn no_part_is_deleted_before_every_device_is_removed() {
        let all = planned(&SnapshotRequest::Delete("db".into(), "n".to_owned()), None).unwrap_or_default();
        let deletes: Vec<bool> = all.iter().map(|call| matches!(call, SnapshotCall::Delete { .. })).collect();
        assert_eq!(deletes, [false, false, true, true]);
    }

    #[test]
    fn all_disks_are_reverted_before_the_snapshot_is_deleted_or_none_is() {
        let part = |volume: &str| SnapshotPart { volume: volume.to_owned(), ..SnapshotPart::default() };
        let revert = |parts: &[SnapshotPart]| {
            calls(
                &SnapshotRequest::Revert("db".into()),
                BEFORE_RESYNC,
                parts,
                vec!["data".into(), "log".into()],
            )
        };
        let all = revert(&[part("data"), part("log")]).unwrap_or_default();
        let reverts: Vec<bool> = all.iter().map(|(_, call)| *call == SnapshotCall::Revert).collect();
        assert_eq!(reverts, [true, true, false, false, false, false]);
        assert!(revert(&[part("data")]).is_err_and(|why| why.starts_with("log has no such snapshot")));
    }

    #[test]
    fn an_export_fails_once_any_part_has_ended() {
        let export = SnapshotRequest::Export("db".into(), "n".to_owned());
        assert_eq!(planned(&export, None), Ok(Vec::new()));
        assert!(planned(&export, Some("its store is full")).is_err_and(|why| why.contains("is full")));
    }

    #[test]
    fn a_name_is_safe_in_a_path_and_as_an_argument() {
        let is_accepted = |name: &str| checked_name(Some(name.to_owned())).is_ok();
        assert!(is_accepted("nightly-2026.12_a") && is_accepted(&"a".repeat(32)));
        for name in ["", "../x", "-f", ".a", "a b", "ä", BEFORE_RESYNC, &"a".repeat(33)] {
            assert!(!is_accepted(name), "{name}");
        }
        assert!(checked_name(None).is_ok_and(|name| name.len() == "20261228-120000".len()));
    }
}
