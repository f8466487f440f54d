//! Byte-range locks. Overlapping writes wait for each other, so that both replicas end up equal in whatever
//! order the legs arrive. Resync blocks and writes exclude each other in the same way (R30).

use std::{cell::RefCell, collections::BTreeMap, rc::Rc};

use tokio::sync::oneshot;

/// A table of exclusive range locks.
#[derive(Clone, Default)]
pub struct RangeLocks(Rc<RefCell<Inner>>);

#[derive(Default)]
struct Inner {
    /// Start to end; they do not overlap.
    held: BTreeMap<u64, u64>,
    /// In arrival order. A waiter never overtakes an earlier one that overlaps it.
    waiting: Vec<(u64, u64, oneshot::Sender<RangeGuard>)>,
}

/// A locked range, released on drop.
pub struct RangeGuard {
    ranges: RangeLocks,
    start: u64,
}

impl Inner {
    fn is_free(&self, start: u64, end: u64) -> bool {
        self.held.range(..end).next_back().is_none_or(|(_, held)| *held <= start)
    }
}

impl RangeLocks {
    /// Locks the bytes `start..end`.
    pub async fn hold(&self, start: u64, end: u64) -> RangeGuard {
        if let Some(held) = self.try_hold(start, end) {
            return held;
        }
        let (given, wait) = oneshot::channel();
        self.0.borrow_mut().waiting.push((start, end, given));
        match wait.await {
            Ok(held) => held,
            // Unreachable: the sender is dropped only with the table, which `self` keeps alive.
            Err(_) => std::future::pending().await,
        }
    }

    /// The same, without waiting.
    #[must_use]
    pub fn try_hold(&self, start: u64, end: u64) -> Option<RangeGuard> {
        let mut inner = self.0.borrow_mut();
        inner.waiting.retain(|(_, _, waits)| !waits.is_closed());
        let passes = inner.waiting.iter().any(|(from, to, _)| *from < end && start < *to);
        if passes || !inner.is_free(start, end) {
            return None;
        }
        inner.held.insert(start, end);
        Some(RangeGuard { ranges: self.clone(), start })
    }
}

impl Drop for RangeGuard {
    fn drop(&mut self) {
        let mut inner = self.ranges.0.borrow_mut();
        inner.held.remove(&self.start);
        inner.waiting.retain(|(_, _, waits)| !waits.is_closed());
        let mut given = Vec::new();
        let mut at = 0;
        while at < inner.waiting.len() {
            let (start, end, _) = inner.waiting[at];
            let behind = inner.waiting[..at].iter().any(|(from, to, _)| *from < end && start < *to);
            if behind || !inner.is_free(start, end) {
                at += 1;
                continue;
            }
            let (start, end, to) = inner.waiting.remove(at);
            if !to.is_closed() {
                inner.held.insert(start, end);
                given.push((start, to));
            }
        }
        drop(inner);
        for (start, to) in given {
            // If the waiter is gone, the lock is dropped and passes to the next.
            drop(to.send(RangeGuard { ranges: self.ranges.clone(), start }));
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use futures::FutureExt;

    #[test]
    fn r30_overlapping_spans_wait_in_order_and_others_do_not() {
        let ranges = RangeLocks::default();
        let first = ranges.try_hold(0, 10).unwrap();
        let mut second = Box::pin(ranges.hold(5, 15));
        assert!((&mut second).now_or_never().is_none());
        let mut third = Box::pin(ranges.hold(12, 20));
        assert!((&mut third).now_or_never().is_none(), "nobody passes the second");
        assert!(ranges.try_hold(20, 30).is_some());
        drop(first);
        let second = second.now_or_never().unwrap();
        assert!((&mut third).now_or_never().is_none());
        drop(second);
        drop(third.now_or_never().unwrap());
        assert!(ranges.try_hold(0, 100).is_some());
    }

    #[test]
    fn one_that_gave_up_waiting_is_passed_over() {
        let ranges = RangeLocks::default();
        let first = ranges.try_hold(0, 10).unwrap();
        let mut gone = Box::pin(ranges.hold(0, 10));
        assert!((&mut gone).now_or_never().is_none());
        let mut next = Box::pin(ranges.hold(0, 10));
        assert!((&mut next).now_or_never().is_none());
        drop(gone);
        drop(first);
        assert!(next.now_or_never().is_some());
    }
}
