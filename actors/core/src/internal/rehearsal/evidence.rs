//! Weighs the findings of a round against those of earlier rounds.
//!
//! A failure is published when it has shown twice. It then stays until a round has checked its subject without finding
//! it, or until the subject is gone. A round that could not check the subject changes nothing.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    time::Duration,
};

use super::{Finding, Outcome, Part, Progress, Rehearsal, Subject};
use crate::{
    config::GroupConfig,
    ids::{ResourceName, ServerName},
    registry::State,
};

/// A check that has not run to its end for this long is a warning.
const OVERDUE_AFTER: Duration = Duration::from_secs(300);
/// These bound the size of an entry.
const MAX_FINDINGS: usize = 200;
const MAX_TEXT_CHARS: usize = 500;

/// Findings of different rounds are about the same check if they agree in this.
type Check = (Subject, Part);

/// The circumstances of one round.
pub(super) struct Round<'a> {
    pub(super) state: &'a State,
    pub(super) server: &'a ServerName,
    /// What the server has published so far.
    pub(super) published: &'a Rehearsal,
    /// By a monotonic clock.
    pub(super) now: Duration,
    /// An operator waits for this round, perhaps after a repair, so a pass counts at once.
    pub(super) is_awaited: bool,
    pub(super) needs_confirmation: bool,
}

/// A check that has failed, and has not passed twice in a row since.
#[derive(Clone, Copy, Debug, Default)]
struct Suspect {
    has_passed: bool,
    /// It has failed again after a pass, so a single pass does not disprove it.
    is_intermittent: bool,
}

/// What one lane remembers of its earlier rounds, beyond what it has published.
#[derive(Clone, Debug, Default)]
pub(super) struct Evidence {
    suspects: BTreeMap<Check, Suspect>,
    incomplete_since: BTreeMap<Check, Duration>,
    last_findings: BTreeSet<Finding>,
}

impl Evidence {
    /// Returns what to publish, and whether a failure is held back until it is confirmed.
    pub(super) fn weigh(&mut self, round: &Round<'_>, mut found: Rehearsal) -> (Rehearsal, bool) {
        for finding in &mut found.findings {
            finding.text = one_line(&finding.text);
        }
        self.steady_texts(round, &mut found.findings);
        self.mark_overdue(round, &mut found.findings);

        let (failing, published) = (failures(&found), failures(round.published));
        let is_new = |check: &&Check| !published.contains(check) && !self.suspects.contains_key(check);
        let unconfirmed: BTreeSet<&Check> =
            failing.iter().filter(is_new).filter(|_| round.needs_confirmation).collect();
        let gaps: Vec<Check> =
            found.findings.iter().filter(|it| !it.progress.is_complete()).map(check).collect();
        let is_unchecked = |check: &Check| round.has_not_checked(check, &gaps);
        self.follow_suspects(round, &failing, is_unchecked);

        // A new failure can keep the later checks of its subject from running.
        let is_masked = |check: &Check| unconfirmed.iter().any(|(subject, _)| *subject == check.0);
        let is_intermittent = |check: &Check| self.suspects.get(check).is_some_and(|it| it.is_intermittent);
        let stands = |check: &Check| {
            !failing.contains(check)
                && (is_unchecked(check) || is_masked(check) || is_intermittent(check))
                && round.has_subject(&check.0)
        };
        found.findings.retain(|it| it.outcome != Outcome::Failed || !unconfirmed.contains(&check(it)));
        let earlier = round.published.findings.iter().filter(|it| it.outcome == Outcome::Failed);
        found.findings.extend(earlier.filter(|it| stands(&check(it))).cloned());
        limit(&mut found.findings);

        // The ids are the evidence for a failure that `Readiness` derives.
        for (resource, account) in &round.published.accounts {
            let subject = Subject::Resource(resource.clone());
            if is_unchecked(&(subject.clone(), Part::Program)) && round.has_subject(&subject) {
                found.accounts.entry(resource.clone()).or_insert_with(|| account.clone());
            }
        }
        for (disk, uid) in round.published.owners.iter().filter(|(disk, _)| round.has_resource(disk)) {
            found.owners.entry(disk.clone()).or_insert(*uid);
        }
        (found, !unconfirmed.is_empty())
    }

    /// A program may print the time or its pid, which must not cause a commit in every round. A text that differs from the
    /// published one only in its digits therefore replaces it only when a second round repeats it, as with a line number.
    fn steady_texts(&mut self, round: &Round<'_>, findings: &mut [Finding]) {
        let last = mem::replace(&mut self.last_findings, findings.iter().cloned().collect());
        let gist = |it: &Finding| (check(it), it.outcome, it.text.replace(|c: char| c.is_ascii_digit(), ""));
        let is_current =
            |old: &Finding| findings.iter().any(|new| check(new) == check(old) && new.text == old.text);
        let mut replaced: Vec<&Finding> =
            round.published.findings.iter().filter(|old| !is_current(old)).collect();
        for new in findings.iter_mut().filter(|new| !round.is_awaited && !last.contains(new)) {
            if let Some(index) = replaced.iter().position(|old| gist(old) == gist(new)) {
                new.text.clone_from(&replaced.remove(index).text);
            }
        }
    }

    fn mark_overdue(&mut self, round: &Round<'_>, findings: &mut [Finding]) {
        let earlier = mem::take(&mut self.incomplete_since);
        let overdue = round.published.findings.iter().filter(|it| it.progress == Progress::Overdue);
        let overdue: BTreeSet<Check> = overdue.map(check).collect();
        for finding in findings.iter_mut().filter(|it| !it.progress.is_complete() && it.part != Part::Pending)
        {
            let check = check(finding);
            let since = earlier.get(&check).copied().unwrap_or(round.now);
            if overdue.contains(&check) || round.now.saturating_sub(since) >= OVERDUE_AFTER {
                finding.progress = Progress::Overdue;
            }
            self.incomplete_since.insert(check, since);
        }
    }

    fn follow_suspects(
        &mut self,
        round: &Round<'_>,
        failing: &BTreeSet<Check>,
        is_unchecked: impl Fn(&Check) -> bool,
    ) {
        for check in failing {
            let suspect = self.suspects.entry(check.clone()).or_default();
            suspect.is_intermittent |= mem::take(&mut suspect.has_passed);
        }
        self.suspects.retain(|check, suspect| {
            if failing.contains(check) {
                true
            } else if is_unchecked(check) {
                round.has_subject(&check.0)
            } else {
                !round.is_awaited && !mem::replace(&mut suspect.has_passed, true)
            }
        });
    }
}

impl Round<'_> {
    /// `gaps` are the checks that have not run to their end. Some of them keep others from running.
    fn has_not_checked(&self, (subject, part): &Check, gaps: &[Check]) -> bool {
        if let Subject::Fence { target, .. } = subject
            && !self.state.presence(target).is_some_and(|presence| presence.up)
        {
            return true;
        }
        gaps.iter().any(|gap| match gap {
            (Subject::Server, Part::Pending) => true,
            // A maintenance has one finding for the whole group.
            (Subject::Resource(member), Part::Pending) => self.resource_of(subject).is_some_and(|resource| {
                self.groups()
                    .any(|it| it.resources.contains_key(member) && it.resources.contains_key(resource))
            }),
            // The programs' files and the file system table are read together.
            (Subject::Server, Part::Program) => matches!(part, Part::Program | Part::Disk),
            (other, _) if other != subject => false,
            // An agent's validation reports on several parts, and runs only when the resource's needs are met.
            (_, Part::Program) => *part != Part::Site,
            (_, Part::Server) => matches!(part, Part::Server | Part::Program),
            (_, unchecked) => unchecked == part,
        })
    }

    fn has_subject(&self, subject: &Subject) -> bool {
        match subject {
            Subject::Server | Subject::Receiver(_) => true,
            Subject::Resource(resource) => self.has_resource(resource),
            Subject::Monitor(monitor) => self.state.monitors.contains_key(monitor),
            Subject::Fence { device, target } => (self.state.servers.get(target))
                .is_some_and(|entry| entry.config.value.fencing.iter().flatten().any(|used| used == device)),
        }
    }

    fn has_resource(&self, resource: &ResourceName) -> bool {
        self.groups().any(|group| group.resources.contains_key(resource))
    }

    fn resource_of<'a>(&'a self, subject: &'a Subject) -> Option<&'a ResourceName> {
        match subject {
            Subject::Resource(resource) => Some(resource),
            Subject::Monitor(monitor) => self.state.monitors.get(monitor)?.config.value.target.as_ref(),
            _ => None,
        }
    }

    /// The groups that may run on this server.
    fn groups(&self) -> impl Iterator<Item = &GroupConfig> {
        let all = self.state.groups.values().filter_map(|entry| Some(&entry.config.as_ref()?.value));
        all.filter(|group| group.servers.contains(self.server))
    }
}

fn check(finding: &Finding) -> Check {
    (finding.subject.clone(), finding.part)
}

fn failures(rehearsal: &Rehearsal) -> BTreeSet<Check> {
    rehearsal.findings.iter().filter(|it| it.outcome == Outcome::Failed).map(check).collect()
}

fn one_line(text: &str) -> String {
    let words = text.split(|c: char| c.is_whitespace() || c.is_control()).filter(|word| !word.is_empty());
    words.collect::<Vec<_>>().join(" ").chars().take(MAX_TEXT_CHARS).collect()
}

/// Puts the failures first. If some have to be dropped, the whole server counts as not ready, because the groups that
/// they concern would otherwise seem ready.
fn limit(findings: &mut Vec<Finding>) {
    findings.sort_by(|one, other| (one.outcome, one).cmp(&(other.outcome, other)));
    findings.dedup();
    let dropped = findings.iter().skip(MAX_FINDINGS).filter(|it| it.outcome == Outcome::Failed).count();
    findings.truncate(MAX_FINDINGS);
    if dropped > 0 {
        let text = format!("{dropped} more rehearsals fail; correct those that are listed first");
        findings.push(Finding::failed(Subject::Server, Part::Server, text));
    }
}
