//! Waits with a timeout, measured in the cluster's own time.

use std::{future::Future, time::Duration};

/// Longer than any wait of a passing test.
const LIMIT: Duration = Duration::from_secs(30);
/// The polling interval.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Awaits a future. Panics after 30 s.
pub async fn in_time<T>(what: &str, happens: impl Future<Output = T>) -> T {
    match tokio::time::timeout(LIMIT, happens).await {
        Ok(happened) => happened,
        Err(_) => panic!("not in time: {what}"),
    }
}

/// Polls a condition. Panics after 30 s.
pub async fn until(what: &str, mut holds: impl FnMut() -> bool) {
    let waiting = async {
        while !holds() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    in_time(what, waiting).await;
}
