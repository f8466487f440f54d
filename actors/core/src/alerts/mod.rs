//! Alerts and their notifications.
//!
//! | module | contents |
//! |---|---|
//! | [`kinds`] | the table of alert kinds: **add a new kind there** |
//! | [`derived`] | derives alerts from registry changes and from one server's events |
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
pub mod outbox;
pub mod progress;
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
