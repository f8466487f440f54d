//! The times by which a server goes while the cluster's are being changed.
//!
//! Servers hear of a change one after the other, and what they had promised by the old times they keep: a
//! lease of ten seconds lasts ten seconds. So for a while everybody is as patient as under the more patient of both
//! sets, and beats as often as under the faster one (R9).
//!
//! Leases are granted by the new times at once, and waited for by the old ones for longer than any of those can last. Were
//! both to end together, the last long lease would outlast what the next leader waits. This memory ends with the node:
//! from level 11 on, the registry's [lease bounds](crate::registry::lease_bounds) are what a takeover relies on.
//!
//! Raft knows from its start only how long a vote is waited for, and how long a silent leader is taken to be one.
//! Where that is longer than the silence after which a leader is to be replaced now, the old times count until every
//! node has started anew.
//!
//! ```text
//!  Settled ──set──► Changing: before and now, each by its safer side ──all go by the new ones──► Settled
//! ```

use std::time::Duration;

use crate::{
    ids::Revision,
    membership::knob,
    registry::{Level, State},
    time::Timestamp,
    timing::Timing,
};

/// See the module.
#[derive(Clone, Debug)]
pub struct Times {
    configured: Timing,
    /// What others may still go by, and since when they have been told not to.
    before: Vec<(Timing, Timestamp)>,
}

/// The times of one moment. All are the configured ones, unless those were changed lately.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Present {
    /// For beats, paths and elections.
    pub timing: Timing,
    /// How long a lease lasts that is granted now.
    pub granted: Duration,
    /// By which a takeover waits.
    pub waited: Timing,
}

impl Present {
    /// Where nothing was changed.
    #[must_use]
    pub fn settled(timing: Timing) -> Self {
        Self { granted: timing.lease, waited: timing.clone(), timing }
    }
}

impl Times {
    /// At a start, with what is configured.
    #[must_use]
    pub fn new(configured: Timing) -> Self {
        Self { configured, before: Vec::new() }
    }

    /// What is configured now.
    pub fn set(&mut self, configured: &Timing, now: Timestamp) {
        if self.configured != *configured {
            let before = std::mem::replace(&mut self.configured, configured.clone());
            self.remember(before, now);
        }
    }

    /// Somebody may go by these: what was configured before, also where that was before this node's start.
    pub fn remember(&mut self, before: Timing, now: Timestamp) {
        self.before.push((before, now));
    }

    /// These held before the last change, which may have been just before this node's start: their leases are waited
    /// for, and nothing else goes by them.
    pub fn wait_for(&mut self, before: Timing, now: Timestamp) {
        if before.takeover_wait() > self.configured.takeover_wait() {
            let since = now.before(before.lease / 2);
            self.remember(before, since);
        }
    }

    /// The times to go by. While some node has not started with the new ones (`followed`), those before count
    /// as well.
    #[must_use]
    pub fn present(&mut self, followed: bool, now: Timestamp) -> Present {
        if !followed {
            self.before.iter_mut().for_each(|(_, since)| *since = now);
        }
        self.before.retain(|(before, since)| now.since(*since) < heard_by_all(before));
        let mut present = Present::settled(self.configured.clone());
        for (before, since) in &self.before {
            present.waited = present.waited.beside(before);
            // Elections are quick again while the long leases still last.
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

/// After so long everybody who still holds a lease goes by the new times: who is a lease behind is not
/// renewed (R8), and has stopped one takeover wait later.
fn heard_by_all(before: &Timing) -> Duration {
    before.takeover_wait() * 2
}

/// Whether a Raft that was started with the times of `before` can go by those of `now`: a witness's takes a silent
/// leader to be one for nearly all of the silence.
fn goes_by(before: &Timing, now: &Timing, witness: bool) -> bool {
    let started_with = if witness { before.silence() } else { before.led() };
    started_with < now.silence() || before.silence() <= now.silence()
}

/// The times that were configured before the present ones, while some server runs a node that started with
/// them and cannot go by the new ones: see the module. `apply` uses this: another answer needs a new level.
#[must_use]
pub fn not_followed(registry: &State) -> Option<Timing> {
    let witness = registry.servers.values().any(|server| !server.config.value.role.runs_groups());
    let now = registry.timing()?;
    // Members of before that level have Raft's own timers, which know all times from the start only.
    let follows = |before: &Timing| registry.level() >= Level::KNOB && goes_by(before, &now, witness);
    let (before, since) = configured_before(registry).filter(|(before, _)| !follows(before))?;
    let nodes = registry.servers.keys().filter_map(|server| registry.presence(server));
    nodes.filter(|presence| presence.up).any(|presence| presence.started <= since).then(|| before.clone())
}

/// The times before the last change, whoever made it: all that a registry below level 11 knows of earlier leases.
/// `apply` uses this when the level rises to 11.
#[must_use]
pub fn before(registry: &State) -> Option<Timing> {
    let now = registry.timing()?;
    match &registry.knob {
        Some(set) if !now.automatic => {
            configured_before(registry).map(|(before, _)| match before.automatic {
                true => Timing::automatic(set.value.detect.max(before.detect), before.watchdog),
                false => before.clone(),
            })
        }
        Some(set) if set.value.late.is_some() => None,
        Some(_) => knob::above(now.detect).map(|detect| Timing::automatic(detect, now.watchdog)),
        None => configured_before(registry).map(|(before, _)| before.clone()),
    }
}

/// What was configured before the present times, and until which revision.
fn configured_before(registry: &State) -> Option<(&Timing, Revision)> {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn r9_raft_that_was_started_with_the_old_times_can_mostly_go_by_the_new_ones() {
        let can = |before: Timing, now: &Timing, witness| goes_by(&before, now, witness);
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
    fn r9_a_lower_limit_counts_only_after_everybody_keeps_it() {
        let mut times = Times::new(detect(10));
        assert_eq!(times.present(true, at(0)), Present::settled(detect(10)));
        times.set(&detect(1), at(1000));
        let changing = times.present(false, at(1001)).timing;
        assert_eq!(changing.beat, detect(1).beat, "beats come faster at once");
        assert!(changing.lease == detect(10).lease && changing.path_lost == detect(10).path_lost);
        assert!(changing.takeover_wait() >= detect(10).takeover_wait());
        assert_eq!(
            times.present(false, at(3_600_000)),
            Present::settled(changing.clone()),
            "Raft has old timers"
        );
        let followed = times.present(true, at(3_604_000));
        assert_eq!(followed, Present { waited: changing, ..Present::settled(detect(1)) });
    }

    #[test]
    fn r2_leases_from_before_a_change_are_waited_for_though_all_have_followed() {
        let mut times = Times::new(detect(10));
        times.set(&detect(1), at(0));
        assert_eq!(times.present(true, at(0)).granted, detect(1).lease, "no long one is granted any more");
        assert_eq!(
            times.present(true, at(21_273)).waited.lease,
            detect(10).lease,
            "two takeover waits of 10.637 s"
        );
        assert_eq!(times.present(true, at(21_274)), Present::settled(detect(1)));

        let mut started = Times::new(detect(1));
        started.wait_for(detect(10), at(50_000));
        assert_eq!(started.present(true, at(50_000)).timing, detect(1));
        assert_eq!(started.present(true, at(60_637)).waited.lease, detect(10).lease);
    }

    #[test]
    fn r9_a_higher_limit_counts_at_once_and_beats_go_on_as_fast_until_everybody_has_it() {
        let mut times = Times::new(detect(1));
        times.set(&detect(10), at(0));
        let changing = times.present(false, at(1)).timing;
        assert_eq!((changing.lease, changing.beat), (detect(10).lease, detect(1).beat));
        times.set(&detect(10), at(2)); // said again, it is no change
        assert_eq!(times.present(true, at(60_000)), Present::settled(detect(10)));
    }
}
