//! Writes the result as TOML. Text from the source can neither end its string nor leave its comment.

use toml::Value;

use crate::{Imported, Location, Remark, Section, model::OPEN};

/// The column at which comments wrap.
const WIDTH: usize = 110;

/// The sections as text.
#[derive(Default)]
pub(crate) struct Body {
    pub(crate) text: String,
    /// The first line of each section, and its place in the source.
    origins: Vec<(usize, Option<Location>)>,
    /// Whether a key is commented out because its value is unknown.
    pub(crate) has_open_values: bool,
}

impl Body {
    pub(crate) fn of(sections: &[Section]) -> Self {
        let mut body = Self::default();
        let mut line = 1;
        for section in sections {
            let mut text = String::from("\n");
            if let Some(from) = &section.from {
                text += &format!("# from {}\n", printable(&from.to_string()));
            }
            text += &format!("{}\n", section.header);
            for (name, value) in &section.entries {
                let name: Vec<String> = name.split('.').map(key).collect();
                let entry = format!("{} = {}\n", name.join("."), inline(value));
                if entry.contains(OPEN) {
                    body.has_open_values = true;
                    text += &format!("# FIXME: {}", entry.replace(OPEN, ""));
                } else {
                    text += &entry;
                }
            }
            body.origins.push((line, section.from.clone()));
            line += text.lines().count();
            body.text += &text;
        }
        body
    }

    /// The place in the source of the section that has this line.
    pub(crate) fn origin(&self, line: usize) -> Option<&Location> {
        self.origins.iter().rfind(|(first, _)| *first <= line)?.1.as_ref()
    }
}

/// The comment at the top of the file.
pub(crate) fn header<F>(files: &[&str], imported: &Imported<F>) -> String {
    let mut text = String::new();
    let intro = format!("Imported from {}. Validate it with `tasuki config check`.", files.join(", "));
    wrap(&mut text, "# ", "#   ", &intro);
    let questions = imported.questions.iter().map(|one| format!("{} ({})", one.text, one.flag)).collect();
    let lines = |remarks: &[Remark]| remarks.iter().map(Remark::to_string).collect::<Vec<_>>();
    for (title, items) in [
        ("Open questions (import again with the flag, or edit this file):", questions),
        ("Errors in this file:", lines(&imported.problems)),
        ("No equivalent, and left out:", lines(&imported.unsupported)),
        ("Review:", lines(&imported.notes)),
    ] {
        if !items.is_empty() {
            text += &format!("#\n# {title}\n");
            items.iter().for_each(|item| wrap(&mut text, "#   - ", "#     ", item));
        }
    }
    text
}

fn wrap(out: &mut String, first: &str, rest: &str, text: &str) {
    let mut line = first.to_owned();
    for (index, word) in printable(text).split(' ').enumerate() {
        if index > 0 && line.chars().count() + word.chars().count() >= WIDTH {
            *out += &format!("{line}\n");
            rest.clone_into(&mut line);
        } else if index > 0 {
            line.push(' ');
        }
        line += word;
    }
    *out += &format!("{line}\n");
}

/// Control characters, line separators, and the marks that reorder text on a screen.
fn is_unprintable(c: char) -> bool {
    c.is_control() || matches!(c, '\u{2028}' | '\u{2029}') || tasuki_core::internal::bidi::is_control(c)
}

/// The text on one line, with unprintable characters escaped.
pub(crate) fn printable(text: &str) -> String {
    let mut out = String::new();
    for c in text.chars().filter(|c| *c != OPEN) {
        if is_unprintable(c) { out.extend(c.escape_default()) } else { out.push(c) }
    }
    out
}

fn key(name: &str) -> String {
    let is_bare = !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '-' || c == '_');
    if is_bare { name.to_owned() } else { quoted(name) }
}

/// The library's own strings can span lines, so they could not be commented out.
fn quoted(text: &str) -> String {
    let mut out = String::from('"');
    for c in text.chars() {
        match c {
            '"' | '\\' | '\n' | '\t' => out.extend(c.escape_default()),
            c if c != OPEN && is_unprintable(c) => out += &format!("\\u{:04X}", u32::from(c)),
            c => out.push(c),
        }
    }
    out + "\""
}

fn inline(value: &Value) -> String {
    match value {
        Value::String(text) => quoted(text),
        Value::Array(items) => format!("[{}]", items.iter().map(inline).collect::<Vec<_>>().join(", ")),
        Value::Table(table) if table.is_empty() => "{}".to_owned(),
        Value::Table(table) => {
            let entries: Vec<String> =
                table.iter().map(|(name, value)| format!("{} = {}", key(name), inline(value))).collect();
            format!("{{ {} }}", entries.join(", "))
        }
        other => other.to_string(),
    }
}
