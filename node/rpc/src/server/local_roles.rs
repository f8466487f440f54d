//! Roles for local users other than root, by user or `%group`. Users are local to a server, so the roles are
//! set in its environment.

use std::{env, ffi::CString, path::Path};

use nix::unistd::{Gid, Group, Uid, User, getgrouplist};
use tasuki_app::Role;
use tasuki_net::listen::{ServeError, bind_for, serve_those};
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;

/// The environment variable, set in `/etc/default/tasuki` for example.
pub const VARIABLE: &str = "TASUKI_LOCAL_ROLES";

/// The roles of this server's users and groups.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LocalRoles {
    users: Vec<(String, Role)>,
    groups: Vec<(String, Role)>,
}

impl LocalRoles {
    /// Reads the environment.
    ///
    /// # Errors
    /// If the variable is invalid.
    pub fn of_this_server() -> Result<Self, String> {
        match env::var(VARIABLE) {
            Ok(text) => Self::parse(&text),
            Err(env::VarError::NotPresent) => Ok(Self::default()),
            Err(error) => Err(format!("{VARIABLE}: {error}")),
        }
    }

    fn parse(text: &str) -> Result<Self, String> {
        let mut roles = Self::default();
        for part in text.split([',', ' ', '\t']).filter(|part| !part.is_empty()) {
            let parsed = part
                .split_once('=')
                .and_then(|(name, role)| Some((name, tasuki_identity::Role::parse(role)?)));
            let Some((name, role)) = parsed.filter(|(name, _)| !name.trim_start_matches('%').is_empty())
            else {
                return Err(format!(
                    "{VARIABLE}: {part:?} is invalid; use USER=ROLE or %GROUP=ROLE, where ROLE is viewer, operator or admin"
                ));
            };
            match name.strip_prefix('%') {
                Some(group) => roles.groups.push((group.to_owned(), role.into())),
                None => roles.users.push((name.to_owned(), role.into())),
            }
        }
        Ok(roles)
    }

    /// Whether no local roles are set.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.users.is_empty() && self.groups.is_empty()
    }

    /// The highest role that a user has by name or by a group.
    #[must_use]
    pub fn of(&self, uid: u32) -> Option<Role> {
        if self.is_empty() {
            return None;
        }
        let user = User::from_uid(Uid::from_raw(uid)).ok().flatten()?;
        let member = |group: &str| {
            let wanted = Group::from_name(group).ok().flatten();
            wanted.is_some_and(|wanted| groups_of(&user).contains(&wanted.gid))
        };
        self.role(&user.name, member)
    }

    fn role(&self, user: &str, is_member: impl Fn(&str) -> bool) -> Option<Role> {
        let by_name = self.users.iter().filter(|(name, _)| name == user);
        let by_group = self.groups.iter().filter(|(group, _)| is_member(group));
        by_name.chain(by_group).map(|(_, role)| *role).max()
    }
}

fn groups_of(user: &User) -> Vec<Gid> {
    let name = CString::new(user.name.as_str());
    name.ok().and_then(|name| getgrouplist(&name, user.gid).ok()).unwrap_or_default()
}

/// Serves users with a local role on a separate socket, until `shutdown` is cancelled. The socket is
/// world-writable, so connections of other users are dropped.
///
/// # Errors
/// If the socket cannot be created, or the listener fails.
pub async fn serve_users(
    path: &Path,
    roles: LocalRoles,
    routes: Routes,
    shutdown: CancellationToken,
) -> Result<(), ServeError> {
    let has_role = move |stream: &tokio::net::UnixStream| {
        stream.peer_cred().is_ok_and(|peer| peer.uid() == 0 || roles.of(peer.uid()).is_some())
    };
    serve_those(bind_for(path, 0o666)?, routes, shutdown, has_role).await
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn users_and_groups_have_their_highest_role() {
        let roles = LocalRoles::parse("mei=viewer, %ops=operator\t%dba=admin").unwrap();
        let role = |user: &str, groups: &[&str]| roles.role(user, |group| groups.contains(&group));
        assert_eq!(role("mei", &[]), Some(Role::Viewer));
        assert_eq!(role("mei", &["ops"]), Some(Role::Operator));
        assert_eq!(role("aoi", &["dba", "ops"]), Some(Role::Admin));
        assert_eq!(role("ops", &["users"]), None);
        assert!(LocalRoles::parse(" ").unwrap().is_empty());
        for wrong in ["mei", "mei=king", "=viewer", "%=viewer", "mei:viewer"] {
            let why = LocalRoles::parse(wrong).unwrap_err();
            assert!(why.contains(&format!("{wrong:?}")) && why.contains("USER=ROLE"), "{why}");
        }
    }

    #[test]
    fn the_machine_knows_who_is_in_a_group() {
        let own = User::from_uid(nix::unistd::getuid()).unwrap().unwrap();
        let group = Group::from_gid(own.gid).unwrap().unwrap();
        let roles = LocalRoles::parse(&format!("%{}=viewer", group.name)).unwrap();
        assert_eq!(roles.of(own.uid.as_raw()), Some(Role::Viewer));
        assert_eq!(LocalRoles::parse("%tasuki-nobody=viewer").unwrap().of(own.uid.as_raw()), None);
    }
}
