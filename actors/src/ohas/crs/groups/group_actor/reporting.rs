//! A group actor's writes to the registry: ordered status reports, missing prerequisites, and the release.

use tasuki_core::{
    ids::{ResourceName, Revision},
    reason::Reason,
    registry::{
        Author, Command, Key, Level, Refusal,
        state::{FailedResource, FailureKind, GroupReport, GroupState, ResourceReport, ResourceState},
    },
    time::{Timestamp, WallTime},
};

use super::{GroupMsg, State};
use crate::{propose::propose, status::RegistryError, task};

/// Maximum characters of failure detail, because the history holds thousands of changes.
const MAX_DETAIL_CHARS: usize = 300;

/// Reports are ordered: each names the revision that it replaces, so a delayed one cannot overwrite a newer
/// one.
#[derive(Default)]
pub(super) struct Reporting {
    /// The last report sent.
    pub last: Option<GroupReport>,
    /// The revision of the report in the registry.
    pub replaces: Revision,
    /// The last report known to be committed.
    pub confirmed: Option<GroupReport>,
    /// It is unknown whether `last` was committed.
    pub unclear: bool,
    pub under_way: bool,
    pub due: bool,
}

/// The missing prerequisite as reported to the registry.
#[derive(Default)]
pub(super) struct PrerequisiteReporting {
    /// `None` while the registry's value is unknown.
    pub said: Option<MissingPrerequisite>,
    pub under_way: bool,
}

/// A resource and its missing prerequisite.
pub(super) type MissingPrerequisite = Option<(ResourceName, String)>;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Release {
    NotYet,
    Due,
    UnderWay,
    Done,
}

impl State {
    pub(super) fn report_if_due(&mut self) {
        if !self.reporting.due || self.reporting.under_way {
            return;
        }
        self.reporting.due = false;
        let report = self.make_report();
        if self.reporting.last.as_ref() == Some(&report) && !self.reporting.unclear {
            return;
        }
        if self.reporting.last.as_ref().map(|last| last.state) != Some(report.state) {
            let text = match report.state {
                GroupState::Online => "is online",
                GroupState::OnlinePending => "is starting",
                GroupState::OfflinePending => "is stopping",
                GroupState::Offline => "is offline",
                GroupState::Error => "has failed",
                GroupState::Unknown => "is being probed",
            };
            self.emit_event(event_kind(report.state), format!("{} {text}", self.name()));
        }
        let failed = |name: &&ResourceName| {
            let is_bad =
                |state| matches!(state, ResourceState::OnlineFailure | ResourceState::OfflineFailure);
            let before = self.reporting.last.as_ref().and_then(|last| last.resources.get(*name));
            let now = report.resources.get(*name);
            now.is_some_and(|now| is_bad(now.state)) && !before.is_some_and(|before| is_bad(before.state))
        };
        let why = self.failure_reason(report.resources.keys().filter(failed));
        self.reporting.last = Some(report.clone());
        self.reporting.under_way = true;
        let (context, me) = (self.context.clone(), self.me.clone());
        let group = self.name();
        let read = vec![(Key::Report(group.clone()), self.reporting.replaces)];
        let command = Command::Report { group, report };
        task::spawn(async move {
            let author = Author::Server(context.me().clone());
            let outcome = propose(&context, author, command, why, read).await;
            let _ = me.cast(GroupMsg::Reported(outcome.map(|accepted| accepted.revision)));
        });
    }

    /// The registry has no report at `revision`. It drops that of a retained group whose server returns (R44).
    pub(super) fn report_again(&mut self, revision: Revision) {
        let reporting = &mut self.reporting;
        if reporting.last.is_some()
            && !reporting.under_way
            && !reporting.due
            && revision >= reporting.replaces
        {
            (reporting.replaces, reporting.confirmed) = (Revision(0), None);
            (reporting.unclear, reporting.due) = (true, true);
            self.report_if_due();
        }
    }

    pub(super) fn on_reported(&mut self, outcome: Result<Revision, RegistryError>) {
        let reporting = &mut self.reporting;
        reporting.under_way = false;
        match outcome {
            Ok(revision) => {
                reporting.unclear = false;
                // An identical report does not change the revision.
                if reporting.confirmed != reporting.last {
                    reporting.replaces = revision;
                    reporting.confirmed.clone_from(&reporting.last);
                }
            }
            // An earlier report was committed after all, or the registry has withdrawn a verdict.
            Err(RegistryError::Refused(Refusal::MovedOn { now, .. })) => {
                (reporting.replaces, reporting.confirmed) = (now, None);
                (reporting.unclear, reporting.due) = (true, true);
            }
            // No longer ours to report, unless the group was only renamed.
            Err(RegistryError::Refused(refusal)) if !matches!(refusal, Refusal::NoSuchGroup(_)) => return,
            Err(_) => {
                (reporting.unclear, reporting.due) = (true, true); // repeated at the next tick
                return;
            }
        }
        self.report_if_due();
    }

    /// Reports the missing prerequisite. One proposal is in flight at a time, and the latest value wins.
    pub(super) fn report_missing_prerequisite(&mut self) {
        let missing: MissingPrerequisite =
            self.lifecycle.lack().map(|(name, what)| (name.clone(), what.clone()));
        let is_known = self.prerequisite_reporting.said.as_ref() == Some(&missing);
        let is_supported = self.context.state().level() >= Level::PATIENCE;
        if is_known || self.prerequisite_reporting.under_way || self.releasing.is_some() || !is_supported {
            return;
        }
        let of = |missing: &MissingPrerequisite| missing.as_ref().map(|(name, _)| name.clone());
        let before = self.prerequisite_reporting.said.as_ref().and_then(of);
        let any = || self.lifecycle.resources().next().map(|(name, ..)| name.clone());
        let Some(resource) = of(&missing).or(before).or_else(any) else { return };
        if let Some((name, what)) = &missing {
            self.emit_event("resource-waits", format!("{name} waits: {what}"));
        }
        self.prerequisite_reporting.under_way = true;
        let (context, me) = (self.context.clone(), self.me.clone());
        let (server, what) = (context.me().clone(), missing.as_ref().map(|(_, what)| what.clone()));
        let command = Command::Lacks { group: self.name(), epoch: self.epoch, resource, server, what };
        task::spawn(async move {
            let author = Author::Server(context.me().clone());
            let outcome = propose(&context, author, command, None, Vec::new()).await;
            let _ = me.cast(GroupMsg::LackTold(outcome.is_ok().then_some(missing)));
        });
    }

    pub(super) fn on_prerequisite_reported(&mut self, reported: Option<MissingPrerequisite>) {
        self.prerequisite_reporting.under_way = false;
        let got_through = reported.is_some();
        self.prerequisite_reporting.said = reported;
        if got_through {
            self.report_missing_prerequisite(); // otherwise again at the next tick
        }
    }

    /// Lets other groups have the virtual IPs that a push has taken from this one. A failure is repeated at the next tick.
    pub(super) fn give_up_former_addresses(&mut self) {
        if self.is_giving_up || self.former_addresses.is_empty() {
            return;
        }
        let (context, group) = (self.context.clone(), self.name());
        let command =
            self.former_addresses.to_give_up(&context.state(), &group, self.epoch, self.config_revision);
        let Some(command) = command else { return };
        self.is_giving_up = true;
        // R12: a later push may return an address to this group.
        let read = vec![(Key::GroupConfig(group), self.config_revision)];
        task::spawn(async move {
            let author = Author::Server(context.me().clone());
            if let Err(error) = propose(&context, author, command.into(), None, read).await {
                tracing::debug!(%error, "cannot give up a former address; retrying");
            }
        });
    }

    /// The resources' own failure messages, for the history: a check's `HTTP 403`, for example.
    pub(super) fn failure_reason<'a>(
        &self,
        resources: impl IntoIterator<Item = &'a ResourceName>,
    ) -> Option<Reason> {
        if self.context.state().level() < Level::OWN_WORDS {
            return None;
        }
        let details = |name: &ResourceName| {
            let (.., detail) = self.lifecycle.resources().find(|(known, ..)| *known == name)?;
            let detail: Vec<&str> = detail.split(char::is_control).filter(|part| !part.is_empty()).collect();
            (!detail.is_empty()).then(|| format!("{name}: {}", detail.join(" ")))
        };
        let details: Vec<String> = resources.into_iter().filter_map(details).collect();
        let details: String = details.join("; ").chars().take(MAX_DETAIL_CHARS).collect();
        if details.is_empty() { None } else { Reason::said(details) }
    }

    fn make_report(&self) -> GroupReport {
        let wall = self.context.ports.clock.wall();
        let next_try = self.retry_hint(wall);
        let before = self.reporting.last.as_ref();
        let resources = self.lifecycle.reported_resources().map(|(name, state, detail)| {
            let same = before.and_then(|b| b.resources.get(name)).filter(|r| r.state == state);
            let since = same.map_or(wall, |r| r.since);
            let failed = self.lifecycle.failed().is_some_and(|failed| failed.resource == *name);
            let own_try = || Some(self.describe_try(self.lifecycle.next_try_of(name)?, wall));
            let detail = match next_try.clone().filter(|_| failed).or_else(own_try) {
                Some(next) if detail.is_empty() => next,
                Some(next) => format!("{detail}; {next}"),
                None => detail.to_owned(),
            };
            (name.clone(), ResourceReport { state, detail, since })
        });
        GroupReport {
            epoch: self.epoch,
            server: self.context.me().clone(),
            state: self.lifecycle.state(),
            resources: resources.collect(),
            failed: self.lifecycle.failed().map(|failed| FailedResource {
                kind: failed.kind.at(self.context.state().level()),
                ..failed.clone()
            }),
        }
    }

    /// Describes when a failed group is retried, and how to retry it now.
    fn retry_hint(&self, wall: WallTime) -> Option<String> {
        if self.lifecycle.failed()?.kind == FailureKind::Misconfigured {
            return Some(format!(
                "not retried on any server until its configuration changes, or `tasuki group reset {}`",
                self.name()
            ));
        }
        Some(self.describe_try(self.lifecycle.next_try()?, wall))
    }

    fn describe_try(&self, next_try: Timestamp, wall: WallTime) -> String {
        let after = next_try.since(self.context.ports.clock.now());
        let at = WallTime(wall.0 + u64::try_from(after.as_millis()).unwrap_or(u64::MAX / 2)).to_string();
        let at = at.get(11..19).unwrap_or(&at).to_owned();
        format!("next try at {at} UTC, or now with `tasuki group reset {}`", self.name())
    }

    /// R13: commits the release, which lets another server start the group, only after everything has
    /// stopped.
    pub(super) fn release_if_due(&mut self) {
        if self.release != Release::Due {
            return;
        }
        debug_assert!(self.lifecycle.resources().all(|(_, state, _)| state == ResourceState::Offline));
        self.release = Release::UnderWay;
        let (context, me, group) = (self.context.clone(), self.me.clone(), self.group.clone());
        let (agents, name) = (self.shared.agents.clone(), self.name());
        // R12: a rename may give this name to another group, with the same owner and epoch.
        let key = Key::GroupConfig(name.clone());
        let read = vec![(key.clone(), context.state().revision_of(&key))];
        let command = Command::Released { group: name, epoch: self.epoch, server: context.me().clone() };
        task::spawn(async move {
            let author = Author::Server(context.me().clone());
            let outcome = match agents.cleanup.run(&*context.ports.agent, &group).await {
                Ok(()) => propose(&context, author, command, None, read).await.map(|_| ()),
                Err(error) => Err(RegistryError::Unclear(error.to_string())),
            };
            let _ = me.cast(GroupMsg::ReleaseDone(outcome));
        });
    }
}

fn event_kind(state: GroupState) -> &'static str {
    match state {
        GroupState::Online => "group-online",
        GroupState::OnlinePending => "group-starting",
        GroupState::OfflinePending => "group-stopping",
        GroupState::Offline => "group-offline",
        GroupState::Error => "group-failed",
        GroupState::Unknown => "group-unknown",
    }
}
