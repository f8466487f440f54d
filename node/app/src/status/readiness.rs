//! The servers' [rehearsals](tasuki_core::internal::rehearsal), as the status shows them.

use serde::{Deserialize, Serialize};
use tasuki_core::{
    ids::{GroupName, ResourceName, ServerName},
    internal::rehearsal::{NEARLY_FULL, Outcome, Progress, Readiness, ServerFinding, Subject},
};

use crate::wording::{say, worded};

/// The most findings that are warnings of their own.
const MAX_WARNINGS: usize = 20;

/// A part of a rehearsal that has not passed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RehearsalFinding {
    pub server: ServerName,
    /// The groups that it concerns. Empty if it concerns all of them, or none.
    pub groups: Vec<GroupName>,
    /// `server`, `resource/NAME`, `monitor/NAME`, `fence/DEVICE/TARGET` or `receiver/NAME`.
    pub subject: String,
    /// What was rehearsed, such as `program` or `fencing`.
    pub part: String,
    /// Otherwise the rehearsal could not tell.
    pub failed: bool,
    /// What is missing, and the remedy. It may quote a program.
    pub problem: String,
    /// All of this as a sentence.
    pub text: String,
}

impl Default for RehearsalFinding {
    fn default() -> Self {
        let (groups, subject, part, failed, problem, text) = Default::default();
        Self { server: "".into(), groups, subject, part, failed, problem, text }
    }
}

impl From<ServerFinding> for RehearsalFinding {
    fn from(found: ServerFinding) -> Self {
        let text = worded(&found);
        let ServerFinding { server, groups, finding } = found;
        let subject = match &finding.subject {
            Subject::Server => "server".to_owned(),
            Subject::Resource(name) => format!("resource/{name}"),
            Subject::Monitor(name) => format!("monitor/{name}"),
            Subject::Fence { device, target } => format!("fence/{device}/{target}"),
            Subject::Receiver(name) => format!("receiver/{name}"),
        };
        let (part, failed) =
            (format!("{:?}", finding.part).to_lowercase(), finding.outcome == Outcome::Failed);
        Self { server, groups, subject, part, failed, problem: finding.text, text }
    }
}

/// The file system of a mirrored or shared disk, on the server that has it mounted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct FileSystemUsage {
    pub resource: ResourceName,
    pub server: ServerName,
    /// Of its blocks or of its inodes, whichever is higher.
    pub used_percent: u32,
}

impl Default for FileSystemUsage {
    fn default() -> Self {
        Self { resource: "".into(), server: "".into(), used_percent: 0 }
    }
}

impl FileSystemUsage {
    #[must_use]
    pub fn is_nearly_full(&self) -> bool {
        self.used_percent >= NEARLY_FULL.into()
    }
}

pub(crate) fn file_systems(readiness: &Readiness<'_>) -> Vec<FileSystemUsage> {
    let usage = readiness.usage().map(|(resource, server, percent)| FileSystemUsage {
        resource: resource.clone(),
        server: server.clone(),
        used_percent: percent.into(),
    });
    usage.collect()
}

pub(super) fn warnings(readiness: &Readiness<'_>) -> Vec<String> {
    let (failed, unknown): (Vec<_>, Vec<_>) =
        readiness.all().into_iter().partition(|found| found.finding.outcome == Outcome::Failed);
    let mut warnings: Vec<String> =
        failed.iter().take(MAX_WARNINGS).map(|found| format!("TSK-1990: {}", worded(found))).collect();
    if failed.len() > MAX_WARNINGS {
        let count = failed.len() - MAX_WARNINGS;
        warnings
            .push(say!("TSK-1990: {count} more rehearsals fail; `tasuki status --json` lists them", count));
    }
    let overdue = unknown.iter().filter(|found| found.finding.progress == Progress::Overdue);
    warnings.extend(overdue.take(MAX_WARNINGS).map(|found| format!("TSK-1992: {}", worded(found))));
    let full = file_systems(readiness).into_iter().filter(FileSystemUsage::is_nearly_full);
    warnings.extend(full.map(|FileSystemUsage { resource, server, used_percent: percent }| {
        say!(
            "TSK-1991: the file system of {resource} on {server} is {percent} % full; free space, or enlarge it",
            resource,
            server,
            percent
        )
    }));
    warnings
}
