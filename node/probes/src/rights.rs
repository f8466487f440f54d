//! The privileges of helper processes.

use std::fmt::Display;

use nix::unistd::{Gid, Uid, geteuid, setgroups, setresgid, setresuid};
use rustix::thread::{
    CapabilitySet, CapabilitySets, capabilities, set_capabilities, set_keep_capabilities, set_no_new_privs,
};

/// The id of the user `nobody`, the kernel's overflow id.
const NOBODY: u32 = 65534;

/// The privileges that a probe type needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rights {
    /// The user `nobody`, with `CAP_NET_RAW` for ICMP.
    Few,
    /// The node's own.
    Node,
}

impl Rights {
    /// The plain name of [`Self::Few`].
    pub const UNPRIVILEGED: Self = Self::Few;

    /// The helper's command-line argument.
    pub(crate) fn as_argument(self) -> &'static str {
        match self {
            Self::Few => "unprivileged",
            Self::Node => "privileged",
        }
    }
}

/// Drops all privileges but `CAP_NET_RAW`, for this process and its children. Must be called before a second
/// thread exists.
pub(crate) fn drop_privileges() -> Result<(), String> {
    let failed = |step: &'static str| move |error: &dyn Display| format!("{step}: {error}");
    let kept = capabilities(None).map_err(|error| failed("capabilities")(&error))?.permitted;
    let kept = kept & CapabilitySet::NET_RAW;
    if geteuid().is_root() {
        let (user, group) = (Uid::from_raw(NOBODY), Gid::from_raw(NOBODY));
        setgroups(&[]).map_err(|error| failed("groups")(&error))?;
        setresgid(group, group, group).map_err(|error| failed("group")(&error))?;
        set_keep_capabilities(true).map_err(|error| failed("keeping capabilities")(&error))?;
        setresuid(user, user, user).map_err(|error| failed("user")(&error))?;
    }
    let sets = CapabilitySets { effective: kept, permitted: kept, inheritable: CapabilitySet::empty() };
    set_capabilities(None, sets).map_err(|error| failed("capabilities")(&error))?;
    set_no_new_privs(true).map_err(|error| failed("no new privileges")(&error))
}
