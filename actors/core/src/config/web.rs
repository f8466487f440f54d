//! The group that `[web]` generates: an ordinary group with a floating IP address for the web manager.

use std::net::IpAddr;

use super::{GroupConfig, ResourceKind};

pub const WEB_GROUP: &str = "WebManager";
/// The name of its address.
pub const WEB_ADDRESS: &str = "WebManagerFIP1";
/// The comment that distinguishes the generated group from a user's group of the same name.
pub const WEB_COMMENT: &str = "made by [web]: the web manager answers here";

/// The address of the web manager, where this is its group.
#[must_use]
pub fn web_address(name: &str, group: &GroupConfig) -> Option<IpAddr> {
    if name != WEB_GROUP || group.comment != WEB_COMMENT {
        return None;
    }
    match &group.resources.get(&WEB_ADDRESS.into())?.kind {
        ResourceKind::FloatingIp(floating) => Some(floating.address),
        _ => None,
    }
}
