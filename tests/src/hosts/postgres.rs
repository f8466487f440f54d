//! PostgreSQL as the service of a [`MirroredCluster`].

use std::{
    fs, io,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    process::Command,
};

use super::{await_some, mirrored::MirroredCluster};

/// The directory of PostgreSQL's server binaries: `TASUKI_PG_BINDIR`, or the newest of Debian's.
#[must_use]
pub fn programs() -> Option<PathBuf> {
    if let Some(directory) = std::env::var_os("TASUKI_PG_BINDIR") {
        return Some(directory.into());
    }
    let versions = fs::read_dir("/usr/lib/postgresql").ok()?.flatten().map(|entry| entry.path().join("bin"));
    versions.filter(|bin| bin.join("initdb").is_file()).max()
}

/// A start script that creates the database on its first run. Each start writes its own log, outside the
/// machines.
pub struct PostgresService {
    pub bin: PathBuf,
    dir: tempfile::TempDir,
}

impl PostgresService {
    /// Why this host cannot run PostgreSQL on a mirrored disk, if it cannot.
    #[must_use]
    pub fn impossible() -> Option<String> {
        let no_postgres = || programs().is_none().then(|| "PostgreSQL is not installed".to_owned());
        let missing = |program: &&str| {
            let found = Command::new(program).arg("-V").output().is_ok();
            (!found).then(|| format!("{program} is missing"))
        };
        let no_client = || ["psql", "pgbench"].iter().find_map(missing);
        MirroredCluster::impossible().or_else(no_postgres).or_else(no_client)
    }

    pub fn install() -> io::Result<Self> {
        let bin = programs().ok_or_else(|| io::Error::other("PostgreSQL is not installed"))?;
        let dir = tempfile::Builder::new().prefix("tasuki-postgres-").tempdir()?;
        // The database has a user of its own.
        fs::set_permissions(dir.path(), fs::Permissions::from_mode(0o755))?;
        fs::create_dir(dir.path().join("starts"))?;
        let service = Self { bin, dir };
        fs::write(service.script_path(), service.script())?;
        fs::set_permissions(service.script_path(), fs::Permissions::from_mode(0o755))?;
        Ok(service)
    }

    /// The command line for a database under `mount`.
    #[must_use]
    pub fn command(&self, mount: &Path) -> String {
        format!("{} {}", self.script_path().display(), mount.display())
    }

    /// A directory that lasts as long as the service, for the files of its clients.
    #[must_use]
    pub fn directory(&self) -> &Path {
        self.dir.path()
    }

    /// The database's log of each start, oldest first.
    pub fn logs(&self) -> io::Result<Vec<String>> {
        let entries = fs::read_dir(self.directory().join("starts"))?;
        let mut paths: Vec<PathBuf> = entries.flatten().map(|entry| entry.path()).collect();
        paths.sort();
        paths.iter().map(fs::read_to_string).collect()
    }

    fn script_path(&self) -> PathBuf {
        self.directory().join("postgres.sh")
    }

    fn script(&self) -> String {
        format!(
            r#"#!/bin/sh
set -e
bin={bin}
data=$1/pg
as="setpriv --reuid=postgres --regid=postgres --init-groups --"
if [ ! -e "$data/made" ]; then
    rm -rf "$data"
    mkdir "$data"
    chown postgres: "$data"
    $as "$bin/initdb" -D "$data" -A trust -U postgres --data-checksums >/dev/null
    echo "host all all 0.0.0.0/0 trust" >>"$data/pg_hba.conf"
    cat >>"$data/postgresql.conf" <<END
listen_addresses = '*'
unix_socket_directories = ''
shared_buffers = 16MB
# Checkpoints under way, and old logs written over, are what is to be met often.
checkpoint_timeout = 30s
min_wal_size = 32MB
max_wal_size = 48MB
# A client that gave up during an isolation would otherwise keep its row locks for hours.
tcp_keepalives_idle = 1
tcp_keepalives_interval = 1
END
    touch "$data/made"
    sync -f "$data"
fi
# It is of a process on another machine, or of another boot: the cluster sees to it that this is the only one.
rm -f "$data/postmaster.pid"
cd /
exec $as "$bin/postgres" -D "$data" 2>"{dir}/starts/$(date +%s.%N)"
"#,
            bin = self.bin.display(),
            dir = self.directory().display(),
        )
    }
}

/// Retries while the database is starting or failing over.
pub fn await_ready<T>(stage: &MirroredCluster, mut ask: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    let mut last_error = None;
    let answer =
        await_some("answer of the database", || Ok(ask().map_err(|why| last_error = Some(why)).ok()));
    stage.told(answer.map_err(|error| io::Error::other(format!("{error}: {last_error:?}"))))
}
