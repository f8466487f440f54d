//! Takes a new copy of the database, unless that would do harm or has just failed.

use std::time::Duration;

use super::{Instance, RETRY_DELAY, SLOW_INTERVAL, Timer};
use crate::{
    Result, files,
    peers::Peer,
    postgres::{InData, Marker, Method},
};

/// The reason for a copy that an operator has requested.
pub(super) const REQUESTED: &str = "an operator has asked for it";

#[derive(Debug, Default)]
pub(super) struct Copier {
    /// The server has not streamed since its base backup.
    has_fresh_copy: bool,
    /// The status until the next try.
    failure: String,
    retry: Timer,
}

impl Copier {
    pub fn is_due(&self) -> bool {
        self.retry.is_due()
    }

    pub fn has_streamed(&mut self) {
        self.has_fresh_copy = false;
    }

    /// Chooses the method, and calls `announce` with a description before each attempt of `copy`. `is_own` says that the
    /// present data is a copy of the same database. Returns the method that has worked, or else the status.
    pub fn run(
        &mut self,
        instance: &mut Instance<'_>,
        (source, why, is_own): (Option<&Peer>, &str, bool),
        announce: impl Fn(&mut Instance<'_>, &str) -> Result<()>,
        copy: impl Fn(&mut Instance<'_>, Method) -> Result<()>,
    ) -> Result<Result<Method, String>> {
        let request = instance.postgres.marker(Marker::ForceRebuild);
        // Each base backup keeps the copy that it replaces, so repeating one that did not help would fill the disk.
        if self.has_fresh_copy && is_own && !request.exists() {
            return Ok(Err(format!("{why}, even after a base backup (TSK-1965)")));
        }
        if !self.is_due() {
            return Ok(Err(self.failure.clone()));
        }
        let occupied = source.map(Peer::occupied_tablespaces).unwrap_or_default();
        if let Some(path) = occupied.iter().find(|path| !instance.postgres.owns_tablespace(path)) {
            let why = format!("{} may belong to another database; move it away (TSK-1965)", path.display());
            return Ok(Err(self.postpone(why, SLOW_INTERVAL)));
        }
        if let Some(Err(why)) = source.map(|source| instance.postgres.check_room_for(source)) {
            return Ok(Err(self.postpone(why.to_string(), RETRY_DELAY)));
        }
        // The command would write into the tablespaces of the old data. Just after an upgrade, it has only old backups.
        let has_command = !instance.parameters.create_standby.is_empty()
            && match source {
                Some(_) => {
                    occupied.is_empty()
                        && !instance.postgres.has_earlier_version()?
                        && !instance.postgres.file(InData::FromBackup).exists()
                }
                None => !instance.parameters.has_tablespaces(),
            };
        let command = has_command.then(|| (Method::Command, "running create_standby".to_owned()));
        let base_backup =
            source.map(|it| (Method::BaseBackup, format!("copying the database from {}", it.replica.server)));
        let mut failure = "create_standby is not set, or would overwrite tablespaces (TSK-1965)".to_owned();
        for (method, what) in command.into_iter().chain(base_backup) {
            announce(instance, &format!("{what}, because {why}"))?;
            failure = match copy(instance, method) {
                Ok(()) => {
                    files::remove(&request)?;
                    self.has_fresh_copy = method == Method::BaseBackup;
                    return Ok(Ok(method));
                }
                Err(error) if method == Method::Command => {
                    format!("create_standby has failed: {error} (TSK-1965)")
                }
                Err(error) => format!("{error} (TSK-1965)"),
            };
            if method == Method::Command {
                instance.report(&format!("not promotable: {failure}"));
            }
        }
        Ok(Err(self.postpone(failure, RETRY_DELAY)))
    }

    fn postpone(&mut self, why: String, delay: Duration) -> String {
        self.failure.clone_from(&why);
        self.retry.set(delay);
        why
    }
}
