//! Long-lived TCP sessions from the lab's client, and a service that accepts them.

use std::{
    fs,
    io::{self, Read as _, Write as _},
    net::{Shutdown, SocketAddr, TcpStream},
    path::{Path, PathBuf},
    process::Command,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use super::{await_some, poll_interval};
use crate::network::Lab;

/// The pause between two exchanges, short enough that every disturbance meets one in flight.
const EXCHANGE_INTERVAL: Duration = Duration::from_millis(50);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// The files of an echo service that can also record when it runs.
pub struct EchoService {
    dir: tempfile::TempDir,
}

impl EchoService {
    pub const PORT: u16 = 8081;

    /// Why this host cannot run the service, if it cannot.
    #[must_use]
    pub fn impossible() -> Option<String> {
        Command::new(python()).arg("--version").output().is_err().then(|| "`python3` is missing".to_owned())
    }

    pub fn install() -> io::Result<Self> {
        let dir = tempfile::Builder::new().prefix("tasuki-echo-").tempdir()?;
        fs::write(dir.path().join("service.py"), include_str!("session_service.py"))?;
        Ok(Self { dir })
    }

    /// The command line. No word contains a space.
    #[must_use]
    pub fn command(&self, port: u16) -> String {
        format!("{} -IS {} {port}", python(), self.dir.path().join("service.py").display())
    }

    /// A group's resource that only echoes.
    #[must_use]
    pub fn resource(&self, name: &str) -> String {
        exec_resource(name, &self.command(Self::PORT))
    }

    /// A group's resource that also counts its [`ticks`](Self::ticks).
    #[must_use]
    pub fn ticking_resource(&self, name: &str, port: u16) -> String {
        exec_resource(name, &format!("{} {}", self.command(port), self.prefix(name).display()))
    }

    /// Grows by one for every 10 ms in which the resource runs on this server.
    #[must_use]
    pub fn ticks(&self, name: &str, server: &str) -> u64 {
        fs::metadata(self.prefix(name).with_extension(server)).map_or(0, |file| file.len())
    }

    fn prefix(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }
}

fn exec_resource(name: &str, command: &str) -> String {
    format!("\n[[group.resource]]\nname = \"{name}\"\ntype = \"exec\"\nstart = \"{command}\"\nwait = false\n")
}

/// Prefers the system's interpreter: a version manager's wrapper is slow and starts more processes.
fn python() -> &'static str {
    if Path::new("/usr/bin/python3").exists() { "/usr/bin/python3" } else { "python3" }
}

/// One connection that is in constant use and never reconnects.
pub struct Session {
    stream: TcpStream,
    exchanges: Arc<AtomicU64>,
    thread: JoinHandle<()>,
}

impl Session {
    /// Connects to an [`EchoService`], waiting until it listens.
    pub fn echo(lab: &Lab, target: SocketAddr) -> io::Result<Self> {
        let connect =
            || lab.client().on_network(|| TcpStream::connect_timeout(&target, CONNECT_TIMEOUT).ok());
        Self::over(await_some("connection to the echo service", connect)?, |stream| {
            stream.write_all(b".")?;
            stream.read_exact(&mut [0])
        })
    }

    /// Repeats `exchange` until it fails. Fails if the first one does.
    pub fn over(
        mut stream: TcpStream,
        exchange: impl Fn(&mut TcpStream) -> io::Result<()> + Send + 'static,
    ) -> io::Result<Self> {
        stream.set_read_timeout(Some(super::LIMIT))?;
        exchange(&mut stream)?;
        let exchanges = Arc::new(AtomicU64::new(0));
        let (mut used, counted) = (stream.try_clone()?, Arc::clone(&exchanges));
        let thread = thread::spawn(move || {
            while exchange(&mut used).is_ok() {
                counted.fetch_add(1, Ordering::Relaxed);
                thread::sleep(EXCHANGE_INTERVAL);
            }
        });
        Ok(Self { stream, exchanges, thread })
    }

    /// Whether an exchange that begins from now on completes within `limit`. After an outage, TCP's backoff
    /// can delay it for as long again.
    #[must_use]
    pub fn is_alive(&self, limit: Duration) -> bool {
        let count = || self.exchanges.load(Ordering::Relaxed);
        let (began, wanted) = (Instant::now(), count() + 2);
        while count() < wanted {
            if self.thread.is_finished() || began.elapsed() > limit {
                return false;
            }
            thread::sleep(poll_interval(began));
        }
        true
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        // Ends the thread. The peer may have reset the connection already.
        let _ = self.stream.shutdown(Shutdown::Both);
    }
}
