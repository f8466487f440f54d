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

use super::{Web, goes_to, own_path, page, requests::Fields, sessions::Session};

/// The most sources tracked. Beyond that, the one with the oldest attempt is evicted.
const MOST: usize = 10_000;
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
    fn of(address: IpAddr) -> Self {
        Self::Network(match address.to_canonical() {
            IpAddr::V6(address) => IpAddr::V6((u128::from(address) >> 64 << 64).into()),
            address @ IpAddr::V4(_) => address,
        })
    }
}

/// The login throttle.
pub struct LoginAttempts {
    began: Instant,
    wrong: Mutex<BTreeMap<LoginSource, LoginThrottle>>,
    strangers: Semaphore,
}

impl Default for LoginAttempts {
    fn default() -> Self {
        Self {
            began: Instant::now(),
            wrong: Mutex::default(),
            strangers: Semaphore::new(MAX_CONCURRENT_LOGINS),
        }
    }
}

impl LoginAttempts {
    fn now(&self) -> Timestamp {
        Timestamp(0) + self.began.elapsed()
    }

    fn wrong(&self) -> MutexGuard<'_, BTreeMap<LoginSource, LoginThrottle>> {
        self.wrong.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Counts the attempt as failed before it is checked, so that concurrent attempts cannot evade the
    /// throttle.
    fn begin(&self, place: LoginSource) -> Result<(), Duration> {
        let (now, mut wrong) = (self.now(), self.wrong());
        let before = wrong.get(&place).copied().unwrap_or_default();
        let wait = before.wait(now);
        if !wait.is_zero() {
            return Err(wait);
        }
        if wrong.len() >= MOST {
            wrong.retain(|_, guesses| !guesses.are_forgotten(now));
        }
        if wrong.len() >= MOST
            && let Some(oldest) =
                wrong.iter().min_by_key(|(_, guesses)| guesses.last()).map(|(place, _)| *place)
        {
            wrong.remove(&oldest);
        }
        wrong.insert(place, before.and_one(now));
        Ok(())
    }

    /// Clears the count after a successful login.
    fn end(&self, place: LoginSource) {
        self.wrong().remove(&place);
    }
}

impl Web {
    /// Handles a password login.
    pub(super) async fn by_password(&self, head: &Head, fields: &Fields) -> Response<Body> {
        let said = |name: &str| fields.get(name).map_or("", String::as_str);
        let (name, to) = (said("name").trim(), own_path(fields.get("page")));
        let again = |status, why: &str| page(status, self.log_in(Some(why), to));
        let registry = self.app().applied();
        let known = self.sessions().knows(&head.headers, name, &registry).map(LoginSource::Browser);
        let from = head.extensions.get::<ClientAddress>().map(|from| from.0);
        let place = known.or(from.map(LoginSource::of)).unwrap_or(LoginSource::Browser(0));
        if let Err(wait) = self.tries().begin(place) {
            let seconds = wait.as_secs() + 1;
            let why = format!("too many failed logins; try again in {seconds} s, or use a login link");
            return again(StatusCode::TOO_MANY_REQUESTS, &why);
        }
        let turn = self.tries().strangers.try_acquire();
        if known.is_none() && turn.is_err() {
            let why = "too many concurrent logins; try again, or use a login link";
            return again(StatusCode::SERVICE_UNAVAILABLE, why);
        }
        match self.app().knows(name, said("password").to_owned()).await {
            Ok(Some(password)) => {
                self.tries().end(place);
                tracing::info!(name, ?from, "password login to the web manager");
                self.begin(&Session::by_password(name, &password, wall_now()), goes_to(to))
            }
            Ok(None) => {
                tracing::warn!(name, ?from, "failed login to the web manager: wrong name or password");
                again(StatusCode::FORBIDDEN, "wrong name or password")
            }
            Err(error) => again(StatusCode::INTERNAL_SERVER_ERROR, &error.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn place(address: &str) -> LoginSource {
        LoginSource::of(address.parse().unwrap_or(IpAddr::from([0, 0, 0, 0])))
    }

    #[test]
    fn a_guessing_client_is_throttled_and_others_are_not() {
        let tries = LoginAttempts::default();
        let (guesser, other) = (place("192.0.2.7"), place("192.0.2.8"));
        let tried = (0..20).take_while(|_| tries.begin(guesser).is_ok()).count();
        assert_eq!(tried, 3);
        assert!(tries.begin(other).is_ok() && tries.begin(LoginSource::Browser(7)).is_ok());
        tries.end(guesser);
        assert!(tries.begin(guesser).is_ok());
    }

    #[test]
    fn a_network_of_version_six_is_one_place() {
        assert_eq!(place("2001:db8::1"), place("2001:db8::ffff:2"));
        assert_ne!(place("2001:db8::1"), place("2001:db8:0:1::1"));
        assert_eq!(place("::ffff:192.0.2.7"), place("192.0.2.7"));
    }

    #[test]
    fn no_more_than_some_are_remembered() {
        let tries = LoginAttempts::default();
        for number in 0..MOST as u64 + 100 {
            assert!(tries.begin(LoginSource::Browser(number)).is_ok());
        }
        assert!(
            tries.wrong().len() <= MOST && tries.wrong().contains_key(&LoginSource::Browser(MOST as u64))
        );
    }
}
