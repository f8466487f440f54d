//! Login sessions. A session is a cookie signed by the server that started it. Every member accepts it, so it
//! survives a failover and needs no server-side state. It ends after ten hours, or at once when it is logged out, its
//! certificate or password becomes invalid, or the signing server leaves the cluster.

use std::{
    collections::BTreeMap,
    sync::{Mutex, PoisonError},
    time::Duration,
};

use axum::http::{HeaderMap, header::COOKIE};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tasuki_app::{AppError, BY_CERTIFICATE, Caller, wall_now, web::PendingLogin};
use tasuki_core::{
    ids::Fingerprint,
    registry::{State, passwords::Password},
    time::WallTime,
};
use tasuki_identity::{TokenSigner, check_certificate};

use super::{language::t, logouts::LocalLogouts};

const SESSION_LIFETIME: Duration = Duration::from_secs(10 * 3600);
/// The lifetime of a token that moves a session to another server.
const HANDOVER_LIFETIME: Duration = Duration::from_secs(90);
/// The `__Host-` prefix binds the cookie to this host and to TLS.
const COOKIE_NAME: &str = "__Host-tasuki";
/// Marks a browser that has logged in before, so that other clients' failed logins do not throttle it.
const KNOWN_BROWSER_COOKIE: &str = "__Host-tasuki-known";
const KNOWN_BROWSER_LIFETIME: Duration = Duration::from_secs(180 * 24 * 3600);

/// The purposes of signed tokens. They are part of the signature: changing one invalidates its tokens.
const SESSION_PURPOSE: &str = "a session of the web manager";
const HANDOVER_PURPOSE: &str = "a session that goes to another server";
const KNOWN_BROWSER_PURPOSE: &str = "a browser that somebody has logged in with";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Session {
    name: String,
    role: tasuki_identity::Role,
    key: Option<Fingerprint>,
    /// When the password of this login was set. A new password ends the session.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    password: Option<WallTime>,
    pub until: WallTime,
}

/// A single-use token that moves a session to another server.
#[derive(Serialize, Deserialize)]
struct HandoverToken {
    session: Session,
    until: WallTime,
    id: u64,
}

/// The cookie of a browser that has logged in before.
#[derive(Serialize, Deserialize)]
struct KnownBrowser {
    name: String,
    until: WallTime,
    id: u64,
}

/// Issues and verifies sessions.
#[derive(Debug)]
pub struct Sessions {
    signer: TokenSigner,
    pub logouts: LocalLogouts,
    /// The tokens already used on this server, kept until they expire.
    used_tokens: Mutex<BTreeMap<u64, WallTime>>,
}

fn expiry_after(now: WallTime, span: Duration) -> WallTime {
    WallTime(now.0.saturating_add(u64::try_from(span.as_millis()).unwrap_or(u64::MAX)))
}

impl Session {
    /// A session from a login link; `None` if the caller has no role.
    #[must_use]
    pub fn of(pending: PendingLogin, now: WallTime) -> Option<Self> {
        let role = tasuki_identity::Role::parse(pending.by.role.word())?;
        Some(Self {
            name: pending.by.name,
            role,
            key: pending.key,
            password: None,
            until: expiry_after(now, SESSION_LIFETIME),
        })
    }

    /// A session from a verified password.
    #[must_use]
    pub fn by_password(name: &str, known: &Password, now: WallTime) -> Self {
        let (role, password) = (known.role, Some(known.since));
        Self { name: name.to_owned(), role, key: None, password, until: expiry_after(now, SESSION_LIFETIME) }
    }

    #[must_use]
    pub fn caller(&self) -> Caller {
        Caller { name: self.name.clone(), role: self.role.into() }
    }

    /// Why the session is no longer valid, if it is not.
    fn invalid_reason(&self, local: &LocalLogouts, registry: &State, now: WallTime) -> Option<String> {
        if self.until <= now {
            return Some(t!("your session has expired").to_owned());
        }
        if local.contains(&self.name, self.until) || registry.has_logged_out(&self.name, self.until) {
            return Some(t!("you have logged out").to_owned());
        }
        if self.password.is_some() && registry.password(&self.name).map(|now| now.since) != self.password {
            return Some(t!("your password was changed or withdrawn").to_owned());
        }
        let key = self.key.as_ref()?;
        let name = self.name.strip_suffix(BY_CERTIFICATE).unwrap_or(&self.name).to_owned();
        check_certificate(&tasuki_identity::Caller::Operator { name, role: self.role }, key, registry)
            .err()
            .map(|error| error.to_string())
    }
}

impl Sessions {
    #[must_use]
    pub fn new(signer: TokenSigner, logouts: LocalLogouts) -> Self {
        Self { signer, logouts, used_tokens: Mutex::default() }
    }

    fn verify_token<T: DeserializeOwned>(
        &self,
        purpose: &str,
        text: &str,
        registry: &State,
    ) -> Result<T, String> {
        let content = self.signer.vouched(purpose, text, registry)?;
        serde_json::from_slice(&content).map_err(|error| error.to_string())
    }

    fn sign_token(&self, purpose: &str, content: &impl Serialize) -> Result<String, AppError> {
        let content = serde_json::to_vec(content).map_err(|error| AppError::Failed(error.to_string()))?;
        Ok(self.signer.vouch(purpose, &content)?)
    }

    /// The `Set-Cookie` value that starts a session.
    ///
    /// # Errors
    /// If signing fails.
    pub fn cookie(&self, session: &Session) -> Result<String, AppError> {
        let seconds = session.until.0.saturating_sub(wall_now().0) / 1000;
        Ok(set_cookie_value(COOKIE_NAME, &self.sign_token(SESSION_PURPOSE, session)?, seconds))
    }

    /// The `Set-Cookie` value that marks a browser as known; only for users with a password.
    pub fn known_cookie(&self, session: &Session, registry: &State) -> Option<String> {
        registry.password(&session.name)?;
        let until = expiry_after(wall_now(), KNOWN_BROWSER_LIFETIME);
        let known = KnownBrowser { name: session.name.clone(), until, id: rand::random() };
        Some(set_cookie_value(
            KNOWN_BROWSER_COOKIE,
            &self.sign_token(KNOWN_BROWSER_PURPOSE, &known).ok()?,
            KNOWN_BROWSER_LIFETIME.as_secs(),
        ))
    }

    /// The browser's id, if this user has logged in with it before.
    pub fn knows(&self, headers: &HeaderMap, name: &str, registry: &State) -> Option<u64> {
        let known: KnownBrowser = self
            .verify_token(KNOWN_BROWSER_PURPOSE, find_cookie(headers, KNOWN_BROWSER_COOKIE)?, registry)
            .ok()?;
        (known.name == name && known.until > wall_now()).then_some(known.id)
    }

    /// The session in a request's cookie.
    ///
    /// # Errors
    /// Why the session is invalid; `None` if there is no cookie.
    pub fn shown(
        &self,
        headers: &HeaderMap,
        registry: &State,
        now: WallTime,
    ) -> Result<Session, Option<String>> {
        let text = find_cookie(headers, COOKIE_NAME).ok_or(None)?;
        let session: Session = self
            .verify_token(SESSION_PURPOSE, text, registry)
            .map_err(|why| Some(t!("your session is invalid: {why}", why)))?;
        match session.invalid_reason(&self.logouts, registry, now) {
            None => Ok(session),
            why => Err(why),
        }
    }

    /// Checks that a session is still valid.
    ///
    /// # Errors
    /// Why it is not.
    pub fn lasts(&self, session: &Session, registry: &State) -> Result<(), String> {
        session.invalid_reason(&self.logouts, registry, wall_now()).map_or(Ok(()), Err)
    }

    /// Issues a token with which a page continues its session on another server.
    ///
    /// # Errors
    /// If signing fails.
    pub fn pass(&self, session: &Session) -> Result<String, AppError> {
        let until = expiry_after(wall_now(), HANDOVER_LIFETIME);
        self.sign_token(
            HANDOVER_PURPOSE,
            &HandoverToken { session: session.clone(), until, id: rand::random() },
        )
    }

    /// Redeems such a token, once on each server.
    ///
    /// # Errors
    /// If the token or its session is invalid, expired or already used.
    pub fn passed(&self, text: &str, registry: &State, now: WallTime) -> Result<Session, String> {
        let pass: HandoverToken = self.verify_token(HANDOVER_PURPOSE, text, registry)?;
        if pass.until <= now {
            return Err(t!("the page was disconnected for too long").to_owned());
        }
        let mut used = self.used_tokens.lock().unwrap_or_else(PoisonError::into_inner);
        used.retain(|_, until| *until > now);
        if used.insert(pass.id, pass.until).is_some() {
            return Err(t!("the token that moves your session was already used").to_owned());
        }
        match pass.session.invalid_reason(&self.logouts, registry, now) {
            None => Ok(pass.session),
            Some(why) => Err(why),
        }
    }
}

/// The `Set-Cookie` value that ends a session.
#[must_use]
pub fn forget() -> String {
    set_cookie_value(COOKIE_NAME, "", 0)
}

fn find_cookie<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    let cookies = headers.get_all(COOKIE).iter().filter_map(|value| value.to_str().ok());
    let mut all = cookies.flat_map(|value| value.split(';')).filter_map(|one| one.trim().split_once('='));
    all.find(|(found, _)| *found == name).map(|(_, value)| value)
}

fn set_cookie_value(name: &str, value: &str, seconds: u64) -> String {
    format!("{name}={value}; Path=/; Max-Age={seconds}; Secure; HttpOnly; SameSite=Strict")
}
