//! The settings and the binary of a lab cluster.

use std::{io, path::PathBuf, process::Command, time::Duration};

use tasuki_core::membership::adaptive_detect::LEAST;

use super::{DETECT, SERVERS};

/// Options for creating a cluster.
#[derive(Clone, Debug)]
pub struct ClusterOptions {
    /// The failure detection timeout.
    pub detect: Duration,
    /// The cluster adapts `detect` itself.
    pub automatic: bool,
    /// The minimum of an automatic `detect`.
    pub least: Duration,
    pub program: PathBuf,
    /// At most the number of [`NAMES`](super::NAMES).
    pub servers: usize,
    /// The most servers in a group's list.
    pub group_size: usize,
    pub groups: Groups,
    /// Extra keys for `[cluster]`, one per line.
    pub cluster: String,
    /// Extra keys for every group's section, one per line.
    pub group: String,
    /// The command line of a service that replaces the demo service. The floating IP address is appended.
    pub service: Option<String>,
    /// The nice value with which the guards start; by default that of `tasuki.service`.
    pub nice: i32,
    /// The feature level at which members are held until [`super::Cluster::run_as`].
    pub hold: Option<u32>,
}

/// The binary and feature level that a member runs.
#[derive(Clone, Debug)]
pub struct Version {
    pub program: PathBuf,
    /// The feature level at which the member is held.
    pub hold: Option<u32>,
}

impl Version {
    /// The initial version of all members.
    #[must_use]
    pub fn of(make: &ClusterOptions) -> Self {
        Self { program: make.program.clone(), hold: make.hold }
    }

    /// The binary's environment variables.
    pub(crate) fn environment(&self) -> impl Iterator<Item = (&'static str, String)> {
        self.hold.map(|level| ("TASUKI_HOLD_LEVEL", level.to_string())).into_iter()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Groups {
    /// [`GROUP`](super::GROUP), whose home is the first server.
    One,
    /// One group per server, named by [`super::Cluster::group_of`], with automatic failback.
    OnEveryServer,
}

fn nice_of_the_unit() -> io::Result<i32> {
    let unit = include_str!("../../../deploy/systemd/tasuki.service");
    let nice = unit.lines().find_map(|line| line.strip_prefix("Nice=")?.parse().ok());
    nice.ok_or_else(|| io::Error::other("tasuki.service has no Nice="))
}

impl ClusterOptions {
    /// Uses the binary that was built with this test or benchmark. Fails if it is missing.
    pub fn with_detect(detect: Duration) -> io::Result<Self> {
        let (servers, groups) = (SERVERS.len(), Groups::One);
        let (cluster, group) = (String::new(), String::new());
        let (program, service, nice, hold) = (program()?, None, nice_of_the_unit()?, None);
        let (automatic, least) = (false, LEAST);
        Ok(Self {
            detect,
            automatic,
            least,
            program,
            servers,
            group_size: usize::MAX,
            groups,
            cluster,
            group,
            service,
            nice,
            hold,
        })
    }

    /// For tests that are not about timing.
    pub fn new() -> io::Result<Self> {
        Self::with_detect(DETECT)
    }

    /// Like `with_detect`, with the default, automatic `detect`.
    pub fn automatic() -> io::Result<Self> {
        Ok(Self { automatic: true, ..Self::with_detect(Duration::from_secs(1))? })
    }
}

/// The binary that was built with the running test or benchmark, or the one that `TASUKI_PROGRAM` names.
pub fn program() -> io::Result<PathBuf> {
    if let Some(given) = std::env::var_os("TASUKI_PROGRAM") {
        return Ok(given.into());
    }
    crate::process::built_file("tasuki")
        .ok_or_else(|| io::Error::other("the program is not built; run `cargo build -p tasuki` first"))
}

/// Under `cargo bench`, rebuilds the binary, unless `TASUKI_PROGRAM` names one.
pub fn build_for_benchmark() -> io::Result<()> {
    let is_given = std::env::var_os("TASUKI_PROGRAM").is_some();
    let Some(cargo) = std::env::var_os("CARGO").filter(|_| !is_given) else { return Ok(()) };
    let done =
        Command::new(cargo).args(["build", "--quiet", "--profile", "bench", "-p", "tasuki"]).status()?;
    if done.success() { Ok(()) } else { Err(io::Error::other("the program could not be built")) }
}

/// The binaries installed on a server: that one, and the one that `tasuki guard` executes, if it is next to
/// it.
pub fn programs() -> io::Result<Vec<PathBuf>> {
    let program = program()?;
    let guard = program.with_file_name("tasuki-guard");
    Ok([program, guard].into_iter().filter(|file| file.is_file()).collect())
}
