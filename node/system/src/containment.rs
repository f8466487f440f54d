//! The records with which the guard ends what a resource does outside its cgroup (R47).

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::PathBuf,
    time::Duration,
};

use serde::{Deserialize, Serialize};
use tasuki_core::{
    group::{cleanup::Name, containment::UndoWhen},
    ids::{BootId, ResourceName},
    time::millis,
};

use crate::{layout::Layout, process::ProcessId, records::Records};

/// A shell's exit codes for a command that it could not run.
const NOT_EXECUTED: [i32; 2] = [126, 127];

/// A program's `stop` command, recorded before its start.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StopCommand {
    pub(crate) when: UndoWhen,
    pub(crate) command: Vec<String>,
    /// Decides after a failed stop.
    pub(crate) check: Option<Vec<String>>,
    /// The whole environment.
    pub(crate) environment: BTreeMap<String, String>,
    pub(crate) user: Option<String>,
    pub(crate) directory: Option<PathBuf>,
    #[serde(with = "millis")]
    pub(crate) timeout: Duration,
    /// The resources that stop after it.
    pub(crate) needs: BTreeSet<ResourceName>,
}

impl StopCommand {
    /// Whether there is evidence of something that only this command ends.
    pub(crate) fn is_needed(&self, escape: Option<&Escape>) -> bool {
        self.when == UndoWhen::Always || escape.is_some_and(Escape::needs_stop)
    }
}

/// Whether this exit code of a program's check shows that it has stopped.
pub(crate) fn check_reports_stop(code: i32) -> bool {
    code != 0 && !NOT_EXECUTED.contains(&code)
}

/// The resource acts outside its cgroup, so freezing that would not isolate it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Escape {
    /// Its descendants that stay in another cgroup.
    pub(crate) processes: Vec<ProcessId>,
    /// A container engine or a service manager runs it.
    pub(crate) has_client: bool,
    /// It was restarted by hand. Only its `stop` knows the wrappers of this process.
    pub(crate) successor: Option<ProcessId>,
    /// These must never be signalled.
    pub(crate) lookalikes: Vec<ProcessId>,
}

impl Escape {
    /// Whether there is evidence of a part that no kill reaches.
    fn needs_stop(&self) -> bool {
        self.shows_client() || self.lookalikes.iter().any(ProcessId::is_alive)
    }

    /// An older node writes an empty record for a client.
    fn shows_client(&self) -> bool {
        self.has_client || *self == Self::default()
    }
}

#[derive(Clone, Debug)]
pub(crate) struct ContainmentRecords {
    /// Written by starts.
    pub(crate) stops: Records<StopCommand>,
    /// Written by the search for escaped processes.
    pub(crate) escapes: Records<Escape>,
    /// For the next node. These outlast their resource.
    pub(crate) lookalikes: Records<Vec<ProcessId>>,
}

impl ContainmentRecords {
    pub(crate) fn new(layout: &Layout, boot: &BootId) -> Self {
        Self {
            stops: Records::new(layout.stop_records(), boot.clone()),
            lookalikes: Records::new(layout.lookalike_records(), boot.clone()),
            escapes: Records::new(layout.escape_records(), boot.clone()),
        }
    }

    pub(crate) fn stop_of(&self, (group, resource): &Name) -> Option<StopCommand> {
        Some(self.stops.read(group, resource).ok()??.content)
    }

    pub(crate) fn escape_of(&self, (group, resource): &Name) -> Option<Escape> {
        Some(self.escapes.read(group, resource).ok()??.content)
    }

    /// When the guard would run the stop command of a start that was never stopped; `None` if there is no such start.
    pub(crate) fn outstanding_stop(&self, name: &Name) -> Option<UndoWhen> {
        let stop = self.stop_of(name)?;
        // A lookalike does not count, because this answer would outlast it.
        let had_client = self.escape_of(name).is_some_and(|escape| escape.shows_client());
        Some(if had_client { UndoWhen::Always } else { stop.when })
    }

    /// Whether the resource may act although its cgroup is frozen.
    pub(crate) fn may_act_outside(&self, name: &Name, has_processes: impl FnOnce() -> bool) -> bool {
        self.escape_of(name).is_some()
            || self.stop_of(name).is_some_and(|stop| stop.when.applies(has_processes(), false))
    }

    /// Leaves the stop command of a killed program to the node. Its empty cgroup must not look like a restart by hand.
    pub(crate) fn defer_stop(&self, (group, resource): &Name) -> io::Result<()> {
        let record =
            self.stops.read(group, resource)?.filter(|it| it.content.when == UndoWhen::CgroupIsEmpty);
        record.map_or(Ok(()), |record| {
            let stop = StopCommand { when: UndoWhen::KnownOutside, ..record.content };
            self.stops.write(group, resource, record.epoch, stop)
        })
    }

    pub(crate) fn remove(&self, (group, resource): &Name) -> io::Result<()> {
        self.stops.remove(group, resource).and(self.escapes.remove(group, resource))
    }
}
