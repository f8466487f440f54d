//! What to do while a stopping disk is still held: which processes to signal, and when to cut a mirror off.
//!
//! Every process gets SIGTERM and then its own grace period. Nothing here ever declares a shared disk free: only the
//! kernel does (R37).

use std::time::Duration;

/// The pause between two attempts to unmount.
pub const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// A signalled process is killed after this, or after half of the timeout if that is shorter.
const KILL_GRACE: Duration = Duration::from_secs(5);
/// udev, `blkid`, LVM and `losetup --find` open devices that are not theirs, and get this long to close them.
const BRIEF_OPEN: Duration = Duration::from_secs(1);

/// How a process holds a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Hold {
    FileSystem,
    /// It only has the block device open.
    Device,
    /// It must not be signalled (`mount_users = "wait"`).
    Protected,
}

/// The reaction to one failed attempt.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct UnmountStep<P> {
    pub terminate: Vec<P>,
    pub kill: Vec<P>,
    /// Signals will not free the disk: the kernel holds it, or new users keep appearing.
    pub is_stuck: bool,
}

/// The attempts of one stop. `P` identifies a process.
#[derive(Debug)]
pub struct Unmount<P> {
    grace: Duration,
    /// From then on no process gets a grace period, so that the stop ends within its timeout.
    last_call: Duration,
    /// Attempts are counted instead of time, so that a stall of the server does not make a brief hold look long.
    brief_attempts: u32,
    attempts_without_holder: u32,
    holders: Vec<(P, Progress)>,
    first_signal: Option<Duration>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Progress {
    attempts: u32,
    terminated_at: Option<Duration>,
}

impl<P: Clone + PartialEq> Unmount<P> {
    #[must_use]
    pub fn new(timeout: Duration) -> Self {
        let grace = (timeout / 2).min(KILL_GRACE);
        Self {
            grace,
            last_call: timeout * 3 / 4,
            brief_attempts: BRIEF_OPEN.min(grace / 2).div_duration_f32(RETRY_INTERVAL).ceil() as u32,
            attempts_without_holder: 0,
            holders: Vec::new(),
            first_signal: None,
        }
    }

    /// An attempt has found these holders, `elapsed` after the stop began.
    pub fn on_held(&mut self, holders: &[(P, Hold)], elapsed: Duration) -> UnmountStep<P> {
        self.attempts_without_holder = if holders.is_empty() { self.attempts_without_holder + 1 } else { 0 };
        let is_over = |since: Duration, period| elapsed >= (since + period).min(self.last_call);
        let is_stuck = match holders {
            [] => self.attempts_without_holder > self.brief_attempts,
            _ if holders.iter().any(|(_, hold)| *hold == Hold::Protected) => false,
            _ => self.first_signal.is_some_and(|at| is_over(at, self.grace * 2)),
        };
        let mut step = UnmountStep { terminate: Vec::new(), kill: Vec::new(), is_stuck };
        let before = std::mem::take(&mut self.holders);
        for (process, hold) in holders {
            let mut progress = before.iter().find(|(it, _)| it == process).map(|it| it.1).unwrap_or_default();
            progress.attempts += 1;
            match (hold, progress.terminated_at) {
                (Hold::Protected, _) => {}
                (Hold::Device, None) if progress.attempts <= self.brief_attempts => {}
                (_, None) => {
                    progress.terminated_at = Some(elapsed);
                    self.first_signal.get_or_insert(elapsed);
                    step.terminate.push(process.clone());
                }
                (_, Some(at)) => step.kill.extend(is_over(at, self.grace).then(|| process.clone())),
            }
            self.holders.push((process.clone(), progress));
        }
        step
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use proptest::prelude::*;

    use super::{Hold::*, *};

    /// The steps of a stop. Each process is named by its index, and holds the disk during a range of attempts.
    fn steps(timeout_secs: u32, holds: &[(Hold, Range<u32>)]) -> Vec<UnmountStep<usize>> {
        let mut unmount = Unmount::new(Duration::from_secs(timeout_secs.into()));
        let step = |attempt| {
            let present = holds.iter().enumerate().filter(|(_, (_, range))| range.contains(&attempt));
            let holders: Vec<_> = present.map(|(process, (hold, _))| (process, *hold)).collect();
            unmount.on_held(&holders, RETRY_INTERVAL * attempt)
        };
        (0..timeout_secs * 5).map(step).collect()
    }

    /// The attempts after which a process gets SIGTERM, and its first SIGKILL.
    fn signals(steps: &[UnmountStep<usize>], process: usize) -> (Option<usize>, Option<usize>) {
        (
            steps.iter().position(|step| step.terminate.contains(&process)),
            steps.iter().position(|step| step.kill.contains(&process)),
        )
    }

    #[test]
    fn each_process_gets_its_own_grace_period_within_the_timeout() {
        let holds = [(FileSystem, 0..99), (FileSystem, 30..99), (Device, 30..99), (FileSystem, 220..300)];
        let steps = steps(60, &holds);
        let expected = [(0, 25), (30, 55), (35, 60), (220, 225)].map(|(term, kill)| (Some(term), Some(kill)));
        assert_eq!([0, 1, 2, 3].map(|process| signals(&steps, process)), expected);
    }

    #[test]
    fn a_brief_open_of_the_device_is_not_signalled() {
        assert_eq!(signals(&steps(60, &[(Device, 40..45), (FileSystem, 0..99)]), 0), (None, None));
    }

    #[test]
    fn a_disk_is_stuck_when_only_the_kernel_holds_it_or_signals_have_not_helped() {
        let stuck_at = |timeout, holds: &[_]| steps(timeout, holds).iter().position(|step| step.is_stuck);
        assert_eq!(stuck_at(60, &[]), Some(5));
        assert_eq!(stuck_at(60, &[(FileSystem, 0..3)]), Some(8));
        assert_eq!(stuck_at(60, &[(FileSystem, 0..300)]), Some(50));
        assert_eq!(stuck_at(10, &[(FileSystem, 0..300)]), Some(38));
        assert_eq!(stuck_at(60, &[(FileSystem, 0..300), (Protected, 0..300)]), None);
    }

    proptest! {
        #[test]
        fn only_present_holders_are_signalled_and_sigterm_comes_first(
            timeout in 1..20_u32,
            holds in prop::collection::vec((prop::sample::select(&[FileSystem, Device, Protected]), 0..99_u32, 0..99_u32), 0..5),
        ) {
            let holds: Vec<_> = holds.into_iter().map(|(hold, from, lasts)| (hold, from..from + lasts)).collect();
            let mut terminated = Vec::new();
            for (attempt, step) in (0..).zip(steps(timeout, &holds)) {
                for (hold, range) in step.terminate.iter().chain(&step.kill).map(|process| &holds[*process]) {
                    prop_assert!(*hold != Protected && range.contains(&attempt));
                }
                prop_assert!(step.kill.iter().all(|process| terminated.contains(process)));
                prop_assert!(!step.terminate.iter().any(|process| terminated.contains(process)));
                terminated.extend(step.terminate);
            }
        }
    }
}
