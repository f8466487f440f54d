//! Edits the operator's text in place, and preserves comments, order and formatting.
//!
//! The changes come from comparing the writer's output for the old and the new configuration. The result is
//! parsed again, and discarded unless it equals the new configuration.

use std::fmt::Write as _;

use tasuki_core::config::{ClusterConfig, WEB_GROUP};
use toml::de::DeTable;

use crate::{
    edit::MEMBER_HEADER,
    layout::{Edit, Layout, Value, apply, value_end},
    parse_unnumbered,
    write::{Item, TomlSection, to_sections},
};

/// The longest text that is stored, in bytes.
pub const MOST_KEPT: usize = 64 * 1024;

const GROUP_HEADER: &str = "[[group]]";

/// Edits a text that parses as `from` so that it parses as `to`; `None` if there is no simple edit.
#[must_use]
pub fn rewrite(text: &str, from: &ClusterConfig, to: &ClusterConfig) -> Option<String> {
    if text.len() > MOST_KEPT {
        return None;
    }
    if from == to {
        return Some(text.to_owned());
    }
    // First try to keep the formatting of a command whose program changed.
    [true, false].into_iter().find_map(|spelling| {
        let changed = apply(text, edits(text, from, to, spelling)?)?;
        let reparsed = parse_unnumbered(&changed, "", from).ok()?.config;
        (reparsed == *to).then_some(changed)
    })
}

/// Identifies a section.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Id {
    header: &'static str,
    /// The group, for a member.
    group: String,
    /// Or its number, where sections have no names.
    name: String,
}

fn sections_by_id(config: &ClusterConfig) -> Vec<(Id, TomlSection)> {
    let (mut group, mut nameless) = (String::new(), 0);
    let mut id = |section: &TomlSection| {
        let name = match &section.name {
            _ if !section.header.starts_with("[[") => String::new(),
            name if name.is_empty() => {
                nameless += 1;
                nameless.to_string()
            }
            name => name.clone(),
        };
        if section.header == GROUP_HEADER {
            group.clone_from(&name);
        }
        let group = if section.header == MEMBER_HEADER { group.clone() } else { String::new() };
        Id { header: section.header, group, name }
    };
    to_sections(config).into_iter().map(|section| (id(&section), section)).collect()
}

fn edits(text: &str, from: &ClusterConfig, to: &ClusterConfig, spelling: bool) -> Option<Vec<Edit>> {
    let root = DeTable::parse(text).ok()?;
    let locator = SectionLocator { layout: Layout { text }, root: root.get_ref(), keep_formatting: spelling };
    let (mut before, mut after) = (sections_by_id(from), sections_by_id(to));
    // The group that `[web]` creates has no section of its own.
    if root.get_ref().contains_key("web") {
        let is_made = |id: &Id| id.group == WEB_GROUP || (id.header == GROUP_HEADER && id.name == WEB_GROUP);
        before.retain(|(id, _)| !is_made(id));
        after.retain(|(id, _)| !is_made(id));
    }
    let mut edits = Vec::new();
    for (id, old) in &before {
        match after.iter().find(|(other, _)| other == id) {
            Some((_, new)) if new.lines == old.lines => {}
            Some((_, new)) => edits.extend(locator.section_edits(locator.find(id)?, old, new)?),
            None => edits.push((locator.layout.section_range(locator.find(id)?), String::new())),
        }
    }
    for (id, new) in after.iter().filter(|(id, _)| !before.iter().any(|(other, _)| other == id)) {
        edits.push(locator.layout.insert(locator.insertion_offset(id), &format!("\n{}", new.render())));
    }
    Some(edits)
}

/// Locates sections and values in the text.
struct SectionLocator<'a> {
    layout: Layout<'a>,
    root: &'a DeTable<'a>,
    /// Keep the formatting of command lines.
    keep_formatting: bool,
}

impl<'a> SectionLocator<'a> {
    fn find(&self, id: &Id) -> Option<&'a Value<'a>> {
        match id.header.trim_matches(['[', ']']).split_once('.') {
            None => section(self.root, id.header.trim_matches(['[', ']']), &id.name),
            Some((outer, inner)) => {
                let outer = section(self.root, outer, &id.group)?;
                section(outer.get_ref().as_table()?, inner, &id.name)
            }
        }
    }

    /// Gives a section the values that have changed.
    fn section_edits(
        &self,
        section: &'a Value<'a>,
        old: &TomlSection,
        new: &TomlSection,
    ) -> Option<Vec<Edit>> {
        let table = section.get_ref().as_table()?;
        let mut added = String::new();
        let mut edits = Vec::new();
        for (key, value) in &new.lines {
            let before = old.lines.iter().find(|(other, _)| other == key).map(|(_, value)| value);
            if before == Some(value) {
                continue;
            }
            match table.get(key.as_str()) {
                Some(there) if self.layout.is_section(there) => return None,
                Some(there) => edits.push((there.span(), self.render_value(there, before, value))),
                None => {
                    let _ = writeln!(added, "{key} = {}", value.render());
                }
            }
        }
        for (key, _) in old.lines.iter().filter(|(key, _)| !new.lines.iter().any(|(other, _)| other == key)) {
            match table.get_key_value(key.as_str()) {
                Some((_, there)) if self.layout.is_section(there) => return None,
                Some((name, there)) => {
                    let line =
                        self.layout.line_start(name.span().start)..self.layout.line_end(value_end(there));
                    edits.push((line, String::new()));
                }
                None => {}
            }
        }
        if !added.is_empty() {
            if !self.layout.is_section(section) {
                return None;
            }
            edits.push(self.layout.insert(self.layout.own_keys_end(section), &added));
        }
        Some(edits)
    }

    /// The new text of a value.
    fn render_value(&self, there: &Value<'_>, before: Option<&Item>, now: &Item) -> String {
        let spelled = || {
            let (Some(Item::Value(before)), Item::Value(now)) = (before, now) else { return None };
            let ((old, rest), (new, same)) = (first_word(before)?, first_word(now)?);
            let text = self.layout.text.get(there.span())?;
            let fits = rest == same && !old.is_empty() && text.contains(old);
            fits.then(|| text.replacen(old, new, 1))
        };
        spelled().filter(|_| self.keep_formatting).unwrap_or_else(|| now.render())
    }

    /// The offset for a new section: after the last of its kind.
    fn insertion_offset(&self, id: &Id) -> usize {
        if !id.group.is_empty()
            && let Some(group) = section(self.root, "group", &id.group)
        {
            return self.layout.section_end(group);
        }
        let kind = if id.group.is_empty() { id.header.trim_matches(['[', ']']) } else { "group" };
        let last = self.root.get(kind).and_then(|list| list.get_ref().as_array()?.last());
        last.map_or(self.layout.text.len(), |last| self.layout.section_end(last))
    }
}

/// The only section of a kind, or that with this name or number.
fn section<'a>(table: &'a DeTable<'a>, kind: &str, name: &str) -> Option<&'a Value<'a>> {
    let value = table.get(kind)?;
    let Some(list) = value.get_ref().as_array() else { return Some(value) };
    let named = |(number, entry): &(usize, &Value<'_>)| {
        let own = entry.get_ref().as_table().and_then(|table| table.get("name")?.get_ref().as_str());
        own.map_or_else(|| number.to_string() == name, |own| own == name)
    };
    (1..).zip(list.iter()).find(named).map(|(_, entry)| entry)
}

/// Splits a list, as the writer formats it, into its first word and the rest.
fn first_word(list: &str) -> Option<(&str, &str)> {
    list.strip_prefix("[\"")?.split_once('"')
}
