//! The [`Wording`] that the current request has asked for. A spawned task has the stable one. Whatever is stored, or
//! written for programs, must not be built in it.

pub use tasuki_core::wording::{Worded, Wording, sentence};

use crate::internal::request::{self, Options};
pub use crate::say;

/// [`sentence!`] in the current wording.
#[macro_export]
macro_rules! say {
    ($($sentence:tt)*) => { $crate::wording::sentence!($crate::wording::current(), $($sentence)*) };
}

pub fn scope<F: Future>(wording: Wording, work: F) -> impl Future<Output = F::Output> {
    // Boxed, because each async wrapper would double the size of a page's future.
    let work = Box::pin(work);
    async move { request::run(Options { wording, ..request::options() }, work).await.0 }
}

pub fn sync_scope<T>(wording: Wording, work: impl FnOnce() -> T) -> T {
    request::run_blocking(Options { wording, ..request::options() }, work)
}

/// The stable wording outside of a scope.
#[must_use]
pub fn current() -> Wording {
    request::options().wording
}

/// For a client whose node is older, and has answered in the stable wording.
pub fn fall_back() {
    request::set_options(Options { wording: Wording::Stable, ..request::options() });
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
