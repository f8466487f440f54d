//! Runs many requests inside one task. A slot keeps its memory and its waker for the next request, so starting a request
//! allocates nothing and does not involve the runtime's scheduler.

use std::{
    future::poll_fn,
    mem,
    pin::{Pin, pin},
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, Wake, Waker},
};

use futures::task::AtomicWaker;

/// Requests make progress only during [`Self::run_until`] and [`Self::finish`]. Dropping the table cancels them.
pub(crate) struct RequestTable<F> {
    slots: Vec<Slot<F>>,
    free: Vec<usize>,
    woken: Arc<WokenSlots>,
    /// Changes places with the list in `woken`, so that neither is allocated again.
    polling: Vec<usize>,
}

struct Slot<F> {
    request: Pin<Box<Option<F>>>,
    alarm: Arc<SlotAlarm>,
    /// Made from `alarm`.
    waker: Waker,
}

#[derive(Default)]
struct WokenSlots {
    indices: Mutex<Vec<usize>>,
    /// The task that owns the table.
    task: AtomicWaker,
}

struct SlotAlarm {
    index: usize,
    is_listed: AtomicBool,
    woken: Arc<WokenSlots>,
}

impl Wake for SlotAlarm {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if !self.is_listed.swap(true, Ordering::AcqRel) {
            self.woken.indices.lock().unwrap_or_else(PoisonError::into_inner).push(self.index);
            self.woken.task.wake();
        }
    }
}

impl<F: Future<Output = ()>> RequestTable<F> {
    pub(crate) fn new() -> Self {
        Self { slots: Vec::new(), free: Vec::new(), woken: Arc::default(), polling: Vec::new() }
    }

    /// Runs a request at once, until it first has to wait.
    pub(crate) fn start(&mut self, request: F) {
        let index = self.free.pop().unwrap_or_else(|| self.add_slot());
        self.slots[index].request.set(Some(request));
        self.poll_slot(index);
    }

    /// Runs the requests while it waits for `event`.
    pub(crate) async fn run_until<T>(&mut self, event: impl Future<Output = T>) -> T {
        let mut event = pin!(event);
        poll_fn(|context| {
            self.poll_woken(context);
            event.as_mut().poll(context)
        })
        .await
    }

    /// Runs the requests until all have completed.
    pub(crate) async fn finish(mut self) {
        poll_fn(|context| {
            self.poll_woken(context);
            if self.free.len() == self.slots.len() { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }

    fn add_slot(&mut self) -> usize {
        let index = self.slots.len();
        let alarm = Arc::new(SlotAlarm { index, is_listed: false.into(), woken: self.woken.clone() });
        self.slots.push(Slot { request: Box::pin(None), waker: alarm.clone().into(), alarm });
        index
    }

    /// A request that is woken meanwhile waits for the task's next turn, so that it cannot starve other tasks.
    fn poll_woken(&mut self, context: &Context<'_>) {
        self.woken.task.register(context.waker());
        let mut polling = mem::take(&mut self.polling);
        mem::swap(&mut polling, &mut self.woken.indices.lock().unwrap_or_else(PoisonError::into_inner));
        for index in polling.drain(..) {
            self.slots[index].alarm.is_listed.swap(false, Ordering::AcqRel);
            self.poll_slot(index);
        }
        self.polling = polling;
    }

    fn poll_slot(&mut self, index: usize) {
        let Slot { request, waker, .. } = &mut self.slots[index];
        let Some(running) = request.as_mut().as_pin_mut() else { return };
        if running.poll(&mut Context::from_waker(waker)).is_ready() {
            request.set(None);
            self.free.push(index);
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::cell::{Cell, RefCell};

    use tokio::{sync::oneshot, task::yield_now};

    use super::*;

    #[tokio::test]
    async fn a_request_that_waits_holds_up_no_other_and_slots_are_used_again() {
        let done = &RefCell::new(Vec::new());
        let mut table = RequestTable::new();
        let request = |number: u32, go: oneshot::Receiver<()>| async move {
            go.await.unwrap();
            done.borrow_mut().push(number);
        };
        let (release_first, go) = oneshot::channel();
        table.start(request(0, go));
        for number in 1..4 {
            let (release, go) = oneshot::channel();
            table.start(request(number, go));
            release.send(()).unwrap();
            table.run_until(async {}).await;
        }
        assert_eq!((done.borrow().clone(), table.slots.len()), (vec![1, 2, 3], 2));
        std::thread::spawn(move || release_first.send(()));
        table.finish().await;
        assert_eq!(*done.borrow(), [1, 2, 3, 0]);
    }

    /// Tokio lets a task use only 128 of its resources in one turn, and the requests share that budget.
    #[tokio::test]
    async fn more_requests_than_a_task_has_budget_for_all_complete() {
        let (done, mut table, mut releases) = (&Cell::new(0), RequestTable::new(), Vec::new());
        for _ in 0..1000 {
            let (release, go) = oneshot::channel::<()>();
            releases.push(release);
            table.start(async move {
                go.await.unwrap_err();
                yield_now().await;
                done.set(done.get() + 1);
            });
        }
        drop(releases);
        table.finish().await;
        assert_eq!(done.get(), 1000);
    }
}
