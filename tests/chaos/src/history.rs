//! Everything that a run did and saw, in the order of time. Checkers read nothing else, so a saved history can be
//! checked again.

use std::{
    fmt::Write as _,
    ops::Range,
    sync::{Mutex, MutexGuard, PoisonError},
    time::{Instant, SystemTime},
};

use serde::{Deserialize, Serialize};

use crate::{
    layout::{Layout, Part},
    plan::{Plan, Step},
};

/// A duration, or the time since the history began, in milliseconds.
pub type Millis = u64;
/// A time as Tasuki states it, in milliseconds since 1970. All machines have the host's clock.
pub type WallTime = u64;

/// The machine of an [`Event::Output`] that records a failure of the harness itself.
pub(crate) const HARNESS: &str = "harness";
/// The machine of an [`Event::Output`] that records harm to the bystander which its source names.
pub(crate) const BYSTANDERS: &str = "bystanders";
/// The machine of an [`Event::Output`] that has the firing alerts, as JSON. Also the feature that runs it.
pub(crate) const ALERTMANAGER: &str = "alertmanager";

#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct History {
    pub plan: Plan,
    pub layout: Layout,
    #[serde(default)]
    pub began: WallTime,
    #[serde(skip)]
    pub entries: Vec<Entry>,
}

#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Entry {
    pub at: Millis,
    pub event: Event,
}

#[derive(Clone, Debug, Deserialize, Serialize)]
pub enum Event {
    /// Round 0 has no steps: it waits for the new cluster.
    RoundBegan(usize),
    /// The round's step with this index began on a machine.
    StepBegan {
        step: usize,
        machine: String,
    },
    StepEnded {
        step: usize,
    },
    Impact {
        step: usize,
        impact: Impact,
    },
    /// This step has taken away something that every failover would need.
    Sabotaged {
        step: usize,
    },
    /// Every step of the round has undone its fault.
    Healed,
    /// An operator had to start this group.
    StartedByOperator(String),
    /// The cluster has recovered, or its time for that is over.
    RoundEnded {
        recovered: bool,
    },
    Power {
        machine: String,
        on: bool,
    },
    /// systemd has shut a machine down, or its time for that is over.
    Shutdown {
        machine: String,
        ended: bool,
    },
    /// The starts in a service's log that no clean stop follows, read after a round. A running process is one of them.
    StartsWithoutStop {
        group: String,
        server: String,
        count: usize,
    },
    /// A paused machine runs again.
    Resumed {
        machine: String,
    },
    /// The host did not run the sampler for this long, so it may not have run the cluster either.
    HostStalled(Millis),
    /// A client's request has ended. A successful write has stored `number`.
    Request {
        group: String,
        number: u64,
        began: Millis,
        error: Option<String>,
    },
    /// The numbers that a service holds, read after `began`.
    Rows {
        group: String,
        began: Millis,
        numbers: Vec<u64>,
    },
    /// The numbers that a service's logical subscriber holds, after a wait for those acknowledged before `began`.
    SubscriberRows {
        group: String,
        began: Millis,
        numbers: Vec<u64>,
    },
    Unreadable {
        group: String,
        error: String,
    },
    /// Where everything is. Recorded at each change, and once more to confirm it.
    Presence(Vec<Sighting>),
    Report(Report),
    Message(Message),
    /// An entry of the alert log, read after a round.
    Alert(Alert),
    /// A step's command, or something that Tasuki shows to a viewer.
    Output {
        machine: String,
        source: String,
        succeeded: bool,
        text: String,
    },
    Usage(Usage),
}

/// What a step may legitimately cause, from its beginning until the end of its round.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub enum Impact {
    /// Everything on this machine may stop.
    Lost(String),
    /// This server's lease may expire.
    Isolated(String),
    /// This machine loses redundancy, which alone disturbs no service.
    Weakened(String),
    /// Every lease may expire, but no server has a quorum to take anything over.
    Blackout,
    /// This server's guard cannot act.
    Unguarded(String),
    /// This group's service may restart or move.
    Restarts(String),
    /// This group may move, but has no reason to restart where it is.
    Moves(String),
    /// This group's service may fail its clients while its processes run, which only a health check can notice.
    Hangs(String),
    /// An operator has stopped this group, or told Tasuki to leave it alone.
    Unmanaged(String),
    /// Servers may be unable to deliver notifications.
    ReceiverUnreachable,
}

/// A part of a service on a server.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
pub struct Sighting {
    pub group: String,
    pub part: Part,
    pub server: String,
    /// Tells a process from its successors: its start time, in clock ticks since the host's boot. 0 for other parts.
    pub started: u64,
    /// It cannot act, because it is frozen or its machine is paused.
    pub frozen: bool,
}

/// What one server said about the cluster, between `began` and the entry's time.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct Report {
    pub server: String,
    pub began: Millis,
    /// The exit code and the line of `tasuki check`.
    pub check: (i32, String),
    /// A quorum has confirmed the status.
    pub confirmed: bool,
    /// The status says that the cluster can lose one more server.
    #[serde(default)]
    pub can_lose_server: bool,
    pub leader: String,
    pub groups: Vec<GroupReport>,
    pub incidents: Vec<Incident>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub struct GroupReport {
    pub name: String,
    pub online: bool,
    pub server: String,
    pub reason: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub struct Incident {
    pub id: u64,
    /// `down`, `degraded` or `resolved`.
    pub status: String,
    pub groups: Vec<String>,
    #[serde(default)]
    pub since: WallTime,
    pub outage: Millis,
    pub reopened: u32,
    /// Its headline and cause.
    pub text: String,
}

/// A notification, with the keys of a webhook's body.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct Message {
    pub id: serde_json::Value,
    pub key: String,
    pub status: String,
    pub first: bool,
    pub incident: Option<u64>,
    pub subject: String,
    #[serde(default)]
    pub severity: String,
    /// When its matter began.
    #[serde(default)]
    pub since: WallTime,
    #[serde(default)]
    pub alerts: Vec<Alert>,
    /// The whole body.
    #[serde(default)]
    pub body: String,
}

/// An alert, with the keys that it has in a webhook's body and in `tasuki alert list --json`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub struct Alert {
    pub at: WallTime,
    pub severity: String,
    pub kind: String,
    pub object: String,
    pub text: String,
    /// It resolves an earlier alert.
    #[serde(default)]
    pub over: bool,
}

/// An amount that must reach a plateau, measured after a round.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Usage {
    pub server: String,
    /// A process with its start time, or `machine`.
    pub holder: String,
    pub measure: Measure,
    pub amount: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
pub enum Measure {
    MemoryKib,
    Descriptors,
    Threads,
    LoopDevices,
    LogKib,
}

/// The entries from one `RoundBegan` to the next.
#[derive(Clone, Copy, Debug)]
pub struct Round<'a> {
    pub number: usize,
    pub entries: &'a [Entry],
}

impl History {
    pub fn rounds(&self) -> impl Iterator<Item = Round<'_>> {
        self.entries.chunk_by(|_, next| !matches!(next.event, Event::RoundBegan(_))).filter_map(|entries| {
            let Event::RoundBegan(number) = entries.first()?.event else { return None };
            Some(Round { number, entries })
        })
    }

    #[must_use]
    pub fn round_at(&self, at: Millis) -> Option<Round<'_>> {
        self.rounds().take_while(|round| round.span().start <= at).last()
    }

    /// The steps that the plan has for a round.
    #[must_use]
    pub fn steps_of(&self, round: Round<'_>) -> &[Step] {
        round.number.checked_sub(1).and_then(|index| self.plan.rounds.get(index)).map_or(&[], Vec::as_slice)
    }

    #[must_use]
    pub fn time_of(&self, wall: WallTime) -> Millis {
        wall.saturating_sub(self.began)
    }

    #[must_use]
    pub fn end(&self) -> Millis {
        self.entries.last().map_or(0, |entry| entry.at)
    }

    /// The entries up to and including a time.
    #[must_use]
    pub fn until(&self, at: Millis) -> &[Entry] {
        &self.entries[..self.entries.partition_point(|entry| entry.at <= at)]
    }

    #[must_use]
    pub fn presence_at(&self, at: Millis) -> &[Sighting] {
        presences(self.until(at)).next_back().map_or(&[], |(_, sightings)| sightings)
    }

    /// The intervals in which a group's client failed: from its last success to its next, or to the history's end.
    /// The time before the first success is none.
    #[must_use]
    pub fn outages(&self, group: &str) -> Vec<Range<Millis>> {
        let (mut outages, mut served, mut failing) = (Vec::new(), None, false);
        for (at, succeeded) in requests(&self.entries, group) {
            if succeeded {
                outages.extend(served.filter(|_| failing).map(|served| served..at));
                served = Some(at);
            }
            failing = !succeeded;
        }
        outages.extend(served.filter(|_| failing).map(|served| served..self.end()));
        outages
    }

    /// A header line with the plan and the layout, and then a line of JSON for each entry.
    pub fn to_lines(&self) -> serde_json::Result<String> {
        let mut text = serde_json::to_string(self)?;
        for entry in &self.entries {
            let _cannot_fail = write!(text, "\n{}", serde_json::to_string(entry)?);
        }
        Ok(text + "\n")
    }

    pub fn from_lines(text: &str) -> serde_json::Result<Self> {
        let mut lines = text.lines();
        let header: Self = serde_json::from_str(lines.next().unwrap_or_default())?;
        Ok(Self { entries: lines.map(serde_json::from_str).collect::<Result<_, _>>()?, ..header })
    }
}

impl<'a> Round<'a> {
    #[must_use]
    pub fn span(self) -> Range<Millis> {
        let at = |entry: Option<&Entry>| entry.map_or(0, |entry| entry.at);
        at(self.entries.first())..at(self.entries.last())
    }

    /// The impacts up to a time, each with the index of its step.
    pub fn impacts(self, until: Millis) -> impl Iterator<Item = (usize, &'a Impact)> + Clone {
        self.entries.iter().take_while(move |entry| entry.at <= until).filter_map(|entry| {
            match &entry.event {
                Event::Impact { step, impact } => Some((*step, impact)),
                _ => None,
            }
        })
    }

    #[must_use]
    pub fn has(self, impact: &Impact) -> bool {
        self.impacts(Millis::MAX).any(|(_, had)| had == impact)
    }

    /// Whether several steps have hit machines by that time, so that the quorum or the last replica may be gone.
    #[must_use]
    pub fn has_double_fault(self, until: Millis) -> bool {
        let mut steps =
            self.impacts(until).filter(|(_, impact)| impact.hits_machines()).map(|(step, _)| step);
        steps.next().is_some_and(|first| steps.any(|step| step != first))
    }

    /// Whether any step has hit a machine by that time.
    #[must_use]
    pub fn has_machine_impact(self, until: Millis) -> bool {
        self.impacts(until).any(|(_, impact)| impact.hits_machines())
    }

    #[must_use]
    pub fn recovered_at(self) -> Option<Millis> {
        let end =
            self.entries.iter().find(|entry| matches!(entry.event, Event::RoundEnded { recovered: true }));
        end.map(|entry| entry.at)
    }

    #[must_use]
    pub fn steps(self) -> usize {
        self.entries.iter().filter(|entry| matches!(entry.event, Event::StepBegan { .. })).count()
    }

    #[must_use]
    pub fn host_stalled(self) -> bool {
        self.entries.iter().any(|entry| matches!(entry.event, Event::HostStalled(_)))
    }
}

impl Impact {
    fn hits_machines(&self) -> bool {
        matches!(self, Self::Lost(_) | Self::Isolated(_) | Self::Weakened(_) | Self::Blackout)
    }
}

impl Incident {
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.status != "resolved"
    }
}

/// The end of each request of a group's client, and whether it succeeded.
pub fn requests<'a>(entries: &'a [Entry], of: &'a str) -> impl DoubleEndedIterator<Item = (Millis, bool)> {
    entries.iter().filter_map(move |entry| match &entry.event {
        Event::Request { group, error, .. } if group == of => Some((entry.at, error.is_none())),
        _ => None,
    })
}

pub fn presences(entries: &[Entry]) -> impl DoubleEndedIterator<Item = (Millis, &[Sighting])> {
    entries.iter().filter_map(|entry| match &entry.event {
        Event::Presence(sightings) => Some((entry.at, sightings.as_slice())),
        _ => None,
    })
}

pub fn reports(entries: &[Entry]) -> impl DoubleEndedIterator<Item = (Millis, &Report)> {
    entries.iter().filter_map(|entry| match &entry.event {
        Event::Report(report) => Some((entry.at, report)),
        _ => None,
    })
}

pub fn messages(entries: &[Entry]) -> impl Iterator<Item = (Millis, &Message)> {
    entries.iter().filter_map(|entry| match &entry.event {
        Event::Message(message) => Some((entry.at, message)),
        _ => None,
    })
}

pub fn alerts(entries: &[Entry]) -> impl Iterator<Item = &Alert> {
    entries.iter().filter_map(|entry| match &entry.event {
        Event::Alert(alert) => Some(alert),
        _ => None,
    })
}

/// The history of a run in progress, shared by its threads.
#[derive(Debug)]
pub struct Recorder {
    began: Instant,
    history: Mutex<History>,
}

impl Recorder {
    #[must_use]
    pub fn new(plan: Plan, layout: Layout) -> Self {
        let began = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as WallTime;
        Self {
            began: Instant::now(),
            history: Mutex::new(History { plan, layout, began, entries: Vec::new() }),
        }
    }

    #[must_use]
    pub fn now(&self) -> Millis {
        self.began.elapsed().as_millis() as Millis
    }

    pub fn record(&self, event: Event) {
        // The time is read under the lock, so that the entries are sorted.
        let mut history = self.read();
        history.entries.push(Entry { at: self.now(), event });
    }

    /// Blocks every recording thread while it is held.
    pub fn read(&self) -> MutexGuard<'_, History> {
        self.history.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
