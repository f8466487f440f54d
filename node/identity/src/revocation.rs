//! Checks certificates against the registry: membership, revocation and expiry.

use std::{
    fmt,
    sync::{Arc, Mutex, PoisonError},
};

use tasuki_core::{
    ids::Fingerprint,
    registry::{State, access::CallerStatus, member_certificates::GOOD_FOR},
    time::WallTime,
};
use tasuki_system::clock::wall_now;
use tokio::sync::watch;

use super::{Caller, IdentityError, pki::expiry_after};

/// Checks that a certificate is still valid, according to this copy of the registry.
///
/// # Errors
/// If it was revoked or has expired, or belongs to a server that is not a member.
pub fn check_certificate(caller: &Caller, key: &Fingerprint, registry: &State) -> Result<(), IdentityError> {
    match caller {
        Caller::Server(server) => match registry.known(server, key) {
            CallerStatus::Member => Ok(()),
            CallerStatus::Unknown => Err(IdentityError::NotAMember(caller.to_string())),
            CallerStatus::Revoked => Err(IdentityError::Revoked(caller.to_string())),
        },
        Caller::Operator { name, .. } if !registry.admits(name, key) => {
            Err(IdentityError::Revoked(caller.to_string()))
        }
        Caller::Operator { .. } if registry.has_ended(key, wall_now()) => {
            Err(IdentityError::Ended(caller.to_string()))
        }
        _ => Ok(()),
    }
}

/// A late-bound handle to the local registry, for listeners that are created before it. Until it is bound,
/// they accept every certificate of the cluster.
#[derive(Clone, Default)]
pub struct RevocationCheck(Arc<Mutex<Option<watch::Receiver<Arc<State>>>>>);

impl fmt::Debug for RevocationCheck {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Registered").finish_non_exhaustive()
    }
}

impl RevocationCheck {
    /// From now on, checks certificates against this registry.
    pub fn follow(&self, registry: watch::Receiver<Arc<State>>) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Some(registry);
    }

    fn state(&self) -> Option<Arc<State>> {
        let registry = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        registry.as_ref().map(|registry| registry.borrow().clone())
    }

    /// Like [`check_certificate`], against the currently applied state.
    ///
    /// # Errors
    /// As [`check_certificate`].
    pub fn judge(&self, caller: &Caller, key: &Fingerprint) -> Result<(), IdentityError> {
        self.state().map_or(Ok(()), |registry| check_certificate(caller, key, &registry))
    }

    /// The expiry for a member's certificate issued now; `None` while the cluster's feature level does not
    /// allow one. Without a registry, certificates expire.
    #[must_use]
    pub fn end(&self) -> Option<WallTime> {
        let may_end = self.state().is_none_or(|registry| registry.ends_certificates());
        may_end.then(|| expiry_after(GOOD_FOR))
    }

    /// Whether a key was revoked. An unknown key is not: other servers may be more up to date.
    #[must_use]
    pub fn has_given_up(&self, key: &Fingerprint) -> bool {
        self.state().is_some_and(|registry| registry.has_given_up(key))
    }
}
