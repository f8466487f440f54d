//! Watches a held address: repeats its announcement, restores it when it is removed or its interface is
//! recreated, and answers the claims of other machines.
//!
//! Announcements are repeated because one may be lost or sent while the link is down, and a stale cache makes
//! a service unreachable for minutes. After a takeover two servers may claim the address: the new owner, and
//! an old one that was paused and has not yet noticed that its lease expired. The new owner defends the
//! address, and the old one drops it at once (R39). [`conflict`](super::conflict) tells them from a foreign host.

mod claims;
mod interface;

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use tokio::{
    sync::oneshot,
    task::{JoinHandle, spawn_blocking},
    time::{Instant, sleep, sleep_until},
};

use self::{claims::next_claim, interface::AddressOrder};
use super::{
    HeldAddress, add,
    conflict::Defence,
    error::{AddressError, Loss},
    frame::Mac,
    link_of,
    netlink::Link,
    network::{Network, NetworkSnapshot},
    packet::{Listener, PacketSocket, close_in_background},
    probe::{own_macs, probe_duplicate},
    restore::{RestoreState, Step},
};
use crate::isolation::{HeldLock, IsolationLock};

/// Retry interval for a missing address when nothing has changed.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// Announcement interval after the settling period, for neighbours that missed the earlier ones.
const STEADY_ANNOUNCE_INTERVAL: Duration = Duration::from_secs(10);
/// Minimum interval between announcements that answer a previous owner, or any claim in the settling period.
const MIN_DEFEND_INTERVAL: Duration = Duration::from_millis(20);

/// The settling period for an address that a lost server still answers for.
const CONTESTED_SETTLE_PERIOD: Duration = Duration::from_secs(600);

/// How an address is watched.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WatchOptions {
    /// The settling period, during which the owner announces often, and answers every claim at
    /// once. Two leases for a new address, zero for an adopted one.
    pub settle: Duration,
    /// Probe whether a lost server's kernel still answers for the address.
    pub asks: bool,
}

impl WatchOptions {
    /// For an address just acquired.
    #[must_use]
    pub fn acquired(two_leases: Duration) -> Self {
        Self { settle: two_leases, asks: false }
    }

    /// For an address taken over from a lost server, without duplicate detection.
    #[must_use]
    pub fn taken_over(two_leases: Duration) -> Self {
        Self { settle: two_leases, asks: true }
    }

    /// For an address that this server has had for a while.
    #[must_use]
    pub fn adopted() -> Self {
        Self { settle: Duration::ZERO, asks: false }
    }
}

/// Dropping it ends the watch. The address stays, but is no longer restored.
#[derive(Debug)]
pub struct Watch {
    task: Option<JoinHandle<()>>,
    restore_permit: RestorePermit,
    /// A loopback address is never lost, but the receiver must not believe that the watch ended.
    _loss_tx: Option<oneshot::Sender<Loss>>,
}

/// Whether the address may be restored. Locked during a restore, so that none happens after the watch is
/// dropped.
type RestorePermit = Arc<Mutex<bool>>;

impl Drop for Watch {
    fn drop(&mut self) {
        *self.restore_permit.lock().unwrap_or_else(PoisonError::into_inner) = false;
        if let Some(task) = &self.task {
            task.abort();
        }
    }
}

/// Starts watching a held address. Needs a tokio runtime.
///
/// The receiver resolves when the address is lost, after it has been removed here. Transient conditions are
/// not losses: the address stays without a carrier, and is restored if it is removed.
#[must_use]
pub fn watch(
    network: &Network,
    held: &HeldAddress,
    options: WatchOptions,
) -> (Watch, oneshot::Receiver<Loss>) {
    watch_under(None, network, held, options)
}

/// Like [`watch`], under a guard that removes the address for an isolation. It is restored afterwards (R43).
#[must_use]
pub fn watch_under(
    isolation: Option<IsolationLock>,
    network: &Network,
    held: &HeldAddress,
    options: WatchOptions,
) -> (Watch, oneshot::Receiver<Loss>) {
    watch_defended(None, isolation, network, held, options)
}

/// Like [`watch_under`]. With a [`Defence`], the claim of a foreign host is no loss: it is reported and answered.
#[must_use]
pub fn watch_defended(
    defence: Option<Arc<Defence>>,
    isolation: Option<IsolationLock>,
    network: &Network,
    held: &HeldAddress,
    options: WatchOptions,
) -> (Watch, oneshot::Receiver<Loss>) {
    let (report, lost) = oneshot::channel();
    let ours = RestorePermit::new(Mutex::new(true));
    if held.loopback {
        return (Watch { task: None, restore_permit: ours, _loss_tx: Some(report) }, lost);
    }
    let mut watcher = Watcher {
        held: held.clone(),
        original_device: held.device.clone(),
        is_record_stale: false,
        order: AddressOrder::Right,
        _floating: network.mark_floating(held.address),
        options,
        defence,
        isolation,
        was_isolated: false,
        restore_permit: ours.clone(),
        restore_state: RestoreState::default(),
        index: None,
        link: None,
        listener: None,
        own_macs: Vec::new(),
        started: Instant::now(),
        burst_start: Instant::now(),
        last_announced: None,
    };
    // Listen before spawning, so that no frame is missed.
    if let Ok(now) = NetworkSnapshot::capture() {
        watcher.listen_on(link_of(held, &now.links, &now.addresses));
    }
    let network = network.clone();
    let run = async move {
        // The caller may have dropped the receiver.
        let _ = report.send(watcher.run(network).await);
    };
    (Watch { task: Some(tokio::spawn(run)), restore_permit: ours, _loss_tx: None }, lost)
}

struct Watcher {
    held: HeldAddress,
    /// The name of the interface when the watch began.
    original_device: String,
    /// The record has a former name of the interface.
    is_record_stale: bool,
    order: AddressOrder,
    _floating: Arc<()>,
    options: WatchOptions,
    defence: Option<Arc<Defence>>,
    isolation: Option<IsolationLock>,
    /// The address is absent because of an isolation, so its return needs no warning.
    was_isolated: bool,
    restore_permit: RestorePermit,
    restore_state: RestoreState,
    /// The last known index of the interface.
    index: Option<u32>,
    /// The interface as it was when the listener was opened.
    link: Option<Link>,
    listener: Option<Listener>,
    own_macs: Vec<Mac>,
    started: Instant,
    /// The start of the current burst of announcements.
    burst_start: Instant,
    last_announced: Option<Instant>,
}

impl Drop for Watcher {
    fn drop(&mut self) {
        if let Some(listener) = self.listener.take() {
            close_in_background(listener);
        }
    }
}

impl Watcher {
    /// Runs until the address is lost.
    async fn run(mut self, mut network: Network) -> Loss {
        let mut step = self.check(&mut network).await;
        if self.options.asks && step.is_ok() {
            self.probe_previous_owner().await;
        } else if !self.is_settling() && self.stamp().is_some() {
            self.query(); // an adopted address may be in a conflict that the previous node knew of
        }
        loop {
            if let Err(loss) = step {
                tracing::warn!("{loss}");
                return loss;
            }
            let settle = self.options.settle.max(Duration::from_secs(1));
            let next_announcement =
                Instant::now() + until_next_announcement(self.last_announced, self.burst_start, settle);
            let in_place = self.restore_state.is_in_place();
            let has_work = !self.restore_state.is_confirmed()
                || self.link.is_none()
                || self.is_record_stale
                || matches!(self.order, AddressOrder::WrongSince(_));
            let next_query = self.defence.as_ref().and_then(|defence| defence.conflict().next_query());
            step = tokio::select! {
                biased;
                claim = next_claim(self.listener.as_ref(), self.held.address) => match claim {
                    Ok((mac, stamp)) => self.on_claim(mac, stamp),
                    Err(error) => {
                        // "Network is down" is reported once. The next snapshot shows the cause.
                        tracing::debug!(address = %self.held.address, %error, "listening was interrupted");
                        sleep(MIN_DEFEND_INTERVAL).await;
                        Ok(())
                    }
                },
                () = network.changed() => self.check(&mut network).await,
                () = sleep(RETRY_INTERVAL), if has_work => self.check(&mut network).await,
                () = sleep_until(next_announcement), if in_place => {
                    self.announce();
                    Ok(())
                }
                () = sleep_until(next_query.unwrap_or(next_announcement)), if next_query.is_some() => {
                    self.on_query_due();
                    Ok(())
                }
            };
        }
    }

    /// A lost server's kernel answers for the address until it is removed there. In that case, keep
    /// announcing for as long as an operator may need to deal with that server (R36, R39).
    async fn probe_previous_owner(&mut self) {
        self.announce();
        if let Err(error @ AddressError::Duplicate { .. }) = probe_duplicate(&self.held).await {
            tracing::warn!(%error, "the lost server still answers for the address; taking it over regardless");
            self.options.settle = self.options.settle.max(CONTESTED_SETTLE_PERIOD);
            self.restart_announcements();
        }
    }

    /// Whether the previous owner may still claim the address.
    fn is_settling(&self) -> bool {
        self.started.elapsed() < self.options.settle
    }

    /// Acts on the latest snapshot.
    async fn check(&mut self, network: &mut Network) -> Result<(), Loss> {
        if self.is_withdrawn() {
            self.was_isolated = true;
            drop(self.permit().await);
            // The guard has put it back, unless its interface was gone or it waits for a dependency.
            if super::is_present(&self.held).unwrap_or(false) {
                self.was_isolated = false;
                self.restart_announcements();
            }
        }
        let Some(snapshot) = network.snapshot() else { return Ok(()) };
        self.own_macs = own_macs(&snapshot.links);
        self.follow_rename(&snapshot);
        self.keep_secondary(&snapshot, network).await;
        let mac_before = self.link.as_ref().map(|link| link.mac);
        self.listen_on(snapshot.link(&self.held.device));
        let has_new_mac = mac_before.zip(self.link.as_ref()).is_some_and(|(mac, link)| mac != link.mac);
        match self.restore_state.next(snapshot.address_state(&self.held), Instant::now()) {
            Step::Rest if !(has_new_mac && self.restore_state.is_in_place()) => Ok(()),
            Step::Rest | Step::Announce => {
                self.restart_announcements();
                Ok(())
            }
            Step::PutBack { ask } => self.restore(ask).await,
        }
    }

    /// Whether the guard has removed the address for an isolation. That of an exempt group stays.
    fn is_withdrawn(&self) -> bool {
        let is_isolated = self.isolation.as_ref().is_some_and(|lock| lock.try_share().is_none());
        is_isolated && !super::is_present(&self.held).unwrap_or(false)
    }

    fn permit(&self) -> impl Future<Output = Option<HeldLock>> + use<> {
        let lock = self.isolation.clone();
        async move { Some(lock?.permit().await) }
    }

    /// Listens on the interface that has the name now. It may have been recreated, renamed or, like a bond, have
    /// changed its hardware address.
    fn listen_on(&mut self, link: Option<&Link>) {
        self.index = link.map(|link| link.index).or(self.index);
        let which = |link: &Link| (link.index, link.mac, link.name.clone());
        if self.link.as_ref().map(which) == link.map(which) {
            return;
        }
        if let Some(before) = self.listener.take() {
            close_in_background(before);
        }
        let opened = link.map(|link| PacketSocket::open(link, self.held.address)).transpose();
        match opened.and_then(|socket| socket.flatten().map(Listener::new).transpose()) {
            Ok(listener) => (self.listener, self.link) = (listener, link.cloned()),
            Err(error) => {
                tracing::warn!(address = %self.held.address, %error, "cannot listen on its interface");
                self.link = None; // retried at the next check
            }
        }
    }

    /// Restores the address after it was removed or its interface was recreated.
    async fn restore(&mut self, ask: bool) -> Result<(), Loss> {
        let HeldAddress { address, device, .. } = self.held.clone();
        if !self.is_recorded() {
            return Ok(());
        }
        // A known foreign host would answer the probe.
        let is_defended = self.foreign_host().is_some() && self.holds_lease();
        if ask
            && !self.is_settling()
            && !is_defended
            && let Err(AddressError::Duplicate { address, mac, device }) = probe_duplicate(&self.held).await
        {
            return Err(Loss::Conflict { address, mac, device });
        }
        let (held, ours) = (self.held.clone(), self.restore_permit.clone());
        let not_isolated = self.permit().await;
        if !self.is_recorded() {
            return Ok(());
        }
        let put = spawn_blocking(move || {
            let _until_it_is_added = not_isolated;
            let ours = ours.lock().unwrap_or_else(PoisonError::into_inner);
            if *ours { add(&held) } else { Ok(false) }
        });
        match put.await {
            Ok(Ok(added)) => {
                self.restore_state.mark_restored();
                if added && !std::mem::take(&mut self.was_isolated) {
                    tracing::warn!(
                        "TSK-1411: {address} was removed from {device}, not by Tasuki; it is back"
                    );
                }
                if added {
                    self.restart_announcements();
                }
                Ok(())
            }
            Ok(Err(error)) if !error.may_pass() => {
                Err(Loss::Removed { address, device, why: error.to_string() })
            }
            _ => Ok(()),
        }
    }

    fn restart_announcements(&mut self) {
        self.burst_start = Instant::now();
        self.announce();
    }

    fn announce(&mut self) {
        self.last_announced = Some(Instant::now());
        // A stale announcement would draw the clients away from a new owner.
        if self.is_withdrawn() {
            return;
        }
        if let Some(listener) = &self.listener
            && let Err(error) = listener.socket.announce(self.stamp())
        {
            tracing::debug!(address = %self.held.address, %error, "announcement failed");
        }
    }
}

/// Time until the next announcement: at 0, 0.1 and 0.3 seconds of a burst, then every half second until
/// `settle`, then every [`STEADY_ANNOUNCE_INTERVAL`].
fn until_next_announcement(announced: Option<Instant>, burst: Instant, settle: Duration) -> Duration {
    let Some(last) = announced else { return Duration::ZERO };
    let at = match last.saturating_duration_since(burst) {
        _ if last < burst => burst,
        since if since < Duration::from_millis(100) => burst + Duration::from_millis(100),
        since if since < Duration::from_millis(300) => burst + Duration::from_millis(300),
        since if since < settle => last + Duration::from_millis(500),
        _ => last + STEADY_ANNOUNCE_INTERVAL,
    };
    at.saturating_duration_since(Instant::now())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn announcements_are_dense_at_first_and_rare_later() {
        let burst = Instant::now();
        let settle = Duration::from_secs(2);
        let (mut announced, mut times) = (None, Vec::new());
        for _ in 0..9 {
            tokio::time::advance(until_next_announcement(announced, burst, settle)).await;
            announced = Some(Instant::now());
            times.push(burst.elapsed().as_millis());
        }
        assert_eq!(times, [0, 100, 300, 800, 1300, 1800, 2300, 12_300, 22_300]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_new_burst_announces_at_once() {
        let announced = Instant::now();
        tokio::time::advance(Duration::from_secs(5)).await;
        assert_eq!(
            until_next_announcement(Some(announced), Instant::now(), Duration::from_secs(1)),
            Duration::ZERO
        );
    }

    #[tokio::test]
    async fn a_loopback_address_is_watched_without_end() {
        let held = HeldAddress {
            address: [127, 0, 0, 88].into(),
            prefix: 8,
            device: "lo".to_owned(),
            loopback: true,
            label: None,
        };
        let (_watch, mut lost) = watch(&Network::follow(), &held, WatchOptions::adopted());
        assert!(lost.try_recv().is_err_and(|error| error == oneshot::error::TryRecvError::Empty));
    }
}
