//! The port that runs probes for monitors, checks and the ping tie-break.

use std::net::IpAddr;

use async_trait::async_trait;
use tasuki_core::monitor::{ProbeError, ProbeOutput, ProbeRequest};
use tokio::sync::watch;

/// Runs probes, which change nothing.
#[async_trait]
pub trait Prober: Send + Sync + 'static {
    /// Runs one probe and enforces its timeout. Dropping the future cancels it.
    async fn look(&self, order: &ProbeRequest) -> Result<ProbeOutput, ProbeError>;
    /// The target's health as notified by the operating system, so that a change can trigger a probe at once.
    /// `None` if there are no such notifications.
    fn told(&self, _order: &ProbeRequest) -> Option<watch::Receiver<bool>> {
        None
    }
    /// Whether the interface that has this address, or one in its subnet, has a carrier. `true` if that is unknown.
    #[doc(hidden)]
    fn has_link(&self, _address: IpAddr, _prefix: u8) -> bool {
        true
    }
}
