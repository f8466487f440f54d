//! The starts and moves that placement has postponed, for `explain` and `plan`.

use std::time::Duration;

use crate::{
    config::daily_window::DailyWindow,
    ids::{GroupName, ServerName},
    time::WallTime,
    wording::{Worded, Wording, sentence},
};

/// A group that would go to a server now, but for one reason. It may have several.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wait {
    pub group: GroupName,
    pub server: ServerName,
    pub reason: WaitReason,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WaitReason {
    /// It is down, and these groups fill the server's slots.
    StartSlot {
        behind: Vec<GroupName>,
    },
    /// It keeps running, because these groups fill the server's slots.
    MoveSlot {
        behind: Vec<GroupName>,
    },
    FailbackDelay {
        delay: Duration,
    },
    /// `opens` is `None` if the time of day is not known.
    FailbackWindow {
        window: DailyWindow,
        opens: Option<WallTime>,
    },
}

impl Wait {
    #[must_use]
    pub fn is_for_slot(&self) -> bool {
        matches!(self.reason, WaitReason::StartSlot { .. } | WaitReason::MoveSlot { .. })
    }
}

impl Worded for Wait {
    fn worded(&self, wording: Wording) -> String {
        let Self { group, server, reason } = self;
        let list = |groups: &[GroupName]| groups.iter().map(GroupName::as_str).collect::<Vec<_>>().join(", ");
        match reason {
            WaitReason::StartSlot { behind } => sentence!(
                wording,
                "{group} waits to start on {server}, after {others} (max_concurrent_starts)",
                group,
                server,
                others = list(behind)
            ),
            WaitReason::MoveSlot { behind } => sentence!(
                wording,
                "{group} keeps running, and moves to {server} after {others} (max_concurrent_starts)",
                group,
                server,
                others = list(behind)
            ),
            WaitReason::FailbackDelay { delay } => sentence!(
                wording,
                "{group} fails back once {server} has been ready for it for {delay} (failback_delay)",
                group,
                server,
                delay = in_largest_unit(*delay)
            ),
            WaitReason::FailbackWindow { window, opens: Some(opens) } => sentence!(
                wording,
                "{group} fails back to {server} only during {window} (failback_window), which next opens at {time}",
                group,
                server,
                window,
                time = opens
            ),
            WaitReason::FailbackWindow { window, opens: None } => sentence!(
                wording,
                "{group} fails back to {server} only during {window} (failback_window)",
                group,
                server,
                window
            ),
        }
    }
}

/// As the configuration spells it.
fn in_largest_unit(span: Duration) -> String {
    let millis = span.as_millis();
    let units = [("h", 3_600_000), ("m", 60_000), ("s", 1000)];
    let (unit, size) = units.into_iter().find(|(_, size)| millis.is_multiple_of(*size)).unwrap_or(("ms", 1));
    format!("{}{unit}", millis / size)
}
