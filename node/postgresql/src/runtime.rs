//! The files that the supervisor shares with the actions and the node. They belong to root and to one boot, and are
//! never on the database's disk.

use std::{
    fs::{self, File, TryLockError},
    io::{self, Write as _},
    os::unix::fs::{FileExt as _, OpenOptionsExt as _},
    thread,
    time::Duration,
};

use nix::unistd::Pid;

use crate::{
    Result, fail,
    files::at,
    parameters::{Environment, Parameters},
    registry::now,
    until,
};

/// The prefix of a status that fails the health check.
pub(crate) const FAILED: &str = "failed: ";
/// Each file is overwritten in place, with one write of this length.
const LENGTH: usize = 512;

#[derive(Debug)]
pub(crate) struct Runtime {
    /// The supervisor holds a lock on it for as long as it lives.
    pid: File,
    actions: File,
    /// Locked while one supervisor replaces another.
    handover: File,
    status: File,
    server: File,
    caught_up: File,
    leading: File,
}

/// The PostgreSQL server that should be running.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Started {
    /// Zero if it has exited at once.
    pub postmaster: i32,
    pub is_primary: bool,
}

/// Releases a lock when it is dropped.
pub(crate) struct Locked<'a>(&'a File);

impl Drop for Locked<'_> {
    fn drop(&mut self) {
        let _ends_with_the_process_anyway = self.0.unlock();
    }
}

impl Runtime {
    pub fn open(environment: &Environment) -> Result<Self> {
        let open = |suffix| open_file(environment, suffix);
        Ok(Self {
            pid: open("pid")?,
            actions: open("lock")?,
            handover: open("handover")?,
            status: open("status")?,
            server: open("server")?,
            caught_up: open("caught-up")?,
            leading: open("leading")?,
        })
    }

    pub fn supervisor(&self) -> Option<Pid> {
        match self.pid.try_lock_shared().map(|()| Locked(&self.pid)) {
            Err(TryLockError::WouldBlock) => {
                read(&self.pid).parse().ok().filter(|pid| *pid > 1).map(Pid::from_raw)
            }
            _ => None,
        }
    }

    /// Returns `false` if there is one already.
    pub fn become_supervisor(&self) -> io::Result<bool> {
        if self.supervisor().is_some() {
            return Ok(false);
        }
        write(&self.pid, &std::process::id().to_string())?;
        self.pid.lock().map(|()| true)
    }

    /// The lock would outlast this process if one of its threads waits for a disk.
    pub fn resign(&self) -> io::Result<()> {
        self.pid.unlock()
    }

    /// Serialises the supervisor's rounds with promotion and demotion.
    pub fn exclusive(&self) -> io::Result<Locked<'_>> {
        self.actions.lock().map(|()| Locked(&self.actions))
    }

    pub fn exclusive_within(&self, limit: Duration) -> Option<Locked<'_>> {
        until(limit, || self.actions.try_lock().is_ok()).then(|| Locked(&self.actions))
    }

    pub fn handover(&self) -> io::Result<Locked<'_>> {
        self.handover.lock().map(|()| Locked(&self.handover))
    }

    pub fn status(&self) -> String {
        read(&self.status)
    }

    pub fn set_status(&self, text: &str) -> io::Result<()> {
        write(&self.status, &text.replace('\n', " "))
    }

    /// Sets the status, and logs it if it is new.
    pub fn report(&self, parameters: &Parameters, status: &str) {
        let without_lag = |status: &str| status.split(", lag").next().map(str::to_owned);
        let is_new = without_lag(&self.status()) != without_lag(status);
        let _the_next_round_repeats_it = self.set_status(status);
        if is_new {
            let (log, line) = (parameters.directory.join("log/agent.log"), format!("{} {status}\n", now()));
            // The disk may hang or be full.
            let _logged = thread::Builder::new().spawn(move || {
                File::options().create(true).append(true).open(log)?.write_all(line.as_bytes())
            });
        }
    }

    /// `None` if PostgreSQL was stopped on purpose, or is supervised by an earlier version.
    pub fn started(&self) -> Option<Started> {
        let text = read(&self.server);
        let (postmaster, role) = text.split_once(' ')?;
        Some(Started { postmaster: postmaster.parse().ok()?, is_primary: role == "primary" })
    }

    pub fn set_started(&self, started: Option<Started>) -> io::Result<()> {
        let role = |started: Started| if started.is_primary { "primary" } else { "standby" };
        write(&self.server, &started.map(|it| format!("{} {}", it.postmaster, role(it))).unwrap_or_default())
    }

    /// The postmaster that has caught up with its upstream server. Its data cannot have been restored since.
    pub fn caught_up(&self) -> Option<Pid> {
        read(&self.caught_up).parse().ok().map(Pid::from_raw)
    }

    pub fn set_caught_up(&self, postmaster: Option<Pid>) -> io::Result<()> {
        write(&self.caught_up, &postmaster.map(|pid| pid.to_string()).unwrap_or_default())
    }

    /// Whether this instance has the group's role in a standby cluster. It then counts as promoted, but accepts no writes.
    pub fn is_leading(&self) -> bool {
        !read(&self.leading).is_empty()
    }

    pub fn set_leading(&self, is_leading: bool) -> io::Result<()> {
        write(&self.leading, if is_leading { "leading" } else { "" })
    }
}

impl Started {
    /// A process that has exited has no working directory, even before it is reaped.
    pub fn is_running(self) -> bool {
        fs::read_link(format!("/proc/{}/cwd", self.postmaster)).is_ok()
    }
}

/// Opens or creates one of the resource's files.
pub(crate) fn open_file(environment: &Environment, suffix: &str) -> Result<File> {
    let (Some(directory), Some(resource)) =
        (environment.get("HA_RSCTMP"), environment.get("OCF_RESOURCE_INSTANCE"))
    else {
        return fail("only the cluster can run this agent");
    };
    let path = format!("{directory}/postgresql-{resource}.{suffix}");
    let file = File::options().read(true).write(true).create(true).truncate(false).mode(0o600).open(&path);
    Ok(file.map_err(at(path.as_ref()))?)
}

fn read(file: &File) -> String {
    let mut buffer = [0; LENGTH];
    let length = file.read_at(&mut buffer, 0).unwrap_or(0);
    String::from_utf8_lossy(&buffer[..length]).trim().to_owned()
}

fn write(file: &File, text: &str) -> io::Result<()> {
    let mut bytes = text.as_bytes().to_vec();
    bytes.resize(LENGTH, b' ');
    file.write_all_at(&bytes, 0)
}
