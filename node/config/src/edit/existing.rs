//! Compares a definition that is to be added with the existing one of the same name.

use tasuki_core::config::ClusterConfig;

use super::{Kind, apply_changes, edit_modify, find};
use crate::{
    parse_unnumbered,
    write::{TomlSection, render, to_sections},
};

/// Whether the definition `name` exists, exactly as `attributes` and the `section` (TOML, with its header) define it.
#[must_use]
pub fn is_defined_as(
    config: &ClusterConfig,
    kind: Kind,
    name: &str,
    section: Option<&str>,
    attributes: &[(String, String)],
) -> bool {
    let parsed = |text: &str| parse_unnumbered(text, "", config).ok().map(|loaded| loaded.config);
    let compare = || {
        let mut all = to_sections(config);
        let at = find(&all, kind, name, "").ok()?;
        let before = parsed(&render(&all))?;
        let after = if let Some(section) = section {
            all.remove(at);
            edit_modify(&parsed(&format!("{}\n{section}", render(&all)))?, kind, name, attributes).ok()?
        } else {
            all[at] = TomlSection::named(all[at].header, name);
            apply_changes(config, kind, &mut all[at], attributes, "").ok()?;
            parsed(&render(&all))?
        };
        Some(before == after)
    };
    compare().unwrap_or(false)
}
