//! When a server rehearses, and whether its last result is outdated.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use serde::{Deserialize, Serialize};

use super::{
    Outcome, Part, Rehearsal,
    evidence::{Evidence, Round},
};
use crate::{
    config::FenceConfig,
    ids::{BootId, FenceName, GroupName, Incarnation, Revision, ServerName},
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
/// The pause before the round that confirms a new failure. A package upgrade or a boot causes brief ones.
const CONFIRMATION_DELAY: Duration = Duration::from_secs(5);
/// The most such rounds in a row, so that ever new failures hold back no failback and no answer to a request.
const MAX_CONFIRMATIONS: u8 = 2;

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
    /// The boot in which the last round of the resources began that has left no failure to confirm.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    boot: Option<BootId>,
    /// The incarnation in which that round began. Not every version publishes it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    incarnation: Option<Incarnation>,
    /// That round, or a later one, began on standby. The registry does not record when a standby has ended.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    on_standby: bool,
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

/// Says what has outdated a server's results, if an operator may have patched it since. A forecast takes a server that
/// starts to be as it was.
pub(super) fn outdated_by(state: &State, server: &ServerName) -> Option<&'static str> {
    let presence = state.presence(server)?;
    let boot = presence.boot.as_ref().filter(|boot| boot.as_str() != SUPPOSED_BOOT)?;
    let published = Lane::Resources.entry().get(state, Some(server))?;
    if published.boot.as_ref() != Some(boot) {
        Some("the boot")
    } else if published.incarnation.is_some_and(|incarnation| incarnation != presence.incarnation) {
        Some("the restart of Tasuki")
    } else {
        (published.on_standby && state.standby(server).is_none()).then_some("the end of the standby")
    }
}

/// For a forecast: the round that follows the end of a standby, which finds what the last one has found.
pub(crate) fn supposed_round(state: &State, server: &ServerName) -> Option<Command> {
    let entry = Lane::Resources.entry();
    let published = Published { on_standby: false, ..entry.get(state, Some(server))? };
    entry.update_for_good(state, server, Some(&published))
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

/// The parts of the registry whose change calls for a rehearsal at once. Each lane fills in only its own.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Occasion {
    request: Revision,
    configuration: Revision,
    boot: Option<BootId>,
    incarnation: Option<Incarnation>,
    on_standby: bool,
    is_suspended: bool,
    in_maintenance: BTreeSet<GroupName>,
    /// The groups with a disk that are online here, because only their server can measure the disk.
    mounted: BTreeSet<GroupName>,
    devices: BTreeMap<FenceName, FenceConfig>,
    /// The last change to each server's configuration.
    servers: BTreeMap<ServerName, Revision>,
}

impl Occasion {
    /// `None` while the registry cannot store a rehearsal.
    #[must_use]
    pub fn of(state: &State, me: &ServerName, lane: Lane) -> Option<Self> {
        (state.level() >= Level::REHEARSALS).then(|| match lane {
            Lane::Resources => Self::of_resources(state, me),
            Lane::Fencing => Self::of_fencing(state),
        })
    }

    fn of_resources(state: &State, me: &ServerName) -> Self {
        let is_mounted = |entry: &GroupEntry| {
            let mut resources = entry.config.iter().flat_map(|config| config.value.resources.values());
            current_report(entry).is_some_and(|report| report.value.state == GroupState::Online)
                && resources.any(|resource| resource.kind.is_storage())
        };
        let (mounted, presence) =
            (state.owned_by(me).filter(|(_, entry)| is_mounted(entry)), state.presence(me));
        Self {
            request: last_request(state),
            configuration: state.config_revision(),
            boot: presence.and_then(|presence| presence.boot.clone()),
            incarnation: presence.map(|presence| presence.incarnation),
            on_standby: state.standby(me).is_some(),
            is_suspended: state.cluster_mode() == ClusterMode::Suspended,
            in_maintenance: state.maintenance.keys().cloned().collect(),
            mounted: mounted.map(|(group, _)| group.clone()).collect(),
            ..Self::default()
        }
    }

    /// As little as possible, because each question with a wrong password brings a device closer to locking its account.
    fn of_fencing(state: &State) -> Self {
        Self {
            request: last_request(state),
            devices: state.settings.as_ref().map(|it| it.value.fences.clone()).unwrap_or_default(),
            servers: state.servers.iter().map(|(name, it)| (name.clone(), it.config.modified)).collect(),
            ..Self::default()
        }
    }

    /// Whether an operator has asked for this round, or has handed something back to Tasuki, and may act on the result at once.
    fn is_awaited(&self, last: &Self) -> bool {
        self.request != last.request
            || last.is_suspended && !self.is_suspended
            || !last.in_maintenance.is_subset(&self.in_maintenance)
    }
}

/// One lane of one server. A restart of the node loses only what is not published yet.
#[derive(Clone, Debug)]
pub struct Schedule {
    lane: Lane,
    last: Option<Occasion>,
    evidence: Evidence,
    has_failures: bool,
    /// How many of the last rounds in a row have left a failure to confirm.
    confirmations: u8,
}

impl Schedule {
    #[must_use]
    pub fn new(lane: Lane) -> Self {
        Self { lane, last: None, evidence: Evidence::default(), has_failures: false, confirmations: 0 }
    }

    /// Takes the result of a round that began at `occasion`, and returns the command that publishes it, if it has
    /// changed. `now` is the time by a monotonic clock.
    ///
    /// An operator who waits for the round gets the resources' failures without a confirmation. A fencing
    /// device's always need one, because another server may just have used its only session.
    pub fn on_round(
        &mut self,
        state: &State,
        me: &ServerName,
        occasion: &Occasion,
        found: Rehearsal,
        now: Duration,
    ) -> Option<Command> {
        let entry = self.lane.entry();
        let before = entry.get(state, Some(me)).unwrap_or_default();
        let is_awaited = self.last.replace(occasion.clone()).is_some_and(|last| occasion.is_awaited(&last));
        let needs_confirmation = !is_awaited || self.lane == Lane::Fencing;
        let round =
            Round { state, server: me, published: &before.rehearsal, now, is_awaited, needs_confirmation };
        let (mut rehearsal, has_unconfirmed) = self.evidence.weigh(&round, found);
        // No failback waits for a fencing device.
        rehearsal.findings.retain(|finding| self.lane == Lane::Resources || finding.part != Part::Pending);
        self.has_failures = rehearsal.findings.iter().any(|finding| finding.outcome == Outcome::Failed);
        let is_confirmation_due = has_unconfirmed && self.confirmations < MAX_CONFIRMATIONS;
        self.confirmations = if is_confirmation_due { self.confirmations + 1 } else { 0 };
        let Occasion { request, incarnation, on_standby, .. } = *occasion;
        let published = if is_confirmation_due {
            Published { rehearsal, on_standby: on_standby || before.on_standby, ..before }
        } else {
            Published { rehearsal, answers: request, boot: occasion.boot.clone(), incarnation, on_standby }
        };
        entry.update_for_good(state, me, Some(&published).filter(|it| **it != Published::default()))
    }

    /// The pause before the next round. `least` lengthens the usual one after a costly round.
    #[must_use]
    pub fn pause(&self, least: Duration) -> Duration {
        match self.lane {
            _ if self.confirmations > 0 => CONFIRMATION_DELAY,
            Lane::Resources if self.has_failures => REPAIR_INTERVAL,
            Lane::Resources | Lane::Fencing => INTERVAL.max(least),
        }
    }
}
