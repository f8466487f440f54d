//! How one of two servers holds back in the tie-break while its own network links are down.
//!
//! A fencing device or a voting file may be reachable without the cluster's networks. A server whose cables are pulled
//! could then win, and exclude the only server that clients can reach. These rules only ever delay a claim, so no safety rule
//! depends on them.

use std::{net::IpAddr, time::Duration};

use super::fencing::PORT_FORWARDING_TIME;
use crate::{
    config::{Network, NetworkUse, ResourceKind},
    ids::ServerName,
    registry::State,
    time::Timestamp,
};

/// Twice the head start of the server that runs more groups, so that a peer with a link claims first.
const YIELDED_BEATS: u32 = 4;

/// What it means for clients that a server has no link to any of its networks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Clients {
    /// None of those networks is public. A direct cable also loses its carrier when the peer loses its power.
    Unaffected,
    /// One is public, but it may still be a direct cable, with the clients on a network that Tasuki does not know.
    MayBeCutOff,
    /// There are virtual IPs, and all belong to those networks.
    CutOff,
}

impl Clients {
    fn of(state: &State, server: &ServerName) -> Self {
        let public: Vec<&Network> = networks(state, server)
            .map(|(_, it)| it)
            .filter(|it| it.uses.contains(&NetworkUse::Public))
            .collect();
        let groups = state.groups.values().filter_map(|entry| entry.config.as_ref());
        let resources = groups.flat_map(|config| config.value.resources.values());
        let mut virtual_ips = resources
            .filter_map(|resource| match &resource.kind {
                ResourceKind::FloatingIp(ip) => Some(*ip.per_server.get(server).unwrap_or(&ip.address)),
                _ => None,
            })
            .peekable();
        if public.is_empty() {
            Self::Unaffected
        } else if virtual_ips.peek().is_some()
            && virtual_ips.all(|ip| public.iter().any(|it| it.contains(ip)))
        {
            Self::CutOff
        } else {
            Self::MayBeCutOff
        }
    }
}

/// The networks on which a server has an address, each with that address.
pub fn networks<'a>(
    state: &'a State,
    server: &ServerName,
) -> impl Iterator<Item = (IpAddr, &'a Network)> + use<'a> {
    let addresses = state.servers.get(server).into_iter().flat_map(|entry| &entry.config.value.addresses);
    addresses
        .filter_map(|(name, address)| Some((*address, state.settings.as_ref()?.value.networks.get(name)?)))
}

/// Why a server does not fence its peer yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FencingPostponed {
    #[error("this server has no link to any of the cluster's networks, so it does not fence the other")]
    NoLink,
    #[error(
        "this server's links have just returned, so it lets the switch ports begin to forward before it fences"
    )]
    PortsMayBlock,
}

/// Whether this server has a link to any of the cluster's networks, and since when.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OwnLinks {
    #[default]
    Up,
    Down {
        since: Timestamp,
    },
    /// A link has returned, but the two servers have not communicated since.
    Returned {
        at: Timestamp,
    },
}

impl OwnLinks {
    /// `last_exchange`: when the two servers last communicated.
    pub fn observe(&mut self, has_link: bool, last_exchange: Timestamp, now: Timestamp) {
        *self = match (*self, has_link) {
            (Self::Down { .. }, true) => Self::Returned { at: now },
            (Self::Returned { at }, true) if last_exchange >= at => Self::Up,
            (Self::Up | Self::Returned { .. }, false) => Self::Down { since: now },
            (unchanged, _) => unchanged,
        };
    }

    #[must_use]
    pub fn postpones_fencing(
        self,
        state: &State,
        me: &ServerName,
        now: Timestamp,
    ) -> Option<FencingPostponed> {
        let allowance = state.settings.as_ref()?.value.startup_wait.min(PORT_FORWARDING_TIME);
        let is_recent = |time| now.since(time) < allowance;
        match (self, Clients::of(state, me)) {
            (Self::Up, _) | (_, Clients::Unaffected) => None,
            (Self::Down { .. }, Clients::CutOff) => Some(FencingPostponed::NoLink),
            (Self::Down { since }, Clients::MayBeCutOff) => {
                is_recent(since).then_some(FencingPostponed::NoLink)
            }
            (Self::Returned { at }, _) => is_recent(at).then_some(FencingPostponed::PortsMayBlock),
        }
    }

    /// The further delay before a claim by record. It is short, because losing a claim powers nothing off.
    #[must_use]
    pub fn claim_delay(self, state: &State, me: &ServerName, beat: Duration) -> Duration {
        let is_cut_off = matches!(self, Self::Down { .. }) && Clients::of(state, me) == Clients::CutOff;
        if is_cut_off { beat * YIELDED_BEATS } else { Duration::ZERO }
    }
}
