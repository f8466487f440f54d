//! The effective timing while a timing change spreads through the cluster.
//!
//! Servers learn of a change at different moments, and a lease granted under the old timing keeps its length.
//! During the transition every server therefore uses the longer timeouts and the faster heartbeat of the two
//! settings (R9).
//!
//! Grants use the new lease at once, while takeovers use the old wait until no old lease can remain. If both
//! switched together, the last long lease would outlast the next leader's wait. This state is lost when the
//! node exits: from level 11 on, takeovers rely on the registry's [lease
//! bounds](crate::registry::lease_bounds).
//!
//! Raft's vote timeout and leader timeout are fixed when it starts. If that leader timeout is longer than the
//! new one, the old timing applies until every node has restarted.
//!
//! ```text
//!  Settled ──set──► Changing: the safer of each old and new value ──all use the new timing──► Settled
//! ```

use std::time::Duration;

use crate::{
    ids::Revision,
    membership::adaptive_detect,
    registry::{Level, State},
    time::Timestamp,
    timing::Timing,
};

#[derive(Clone, Debug)]
pub struct TimingTransition {
    configured: Timing,
    /// Earlier timings that peers may still use, and when each was replaced.
    previous: Vec<(Timing, Timestamp)>,
}

/// The effective timing. It equals the configured one, except shortly after a change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EffectiveTiming {
    /// For heartbeats, paths and elections.
    pub timing: Timing,
    /// The length of a lease that is granted now.
    pub granted: Duration,
    /// For the takeover wait.
    pub waited: Timing,
}

impl EffectiveTiming {
    /// With no change in progress.
    #[must_use]
    pub fn settled(timing: Timing) -> Self {
        Self { granted: timing.lease, waited: timing.clone(), timing }
    }
}

impl TimingTransition {
    #[must_use]
    pub fn new(configured: Timing) -> Self {
        Self { configured, previous: Vec::new() }
    }

    /// Sets the configured timing.
    pub fn set(&mut self, configured: &Timing, now: Timestamp) {
        if self.configured != *configured {
            let before = std::mem::replace(&mut self.configured, configured.clone());
            self.remember(before, now);
        }
    }

    /// Adds an earlier timing that peers may still use, even one from before this node started.
    pub fn remember(&mut self, before: Timing, now: Timestamp) {
        self.previous.push((before, now));
    }

    /// Adds the timing from before the last change, which may have just preceded this node's start. It
    /// affects only the takeover wait.
    pub fn wait_for(&mut self, before: Timing, now: Timestamp) {
        if before.takeover_wait() > self.configured.takeover_wait() {
            let since = now.before(before.lease / 2);
            self.remember(before, since);
        }
    }

    /// The effective timing. Unless every node can use the new timing (`followed`), the earlier ones still
    /// apply.
    #[must_use]
    pub fn present(&mut self, followed: bool, now: Timestamp) -> EffectiveTiming {
        if !followed {
            self.previous.iter_mut().for_each(|(_, since)| *since = now);
        }
        self.previous.retain(|(before, since)| now.since(*since) < propagation_time(before));
        let mut present = EffectiveTiming::settled(self.configured.clone());
        for (before, since) in &self.previous {
            present.waited = present.waited.beside(before);
            // Elections use the short timeouts again before the long leases have expired.
            if before.lease <= self.configured.lease || now.since(*since) < before.lease / 2 {
                present.timing = present.timing.beside(before);
            }
        }
        if !followed {
            present.granted = present.timing.lease;
        }
        present
    }
}

/// The time after which every lease holder uses the new timing: a server that is one lease behind is not
/// renewed (R8), and has stopped one takeover wait later.
fn propagation_time(before: &Timing) -> Duration {
    before.takeover_wait() * 2
}

/// Whether a Raft instance started with `before` can run with `now`. On a witness, the leader timeout is
/// nearly the whole silence.
fn is_compatible(before: &Timing, now: &Timing, witness: bool) -> bool {
    let started_with = if witness { before.silence() } else { before.led() };
    started_with < now.silence() || before.silence() <= now.silence()
}

/// The previously configured timing, while some node that started with it cannot use the new one. `apply`
/// uses this, so a different result needs a new feature level.
#[must_use]
pub fn not_followed(registry: &State) -> Option<Timing> {
    let witness = registry.servers.values().any(|server| !server.config.value.role.runs_groups());
    let now = registry.timing()?;
    // Below that level, members use Raft's own timers, which are all fixed at start.
    let follows =
        |before: &Timing| registry.level() >= Level::ADAPTIVE_DETECT && is_compatible(before, &now, witness);
    let (before, since) = previous_configured(registry).filter(|(before, _)| !follows(before))?;
    let nodes = registry.servers.keys().filter_map(|server| registry.presence(server));
    nodes.filter(|presence| presence.up).any(|presence| presence.started <= since).then(|| before.clone())
}

/// The timing before the last change, manual or automatic: all that a registry below level 11 knows of
/// earlier leases. `apply` uses this when the level rises to 11.
#[must_use]
pub fn before(registry: &State) -> Option<Timing> {
    let now = registry.timing()?;
    match &registry.knob {
        Some(set) if !now.automatic => {
            previous_configured(registry).map(|(before, _)| match before.automatic {
                true => Timing::automatic(set.value.detect.max(before.detect), before.watchdog),
                false => before.clone(),
            })
        }
        Some(set) if set.value.late.is_some() => None,
        Some(_) => adaptive_detect::above(now.detect).map(|detect| Timing::automatic(detect, now.watchdog)),
        None => previous_configured(registry).map(|(before, _)| before.clone()),
    }
}

/// The previously configured timing, and the revision that replaced it.
fn previous_configured(registry: &State) -> Option<(&Timing, Revision)> {
    let present = &registry.settings.as_ref()?.value.timing;
    let mut since = Revision(0);
    for version in registry.versions.iter().rev() {
        if version.config.settings.timing != *present {
            return Some((&version.config.settings.timing, since));
        }
        since = version.revision;
    }
    None
}

// Former names.
#[doc(hidden)]
pub use self::{EffectiveTiming as Present, TimingTransition as Times};

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn r9_raft_that_was_started_with_the_old_times_can_mostly_go_by_the_new_ones() {
        let can = |before: Timing, now: &Timing, witness| is_compatible(&before, now, witness);
        let automatic = |ms| Timing::automatic(Duration::from_millis(ms), Duration::ZERO);
        assert!(can(detect(1), &automatic(700), false) && can(automatic(500), &detect(1), false));
        assert!(can(detect(3), &detect(2), false));
        assert!(
            !can(detect(2), &detect(1), false),
            "it would take a leader to be one for 400 ms, and not for 320"
        );
        assert!(
            can(detect(5), &detect(10), true) && !can(detect(3), &detect(2), true),
            "a witness waits longer"
        );
    }

    fn detect(seconds: u64) -> Timing {
        Timing::from_detect(Duration::from_secs(seconds))
    }

    fn at(millis: u64) -> Timestamp {
        Timestamp(millis * 1_000_000)
    }

    #[test]
    fn r9_a_lower_limit_applies_only_after_all_servers_keep_it() {
        let mut times = TimingTransition::new(detect(10));
        assert_eq!(times.present(true, at(0)), EffectiveTiming::settled(detect(10)));
        times.set(&detect(1), at(1000));
        let changing = times.present(false, at(1001)).timing;
        assert_eq!(changing.beat, detect(1).beat, "beats come faster at once");
        assert!(changing.lease == detect(10).lease && changing.path_lost == detect(10).path_lost);
        assert!(changing.takeover_wait() >= detect(10).takeover_wait());
        assert_eq!(
            times.present(false, at(3_600_000)),
            EffectiveTiming::settled(changing.clone()),
            "Raft has old timers"
        );
        let followed = times.present(true, at(3_604_000));
        assert_eq!(followed, EffectiveTiming { waited: changing, ..EffectiveTiming::settled(detect(1)) });
    }

    #[test]
    fn r2_leases_from_before_a_change_are_waited_for_though_all_have_followed() {
        let mut times = TimingTransition::new(detect(10));
        times.set(&detect(1), at(0));
        assert_eq!(times.present(true, at(0)).granted, detect(1).lease, "no long one is granted any more");
        assert_eq!(
            times.present(true, at(21_273)).waited.lease,
            detect(10).lease,
            "two takeover waits of 10.637 s"
        );
        assert_eq!(times.present(true, at(21_274)), EffectiveTiming::settled(detect(1)));

        let mut started = TimingTransition::new(detect(1));
        started.wait_for(detect(10), at(50_000));
        assert_eq!(started.present(true, at(50_000)).timing, detect(1));
        assert_eq!(started.present(true, at(60_637)).waited.lease, detect(10).lease);
    }

    #[test]
    fn r9_a_higher_limit_applies_at_once_and_heartbeats_stay_fast_until_all_have_it() {
        let mut times = TimingTransition::new(detect(1));
        times.set(&detect(10), at(0));
        let changing = times.present(false, at(1)).timing;
        assert_eq!((changing.lease, changing.beat), (detect(10).lease, detect(1).beat));
        times.set(&detect(10), at(2)); // the same value again changes nothing
        assert_eq!(times.present(true, at(60_000)), EffectiveTiming::settled(detect(10)));
    }
}
