//! Pauses a server as a hypervisor pauses a virtual machine: the cgroup freezer stops its guard, node and
//! resources at once. Its network stack keeps running and queues incoming packets.

use std::{fs, io, path::PathBuf};

use super::{Lab, presence::control_group};

/// A server that can be frozen.
#[derive(Debug)]
pub struct Pause {
    /// The cgroup of the guard and the node.
    own: PathBuf,
    /// The cgroup of the resources.
    resources: PathBuf,
}

impl Lab {
    /// Moves a server's guard and node into a cgroup that can be frozen; later nodes inherit it. Needs cgroup
    /// v2 with the freezer, and a running guard.
    pub fn can_pause(&self, server: usize) -> io::Result<Pause> {
        let missing = || io::Error::other("there are no control groups (version 2) here");
        let resources = control_group(self, server).ok_or_else(missing)?;
        let name = resources.file_name().ok_or_else(missing)?.to_string_lossy().into_owned();
        let root = resources.parent().and_then(|path| path.parent()).ok_or_else(missing)?;
        let own = root.join(format!("tasuki-lab-{name}"));
        fs::create_dir_all(&own)?;
        let pause = Pause { own, resources };
        for subcommand in ["guard", "node"] {
            for process in self.processes(server, &["tasuki", subcommand])? {
                fs::write(pause.own.join("cgroup.procs"), process.pid.to_string())?;
            }
        }
        Ok(pause)
    }
}

impl Pause {
    pub fn freeze(&self) -> io::Result<()> {
        self.set("1")
    }

    /// Thaws the resources before the guard, which is the worst-case order.
    pub fn thaw(&self) -> io::Result<()> {
        self.set("0")
    }

    fn set(&self, state: &str) -> io::Result<()> {
        fs::write(self.resources.join("cgroup.freeze"), state)?;
        fs::write(self.own.join("cgroup.freeze"), state)
    }
}

impl Drop for Pause {
    fn drop(&mut self) {
        // Frozen processes could not be killed with their machine.
        let _thawed = self.thaw();
        let _it_goes_with_its_last_process = fs::remove_dir(&self.own);
    }
}
