//! Templates: texts with placeholders in braces.

/// Replaces each `{name}`. Inserted values are not scanned for placeholders.
#[must_use]
pub fn fill(template: &str, values: &[(&str, String)]) -> String {
    let value = |name| values.iter().find(|(own, _)| *own == name).map_or(name, |(_, value)| value.as_str());
    let pieces = template.split(['{', '}']).enumerate();
    pieces.map(|(at, piece)| if at % 2 == 0 { piece } else { value(piece) }).collect()
}

pub(super) fn placeholders(template: &str) -> impl Iterator<Item = &str> {
    template.split(['{', '}']).skip(1).step_by(2)
}

/// The length of what stands outside braces.
pub(super) fn literal_length(template: &str) -> usize {
    template.split(['{', '}']).step_by(2).map(str::len).sum()
}

/// Matches `text` against a template, and returns the values of its placeholders. `{*}` matches any text. `{}` matches
/// only one word, so that a template cannot match the end of a script's output.
pub fn match_template<'a>(text: &'a str, template: &str) -> Option<Vec<&'a str>> {
    match_named(text, template, str::is_empty)
}

/// Like [`match_template`]. `is_word` says by its name whether a placeholder matches only one word.
pub(super) fn match_named<'a>(
    text: &'a str,
    template: &str,
    is_word: fn(&str) -> bool,
) -> Option<Vec<&'a str>> {
    let mut pieces = template.split('{').peekable();
    let mut rest = text.strip_prefix(pieces.next()?)?;
    let mut values = Vec::new();
    while let Some(piece) = pieces.next() {
        let (name, literal) = piece.split_once('}')?;
        let end =
            if pieces.peek().is_some() { rest.find(literal)? } else { rest.strip_suffix(literal)?.len() };
        let value = &rest[..end];
        if is_word(name) && value.contains(' ') {
            return None;
        }
        values.push(value);
        rest = &rest[end + literal.len()..];
    }
    rest.is_empty().then_some(values)
}
