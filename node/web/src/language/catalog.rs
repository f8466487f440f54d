//! The translations of one language. In its files, an entry is a line of English followed by an indented line
//! with the translation; `#` starts a comment line.

use std::collections::BTreeMap;

pub struct Catalog<'a> {
    literals: BTreeMap<&'a str, &'a str>,
    /// A JSON object.
    script_messages: String,
    /// The terms and templates of other crates.
    generated: BTreeMap<&'a str, &'a str>,
}

impl<'a> Catalog<'a> {
    pub fn new(pages: &'a str, scripts: &'a str, generated: &'a str) -> Self {
        let script_messages: serde_json::Value = entries(scripts).collect();
        Self {
            literals: entries(pages).collect(),
            script_messages: script_messages.to_string(),
            generated: entries(generated).collect(),
        }
    }

    pub fn literal(&self, english: &str) -> Option<&'a str> {
        self.literals.get(english).copied()
    }

    pub fn script_messages(&self) -> &str {
        &self.script_messages
    }

    pub fn generated(&self, english: &str) -> Option<&'a str> {
        self.generated.get(english).copied()
    }
}

/// The English texts of a file, with their translations. Spaces around a text are not part of it.
pub fn entries(file: &str) -> impl Iterator<Item = (&str, &str)> {
    let pairs = file.lines().zip(file.lines().skip(1));
    pairs.filter(|(_, next)| next.starts_with(' ')).map(|(english, next)| (english.trim(), next.trim()))
}
