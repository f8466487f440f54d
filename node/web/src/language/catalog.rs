//! The translations of one language. In its files, an entry is a line of English followed by an indented line
//! with the translation; `#` starts a comment line.

use std::{cmp::Reverse, collections::BTreeMap};

use tasuki_core::events::{fill, match_template};

/// How deeply patterns nest. It bounds the work for a text that contains a program's output.
const MAX_DEPTH: usize = 6;

pub struct Catalog<'a> {
    literals: BTreeMap<&'a str, &'a str>,
    /// A JSON object.
    script_messages: String,
    /// The most specific first.
    patterns: Vec<Pattern<'a>>,
    /// The index of each pattern, by its English text without the placeholders' kinds.
    by_template: BTreeMap<String, usize>,
}

/// A generated text with placeholders. `generated.txt` describes their kinds.
struct Pattern<'a> {
    /// The English text, in the syntax of [`match_template`].
    template: String,
    english: &'a str,
    /// Its longest literal part, which rules most texts out cheaply.
    anchor: &'a str,
    placeholders: Vec<&'a str>,
    translation: &'a str,
}

impl<'a> Catalog<'a> {
    pub fn new(pages: &'a str, scripts: &'a str, generated: &'a str) -> Self {
        let script_messages: serde_json::Value = entries(scripts).collect();
        let mut patterns: Vec<_> = entries(generated).map(Pattern::new).collect();
        patterns
            .sort_by_key(|pattern| Reverse(literal_parts(&pattern.template).map(str::len).sum::<usize>()));
        let template = |pattern: &Pattern<'_>| {
            ["{*", "{+", "{?"].iter().fold(pattern.english.to_owned(), |it, kind| it.replace(kind, "{"))
        };
        let by_template = patterns.iter().map(template).zip(0..).collect();
        Self {
            literals: entries(pages).collect(),
            script_messages: script_messages.to_string(),
            patterns,
            by_template,
        }
    }

    pub fn literal(&self, english: &str) -> Option<&'a str> {
        self.literals.get(english).copied()
    }

    pub fn script_messages(&self) -> &str {
        &self.script_messages
    }

    pub fn generated(&self, english: &str) -> Option<String> {
        self.by_pattern(english, MAX_DEPTH)
    }

    /// Looks the template of an event up. Of its fields, only states and roles are translated.
    pub fn event(&self, english: &str, fields: &[(&str, String)]) -> Option<String> {
        let pattern = self.patterns.get(*self.by_template.get(english)?)?;
        let translated = |(name, value): &(&'_ str, String)| {
            let is_state = pattern.placeholders.iter().any(|it| it.strip_prefix('+') == Some(name));
            is_state.then(|| self.generated(value)).flatten().unwrap_or_else(|| value.clone())
        };
        let fields: Vec<_> = fields.iter().map(|field| (field.0, translated(field))).collect();
        Some(fill(pattern.translation, &fields))
    }

    fn by_pattern(&self, english: &str, depth: usize) -> Option<String> {
        let depth = depth.checked_sub(1)?;
        self.patterns.iter().filter(|pattern| english.contains(pattern.anchor)).find_map(|pattern| {
            let values = match_template(english, &pattern.template)?;
            let arguments = pattern.placeholders.iter().zip(values).map(|(placeholder, value)| {
                let value = match placeholder.chars().next() {
                    Some('+') => self.by_pattern(value, depth)?,
                    Some('?') if value.contains(' ') => {
                        self.by_pattern(value, depth).unwrap_or_else(|| value.to_owned())
                    }
                    _ => value.to_owned(),
                };
                Some((placeholder_name(placeholder), value))
            });
            Some(fill(pattern.translation, &arguments.collect::<Option<Vec<_>>>()?))
        })
    }
}

impl<'a> Pattern<'a> {
    fn new((english, translation): (&'a str, &'a str)) -> Self {
        let placeholders: Vec<_> = placeholders(english).collect();
        let template = placeholders.iter().fold(english.to_owned(), |template, placeholder| {
            let kind = if placeholder_name(placeholder) == *placeholder { "{}" } else { "{*}" };
            template.replace(&format!("{{{placeholder}}}"), kind)
        });
        let anchor = literal_parts(english).max_by_key(|part| part.len()).unwrap_or_default();
        Self { template, english, anchor, placeholders, translation }
    }
}

/// The English texts of a file, with their translations. Spaces around a text are not part of it.
pub fn entries(file: &str) -> impl Iterator<Item = (&str, &str)> {
    let pairs = file.lines().zip(file.lines().skip(1));
    pairs.filter(|(_, next)| next.starts_with(' ')).map(|(english, next)| (english.trim(), next.trim()))
}

/// What stands between braces.
pub fn placeholders(text: &str) -> impl Iterator<Item = &str> {
    text.split(['{', '}']).skip(1).step_by(2)
}

/// What stands outside braces.
pub fn literal_parts(text: &str) -> impl Iterator<Item = &str> {
    text.split(['{', '}']).step_by(2)
}

pub fn placeholder_name(placeholder: &str) -> &str {
    placeholder.trim_start_matches(['*', '+', '?'])
}
