//! What a cluster of the laboratory is made of: its settings and its program.

use std::{io, path::PathBuf, time::Duration};

use tasuki_core::membership::knob::LEAST;

use super::SERVERS;

/// What a cluster is made with.
#[derive(Clone, Debug)]
pub struct Make {
    /// The knob.
    pub detect: Duration,
    /// The cluster sets the knob itself.
    pub automatic: bool,
    /// Down to this, then.
    pub least: Duration,
    /// Its program.
    pub program: PathBuf,
    /// How many servers: at most as many as there are [`NAMES`](super::NAMES).
    pub servers: usize,
    /// Which groups there are.
    pub groups: Groups,
    /// More of the section `[cluster]`: one key a line.
    pub cluster: String,
    /// More of every group's section: one key a line.
    pub group: String,
    /// Another service than the demonstration one: its command line, to which the floating address is
    /// added.
    pub service: Option<String>,
    /// The nice value that guards are started with.
    pub nice: i32,
    /// The level of the registry at which members are held back until [`super::Cluster::run_as`].
    pub hold: Option<u32>,
}

/// What a member is started with.
#[derive(Clone, Debug)]
pub struct Version {
    /// Its program.
    pub program: PathBuf,
    /// The level of the registry at which it is held back.
    pub hold: Option<u32>,
}

impl Version {
    /// What members are started with at first.
    #[must_use]
    pub fn of(make: &Make) -> Self {
        Self { program: make.program.clone(), hold: make.hold }
    }

    /// What the program finds in its environment.
    pub(crate) fn environment(&self) -> impl Iterator<Item = (&'static str, String)> {
        self.hold.map(|level| ("TASUKI_HOLD_LEVEL", level.to_string())).into_iter()
    }
}

/// The groups of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Groups {
    /// [`GROUP`](super::GROUP), at home on the first server.
    One,
    /// One a server, named by [`super::Cluster::group_of`], which goes home by itself when it can.
    OnEveryServer,
}

impl Make {
    /// With the program that was built with this test or benchmark.
    ///
    /// # Errors
    /// When it was not built.
    pub fn with_detect(detect: Duration) -> io::Result<Self> {
        let (servers, groups) = (SERVERS.len(), Groups::One);
        let (cluster, group) = (String::new(), String::new());
        let (program, service, nice, hold) = (program()?, None, 0, None);
        let (automatic, least) = (false, LEAST);
        Ok(Self { detect, automatic, least, program, servers, groups, cluster, group, service, nice, hold })
    }

    /// The same with what a cluster gets that says nothing of `detect`.
    ///
    /// # Errors
    /// When the program was not built.
    pub fn automatic() -> io::Result<Self> {
        Ok(Self { automatic: true, ..Self::with_detect(Duration::from_secs(1))? })
    }
}

/// The program beside the running test or benchmark, or the one that `TASUKI_PROGRAM` names.
///
/// # Errors
/// When it was not built.
pub fn program() -> io::Result<PathBuf> {
    if let Some(given) = std::env::var_os("TASUKI_PROGRAM") {
        return Ok(given.into());
    }
    // target/debug/deps/NAME-HASH or target/debug/NAME
    let exe = std::env::current_exe()?;
    let found = exe.ancestors().skip(1).take(2).map(|folder| folder.join("tasuki")).find(|it| it.is_file());
    found.ok_or_else(|| io::Error::other("the program is not built; run `cargo build -p tasuki` first"))
}

/// The same with what `tasuki guard` turns into, where that lies beside it: what is installed on a server.
///
/// # Errors
/// When it was not built.
pub fn programs() -> io::Result<Vec<PathBuf>> {
    let program = program()?;
    let guard = program.with_file_name("tasuki-guard");
    Ok([program, guard].into_iter().filter(|file| file.is_file()).collect())
}
