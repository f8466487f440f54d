//! Two servers and a witness, with a mirrored disk in their group. The backing files are on the host, so they
//! survive power losses as disks do.

use std::{
    fs, io,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use nix::sys::signal::Signal;
use serde_json::Value;

use super::{Cluster, ClusterOptions, NAMES, await_some, await_true, witness::Witness};
use crate::{failure::LOST_WRITES, ledger::Writer, network::Lab};

pub const DISK: &str = "md";

/// A two-node cluster with a mirrored disk.
pub struct MirroredCluster {
    pub cluster: Cluster,
    pub mount: PathBuf,
    /// The data and management areas of each server.
    pub areas: tempfile::TempDir,
}

impl MirroredCluster {
    /// Why this host cannot run a mirrored disk, if it cannot.
    #[must_use]
    pub fn impossible() -> Option<String> {
        let missing = |path: &str| (!Path::new(path).exists()).then(|| format!("this machine has no {path}"));
        let mkfs = Command::new("mkfs.ext4").arg("-V").output().is_err();
        Lab::impossible()
            .or_else(|| missing("/dev/fuse"))
            .or_else(|| missing("/dev/loop-control"))
            .or_else(|| mkfs.then(|| "mkfs.ext4 is missing".to_owned()))
    }

    /// Creates the servers; `service` builds the command line of the service on the mounted disk. The caller
    /// joins the witness.
    pub fn form(
        detect: Duration,
        mebibytes: u32,
        service: impl FnOnce(&Path) -> io::Result<String>,
    ) -> io::Result<Self> {
        Self::form_with(detect, mebibytes, "", |_| Ok(()), service)
    }

    /// Like `form`, with extra keys for the disk's section, one per line, and a callback that prepares the
    /// areas. The callback receives the parent of both servers' directories.
    pub fn form_with(
        detect: Duration,
        mebibytes: u32,
        keys: &str,
        prepare: impl FnOnce(&Path) -> io::Result<()>,
        service: impl FnOnce(&Path) -> io::Result<String>,
    ) -> io::Result<Self> {
        Self::form_from(ClusterOptions::with_detect(detect)?, mebibytes, keys, prepare, service)
    }

    /// Like `form_with`, with the timing and the binary of `make`.
    pub fn form_from(
        mut make: ClusterOptions,
        mebibytes: u32,
        keys: &str,
        prepare: impl FnOnce(&Path) -> io::Result<()>,
        service: impl FnOnce(&Path) -> io::Result<String>,
    ) -> io::Result<Self> {
        (make.servers, make.cluster) = (2, Witness::section("register"));
        Self::form_as(make, mebibytes, keys, prepare, service)
    }

    /// Five voting servers, of which the first three have a replica. The methods that ask a server for the status know
    /// only the first two.
    pub fn form_with_three_replicas(
        detect: Duration,
        mebibytes: u32,
        service: impl FnOnce(&Path) -> io::Result<String>,
    ) -> io::Result<Self> {
        let make = ClusterOptions { servers: 5, group_size: 3, ..ClusterOptions::with_detect(detect)? };
        Self::form_as(make, mebibytes, "", |_| Ok(()), service)
    }

    fn form_as(
        mut make: ClusterOptions,
        mebibytes: u32,
        keys: &str,
        prepare: impl FnOnce(&Path) -> io::Result<()>,
        service: impl FnOnce(&Path) -> io::Result<String>,
    ) -> io::Result<Self> {
        let areas = tempfile::Builder::new().prefix("tasuki-areas-").tempdir()?;
        // Services run as their own users.
        fs::set_permissions(areas.path(), fs::Permissions::from_mode(0o755))?;
        let area_path = |server: &str, what: &str| areas.path().join(server).join(what).display().to_string();
        let mut own = Vec::new();
        for server in &NAMES[..make.servers.min(make.group_size)] {
            fs::create_dir_all(areas.path().join(server))?;
            let (data, metadata) = (area_path(server, "data"), area_path(server, "meta"));
            own.push(format!("{server} = {{ data = \"{data}\", metadata = \"{metadata}\" }}"));
        }
        prepare(areas.path())?;
        let mount = areas.path().join("mnt");
        make.group = format!(
            r#"
[[group.resource]]
name = "{DISK}"
type = "mirror_disk"
data = "{data}"
metadata = "{metadata}"
per_server = {{ {own} }}
size = "{mebibytes} MiB"
mount = "{mount}"
{keys}
on_start_failure = {{ retries = 1000, failovers = 1, final = "none" }}
"#,
            data = area_path(NAMES[0], "data"),
            metadata = area_path(NAMES[0], "meta"),
            own = own.join(", "),
            mount = mount.display(),
        );
        make.service = Some(service(&mount)?);
        let cluster = Cluster::prepare(make)?.form()?;
        Ok(Self { cluster, mount, areas })
    }

    /// The disk's status from the first server that answers.
    pub fn disk(&self) -> io::Result<Value> {
        let on = (0..2).find(|server| self.cluster.lab().is_on(*server));
        self.disk_on(on.ok_or_else(|| io::Error::other("every server is off"))?)
    }

    /// The disk's status from one server.
    pub fn disk_on(&self, server: usize) -> io::Result<Value> {
        let shown = self.cluster.tasuki(server, &["mirror", "status", DISK, "--json"])?;
        let stderr = || String::from_utf8_lossy(&shown.stderr).into_owned();
        let all: Value = serde_json::from_slice(&shown.stdout)
            .map_err(|error| io::Error::other(format!("{error}: {}", stderr())))?;
        all.get(0).cloned().ok_or_else(|| io::Error::other("there is no such disk"))
    }

    /// A path in a server's directory of areas.
    #[must_use]
    pub fn place(&self, server: usize, what: &str) -> PathBuf {
        self.areas.path().join(NAMES[server]).join(what)
    }

    /// Runs a shell script on a server, in the disk's mount point. The error contains its output.
    pub fn on_disk(&self, server: usize, script: &str) -> io::Result<String> {
        let text = format!("cd {} && {script}", self.mount.display());
        let done = self.cluster.lab().run(server, &["sh", "-ec", &text])?;
        match done.status.success() {
            true => Ok(String::from_utf8_lossy(&done.stdout).into_owned()),
            false => Err(io::Error::other(format!("{script}: {}", String::from_utf8_lossy(&done.stderr)))),
        }
    }

    /// Runs a `tasuki` command on a server; returns whether it succeeded, and its output.
    pub fn said(&self, server: usize, args: &[&str]) -> io::Result<(bool, String)> {
        let done = self.cluster.tasuki(server, args)?;
        let text = [done.stdout, done.stderr].concat();
        Ok((done.status.success(), String::from_utf8_lossy(&text).into_owned()))
    }

    /// Runs a `tasuki` command on a server; returns its output, as an error if it failed.
    pub fn must(&self, server: usize, args: &[&str]) -> io::Result<String> {
        match self.said(server, args)? {
            (true, output) => Ok(output),
            (false, output) => self.told(Err(io::Error::other(format!("{args:?}: {output}")))),
        }
    }

    /// Pushes the initial configuration with more keys for the disk, each ending in a newline.
    pub fn push_keys(&self, keys: &str) -> io::Result<()> {
        let kind = "type = \"mirror_disk\"\n";
        self.cluster.push(0, &self.cluster.config().replace(kind, &format!("{kind}{keys}")))
    }

    /// Kills the secondary's mirror process, and waits until its replica is reopened and in sync again.
    pub fn restart_secondary_process(&self, secondary: usize) -> io::Result<()> {
        let before = self.disk()?["generation"].as_u64();
        self.cluster.mirror_process(secondary)?.signal(Signal::SIGKILL)?;
        // The replica may be back in sync before a poll sees it outdated.
        self.await_disk("generation without the secondary", |disk| disk["generation"].as_u64() > before)?;
        self.await_whole()
    }

    /// Fails unless every line that the writer has had acknowledged is in the file `ledger` on the disk.
    pub fn check_ledger(&self, writer: &Writer) -> io::Result<()> {
        let acknowledged = writer.count();
        let missing = writer.missing(&self.on_disk(self.active()?, "cat ledger")?, acknowledged);
        if !missing.is_empty() {
            return self.told(Err(io::Error::other(format!("{LOST_WRITES}: the ledger lacks {missing:?}"))));
        }
        println!("{acknowledged} acknowledged lines, none is missing");
        Ok(())
    }

    /// Waits until the disk's status, from the first server that answers, satisfies `is_so`.
    pub fn await_disk(&self, what: &str, is_so: impl Fn(&Value) -> bool) -> io::Result<()> {
        let waited = await_true(what, || Ok(self.disk().is_ok_and(|disk| is_so(&disk))));
        self.told(waited)
    }

    /// Waits until every server that answers reports this many in-sync replicas. One server is not enough:
    /// just after a start it reports stale state.
    pub fn await_good(&self, copies: usize) -> io::Result<()> {
        let good = |disk: Value| disk["good"].as_array().is_some_and(|good| good.len() == copies);
        let waited = await_true(&format!("{copies} good copies"), || {
            let on = (0..2).filter(|server| self.cluster.lab().is_on(*server));
            let shown: Vec<Value> = on.filter_map(|server| self.disk_on(server).ok()).collect();
            Ok(!shown.is_empty() && shown.into_iter().all(good))
        });
        self.told(waited)
    }

    /// Waits for the server that runs the group.
    pub fn active(&self) -> io::Result<usize> {
        let found = await_some("an active server", || Ok(self.cluster.active_and_leader().ok()));
        self.told(found).map(|(active, _)| active)
    }

    /// Waits until the cluster is fully healthy again.
    pub fn await_whole(&self) -> io::Result<()> {
        self.await_good(2)?;
        let whole = self.cluster.await_whole();
        self.told(whole)
    }

    /// Waits until `more` further lines of the writer are acknowledged.
    pub fn await_lines(&self, writer: &Writer, more: usize) -> io::Result<()> {
        let waited = writer.wait_for(more, Duration::from_secs(120));
        self.told(waited)
    }

    /// Appends the servers' last log lines to an error.
    pub fn told<T>(&self, outcome: io::Result<T>) -> io::Result<T> {
        outcome.map_err(|error| {
            let shown = (0..2).map(|server| self.cluster.tasuki(server, &["mirror", "detail", DISK]));
            let shown: Vec<String> =
                shown.flatten().map(|done| String::from_utf8_lossy(&done.stdout).into_owned()).collect();
            io::Error::other(format!("{error}\n{}\n{}", shown.join("\n"), self.cluster.last_words(60)))
        })
    }
}

// Former names.
#[doc(hidden)]
pub use self::MirroredCluster as Mirrored;
