//! Tracks this machine's interfaces and addresses in one task for all floating IP addresses, so that a
//! hundred cost no more netlink requests than one.

use std::{
    collections::BTreeMap,
    net::IpAddr,
    os::fd::{AsFd, OwnedFd},
    sync::{
        Arc, Mutex, PoisonError, Weak,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use tokio::{
    io::unix::AsyncFd,
    sync::watch,
    task::{JoinHandle, spawn_blocking},
    time::{Instant, sleep, timeout},
};

use super::{
    AddressSpec, HeldAddress,
    error::{AddressError, DeviceState},
    find_held,
    netlink::{Changes, InterfaceAddress, Link, Netlink},
    plan,
    restore::AddressState,
    subnet,
};
use crate::readable::readable;

/// Polling interval. The kernel's notification of a lost carrier may be a second late, but a query is
/// accurate at once.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The kernel reports link changes at most once a second. Polling interval during that time, while a link has
/// subscribers.
const FAST_POLL_INTERVAL: Duration = Duration::from_millis(25);
const FAST_POLL_PERIOD: Duration = Duration::from_millis(1100);
/// Minimum time between snapshots, which coalesces bursts of changes.
const MIN_SNAPSHOT_INTERVAL: Duration = Duration::from_millis(5);
/// How long an interface may be missing or without a carrier before that is reported.
const LINK_LOSS_GRACE: Duration = Duration::from_millis(200);

/// A snapshot of the interfaces and addresses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct NetworkSnapshot {
    pub(super) links: Vec<Link>,
    pub(super) addresses: Vec<InterfaceAddress>,
}

impl NetworkSnapshot {
    pub(super) fn capture() -> Result<Self, AddressError> {
        let mut netlink = Netlink::open()?;
        Ok(Self { links: netlink.links()?, addresses: netlink.addresses()? })
    }

    pub(super) fn link(&self, device: &str) -> Option<&Link> {
        self.links.iter().find(|link| link.name == device)
    }

    /// The state of a held address.
    pub(super) fn address_state(&self, held: &HeldAddress) -> AddressState {
        let link = self.link(&held.device);
        let others = self.addresses.iter().any(|other| {
            Some(other.index) == link.map(|link| link.index)
                && other.address != held.address
                && subnet::same_subnet(other.address, held.address, held.prefix)
        });
        AddressState {
            link_fault: link.map_or(Some(DeviceState::Missing), plan::link_fault),
            present: find_held(held, &self.links, &self.addresses).is_some(),
            has_others: others,
        }
    }

    /// A message that says why this machine cannot carry the address.
    fn unavailable_reason(&self, spec: &AddressSpec) -> Option<String> {
        let here = self.addresses.iter().find(|one| one.address == spec.address);
        let here = here.and_then(|one| self.links.iter().find(|link| link.index == one.index));
        match here {
            Some(link) => plan::link_fault(link).map(|state| {
                format!("TSK-1412: interface {}, which carries {}, {state}", link.name, spec.address)
            }),
            None => {
                let error = plan::interface(spec, &self.links, &self.addresses).err()?;
                error.may_pass().then(|| error.with_remedy())
            }
        }
    }
}

/// Tracks the machine's network. Clones share one task, which ends with the last of them.
#[derive(Clone, Debug)]
pub struct Network {
    snapshot_rx: watch::Receiver<Option<Arc<NetworkSnapshot>>>,
    /// The number of link subscribers.
    link_subscribers: Arc<AtomicUsize>,
    /// The addresses that have a watch.
    floating: Arc<Mutex<BTreeMap<IpAddr, Weak<()>>>>,
    _task: Arc<NetworkTask>,
}

/// Counts as a link subscriber until dropped.
struct LinkSubscription(Arc<AtomicUsize>);

impl LinkSubscription {
    fn new(followers: &Arc<AtomicUsize>) -> Self {
        followers.fetch_add(1, Ordering::Relaxed);
        Self(followers.clone())
    }
}

impl Drop for LinkSubscription {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

#[derive(Debug)]
struct NetworkTask(JoinHandle<()>);

impl Drop for NetworkTask {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl Network {
    /// Starts tracking. Needs a tokio runtime.
    #[must_use]
    pub fn follow() -> Self {
        // Subscribe before the first snapshot, so that no change is missed.
        let changes = subscribe_changes()
            .inspect_err(
                |error| tracing::warn!(%error, "no netlink notifications; polling the network instead"),
            )
            .ok();
        let (show, snapshots) = watch::channel(NetworkSnapshot::capture().ok().map(Arc::new));
        let link_subscribers = Arc::new(AtomicUsize::new(0));
        let followed = link_subscribers.clone();
        let follower = tokio::spawn(async move {
            let mut last_notified: Option<Instant> = None;
            loop {
                let change = async {
                    match &changes {
                        Some((changes, ready)) => changed(changes, ready).await,
                        None => std::future::pending().await,
                    }
                };
                let held_back =
                    last_notified.is_some_and(|last_notified| last_notified.elapsed() < FAST_POLL_PERIOD);
                let link_subscribers = held_back && followed.load(Ordering::Relaxed) > 0;
                // A snapshot follows, with or without a notification.
                if timeout(if link_subscribers { FAST_POLL_INTERVAL } else { POLL_INTERVAL }, change)
                    .await
                    .is_ok()
                {
                    last_notified = Some(Instant::now());
                }
                // Not on a runtime thread: another program may hold the kernel's lock for long.
                match spawn_blocking(NetworkSnapshot::capture).await {
                    Ok(Ok(now)) => {
                        show.send_if_modified(|before| {
                            let modified = before.as_deref() != Some(&now);
                            if modified {
                                *before = Some(Arc::new(now));
                            }
                            modified
                        });
                    }
                    Ok(Err(error)) => tracing::warn!(%error, "cannot list network interfaces and addresses"),
                    Err(_) => return, // the runtime ends
                }
                sleep(MIN_SNAPSHOT_INTERVAL).await;
            }
        });
        Self {
            snapshot_rx: snapshots,
            link_subscribers,
            floating: Arc::default(),
            _task: Arc::new(NetworkTask(follower)),
        }
    }

    /// The address counts as floating until the result is dropped.
    pub(super) fn mark_floating(&self, address: IpAddr) -> Arc<()> {
        let mark = Arc::new(());
        let mut floating = self.floating.lock().unwrap_or_else(PoisonError::into_inner);
        floating.retain(|_, mark| mark.strong_count() > 0);
        floating.insert(address, Arc::downgrade(&mark));
        mark
    }

    pub(super) fn is_floating(&self, address: IpAddr) -> bool {
        let floating = self.floating.lock().unwrap_or_else(PoisonError::into_inner);
        floating.get(&address).is_some_and(|mark| mark.strong_count() > 0)
    }

    /// The latest snapshot, if any.
    pub(super) fn snapshot(&mut self) -> Option<Arc<NetworkSnapshot>> {
        self.snapshot_rx.borrow_and_update().clone()
    }

    /// Resolves when there is a snapshot that this handle has not seen.
    pub async fn changed(&mut self) {
        if self.snapshot_rx.changed().await.is_err() {
            std::future::pending::<()>().await; // the runtime ends
        }
    }

    /// Whether the interface that has this address, or one in its subnet, has a carrier. `true` if that is unknown.
    #[doc(hidden)]
    #[must_use]
    pub fn has_link(&self, address: IpAddr, prefix: u8) -> bool {
        let spec = AddressSpec { address, prefix, device: None, label: None };
        let snapshot = self.snapshot_rx.borrow().clone();
        subnet::is_loopback(address) || snapshot.is_none_or(|it| it.unavailable_reason(&spec).is_none())
    }

    /// Tracks whether an interface has a link, for as long as the receiver lives. Needs a tokio runtime.
    #[must_use]
    pub fn linked(&self, device: &str) -> watch::Receiver<bool> {
        let (mut network, device) = (self.clone(), device.to_owned());
        let has_link = move |network: &mut Self| {
            let snapshot = network.snapshot();
            snapshot.is_some_and(|snapshot| {
                snapshot.link(&device).is_some_and(|link| plan::link_fault(link).is_none())
            })
        };
        let (tx, linked) = watch::channel(has_link(&mut network));
        let subscription = LinkSubscription::new(&self.link_subscribers);
        tokio::spawn(async move {
            let _closely = subscription;
            loop {
                tokio::select! {
                    () = tx.closed() => return,
                    () = network.changed() => {}
                }
                let now = has_link(&mut network);
                tx.send_if_modified(|current| std::mem::replace(current, now) != now);
            }
        });
        linked
    }

    /// Tracks why this machine cannot carry the address (no carrier, no interface), held or not, for as long
    /// as the receiver lives. The initial value is current. A later loss is reported after a short grace
    /// period, and a recovery at once.
    #[must_use]
    pub fn missing(&self, spec: &AddressSpec) -> watch::Receiver<Option<String>> {
        let (mut network, spec) = (self.clone(), spec.clone());
        let current_reason = move |network: &mut Self| {
            let snapshot = network.snapshot();
            snapshot
                .filter(|_| !subnet::is_loopback(spec.address))
                .and_then(|snapshot| snapshot.unavailable_reason(&spec))
        };
        let (tx, missing) = watch::channel(current_reason(&mut network));
        tokio::spawn(async move {
            let mut since = None;
            loop {
                let lasted = async {
                    match since {
                        Some(since) => tokio::time::sleep_until(since + LINK_LOSS_GRACE).await,
                        None => std::future::pending().await,
                    }
                };
                tokio::select! {
                    () = tx.closed() => return,
                    () = network.changed() => {}
                    () = lasted => {}
                }
                let now = current_reason(&mut network);
                if now.is_none() || tx.borrow().is_some() {
                    since = None;
                } else if Instant::now() - *since.get_or_insert_with(Instant::now) < LINK_LOSS_GRACE {
                    continue;
                }
                tx.send_if_modified(|current| {
                    let modified = *current != now;
                    *current = now;
                    modified
                });
            }
        });
        missing
    }
}

fn subscribe_changes() -> Result<(Changes, AsyncFd<OwnedFd>), AddressError> {
    let changes = Changes::open()?;
    let ready = changes.as_fd().try_clone_to_owned().and_then(readable);
    let ready = ready.map_err(|error| AddressError::kernel("subscribe to network changes", error))?;
    Ok((changes, ready))
}

/// Resolves when the kernel reports a change of an interface or an address.
async fn changed(changes: &Changes, ready: &AsyncFd<OwnedFd>) {
    let result = match ready.readable().await {
        Ok(mut ready) => {
            let drained = changes.drain();
            ready.clear_ready();
            drained
        }
        Err(error) => Err(error),
    };
    if let Err(error) = result {
        tracing::debug!(%error, "netlink notifications have stopped");
        std::future::pending::<()>().await; // polling continues
    }
}
