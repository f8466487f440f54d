//! The feature level of each stored field of a configuration.
//!
//! Every struct is listed with all its fields, so a new field does not compile until it has a level here. Most of these
//! structs cannot gain one: their new keys, with their levels, are in [`added_keys`].

use std::time::Duration;

use super::{rules::PlacementRules, *};
use crate::{
    internal::added_keys,
    registry::Level,
    timing::{DETECT_STEPS_MS, Timing},
    types::SYSTEMD,
};

/// Defines `level` for structs: the fields that are as old as their struct, then each other one with its level.
macro_rules! levels {
    ($($of:ident { $($original:ident)*; $($field:ident => $level:expr,)* })*) => {$(
        impl $of {
            pub(crate) fn level(&self) -> Level {
                let Self { $($original: _,)* $($field,)* } = self;
                Level::BASE$(.max($level))*
            }
        }
    )*};
}

/// Lists the structs whose owner's level covers all their fields. One that gains a field moves to `levels!`.
macro_rules! covered_by_owner {
    ($($of:ident { $($field:ident)* })*) => {$(
        const _: fn(&$of) = |$of { $($field: _,)* }| ();
    )*};
}

levels! {
    ClusterConfig {
        pools;
        types => added_keys::level(types),
        settings => settings.level(),
        servers => highest(servers.values(), ServerConfig::level),
        groups => highest(groups.values(), GroupConfig::level),
        resources => highest(resources.values(), ResourceDefinition::level),
        monitors => highest(monitors.values(), MonitorConfig::level),
    }
    ClusterSettings {
        name comment timing startup_wait networks heartbeats port heartbeat_port votes on_hang;
        least_detect => highest(*least_detect, |least| {
            if DETECT_STEPS_MS.map(Duration::from_millis).contains(&least) { Level::ADAPTIVE_DETECT } else { Level::ISOLATION }
        }),
        probe_interval => when(probe_interval.is_some(), Level::MAINTENANCE),
        fences => highest(fences.values(), FenceConfig::level),
        notify => notify.level(),
        telemetry => telemetry.level(),
    }
    Telemetry {
        ;
        metrics => when(metrics.is_some(), Level::INCIDENTS),
        traces => highest(traces, |traces| if traces.uses_tls() { Level::VERDICTS } else { Level::INCIDENTS }),
    }
    FenceConfig {
        comment ports timeout retries delay;
        kind => kind.level(),
    }
    ServerConfig {
        number comment addresses role domain fencing;
        attributes => when(!attributes.is_empty(), Level::MAINTENANCE),
    }
    GroupConfig {
        comment servers startup failover failback exclusive placement pools load enabled start stop;
        resources => highest(resources.values(), ResourceConfig::level),
        // Older members accept a dot only in the name of a standalone resource.
        instance => when(instance.is_none() && resources.keys().any(|name| name.as_str().contains('.')), Level::POLICIES),
        rules => when(!rules.is_empty(), Level::MAINTENANCE).max(when(!rules.healthy.is_empty(), Level::RECIPES)),
        on_quorum_loss => when(*on_quorum_loss == QuorumLoss::Isolate, Level::ISOLATION),
        failover_delay => when(failover_delay.is_some(), Level::ISOLATION),
    }
    ResourceDefinition {
        type_name attributes cardinality placement hosting_members server_pools load auto_start enabled failover
        failback start stop;
        // Older members support a promoted role and a systemd unit only in a group.
        resource => resource.level()
            .max(when(resource.kind.promotes().is_some(), Level::ACCESS))
            .max(when(resource.kind.type_name() == SYSTEMD, Level::RECIPES)),
        rules => when(!rules.is_empty(), Level::MAINTENANCE),
    }
    ResourceConfig {
        comment depends_on on_start_failure on_stop_failure uptime_threshold failure_threshold failure_interval
        type_name attributes;
        kind => kind.level(),
        on_stray => when(on_stray.is_some(), Level::MAINTENANCE),
    }
    ExecConfig {
        start stop wait user directory environment start_timeout stop_timeout watch check read_only;
        only_configures => when(*only_configures, Level::PATIENCE),
        limits => when(!limits.is_none(), Level::SET_ASIDE),
        recover => when(recover.is_some(), Level::SET_ASIDE),
        environment_file => when(environment_file.is_some(), Level::ACCESS),
    }
    MirrorDiskConfig {
        data metadata size per_server device mount filesystem mount_options check network port initial automatic
        on_disk_failure peer_timeout resync_floor resync_ceiling compression backend export_port start_timeout
        stop_timeout;
        mount_users => when(*mount_users != MountUsers::default(), Level::PATIENCE),
        verify_every => when(verify_every.is_some(), Level::INTEGRITY),
        disk_timeout => when(*disk_timeout != mirror::DISK_TIMEOUT, Level::INTEGRITY),
        sector_size => when(*sector_size != mirror::SECTOR_SIZE, Level::RECIPES),
        snapshots => when(!snapshots.is_default(), Level::REPLICAS),
        acknowledge => when(!acknowledge.is_default(), Level::WRITE_CACHE),
    }
    MonitorConfig {
        comment interval timeout retries start_delay timing target nice servers recovery;
        kind => kind.level(),
    }
}

covered_by_owner! {
    Timing {
        detect beat path_late path_lost election_min election_max lease guard_budget clock_margin watchdog automatic
    }
    Network { subnet prefix uses }
    Votes { tie_break files disk_timeout }
    PoolConfig { comment min max importance servers }
    TypeConfig { comment base attributes }
    AttributeConfig { kind default required range comment }
    PlacementRules { require prefer healthy }
    StartDependency { on kind }
    StopDependency { on intermediate global shutdown }
    StartFailurePolicy { retries failovers last }
    StopFailurePolicy { retries last }
    RecoveryConfig { target restarts failovers last }
    CheckConfig { command interval timeout }
    ProgramLimits { open_files memory cpu_percent }
    FloatingIpConfig { address prefix device per_server extras }
    AddressExtras { home network devices }
    MirrorAreas { data metadata }
    SnapshotConfig { directory limit command before_resync }
    TypedConfig { name values per_server }
    MetricsConfig { port network }
    TracesConfig { url }
    NotifyFilter { level kinds }
    MailNotice { server port tls ca from to user password_file wanted }
    WebhookNotice { url url_file ca wanted }
    ProgramNotice { run recipients user wanted }
    PingNotice { endpoint interval }
    HttpReceiver { format endpoint template routing_key_file wanted }
    HttpEndpoint { url url_file ca proxy headers_file }
}

fn when(is_used: bool, level: Level) -> Level {
    if is_used { level } else { Level::BASE }
}

fn highest<T>(parts: impl IntoIterator<Item = T>, level: impl Fn(T) -> Level) -> Level {
    parts.into_iter().map(level).fold(Level::BASE, Level::max)
}
