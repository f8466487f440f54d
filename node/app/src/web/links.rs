//! The login links that this server has issued, and that have not been used.

use std::{
    collections::BTreeMap,
    fmt,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use serde::{Deserialize, Serialize};
use tasuki_core::{ids::Fingerprint, registry::passwords::MAX_LOGIN_LINKS, time::WallTime};

use crate::{Caller, wall_after, wall_now};

const LINK_LIFETIME: Duration = Duration::from_secs(5 * 60);

/// A login link, with the fingerprint that authenticates the server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WebLink {
    pub link: String,
    /// The expiry time.
    pub until: WallTime,
    /// SHA-256 of the certificate that the browser is shown.
    pub fingerprint: String,
}

/// The user that a link logs in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PendingLogin {
    pub by: Caller,
    /// The key of the certificate that requested the link; `None` for a request on the local socket.
    pub key: Option<Fingerprint>,
    pub(super) expires_at: WallTime,
}

/// The web manager's URL and the unused links that this node has issued.
pub struct LoginLinks {
    base_url: String,
    /// It changes with the cluster's keys.
    fingerprint: Box<dyn Fn() -> String + Send + Sync>,
    pending: Mutex<BTreeMap<String, PendingLogin>>,
    /// If false, links are issued only while the configuration gives the web manager an address.
    pub(super) always_enabled: bool,
}

impl fmt::Debug for LoginLinks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Door").field("place", &self.base_url).finish_non_exhaustive()
    }
}

impl LoginLinks {
    /// `base_url` is the base URL, such as `https://192.0.2.1:29003`. `fingerprint` returns that of its
    /// certificate.
    #[must_use]
    pub fn new(base_url: String, fingerprint: impl Fn() -> String + Send + Sync + 'static) -> Self {
        Self { base_url, fingerprint: Box::new(fingerprint), pending: Mutex::default(), always_enabled: true }
    }

    /// Sets whether links are issued `always`, or only while the configuration gives the web manager an
    /// address.
    #[must_use]
    pub fn open(self, always: bool) -> Self {
        Self { always_enabled: always, ..self }
    }

    fn pending(&self) -> MutexGuard<'_, BTreeMap<String, PendingLogin>> {
        let mut waiting = self.pending.lock().unwrap_or_else(PoisonError::into_inner);
        let now = wall_now();
        waiting.retain(|_, login| login.expires_at > now);
        waiting
    }

    pub(super) fn issue_link(&self, by: &Caller, key: Option<Fingerprint>) -> WebLink {
        let token = format!("{:032x}", rand::random::<u128>());
        let until = wall_after(LINK_LIFETIME);
        let mut waiting = self.pending();
        if waiting.len() >= MAX_LOGIN_LINKS
            && let Some(oldest) =
                waiting.iter().min_by_key(|(_, login)| login.expires_at).map(|(token, _)| token.clone())
        {
            waiting.remove(&oldest);
        }
        waiting.insert(hash_token(&token), PendingLogin { by: by.clone(), key, expires_at: until });
        let link = format!("{}/login/{token}", self.base_url);
        WebLink { link, until, fingerprint: (self.fingerprint)() }
    }

    /// Looks a link up without consuming it.
    #[must_use]
    pub fn expects(&self, token: &str) -> Option<PendingLogin> {
        self.pending().get(&hash_token(token)).cloned()
    }

    /// Consumes a link.
    #[must_use]
    pub fn let_in(&self, token: &str) -> Option<PendingLogin> {
        self.pending().remove(&hash_token(token))
    }
}

/// Links are stored hashed, so that lookup times reveal nothing about them.
pub(crate) fn hash_token(token: &str) -> String {
    let digest = ring::digest::digest(&ring::digest::SHA256, token.as_bytes());
    digest.as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::Role;

    #[test]
    fn a_link_is_good_once() {
        let links = LoginLinks::new("https://192.0.2.1:29003".to_owned(), || "ab".to_owned());
        let mei = Caller { name: "mei".into(), role: Role::Operator };
        let link = links.issue_link(&mei, None);
        let token = link.link.strip_prefix("https://192.0.2.1:29003/login/").unwrap();
        assert_eq!(token.len(), 32);
        assert!(links.expects("0").is_none() && links.let_in("").is_none());
        // A prefetch, such as a chat's link preview, does not consume it.
        assert_eq!(links.expects(token).unwrap().by, mei);
        assert_eq!(links.let_in(token).unwrap().by, mei);
        assert!(links.let_in(token).is_none() && links.expects(token).is_none());
    }

    #[test]
    fn the_oldest_link_goes_for_a_new_one() {
        let links = LoginLinks::new(String::new(), String::new);
        let mei = Caller { name: "mei".into(), role: Role::Viewer };
        let all: Vec<WebLink> = (0..MAX_LOGIN_LINKS + 5).map(|_| links.issue_link(&mei, None)).collect();
        assert_eq!(links.pending().len(), MAX_LOGIN_LINKS);
        assert!(links.expects(all.last().unwrap().link.trim_start_matches("/login/")).is_some());
    }
}
