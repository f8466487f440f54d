//! The templates of stored texts, and their display forms. A text without a template is shown as it is.

/// A stored template and its display form.
///
/// In the template, `{}` matches one word and `{*}` any text. In the display form, `{1}` inserts the first
/// match verbatim, and `{1:reason}` rewords it first: see [`nested`].
pub(super) type Wording = (&'static str, &'static str);

/// The tables that reword a value in a placeholder such as `{1:reason}`.
pub(super) fn nested(name: &str) -> &'static [&'static [Wording]] {
    match name {
        "reason" => &[REASONS],
        "moved" => &[MOVE_REASONS, REASONS],
        "left" => &[NO_OWNER_REASONS, REASONS],
        "change" => &[CHANGES],
        "alert" => &[ALERTS],
        "action" => &[FINAL_ACTIONS],
        _ => &[],
    }
}

/// Only addresses and networks report one: their interface or its link.
const MISSING_PREREQUISITE: &str = "what {} needs of the outside is missing on {}, and not elsewhere";

/// Reasons why a group is on its server, in the past tense. `check --json` prints these display forms.
pub(super) const MOVE_REASONS: &[Wording] = &[
    ("its server {} is gone", "failed over when {1} was lost"),
    ("its server {} is shutting down", "moved when {1} was shut down"),
    ("its home server {} is back", "failed back when {1} returned"),
    ("it is wanted online and nobody runs it", "started because its desired state is online"),
    (MISSING_PREREQUISITE, "moved when {1} lost its network on {2}"),
];

/// Reasons why a group has no owner, in the past tense. `check --json` prints these display forms.
pub(super) const NO_OWNER_REASONS: &[Wording] = &[
    ("its server {} is gone", "{1} was lost"),
    ("its server {} is shutting down", "{1} was shut down"),
    (MISSING_PREREQUISITE, "{1} lost its network on {2}"),
];

/// `Reason`.
pub(super) const REASONS: &[Wording] = &[
    ("its server {} is gone", "{1} was lost"),
    ("it is wanted online and nobody runs it", "its desired state is online"),
    ("monitor {} found it failed on {}", "monitor {1} reported a failure on {2}"),
    ("{}, which it depends on, is not up there", "its dependency {1} is not running there"),
    ("{} is in none of its server pools any more", "{1} is no longer in any of its server pools"),
    ("server pools {*} are filled by importance", "server pools {1} are rebalanced by importance"),
    ("{} has joined, and it need not share a server with {}", "{1} joined, so it can run apart from {2}"),
    ("it said that it has stopped", "clean shutdown"),
    (MISSING_PREREQUISITE, "{1} has no network on {2}"),
    ("{}, which it promotes, does not run there any more", "the promoted instance {1} no longer runs there"),
    ("its time on standby is over", "the standby period ended"),
    ("the time for which it was suspended is over", "the suspension period ended"),
];

/// `Command` and its sub-commands. Claims are missing because the history does not record them.
pub(super) const CHANGES: &[Wording] = &[
    // Servers
    ("server {} started as incarnation {}", "server {1} started"),
    ("server {} (incarnation {}) is gone", "server {1} was lost"),
    ("server {} (incarnation {}) has stopped", "server {1} has stopped"),
    ("server {} leaves", "server {1} is shutting down"),
    ("server {} takes groups again", "server {1} left standby"),
    ("server {} runs version {*}, which reads level {}", "server {1} runs version {2} (feature level {3})"),
    ("server pools have {*}", "server pools: {1}"),
    // Fencing and the tie-break
    ("server {} (incarnation {}) should be fenced", "server {1} has to be fenced"),
    ("server {} (incarnation {}) is fenced", "server {1} is fenced"),
    ("server {} is fenced no more", "server {1} is unfenced"),
    ("the tie-break record shall say {*}", "the tie-break record will be set to {1}"),
    ("the tie-break record says {*}", "the tie-break record is set to {1}"),
    // The cluster
    ("restore what was wanted at revision {}", "restore the desired state of revision {1}"),
    ("the registry is at level {}", "the feature level was raised to {1}"),
    (
        "`detect` is {} ms now: everybody renews its lease in time",
        "`detect` set to {1} ms: all lease renewals are on time",
    ),
    (
        "`detect` is {} ms now: {} was {} ms late with its lease",
        "`detect` set to {1} ms: {2} renewed its lease {3} ms late",
    ),
    // Groups, resources and monitors
    ("{} is tried again from the first", "recovery of {1} restarts from the first escalation step"),
    ("{} is steady", "{1} is stable: its failure counters are reset"),
    ("final action of {}: {}", "final action of {1}: {2:action}"),
    ("{} lacks something on {}: {*}", "{1} has no network on {2}: {3}"),
    ("{} lacks nothing on {}", "{1} has its network on {2}"),
    ("an agent notes {} of {*}: {*}", "attribute {1} of {2} set to {3}"),
    ("an agent notes {} of {*} no more", "attribute {1} of {2} deleted"),
    ("monitor {} looks again", "monitor {1} is resumed"),
    ("monitor {} is Unused on {}", "monitor {1} is Inactive on {2}"),
    ("monitor {} has {} restarted on {}", "monitor {1} triggered a restart of {2} on {3}"),
    ("monitor {} does on {} as if it had found something wrong", "simulated failure of monitor {1} on {2}"),
    // Mirrored volumes
    ("volume {}: formed; good copies: {*}", "volume {1}: created; up-to-date replicas: {2}"),
    ("volume {}: {} goes on without the copy on {*}", "volume {1}: {2} marked it outdated on {3}"),
    ("volume {}: the copy on {} is up to date", "volume {1}: the replica on {2} is up to date"),
    (
        "volume {}: the copy on {} is the good one by an operator's word",
        "volume {1}: the replica on {2} was forced to be the up-to-date one",
    ),
    ("volume {}: configured no more", "volume {1}: removed from the configuration"),
    // Keys, certificates and passwords
    ("server {} is known by its key", "server {1} registered its key"),
    ("new keys for the cluster, made on {}", "key rotation started on {1}"),
    ("the certificate of server {} ends on {}", "the certificate of server {1} expires on {2}"),
    ("{} has a certificate as {} until {}", "certificate issued to {1} as {2}, valid until {3}"),
    ("certificate {} is good no more", "certificate {1} was revoked"),
    ("every certificate that is not listed is good no more", "all unlisted certificates were revoked"),
    ("every certificate that {*} has is good no more", "all certificates of {1} were revoked"),
    ("{} has no password any more", "the password of {1} was removed"),
    // Alerts
    ("alert of {}: {*}", "alert from {1}: {2:alert}"),
    ("an alert was seen", "an alert was acknowledged"),
    ("{} alerts were seen", "{1} alerts were acknowledged"),
    ("people were told of alerts up to {} by {}", "notifications up to alert {1} were sent by {2}"),
];

/// `FinalAction`, which is stored in its `Debug` form.
const FINAL_ACTIONS: &[Wording] = &[
    ("None", "none"),
    ("Stop", "stop"),
    ("StopAndReboot", "stop and reboot"),
    ("StopAndPowerOff", "stop and power off"),
    ("Reset", "reset"),
];

/// The texts of `alerts::derived`, and TSK-1790.
pub(super) const ALERTS: &[Wording] = &[
    ("{} fails over to {}: {*}", "{1} fails over to {2}: {3:reason}"),
    ("monitor {} has {} restarted on {}: {*}", "monitor {1} triggered a restart of {2} on {3}: {4:reason}"),
    ("{} finds on {}: {*}", "monitor {1} failed on {2}: {3}"),
    ("{} finds nothing wrong on {} any more", "monitor {1} recovered on {2}"),
    ("{} does not look on {} any more", "monitor {1} is no longer active on {2}"),
    (
        "{} could not be fenced, and what it ran waits: {*}",
        "{1} could not be fenced, so its groups cannot fail over: {2}",
    ),
    ("{} is let in again", "{1} is unfenced"),
    ("the copy of {} on {} is not up to date", "the replica of {1} on {2} is outdated"),
    ("the copy of {} on {} is up to date again", "the replica of {1} on {2} is up to date again"),
    (
        "beats from {} come up to {} ms apart on {*}, which waits {} ms: `detect` of {} ms is too tight for it; \
         {} ms would do",
        "heartbeats from {1} on {3} are up to {2} ms apart (timeout {4} ms): `detect` of {5} ms is too low; \
         use {6} ms",
    ),
];

/// The sentences of an explanation that contain a reason.
pub(super) const EXPLANATIONS: &[Wording] = &[
    ("{} owns it since {} (epoch {}): {*}", "{1} owns it since {2} (epoch {3}): {4:moved}"),
    ("it was given up: {*}", "it was released: {1:left}"),
    ("it is about to leave: {*}", "it is about to leave: {1:reason}"),
    ("its owner is asked to stop it: {*}", "its owner is asked to stop it: {1:reason}"),
    (
        "its owner is asked to stop it, to go to {}: {*}",
        "its owner is asked to stop it, to go to {1}: {2:reason}",
    ),
    ("it is down: {*}", "it is down: {1:reason}"),
    ("monitor {} found it failed there", "monitor {1} reported a failure there"),
];

/// `StepKind`.
pub(super) const STEPS: &[Wording] = &[
    ("the cable of {} to {} is cut", "the link of {1} to {2} goes down"),
    ("the lease of {} has ended for certain: it is gone", "the lease of {1} expires: it is declared dead"),
    ("{} gets {}", "{2} is assigned to {1}"),
    ("{} is wanted online", "the desired state of {1} becomes online"),
    (
        "{} cannot start {} of {}: its cable to {} carries nothing",
        "{1} cannot start {2} of {3}: its link to {4} is down",
    ),
    (
        "{} of {} fails on {}: its cable to {} carries nothing",
        "{1} of {2} fails on {3}: its link to {4} is down",
    ),
    ("final action of {} of {}: {}", "final action of {1} of {2}: {3:action}"),
    (
        "too few voters are left: every server stops what it runs as its lease ends",
        "quorum is lost: every server self-fences when its lease expires",
    ),
    ("{*} asks: {*}", "{1} requests: {2:change}"),
];

/// The clauses of a forecast's ending.
pub(super) const ENDINGS: &[Wording] = &[
    ("then nothing more follows", "the cluster is then stable"),
    (
        "not at rest after {} rounds of deciding: what is shown is only the beginning",
        "no stable state after {1} placement rounds: only the first steps are shown",
    ),
    ("{*} should stop and wait for others that do not", "{1} cannot stop until other groups do"),
    ("what is decided next is refused: {*}", "the next decision is refused: {1}"),
    ("of {} only {*} runs on at {}, reading", "{1} keeps only its read-only resources on {3}: {2}"),
    ("{} stands still on {}", "{1} is frozen on {2}"),
];
