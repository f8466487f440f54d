//! Answers another machine's claim of a watched address (R39).

use std::{io, net::IpAddr};

use tokio::time::Instant;

use super::{MIN_DEFEND_INTERVAL, Watcher};
use crate::address::{
    conflict::{DEFEND_INTERVAL, Rival, Stamp},
    error::Loss,
    frame::{self, Mac, Sighting},
    is_present,
    netlink::Netlink,
    packet::Listener,
    probe::own_macs,
    remove_now,
};

/// The next claim of the address, including our own. Never resolves on a link without neighbours.
pub(super) async fn next_claim(
    listener: Option<&Listener>,
    address: IpAddr,
) -> io::Result<(Mac, Option<Stamp>)> {
    let Some(listener) = listener else { return std::future::pending().await };
    loop {
        let heard = listener.receive().await?;
        if let Some(Sighting::Claimed(mac)) = frame::sighting(&heard, address) {
            return Ok((mac, frame::stamp(&heard, address)));
        }
    }
}

impl Watcher {
    pub(super) fn stamp(&self) -> Option<Stamp> {
        self.defence.as_ref()?.owner.stamp()
    }

    pub(super) fn holds_lease(&self) -> bool {
        self.defence.as_ref().is_none_or(|defence| defence.owner.holds_lease())
    }

    pub(super) fn is_recorded(&self) -> bool {
        self.defence.as_ref().is_none_or(|defence| defence.owner.is_recorded())
    }

    /// The foreign host with which a conflict is open.
    pub(super) fn foreign_host(&self) -> Option<Mac> {
        self.defence.as_ref()?.conflict().rival()
    }

    pub(super) fn on_claim(&mut self, mac: Mac, stamp: Option<Stamp>) -> Result<(), Loss> {
        if self.foreign_host() != Some(mac) && self.is_own(mac) {
            return Ok(());
        }
        let (address, device) = (self.held.address, self.held.device.clone());
        match Rival::of(self.stamp(), stamp, self.is_settling()) {
            Rival::Successor => {
                // Here and not by the caller: nothing may delay it.
                if let Err(error) = remove_now(std::slice::from_ref(&self.held)) {
                    tracing::error!(%address, device, %error, "cannot remove an address that another host announces");
                }
                return Err(Loss::Conflict { address, mac, device });
            }
            Rival::Predecessor if self.may_defend() => {
                tracing::warn!(%address, %mac, device, "a previous owner announces the address; announcing it again");
                if self.last_announced.is_none_or(|last| last.elapsed() >= MIN_DEFEND_INTERVAL) {
                    self.announce();
                }
                self.burst_start = Instant::now();
            }
            Rival::Predecessor => {}
            Rival::Foreign => self.on_foreign_claim(mac),
        }
        Ok(())
    }

    fn on_foreign_claim(&mut self, mac: Mac) {
        let Some(defence) = self.defence.clone() else { return };
        // An absent address is in no conflict. The probe before its restore finds the host.
        if !self.restore_state.is_in_place() && self.foreign_host().is_none() {
            return;
        }
        let now = Instant::now();
        let began = defence.conflict().on_claim(mac, now);
        let interval = if self.is_settling() { MIN_DEFEND_INTERVAL } else { DEFEND_INTERVAL };
        if self.may_defend() && defence.conflict().allows_defence(interval, now) {
            self.announce();
        }
        if let Some(event) = began {
            defence.owner.report(event);
        }
    }

    pub(super) fn on_query_due(&self) {
        let Some(defence) = &self.defence else { return };
        let ended = defence.conflict().on_query_due(Instant::now());
        match ended {
            Some(event) => defence.owner.report(event),
            None => self.query(),
        }
    }

    pub(super) fn query(&self) {
        if let Some(listener) = &self.listener
            && let Err(error) = listener.socket.query()
        {
            tracing::debug!(address = %self.held.address, %error, "query failed");
        }
    }

    /// Without a lease or the address, an announcement could draw the clients away from a new owner.
    fn may_defend(&self) -> bool {
        self.holds_lease() && is_present(&self.held).unwrap_or(false)
    }

    fn is_own(&mut self, mac: Mac) -> bool {
        // Our hardware addresses may have changed since the last snapshot (bonding).
        if !self.own_macs.contains(&mac)
            && let Ok(links) = Netlink::open().and_then(|mut netlink| netlink.links())
        {
            self.own_macs = own_macs(&links);
        }
        self.own_macs.contains(&mac)
    }
}
