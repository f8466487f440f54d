//! Where PostgreSQL's output goes, and what it says about an exit.

use std::{
    fs::{self, File},
    io::{Read as _, Seek as _, SeekFrom},
    path::{Path, PathBuf},
};

use super::Postgres;
use crate::{Result, files};

/// The size at which `start.log` replaces `start.log.old`, at the next start.
const MAX_LOG_BYTES: u64 = 16 << 20;

impl Postgres<'_> {
    /// The file for the output of the next start. Debian's is left to its logrotate.
    pub(super) fn prepare_log(&self) -> Result<PathBuf> {
        let is_writable = |log: &PathBuf| File::options().create(true).append(true).open(log).is_ok();
        if let Some(log) = self.debians_log().filter(is_writable) {
            return Ok(log);
        }
        let log = self.parameters.directory.join("log/start.log");
        if fs::metadata(&log).is_ok_and(|log| log.len() > MAX_LOG_BYTES) {
            files::rename(&log, &files::with_suffix(&log, ".old"))?;
        }
        Ok(log)
    }

    /// The file that `pg_ctlcluster` would use. A link named `log` beside the configuration overrides its default.
    fn debians_log(&self) -> Option<PathBuf> {
        let directory = Some(&self.parameters.config_directory).filter(|it| **it != self.parameters.data)?;
        let linked = fs::read_link(directory.join("log")).ok().map(|target| directory.join(target));
        linked.or_else(|| debians_default_log(directory))
    }

    pub fn exit_reason(&self) -> String {
        // With `logging_collector`, only the earliest errors are in the output.
        let directory = self.parameters.directory.join("log");
        let names = files::names(&directory)
            .into_iter()
            .filter(|name| !["agent.log", "upgrade.log"].contains(&name.as_str()));
        let logs = names.map(|name| directory.join(name)).chain(self.debians_log());
        let newest = logs.max_by_key(|log| fs::metadata(log).and_then(|log| log.modified()).ok());
        let why = newest.as_ref().and_then(|log| fatal_error(log, 0)).map(|why| format!(": {why}"));
        let place = newest.filter(|log| !log.starts_with(&directory)).unwrap_or(directory);
        format!("PostgreSQL has exited{}; see {} (TSK-1966)", why.unwrap_or_default(), place.display())
    }
}

fn debians_default_log(config_directory: &Path) -> Option<PathBuf> {
    let (version, name) = config_directory.strip_prefix("/etc/postgresql").ok()?.to_str()?.split_once('/')?;
    (!name.contains('/')).then(|| format!("/var/log/postgresql/postgresql-{version}-{name}.log").into())
}

/// An error in the last lines of a log, after an offset.
pub(super) fn fatal_error(log: &Path, offset: u64) -> Option<String> {
    let (mut log, mut tail) = (File::open(log).ok()?, Vec::new());
    log.seek(SeekFrom::Start(offset.max(log.metadata().ok()?.len().saturating_sub(8192)))).ok()?;
    log.read_to_end(&mut tail).ok()?;
    let tail = String::from_utf8_lossy(&tail);
    let mut lines = tail.lines().rev().take(6).take_while(|line| !line.contains("starting PostgreSQL"));
    lines
        .find_map(|line| Some(line.split_once("FATAL: ").or(line.split_once("PANIC: "))?.1.trim().to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_cluster_in_debians_layout_has_a_log_there() {
        let log = |directory: &str| debians_default_log(directory.as_ref());
        assert_eq!(log("/etc/postgresql/15/main"), Some("/var/log/postgresql/postgresql-15-main.log".into()));
        for other in
            ["/etc/postgresql", "/etc/postgresql/15", "/etc/postgresql/15/main/own", "/etc/db/15/main"]
        {
            assert_eq!(log(other), None, "{other}");
        }
    }
}
