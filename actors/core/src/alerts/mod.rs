//! Alerts and their notifications.
//!
//! | module | contents |
//! |---|---|
//! | [`kinds`] | the table of alert kinds: **add a new kind there** |
//! | [`derived`] | derives alerts from registry changes and from one server's events |
//! | `planned` | which alerts are expected during planned work, and for how long |
//! | `obsolete` | which active alerts end because their subject was removed or stopped |
//! | `reporting` | what a node remembers, so that its alerts are resolved after a restart or a change of leader |
//! | [`message`] | filters and batches alerts |
//! | [`notification`] | the content of a notification |
//! | [`schedule`] | which notification the leader owes a receiver |
//! | [`progress`] | the registry's record of what each receiver has been told |
//! | [`outbox`] | what one server owes by itself: messages about its lack of quorum, and deferred mail |
//! | [`takeover`] | when a follower delivers in the leader's place |
//! | [`requests`] | the probe requests that deliver a notification |
//! | [`delivery`] | retries |

pub mod delivery;
pub mod derived;
pub mod kinds;
pub mod message;
pub mod notification;
mod obsolete;
pub mod outbox;
mod planned;
pub mod progress;
pub(crate) mod reporting;
pub mod requests;
pub mod schedule;
pub mod takeover;

// Former names.
#[doc(hidden)]
pub use self::{delivery as courier, derived as noted};

#[cfg(test)]
mod scenarios;
#[cfg(test)]
mod tests;
