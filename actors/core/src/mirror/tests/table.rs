//! Collects the state transitions seen in walks and scenarios.

use std::collections::{BTreeMap, BTreeSet};

use crate::mirror::state::{Action, Event, ResyncRequest, Wake};

/// A row's key: subject, state and event.
pub type RowKey = (String, String, &'static str);

/// The resulting states and actions.
pub type Followed = (BTreeSet<String>, BTreeSet<String>);

#[derive(Clone, Debug, Default)]
pub struct Table {
    pub rows: BTreeMap<RowKey, Followed>,
}

impl Table {
    /// Records one event. The states are the volume's, then each peer's.
    pub fn add(&mut self, before: &[String], event: &'static str, after: &[String], actions: &[Action]) {
        let kinds: BTreeSet<String> = actions.iter().map(action).collect();
        for (at, (was, is)) in before.iter().zip(after).enumerate() {
            let who = if at == 0 { "volume" } else { "peer" };
            let row = self.rows.entry((who.to_owned(), was.clone(), event)).or_default();
            row.0.insert(is.clone());
            if at == 0 {
                row.1.extend(kinds.iter().cloned());
            }
        }
    }

    pub fn merge(&mut self, other: Self) {
        for (key, (after, actions)) in other.rows {
            let row = self.rows.entry(key).or_default();
            row.0.extend(after);
            row.1.extend(actions);
        }
    }
}

pub fn kind(event: &Event) -> &'static str {
    match event {
        Event::Registry { .. } => "Registry",
        Event::Promote { .. } => "Promote",
        Event::Demote => "Demote",
        Event::EpochStored => "EpochStored",
        Event::PeerMet { .. } => "PeerMet",
        Event::PeerRefused { .. } => "PeerRefused",
        Event::PeerLost { .. } => "PeerLost",
        Event::Outcome { .. } => "Outcome",
        Event::PeerSet { .. } => "PeerSet",
        Event::CopyStored => "CopyStored",
        Event::Synced { .. } => "Synced",
        Event::DiskFailed { .. } => "DiskFailed",
        Event::PeerDiskFailed { .. } => "PeerDiskFailed",
        Event::PeerSlow { .. } => "PeerSlow",
        Event::Attached => "Attached",
        Event::AttachFailed { .. } => "AttachFailed",
        Event::Detached => "Detached",
        Event::Resized { .. } => "Resized",
        Event::Wish(ResyncRequest::Rebuild { .. }) => "Wish rebuild",
        Event::Wish(ResyncRequest::Pause) => "Wish pause",
        Event::Wish(ResyncRequest::Resume) => "Wish resume",
        Event::Wish(ResyncRequest::Cancel) => "Wish cancel",
        Event::Woken(Wake::Meet) => "Woken: meet",
        Event::Woken(Wake::Again) => "Woken: again",
        Event::Woken(Wake::Patience) => "Woken: patience",
    }
}

fn action(action: &Action) -> String {
    let text = format!("{action:?}");
    let end = text.find(['(', ' ']).unwrap_or(text.len());
    match action {
        Action::Promoted(Ok(())) => "Promoted".to_owned(),
        Action::Promoted(Err(_)) => "Promoted: no".to_owned(),
        Action::Propose { command, .. } => {
            let command = format!("{command:?}");
            let end = command.find(' ').unwrap_or(command.len());
            format!("Propose {}", &command[..end])
        }
        Action::SetPeer { mode, .. } => format!("SetPeer {mode:?}"),
        _ => text[..end].to_owned(),
    }
}
