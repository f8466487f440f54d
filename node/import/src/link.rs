//! Infers the subnet of a link between servers, for sources that give addresses without a prefix length.

use std::net::IpAddr;

use crate::{Location, Model, subnet::Subnet};

/// Addresses with fewer common bits than this are taken to be routed.
const MIN_PREFIX: u8 = 8;

/// The name of a network that contains all `addresses`; `None`, with a remark, if there can be none.
pub(crate) fn shared_network(
    model: &mut Model,
    at: &Location,
    addresses: &[IpAddr],
    uses: &[&'static str],
) -> Option<String> {
    let first = *addresses.first()?;
    let usual = if first.is_ipv4() { 24 } else { 64 };
    let has_all = |prefix: &u8| addresses.iter().all(|one| Subnet::around(first, *prefix).contains(*one));
    let list = addresses.iter().map(IpAddr::to_string).collect::<Vec<_>>().join(", ");
    let Some(prefix) = (MIN_PREFIX..=usual).rev().find(has_all) else {
        model.unsupported(at.clone(), format!("{list} have no subnet in common, so this link is not used"));
        return None;
    };
    if prefix == usual {
        return Some(model.network(first, None, uses));
    }
    model.note(
        at.clone(),
        format!("{list} are not in one /{usual}; without --network, a /{prefix} is assumed"),
    );
    Some(model.network(first, Some(prefix), uses))
}
