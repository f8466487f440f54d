//! Sanitises program output and other untrusted text for terminals.

use tasuki_core::internal::bidi;

/// Escapes bidirectional controls and control characters, except tabs and line ends. Colour sequences are removed, unless
/// `with_colours` is set and they are legible.
#[must_use]
pub fn harmless(text: &str, with_colours: bool) -> String {
    without_terminal_controls(&bidi::escaped(text), with_colours)
}

/// Like [`harmless`], for text that is stored: it keeps its bidirectional controls.
#[must_use]
pub fn without_terminal_controls(text: &str, with_colours: bool) -> String {
    let mut harmless = String::with_capacity(text.len());
    let mut rest = text;
    while let Some((at, control)) = rest.char_indices().find(|(_, letter)| letter.is_control()) {
        harmless.push_str(&rest[..at]);
        let from = &rest[at..];
        if let Some(colour) = sgr_prefix(from) {
            if with_colours && is_legible(colour) {
                harmless.push_str(colour);
            }
            rest = &from[colour.len()..];
            continue;
        }
        if matches!(control, '\t' | '\n') || from.starts_with("\r\n") {
            harmless.push(control);
        } else {
            harmless.extend(control.escape_default());
        }
        rest = &from[control.len_utf8()..];
    }
    harmless.push_str(rest);
    harmless
}

/// The SGR sequence at the start of `text`, if any: `ESC [ 1 ; 31 m`.
fn sgr_prefix(text: &str) -> Option<&str> {
    const CSI: &str = "\u{1b}[";
    let parameters = text.strip_prefix(CSI)?;
    let end = parameters.find(|letter: char| !letter.is_ascii_digit() && !";:".contains(letter))?;
    parameters[end..].starts_with('m').then(|| &text[..CSI.len() + end + 1])
}

/// Excludes colours that could hide text against the background.
fn is_legible(colour: &str) -> bool {
    let parameters = &colour[2..colour.len() - 1];
    parameters
        .split(';')
        .all(|one| matches!(one, "" | "0" | "1" | "2" | "31" | "32" | "33" | "34" | "35" | "36"))
}

/// An error with its causes, in one line.
pub fn chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut next = error.source();
    while let Some(cause) = next {
        let message = cause.to_string();
        if !text.contains(&message) {
            text.push_str(": ");
            text.push_str(&message);
        }
        next = cause.source();
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn terminal_controls_are_escaped() {
        for (text, shown) in [
            ("\u{1b}]0;owned\u{7}\tgrün \u{9b}31m\r", "\\u{1b}]0;owned\\u{7}\tgrün \\u{9b}31m\\r"),
            ("one\r\ntwo\n\u{1b}[2Jthree\u{7f}", "one\r\ntwo\n\\u{1b}[2Jthree\\u{7f}"),
            ("日本語 👩‍🚒 e\u{301} ß", "日本語 👩‍🚒 e\u{301} ß"),
            ("\u{1b}[32m INFO\u{1b}[0m \u{1b}[38;5;12mup\u{1b}[m", " INFO up"),
            ("\u{1b}[", "\\u{1b}["),
            ("\u{1b}[31", "\\u{1b}[31"),
        ] {
            assert_eq!(harmless(text, false), shown);
        }
    }

    #[test]
    fn colours_stay_where_they_are_wanted() {
        let text = "\u{1b}[1;31mdown\u{1b}[0m \u{1b}[8mhidden\u{1b}[H";
        assert_eq!(harmless(text, true), "\u{1b}[1;31mdown\u{1b}[0m hidden\\u{1b}[H");
    }
}
