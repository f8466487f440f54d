//! Explains a group's placement, and why each other server does not run it. Uses only the registry, so every
//! server gives the same answer.

use std::{collections::BTreeSet, time::Duration};

use serde::{Deserialize, Serialize};
use tasuki_core::{
    config::{Automatic, instances},
    events::Placement,
    ids::{GroupName, ResourceName, ServerName},
    internal::{
        added_keys::{AddedKeys as _, ResourceKeys},
        min_replicas::{lacks_replicas, needs_every_server},
        non_critical::{MemberPolicy, policies_of},
        placement::{Wait, WaitReason, waits_of},
        rehearsal::{Part, Readiness, ServerFinding},
    },
    membership::{
        fencing::is_guarded,
        lease::takeover::{pause_left, server_delay},
    },
    placement::{
        plan::Input,
        report::{CandidateStatus, Rejection, Report, Rule, UnitLocation, report},
    },
    reason::Reason,
    registry::{
        Author, Change, Key, State,
        state::{ClusterMode, FailureCount, FailureKind, FailureRecord, GroupEntry, Target},
    },
};

use super::{
    AppError,
    error::Kind,
    history::{units_named, unknown_name},
    monitors, postgresql,
    status::{self, GroupStatus},
    wall_now,
    wording::{self, say, term, times, worded},
};

/// The number of changes in an explanation.
const HISTORY_SHOWN: usize = 10;
/// The longest delay between a failure and its owner's report, in milliseconds.
const MAX_REPORT_DELAY_MS: u64 = 5000;
/// The number of failures in an explanation.
const FAILURES_SHOWN: usize = 5;

/// The reasons for a group's state and placement.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Explanation {
    pub group: GroupStatus,
    /// Why, one sentence each.
    pub because: Vec<String>,
    /// Every other server, and why it does not run the group.
    pub not_there: Vec<OtherServer>,
    /// Its last failures, oldest first.
    #[serde(default)]
    pub failures: Vec<String>,
    /// Its recent changes, oldest first.
    pub history: Vec<Change>,
}

/// Why a server does not run a group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OtherServer {
    pub server: ServerName,
    /// It could take the group now.
    pub available: bool,
    pub because: Vec<String>,
}

/// Explains every group and instance that a name matches: a group, an instance, a resource with all its
/// instances, or a member of groups.
///
/// # Errors
/// When the name matches nothing.
pub fn explain_named(state: &State, name: &str) -> Result<Vec<Explanation>, AppError> {
    let units = units_named(state, name);
    if units.is_empty() {
        return Err(unknown_name(name));
    }
    units.iter().map(|unit| explain(state, unit)).collect()
}

/// Explains a group.
///
/// # Errors
/// When there is no such group.
pub fn explain(state: &State, name: &GroupName) -> Result<Explanation, AppError> {
    let entry = state
        .groups
        .get(name)
        .ok_or_else(|| AppError::NotFound { kind: Kind::Group, name: name.to_string() })?;
    let up = |server: &&ServerName| state.presence(server).is_some_and(|presence| presence.up);
    let fit: BTreeSet<ServerName> = state.servers.keys().filter(up).cloned().collect();
    // Ignore the temporary wait for servers after a cold start.
    let input = Input { state, fit: &fit, since_start: Duration::MAX };
    let report = report(&input, name);
    let waits = waits_of(&input, name, wall_now());
    let candidates = report.iter().flat_map(|report| &report.servers);
    let others = candidates.filter(|(_, status)| *status != CandidateStatus::Owner);
    let missing = state.lacking.get(name).map(|missing| &missing.value);
    let readiness = Readiness::of(state);
    let rehearsed = |server: &ServerName| -> Vec<String> {
        let found = readiness.findings(name, server).filter(|finding| finding.part != Part::Pending).cloned();
        found
            .map(|finding| {
                worded(&ServerFinding { server: server.clone(), groups: vec![name.clone()], finding })
            })
            .collect()
    };
    let not_there = others.map(|(server, status)| {
        let mut other = explain_other_server(state, entry, server, status);
        // The ranking has no rule of its own for a rehearsal, so the finding takes that sentence's place.
        if matches!(status, CandidateStatus::Worse { by: Rule::Outside, .. })
            && !readiness.is_ready(name, server)
        {
            other.because.remove(0);
        }
        // The group's own reasons say what the move waits for.
        if let CandidateStatus::Stays { by } = status
            && waits.iter().any(|wait| wait.server == *server)
        {
            other.because[0] = say!("it would be better: {by}", by = worded(by));
        }
        other.because.extend(rehearsed(server));
        let fails_back = entry.config.as_ref().is_some_and(|config| config.value.failback == Automatic::Auto);
        if fails_back
            && matches!(status, CandidateStatus::Stays { .. })
            && let Some(outstanding) = readiness.findings(name, server).find(|it| it.part == Part::Pending)
        {
            other
                .because
                .push(say!("a failback waits for its rehearsal: {detail}", detail = &outstanding.text));
        }
        if let Some(Some(what)) = missing.and_then(|missing| missing.servers.get(server)) {
            other.because.push(say!("it also lacks something that the group needs: {what}", what));
        }
        other.because.extend(super::rules::unmet_preferences(state, name, server));
        other
    });
    let not_there = not_there.collect();
    let touched: Vec<Change> = state
        .history
        .iter()
        .filter(|change| change.keys.iter().any(|key| is_about(key, name)))
        .map(|change| Change::clone(change))
        .collect();
    let group = status::group_in(state, name, entry);
    let mut because = placement_reasons(state, name, entry, report.as_ref(), &waits);
    because.extend(super::rules::on_owner(state, name, entry));
    because.extend(member_rules(state, name));
    if entry.ownership.value.owner.is_some() && lacks_replicas(state, name) {
        because.push(say!(
            "its start and its writes may block until min_replicas replicas are up to date; see `tasuki mirror status`"
        ));
    } else if needs_every_server(state, name) {
        because.push(say!("it can move, but min_replicas stops its writes while any of its servers is down"));
    }
    because.extend(postgresql::records(state, name));
    if let Some(owner) = &entry.ownership.value.owner {
        because.extend(rehearsed(owner));
        because.extend(readiness.fencing_obstacle(owner).as_ref().map(worded));
    }
    because.extend(lease_expiry_reasons(state, entry, &group));
    Ok(Explanation {
        group,
        because,
        not_there,
        failures: failures(state, entry),
        history: touched[touched.len().saturating_sub(HISTORY_SHOWN)..].to_vec(),
    })
}

/// The members whose failures are handled differently from the default.
fn member_rules(state: &State, group: &GroupName) -> Vec<String> {
    let mut rules = Vec::new();
    for (resource, policy) in policies_of(state, group) {
        if policy != MemberPolicy::Critical {
            rules.push(say!(
                "{resource} is not critical: it recovers alone, and never moves the group",
                resource = &resource
            ));
        }
        if policy == MemberPolicy::Stopped {
            rules.push(say!(
                "{resource} stays stopped until `tasuki resource start {resource}`",
                resource = &resource
            ));
        }
        let count = ResourceKeys::in_registry(&state.types, resource.as_str()).check_retries;
        if count > 0 {
            rules.push(say!(
                "{resource} is recovered after {count} failed checks in a row, or when it exits",
                resource,
                count = count + 1
            ));
        }
    }
    rules
}

fn is_about(key: &Key, group: &GroupName) -> bool {
    match key {
        Key::GroupConfig(g) | Key::Target(g) | Key::Ownership(g) | Key::Report(g) | Key::Failures(g) => {
            g == group
        }
        Key::Maintenance(g) | Key::Restart(g) => g == group,
        Key::Definition(resource) => instances::resource_of(group).as_ref() == Some(resource),
        _ => false,
    }
}

fn placement_reasons(
    state: &State,
    name: &GroupName,
    entry: &GroupEntry,
    report: Option<&Report>,
    waits: &[Wait],
) -> Vec<String> {
    let ownership = &entry.ownership.value;
    let mut reasons = Vec::new();
    match (&ownership.owner, &ownership.assigned) {
        (Some(owner), Some(assigned)) => reasons.push(say!(
            "{owner} owns it since {time} (epoch {epoch}): {reason}",
            owner,
            time = assigned.at,
            epoch = ownership.epoch,
            reason = assigned.reason.in_the_past(Placement::Arrived, wording::current())
        )),
        (Some(owner), None) => {
            reasons.push(say!("{owner} owns it (epoch {epoch})", owner, epoch = ownership.epoch))
        }
        (None, _) => match &ownership.previous {
            Some(previous) => reasons.push(say!("it has no owner; the last one was {previous}", previous)),
            None => reasons.push(say!("it has never had an owner")),
        },
    }
    reasons.extend(waits.iter().map(worded));
    let is_queued = waits.iter().any(|wait| matches!(wait.reason, WaitReason::StartSlot { .. }));
    match report.map(|report| &report.place) {
        // The wait says the same, more exactly.
        Some(UnitLocation::Nowhere { .. }) if is_queued => {}
        Some(UnitLocation::Leaves { because, .. }) if ownership.release.is_none() => {
            reasons.push(say!("it is about to leave: {reason}", reason = worded(because)));
        }
        Some(UnitLocation::Goes { server }) => reasons.push(say!("{server} is about to get it", server)),
        Some(UnitLocation::Nowhere { because }) => reasons.push(worded(because)),
        Some(UnitLocation::Owned { .. } | UnitLocation::Leaves { .. }) | None => {}
    }
    let mut others = report.into_iter().flat_map(|report| &report.servers);
    let can_take_over = |(_, status): &(ServerName, CandidateStatus)| {
        !matches!(status, CandidateStatus::Owner | CandidateStatus::Rejected { .. })
    };
    if ownership.owner.is_some() && !others.any(can_take_over) {
        reasons.push(say!("no other server could take it now"));
    }
    if let (Some(owner), Some(UnitLocation::Owned { .. })) =
        (&ownership.owner, report.map(|report| &report.place))
        && state.standby(owner).is_some()
    {
        reasons.push(say!(
            "{owner} is on standby: the group moves once it can run elsewhere with everything colocated with it",
            owner
        ));
    }
    let inactive_monitors = monitors::of_group(state, name, entry).into_iter().filter_map(|monitor| {
        Some(say!(
            "monitor {monitor} is {state}: its failures trigger no recovery",
            monitor = monitor.name,
            state = monitor.aside()?
        ))
    });
    reasons.extend(inactive_monitors);
    if let Some(release) = &ownership.release {
        let reason = worded(&release.reason);
        reasons.push(match &release.to {
            Some(server) => {
                say!("its owner is asked to stop it, to go to {server}: {reason}", server, reason)
            }
            None => say!("its owner is asked to stop it: {reason}", reason),
        });
    }
    if let Some(vacated) = &ownership.vacated {
        match status::why_not_started(entry) {
            Some(reason) if !reasons.contains(&reason) => reasons.push(reason),
            None if ownership.previous.is_some() => {
                let reason = vacated.reason.in_the_past(Placement::Left, wording::current());
                reasons.push(say!("it was given up: {reason}" => "it was released: {reason}", reason));
            }
            _ => {}
        }
        if let Some(to) = &vacated.to {
            reasons.push(say!("{to} is chosen as the next owner", to));
        }
    }
    if entry.target.value == Target::Offline && ownership.owner.is_some() {
        reasons.push(say!("its desired state is offline"));
    }
    if let Some(report) = status::current_report(entry) {
        if let Some(failed) = &report.failed {
            let what = term(describe_failure(failed.kind));
            reasons.push(say!("resource {resource} {what}", resource = failed.resource, what));
        }
        for (resource, report) in report.resources.iter().filter(|(_, r)| !r.detail.is_empty()) {
            reasons.push(say!("resource {resource}: {detail}", resource, detail = report.detail));
        }
    }
    reasons.extend(report.and_then(|report| report.withheld.as_ref()).map(ToString::to_string));
    if let Some((resource, what)) = status::unmet_requirement(state, name, entry) {
        reasons.push(say!(
            "{resource} waits: {what}; it moves once another server is known to have it",
            resource,
            what
        ));
    }
    reasons.extend(state.wait_for_others(name).map(|waits| format!("it {waits}")));
    if state.in_maintenance(name) {
        reasons.push(say!("it is in maintenance: it is not checked, recovered, started or moved"));
    }
    reasons.extend(quorum_ended_by_shutdown(state));
    match state.cluster_mode() {
        ClusterMode::Running => {}
        ClusterMode::Suspended => {
            reasons.push(say!("the cluster is suspended: nothing starts, stops or moves automatically"));
        }
        ClusterMode::Stopping(_) => reasons.push(say!("the cluster is shutting down")),
    }
    match &entry.config {
        None => reasons.push(say!("the configuration no longer has it")),
        Some(config) if config.value.failover == Automatic::Manual => {
            reasons.push(say!("its failover is manual: after a failure it waits for an operator"));
        }
        Some(_) => {}
    }
    reasons
}

/// Why no group runs, if a shutdown has ended the quorum.
pub(crate) fn quorum_ended_by_shutdown(state: &State) -> Option<String> {
    let member = state.quorum_ends_with()?;
    Some(say!(
        "the cluster has no quorum without {member}, which was shut down: the groups stay stopped until the quorum is back",
        member
    ))
}

/// The effect of a silent server on the group. Empty below feature level 12.
fn lease_expiry_reasons(state: &State, entry: &GroupEntry, group: &GroupStatus) -> Vec<String> {
    if let Some(server) = &group.retained_on {
        return vec![say!(
            "it needs no lease and may still be running on {server}, so no other server gets it; if {server} is \
             powered off, `tasuki fence confirm {server} --yes` frees it",
            server
        )];
    }
    // The status names a user's own type, but the built-in type behind it decides what happens.
    let mut by_built_in_type = group.clone();
    for resource in &mut by_built_in_type.resources {
        if let Some(config) =
            entry.config.as_ref().and_then(|config| config.value.resources.get(&resource.name))
        {
            config.kind.type_name().clone_into(&mut resource.kind);
        }
    }
    let mut reasons = by_built_in_type.lease_expiry_sentences();
    let (Some(owner), Some(own_delay)) = (&group.server, group.failover_delay_ms) else { return reasons };
    let longest = if is_guarded(state, owner) { server_delay(state, owner) } else { Duration::ZERO };
    if longest > Duration::from_millis(own_delay) {
        reasons.push(say!(
            "it waits {longest}: {owner} is fenced only after the longest failover delay of its groups",
            longest = format!("{longest:?}"),
            owner
        ));
    }
    let paused_until = state.presence(owner).and_then(|presence| presence.paused_until);
    if let Some(until) = paused_until.filter(|_| !pause_left(state, owner, wall_now()).is_zero()) {
        reasons.push(say!(
            "{owner} has an announced pause: nothing is taken from it until {until}",
            owner,
            until
        ));
    }
    reasons
}

fn explain_other_server(
    state: &State,
    entry: &GroupEntry,
    server: &ServerName,
    status: &CandidateStatus,
) -> OtherServer {
    let down = state.presence(server).filter(|presence| !presence.up);
    let is_down = |reason: &Reason| say!("it is down: {reason}", reason = worded(reason));
    let (available, mut because) = match status {
        // Not reached: the owner is filtered out.
        CandidateStatus::Owner => (true, Vec::new()),
        CandidateStatus::Rejected { why: why @ Rejection::NotFit { resource, .. } } => {
            let status = postgresql::instance_status(state, resource, server);
            (false, [worded(why)].into_iter().chain(status).collect())
        }
        CandidateStatus::Rejected { why: why @ Rejection::Down { .. } } => {
            let reason = down.and_then(|down| down.down_because.as_ref());
            (false, vec![reason.map_or_else(|| worded(why), is_down)])
        }
        CandidateStatus::Rejected { why } => (false, vec![worded(why)]),
        CandidateStatus::Best { by: None } => (true, vec![say!("it is the best eligible server")]),
        CandidateStatus::Best { by: Some(by) } => {
            (true, vec![say!("it is the best eligible server: {by}", by = worded(by))])
        }
        CandidateStatus::Worse { than, by } => {
            (true, vec![say!("{than} is better: {by}", than, by = worded(by))])
        }
        // The reasons about the owner say why the group has not moved.
        CandidateStatus::Stays { by }
            if matches!(by, Rule::Required | Rule::Confirmed | Rule::Healthy)
                || entry.ownership.value.release.is_some() =>
        {
            (true, vec![say!("it would be better: {by}", by = worded(by))])
        }
        CandidateStatus::Stays { by } => {
            let obstacle = term(why_not_moved(entry, server));
            (true, vec![say!("it would be better: {by}, but {obstacle}", by = worded(by), obstacle)])
        }
    };
    // List every evident reason, not only the first.
    let config = entry.config.as_ref().map(|config| &config.value);
    let listed = config.is_some_and(|config| config.servers.contains(server));
    if let (false, Some(down)) = (listed, down) {
        because.push(match &down.down_because {
            Some(reason) => is_down(reason),
            None => say!("it is down: it has not started yet"),
        });
    }
    let failures = &entry.failures.value;
    let count = |what: &str, FailureCount { retries, failovers }| {
        (retries + failovers > 0).then(|| {
            let (restarted, moved) = (times(retries), times(failovers));
            say!(
                "{what}: {retries} retries used, handed on {failovers} times"
                    => "{what}: restarted {restarted}, failed over {moved}",
                what, retries, failovers, restarted, moved
            )
        })
    };
    for (resource, by_server) in &failures.counts {
        let used = by_server.get(server).copied().unwrap_or_default();
        because.extend(count(&say!("resource {resource} failed there", resource), used));
    }
    for (monitor, by_server) in &failures.monitors {
        let used = by_server.get(server).copied().unwrap_or_default();
        let what = say!(
            "monitor {monitor} found it failed there" => "monitor {monitor} reported a failure there",
            monitor
        );
        because.extend(count(&what, used));
    }
    OtherServer { server: server.clone(), available, because }
}

/// Why a running group does not move to a better server.
fn why_not_moved(entry: &GroupEntry, server: &ServerName) -> &'static str {
    let config = entry.config.as_ref().map(|config| &config.value);
    let automatic = config.is_some_and(|config| config.failback == Automatic::Auto);
    let home = config.is_some_and(|config| config.servers.first() == Some(server));
    match (automatic, home) {
        (true, true) => "it fails back only once it is healthy and has not failed there",
        (true, false) => "a running group fails back only to its home server",
        (false, _) => "a running group stays where it is (failback is manual)",
    }
}

/// The last failures that are kept, oldest first.
fn failures(state: &State, entry: &GroupEntry) -> Vec<String> {
    let kept = entry.failures.value.history.iter();
    let mut all: Vec<(&FailureRecord, String)> = kept
        .flat_map(|(resource, records)| {
            records.iter().map(move |one| {
                let how = term(describe_failure(one.kind));
                let message = failure_message(state, resource, one)
                    .map(|message| format!(": {message}"))
                    .unwrap_or_default();
                let (time, server) = (one.at, &one.server);
                (
                    one,
                    say!("{time}: resource {resource} {how} on {server}", time, resource, how, server)
                        + &message,
                )
            })
        })
        .collect();
    all.sort_by_key(|(one, _)| one.at);
    let shown = all.len().saturating_sub(FAILURES_SHOWN);
    all.into_iter().skip(shown).map(|(_, text)| text).collect()
}

/// The resource's message at a failure, if the history still has it. It is recorded just after the failure.
fn failure_message<'a>(
    state: &'a State,
    resource: &ResourceName,
    failure: &FailureRecord,
) -> Option<&'a str> {
    let by = Author::Server(failure.server.clone());
    let noted = state.history.iter().filter(|change| change.author == by && change.at >= failure.at);
    let within = noted.take_while(|change| change.at.0 <= failure.at.0.saturating_add(MAX_REPORT_DELAY_MS));
    let mut reasons = within.filter_map(|change| change.reason.as_deref());
    reasons.find_map(|reasons| reasons.strip_prefix(resource.as_str())?.strip_prefix(": "))
}

fn describe_failure(kind: FailureKind) -> &'static str {
    match kind {
        FailureKind::Start => "did not start",
        FailureKind::Ended => "exited unexpectedly",
        FailureKind::Stop => "did not stop",
        FailureKind::Found => "was found failed by a monitor",
        FailureKind::TooOften => "failed too often",
        FailureKind::Misconfigured => "did not start, and cannot start on any server as configured",
    }
}

// Former names.
#[doc(hidden)]
pub use self::OtherServer as NotThere;
