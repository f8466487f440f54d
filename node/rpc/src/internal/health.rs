//! Makes `grpc.health.v1` say whether this server has a quorum, so that a load balancer leaves a server that is cut off.
//!
//! The server's lease is the sign of a quorum, because only a quorum renews it. The overall status, which has the empty
//! name, says only that the node is alive.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use tonic_health::{ServingStatus, server::HealthReporter};

use crate::server::service_names;

/// The services in which no call needs a quorum.
const LOCAL_SERVICES: [&str; 11] = [
    "tasuki.v1.Clock",
    "tasuki.v1.Decision",
    "tasuki.v1.Event",
    "tasuki.v1.Incident",
    "tasuki.v1.Log",
    "tasuki.v1.MirrorIo",
    "tasuki.v1.MirrorSnapshots",
    "tasuki.v1.Profile",
    "tasuki.v1.Stack",
    "tasuki.v1.Verdict",
    "tasuki.v1.Wording",
];

/// How long the services still count as serving without a lease. A call waits this long for a leader, so an election
/// that is shorter fails no call.
const GRACE_PERIOD: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The health of the services that need a quorum.
#[derive(Debug)]
pub struct QuorumHealth {
    reporter: HealthReporter,
    services: Vec<&'static str>,
}

impl QuorumHealth {
    /// Marks those services as not serving, because a node starts without a lease.
    pub async fn new(reporter: HealthReporter) -> Self {
        let mut services = service_names();
        services.retain(|service| !LOCAL_SERVICES.contains(service));
        let health = Self { reporter, services };
        health.report(ServingStatus::NotServing).await;
        health
    }

    /// Follows the lease for ever. Only a change is reported, because each report is sent to every watcher.
    pub async fn follow(self, holds_lease: impl Fn() -> bool) {
        loop {
            while !holds_lease() {
                sleep(POLL_INTERVAL).await;
            }
            self.report(ServingStatus::Serving).await;
            let mut last_held = Instant::now();
            while last_held.elapsed() < GRACE_PERIOD {
                sleep(POLL_INTERVAL).await;
                if holds_lease() {
                    last_held = Instant::now();
                }
            }
            self.report(ServingStatus::NotServing).await;
        }
    }

    async fn report(&self, status: ServingStatus) {
        for service in &self.services {
            self.reporter.set_service_status(service, status).await;
        }
    }
}
