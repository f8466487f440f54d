//! A reading of another server's clock.

/// A clock, as its own server reads it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocalClockReading {
    /// Microseconds since 1970.
    pub now_us: u64,
    /// The time service; empty if there is none.
    pub kept_by: String,
    /// The server towards whose clock this one is slewed; empty if none.
    pub follows: String,
    /// Seconds until the slew completes.
    pub right_in_s: u64,
}

/// A clock, as measured by another server.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClockSample {
    /// The offset from the measuring server's clock.
    pub ahead_us: i64,
    /// The error bound: half the round-trip time.
    pub error_us: u64,
    /// The time service; empty if there is none.
    pub kept_by: String,
    /// The server towards whose clock this one is slewed; empty if none.
    pub follows: String,
    /// Seconds until the slew completes.
    pub right_in_s: u64,
}

impl ClockSample {
    /// Estimates the offset from a reply and the times of request and reply.
    #[must_use]
    pub fn of(there: LocalClockReading, asked: u64, received: u64) -> Self {
        let round_trip = received.saturating_sub(asked);
        let ahead = i128::from(there.now_us) - i128::from(asked) - i128::from(round_trip / 2);
        let ahead_us = i64::try_from(ahead).unwrap_or(if ahead < 0 { i64::MIN } else { i64::MAX });
        let LocalClockReading { kept_by, follows, right_in_s, .. } = there;
        Self { ahead_us, error_us: round_trip.div_ceil(2), kept_by, follows, right_in_s }
    }
}
