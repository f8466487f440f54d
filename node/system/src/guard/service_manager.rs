//! Tells systemd when the start of Tasuki's unit is complete, by the protocol of `sd_notify(3)`.
//!
//! The node creates a file in the run directory once its API answers. The guard cannot try the API's socket itself,
//! because that is in the data directory, whose storage may hang.

use std::{
    ffi::OsString,
    fs, io,
    os::{
        linux::net::SocketAddrExt as _,
        unix::{
            ffi::OsStrExt as _,
            net::{SocketAddr, UnixDatagram},
        },
    },
    path::{Path, PathBuf},
    time::Duration,
};

use tasuki_core::time::Timestamp;

/// Set by systemd for the guard alone, which does not pass it on.
pub(super) const NOTIFY_SOCKET: &str = "NOTIFY_SOCKET";
/// After this, the start counts as complete without the API, so that a node that cannot start does not hold up the boot.
const START_TIMEOUT: Duration = Duration::from_secs(60);

fn marker(run_dir: &Path) -> PathBuf {
    run_dir.join("api-answers")
}

/// For the node: tells the guard that the API answers.
///
/// # Errors
/// If the run directory is not writable.
pub fn report_api_answers(run_dir: &Path) -> io::Result<()> {
    fs::write(marker(run_dir), "")
}

/// A start that systemd waits for.
pub(super) struct PendingStart {
    socket: OsString,
    marker: PathBuf,
    /// `None` once the start has timed out.
    deadline: Option<Timestamp>,
}

impl PendingStart {
    /// Must be called before the node starts.
    pub(super) fn new(socket: OsString, run_dir: &Path, now: Timestamp) -> Self {
        let _an_earlier_node_may_have_left_none = fs::remove_file(marker(run_dir));
        Self { socket, marker: marker(run_dir), deadline: Some(now + START_TIMEOUT) }
    }

    /// Sends what is due, without blocking. Returns whether nothing is left to send.
    pub(super) fn advance(&mut self, now: Timestamp) -> bool {
        if self.marker.exists() {
            return self.send("READY=1\nSTATUS=").is_ok();
        }
        if self.deadline.is_some_and(|deadline| now >= deadline)
            && self.send("READY=1\nSTATUS=The node has not started yet; the journal says why").is_ok()
        {
            self.deadline = None;
        }
        false
    }

    fn send(&self, message: &str) -> io::Result<()> {
        let address = match self.socket.as_bytes().strip_prefix(b"@") {
            Some(name) => SocketAddr::from_abstract_name(name)?,
            None => SocketAddr::from_pathname(&self.socket)?,
        };
        let socket = UnixDatagram::unbound()?;
        socket.set_nonblocking(true)?;
        socket.send_to_addr(message.as_bytes(), &address).map(drop)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn received(systemd: &UnixDatagram) -> Option<String> {
        let mut buffer = [0; 200];
        systemd.set_nonblocking(true).unwrap();
        systemd.recv(&mut buffer).ok().map(|length| String::from_utf8_lossy(&buffer[..length]).into_owned())
    }

    #[test]
    fn the_start_is_complete_when_the_api_of_this_guards_node_answers() {
        let run = tempfile::tempdir().unwrap();
        let systemd = UnixDatagram::bind(run.path().join("notify")).unwrap();
        report_api_answers(run.path()).unwrap();
        let mut start = PendingStart::new(run.path().join("notify").into(), run.path(), Timestamp(0));
        assert_eq!(
            (start.advance(Timestamp(1)), received(&systemd)),
            (false, None),
            "an earlier node's report"
        );
        report_api_answers(run.path()).unwrap();
        assert!(start.advance(Timestamp(2)));
        assert_eq!(received(&systemd).unwrap(), "READY=1\nSTATUS=");
    }

    #[test]
    fn a_node_that_does_not_start_holds_up_the_boot_for_a_minute_and_is_named_until_it_does() {
        let run = tempfile::tempdir().unwrap();
        let name = format!("tasuki-test-{}", std::process::id());
        let systemd = UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(&name).unwrap()).unwrap();
        let mut start = PendingStart::new(format!("@{name}").into(), run.path(), Timestamp(0));
        let late = Timestamp(0) + START_TIMEOUT;
        assert!(!start.advance(late));
        assert!(received(&systemd).unwrap().starts_with("READY=1\nSTATUS=The node has not started"));
        assert_eq!((start.advance(late), received(&systemd)), (false, None));
        report_api_answers(run.path()).unwrap();
        assert!(start.advance(late));
        assert_eq!(received(&systemd).unwrap(), "READY=1\nSTATUS=");
    }
}
