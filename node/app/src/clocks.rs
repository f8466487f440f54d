//! Measures the clock skew between servers, and reports each server's time service. Leases use monotonic
//! clocks and do not depend on this; it matters for comparing logs.

pub mod following;

use std::time::SystemTime;

use futures::future::join_all;
use serde::{Deserialize, Serialize};
use tasuki_core::{ids::ServerName, wall_clock::ClockSyncState};

use super::{App, AppError, Caller, Role, joins::addresses_of};
pub use crate::ports::clocks::{ClockSample, LocalClockReading};

/// One server's clock.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerClock {
    pub server: ServerName,
    /// The others are compared with this one.
    pub reference: bool,
    /// The offset from the reference, in microseconds; 0 if unknown.
    pub ahead_us: i64,
    /// The error bound of the offset.
    pub error_us: u64,
    /// The time service; empty if there is none.
    pub kept_by: String,
    /// Why the offset is unknown; empty if it is known.
    pub problem: String,
    /// The server towards whose clock this one is slewed; empty if none.
    #[serde(default)]
    pub follows: String,
    /// Seconds until the slew completes.
    #[serde(default)]
    pub right_in_s: u64,
}

/// Now, in microseconds since 1970.
#[must_use]
pub fn now_us() -> u64 {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_micros()).unwrap_or(u64::MAX)
}

/// Uses the first clock that was measured as the reference.
fn compare_clocks(seen: Vec<(ServerName, Result<ClockSample, String>)>) -> Vec<ServerClock> {
    let first = seen.iter().find_map(|(name, clock)| Some((name.clone(), clock.as_ref().ok()?.clone())));
    let (reference, base) = first.unzip();
    let base = base.unwrap_or_default();
    let one = |(server, clock): (ServerName, Result<ClockSample, String>)| {
        let is_reference = reference.as_ref() == Some(&server);
        let (clock, problem) = clock.map_or_else(|why| (None, why), |clock| (Some(clock), String::new()));
        let known = clock.as_ref().filter(|_| !is_reference);
        let ahead_us = known.map_or(0, |clock| clock.ahead_us.saturating_sub(base.ahead_us));
        let error_us = known.map_or(0, |clock| clock.error_us.saturating_add(base.error_us));
        let ClockSample { kept_by, follows, right_in_s, .. } = clock.unwrap_or_default();
        ServerClock {
            server,
            reference: is_reference,
            ahead_us,
            error_us,
            kept_by,
            problem,
            follows,
            right_in_s,
        }
    };
    seen.into_iter().map(one).collect()
}

impl App {
    /// Each server's clock offset from the first server that answers.
    ///
    /// # Errors
    /// Not allowed.
    pub async fn cluster_clocks(&self, by: &Caller) -> Result<Vec<ServerClock>, AppError> {
        by.must_be(Role::Viewer)?;
        Ok(compare_clocks(self.measure_clocks().await))
    }

    /// Measures every server's clock, in order of server number.
    async fn measure_clocks(&self) -> Vec<(ServerName, Result<ClockSample, String>)> {
        let (state, me) = (self.applied(), self.node.status().server);
        let port = state.settings.as_ref().map_or(0, |settings| settings.value.port);
        let mut servers: Vec<_> = state.servers.iter().collect();
        servers.retain(|(_, entry)| entry.config.value.role.runs_groups() && entry.presence.is_some());
        servers.sort_by_key(|(_, entry)| entry.config.value.number);
        let (state, me) = (&state, &me);
        let measure = |name: ServerName| async move {
            let seen = if name == *me {
                let LocalClockReading { kept_by, follows, right_in_s, .. } = self.own_clock();
                Ok(ClockSample { kept_by, follows, right_in_s, ..ClockSample::default() })
            } else {
                self.fleet.clock_there(&name, &addresses_of(state, &name), port).await
            };
            (name, seen)
        };
        join_all(servers.into_iter().map(|(name, _)| measure(name.clone()))).await
    }

    /// This server's clock.
    ///
    /// # Errors
    /// Not allowed.
    pub fn clock_here(&self, by: &Caller) -> Result<LocalClockReading, AppError> {
        by.must_be(Role::Viewer)?;
        Ok(self.own_clock())
    }

    fn own_clock(&self) -> LocalClockReading {
        // Do the slow part before reading the clock.
        let mut kept_by = self.other_time_service().unwrap_or_default();
        let (mut follows, mut right_in_s) = (String::new(), 0);
        if let Some(state) = self.clock.as_ref().map(|rx| rx.borrow().clone())
            && kept_by.is_empty()
        {
            follows = state.follows().map(ToString::to_string).unwrap_or_default();
            right_in_s = state.takes().as_secs();
            kept_by = match state {
                ClockSyncState::Kept(time_service) => time_service,
                _ if follows.is_empty() => String::new(),
                _ => "Tasuki".to_owned(),
            };
        }
        LocalClockReading { now_us: now_us(), kept_by, follows, right_in_s }
    }

    /// The time service on this server, other than Tasuki.
    fn other_time_service(&self) -> Option<String> {
        self.machine.as_ref().and_then(|machine| machine.clock_keeper())
    }
}

// Former names.
#[doc(hidden)]
pub use self::{ClockSample as Seen, LocalClockReading as ClockHere};

#[cfg(test)]
mod tests {
    use super::*;

    fn seen(ahead_us: i64, error_us: u64) -> Result<ClockSample, String> {
        Ok(ClockSample { ahead_us, error_us, kept_by: "chronyd".to_owned(), ..ClockSample::default() })
    }

    #[test]
    fn a_clock_is_known_as_well_as_the_way_is_short() {
        let (kept_by, follows) = (String::new(), "kiki".to_owned());
        let there = LocalClockReading { now_us: 1500, kept_by, follows, right_in_s: 7 };
        let seen = ClockSample::of(there.clone(), 1000, 1200);
        assert_eq!((seen.ahead_us, seen.error_us, seen.right_in_s), (400, 100, 7));
        assert_eq!(ClockSample::of(there, 2000, 2000).ahead_us, -500);
    }

    #[test]
    fn all_are_compared_with_the_first_that_answers() {
        let all = vec![
            ("kiki".into(), Err("it is off".to_owned())),
            ("lala".into(), seen(2000, 50)),
            ("mimi".into(), seen(0, 0)),
        ];
        let clocks = compare_clocks(all);
        let short: Vec<_> =
            clocks.iter().map(|c| (c.reference, c.ahead_us, c.error_us, c.problem.as_str())).collect();
        assert_eq!(short, [(false, 0, 0, "it is off"), (true, 0, 0, ""), (false, -2000, 50, "")]);
        assert!(
            compare_clocks(vec![("kiki".into(), Err(String::new()))]).iter().all(|clock| !clock.reference)
        );
    }
}
