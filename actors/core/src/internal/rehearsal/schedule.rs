//! When a server rehearses, and which results it publishes.

use std::{collections::BTreeSet, time::Duration};

use serde::{Deserialize, Serialize};

use super::{Finding, Outcome, Part, Rehearsal, Subject};
use crate::{
    ids::{BootId, GroupName, Revision, ServerName},
    internal::added_state::Entry,
    registry::{
        Command, Level, State,
        former::current_report,
        state::{ClusterMode, GroupEntry, GroupState},
    },
};

/// The operator's last request for a rehearsal on all servers. Its value only has to differ from the one before.
const REQUEST: Entry<Revision> = Entry::new("@rehearsal-request", Level::REHEARSALS);

/// The boot id of a server that starts in a forecast.
pub(crate) const SUPPOSED_BOOT: &str = "supposed";

const INTERVAL: Duration = Duration::from_secs(60);
/// The interval while a resource fails, so that a repair shows soon. A fencing device gets no faster retries, because
/// wrong passwords may lock its account.
const REPAIR_INTERVAL: Duration = Duration::from_secs(20);
/// A new failure is published only if it is still there after this time. A package upgrade or a boot causes brief ones.
const CONFIRMATION_DELAY: Duration = Duration::from_secs(5);
/// These bound the size of an entry.
const MAX_FINDINGS: usize = 200;
const MAX_TEXT_CHARS: usize = 500;

/// A part of the rehearsals with a schedule of its own, so that a fencing device that hangs delays nothing else.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lane {
    Resources,
    Fencing,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Published {
    #[serde(flatten)]
    rehearsal: Rehearsal,
    /// The last request from before that rehearsal began.
    #[serde(default)]
    answers: Revision,
    /// The last boot in which a round of the resources has left no failure to confirm.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    boot: Option<BootId>,
}

impl Lane {
    pub const ALL: [Self; 2] = [Self::Resources, Self::Fencing];

    fn entry(self) -> Entry<Published> {
        match self {
            Self::Resources => Entry::new("@rehearsal", Level::REHEARSALS),
            Self::Fencing => Entry::new("@rehearsal-fencing", Level::REHEARSALS),
        }
    }

    /// A server's last result. It outlasts a reboot, until the first round after that.
    #[must_use]
    pub fn published(self, state: &State, server: &ServerName) -> Rehearsal {
        self.entry().get(state, Some(server)).unwrap_or_default().rehearsal
    }
}

/// Whether a server's results are from before its last boot. A forecast takes a server that starts to be as it was.
pub(super) fn is_from_earlier_boot(state: &State, server: &ServerName) -> bool {
    let boot = boot_of(state, server);
    let is_outdated = |published: Published| published.boot.as_ref() != boot;
    boot.is_some_and(|boot| boot.as_str() != SUPPOSED_BOOT)
        && Lane::Resources.entry().get(state, Some(server)).is_some_and(is_outdated)
}

fn boot_of<'a>(state: &'a State, server: &ServerName) -> Option<&'a BootId> {
    state.presence(server)?.boot.as_ref()
}

/// Whether a command only publishes or requests a rehearsal, which stays out of the history.
pub(crate) fn is_rehearsal(command: &Command) -> bool {
    let is_ours =
        |name: &str| name == REQUEST.name() || Lane::ALL.iter().any(|lane| lane.entry().name() == name);
    matches!(command, Command::Note { name, .. } if is_ours(name))
}

/// The command that has every server rehearse at once.
#[must_use]
pub fn request(state: &State) -> Command {
    REQUEST.set(None, Some(&state.revision))
}

/// The revision of the last request, or zero.
#[must_use]
pub fn last_request(state: &State) -> Revision {
    state.revision_of(&REQUEST.key())
}

/// Whether a server has published rehearsals that began after the request with this revision.
#[must_use]
pub fn has_answered(state: &State, server: &ServerName, request: Revision) -> bool {
    Lane::ALL.iter().all(|lane| lane.entry().get(state, Some(server)).is_some_and(|it| it.answers >= request))
}

/// The parts of the registry whose change calls for a rehearsal at once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Occasion {
    configuration: Revision,
    request: Revision,
    is_suspended: bool,
    in_maintenance: BTreeSet<GroupName>,
    /// The groups with a disk that are online here, because only their server can measure the disk.
    mounted: BTreeSet<GroupName>,
}

impl Occasion {
    /// `None` while the registry cannot store a rehearsal.
    #[must_use]
    pub fn of(state: &State, me: &ServerName, lane: Lane) -> Option<Self> {
        let is_mounted = |entry: &GroupEntry| {
            let mut resources = entry.config.iter().flat_map(|config| config.value.resources.values());
            current_report(entry).is_some_and(|report| report.value.state == GroupState::Online)
                && resources.any(|resource| resource.kind.is_storage())
        };
        let mounted = state.owned_by(me).filter(|(_, entry)| lane == Lane::Resources && is_mounted(entry));
        (state.level() >= Level::REHEARSALS).then(|| Self {
            configuration: state.config_revision(),
            request: last_request(state),
            is_suspended: state.cluster_mode() == ClusterMode::Suspended,
            in_maintenance: state.maintenance.keys().cloned().collect(),
            mounted: mounted.map(|(group, _)| group.clone()).collect(),
        })
    }

    /// Whether an operator has asked for this round, or has handed something back to Tasuki, and may act on the result at once.
    fn is_awaited(&self, last: &Self) -> bool {
        self.request != last.request
            || last.is_suspended && !self.is_suspended
            || !last.in_maintenance.is_subset(&self.in_maintenance)
    }
}

/// One lane of one server. A restart of the node loses only the failures that are not confirmed yet.
#[derive(Clone, Debug)]
pub struct Schedule {
    lane: Lane,
    last: Option<Occasion>,
    /// What failed in the last round, published or not.
    failing: BTreeSet<(Subject, Part)>,
    has_unconfirmed: bool,
}

impl Schedule {
    #[must_use]
    pub fn new(lane: Lane) -> Self {
        Self { lane, last: None, failing: BTreeSet::new(), has_unconfirmed: false }
    }

    /// Takes the result of a round that began at `occasion`, and returns the command that publishes it, if it has
    /// changed. An operator who waits for the round gets the resources' failures without a confirmation. A fencing
    /// device's always need one, because another server may just have used its only session.
    pub fn on_round(
        &mut self,
        state: &State,
        me: &ServerName,
        occasion: &Occasion,
        mut rehearsal: Rehearsal,
    ) -> Option<Command> {
        let entry = self.lane.entry();
        let before = entry.get(state, Some(me)).unwrap_or_default();
        let last = self.last.replace(occasion.clone());
        let is_requested =
            self.lane == Lane::Resources && last.is_some_and(|last| occasion.is_awaited(&last));
        let mut known = std::mem::replace(&mut self.failing, failures(&rehearsal));
        known.extend(failures(&before.rehearsal));
        self.has_unconfirmed = !is_requested && !self.failing.is_subset(&known);
        rehearsal.findings.retain(|finding| {
            is_requested || failure(finding).is_none_or(|failure| known.contains(&failure))
        });
        limit(&mut rehearsal.findings);
        if says_the_same(&before.rehearsal.findings, &rehearsal.findings) {
            rehearsal.findings = before.rehearsal.findings;
        }
        let (answers, boot) = match self.has_unconfirmed {
            true => (before.answers, before.boot),
            false => (occasion.request, boot_of(state, me).filter(|_| self.lane == Lane::Resources).cloned()),
        };
        let published = Some(Published { rehearsal, answers, boot }).filter(|it| *it != Published::default());
        entry.update_for_good(state, me, published.as_ref())
    }

    /// The pause before the next round. `least` lengthens the usual one after a costly round.
    #[must_use]
    pub fn pause(&self, least: Duration) -> Duration {
        match self.lane {
            _ if self.has_unconfirmed => CONFIRMATION_DELAY,
            Lane::Resources if !self.failing.is_empty() => REPAIR_INTERVAL,
            Lane::Resources | Lane::Fencing => INTERVAL.max(least),
        }
    }
}

fn failure(finding: &Finding) -> Option<(Subject, Part)> {
    (finding.outcome == Outcome::Failed).then(|| (finding.subject.clone(), finding.part))
}

fn failures(rehearsal: &Rehearsal) -> BTreeSet<(Subject, Part)> {
    rehearsal.findings.iter().filter_map(failure).collect()
}

/// Makes each text one short line, and puts the failures first. If some have to be dropped, the whole server counts as
/// not ready, because the groups that they concern would otherwise seem ready.
fn limit(findings: &mut Vec<Finding>) {
    for finding in findings.iter_mut() {
        let words: Vec<&str> = finding.text.split(|c: char| c.is_whitespace() || c.is_control()).collect();
        let line = words.into_iter().filter(|word| !word.is_empty()).collect::<Vec<_>>().join(" ");
        finding.text = line.chars().take(MAX_TEXT_CHARS).collect();
    }
    findings.sort_by(|one, other| (one.outcome, one).cmp(&(other.outcome, other)));
    findings.dedup();
    let dropped = findings.iter().skip(MAX_FINDINGS).filter(|it| it.outcome == Outcome::Failed).count();
    findings.truncate(MAX_FINDINGS);
    if dropped > 0 {
        let text = format!("{dropped} more rehearsals fail; correct those that are listed first");
        findings.push(Finding::failed(Subject::Server, Part::Server, text));
    }
}

/// Ignores digits, because a program may print the time or its pid.
fn says_the_same(before: &[Finding], now: &[Finding]) -> bool {
    let gist = |finding: &Finding| Finding {
        text: finding.text.replace(|c: char| c.is_ascii_digit(), ""),
        ..finding.clone()
    };
    before.iter().map(gist).eq(now.iter().map(gist))
}
