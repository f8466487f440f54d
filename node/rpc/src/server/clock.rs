//! `tasuki.v1.Clock`: clock offsets between servers.

use tasuki_app::clocks::{LocalClockReading, ServerClock};

calls! {
    /// Each server's clock offset from the first server that answers.
    fn cluster_clocks() -> Vec<ServerClock> = ListClocksRequest, |app, by| app.cluster_clocks(&by).await;
    /// The answering server's clock.
    fn clock_here() -> LocalClockReading = ClockHereRequest, |app, by| app.clock_here(&by);
}

messages! {
    ServerClock = ServerClock { server, reference, ahead_us, error_us, kept_by, problem, follows, right_in_s }
    LocalClockReading = ClockHereResponse { now_us, kept_by, follows, right_in_s }
}
wrapped! { Vec<ServerClock> = ListClocksResponse { clocks } }
