//! The end of a timed standby. The module `drain` plans where the server's units go until then.

use super::decision::{Decision, read_set};
use crate::{
    reason::Reason,
    registry::{Command, Key, State},
    time::WallTime,
};

/// Ends every standby that has expired by `now`. A new leader decides the same, so no expiry is missed. The
/// decision is refused if the standby was extended meanwhile (R12).
#[must_use]
pub fn over(state: &State, now: WallTime) -> Vec<Decision> {
    let late = state.servers.keys().filter(|name| {
        let until = state.standby(name).and_then(|standby| standby.until);
        until.is_some_and(|until| until <= now)
    });
    let lifted = late.map(|server| Decision {
        command: Command::ServerResume { server: server.clone() },
        reason: Reason::StandbyOver,
        read: read_set(state, [Key::Standby(server.clone())]),
    });
    lifted.collect()
}
