//! One-time login links for the web manager, valid for a few minutes, and log-outs. A link always works on the server
//! that issued it, also without quorum. The registry makes links and log-outs known to the other servers.

mod links;

use std::{sync::Arc, time::Duration};

use tasuki_core::{
    ids::Fingerprint,
    registry::{
        Author, Command, Key, Level, State, access,
        passwords::{LoginLink, SessionCommand},
    },
    time::WallTime,
};

use self::links::hash_token;
pub use self::links::{LoginLinks, PendingLogin, WebLink};
use super::{App, AppError, Caller, Role, error::Exit, wall_now};

/// How long a login or a log-out waits for the registry.
const REPLICATION_TIMEOUT: Duration = Duration::from_secs(2);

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
