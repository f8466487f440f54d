//! The defence of a floating IP address against foreign hosts and other owners (R39).

use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    thread::sleep,
    time::{Duration, Instant},
};

use tasuki_core::ids::Epoch;
use tasuki_system::address::{
    AddressOwner, ConflictEvent, Defence, HeldAddress, Loss, Network, Stamp, Watch, WatchOptions, acquire,
    acquire_stamped, announce, is_present, release, watch_defended,
};
use tokio::sync::oneshot;

use crate::{
    address_hosts::{FLOATING, believed, conflict, mislead, take},
    needs_namespaces,
    netns::{Switch, eventually},
};

/// An owner announces again after this time, which a step on a busy machine may take.
const NEXT_ANNOUNCEMENT: Duration = Duration::from_secs(10);

#[derive(Clone)]
struct Node {
    epoch: u64,
    has_lease: Arc<AtomicBool>,
    events: Arc<Mutex<Vec<String>>>,
}

impl Node {
    fn new(epoch: u64) -> Self {
        Self { epoch, has_lease: Arc::new(true.into()), events: Arc::default() }
    }

    /// Watches an address that is past its settling period.
    fn watch(&self, held: &HeldAddress) -> (Watch, oneshot::Receiver<Loss>) {
        let defence = Some(Arc::new(Defence::new(self.clone())));
        watch_defended(defence, None, &Network::follow(), held, WatchOptions::adopted())
    }

    fn events(&self) -> Vec<String> {
        self.events.lock().unwrap().clone()
    }
}

impl AddressOwner for Node {
    fn stamp(&self) -> Option<Stamp> {
        Some(Stamp::new(&"cluster".into(), &"web".into(), Epoch(self.epoch)))
    }

    fn holds_lease(&self) -> bool {
        self.has_lease.load(Ordering::SeqCst)
    }

    fn report(&self, event: ConflictEvent) {
        self.events.lock().unwrap().push(format!("{event:?}"));
    }
}

/// Waits for the end of a new watch's announcements.
fn await_silence() {
    sleep(Duration::from_millis(2000));
}

/// Runs the test for IPv4 and IPv6 at the same time, on three hosts each.
fn in_both_families(test: impl AsyncFn(&Switch, HeldAddress) + Sync) {
    std::thread::scope(|scope| {
        for text in FLOATING {
            let test = &test;
            scope.spawn(move || {
                let lan = Switch::with_hosts(3);
                lan.host(1).run(async || test(&lan, take(text).await.unwrap()).await);
            });
        }
    });
}

#[test]
fn r39_an_address_is_defended_against_a_foreign_host_until_that_leaves() {
    needs_namespaces!();
    in_both_families(async |lan: &Switch, held: HeldAddress| {
        let (node, client, own, other) = (Node::new(1), lan.host(3), lan.mac(1), lan.mac(2));
        let reaches = |mac: &String| believed(client, held.address).as_ref() == Some(mac);
        let (_watch, mut lost) = node.watch(&held);
        await_silence();
        mislead(client, held.address);
        let claimed = Instant::now();
        lan.host(2).run(async || acquire(&held).unwrap());
        eventually("the report", || node.events() == [format!("Began({other})")]);
        eventually("the defence", || reaches(&own));

        sleep(Duration::from_millis(2500));
        assert!(reaches(&own), "the answers to queries mislead no client");
        lan.host(2).run(async || announce(&held).unwrap());
        sleep(Duration::from_millis(500));
        assert!(reaches(&other) || claimed.elapsed() >= NEXT_ANNOUNCEMENT, "the defence is rate-limited");

        // From here on it only answers queries, which keeps the conflict open.
        sleep(Duration::from_secs(3));
        let left = Instant::now();
        lan.host(2).run(async || release(&held).unwrap());
        sleep(Duration::from_secs(4));
        eventually("the clients' return", || reaches(&own));
        eventually("the end", || node.events() == [format!("Began({other})"), format!("Ended({other})")]);
        assert!(left.elapsed() >= Duration::from_secs(9));
        assert!(is_present(&held).unwrap() && lost.try_recv().is_err());
    });
}

#[test]
fn r39_a_server_without_a_lease_does_not_defend() {
    needs_namespaces!();
    in_both_families(async |lan: &Switch, held: HeldAddress| {
        let (node, client, other) = (Node::new(1), lan.host(3), lan.mac(2));
        let began = Instant::now();
        let (watch, _lost) = node.watch(&held);
        await_silence();
        node.has_lease.store(false, Ordering::SeqCst);
        mislead(client, held.address);
        lan.host(2).run(async || acquire(&held).unwrap());
        eventually("the report", || !node.events().is_empty());
        sleep(Duration::from_millis(300));
        assert!(
            believed(client, held.address).as_ref() == Some(&other) || began.elapsed() >= NEXT_ANNOUNCEMENT
        );
        drop(watch);
        eventually("the end", || node.events() == [format!("Began({other})"), format!("Released({other})")]);
    });
}

#[test]
fn r39_between_two_owners_the_later_epoch_wins_whichever_announces_first() {
    needs_namespaces!();
    in_both_families(async |lan: &Switch, held: HeldAddress| {
        let (earlier, later) = (Node::new(1), Node::new(2));
        let (_watch, lost) = earlier.watch(&held);
        lan.host(2).run(async || {
            acquire_stamped(&held, later.stamp()).unwrap();
            assert_eq!(conflict(lost).await, lan.mac(2));
            let (_watch, mut kept) = later.watch(&held);
            await_silence();
            // The earlier owner resumes after a pause, and believes that its lease is valid.
            lan.host(1).run(async || {
                let (_watch, lost) = earlier.watch(&held);
                assert_eq!(conflict(lost).await, lan.mac(2));
                assert!(!is_present(&held).unwrap());
            });
            assert!(is_present(&held).unwrap() && kept.try_recv().is_err());
        });
        assert!(later.events().is_empty(), "{:?}", later.events());
    });
}
