//! Notification filters: every receiver has these keys.

use std::{collections::BTreeSet, sync::LazyLock};

use tasuki_core::{alerts::kinds::KINDS, config::NotifyFilter, registry::alerts::Severity};

use crate::{
    form::Input,
    reader::Section,
    section::table::{self, Codec, Key, choice, key, string_items},
};

#[rustfmt::skip]
pub(crate) static KEYS: LazyLock<Vec<Key<NotifyFilter>>> = LazyLock::new(|| vec![
    key!(NotifyFilter.level, choice!(severities()), "Sends every incident and alert of this severity or higher: `info`, `warning` or `error`.").default("see `kinds`"),
    key!(NotifyFilter.kinds, ALERT_KINDS, "Sends alerts of these kinds, one or a list, and the incidents that have one.")
        .default("all incidents, and the kinds marked in [alerts.md](observe/alerts.md#alert-kinds)"),
]);

const ALERT_KINDS: Codec<BTreeSet<String>> =
    Codec { input: Input::Any, read: kinds, write: |kinds| string_items(kinds) };

pub(super) fn read(section: &Section<'_>) -> NotifyFilter {
    table::read(section, KEYS.iter(), NotifyFilter::default()).config
}

fn severities() -> [(&'static str, Severity); Severity::ALL.len()] {
    Severity::ALL.map(|severity| (severity.word(), severity))
}

fn kinds(section: &Section<'_>, key: &str) -> Option<BTreeSet<String>> {
    let kinds: Vec<(&str, &str)> = KINDS.iter().map(|kind| (kind.word, kind.word)).collect();
    Some(section.choices(key, &kinds)?.into_iter().map(str::to_owned).collect())
}
