//! Alerts and their notifications.
//!
//! | module | contents |
//! |---|---|
//! | [`kinds`] | the table of alert kinds: **add a new kind there** |
//! | [`derived`] | derives alerts from registry changes and from one server's events |
//! | [`message`] | builds the next notification for a channel |
//! | [`delivery`] | schedules delivery and retries |

pub mod delivery;
pub mod derived;
pub mod kinds;
pub mod message;

// Former names.
#[doc(hidden)]
pub use self::{delivery as courier, derived as noted};

#[cfg(test)]
mod tests;
