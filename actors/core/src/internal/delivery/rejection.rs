//! What follows when a receiver answers with an error.
//!
//! Few answers say whose fault the error is. A 404 comes from a proxy whose backend restarts, and also from a service
//! that does not know the key of a resolution. Such a message is retried, and is given up only if the receiver rejects
//! it again after it has accepted a later one.

use serde::{Deserialize, Serialize};

use crate::{
    alerts::{
        progress,
        schedule::{Due, Schedule},
    },
    ids::ServerName,
    registry::{State, alerts::AlertCommand},
    time::WallTime,
};

/// The most messages that one attempt offers to a receiver behind a rejected one.
const MAX_OVERTAKING: usize = 20;

/// What an error that a receiver has answered with is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Blame {
    /// A retry would fail again, so the message is given up.
    Message,
    /// No other message would be accepted now, so this one is retried.
    Receiver,
    /// The result is a [`Rejection`].
    Unknown,
}

impl Blame {
    /// For an HTTP status other than 2xx.
    #[must_use]
    pub fn of_status(status: u16) -> Self {
        match status {
            400 | 413 | 422 => Self::Message,
            300..=399 | 401 | 407 | 408 | 429 | 502..=504 => Self::Receiver,
            _ => Self::Unknown,
        }
    }

    /// For a mail server's negative reply to the content of a mail. `text` may begin with an enhanced status code
    /// (RFC 3463). Large providers report an exhausted quota or a wrong sender only at this point.
    #[must_use]
    pub fn of_mail_reply(is_permanent: bool, text: &str) -> Self {
        let code: Vec<&str> = text.split(' ').next().unwrap_or_default().split('.').collect();
        match code[..] {
            // The size, the format, or a content filter.
            ["5", "2", "3"] | ["5", "3", "4"] | ["5", "6" | "7", _] => Self::Message,
            ["5", _, _] => Self::Unknown,
            _ if is_permanent => Self::Message,
            _ => Self::Unknown,
        }
    }
}

/// An answer that may be about the message or about the receiver. A probe returns it as JSON.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rejection {
    pub answer: String,
}

/// The deliveries to `receiver` that are due, in order, after the one that `done` records.
#[must_use]
pub fn backlog(
    (state, me, now): (&State, &ServerName, WallTime),
    receiver: &str,
    done: Option<&AlertCommand>,
) -> Vec<Due> {
    let (mut state, mut done) = (state.clone(), done.cloned());
    let next = || {
        match &done {
            Some(AlertCommand::Delivered { step, .. }) => progress::record(&mut state, receiver, step),
            Some(AlertCommand::Told { outlet, to }) => drop(state.alerts.told.insert(*outlet, *to)),
            _ => {}
        }
        let due = Schedule::of(&state, me, receiver, now)?.due()?;
        done = Some(due.command.clone());
        Some(due)
    };
    std::iter::from_fn(next).take(MAX_OVERTAKING).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_answer_about_the_content_gives_a_message_up() {
        assert_eq!([400, 413, 422].map(Blame::of_status), [Blame::Message; 3]);
        assert_eq!([302, 401, 429, 503].map(Blame::of_status), [Blame::Receiver; 4]);
        assert_eq!([403, 404, 410, 500].map(Blame::of_status), [Blame::Unknown; 4]);
        let permanent = |text| Blame::of_mail_reply(true, text);
        assert_eq!(["5.7.1 spam", "5.3.4 too big", "no thanks", ""].map(permanent), [Blame::Message; 4]);
        assert_eq!(["5.4.5 daily limit", "5.2.252 not this sender"].map(permanent), [Blame::Unknown; 2]);
        assert_eq!(Blame::of_mail_reply(false, "4.7.1 the filter has failed"), Blame::Unknown);
    }
}
