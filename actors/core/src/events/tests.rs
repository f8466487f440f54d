use std::collections::BTreeSet;

use super::{
    kinds::{self, ACTIONS, ALERTS, CHANGES, REASONS, SERVER_ALERTS, STEPS},
    template::placeholders,
    *,
};

#[test]
fn kinds_are_unique_and_their_templates_use_their_fields() {
    let mut names = BTreeSet::new();
    for kind in kinds::all() {
        assert!(names.insert(kind.name), "{} occurs twice", kind.name);
        let in_the_past = kinds::in_the_past().filter(|(_, name, _)| *name == kind.name);
        let templates = [kind.stored, kind.english].into_iter().chain(in_the_past.map(|row| row.2));
        let used: BTreeSet<_> = templates.flat_map(placeholders).collect();
        assert_eq!(used, kind.fields.iter().copied().collect(), "{}", kind.name);
    }
    assert!(kinds::in_the_past().all(|(_, name, _)| names.contains(name)));
}

#[test]
fn a_stored_sentence_is_parsed_into_the_event_that_wrote_it() {
    for table in [CHANGES, REASONS, STEPS, ACTIONS, ALERTS, SERVER_ALERTS] {
        for kind in table.iter().filter(|kind| placeholders(kind.stored).count() == kind.fields.len()) {
            let fields = kind.fields.iter().map(|name| (*name, Field::Text(format!("some-{name}"))));
            let event = Event::new(kind.name, fields);
            assert_eq!(kinds::parse(table, &event.stored()), event);
        }
    }
}

#[test]
fn outside_text_that_ends_like_a_sentence_of_tasukis_stays_outside_text() {
    for kind in kinds::all() {
        let output = fill(kind.stored, &[]);
        let change = kinds::attribute_set("score", "the cluster", &output);
        assert_eq!(Event::from_stored_change(&change.stored()), change);
        let alert = kinds::monitor_fails("m", "kiki", &output);
        assert_eq!(Event::from_stored_alert(&alert.stored()), alert);
        let reason = format!("app: {output}");
        assert_eq!(Event::from_stored_reason(&reason).english(), reason);
    }
}

/// Servers of different versions apply the same log, so they must store the same.
#[test]
fn what_is_stored_never_changes() {
    let line = |kind: &Kind| format!("{}({}) = {}", kind.name, kind.fields.join(", "), kind.stored);
    let now: BTreeSet<String> = kinds::all().map(line).collect();
    let released: BTreeSet<String> = include_str!("stored.txt").lines().map(str::to_owned).collect();
    assert_eq!(released.difference(&now).collect::<Vec<_>>(), [""; 0], "these were changed");
    assert_eq!(
        now.difference(&released).collect::<Vec<_>>(),
        [""; 0],
        "add these to stored.txt; one that the history uses needs a new level"
    );
}
