//! The configuration of a simulated cluster. It has the defaults of a configuration file, unless an option or the
//! profile needs another value.

use std::{collections::BTreeMap, time::Duration};

use tasuki_core::{
    config::{
        ClusterConfig, ClusterSettings, ExecConfig, FenceConfig, FenceKind, FinalAction, GroupConfig,
        QuorumLoss, ResourceConfig, ResourceKind, Role, ServerConfig, StartFailurePolicy, StopFailurePolicy,
        TieBreak,
    },
    ids::{GroupName, ResourceName, ServerName},
    membership::adaptive_detect,
    timing::Timing,
};

use super::{
    fake, out_of_band,
    profile::Profile,
    run::Options,
    scripts::{detect, isolation, leftovers, times},
};

/// The cluster of one run.
pub(super) fn of(options: &Options, servers: usize, profile: Profile) -> ClusterConfig {
    let mut config = with_defaults(servers, &options.tie_break);
    // The other scripts cut only networks, and rely on that to silence a server.
    if matches!(profile, Profile::Mixed | Profile::Members) {
        out_of_band::add(&mut config, options.seed);
    }
    config.settings.timing = match profile {
        Profile::Retimed => detect::timing(times::DETECTS[0], Duration::ZERO),
        Profile::DetectChanges => detect::timing(detect::LONG, Duration::ZERO),
        Profile::Watchdogs => detect::timing(detect::USUAL, detect::WATCHDOG),
        _ if options.automatic || matches!(profile, Profile::QuorumChecks | Profile::RideThrough) => {
            adaptive_detect::timing(adaptive_detect::LEAST, &config.settings)
        }
        _ if options.fixed || profile.needs_fixed_detect() => detect::timing(detect::USUAL, Duration::ZERO),
        _ => config.settings.timing,
    };
    // Their scripts boot one of two servers alone, which does nothing before this wait is over.
    if matches!(profile, Profile::Restored | Profile::Fences) {
        config.settings.startup_wait = Duration::from_secs(2);
    }
    if matches!(profile, Profile::Leftovers | Profile::Agents) {
        leftovers::add_agents(&mut config);
    }
    if options.delays || matches!(profile, Profile::RideThrough | Profile::Isolation) {
        isolation::configure(&mut config);
    }
    if profile == Profile::Isolation {
        isolation::add_stack(&mut config);
    }
    if stops(options, profile) {
        config.groups.values_mut().for_each(|group| group.on_quorum_loss = QuorumLoss::Stop);
    }
    config
}

/// Whether guards kill everything at lease expiry. The profiles of isolation never do.
pub(super) fn stops(options: &Options, profile: Profile) -> bool {
    !options.delays
        && !matches!(profile, Profile::RideThrough | Profile::Isolation)
        && (options.stops || profile.needs_stop())
}

/// Two groups: `web` prefers the first server, and `data` the last.
fn with_defaults(servers: usize, tie_break: &TieBreak) -> ClusterConfig {
    let mut config = fake::config(servers, Duration::from_secs(1));
    let ClusterSettings { networks, heartbeats, .. } = config.settings;
    let defaults = ClusterSettings::new("sim");
    let timing = Timing { automatic: true, ..defaults.timing.clone() };
    config.settings = ClusterSettings { networks, heartbeats, timing, ..defaults };
    let mut names: Vec<ServerName> = (0..servers).map(fake::name).collect();
    config.groups = BTreeMap::from([group("web", names.clone())]);
    names.reverse();
    config.groups.extend([group("data", names)]);
    config.settings.votes.tie_break = tie_break.clone();
    match tie_break {
        TieBreak::None | TieBreak::UnsafePing { .. } => {}
        TieBreak::VotingFiles => config.settings.votes.files = vec!["/votes/1".into()],
        TieBreak::Witness { witness } => {
            config.servers.insert(witness.clone(), witness_config());
        }
        TieBreak::Fence => {
            for (name, server) in &mut config.servers {
                let device = format!("power-of-{name}");
                config.settings.fences.insert(device.as_str().into(), fencing_device());
                server.fencing = vec![vec![device.as_str().into()]];
            }
        }
    }
    config
}

/// A group of one program.
pub(super) fn group(name: &str, servers: Vec<ServerName>) -> (GroupName, GroupConfig) {
    let name = GroupName::from(name);
    let resources = BTreeMap::from([program(&name, "service")]);
    (name, GroupConfig { servers, resources, on_quorum_loss: QuorumLoss::Isolate, ..GroupConfig::default() })
}

/// A supervised program, `GROUP-KIND`: resource names are unique in a cluster.
pub(super) fn program(group: &GroupName, kind: &str) -> (ResourceName, ResourceConfig) {
    let exec = ExecConfig { wait: false, ..ExecConfig::of(vec![kind.into()]) };
    let config = ResourceConfig {
        on_start_failure: StartFailurePolicy { retries: 2, failovers: 1, last: FinalAction::None },
        on_stop_failure: StopFailurePolicy { retries: 0, last: FinalAction::Stop },
        ..ResourceConfig::of(ResourceKind::Exec(exec))
    };
    (ResourceName::new(format!("{group}-{kind}")), config)
}

/// The witness that stores the tie-break record. It is not a simulated machine.
fn witness_config() -> ServerConfig {
    ServerConfig {
        attributes: Default::default(),
        number: 100,
        comment: String::new(),
        addresses: BTreeMap::from([("public".into(), [127, 9, 2, 100].into())]),
        role: Role::Register { port: 4 },
        domain: None,
        fencing: Vec::new(),
    }
}

fn fencing_device() -> FenceConfig {
    FenceConfig {
        comment: String::new(),
        kind: FenceKind::Script { program: "/bin/true".into() },
        ports: BTreeMap::new(),
        timeout: Duration::from_secs(60),
        retries: 1,
        delay: Duration::from_secs(2),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    /// The default of a key, as the configuration reference states it. That page is generated from the parser, which
    /// this crate may not depend on.
    fn documented(section: &str, key: &str) -> String {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/configuration.md");
        let page = std::fs::read_to_string(path).unwrap();
        let section = page.split("\n## ").find(|text| text.starts_with(section)).expect(section);
        let row = section.lines().find(|row| row.starts_with(&format!("| `{key}`"))).expect(key);
        let default = row.split(" | ").nth(2).and_then(|cell| cell.split(';').next()).unwrap();
        let default = default.replace(['`', '|'], "").trim().to_owned();
        let minutes = default.strip_suffix('m').and_then(|minutes| minutes.parse::<u64>().ok());
        minutes.map_or(default, |minutes| format!("{}s", minutes * 60))
    }

    #[test]
    fn a_run_without_options_has_the_defaults_of_a_configuration_file() {
        let options = Options { tie_break: TieBreak::Fence, ..Options::default() };
        let config = of(&options, 2, Profile::Mixed);
        let check = |section: &str, values: &[(&str, &dyn std::fmt::Debug)]| {
            for (key, value) in values {
                assert_eq!(format!("{value:?}").to_lowercase(), documented(section, key), "{section} {key}");
            }
        };
        let settings = &config.settings;
        assert!(settings.timing.automatic && documented("`[cluster]`", "detect") == "auto");
        assert_eq!((settings.least_detect, settings.probe_interval), (None, None));
        check("`[cluster]`", &[("startup_wait", &settings.startup_wait), ("on_hang", &settings.on_hang)]);
        check("`[votes]`", &[("disk_timeout", &settings.votes.disk_timeout)]);
        for FenceConfig { timeout, retries, delay, .. } in settings.fences.values() {
            check("`[[fence]]`", &[("timeout", timeout), ("retries", retries), ("delay", delay)]);
        }
        for group in config.groups.values() {
            check(
                "`[[group]]`",
                &[
                    ("on_quorum_loss", &group.on_quorum_loss),
                    ("failover_delay", &group.failover_delay),
                    ("failover", &group.failover),
                    ("failback", &group.failback),
                    ("exclusive", &group.exclusive),
                    ("placement", &group.placement),
                    ("load", &group.load),
                ],
            );
        }
        for resource in config.all_resources() {
            let (start, stop) = (resource.on_start_failure, resource.on_stop_failure);
            check(
                "Failure handling",
                &[
                    ("on_start_failure.retries", &start.retries),
                    ("on_start_failure.failovers", &start.failovers),
                    ("on_start_failure.final", &start.last),
                    ("on_stop_failure.retries", &stop.retries),
                    ("on_stop_failure.final", &stop.last),
                    ("uptime_threshold", &resource.uptime_threshold),
                    ("failure_threshold", &resource.failure_threshold),
                ],
            );
            let ResourceKind::Exec(ExecConfig { start_timeout, stop_timeout, watch, .. }) = &resource.kind
            else {
                unreachable!()
            };
            check(
                "A program",
                &[("start_timeout", start_timeout), ("stop_timeout", stop_timeout), ("watch", watch)],
            );
        }
    }
}
