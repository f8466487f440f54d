//! The protocol between guard and node: one JSON message per packet, over a `SOCK_SEQPACKET` pair that the
//! node inherits as its standard input.

use std::{
    io,
    os::fd::{AsFd, OwnedFd},
    time::Duration,
};

use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, recv, send, socketpair};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tasuki_core::{
    config::OnHang,
    membership::hang::WatchedComponent,
    registry::state::AfterStop,
    time::{Timestamp, millis},
};

/// Set for the node: the socket's descriptor. It is standard input, so that the node needs no unsafe call to
/// own it.
pub const SOCKET_VARIABLE: &str = "TASUKI_GUARD_FD";
/// Set for the node: the guard's pid.
pub const GUARD_PID_VARIABLE: &str = "TASUKI_GUARD_PID";
/// The variable with the number of nodes that the guard has started, this one included.
pub const STARTS_VARIABLE: &str = "TASUKI_NODE_STARTS";
/// Set by a guard that stops systemd units, which older ones do not.
pub const ENDS_UNITS_VARIABLE: &str = "TASUKI_GUARD_ENDS_UNITS";
/// Set by a guard whose frozen units do not block systemd, as those of older ones do.
pub(super) const FREEZES_UNITS_VARIABLE: &str = "TASUKI_GUARD_FREEZES_UNITS";
/// Set by a guard that can isolate resources: it is new enough, and has the cgroup freezer.
pub const ISOLATES_VARIABLE: &str = "TASUKI_GUARD_ISOLATES";
/// Set by a guard that starts the mirror process, which older ones do not.
pub const MIRRORS_VARIABLE: &str = "TASUKI_GUARD_MIRRORS";
/// Set by a guard whose executable can be a resource's subreaper, which older ones cannot.
pub(super) const REAPS_VARIABLE: &str = "TASUKI_GUARD_REAPS";
/// Maximum size of a packet.
const PACKET_LIMIT: usize = 4096;

/// From the node to its guard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "say", rename_all = "snake_case")]
pub enum ToGuard {
    /// The cluster's configured timing.
    Times {
        #[serde(with = "millis")]
        lease: Duration,
        /// The guard's time to stop everything after lease expiry.
        #[serde(with = "millis")]
        guard_budget: Duration,
        /// The action when a part of the node hangs.
        #[serde(default)]
        on_hang: OnHang,
    },
    /// Extends the lease to `end`.
    Renew {
        /// Boot clock.
        end: Timestamp,
    },
    /// Releases the lease. Answered with the same id once nothing runs (R7).
    EndLease {
        /// Chosen by the node.
        id: u64,
    },
    /// The isolation policy is in its file: the node may survive lease expiry (R43).
    HasPolicy,
    /// Ends an isolation, if `until` has not passed. The policy names the groups that resume.
    Resume {
        id: u64,
        /// The expiry of the lease under which the node wrote the policy, on the boot clock.
        until: Timestamp,
    },
    /// Starts the mirror process, unless it runs (R46).
    StartMirror,
    /// Self-fence: stop everything, including this node, as at lease expiry.
    StandDown {
        /// For the log.
        why: String,
    },
    /// Reset the machine at once, without stopping anything first.
    Reset {
        /// For the log.
        why: String,
    },
    /// A liveness heartbeat from one part of the node.
    Alive {
        part: WatchedComponent,
        /// Boot clock.
        at: Timestamp,
    },
    /// A watcher has found that a part of the node hangs.
    Hangs {
        /// For the log.
        why: String,
    },
    /// This server is shutting down, and `after` follows. `None` cancels that.
    Leaves {
        /// The action on the machine.
        after: Option<AfterStop>,
    },
    /// The node has stopped cleanly and is about to exit. The guard exits with it.
    Leave {
        /// The action on the machine.
        after: AfterStop,
    },
}

/// From the guard to its node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "say", rename_all = "snake_case")]
pub enum ToNode {
    /// The first packet.
    Welcome {
        /// The expiry of a previous node's lease, if that is still valid. Running resources may then be
        /// adopted (R6).
        lease_end: Option<Timestamp>,
        /// The timeout of the guard's watchdog, in milliseconds.
        #[serde(default)]
        watchdog_ms: Option<u64>,
    },
    /// The lease has expired, and the resources are being isolated. Repeated after each renewal.
    Isolated { id: u64 },
    /// The frozen resources run again.
    Resumed {
        #[serde(with = "millis")]
        isolated_for: Duration,
    },
    /// Nothing runs, and the lease has ended.
    LeaseEnded {
        /// The id of the request.
        id: u64,
    },
    /// Stop cleanly, then leave.
    Stop,
}

/// A non-blocking, close-on-exec socket pair.
///
/// # Errors
/// If it cannot be created.
pub fn pair() -> io::Result<(OwnedFd, OwnedFd)> {
    let flags = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    Ok(socketpair(AddressFamily::UNIX, SocketType::SEQPACKET, flags, None)?)
}

/// Sends one packet, whole.
///
/// # Errors
/// `WouldBlock` when the other side does not read; anything else when it is gone.
pub fn send_message(socket: impl AsFd, message: &impl Serialize) -> io::Result<()> {
    let packet = serde_json::to_vec(message)?;
    if packet.len() > PACKET_LIMIT {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, "packet too long"));
    }
    send(socket, &packet, SendFlags::NOSIGNAL | SendFlags::DONTWAIT)?;
    Ok(())
}

/// Receives one packet; `None` when the other side is gone.
///
/// # Errors
/// `WouldBlock` when there is none; `InvalidData` when it cannot be understood.
pub fn receive_message<T: DeserializeOwned>(socket: impl AsFd) -> io::Result<Option<T>> {
    let mut packet = [0; PACKET_LIMIT];
    let (length, _) = match recv(socket, &mut packet[..], RecvFlags::DONTWAIT) {
        Err(rustix::io::Errno::CONNRESET) => return Ok(None),
        other => other?,
    };
    if length == 0 {
        return Ok(None);
    }
    let text = packet.get(..length).unwrap_or_default();
    serde_json::from_slice(text).map(Some).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}

// Former names.
#[doc(hidden)]
pub use self::{receive_message as hear, send_message as say};
