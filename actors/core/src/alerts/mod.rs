//! Alerts and their notifications.
//!
//! | module | contents |
//! |---|---|
//! | [`kinds`] | the table of alert kinds: **add a new kind there** |
//! | [`noted`] | derives alerts from registry changes and from one server's events |
//! | [`message`] | builds the next notification for a channel |
//! | [`courier`] | schedules delivery and retries |

pub mod courier;
pub mod kinds;
pub mod message;
pub mod noted;

#[cfg(test)]
mod tests;
