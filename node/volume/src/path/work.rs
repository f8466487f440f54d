//! Runs tasks on a volume's thread. A panic there may leave state half updated, so the data path ends as if
//! its process had crashed, and the replica is reopened from disk.

use std::{
    any::Any,
    cell::RefCell,
    future::{Future, poll_fn},
    panic::AssertUnwindSafe,
    task::{Poll, Waker},
};

use futures::FutureExt;
use tokio::task::{JoinHandle, spawn_local};

thread_local! {
    static BROKEN: RefCell<PanicState> = RefCell::default();
}

#[derive(Default)]
struct PanicState {
    message: Option<String>,
    waker: Option<Waker>,
}

/// Spawns a local task, and catches its panic.
pub(super) fn work(what: impl Future<Output = ()> + 'static) -> JoinHandle<()> {
    // A request's future has kilobytes, which each layer of a spawn would copy.
    let what = Box::pin(what);
    spawn_local(async move {
        if let Err(panic) = AssertUnwindSafe(what).catch_unwind().await {
            record_panic(panic.as_ref());
        }
    })
}

/// Runs a closure now, and catches its panic.
pub(super) fn run_catching(what: impl FnOnce()) {
    if let Err(panic) = std::panic::catch_unwind(AssertUnwindSafe(what)) {
        record_panic(panic.as_ref());
    }
}

fn record_panic(panic: &(dyn Any + Send)) {
    let text = panic.downcast_ref::<&str>().map(|text| (*text).to_owned());
    let text = text.or_else(|| panic.downcast_ref::<String>().cloned());
    let waits = BROKEN.with_borrow_mut(|broken| {
        broken.message.get_or_insert(text.unwrap_or_else(|| "a panic".to_owned()));
        broken.waker.take()
    });
    if let Some(waker) = waits {
        waker.wake();
    }
}

/// Waits for a panic on this thread, and returns its message.
pub(super) async fn wait_for_panic() -> String {
    poll_fn(|context| {
        BROKEN.with_borrow_mut(|broken| match broken.message.take() {
            Some(why) => Poll::Ready(why),
            None => {
                broken.waker = Some(context.waker().clone());
                Poll::Pending
            }
        })
    })
    .await
}
