//! Every kind of event: `kind(fields) = "stored sentence" => "English";`. The English is left out where it is the same.
//!
//! The registry stores the kind, its fields and the stored sentence, so these never change. A new kind needs a feature
//! level, unless only alerts use it. The English may change at any time, with its translation in
//! `node/web/src/language/ja/`.

use super::{
    Event, Field, IntoField, Placement,
    template::{literal_length, match_named, placeholders},
};

/// The only fields that may have text from outside. Secrets are masked in these.
pub(super) const OUTSIDE_TEXT: [&str; 4] = ["alert", "detail", "text", "value"];

pub(super) struct Kind {
    pub name: &'static str,
    pub fields: &'static [&'static str],
    pub stored: &'static str,
    pub english: &'static str,
}

/// Defines a table of kinds, and a constructor for each.
macro_rules! kinds {
    ($table:ident: $($(#[$meta:meta])* $name:ident($($field:ident),*) = $stored:literal $(=> $english:literal)?;)*) => {
        pub(super) const $table: &[Kind] = &[$(Kind {
            name: stringify!($name),
            fields: &[$(stringify!($field)),*],
            stored: $stored,
            english: [$($english,)? $stored][0],
        }),*];

        $($(#[$meta])* pub(crate) fn $name($($field: impl IntoField),*) -> Event {
            Event::new(stringify!($name), [$((stringify!($field), $field.into_field())),*])
        })*
    };
}

pub(super) fn all() -> impl Iterator<Item = &'static Kind> {
    [TEXT, CHANGES, REASONS, STEPS, ACTIONS, ALERTS, SERVER_ALERTS].into_iter().flatten()
}

/// The kinds of the event in a field with this name.
pub(super) fn nested_in(field: &str) -> Option<&'static [Kind]> {
    match field {
        "change" => Some(CHANGES),
        "reason" => Some(REASONS),
        "step" => Some(STEPS),
        "action" => Some(ACTIONS),
        "alert" => Some(SERVER_ALERTS),
        _ => None,
    }
}

/// Whether a field has no spaces.
fn is_word(field: &str) -> bool {
    const PHRASES: &[&str] = &[
        "by",
        "detail",
        "devices",
        "fault",
        "groups",
        "mode",
        "network",
        "others",
        "owner",
        "pools",
        "ports",
        "record",
        "resources",
        "servers",
        "state",
        "text",
        "unmet",
        "user",
        "value",
        "version",
    ];
    !PHRASES.contains(&field) && nested_in(field).is_none()
}

/// The most specific kind whose stored sentence matches, or else a text. Nested events stay sentences until they are
/// rendered.
pub(super) fn parse(kinds: impl IntoIterator<Item = &'static Kind>, sentence: &str) -> Event {
    let matches =
        kinds.into_iter().filter_map(|kind| Some((kind, match_named(sentence, kind.stored, is_word)?)));
    let fitting = matches.filter(|(kind, values)| {
        // Outside text follows a colon and ends the sentence, so no other field reaches into it.
        let inner = &values[..values.len() - usize::from(kind.stored.ends_with('}'))];
        kind.fields.len() == values.len() && !inner.iter().any(|value| value.contains(": "))
    });
    fitting.max_by_key(|(kind, _)| literal_length(kind.stored)).map_or_else(
        || text(sentence),
        |(kind, values)| {
            let values = values.into_iter().map(|value| Field::Text(value.to_owned()));
            Event::new(kind.name, placeholders(kind.stored).zip(values))
        },
    )
}

kinds! { TEXT:
    text(text) = "{text}";
}

kinds! { CHANGES:
    // The cluster
    cluster_initialised(name) = "initialise cluster {name}";
    configuration_set() = "set configuration";
    desired_state_restored(revision) = "restore what was wanted at revision {revision}"
        => "restore the desired state of revision {revision}";
    cluster_mode_set(mode) = "cluster is {mode}";
    level_raised(level) = "the registry is at level {level}" => "the feature level was raised to {level}";
    detect_lowered(detect) = "`detect` is {detect} ms now: everybody renews its lease in time"
        => "`detect` set to {detect} ms: all lease renewals are on time";
    detect_raised(detect, server, delay) = "`detect` is {detect} ms now: {server} was {delay} ms late with its lease"
        => "`detect` set to {detect} ms: {server} renewed its lease {delay} ms late";
    lease_bounds_expired() = "leases granted under earlier timeouts have expired";
    pools_emptied() = "all servers are in pool Free";
    pools_filled(pools) = "server pools have {pools}" => "server pools: {pools}";

    // Servers
    token_issued(id) = "issue join token {id}";
    server_joined(server) = "join {server}";
    server_removed(server) = "remove server {server}";
    server_started(server, incarnation) = "server {server} started as incarnation {incarnation}"
        => "server {server} started";
    server_announced(server, version, level) = "server {server} runs version {version}, which reads level {level}"
        => "server {server} runs version {version} (feature level {level})";
    server_lost(server, incarnation) = "server {server} (incarnation {incarnation}) is gone"
        => "server {server} was lost";
    server_awaited(server) = "server {server} is lost, and its groups wait for it";
    server_returned(server) = "server {server} is back";
    server_leaving(server) = "server {server} leaves" => "server {server} is shutting down";
    server_stopped(server, incarnation) = "server {server} (incarnation {incarnation}) has stopped"
        => "server {server} has stopped";
    locks_revoked(server) = "server {server} loses its locks";
    groups_revoked(server, groups) = "server {server} loses {groups}" => "server {server} no longer owns {groups}";
    pause_announced(server, until) = "server {server} may pause until {until}";
    pause_ended(server) = "the pause of server {server} has ended";
    rode_through(server, duration) = "server {server} rode through {duration} ms without a lease";
    gap_reported(server, since, until) = "server {server} had no lease from {since} to {until}";
    standby(server) = "server {server} is on standby";
    standby_until(server, until) = "server {server} is on standby until {until}";
    forced_standby(server) = "server {server} is on standby, and all of its groups stop";
    forced_standby_until(server, until) = "server {server} is on standby until {until}, and all of its groups stop";
    standby_left(server) = "server {server} takes groups again" => "server {server} left standby";
    resources_probed(server) = "server {server} has probed its resources";
    drift_changed(server, count) = "server {server} has probed its resources; changed findings: {count}";
    leftovers_reported(server, detail) = "server {server} could not stop {detail}";
    leftovers_stopped(server) = "server {server} has stopped its leftover resources";

    // Fencing and the tie-break
    watchdog_armed(server, timeout) = "server {server} has armed a watchdog of {timeout} s";
    fence_requested(server, incarnation) = "server {server} (incarnation {incarnation}) should be fenced"
        => "server {server} has to be fenced";
    fence_device_confirmed(server) = "a fencing device confirmed for server {server}";
    fence_device_failed(server) = "a fencing device failed for server {server}";
    fence_delegated(to, server) = "server {to} tries the fencing devices of server {server}";
    fence_withdrawn(server) = "server {server} has returned, so its fencing is withdrawn";
    server_powered_on(server, device) = "server {server} is powered on again by {device}";
    power_on_failed(server) = "server {server} could not be powered on";
    fence_failed(server) = "server {server} could not be fenced";
    server_fenced(server, incarnation) = "server {server} (incarnation {incarnation}) is fenced"
        => "server {server} is fenced";
    server_unfenced(server) = "server {server} is fenced no more" => "server {server} is unfenced";
    tie_break_planned(record) = "the tie-break record shall say {record}"
        => "the tie-break record will be set to {record}";
    tie_break_written(record) = "the tie-break record says {record}" => "the tie-break record is set to {record}";

    // Requests about groups
    start_requested(group) = "start {group}";
    start_requested_on(group, server) = "start {group} on {server}";
    stop_requested(group) = "stop {group}";
    move_requested(group) = "move {group}";
    move_requested_to(group, server) = "move {group} to {server}";
    restart_requested(group) = "restart {group}";
    resource_restart_requested(resource, group) = "restart {resource} of {group}";
    restart_ended(group) = "the restart in {group} has ended";
    maintenance_begun(group) = "group {group} is in maintenance";
    maintenance_begun_until(group, until) = "group {group} is in maintenance until {until}";
    maintenance_ended(group) = "group {group} leaves maintenance";
    group_renamed(group, name) = "rename group {group} to {name}";
    failures_reset(group) = "reset failure counters of {group}";
    drill_advanced(group, step) = "drill of {group} {step}";

    // Groups and resources
    group_assigned(server, group, epoch) = "{server} owns {group}, epoch {epoch}";
    group_must_leave(group, epoch) = "{group} (epoch {epoch}) should be released"
        => "{group} has to leave its server";
    group_must_leave_server(group, epoch, server) = "{group} (epoch {epoch}) should be released"
        => "{group} has to leave {server}";
    group_released(server, group, epoch) = "{server} released {group}, epoch {epoch}";
    group_reported(group, state, server) = "{group} is {state} on {server}";
    exemption_ended(group) = "{group} needs a lease again";
    network_missing(group, server, detail) = "{group} lacks something on {server}: {detail}"
        => "{group} has no network on {server}: {detail}";
    network_present(group, server) = "{group} lacks nothing on {server}" => "{group} has its network on {server}";
    member_stop_requested(member) = "stop the non-critical member {member}";
    member_start_requested(member) = "start the non-critical member {member}";
    addresses_given_up(group, addresses) = "{group} has given up {addresses}";
    resource_retried(resource, server) = "{resource} retried on {server}";
    resource_stable(resource) = "{resource} is steady" => "{resource} is stable: its failure counters are reset";
    final_action_taken(resource, action) = "final action of {resource}: {action}";
    escalation_restarted(resource) = "{resource} is tried again from the first"
        => "recovery of {resource} restarts from the first escalation step";
    quorum_ending(server) = "the cluster has no quorum without {server}, which is shutting down: all groups stop first";
    quorum_restored() = "the quorum is back: the groups start again"
        => "the quorum is back: groups may start again";
    attribute_set(name, owner, value) = "an agent notes {name} of {owner}: {value}"
        => "attribute {name} of {owner} set to {value}";
    attribute_deleted(name, owner) = "an agent notes {name} of {owner} no more"
        => "attribute {name} of {owner} deleted";
    volume_changed(volume, step) = "volume {volume}: {step}";

    // Monitors
    monitor_reported(monitor, state, server) = "monitor {monitor} is {state} on {server}";
    monitor_inactive(monitor, server) = "monitor {monitor} is Unused on {server}"
        => "monitor {monitor} is Inactive on {server}";
    monitor_restarted_resource(monitor, resource, server) = "monitor {monitor} has {resource} restarted on {server}"
        => "monitor {monitor} triggered a restart of {resource} on {server}";
    monitor_suspended(monitor) = "monitor {monitor} is suspended";
    monitor_suspended_until(monitor, until) = "monitor {monitor} is suspended until {until}";
    monitor_resumed(monitor) = "monitor {monitor} looks again" => "monitor {monitor} is resumed";
    monitor_failure_simulated(monitor, server) = "monitor {monitor} does on {server} as if it had found something wrong"
        => "simulated failure of monitor {monitor} on {server}";

    // Keys, certificates and passwords
    key_registered(server) = "server {server} is known by its key" => "server {server} registered its key";
    key_changed(server) = "server {server} has changed its key";
    rotation_started(server) = "new keys for the cluster, made on {server}" => "key rotation started on {server}";
    new_keys_trusted(server) = "{server} trusts the new keys";
    new_keys_used(server) = "{server} uses the new keys";
    rotation_finishing() = "servers change over to the new keys";
    server_certified(server, until) = "the certificate of server {server} ends on {until}"
        => "the certificate of server {server} expires on {until}";
    certificate_issued(user, role, until) = "{user} has a certificate as {role} until {until}"
        => "certificate issued to {user} as {role}, valid until {until}";
    certificate_revoked(key) = "certificate {key} is good no more" => "certificate {key} was revoked";
    user_revoked(user) = "every certificate that {user} has is good no more"
        => "all certificates of {user} were revoked";
    unlisted_revoked() = "every certificate that is not listed is good no more"
        => "all unlisted certificates were revoked";
    password_set(user, role) = "{user} may log in to the web manager with a password, as {role}";
    password_removed(user) = "{user} has no password any more" => "the password of {user} was removed";

    // Alerts
    alert_reported(server, alert) = "alert of {server}: {alert}" => "alert from {server}: {alert}";
    alert_acknowledged() = "an alert was seen" => "an alert was acknowledged";
    alerts_acknowledged(count) = "{count} alerts were seen" => "{count} alerts were acknowledged";
    alerts_sent(id, channel) = "people were told of alerts up to {id} by {channel}"
        => "notifications up to alert {id} were sent by {channel}";
}

kinds! { STEPS:
    // Mirrored volumes
    volume_created(servers) = "formed; good copies: {servers}" => "created; up-to-date replicas: {servers}";
    volume_opened(server, epoch) = "opened on {server}, epoch {epoch}";
    volume_opened_without(server, epoch, others) = "opened on {server}, epoch {epoch}, without {others}";
    volume_closed(server, epoch) = "closed on {server}, epoch {epoch}";
    volume_grown(size) = "grown to {size} bytes";
    volume_removed() = "configured no more" => "removed from the configuration";
    replicas_outdated(server, others) = "{server} goes on without the copy on {others}"
        => "{server} marked it outdated on {others}";
    replica_synchronised(server) = "the copy on {server} is up to date" => "the replica on {server} is up to date";
    replica_forced(server) = "the copy on {server} is the good one by an operator's word"
        => "the replica on {server} was forced to be the up-to-date one";
    verified_equal(server) = "verified by {server}: no difference";
    verified_different(server) = "verified by {server}: the replicas differ";
    partly_verified_equal(server) = "partly verified by {server}: no difference";
    partly_verified_different(server) = "partly verified by {server}: the replicas differ";

    // Drills. Each follows "drill of GROUP".
    drill_begun(fault, server) = "begins with fault {fault} on {server}";
    fault_injected() = "injects its fault";
    processes_killed(resources) = "kills the processes of {resources}";
    drill_aborted() = "is aborted";
    drill_ended() = "ends";
    drill_ended_and_restored() = "ends and restores the fail counts";
}

kinds! { ACTIONS:
    action_none() = "None" => "none";
    action_stop() = "Stop" => "stop";
    action_reboot() = "StopAndReboot" => "stop and reboot";
    action_power_off() = "StopAndPowerOff" => "stop and power off";
    action_reset() = "Reset" => "reset";
}

kinds! { REASONS:
    // Operators
    operator_started(by) = "{by} started it";
    operator_stopped(by) = "{by} stopped it";
    operator_moved(by) = "{by} moved it";
    operator_restarted(by) = "{by} restarted it";
    still_wanted() = "it is wanted online and nobody runs it" => "its desired state is online";
    not_configured() = "the configuration no longer places it there";
    maintenance_over() = "the maintenance period ended";
    standby_over() = "its time on standby is over" => "the standby period ended";
    suspension_over() = "the time for which it was suspended is over" => "the suspension period ended";
    recovered_by_force(server, others) = "recovered on {server}, without {others}";

    // Servers
    cluster_starting() = "the group starts with the cluster";
    cluster_stopping() = "the cluster is shutting down";
    owner_started(server) = "it starts with its server {server}";
    owner_lost(server) = "its server {server} is gone" => "{server} was lost";
    owner_leaving(server) = "its server {server} is shutting down";
    owner_on_standby(server) = "its server {server} is on standby";
    home_returned(server) = "its home server {server} is back";
    lease_expired(silence) = "no lease request for {silence} ms";
    clean_shutdown() = "it said that it has stopped" => "clean shutdown";
    fenced_by(server, devices) = "{server} was fenced by {devices}";
    confirmed_off(server) = "an operator confirmed that {server} is off";
    pool_left(server) = "{server} is in none of its server pools any more"
        => "{server} is no longer in any of its server pools";
    pools_rebalanced(pools) = "server pools {pools} are filled by importance"
        => "server pools {pools} are rebalanced by importance";
    can_run_apart(server, group) = "{server} has joined, and it need not share a server with {group}"
        => "{server} joined, so it can run apart from {group}";

    // Resources
    start_failed(resource, server) = "resource {resource} did not start on {server}";
    resource_failed(resource, server) = "resource {resource} failed on {server}";
    failed_too_often(resource, server) = "resource {resource} failed too often on {server}";
    check_failed(monitor, server) = "monitor {monitor} found it failed on {server}"
        => "monitor {monitor} reported a failure on {server}";
    // Only addresses and networks report a missing prerequisite: their interface or its link.
    network_lost(resource, server) = "what {resource} needs of the outside is missing on {server}, and not elsewhere"
        => "{resource} has no network on {server}";
    // The rule may be a requirement or a preference.
    rule_unmet(group, unmet) = "{group} requires {unmet}" => "{group} expects {unmet}";
    attribute_unchanged() = "the value has not changed since its agent set it";

    // Dependencies
    dependency_stopped(group) = "{group}, which it depends on, is not up there"
        => "its dependency {group} is not running there";
    dependency_started(group) = "{group}, which it depends on, has started";
    needed_by(group) = "{group} needs it";
    instance_stopped(group) = "{group}, which it promotes, does not run there any more"
        => "the promoted instance {group} no longer runs there";
}

/// The English of reasons for what has happened to a group. `check --json` prints these, so they never change.
pub(super) const IN_THE_PAST: &[(Placement, &str, &str)] = &[
    (Placement::Arrived, "owner_lost", "failed over when {server} was lost"),
    (Placement::Arrived, "owner_leaving", "moved when {server} was shut down"),
    (Placement::Arrived, "home_returned", "failed back when {server} returned"),
    (Placement::Arrived, "still_wanted", "started because its desired state is online"),
    (Placement::Arrived, "network_lost", "moved when {resource} lost its network on {server}"),
    (Placement::Left, "owner_lost", "{server} was lost"),
    (Placement::Left, "owner_leaving", "{server} was shut down"),
    (Placement::Left, "cluster_stopping", "stopped for a shutdown"),
    (Placement::Left, "network_lost", "{resource} lost its network on {server}"),
];

/// Like [`IN_THE_PAST`], but `check --json` does not print these, so they may change. A group's reason is shown until it
/// moves again, so every reason that names a passing state needs a row.
pub(super) const IN_THE_PAST_FOR_PEOPLE: &[(Placement, &str, &str)] = &[
    (Placement::Arrived, "owner_on_standby", "moved when {server} was put on standby"),
    (Placement::Arrived, "cluster_stopping", "started again after a shutdown"),
    (Placement::Arrived, "not_configured", "moved when the configuration excluded its previous server"),
    (Placement::Arrived, "pool_left", "moved when {server} left its server pools"),
    (
        Placement::Arrived,
        "dependency_stopped",
        "started again after its dependency {group} had stopped or moved",
    ),
    (Placement::Arrived, "instance_stopped", "started again after the promoted instance {group} had stopped"),
    (Placement::Left, "owner_on_standby", "{server} was put on standby"),
    (Placement::Left, "pool_left", "{server} left its server pools"),
    (Placement::Left, "dependency_stopped", "its dependency {group} stopped or moved"),
    (Placement::Left, "instance_stopped", "the promoted instance {group} stopped"),
];

pub(super) fn in_the_past() -> impl Iterator<Item = &'static (Placement, &'static str, &'static str)> {
    IN_THE_PAST.iter().chain(IN_THE_PAST_FOR_PEOPLE)
}

kinds! { ALERTS:
    // Servers
    server_is_lost(server, reason) = "{server} is lost: {reason}";
    server_is_not_fenced(server) = "{server} is lost, and not fenced yet";
    server_is_overdue(server) = "{server} was shut down, and has not come back in time";
    server_is_back(server) = "{server} is back";
    quorum_was_lost(server, since, until) = "{server} had no quorum from {since} to {until}";
    fencing_blocks_failover(server, detail) = "{server} could not be fenced, and what it ran waits: {detail}"
        => "{server} could not be fenced, so its groups cannot fail over: {detail}";
    server_is_fenced(server) = "{server} is fenced";
    server_is_unfenced(server) = "{server} is let in again" => "{server} is unfenced";
    fencing_is_over(device) = "no server has to be fenced any longer; `tasuki check` shows whether {device} works";
    leftovers_remain(server, detail) = "{server} could not stop {detail}";
    leftovers_are_gone(server) = "{server} has stopped its leftover resources";
    ports_are_blocked(server, ports) = "{server} cannot open a connection to {ports}";
    ports_are_open(server) = "{server} has no blocked port";

    // Groups and monitors
    group_fails_over(group, server, reason) = "{group} fails over to {server}: {reason}";
    group_has_failed(group, server) = "{group} has failed on {server}";
    group_has_failed_with(group, server, resource, detail) = "{group} has failed on {server}: {resource} {detail}";
    group_is_online(group, server) = "{group} is online again on {server}";
    group_is_offline(group) = "{group} is offline";
    member_has_failed(resource, group, server, detail)
        = "the non-critical member {resource} of {group} has failed on {server}: {detail}";
    members_have_recovered(group) = "no non-critical member of {group} has a failure any longer";
    failure_was_counted(change, reason) = "{change}: {reason}";
    monitor_fails(monitor, server, detail) = "{monitor} finds on {server}: {detail}"
        => "monitor {monitor} failed on {server}: {detail}";
    monitor_has_recovered(monitor, server) = "{monitor} finds nothing wrong on {server} any more"
        => "monitor {monitor} recovered on {server}";
    monitor_is_inactive(monitor, server) = "{monitor} does not look on {server} any more"
        => "monitor {monitor} is no longer active on {server}";
    monitor_only_warns(monitor, server) = "monitor {monitor} no longer reports a failure on {server}";
    monitor_is_degraded(monitor, server, detail) = "monitor {monitor} is degraded on {server}: {detail}";
    monitor_is_not_degraded(monitor, server) = "monitor {monitor} is no longer degraded on {server}";

    // Replicated data
    slot_is_lost(resource, slot) = "{resource} has lost its logical slot {slot}";
    slot_loss_is_accepted(resource, slot) = "the loss of the logical slot {slot} of {resource} is accepted";
    commits_wait(resource, server, detail) = "{resource} does not commit on {server}: {detail}";
    connections_are_used_up(resource, server) = "{resource} takes no new clients on {server}: max_connections is used up";
    commits_succeed(resource, server) = "{resource} commits again on {server}";
    standby_is_missing(resource) = "{resource} has no synchronous standby, so it cannot fail over";
    standby_is_back(resource) = "{resource} has a synchronous standby again";
    replica_is_outdated(volume, server) = "the copy of {volume} on {server} is not up to date"
        => "the replica of {volume} on {server} is outdated";
    replica_is_up_to_date(volume, server) = "the copy of {volume} on {server} is up to date again"
        => "the replica of {volume} on {server} is up to date again";
    replicas_differ(volume) = "the replicas of {volume} differ: one of them has corrupt data";
    replicas_agree(volume) = "the replicas of {volume} no longer differ";

    // The end of any alert
    subject_was_removed(subject) = "{subject} is no longer configured, so its alert has ended";
    finding_is_gone(server, detail) = "{server} has restarted, and no longer reports this: {detail}";
}

// A server proposes its own alerts as sentences, which are shown as they are. This one is reworded.
kinds! { SERVER_ALERTS:
    #[expect(dead_code, reason = "a server raises it as a sentence")]
    detect_is_too_low(server, gap, network, timeout, detect, better) =
        "beats from {server} come up to {gap} ms apart on {network}, which waits {timeout} ms: `detect` of {detect} ms \
         is too tight for it; {better} ms would do"
        => "heartbeats from {server} on {network} are up to {gap} ms apart (timeout {timeout} ms): `detect` of \
            {detect} ms is too low; use {better} ms";
}
