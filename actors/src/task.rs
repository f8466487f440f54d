//! Spawns this crate's background tasks.

use std::pin::Pin;

use tokio::task::JoinHandle;

/// [`tokio::spawn`] for a boxed future. Tokio compiles its task machinery four times for each type of future,
/// which for the sixty tasks here was a seventh of this crate's code.
pub(crate) fn spawn<T: Send + 'static>(task: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    let task: Pin<Box<dyn Future<Output = T> + Send>> = Box::pin(task);
    tokio::spawn(task)
}
