//! Watchdog fencing: waits until the target's own watchdog must have reset it. The core decides when
//! (`membership::reset`); this module queries the lease actor and sleeps.

use std::time::Duration;

use tasuki_core::{
    ids::ServerName,
    membership::reset::{WatchdogFenceError, reset_by},
    time::Timestamp,
};

use super::lease_actor::LeaseMsg;
use crate::{context::Context, supervise::Slot};

/// Polling interval while the lease actor has not yet seen the fencing request.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// The lease actor answers at once unless it is restarting.
const REPLY_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns once nothing can still run on `target`. Call it while the registry withholds the target's lease.
///
/// # Errors
/// When a reset cannot be guaranteed.
pub(super) async fn wait_for_reset(
    context: &Context,
    lease: &Slot<LeaseMsg>,
    target: &ServerName,
) -> Result<(), String> {
    let now = || context.ports.clock.now();
    // The lease actor follows the registry, too, and may be a moment behind.
    let deadline = now() + context.timing().detect;
    loop {
        match reset_by(&context.state(), target, withheld_until(lease, target).await) {
            Ok(by) if by <= now() => return Ok(()),
            // Check again afterwards: the lease must have been withheld throughout.
            Ok(by) => tokio::time::sleep(by.since(now())).await,
            Err(WatchdogFenceError::StillGranted(_)) if now() < deadline => {
                tokio::time::sleep(POLL_INTERVAL).await
            }
            Err(error) => return Err(error.to_string()),
        }
    }
}

/// Checks that the target's guard has reported an armed watchdog.
///
/// # Errors
/// When it has not.
pub(super) fn check_watchdog_armed(context: &Context, target: &ServerName) -> Result<(), String> {
    reset_by(&context.state(), target, Some(Timestamp(0))).map(drop).map_err(|error| error.to_string())
}

async fn withheld_until(lease: &Slot<LeaseMsg>, target: &ServerName) -> Option<Timestamp> {
    let lease = lease.get()?;
    let ask = |answer| LeaseMsg::Withheld(target.clone(), answer);
    match lease.call(ask, Some(REPLY_TIMEOUT)).await {
        Ok(ractor::rpc::CallResult::Success(until)) => until,
        _ => None,
    }
}
