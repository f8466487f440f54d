//! Unicode's bidirectional controls. They are invisible, and one in a user's text can reverse the rest of a line, so output
//! for people shows them as escapes. Stored text keeps them.

use std::borrow::Cow;

/// The characters with the property `Bidi_Control`. The letters of right-to-left scripts are not among them.
#[must_use]
pub fn is_control(letter: char) -> bool {
    matches!(letter, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Shows each control like the other escapes of Tasuki's output: `\u{202e}`.
#[must_use]
pub fn escaped(text: &str) -> Cow<'_, str> {
    replace(text, |control| control.escape_unicode().to_string())
}

/// For a JSON document, whose value stays the same: `\u202e`.
#[must_use]
pub fn escaped_json(json: &str) -> Cow<'_, str> {
    replace(json, |control| format!("\\u{:04x}", u32::from(control)))
}

fn replace(text: &str, escape: impl Fn(char) -> String) -> Cow<'_, str> {
    if text.is_ascii() || !text.contains(is_control) {
        return text.into();
    }
    let mut result = String::with_capacity(text.len());
    for letter in text.chars() {
        if is_control(letter) { result.push_str(&escape(letter)) } else { result.push(letter) }
    }
    result.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn controls_become_visible_and_right_to_left_letters_stay() {
        assert_eq!(escaped("a\u{202e}b\u{2067}\u{61c}"), r"a\u{202e}b\u{2067}\u{61c}");
        let innocent = "שלום مرحبا 日本語 👩\u{200d}🚒 \u{202f}";
        assert_eq!(escaped(innocent), innocent);
    }

    #[test]
    fn json_keeps_its_value() {
        let value = serde_json::json!({ "k\u{200f}": "\\\u{202e}\"\u{61c}" });
        let json = value.to_string();
        let shown = escaped_json(&json);
        assert!(shown.is_ascii(), "{shown}");
        assert_eq!(serde_json::from_str::<serde_json::Value>(&shown).ok(), Some(value));
    }
}
