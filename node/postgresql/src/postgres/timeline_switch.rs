//! Completes the first WAL segment of a timeline, whose transfer was interrupted.
//!
//! A standby fetches that segment from its start, although it has everything before the fork under the name of the parent
//! timeline. Recovery prefers the newer name. If that file ends before the fork, PostgreSQL does not see commits that it
//! has acknowledged, and exits when it tries to stream.

use std::{
    fs::File,
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
};

use tasuki_core::postgresql::wal::{Lsn, Position};

use super::Postgres;
use crate::{Result, files::at, programs::run};

impl Postgres<'_> {
    /// Copies the WAL before the fork as a promotion does, if only the parent's segment is valid that far. PostgreSQL must
    /// be stopped.
    pub(super) fn complete_timeline_switch(&self) -> Result<()> {
        let mut child = self.highest_timeline();
        let forks = self.history(Position { timeline: child, lsn: Lsn(0) })?.forks;
        let size = self.parameters.control(&self.parameters.data)?.segment_bytes();
        for (parent, fork) in forks.into_iter().rev() {
            let [from, to] = [parent, child].map(|timeline| self.segment(timeline, fork, size));
            // It reaches a timeline only after it has replayed the earlier ones, so only the last can be incomplete.
            if to.exists() {
                let length = usize::try_from(fork.0 % size).unwrap_or(0);
                let shared =
                    prefix(&from, length).filter(|shared| prefix(&to, length).as_ref() != Some(shared));
                if let Some(shared) = shared.filter(|_| self.reaches(&from, fork) && !self.reaches(&to, fork))
                {
                    let file = File::options().write(true).open(&to).map_err(at(&to))?;
                    file.write_all_at(&shared, 0).and_then(|()| file.sync_all()).map_err(at(&to))?;
                }
                break;
            }
            child = parent;
        }
        Ok(())
    }

    fn segment(&self, timeline: u32, lsn: Lsn, size: u64) -> PathBuf {
        self.parameters.data.join("pg_wal").join(segment_name(Position { timeline, lsn }, size))
    }

    /// Whether every record of a segment is valid up to `end`.
    fn reaches(&self, segment: &Path, end: Lsn) -> bool {
        run(self.parameters.program("pg_waldump").args(["--quiet", "--end", &end.to_string()]).arg(segment))
            .is_ok()
    }
}

/// The name of the segment that contains a position.
pub(super) fn segment_name(Position { timeline, lsn: Lsn(lsn) }: Position, size: u64) -> String {
    format!("{timeline:08X}{:08X}{:08X}", lsn >> 32, (lsn & 0xFFFF_FFFF) / size)
}

fn prefix(file: &Path, length: usize) -> Option<Vec<u8>> {
    let mut bytes = vec![0; length];
    File::open(file).ok()?.read_exact_at(&mut bytes, 0).ok().map(|()| bytes)
}
