//! Edits the operator's text in place, and preserves comments, order and formatting.
//!
//! The changes come from comparing the writer's output for the old and the new configuration. The smallest edit is
//! tried first. Each result is parsed again, and discarded unless it equals the new configuration.

use tasuki_core::config::{ClusterConfig, WEB_GROUP};
use toml_edit::{DocumentMut, Table};

use super::merge::{Scope, merge, remove_key, render};
use crate::{parse_unnumbered, to_toml};

/// The longest text that is stored, in bytes.
pub const MOST_KEPT: usize = 64 * 1024;

/// A short form that cannot express every change, or whose meaning depends on the servers.
struct Shorthand {
    section: Option<&'static str>,
    key: &'static str,
    /// The sections that hold its long form.
    expands_to: &'static [&'static str],
}

static SHORTHANDS: [Shorthand; 4] = [
    // This also writes out the `kind` of a `[[witness]]`.
    Shorthand { section: Some("cluster"), key: "witness", expands_to: &["witness"] },
    Shorthand { section: Some("cluster"), key: "voting_file", expands_to: &["votes"] },
    Shorthand { section: Some("cluster"), key: "fence", expands_to: &["server", "votes"] },
    // Its group is added like any other that the text lacks.
    Shorthand { section: None, key: "web", expands_to: &[] },
];

/// Edits a text that parses as `from` so that it parses as `to`; `None` if no such edit is found.
#[must_use]
pub fn rewrite(text: &str, from: &ClusterConfig, to: &ClusterConfig) -> Option<String> {
    if text.len() > MOST_KEPT {
        return None;
    }
    if from == to {
        return Some(text.to_owned());
    }
    let single = SHORTHANDS.chunks(1);
    let several = (2..=SHORTHANDS.len()).map(|count| &SHORTHANDS[..count]);
    let expanded = single.chain(several).filter_map(|shorthands| expand(text, shorthands, from));
    std::iter::once(text.to_owned()).chain(expanded.filter(|expanded| expanded != text)).find_map(|text| {
        [Scope::Keys, Scope::Sections].into_iter().find_map(|scope| {
            let (edited, parsed) = edit(&text, from, to, scope)?;
            if parsed == *to {
                return Some(edited);
            }
            // The edit has changed a default that another part of the text relies on.
            let (edited, parsed) = edit(&edited, &parsed, to, scope)?;
            (parsed == *to).then_some(edited)
        })
    })
}

/// The edited text and its meaning; `None` if it is invalid.
fn edit(
    text: &str,
    from: &ClusterConfig,
    to: &ClusterConfig,
    scope: Scope,
) -> Option<(String, ClusterConfig)> {
    let mut document: DocumentMut = text.parse().ok()?;
    let [old, new] = [from, to].map(|config| {
        let mut config = config.clone();
        // The group that `[web]` creates has no section of its own.
        if document.contains_key("web") {
            config.groups.remove(&WEB_GROUP.into());
        }
        written(&config)
    });
    merge(document.as_table_mut(), old?.as_table(), new?.as_table(), scope);
    let edited = render(&document, text);
    let parsed = parse_unnumbered(&edited, "", from).ok()?.config;
    Some((edited, parsed))
}

/// Replaces short forms with their long forms.
fn expand(text: &str, shorthands: &[Shorthand], config: &ClusterConfig) -> Option<String> {
    let mut document: DocumentMut = text.parse().ok()?;
    for Shorthand { section, key, .. } in shorthands {
        match section {
            Some(section) => remove_key(document.get_mut(section)?.as_table_like_mut()?, key),
            None => remove_key(document.as_table_mut(), key),
        }
    }
    let mut long = written(config)?;
    long.retain(|kind, _| shorthands.iter().any(|shorthand| shorthand.expands_to.contains(&kind)));
    merge(document.as_table_mut(), &Table::new(), long.as_table(), Scope::Sections);
    Some(render(&document, text))
}

fn written(config: &ClusterConfig) -> Option<DocumentMut> {
    to_toml(config).parse().ok()
}
