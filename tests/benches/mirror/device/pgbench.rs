//! Compares pgbench on ext4 without replication, on a mirrored disk, and with a synchronous standby.

use std::{
    fs, io,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    time::Duration,
};

use tasuki_tests::{
    hosts::await_true,
    network::{Lab, Network},
};

use super::{ext4, rounds::interleaved, run};

/// About 150 MB of tables, which leaves a device room for the write-ahead log.
const SCALE: u32 = 10;
const CLIENTS: [u32; 2] = [1, 8];

/// Their content is overwritten.
pub struct Devices<'a> {
    pub plain: &'a Path,
    pub mirrored: &'a Path,
    /// For the database that has a standby.
    pub sender: &'a Path,
    pub standby: &'a Path,
}

/// All databases but the standby run on `primary`.
pub fn print(lab: &Lab, primary: usize, bin: &Path, devices: &Devices<'_>, time: Duration) -> io::Result<()> {
    let mounts = tempfile::Builder::new().prefix("tasuki-databases-").tempdir()?;
    // PostgreSQL has a user of its own.
    fs::set_permissions(mounts.path(), fs::Permissions::from_mode(0o755))?;
    let mount = |server: usize, port: u16, device: &Path| -> io::Result<_> {
        let database = Database { lab, server, bin, port, mount: mounts.path().join(port.to_string()) };
        database.make_file_system(device)?;
        Ok(database)
    };
    let databases = [
        mount(primary, 5432, devices.plain)?,
        mount(primary, 5433, devices.mirrored)?,
        mount(primary, 5434, devices.sender)?,
    ];
    databases.iter().try_for_each(Database::create)?;
    let standby = mount(1 - primary, 5435, devices.standby)?;
    standby.follow(&databases[2])?;

    println!(
        "\n| pgbench at scale {SCALE} between checkpoints, transactions per second | not replicated | Tasuki | synchronous standby | Tasuki / standby |"
    );
    println!("|---|--:|--:|--:|--:|");
    for clients in CLIENTS {
        let rates = interleaved(&databases, |database| database.transactions_per_second(clients, time))?;
        let ratio = rates[1].median / rates[2].median;
        println!("| clients: {clients} | {} | {} | {} | {ratio:.2} |", rates[0], rates[1], rates[2]);
    }
    Ok(())
}

/// PostgreSQL on a file system of its own, which only its server sees.
struct Database<'a> {
    lab: &'a Lab,
    server: usize,
    bin: &'a Path,
    port: u16,
    mount: PathBuf,
}

impl Database<'_> {
    fn make_file_system(&self, device: &Path) -> io::Result<()> {
        fs::create_dir(&self.mount)?;
        ext4::make_and_mount(self.lab.command(self.server, "sh")?, device, &self.mount)?;
        let options = ["-d", "-m700", "-opostgres", "-gpostgres"];
        run(self.lab.command(self.server, "install")?.args(options).arg(self.mount.join("pg"))).map(drop)
    }

    /// Runs a script as the database's user, with an environment that selects this database.
    fn shell(&self, script: &str) -> io::Result<String> {
        let data = self.mount.join("pg");
        let mut command = self.lab.command(self.server, "setpriv")?;
        command.args(["--reuid=postgres", "--regid=postgres", "--init-groups", "--", "sh", "-ec"]);
        command.arg(format!("PATH={}:$PATH\n{script}", self.bin.display()));
        command.env("PGDATA", &data).env("PGHOST", &data).env("PGPORT", self.port.to_string());
        run(command.env("HOME", &data).env("PGUSER", "postgres").env("LC_ALL", "C"))
    }

    fn query(&self, sql: &str) -> io::Result<String> {
        self.shell(&format!("psql -XAtq -c \"{sql}\""))
    }

    fn start(&self) -> io::Result<()> {
        let address = Network::Interconnect.address(self.server);
        let options = format!("-h {address} -k $PGDATA -c max_wal_size=384MB");
        self.shell(&format!("pg_ctl --wait --log $PGDATA/log -o \"{options}\" start")).map(drop)
    }

    fn create(&self) -> io::Result<()> {
        self.shell("initdb --no-sync --auth trust")?;
        self.shell("echo 'host replication postgres samenet trust' >>$PGDATA/pg_hba.conf")?;
        self.start()?;
        self.shell(&format!("pgbench --initialize --quiet --scale {SCALE}"))?;
        self.settle()
    }

    /// Becomes the synchronous standby of `sender`.
    fn follow(&self, sender: &Self) -> io::Result<()> {
        let source =
            format!("--host {} --port {}", Network::Interconnect.address(sender.server), sender.port);
        self.shell(&format!("pg_basebackup {source} --pgdata $PGDATA --checkpoint fast -R"))?;
        self.start()?;
        sender.query("ALTER SYSTEM SET synchronous_standby_names = '*'")?;
        sender.shell("pg_ctl reload")?;
        await_true("synchronous standby", || {
            Ok(sender.query("SELECT sync_state FROM pg_stat_replication")?.trim() == "sync")
        })
    }

    /// Writes everything out, so that it does not slow down the next contender.
    fn settle(&self) -> io::Result<()> {
        self.query("CHECKPOINT")?;
        self.shell("sync -f $PGDATA").map(drop)
    }

    fn transactions_per_second(&self, clients: u32, time: Duration) -> io::Result<f64> {
        let seconds = time.as_secs().max(1);
        let report = self.shell(&format!("pgbench --client {clients} --jobs 2 --time {seconds}"))?;
        self.settle()?;
        let rate =
            report.lines().find_map(|line| line.strip_prefix("tps = ")?.split(' ').next()?.parse().ok());
        rate.ok_or_else(|| io::Error::other(format!("pgbench reported no rate: {report}")))
    }
}

impl Drop for Database<'_> {
    fn drop(&mut self) {
        let _may_not_have_started = self.shell("pg_ctl --wait --mode immediate stop");
        let _ends_with_the_server_anyway =
            self.lab.run(self.server, &["umount", &self.mount.to_string_lossy()]);
    }
}
