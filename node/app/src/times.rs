//! Lists the cluster's timeouts with their meanings: those derived from `detect`, and three under their
//! Oracle Clusterware names.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tasuki_core::{config::ClusterSettings, timing::Timing};

use super::{App, AppError, Caller, Role};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterTimes {
    /// In order of derivation.
    pub times: Vec<NamedTime>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamedTime {
    /// The name in the configuration, or in Oracle Clusterware.
    pub name: String,
    /// Milliseconds.
    pub ms: u64,
    /// The value derived from `detect`, if the configured one differs.
    pub derived_ms: Option<u64>,
    pub meaning: String,
}

/// Every timeout of these settings.
#[must_use]
pub fn times(settings: &ClusterSettings) -> ClusterTimes {
    let ms = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    let timing = &settings.timing;
    let plain = if timing.automatic { timing.clone() } else { Timing::from_detect(timing.detect) };
    let row = |name: &str, time: Duration, derived: Option<Duration>, meaning: &str| NamedTime {
        name: name.to_owned(),
        ms: ms(time),
        derived_ms: derived.filter(|derived| *derived != time).map(ms),
        meaning: meaning.to_owned(),
    };
    let detect = match timing.automatic {
        true => "approximate failure detection time; tuned automatically",
        false => "approximate failure detection time",
    };
    let mut times = vec![row("detect", timing.detect, None, detect)];
    times.extend(
        [
            ("beat", timing.beat, plain.beat, "interval of heartbeats and lease requests"),
            ("path_late", timing.path_late, plain.path_late, "silence until a path is in Caution"),
            ("path_lost", timing.path_lost, plain.path_lost, "silence until a path is in Error"),
            ("election_min", timing.election_min, plain.election_min, "minimum election timeout"),
            ("election_max", timing.election_max, plain.election_max, "maximum election timeout"),
            ("lease", timing.lease, plain.lease, "how long a server runs groups without a renewal"),
            ("guard_budget", timing.guard_budget, plain.guard_budget, "the guard's time to stop everything"),
            ("clock_margin", timing.clock_margin, plain.clock_margin, "allowance for clock drift"),
            ("watchdog", timing.watchdog, plain.watchdog, "watchdog timeout; 0 without a watchdog"),
        ]
        .map(|(name, time, derived, meaning)| row(name, time, Some(derived), meaning)),
    );
    times.push(row(
        "takeover wait",
        timing.takeover_wait(),
        None,
        "from the last lease grant until declared dead",
    ));
    times.extend(settings.named_times().map(|(name, time)| {
        let meaning = match name {
            "misscount" => "silence until a server is evicted: the lease",
            "disktimeout" => "time until an unresponsive voting file counts as lost: `disk_timeout`",
            "reboottime" => "time for an evicted server to stop: the guard budget and a slow watchdog",
            _ => "",
        };
        row(name, time, None, meaning)
    }));
    ClusterTimes { times }
}

impl App {
    /// Every timeout of the cluster, as applied on this server.
    ///
    /// # Errors
    /// Not allowed, or the registry is empty.
    pub fn cluster_times(&self, by: &Caller) -> Result<ClusterTimes, AppError> {
        by.must_be(Role::Viewer)?;
        let state = self.applied();
        let settings = state.settings.as_ref().zip(state.timing());
        let none = || AppError::NoQuorum("this server has not read the registry yet".into());
        let present = settings.map(|(settings, timing)| ClusterSettings { timing, ..settings.value.clone() });
        present.map(|settings| times(&settings)).ok_or_else(none)
    }
}
