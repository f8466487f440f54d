//! Follows a watched address's interface through a rename, and keeps the server's own address first on it.

use std::{net::IpAddr, sync::PoisonError};

use tokio::{task::spawn_blocking, time::Instant};

use super::{RETRY_INTERVAL, Watcher};
use crate::{
    address::{
        find_held,
        network::{Network, NetworkSnapshot},
        primary, subnet,
    },
    isolation::IsolationLock,
};

/// The kernel's limit for a label, in bytes.
const MAX_LABEL_LEN: usize = 15;

/// Whether a floating address precedes the server's own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum AddressOrder {
    Right,
    WrongSince(Instant),
    /// A demotion has failed, and is not tried again.
    StaysWrong,
}

impl Watcher {
    /// Follows the interface by its index. A removed address returns to the original name if an interface has that, as
    /// when a bridge takes over the name of its port.
    pub(super) fn follow_rename(&mut self, snapshot: &NetworkSnapshot) {
        let index = self.index;
        let same = snapshot.links.iter().find(|link| Some(link.index) == index);
        let is_there =
            snapshot.addresses.iter().any(|one| Some(one.index) == index && one.address == self.held.address);
        let link = if is_there { same } else { snapshot.link(&self.original_device).or(same) };
        if let Some(link) = link.filter(|link| link.name != self.held.device) {
            let held = &mut self.held;
            tracing::info!(address = %held.address, from = held.device, to = link.name, "its interface was renamed");
            let label = held.label.as_ref().map(|label| label.replacen(&held.device, &link.name, 1));
            held.label = label.filter(|label| label.len() <= MAX_LABEL_LEN).or(held.label.take());
            held.device.clone_from(&link.name);
            self.is_record_stale = true;
        }
        self.is_record_stale = self.is_record_stale && !self.update_record();
    }

    /// Both locks keep a record that the guard or a stop is removing from being written again (R49).
    fn update_record(&self) -> bool {
        let Some(defence) = &self.defence else { return true };
        let not_isolated = self.isolation.as_ref().map(IsolationLock::try_share);
        if matches!(not_isolated, Some(None)) {
            return false;
        }
        let ours = self.restore_permit.lock().unwrap_or_else(PoisonError::into_inner);
        *ours && defence.owner.update_record(&self.held).is_ok()
    }

    /// Gives way to an own address that came later, so that this one is not the source of outgoing connections.
    pub(super) async fn keep_secondary(&mut self, snapshot: &NetworkSnapshot, network: &Network) {
        let found = find_held(&self.held, &snapshot.links, &snapshot.addresses).filter(|found| {
            let mut subnet = snapshot.addresses.iter().filter(|other| primary::shares_subnet(found, other));
            subnet
                .find(|other| !network.is_floating(other.address))
                .is_some_and(|next| next.secondary && self.may_be_own(next.address))
        });
        match (found, self.order) {
            (None, _) => self.order = AddressOrder::Right,
            // A floating address looks like an own one until its watch has begun.
            (Some(_), AddressOrder::Right) => self.order = AddressOrder::WrongSince(Instant::now()),
            (Some(found), AddressOrder::WrongSince(since))
                if !found.secondary && since.elapsed() >= RETRY_INTERVAL && self.holds_lease() =>
            {
                self.demote().await;
            }
            _ => {}
        }
    }

    /// The removal of a temporary address would take this one along if it were behind it.
    fn may_be_own(&self, address: IpAddr) -> bool {
        let mut own = self.defence.as_ref().map(|defence| defence.owner.own_addresses()).unwrap_or_default();
        own.retain(|own| subnet::same_subnet(*own, address, self.held.prefix));
        own.is_empty() || own.contains(&address)
    }

    async fn demote(&mut self) {
        let (held, ours) = (self.held.clone(), self.restore_permit.clone());
        let not_isolated = self.permit().await;
        let demoted = spawn_blocking(move || {
            let _until_it_is_added = not_isolated;
            let ours = ours.lock().unwrap_or_else(PoisonError::into_inner);
            if *ours { primary::demote(&held) } else { Ok(()) }
        });
        self.order = if let Ok(Err(error)) = demoted.await {
            tracing::warn!(address = %self.held.address, %error, "it remains the source of outgoing connections");
            AddressOrder::StaysWrong
        } else {
            AddressOrder::WrongSince(Instant::now())
        };
    }
}
