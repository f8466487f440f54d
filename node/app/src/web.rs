//! One-time login links for the web manager, valid for a few minutes, and log-outs. A link always works on the server
//! that issued it, also without quorum. The registry makes links and log-outs known to the other servers.

use std::{
    collections::BTreeMap,
    fmt,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use serde::{Deserialize, Serialize};
use tasuki_core::{
    ids::Fingerprint,
    registry::{
        Author, Command, Key, Level, State, access,
        passwords::{LoginLink, MAX_LOGIN_LINKS, SessionCommand},
    },
    time::WallTime,
};

use super::{App, AppError, Caller, Role, error::Exit, wall_after, wall_now};

const LINK_LIFETIME: Duration = Duration::from_secs(5 * 60);
/// How long a login or a log-out waits for the registry.
const REPLICATION_TIMEOUT: Duration = Duration::from_secs(2);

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
    expires_at: WallTime,
}

/// The web manager's URL and the unused links that this node has issued.
pub struct LoginLinks {
    base_url: String,
    /// It changes with the cluster's keys.
    fingerprint: Box<dyn Fn() -> String + Send + Sync>,
    pending: Mutex<BTreeMap<String, PendingLogin>>,
    /// If false, links are issued only while the configuration gives the web manager an address.
    always_enabled: bool,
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

    fn issue_link(&self, by: &Caller, key: Option<Fingerprint>) -> WebLink {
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
fn hash_token(token: &str) -> String {
    let digest = ring::digest::digest(&ring::digest::SHA256, token.as_bytes());
    digest.as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
}

impl App {
    /// Issues a login link for this server's web manager, with the caller's role.
    ///
    /// # Errors
    /// Not allowed, or there is no web manager here.
    pub fn web_login(&self, by: &Caller, key: Option<Fingerprint>) -> Result<WebLink, AppError> {
        by.must_be(Role::Viewer)?;
        if by.is_server() {
            return Err(AppError::PermissionDenied {
                who: by.name.clone(),
                has: Role::Nobody,
                needs: Role::Viewer,
            });
        }
        let open = |links: &&Arc<LoginLinks>| links.always_enabled || self.applied().web_address().is_some();
        let links = self.web.as_ref().filter(open).ok_or_else(|| AppError::Coded {
            code: "TSK-1685".to_owned(),
            message: "the web manager is off on this server".to_owned(),
            remedy: "set TASUKI_WEB=on in /etc/default/tasuki there, and restart its node; or enable it on all servers with [web] in the configuration"
                .to_owned(),
            exit: Exit::Refused,
        })?;
        Ok(links.issue_link(by, key))
    }

    /// Like [`App::web_login`], and the other servers accept the link too if the registry records it in time.
    ///
    /// # Errors
    /// Not allowed, or there is no web manager here.
    pub async fn web_login_shared(&self, by: &Caller, key: Option<Fingerprint>) -> Result<WebLink, AppError> {
        let issued = self.web_login(by, key.clone())?;
        if let (Some((_, token)), Some(role)) =
            (issued.link.rsplit_once('/'), access::Role::parse(by.role.word()))
        {
            let link = LoginLink { name: by.name.clone(), role, key, until: issued.until, used: false };
            self.replicate_session(&by.name, SessionCommand::IssueLink { digest: hash_token(token), link })
                .await;
        }
        Ok(issued)
    }

    /// Looks up a link of any server without consuming it. `links` are those of this server.
    #[must_use]
    pub fn web_link(&self, links: &LoginLinks, token: &str) -> Option<PendingLogin> {
        find_link(&self.applied(), links, token)
    }

    /// Consumes a link; `None` if it is unknown, used or expired.
    ///
    /// # Errors
    /// If it is another server's, and the registry does not record its use.
    pub async fn web_use_link(
        &self,
        links: &LoginLinks,
        token: &str,
    ) -> Result<Option<PendingLogin>, AppError> {
        let (state, digest) = (self.applied(), hash_token(token));
        let Some(login) = find_link(&state, links, token) else { return Ok(None) };
        let (is_own, is_shared) = (links.let_in(token).is_some(), state.login_link(&digest).is_some());
        let command = SessionCommand::UseLink { digest };
        if is_own {
            self.replicate_session(&login.by.name, command).await;
        } else if is_shared {
            let read = vec![(Key::Access, state.revision_of(&Key::Access))];
            self.propose_if_unchanged(&login.by, Command::Session { command }, read).await?;
        }
        Ok((is_own || is_shared).then_some(login))
    }

    /// Ends a user's session on every server. Returns whether the registry has recorded that in time.
    pub async fn web_log_out(&self, name: &str, until: WallTime) -> bool {
        self.replicate_session(name, SessionCommand::LogOut { name: name.to_owned(), until }).await
    }

    async fn replicate_session(&self, name: &str, command: SessionCommand) -> bool {
        if self.applied().level() < Level::INCIDENTS {
            return false;
        }
        let proposing = self.propose_as(
            Author::Operator(name.to_owned()),
            Command::Session { command },
            None,
            Vec::new(),
        );
        matches!(tokio::time::timeout(REPLICATION_TIMEOUT, proposing).await, Ok(Ok(_)))
    }
}

/// A link that is neither used nor expired, by this server's memory and its copy of the registry.
fn find_link(state: &State, links: &LoginLinks, token: &str) -> Option<PendingLogin> {
    match state.login_link(&hash_token(token)) {
        Some(link) if link.used || link.until <= wall_now() => None,
        Some(link) => {
            let by = Caller { name: link.name.clone(), role: link.role.into() };
            Some(PendingLogin { by, key: link.key.clone(), expires_at: link.until })
        }
        None => links.expects(token),
    }
}

/// The environment variable, set in `/etc/default/tasuki` for example.
pub const VARIABLE: &str = "TASUKI_WEB";

// Former names.
#[doc(hidden)]
pub use self::{LoginLinks as Door, PendingLogin as Guest};

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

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
