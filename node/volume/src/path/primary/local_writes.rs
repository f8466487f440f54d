//! The local leg of each write. It runs apart from its request, which may be answered without it if the disk hangs.

use std::{cell::RefCell, collections::VecDeque, future::poll_fn, rc::Rc, task::Poll};

use futures::task::AtomicWaker;

use super::{Barrier, Engine};
use crate::{path::copy::Change, request_table::RequestTable};

pub(super) struct LocalWrite {
    pub number: u64,
    pub offset: u64,
    pub change: Change,
    pub barrier: Barrier,
}

/// The writes that [`Engine::run_local_writes`] has not started yet.
#[derive(Default)]
pub(super) struct LocalWriteQueue {
    writes: RefCell<VecDeque<LocalWrite>>,
    runner: AtomicWaker,
}

impl LocalWriteQueue {
    async fn next(&self) -> LocalWrite {
        poll_fn(|context| {
            self.runner.register(context.waker());
            self.writes.borrow_mut().pop_front().map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }
}

impl Engine {
    pub(super) fn queue_local_write(&self, write: LocalWrite) {
        self.pending_local_writes.set(self.pending_local_writes.get() + 1);
        self.local_writes.writes.borrow_mut().push_back(write);
        self.local_writes.runner.wake();
    }

    /// Never returns.
    pub async fn run_local_writes(self: Rc<Self>) {
        let mut table = RequestTable::new();
        loop {
            let write = table.run_until(self.local_writes.next()).await;
            table.start(self.write_locally(write));
        }
    }

    /// The flush that follows it overlaps the peer's.
    async fn write_locally(&self, LocalWrite { number, offset, change, barrier }: LocalWrite) {
        let result = match barrier {
            Barrier::None => self.copy.change(offset, change).await,
            Barrier::Foreseen | Barrier::Awaited => self.copy.change_before_flush(offset, change).await,
        };
        let is_written = result.is_ok();
        self.pending_local_writes.set(self.pending_local_writes.get() - 1);
        self.own_leg(number, result);
        if self.pending_local_writes.get() == 0 {
            self.changed.notify_waiters();
        }
        if is_written
            && barrier != Barrier::None
            && let Err(why) = self.flush_local(number).await
        {
            self.disk_failed(&why);
        }
    }
}
