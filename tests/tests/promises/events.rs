//! The kinds of alerts, and of the events of `tasuki event watch`. The kinds and fields of `Wording/Events` are pinned
//! beside their table, in `actors/core/src/events/stored.txt`.

use std::collections::BTreeSet;

use tasuki_core::alerts::kinds::{KINDS, Source};

use super::{list::keeps, source};

/// The sources that emit events.
const EMITTERS: [&str; 5] = [
    "actors/src",
    "node/agents/src/floating_ip/owner.rs",
    "node/app/src/events.rs",
    "node/app/src/local/backups/automatic.rs",
    "node/src/ports/clones.rs",
];
/// The strings in them that only look like a kind.
const NOT_KINDS: [&str; 1] = ["self-fences"];

#[test]
fn every_kind_of_alert_that_was_there_is_there() {
    let mut now = BTreeSet::new();
    for kind in KINDS {
        now.insert(format!("{} {} {:?}", kind.word, kind.code, kind.severity));
        if let Source::Server { ends: Some(end), .. } = kind.source {
            now.insert(format!("{} ends with {end}", kind.word));
        }
    }
    keeps("alerts.txt", &now);
}

/// These kinds have no table. A kind is a string in lower case that has a hyphen, or stands where a kind is expected.
#[test]
fn every_kind_of_event_that_was_there_is_there() {
    let text = EMITTERS.map(|path| source(path.as_ref())).concat();
    let parts: Vec<&str> = text.split('"').collect();
    let mut now = BTreeSet::new();
    for (before, word) in parts.iter().zip(&parts[1..]) {
        let is_word =
            word.split('-').all(|part| !part.is_empty() && part.bytes().all(|it| it.is_ascii_lowercase()));
        let is_emitted =
            ["tell(", "emit(", "emit_event(", "kind:"].iter().any(|call| before.trim_end().ends_with(call));
        if is_word && (is_emitted || word.contains('-')) && !NOT_KINDS.contains(word) {
            now.insert((*word).to_owned());
        }
    }
    keeps("events.txt", &now);
}
