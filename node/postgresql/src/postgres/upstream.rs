//! The data and the settings of a [standby cluster](tasuki_core::internal::standby_cluster)'s server.

use std::path::Path;

use tasuki_core::{
    internal::standby_cluster::origin_of,
    postgresql::{
        settings::{LIMITS, STANDBY_CLUSTER, line, with_values},
        synchronous::application_name,
        wal::{Lsn, Position},
    },
};

use super::{
    InData, Method, Postgres,
    configuration::{AUTO_FILE, CONNINFO, MAIN_FILE},
    replace::remove_state_of_source,
};
use crate::{Error, Result, fail, files, peers::Peer, programs::run, registry::Members};

const SLOT: &str = "primary_slot_name";
/// More than the length of a checkpoint record and a page header.
const CHECKPOINT_BYTES: u64 = 256;
const LAST_COMMIT: &str =
    "SELECT coalesce(to_json((extract(epoch FROM pg_last_xact_replay_timestamp()) * 1000)::bigint), 'null')";

impl Postgres<'_> {
    /// Whether it was last started as a server of a standby cluster.
    pub fn follows_upstream(&self) -> bool {
        self.last_options().contains(&format!("\"--{STANDBY_CLUSTER}=on\""))
    }

    /// Streams under a name that no commit waits for. A server that takes no connections is stopped for that.
    pub fn stream_from(&mut self, source: &Peer, slot: &str) -> Result<()> {
        let name = application_name(&self.parameters.server, 0);
        let conninfo = format!("{} application_name={name}", source.conninfo());
        self.set_source(&conninfo, slot)
    }

    pub fn streams_from_member(&self, members: &Members) -> Result<bool> {
        let (settings, mut addresses) = (self.auto_conf()?, members.values().flat_map(|it| &it.addresses));
        Ok(addresses
            .any(|address| settings.contains(&format!("'host={address} port={} ", self.parameters.port))))
    }

    pub fn stop_streaming(&mut self) -> Result<()> {
        self.set_source("", "")
    }

    fn set_source(&mut self, conninfo: &str, slot: &str) -> Result<()> {
        let values = [(SLOT, slot), (CONNINFO, conninfo)];
        match self.configure(&values) {
            Err(Error::NotReady) => self.stop_for_restart().and_then(|()| self.configure(&values)),
            result => result,
        }
    }

    /// Leaves PostgreSQL stopped. The old data stays in use until the copy is complete.
    pub fn copy_upstream(&mut self, source: Option<&Peer>, method: Method) -> Result<()> {
        let new = match (method, source) {
            (Method::BaseBackup, Some(source)) => self.base_backup(source)?,
            _ => self.run_create_standby(source)?,
        };
        self.check_version_of(&new)?;
        self.make_own_copy(&new)?;
        self.forget_restore_settings(&new, &[])?;
        // The command need not have flushed anything.
        run(self.parameters.command("sync").arg("-f").arg(&new))?;
        self.install(&new)
    }

    /// Whether the upstream has written the WAL that `pg_rewind` needs.
    pub fn can_rewind(&self) -> Result<bool> {
        let control = self.parameters.control(&self.parameters.data)?;
        Ok(control.text("Data page checksum version") != "0" || control.text("wal_log_hints setting") == "on")
    }

    /// Leaves PostgreSQL stopped.
    pub fn rewind_to_upstream(&mut self, primary: &Peer, fork: Position, end: Lsn) -> Result<()> {
        self.rewind_and(primary, fork, end, Self::make_own_copy)
    }

    /// Replaces what an outside cluster, or another server of this one, has noted in the data.
    fn make_own_copy(&self, data: &Path) -> Result<()> {
        let control = self.parameters.control(data)?;
        let Some(system) = control.system() else {
            return fail("the copy has no system identifier");
        };
        remove_state_of_source(data)?;
        for file in [InData::Acknowledged, InData::AcknowledgedIn, InData::Inherited, InData::Slots] {
            files::remove(&data.join(file.name()))?;
        }
        // An upstream in Debian's layout has its configuration elsewhere.
        if self.parameters.config_directory == self.parameters.data && !data.join(MAIN_FILE).exists() {
            self.append_defaults(data)?;
            // Its clients need as many connections after the promotion.
            let limits = LIMITS.map(|(name, label)| line(name, control.text(label))).concat();
            let defaults = files::read(&data.join(MAIN_FILE))?.unwrap_or_default();
            files::write(&data.join(MAIN_FILE), &format!("{defaults}{limits}"))?;
        }
        let settings = files::read(&data.join(AUTO_FILE))?.unwrap_or_default();
        files::write(&data.join(AUTO_FILE), &with_values(&settings, &[(SLOT, ""), (CONNINFO, "")]))?;
        Ok(files::write(&data.join(InData::Origin.name()), &origin_of(system)).map(drop)?)
    }

    /// In milliseconds since 1970; `None` if it has replayed no commit since its start.
    pub fn last_commit(&mut self) -> Result<Option<u64>> {
        self.value(LAST_COMMIT)
    }

    /// Whether the last record before `end` is a shutdown checkpoint. One that spans two segments is not found.
    pub fn ends_with_shutdown(&self, end: Position) -> Result<bool> {
        let size = self.parameters.control(&self.parameters.data)?.segment_bytes();
        let segment = end.lsn.0.saturating_sub(1) / size * size;
        let start = Lsn(end.lsn.0.saturating_sub(CHECKPOINT_BYTES).max(segment));
        let mut dump = self.parameters.program("pg_waldump");
        dump.arg("-p").arg(self.parameters.data.join("pg_wal")).args(["-t", &end.timeline.to_string()]);
        let records =
            run(dump.args(["-s", &start.to_string(), "-e", &end.lsn.to_string()])).unwrap_or_default();
        let is_shutdown =
            |line: &str| line.starts_with("rmgr: XLOG ") && line.contains("desc: CHECKPOINT_SHUTDOWN");
        Ok(records.lines().last().is_some_and(is_shutdown))
    }
}
