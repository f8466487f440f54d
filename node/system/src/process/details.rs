//! Reads a process's details from `/proc`.

use std::{fs, os::unix::fs::MetadataExt as _};

use tasuki_core::group::succession::ProcessDescription;

use super::{ProcessId, stat, tree::tree};
use crate::procfs;

impl ProcessId {
    /// It and its descendants, parents first. Empty once it has ended.
    pub(crate) fn tree(&self) -> Vec<Self> {
        tree(self.pid).ok().filter(|found| found.first() == Some(self)).unwrap_or_default()
    }

    /// The name that `ps -e` shows.
    pub(crate) fn name(&self) -> String {
        self.read("comm").trim_end().to_owned()
    }

    /// Its cgroup, below the root of the hierarchy.
    pub(crate) fn cgroup(&self) -> Option<String> {
        self.read("cgroup").lines().find_map(|line| line.strip_prefix("0::")).map(str::to_owned)
    }

    /// Whether it is in the same namespace of this kind as the caller.
    pub(crate) fn shares_namespace(&self, kind: &str) -> bool {
        let of = |process: &str| fs::read_link(format!("/proc/{process}/ns/{kind}")).ok();
        of(&self.pid.to_string()) == of("self")
    }

    /// The file name of its executable, also after an upgrade has replaced or moved the file.
    pub(crate) fn program(&self) -> Option<String> {
        let path = fs::read_link(format!("/proc/{}/exe", self.pid)).ok()?;
        Some(path.file_name()?.to_string_lossy().trim_end_matches(" (deleted)").to_owned())
    }

    /// Blocks while the process waits for a page from a hung disk.
    pub(crate) fn describe(&self) -> Option<ProcessDescription> {
        let user = fs::metadata(format!("/proc/{}", self.pid)).ok()?.uid();
        let arguments = self.read("cmdline").split_terminator('\0').map(str::to_owned).collect();
        let description = ProcessDescription::new(self.pid, self.began(), user, self.program()?, arguments);
        stat(self.pid).is_some_and(|now| now.id == *self && !now.ended).then_some(description)
    }

    fn read(&self, file: &str) -> String {
        procfs::read(format!("/proc/{}/{file}", self.pid)).unwrap_or_default()
    }
}
