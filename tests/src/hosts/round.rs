//! Measures one fault, with an external client and a probe of every server.

use std::{
    fmt,
    hash::{BuildHasher as _, RandomState},
    io,
    time::{Duration, Instant},
};

use nix::time::{ClockId, clock_gettime};

use super::{
    Cluster, GROUP, LIMIT, NAMES, await_some,
    fault::{Expectation, Fault},
};
use crate::{
    client::{Answer, Client, History, Pace},
    failure::{self, TWO_OWNERS},
    network::holders::{HolderProbe, Holders},
};

/// The probe's sampling interval.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(3);
/// The observation time before the fault and after recovery.
const CALM: Duration = Duration::from_millis(200);

/// The measurements of one fault.
#[derive(Clone, Debug)]
pub struct Round {
    pub fault: Fault,
    /// When the fault was injected, in nanoseconds of the boot clock.
    pub struck: u64,
    /// When the first response after recovery arrived, on the same clock.
    pub back: u64,
    /// The instance that answered before the fault.
    pub before: Answer,
    /// The instance that answers now.
    pub after: Answer,
    /// The longest interval without a response.
    pub outage: Duration,
    /// Failed requests.
    pub failed: usize,
    /// Requests that failed with an error rather than a timeout.
    pub refused: usize,
    /// How long two servers were proven to hold the address.
    pub overlap: Duration,
    /// How often responses of two service instances interleaved.
    pub overlapping_answers: usize,
    /// How long after the fault the old owner was last seen with the address.
    pub held: Option<Duration>,
    /// Servers that left the cluster or returned with a new incarnation.
    pub left: Vec<String>,
    /// Expired leases that a server rode through.
    pub ride_throughs: usize,
    /// From the repair until the cluster was healthy again.
    pub healed: Duration,
}

/// The answers and times of a fault that was injected and repaired.
struct Course {
    before: Answer,
    after: Answer,
    struck: Instant,
    struck_boot: u64,
    over: Instant,
    healed: Duration,
}

impl fmt::Display for Round {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ms = |time: Duration| time.as_secs_f64() * 1e3;
        let Self { fault, before, after, failed, .. } = self;
        write!(
            f,
            "{fault}: outage {:.1} ms, {}/{} -> {}/{}, {failed} questions unanswered, overlap {:.1} ms, whole {:.1} s after",
            ms(self.outage),
            before.server,
            before.pid,
            after.server,
            after.pid,
            ms(self.overlap),
            self.healed.as_secs_f64(),
        )?;
        match self.held {
            Some(held) => write!(f, ", address given up after {:.1} ms", ms(held)),
            None => Ok(()),
        }
    }
}

impl Cluster {
    /// Injects a fault into a healthy cluster, waits for the service and the cluster to recover, and returns
    /// the measurements.
    ///
    /// Fails, with the nodes' last log lines, if two servers held the address, if the service did not return
    /// or was needlessly interrupted, or if the cluster did not recover.
    pub fn suffer(&self, fault: Fault) -> io::Result<Round> {
        self.measure(fault)
            .and_then(|round| match round.broken() {
                None => Ok(round),
                Some(what) => Err(io::Error::other(format!("{what}\n{round}"))),
            })
            .map_err(|error| io::Error::other(format!("{fault}: {error}\n{}", self.last_words(40))))
    }

    fn measure(&self, fault: Fault) -> io::Result<Round> {
        self.await_whole()?;
        self.await_isolation_level()?;
        let (active, leader) = self.arrange(fault)?;
        // Failure counts from earlier rounds must not accumulate.
        self.calls().reset_group(&self.data(active), GROUP)?;
        let members = self.incarnations()?;
        let last_ride = self.ride_throughs(active)?.iter().map(|change| change.revision).max();
        let (course, history, holders) = self.observe(|client| self.inject(fault, active, leader, client))?;
        let Course { before, after, struck, struck_boot, over, healed } = course;
        let back = struck_boot + u64::try_from((over - struck).as_nanos()).unwrap_or(u64::MAX);
        let now = self.incarnations()?;
        let left = now.into_iter().zip(members).filter(|(now, then)| now != then);
        Ok(Round {
            fault,
            struck: struck_boot,
            back,
            outage: history.outage(struck, over).map_or(Duration::ZERO, |gap| gap.length()),
            failed: history.failed(),
            refused: refused(&history),
            overlap: holders.overlap(),
            overlapping_answers: history.overlaps().len(),
            held: given_up(&holders, struck),
            left: left.map(|((server, _), _)| server).collect(),
            ride_throughs: self
                .ride_throughs(active)?
                .iter()
                .filter(|change| Some(change.revision) > last_ride)
                .count(),
            after: last_answer(&history).unwrap_or(after),
            before,
            healed,
        })
    }

    /// Runs `work` beside a client and a probe of the address. Two owners are an error however `work` ends.
    pub fn observe<T>(
        &self,
        work: impl FnOnce(&Client) -> io::Result<T>,
    ) -> io::Result<(T, History, Holders)> {
        let probe = HolderProbe::start(self.lab(), self.address(), SAMPLE_INTERVAL);
        let client = Client::start(self.lab().client(), self.target(), Pace::default())?;
        let outcome = failure::catch_panic(|| work(&client));
        let (history, holders) = (client.finish(), probe.finish());
        let value = failure::judge(outcome, two_owners(holders.overlap(), history.overlaps().len()))?;
        Ok((value, history, holders))
    }

    fn inject(&self, fault: Fault, active: usize, leader: usize, client: &Client) -> io::Result<Course> {
        let came = |what: &str, sample: Option<crate::client::Sample>| {
            let answer = sample.and_then(|sample| Some((sample.outcome.ok()?, sample.ended)));
            answer.ok_or_else(|| io::Error::other(format!("{what} within {LIMIT:?}")))
        };
        let (before, _) = came("no answer before", client.wait_for(LIMIT, |_| true))?;
        if before.server != NAMES[active] {
            return Err(io::Error::other(format!("{} answers, {} owns", before.server, NAMES[active])));
        }
        std::thread::sleep(CALM + any_of(CALM)); // at no particular moment between two heartbeats

        let (struck, struck_boot) = (Instant::now(), boot_clock());
        fault.strike(self, active, leader)?;
        let watched = self.make().detect * 3;
        let mended;
        let (after, over) = match fault.expectation() {
            Expectation::Unnoticed | Expectation::AnyInstance => {
                // Long enough for any unwanted reaction.
                std::thread::sleep(watched);
                mended = Instant::now();
                fault.mend(self, active, leader)?;
                came("no answer after", client.wait_for(LIMIT, |_| true))?
            }
            Expectation::Resumed => {
                fault.await_isolation(self, active)?;
                std::thread::sleep(watched);
                mended = Instant::now();
                fault.mend(self, active, leader)?;
                came("no answer after", client.wait_for(LIMIT, |_| true))?
            }
            Expectation::Restarted | Expectation::OtherInstance | Expectation::OtherServer => {
                let other = |answer: &Answer| *answer != before;
                let back = came("no other answer", client.wait_for(LIMIT, other))?;
                // The old holder's lease expires well before that.
                std::thread::sleep(watched);
                mended = Instant::now();
                fault.mend(self, active, leader)?;
                back
            }
        };
        self.await_whole()?;
        let healed = mended.elapsed();
        std::thread::sleep(CALM);
        Ok(Course { before, after, struck, struck_boot, over, healed })
    }

    fn incarnations(&self) -> io::Result<Vec<(String, u64)>> {
        let servers = self.status()?.servers;
        Ok(servers.into_iter().map(|server| (server.name, server.incarnation)).collect())
    }

    /// Makes the active server the leader, or not the leader, as the fault requires.
    fn arrange(&self, fault: Fault) -> io::Result<(usize, usize)> {
        let now = || await_some("active server and leader", || Ok(self.active_and_leader().ok()));
        let (active, leader) = now()?;
        match fault.wants_leading() {
            Some(true) if active != leader => self.move_to(leader)?,
            Some(false) if active == leader => self.move_to(super::fault::standby(leader))?,
            _ => return Ok((active, leader)),
        }
        self.await_whole()?;
        now()
    }
}

impl Round {
    /// The violated invariant, if any.
    #[must_use]
    pub fn broken(&self) -> Option<String> {
        let same_server = self.before.server == self.after.server;
        let same = self.before == self.after;
        if let Some(violation) = two_owners(self.overlap, self.overlapping_answers) {
            return Some(violation);
        }
        if self.fault.keeps_members() && !self.left.is_empty() {
            return Some(format!("{} left the cluster", self.left.join(" and ")));
        }
        let keeps_leases = self.fault.keeps_members() || self.fault.expectation() == Expectation::Unnoticed;
        if keeps_leases && self.ride_throughs > 0 {
            return Some("a lease expired".to_owned());
        }
        let (holds, what) = match self.fault.expectation() {
            Expectation::Unnoticed => (same && self.refused == 0, "the service noticed"),
            Expectation::Restarted => (same_server && !same, "the service should have been restarted there"),
            Expectation::OtherInstance => (!same, "the service should have been started anew"),
            Expectation::OtherServer => (!same_server, "the service should have gone elsewhere"),
            Expectation::Resumed => {
                (same && self.held.is_some(), "the service should have been isolated and resumed")
            }
            Expectation::AnyInstance => (true, ""),
        };
        (!holds).then(|| what.to_owned())
    }
}

fn two_owners(overlap: Duration, overlapping_answers: usize) -> Option<String> {
    if !overlap.is_zero() {
        return Some(format!("{TWO_OWNERS}: two servers held the address for {overlap:?}"));
    }
    (overlapping_answers > 0).then(|| format!("{TWO_OWNERS}: an older instance answered after a newer one"))
}

/// The boot clock that all lab machines share, in nanoseconds.
#[must_use]
pub fn boot_clock() -> u64 {
    let now = clock_gettime(ClockId::CLOCK_BOOTTIME).map(Duration::from);
    now.map_or(0, |now| u64::try_from(now.as_nanos()).unwrap_or(u64::MAX))
}

/// An arbitrary duration shorter than `span`.
pub(super) fn any_of(span: Duration) -> Duration {
    span * u32::from(RandomState::new().hash_one(()).to_le_bytes()[0]) / 256
}

/// Timeouts do not count: a poor network or a busy host causes them too.
fn refused(history: &History) -> usize {
    let refused =
        |outcome: &Result<Answer, String>| outcome.as_ref().is_err_and(|error| error != "no answer in time");
    history.samples().iter().filter(|sample| refused(&sample.outcome)).count()
}

fn last_answer(history: &History) -> Option<Answer> {
    history.samples().iter().rev().find_map(|sample| sample.outcome.clone().ok())
}

/// When the server that held the address at the fault was last seen with it.
fn given_up(holders: &Holders, struck: Instant) -> Option<Duration> {
    let last = holders.runs().last()?;
    let held = holders.runs().iter().find(|run| run.from <= struck && run.to >= struck)?;
    (held != last).then(|| held.to - struck)
}
