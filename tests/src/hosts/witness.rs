//! A witness process on the client's machine.

use std::{
    fs::{self, OpenOptions},
    io,
    path::PathBuf,
    process::{Child, Stdio},
    thread,
};

use nix::sys::signal::Signal;
use tasuki_proto::v1 as wire;

use super::{Cluster, Version, await_true};
use crate::network::Network;

pub const WITNESS: &str = "ruru";

/// A witness that has joined a cluster. It is stopped on drop.
pub struct Witness<'a> {
    cluster: &'a Cluster,
    dir: PathBuf,
    version: Version,
    child: Option<Child>,
}

impl<'a> Witness<'a> {
    /// Its configuration, for [`super::ClusterOptions::cluster`].
    #[must_use]
    pub fn section(kind: &str) -> String {
        format!("\n[[witness]]\nname = \"{WITNESS}\"\naddress = \"10.77.0.1\"\nkind = \"{kind}\"\n")
    }

    /// Joins the witness and starts it.
    pub fn join(cluster: &'a Cluster) -> io::Result<Self> {
        let dir = cluster.lab().folder().join(WITNESS);
        let mut witness = Self { cluster, dir, version: Version::of(cluster.make()), child: None };
        witness.enrol()?;
        witness.start()?;
        Ok(witness)
    }

    /// Leaves, and joins with a new token. A running witness process keeps running.
    pub fn rejoin(&self) -> io::Result<()> {
        let name = self.cluster.calls().status(&self.cluster.data(0))?.cluster;
        self.run(&["leave", &name, "--yes"])?;
        self.enrol()
    }

    fn enrol(&self) -> io::Result<()> {
        let token = self.cluster.calls().token(&self.cluster.data(0), WITNESS)?;
        self.run(&["join", &Network::Public.address(0).to_string(), "--token", &token, "--name", WITNESS])
    }

    fn run(&self, args: &[&str]) -> io::Result<()> {
        let mut command = self.cluster.lab().client().command(&self.cluster.make().program);
        let done = command.arg("witness").args(args).arg("--data").arg(&self.dir).output()?;
        if done.status.success() { Ok(()) } else { Err(io::Error::other(format!("{done:?}"))) }
    }

    pub fn start(&mut self) -> io::Result<()> {
        let log = OpenOptions::new().create(true).append(true).open(self.log())?;
        let mut command = self.cluster.lab().client().command(&self.version.program);
        command.envs(self.version.environment()).args(["witness", "--data"]).arg(&self.dir);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log);
        self.child = Some(command.spawn()?);
        Ok(())
    }

    fn log(&self) -> PathBuf {
        self.dir.with_extension("log")
    }

    /// Sets the version that it runs from its next start.
    pub fn run_as(&mut self, version: Version) {
        self.version = version;
    }

    /// Kills it, as a power loss would.
    pub fn kill(&mut self) -> io::Result<()> {
        self.signal(Signal::SIGKILL)?;
        if let Some(mut child) = self.child.take() {
            child.wait()?;
        }
        Ok(())
    }

    /// Sends this signal, as systemd does for a stop or a restart, and waits for its exit.
    pub fn end_by(&mut self, signal: Signal) -> io::Result<()> {
        self.signal(signal)?;
        let Some(child) = &mut self.child else { return Ok(()) };
        await_true("the witness's exit", || Ok(child.try_wait()?.is_some()))
    }

    fn signal(&self, signal: Signal) -> io::Result<()> {
        let processes = self.cluster.lab().client().processes()?;
        let mut own = processes.iter().filter(|process| process.words.iter().any(|arg| arg == "witness"));
        own.try_for_each(|process| process.signal(signal))
    }

    fn state(&self, server: usize) -> Option<i32> {
        let status = self.cluster.calls().status(&self.cluster.data(server)).ok()?;
        status.servers.iter().find(|one| one.name == WITNESS).map(|witness| witness.state)
    }

    /// Waits until both servers report this state for it.
    pub fn await_state(&self, wanted: wire::ServerState) -> io::Result<()> {
        let both = || Ok((0..2).all(|server| self.state(server) == Some(i32::from(wanted))));
        await_true("what the servers say of the witness", both)
    }
}

impl Drop for Witness<'_> {
    fn drop(&mut self) {
        if thread::panicking() {
            let log = fs::read_to_string(self.log()).unwrap_or_default();
            println!("the witness said:\n{log}\n{}", self.cluster.last_words(40));
        }
        if let Err(error) = self.kill() {
            println!("the witness was not ended: {error}");
        }
    }
}
