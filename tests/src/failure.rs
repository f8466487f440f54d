//! Keeps a safety violation from looking like a slow machine: probes are judged however a test ends.

use std::{
    any::Any,
    io,
    panic::{self, AssertUnwindSafe},
};

/// The label of a split brain. The summary of `.ci/tests` shows lines with a label first.
pub const TWO_OWNERS: &str = "TWO OWNERS";
/// The label of an acknowledged write that is gone.
pub const LOST_WRITES: &str = "LOST WRITES";

/// Turns a panic into an error, so that the caller can still judge its probes.
pub fn catch_panic<T>(work: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    panic::catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|panic| Err(from_panic(&*panic)))
}

#[must_use]
pub fn from_panic(panic: &(dyn Any + Send)) -> io::Error {
    let message = panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref().copied());
    io::Error::other(format!("panic: {}", message.unwrap_or("no message")))
}

/// Fails with the violation that the probes saw, if any, and otherwise returns the outcome.
pub fn judge<T>(outcome: io::Result<T>, violation: Option<String>) -> io::Result<T> {
    let message = match (violation, outcome) {
        (None, Ok(value)) => return Ok(value),
        (None, Err(error)) => format!("the probes saw no safety violation, but: {error}"),
        (Some(violation), Ok(_)) => violation,
        (Some(violation), Err(error)) => format!("{violation}\nalso: {error}"),
    };
    Err(io::Error::other(message))
}
