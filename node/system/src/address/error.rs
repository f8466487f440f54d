//! Errors of floating IP addresses, with their remedies.

use std::{fmt, io, net::IpAddr};

use super::frame::Mac;

/// Why an address could not be added or removed. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub enum AddressError {
    /// No interface carries the address's subnet.
    #[error("no interface that is up carries {address}/{prefix}; found {present}")]
    NoInterface {
        address: IpAddr,
        prefix: u8,
        /// The addresses that the interfaces have, for the message.
        present: String,
    },
    /// The address is on this machine already, and Tasuki did not put it there.
    #[error("{address} is already configured on {device} of this server, not by Tasuki")]
    AlreadyConfigured { address: IpAddr, device: String },
    /// Another machine answers for the address.
    #[error("{address} is in use: {mac} answers for it on {device}")]
    Duplicate {
        address: IpAddr,
        /// The machine that answered.
        mac: Mac,
        device: String,
    },
    /// The interface is missing, down or has no carrier.
    #[error("interface {device} {state}")]
    DeviceUnusable { device: String, state: DeviceState },
    /// An address that cannot move between servers.
    #[error("{address}/{prefix} cannot be a floating address: {reason}")]
    Unsuitable { address: IpAddr, prefix: u8, reason: &'static str },
    #[error("not permitted to {what}")]
    NotPermitted { what: &'static str },
    /// The kernel refused for another reason.
    #[error("cannot {what}: {source}")]
    Kernel {
        what: &'static str,
        #[source]
        source: io::Error,
    },
}

/// Why an interface cannot carry an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeviceState {
    Missing,
    /// Administratively down.
    Down,
    /// Up, but without a link partner.
    NoCarrier,
}

impl fmt::Display for DeviceState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Missing => "does not exist",
            Self::Down => "is down",
            Self::NoCarrier => "has no carrier (cable, switch port or bond members)",
        })
    }
}

impl AddressError {
    /// The stable code; `docs/errors` has a page for each.
    #[must_use]
    pub fn code(&self) -> &'static str {
        match self {
            Self::NoInterface { .. } => "TSK-1401",
            Self::AlreadyConfigured { .. } => "TSK-1402",
            Self::Duplicate { .. } => "TSK-1403",
            Self::DeviceUnusable { .. } => "TSK-1404",
            Self::Unsuitable { .. } => "TSK-1405",
            Self::NotPermitted { .. } => "TSK-1406",
            Self::Kernel { .. } => "TSK-1407",
        }
    }

    /// The remedy, in one sentence.
    #[must_use]
    pub fn remedy(&self) -> &'static str {
        match self {
            Self::NoInterface { .. } => {
                "give an interface of this server an address in that subnet, correct address or prefix, or name the \
                 interface as ADDRESS%DEVICE"
            }
            Self::AlreadyConfigured { .. } => {
                "choose another floating address, or remove this one from the server's own network configuration"
            }
            Self::Duplicate { .. } => {
                "find the machine with that hardware address and free the address there, or choose another one"
            }
            Self::DeviceUnusable { .. } => "correct the interface's name, bring it up, or check its cable",
            Self::Unsuitable { .. } => "choose an unused host address of the clients' subnet",
            Self::NotPermitted { .. } => {
                "run as root, or grant CAP_NET_ADMIN and CAP_NET_RAW; without them only loopback addresses can be used"
            }
            Self::Kernel { .. } => "see the kernel's error in this message, and the system log",
        }
    }

    /// Whether the error may be transient (no carrier, no interface, no address in the subnet yet), so that a
    /// start waits instead of failing.
    #[must_use]
    pub fn may_pass(&self) -> bool {
        matches!(self, Self::NoInterface { .. } | Self::DeviceUnusable { .. })
    }

    /// The message with its code and remedy.
    #[must_use]
    pub fn with_remedy(&self) -> String {
        format!("{}: {self}; {}", self.code(), self.remedy())
    }

    pub(super) fn kernel(what: &'static str, source: io::Error) -> Self {
        match source.raw_os_error() {
            Some(nix::libc::EPERM) => Self::NotPermitted { what },
            _ => Self::Kernel { what, source },
        }
    }
}

/// How a held address was lost. Transient conditions are not losses.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Loss {
    /// A later owner announces it, or another machine took it while it was absent. It is no longer here (R39).
    #[error("TSK-1410: {address} is announced by {mac} on {device}: dropped here at once")]
    Conflict {
        address: IpAddr,
        /// The machine that announces it.
        mac: Mac,
        device: String,
    },
    /// Another program removed it, and it cannot be added again.
    #[error("TSK-1411: {address} was removed from {device}, not by Tasuki, and cannot be put back: {why}")]
    Removed {
        address: IpAddr,
        device: String,
        /// The kernel's error.
        why: String,
    },
}
