//! The [`Wording`] that the current request has asked for. It is a task-local, so a spawned task has the stable one.
//! Whatever is stored, or written for programs, must not be built in it.

use std::cell::Cell;

pub use tasuki_core::wording::{Worded, Wording, sentence};

pub use crate::say;

tokio::task_local! {
    static WORDING: Cell<Wording>;
}

/// [`sentence!`] in the current wording.
#[macro_export]
macro_rules! say {
    ($($sentence:tt)*) => { $crate::wording::sentence!($crate::wording::current(), $($sentence)*) };
}

pub fn scope<F: Future>(wording: Wording, work: F) -> impl Future<Output = F::Output> {
    WORDING.scope(wording.into(), work)
}

pub fn sync_scope<T>(wording: Wording, work: impl FnOnce() -> T) -> T {
    WORDING.sync_scope(wording.into(), work)
}

/// The stable wording outside of a scope.
#[must_use]
pub fn current() -> Wording {
    WORDING.try_with(Cell::get).unwrap_or_default()
}

/// For a client whose node is older, and has answered in the stable wording.
pub fn fall_back() {
    let _ = WORDING.try_with(Cell::take);
}

#[must_use]
pub fn worded(value: &impl Worded) -> String {
    value.worded(current())
}

/// See [`Wording::term`].
#[must_use]
pub fn term(english: impl ToString) -> String {
    current().term(&english.to_string()).to_owned()
}

/// Such as `twice`.
#[must_use]
pub fn times(count: u32) -> String {
    match count {
        1 => say!("once"),
        2 => say!("twice"),
        _ => say!("{count} times", count),
    }
}
