//! The identity and role of a caller, for role-based access control (RBAC).

use tasuki_core::ids::ServerName;

use super::AppError;

/// Each role includes the permissions of those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    /// Unauthenticated: may only join.
    Nobody,
    /// Read.
    Viewer,
    /// Start, stop and move groups, shut servers down.
    Operator,
    /// Change the configuration, issue tokens.
    Admin,
}

impl Role {
    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Self::Nobody => "nobody",
            Self::Viewer => "viewer",
            Self::Operator => "operator",
            Self::Admin => "admin",
        }
    }
}

/// A caller, as authenticated by the edge.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Caller {
    /// The name that the audit trail shows.
    pub name: String,
    pub role: Role,
}

/// The prefix of a server's caller name. No other name contains a space.
const SERVER_PREFIX: &str = "server ";

impl Caller {
    /// A member server. Servers are viewers to each other: they make changes through the registry.
    #[must_use]
    pub fn server(name: &ServerName) -> Self {
        Self { name: format!("{SERVER_PREFIX}{name}"), role: Role::Viewer }
    }

    #[must_use]
    pub fn is_server(&self) -> bool {
        self.as_server().is_some()
    }

    /// The server's name, if the caller is a server.
    #[must_use]
    pub fn as_server(&self) -> Option<ServerName> {
        self.name.strip_prefix(SERVER_PREFIX).map(ServerName::new)
    }

    /// Requires at least this role.
    ///
    /// # Errors
    /// `TSK-1630` for an insufficient role, `TSK-1631` for an unauthenticated caller.
    pub fn must_be(&self, least: Role) -> Result<(), AppError> {
        if self.role >= least {
            return Ok(());
        }
        if self.role == Role::Nobody {
            return Err(AppError::Unauthenticated("this call needs a client certificate".to_owned()));
        }
        Err(AppError::PermissionDenied { who: self.name.clone(), has: self.role, needs: least })
    }
}

impl From<tasuki_identity::Role> for Role {
    fn from(role: tasuki_identity::Role) -> Self {
        match role {
            tasuki_identity::Role::Viewer => Self::Viewer,
            tasuki_identity::Role::Operator => Self::Operator,
            tasuki_identity::Role::Admin => Self::Admin,
        }
    }
}

/// Appended to a certificate's name if that equals a local administrator's.
pub const BY_CERTIFICATE: &str = ", by certificate";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_role_may_do_what_those_before_it_may() {
        let roles = [Role::Viewer, Role::Operator, Role::Admin];
        for (has_at, has) in roles.into_iter().enumerate() {
            let caller = Caller { name: "ada".into(), role: has };
            for (needs_at, needs) in roles.into_iter().enumerate() {
                assert_eq!(caller.must_be(needs).is_ok(), has_at >= needs_at, "{has:?} for {needs:?}");
            }
        }
        let anonymous = Caller { name: "?".into(), role: Role::Nobody };
        assert!(matches!(anonymous.must_be(Role::Viewer), Err(AppError::Unauthenticated(_))));
    }
}
