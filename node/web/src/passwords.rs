//! `/login` with a name and password. Failed attempts are throttled by source address. A browser that has
//! logged in before has its own counter, so that other clients' failures cannot lock it out.

use std::{
    collections::BTreeMap,
    net::IpAddr,
    sync::{Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use axum::{
    body::Body,
    http::{Response, StatusCode, request::Parts as Head},
};
use tasuki_app::wall_now;
use tasuki_core::{login_throttle::LoginThrottle, time::Timestamp};
use tokio::sync::Semaphore;

use super::{
    Web, html_response, language::t, local_path_or_root, redirect_to, requests::Fields, sessions::Session,
};

/// The most sources tracked. Beyond that, the one with the oldest attempt is evicted.
const MAX_TRACKED_SOURCES: usize = 10_000;
/// The most concurrent logins from unknown browsers.
const MAX_CONCURRENT_LOGINS: usize = 8;

/// The client's address.
#[derive(Clone, Copy, Debug)]
pub struct ClientAddress(pub IpAddr);

/// The key by which failed logins are counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum LoginSource {
    /// An IPv4 address or an IPv6 /64, since one client can use any address in its /64.
    Network(IpAddr),
    /// A browser that has logged in before.
    Browser(u64),
}

impl LoginSource {
    fn from_address(address: IpAddr) -> Self {
        Self::Network(match address.to_canonical() {
            IpAddr::V6(address) => IpAddr::V6((u128::from(address) >> 64 << 64).into()),
            address @ IpAddr::V4(_) => address,
        })
    }
}

/// The login throttle.
pub struct LoginAttempts {
    started: Instant,
    failures: Mutex<BTreeMap<LoginSource, LoginThrottle>>,
    unknown_browser_permits: Semaphore,
}

impl Default for LoginAttempts {
    fn default() -> Self {
        Self {
            started: Instant::now(),
            failures: Mutex::default(),
            unknown_browser_permits: Semaphore::new(MAX_CONCURRENT_LOGINS),
        }
    }
}

impl LoginAttempts {
    fn now(&self) -> Timestamp {
        Timestamp(0) + self.started.elapsed()
    }

    fn lock_failures(&self) -> MutexGuard<'_, BTreeMap<LoginSource, LoginThrottle>> {
        self.failures.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Counts the attempt as failed before it is checked, so that concurrent attempts cannot evade the
    /// throttle.
    fn begin_attempt(&self, source: LoginSource) -> Result<(), Duration> {
        let (now, mut wrong) = (self.now(), self.lock_failures());
        let before = wrong.get(&source).copied().unwrap_or_default();
        let wait = before.wait(now);
        if !wait.is_zero() {
            return Err(wait);
        }
        if wrong.len() >= MAX_TRACKED_SOURCES {
            wrong.retain(|_, throttle| !throttle.are_forgotten(now));
        }
        if wrong.len() >= MAX_TRACKED_SOURCES
            && let Some(oldest) =
                wrong.iter().min_by_key(|(_, throttle)| throttle.last()).map(|(source, _)| *source)
        {
            wrong.remove(&oldest);
        }
        wrong.insert(source, before.and_one(now));
        Ok(())
    }

    /// Clears the count after a successful login.
    fn clear_failures(&self, source: LoginSource) {
        self.lock_failures().remove(&source);
    }
}

impl Web {
    /// Handles a password login.
    pub(super) async fn handle_password_login(&self, head: &Head, fields: &Fields) -> Response<Body> {
        let field = |name: &str| fields.get(name).map_or("", String::as_str);
        let (name, to) = (field("name").trim(), local_path_or_root(fields.get("page")));
        let again = |status, why: &str| html_response(status, self.login_page(Some(why), to));
        let registry = self.app().applied();
        let known = self.sessions().knows(&head.headers, name, &registry).map(LoginSource::Browser);
        let from = head.extensions.get::<ClientAddress>().map(|from| from.0);
        let source = known.or(from.map(LoginSource::from_address)).unwrap_or(LoginSource::Browser(0));
        if let Err(wait) = self.login_attempts().begin_attempt(source) {
            let seconds = wait.as_secs() + 1;
            let why = t!("too many failed logins; try again in {seconds} s, or use a login link", seconds);
            return again(StatusCode::TOO_MANY_REQUESTS, &why);
        }
        let turn = self.login_attempts().unknown_browser_permits.try_acquire();
        if known.is_none() && turn.is_err() {
            let why = t!("too many concurrent logins; try again, or use a login link");
            return again(StatusCode::SERVICE_UNAVAILABLE, why);
        }
        match self.app().knows(name, field("password").to_owned()).await {
            Ok(Some(password)) => {
                self.login_attempts().clear_failures(source);
                tracing::info!(name, ?from, "password login to the web manager");
                self.start_session(&Session::by_password(name, &password, wall_now()), redirect_to(to))
            }
            Ok(None) => {
                tracing::warn!(name, ?from, "failed login to the web manager: wrong name or password");
                again(StatusCode::FORBIDDEN, t!("wrong name or password"))
            }
            Err(error) => again(StatusCode::INTERNAL_SERVER_ERROR, &error.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn source_of(address: &str) -> LoginSource {
        LoginSource::from_address(address.parse().unwrap_or(IpAddr::from([0, 0, 0, 0])))
    }

    #[test]
    fn a_guessing_client_is_throttled_and_others_are_not() {
        let tries = LoginAttempts::default();
        let (guesser, other) = (source_of("192.0.2.7"), source_of("192.0.2.8"));
        let tried = (0..20).take_while(|_| tries.begin_attempt(guesser).is_ok()).count();
        assert_eq!(tried, 3);
        assert!(tries.begin_attempt(other).is_ok() && tries.begin_attempt(LoginSource::Browser(7)).is_ok());
        tries.clear_failures(guesser);
        assert!(tries.begin_attempt(guesser).is_ok());
    }

    #[test]
    fn a_network_of_version_six_is_one_place() {
        assert_eq!(source_of("2001:db8::1"), source_of("2001:db8::ffff:2"));
        assert_ne!(source_of("2001:db8::1"), source_of("2001:db8:0:1::1"));
        assert_eq!(source_of("::ffff:192.0.2.7"), source_of("192.0.2.7"));
    }

    #[test]
    fn no_more_than_some_are_remembered() {
        let tries = LoginAttempts::default();
        for number in 0..MAX_TRACKED_SOURCES as u64 + 100 {
            assert!(tries.begin_attempt(LoginSource::Browser(number)).is_ok());
        }
        assert!(
            tries.lock_failures().len() <= MAX_TRACKED_SOURCES
                && tries.lock_failures().contains_key(&LoginSource::Browser(MAX_TRACKED_SOURCES as u64))
        );
    }
}
