//! This machine's clocks, and detection of suspends and pauses that they did not count (R38).

use std::{fs, path::PathBuf, time::Duration};

use rustix::time::{ClockId, clock_gettime};
use tasuki_core::{
    ids::BootId,
    time::{Timestamp, WallTime},
};

/// `CLOCK_BOOTTIME`: continues during a suspend, and is never set.
#[must_use]
pub fn now() -> Timestamp {
    Timestamp(read(ClockId::Boottime))
}

/// `CLOCK_REALTIME`, for display.
#[must_use]
pub fn wall() -> WallTime {
    WallTime(read(ClockId::Realtime) / 1_000_000)
}

/// The kernel's boot id.
///
/// # Errors
/// If `/proc` is not mounted.
pub fn boot_id() -> std::io::Result<BootId> {
    Ok(BootId::new(fs::read_to_string("/proc/sys/kernel/random/boot_id")?.trim()))
}

fn read(clock: ClockId) -> u64 {
    let time = clock_gettime(clock);
    let seconds = u64::try_from(time.tv_sec).unwrap_or(0);
    let nanos = u64::try_from(time.tv_nsec).unwrap_or(0);
    seconds.saturating_mul(1_000_000_000).saturating_add(nanos)
}

/// A disagreement between two clocks that should advance together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Jump {
    /// The clock that disagreed with the boot clock.
    pub against: &'static str,
    pub by: Duration,
}

impl Jump {
    /// The longest pause that it may have been: the hardware clock counts whole seconds.
    #[must_use]
    pub fn at_most(&self) -> Duration {
        self.by + Duration::from_secs(1)
    }
}

impl std::fmt::Display for Jump {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "the boot clock and {} diverged by {:?}", self.against, self.by)
    }
}

/// The clocks at one moment, in nanoseconds except for `rtc`.
#[derive(Clone, Copy, Debug)]
struct Reading {
    boot: u64,
    raw: u64,
    /// `CLOCK_REALTIME`, which may be set at any time.
    wall: u64,
    /// The hardware clock, in seconds. It continues while the whole machine is paused.
    rtc: Option<u64>,
}

/// Compares the boot clock with other clocks between calls.
///
/// `CLOCK_MONOTONIC_RAW` stops during a suspend, which the boot clock counts. The hardware clock (RTC)
/// continues through pauses of a virtual machine, which stop both. It counts whole seconds, so shorter pauses
/// go unnoticed (see R36). The RTC may also be set, by `hwclock` or every eleven minutes by a synchronised
/// kernel. It then agrees with `CLOCK_REALTIME`, whereas a pause leaves that clock behind. So a pause also
/// goes unnoticed if `CLOCK_REALTIME` is corrected before the next check.
#[derive(Debug)]
pub struct ClockWatch {
    last: Reading,
    /// The baseline for the RTC, renewed every minute.
    rtc_base: Reading,
    rtc_read: u64,
    rtc_path: Option<PathBuf>,
}

/// Below this, a difference is scheduling noise between two reads.
const NOISE_NS: u64 = 50_000_000;
/// Slewing changes the boot clock's rate by up to 8.3 %, so a difference above a tenth is a jump.
const SLEW_DIVISOR: u64 = 10;
/// Tolerance for the RTC, which counts whole seconds and is read slightly late.
const RTC_TOLERANCE_NS: u64 = 2_500_000_000;
const RTC_READ_INTERVAL_NS: u64 = 1_000_000_000;
/// The RTC drifts, so it is compared over this span only.
const RTC_SPAN_NS: u64 = 60_000_000_000;
/// Maximum difference of an RTC that was set from `CLOCK_REALTIME`: it lacks the fraction of a second, and
/// may be written half a second late.
const RTC_SET_TOLERANCE_NS: i128 = 1_500_000_000;
/// An RTC in local time is offset by a multiple of this.
const ZONE_STEP_NS: i128 = 900_000_000_000;
/// Drift tolerated on top of that offset.
const ZONE_DRIFT_NS: i128 = 120_000_000_000;

impl ClockWatch {
    #[must_use]
    pub fn new() -> Self {
        let path = PathBuf::from("/sys/class/rtc/rtc0/since_epoch");
        let rtc_path = read_rtc(&path).map(|_| path);
        let reading = Reading {
            boot: read(ClockId::Boottime),
            raw: read(ClockId::MonotonicRaw),
            wall: read(ClockId::Realtime),
            rtc: rtc_path.as_ref().and_then(read_rtc),
        };
        Self { last: reading, rtc_base: reading, rtc_read: reading.boot, rtc_path }
    }

    /// Whether the clocks diverged since the last call. Cheap. Call it often: over a long span, a jump cannot
    /// be told from slewing.
    pub fn check(&mut self) -> Option<Jump> {
        let boot = read(ClockId::Boottime);
        let rtc = if boot.saturating_sub(self.rtc_read) >= RTC_READ_INTERVAL_NS {
            self.rtc_read = boot;
            self.rtc_path.as_ref().and_then(read_rtc)
        } else {
            None
        };
        let (raw, wall) = (read(ClockId::MonotonicRaw), read(ClockId::Realtime));
        self.compare(Reading { boot, raw, wall, rtc })
    }

    fn compare(&mut self, now: Reading) -> Option<Jump> {
        let boot = now.boot.saturating_sub(self.last.boot);
        let raw = now.raw.saturating_sub(self.last.raw);
        self.last = now;
        let apart = boot.abs_diff(raw);
        let jumped = (apart > NOISE_NS + boot.max(raw) / SLEW_DIVISOR)
            .then(|| Jump { against: "CLOCK_MONOTONIC_RAW", by: Duration::from_nanos(apart) });
        jumped.or(self.compare_rtc(now))
    }

    fn compare_rtc(&mut self, now: Reading) -> Option<Jump> {
        let rtc = now.rtc?;
        let boot = now.boot.saturating_sub(self.rtc_base.boot);
        let found = compare_battery_clock(&self.rtc_base, &now);
        if found != RtcComparison::RunsAlike
            || boot > RTC_SPAN_NS
            || self.rtc_base.rtc.is_none_or(|base| rtc < base)
        {
            self.rtc_base = now;
        }
        match found {
            RtcComparison::Paused(by) => Some(Jump { against: "the hardware clock", by }),
            RtcComparison::RunsAlike | RtcComparison::WasSet => None,
        }
    }
}

/// The result of comparing the RTC with the boot clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RtcComparison {
    /// Both advanced equally.
    RunsAlike,
    /// The RTC was set to `CLOCK_REALTIME`, or backwards.
    WasSet,
    /// Only the RTC counted this time: the whole machine was paused.
    Paused(Duration),
}

fn compare_battery_clock(base: &Reading, now: &Reading) -> RtcComparison {
    let (Some(before), Some(rtc)) = (base.rtc, now.rtc) else { return RtcComparison::RunsAlike };
    let Some(passed) = rtc.checked_sub(before) else { return RtcComparison::WasSet };
    let missed = passed.saturating_mul(1_000_000_000).saturating_sub(now.boot.saturating_sub(base.boot));
    if missed <= RTC_TOLERANCE_NS {
        return RtcComparison::RunsAlike;
    }
    let ahead = |rtc: u64, wall: u64| i128::from(rtc) * 1_000_000_000 - i128::from(wall);
    // Infer the RTC's time zone from the baseline.
    let off = ahead(before, base.wall);
    let zone = (off + off.signum() * ZONE_STEP_NS / 2) / ZONE_STEP_NS * ZONE_STEP_NS;
    let zone = if (off - zone).abs() <= ZONE_DRIFT_NS { zone } else { 0 };
    let ahead = ahead(rtc, now.wall);
    if ahead.abs() <= RTC_SET_TOLERANCE_NS || (ahead - zone).abs() <= RTC_SET_TOLERANCE_NS {
        RtcComparison::WasSet
    } else {
        RtcComparison::Paused(Duration::from_nanos(missed))
    }
}

impl Default for ClockWatch {
    fn default() -> Self {
        Self::new()
    }
}

fn read_rtc(path: &PathBuf) -> Option<u64> {
    fs::read_to_string(path).ok()?.trim().parse().ok()
}

/// The wall-clock time, for display and for the expiry of tokens.
#[must_use]
pub fn wall_now() -> WallTime {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
    WallTime(u64::try_from(since.as_millis()).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000_000;

    fn watch() -> ClockWatch {
        let zero = Reading { boot: 0, raw: 0, wall: 100 * SECOND, rtc: Some(100) };
        ClockWatch { last: zero, rtc_base: zero, rtc_read: 0, rtc_path: None }
    }

    /// A reading `seconds` after the start, on every clock but the RTC.
    fn at(seconds: u64, rtc: Option<u64>) -> Reading {
        Reading { boot: seconds * SECOND, raw: seconds * SECOND, wall: (100 + seconds) * SECOND, rtc }
    }

    #[test]
    fn r38_a_suspend_is_a_jump() {
        let jump = watch().compare(Reading { raw: SECOND, ..at(5, None) });
        assert_eq!(jump.map(|jump| jump.by), Some(Duration::from_secs(4)));
    }

    #[test]
    fn r38_a_pause_that_stops_both_clocks_shows_on_the_battery_clock() {
        let mut watch = watch();
        assert_eq!(watch.compare(at(1, Some(101))), None);
        let jump = watch.compare(at(2, Some(109)));
        assert_eq!(jump.map(|jump| jump.against), Some("the hardware clock"));
        assert_eq!(watch.compare(at(3, Some(110))), None, "one pause is one jump");
    }

    #[test]
    fn slewing_is_no_jump() {
        let slewed = |boot, raw| Reading { raw, ..at(boot, None) };
        let mut watch = watch();
        assert_eq!(watch.compare(slewed(10, 10_830_000_000)), None);
        assert_eq!(watch.compare(slewed(11, 11_830_000_000)), None);
    }

    /// Ten seconds have passed by the boot clock.
    #[test]
    fn r38_table_of_battery_clock_readings() {
        use RtcComparison::{Paused, RunsAlike, WasSet};
        const YEAR: i64 = 365 * 86_400;
        let paused = |seconds| Paused(Duration::from_secs(seconds));
        // The RTC's lead over `CLOCK_REALTIME` before and after, the step of that clock, the expected result,
        // and the scenario.
        for (before, after, set, found, what) in [
            (0, 0, 0, RunsAlike, "nothing happens"),
            (-1, -1, 0, RunsAlike, "a second less, because it lacks the fraction"),
            (0, 2, 0, RunsAlike, "a pause that whole seconds cannot tell from chance"),
            (0, 3, 0, paused(3), "a short pause"),
            (-1, 3600, 0, paused(3601), "an hour's pause, to the second"),
            (-7, 53, 0, paused(60), "a pause of a machine whose battery clock is slow"),
            (3600, 3660, 0, paused(60), "a pause of one whose battery clock shows the local time"),
            (0, 60, 5, paused(65), "a pause, and the time is being set right"),
            (-7, 0, 0, WasSet, "the kernel sets a slow one every eleven minutes"),
            (-7200, 0, 0, WasSet, "hwclock --systohc, and it was hours behind"),
            (-20 * YEAR, 0, 0, WasSet, "hwclock --systohc after a flat battery"),
            (3600 - 9, 3600, 0, WasSet, "the same with the local time"),
            (0, 0, 90, WasSet, "timedatectl set-time sets both"),
            (40, 0, 0, WasSet, "a fast one is set back"),
            (0, -90, 90, RunsAlike, "the time is set, and the hardware clock is not"),
        ] {
            let wall = 100 * YEAR;
            let reading = |boot: i64, wall: i64, ahead: i64| Reading {
                boot: boot.cast_unsigned() * SECOND,
                raw: boot.cast_unsigned() * SECOND,
                wall: wall.cast_unsigned() * SECOND,
                rtc: Some((wall + ahead).cast_unsigned()),
            };
            let (base, now) = (reading(0, wall, before), reading(10, wall + 10 + set, after));
            assert_eq!(compare_battery_clock(&base, &now), found, "{what}");
        }
    }

    #[test]
    fn the_real_clocks_agree() {
        let mut watch = ClockWatch::new();
        assert_eq!(watch.check(), None);
        assert!(now() > Timestamp(0) && boot_id().is_ok());
    }
}
