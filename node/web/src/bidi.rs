//! Keeps the bidirectional controls in users' text from reversing a page.

use maud::Markup;
use tasuki_core::internal::bidi::{escaped, is_control};

/// The HTML, with the controls in its text and tooltips as visible escapes. Form fields and links keep them, because the
/// browser sends those back. In text and attributes, maud has escaped `<`, `>` and `"`, so each of these is markup.
pub(super) fn to_html(markup: Markup) -> String {
    let html = markup.into_string();
    if !html.contains(is_control) {
        return html;
    }
    let mut result = String::with_capacity(html.len());
    for piece in html.split_inclusive('<') {
        let (tag, text) = piece.split_at(piece.find('>').unwrap_or(0));
        let mut is_tooltip = false;
        for part in tag.split_inclusive('"') {
            result.push_str(&if is_tooltip { escaped(part) } else { part.into() });
            is_tooltip = part.ends_with(" title=\"");
        }
        result.push_str(&if tag.starts_with("textarea") { text.into() } else { escaped(text) });
    }
    result
}
