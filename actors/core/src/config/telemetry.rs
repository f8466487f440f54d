//! The settings of `[metrics]` and `[traces]`.

use serde::{Deserialize, Serialize};

use crate::ids::NetworkName;

/// The default port of `/metrics`.
pub const METRICS_PORT: u16 = 29005;

/// Metrics and traces, which are off by default. Needs feature level 15.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Telemetry {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub metrics: Option<MetricsConfig>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub traces: Option<TracesConfig>,
}

impl Telemetry {
    #[must_use]
    pub fn is_off(&self) -> bool {
        self.metrics.is_none() && self.traces.is_none()
    }
}

/// Where each server answers Prometheus.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MetricsConfig {
    pub port: u16,
    /// `None` means all of the server's networks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub network: Option<NetworkName>,
}

/// The OpenTelemetry collector that gets a trace of each failover.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TracesConfig {
    /// An `http://` or `https://` URL without credentials.
    pub url: String,
}

impl TracesConfig {
    /// Needs feature level 21.
    #[must_use]
    pub fn uses_tls(&self) -> bool {
        self.url.starts_with("https://")
    }
}
