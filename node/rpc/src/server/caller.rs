//! Authenticates a gRPC call, and maps its caller to a name and role of the service layer.

use nix::unistd::{User, getuid};
use tasuki_app::{App, AppError, BY_CERTIFICATE, Caller, Role};
use tasuki_core::{
    ids::{Fingerprint, Lineage},
    registry::State,
};
use tasuki_identity::{caller_of, check_certificate, key_of};
use tasuki_proto::{
    Call as _,
    v1::{CertifyRequest, CollectKeysRequest, ShowProfileRequest},
};
use tonic::Request;

use super::local_roles::LocalRoles;

/// Turns connections into callers.
#[derive(Clone, Debug)]
pub struct Authenticator {
    lineage: Lineage,
    own_uid: u32,
    own_name: Option<String>,
    local_roles: LocalRoles,
}

impl Authenticator {
    /// For this cluster ID. On a local socket, root and the node's own user are administrators, users with a
    /// local role have that role, and all others are refused.
    #[must_use]
    pub fn new(lineage: Lineage) -> Self {
        let own = getuid();
        let own_name = User::from_uid(own).ok().flatten().map(|user| user.name);
        // An invalid value was already reported at startup.
        let local_roles = LocalRoles::of_this_server().unwrap_or_default();
        Self { lineage, own_uid: own.as_raw(), own_name, local_roles }
    }

    /// Authenticates a call to the method at `path`.
    ///
    /// # Errors
    /// If the certificate is foreign, revoked or expired, or a local user has no role.
    pub fn caller<T>(&self, request: &Request<T>, path: &str, app: &App) -> Result<Caller, AppError> {
        let caller = caller_of(request.extensions(), &self.lineage)?;
        if let Some(key) = key_of(request.extensions()) {
            may_call(&caller, &key, path, &app.applied())?;
            if let tasuki_identity::Caller::Operator { name, role } = &caller {
                app.has_called(key, name, *role);
            }
        }
        let is_server = matches!(caller, tasuki_identity::Caller::Server(_));
        let admitted = self.admit(caller)?;
        // A server that forwards a call has already authenticated its caller.
        let for_whom = is_server.then(|| behalf_of(request)).flatten();
        Ok(for_whom.unwrap_or(admitted))
    }

    /// Keeps a certificate from impersonating a local administrator in the history.
    fn disambiguate_name(&self, name: String) -> String {
        if name == "root" || Some(&name) == self.own_name.as_ref() {
            return format!("{name}{BY_CERTIFICATE}");
        }
        name
    }

    /// Whether this user is an administrator here.
    fn is_admin_uid(&self, uid: u32) -> bool {
        uid == 0 || uid == self.own_uid
    }

    fn admit(&self, caller: tasuki_identity::Caller) -> Result<Caller, AppError> {
        Ok(match caller {
            tasuki_identity::Caller::Server(server) => Caller::server(&server),
            tasuki_identity::Caller::Operator { name, role } => {
                Caller { name: self.disambiguate_name(name), role: role.into() }
            }
            tasuki_identity::Caller::Local { uid, user } if self.is_admin_uid(uid) => {
                Caller { name: user, role: Role::Admin }
            }
            tasuki_identity::Caller::Local { uid, user } => match self.local_roles.of(uid) {
                Some(role) => Caller { name: user, role },
                None => {
                    return Err(AppError::PermissionDenied {
                        who: user,
                        has: Role::Nobody,
                        needs: Role::Admin,
                    });
                }
            },
            tasuki_identity::Caller::Anonymous => Caller { name: "somebody".to_owned(), role: Role::Nobody },
        })
    }
}

/// Checks a certificate for this call, against the locally applied registry.
fn may_call(
    caller: &tasuki_identity::Caller,
    key: &Fingerprint,
    path: &str,
    registry: &State,
) -> Result<(), AppError> {
    let tasuki_identity::Caller::Server(server) = caller else {
        return Ok(check_certificate(caller, key, registry)?);
    };
    // This call tells a starting server that it was removed.
    if path == ShowProfileRequest::PATH {
        return Ok(());
    }
    check_certificate(caller, key, registry)?;
    // A witness may only ask for keys, and may not forward calls.
    let is_for_keys = [CollectKeysRequest::PATH, CertifyRequest::PATH].contains(&path);
    if !is_for_keys && !registry.speaks_for_others(server) {
        let (who, has, needs) = (caller.to_string(), Role::Nobody, Role::Viewer);
        return Err(AppError::PermissionDenied { who, has, needs });
    }
    Ok(())
}

/// The headers of a forwarded call: the original caller's name, in hexadecimal, and role.
const BEHALF_NAME_HEADER: &str = "tasuki-behalf-name";
const BEHALF_ROLE_HEADER: &str = "tasuki-behalf-role";

/// Marks a request as forwarded on behalf of `by`. The receiver honours this only from servers.
#[must_use]
pub fn on_behalf<T>(mut request: Request<T>, by: &Caller) -> Request<T> {
    let name: String = by.name.bytes().map(|byte| format!("{byte:02x}")).collect();
    for (key, value) in [(BEHALF_NAME_HEADER, name), (BEHALF_ROLE_HEADER, by.role.word().to_owned())] {
        if let Ok(value) = value.parse() {
            request.metadata_mut().insert(key, value);
        }
    }
    request
}

fn behalf_of<T>(request: &Request<T>) -> Option<Caller> {
    let text = |key| request.metadata().get(key)?.to_str().ok();
    let (name, role) = (text(BEHALF_NAME_HEADER)?, text(BEHALF_ROLE_HEADER)?);
    let role = [Role::Viewer, Role::Operator, Role::Admin].into_iter().find(|known| known.word() == role)?;
    let digits = (0..name.len()).step_by(2).map(|at| u8::from_str_radix(name.get(at..at + 2)?, 16).ok());
    let name = String::from_utf8(digits.collect::<Option<_>>()?).ok()?;
    Some(Caller { name, role })
}

// Former names.
#[doc(hidden)]
pub use self::Authenticator as Gate;

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn gate(own_uid: u32) -> Authenticator {
        let (lineage, local_roles) = (Lineage::new("l"), LocalRoles::default());
        Authenticator { lineage, own_uid, own_name: Some("tasuki".into()), local_roles }
    }

    #[test]
    fn the_local_socket_is_for_root_and_the_nodes_own_user() {
        let gate = gate(71);
        let local = |uid| gate.admit(tasuki_identity::Caller::Local { uid, user: format!("u{uid}") });
        assert_eq!(local(0).unwrap().role, Role::Admin);
        assert_eq!(local(71).unwrap().role, Role::Admin);
        assert!(matches!(local(1000), Err(AppError::PermissionDenied { .. })));
    }

    #[test]
    fn a_server_passes_on_who_asked() {
        let by = Caller { name: "aoi ü".into(), role: Role::Operator };
        assert_eq!(behalf_of(&on_behalf(Request::new(()), &by)), Some(by));
        assert_eq!(behalf_of(&Request::new(())), None);
        let mut odd = on_behalf(Request::new(()), &Caller { name: "x".into(), role: Role::Admin });
        odd.metadata_mut().insert(BEHALF_ROLE_HEADER, "king".parse().unwrap());
        assert_eq!(behalf_of(&odd), None);
    }

    #[test]
    fn servers_read_and_people_have_the_role_in_their_certificate() {
        let gate = gate(0);
        let server = gate.admit(tasuki_identity::Caller::Server("kiki".into())).unwrap();
        assert_eq!((server.name.as_str(), server.role), ("server kiki", Role::Viewer));
        let person =
            tasuki_identity::Caller::Operator { name: "aoi".into(), role: tasuki_identity::Role::Operator };
        assert_eq!(gate.admit(person).unwrap().role, Role::Operator);
        assert_eq!(gate.admit(tasuki_identity::Caller::Anonymous).unwrap().role, Role::Nobody);
    }

    #[test]
    fn a_certificate_does_not_pass_for_the_local_root() {
        let gate = gate(0);
        let certificate = |name: &str| tasuki_identity::Caller::Operator {
            name: name.into(),
            role: tasuki_identity::Role::Admin,
        };
        assert_eq!(gate.admit(certificate("root")).unwrap().name, "root, by certificate");
        assert_eq!(gate.admit(certificate("tasuki")).unwrap().name, "tasuki, by certificate");
        assert_eq!(gate.admit(certificate("mei")).unwrap().name, "mei");
        let local = tasuki_identity::Caller::Local { uid: 0, user: "root".into() };
        assert_eq!(gate.admit(local).unwrap().name, "root");
    }
}
