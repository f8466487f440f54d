//! Turns TOML syntax errors into messages that say what to type instead.

use std::collections::BTreeSet;

use crate::{
    problem::Code,
    source::{Reading, Span},
    spell::parse_bool_like,
    write::text::quoted,
};

const DUPLICATE_KEY: &str = "duplicate key";

/// The sections of which there may be several.
const REPEATABLE_SECTIONS: [&str; 11] = [
    "fence",
    "group",
    "group.resource",
    "heartbeat",
    "monitor",
    "network",
    "pool",
    "resource",
    "server",
    "type",
    "witness",
];

/// Reports each syntax error once, and returns whether the rest of the file can still be checked.
pub(crate) fn report(reading: &Reading, errors: &[toml::de::Error]) -> bool {
    let whole = errors.iter().all(|error| error.message() == DUPLICATE_KEY);
    let mut lines = BTreeSet::new();
    for error in errors {
        let span = error.span().unwrap_or(0..0);
        let (line, section) = reading.source.line_and_section(&span);
        // One mistake often causes several errors: more in its line or, for a duplicate section, one for each
        // key. Report only the first.
        if lines.contains(&line) || lines.contains(&section) {
            continue;
        }
        lines.insert(line);
        let (code, hint) = if error.message() == DUPLICATE_KEY {
            let list = list_in_single_brackets(reading, &span);
            // The section reader reports this once for all of them.
            if whole && list.is_some() {
                continue;
            }
            (Code::DuplicateName, duplicate_key_hint(&span, list))
        } else {
            (Code::Syntax, syntax_hint(reading, &span, error.message()))
        };
        let mut problem = reading.problem(code, &hint.span, hint.message).remedy(hint.remedy);
        problem.found = hint.found;
        reading.add(problem);
    }
    whole
}

struct SyntaxHint {
    span: Span,
    message: String,
    found: Option<String>,
    remedy: String,
}

fn list_in_single_brackets<'a>(reading: &'a Reading, span: &Span) -> Option<&'a str> {
    let (_, line) = reading.source.whole_line(span);
    let name = line.trim_start().strip_prefix('[')?.split(']').next()?.trim();
    REPEATABLE_SECTIONS.contains(&name).then_some(name)
}

fn duplicate_key_hint(span: &Span, list: Option<&str>) -> SyntaxHint {
    let (message, remedy) = match list {
        Some(name) => (
            format!("a second section [{name}]"),
            format!("use `[[{name}]]`, in double brackets, for each of them"),
        ),
        None => ("duplicate key or section".to_owned(), "remove one of the two".to_owned()),
    };
    SyntaxHint { span: span.clone(), message, found: None, remedy }
}

fn syntax_hint(reading: &Reading, span: &Span, parser: &str) -> SyntaxHint {
    let (start, line) = reading.source.whole_line(span);
    if let Some(at) = line.find('\r') {
        return SyntaxHint {
            span: start + at..start + at + 1,
            message: "a line ends with CR alone, which TOML does not allow".to_owned(),
            found: None,
            remedy: "save the file with LF or CRLF line ends".to_owned(),
        };
    }
    let at = span.start.saturating_sub(start).min(line.len());
    look_alike_hint(start, line).or_else(|| value_hint(start, line, at)).unwrap_or_else(|| SyntaxHint {
        span: span.clone(),
        message: format!("invalid TOML: {parser}"),
        found: None,
        remedy:
            "correct this line: strings need quotes, lists need brackets, and each key needs its own line"
                .to_owned(),
    })
}

/// Detects a look-alike of a TOML character, as pasted from a word processor or a web page.
fn look_alike_hint(start: usize, line: &str) -> Option<SyntaxHint> {
    let (at, found) = find_look_alike(line)?;
    let (name, instead) = look_alike(found)?;
    let shown = if name.contains("space") || name.contains("invisible") {
        String::new()
    } else {
        format!(" `{found}`")
    };
    Some(SyntaxHint {
        span: start + at..start + at + found.len_utf8(),
        message: format!("this line contains {name}{shown}"),
        found: Some(format!("U+{:04X}", u32::from(found))),
        remedy: match instead {
            Some(' ') => "type a plain space instead".to_owned(),
            Some(plain) => format!("type {plain} instead"),
            None => "delete it, or retype the line".to_owned(),
        },
    })
}

/// The first look-alike outside strings and comments, or in an unterminated string.
fn find_look_alike(line: &str) -> Option<(usize, char)> {
    let mut open = None;
    let mut inside = None;
    let mut chars = line.char_indices();
    while let Some((at, c)) = chars.next() {
        match open {
            Some(quote) if c == quote => (open, inside) = (None, None),
            Some('"') if c == '\\' => {
                chars.next();
            }
            Some(_) => inside = inside.or_else(|| look_alike(c).map(|_| (at, c))),
            None if c == '#' => return None,
            None if c == '"' || c == '\'' => open = Some(c),
            None if look_alike(c).is_some() => return Some((at, c)),
            None => {}
        }
    }
    inside
}

/// The name of a look-alike, and the character that it resembles.
fn look_alike(c: char) -> Option<(&'static str, Option<char>)> {
    Some(match c {
        '“' | '”' | '„' | '‟' | '«' | '»' | '″' => ("a curly quote", Some('"')),
        '‘' | '’' | '‚' | '‛' | '′' => ("a curly quote", Some('\'')),
        '\u{a0}' | '\u{202f}' | '\u{2007}' => ("a no-break space", Some(' ')),
        '\u{2000}'..='\u{200a}' | '\u{205f}' | '\u{3000}' => ("a wide or narrow space", Some(' ')),
        '\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{feff}' | '\u{ad}' => ("an invisible character", None),
        '–' | '—' | '−' | '‐' | '‑' => ("a dash", Some('-')),
        // The full-width forms are in ASCII order.
        '\u{ff01}'..='\u{ff5e}' => ("a full-width character", char::from_u32(u32::from(c) - 0xfee0)),
        _ => return None,
    })
}

/// Detects an unquoted string, or a boolean in another spelling.
fn value_hint(start: usize, line: &str, at: usize) -> Option<SyntaxHint> {
    let from = line.get(..at)?.rfind(['=', ',', '[', '{']).map(|at| at + 1)?;
    // Not in a header, nor in a list over several lines.
    let key = line[..from].split_once('=')?.0.trim();
    let whole = line[from..].split([',', ']', '}', '#']).next().unwrap_or_default();
    let text = whole.trim();
    let begin = start + from + (whole.len() - whole.trim_start().len());
    let span = begin..begin + text.len();
    let make_hint = |message: String, remedy| Some(SyntaxHint { span, message, found: None, remedy });
    if text.is_empty() {
        let rest = line[from..].trim_start();
        let empty = line[..from].ends_with('=') && (rest.is_empty() || rest.starts_with('#'));
        return make_hint(format!("`{key}` has no value"), "add a value after the `=`".to_owned())
            .filter(|_| empty);
    }
    if let Some(boolean) = parse_bool_like(text) {
        return make_hint(format!("`{text}` is not a valid TOML value"), format!("write {boolean}"));
    }
    let number = text.bytes().all(|b| b.is_ascii_digit() || b"+-_".contains(&b));
    let bare = !number && !text.contains(['"', '\'']) && !text.contains(" = ");
    make_hint(format!("`{text}` has no quotes"), format!("write {}", quoted(text))).filter(|_| bare)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strings_and_comments_are_left_to_their_author() {
        assert_eq!(find_look_alike("a = \"“so”\" # – and so"), None);
        assert_eq!(find_look_alike("a = 'x' ”"), Some((8, '”')));
        assert_eq!(find_look_alike("a = \"so”"), Some((7, '”')), "nothing else closes it");
        assert_eq!(find_look_alike("a = \"\\\"“\""), None);
    }

    #[test]
    fn full_width_characters_have_their_plain_ones() {
        let plain = |c| look_alike(c).and_then(|(_, plain)| plain);
        assert_eq!(['＝', '［', '＂', '０', 'ａ'].map(plain), ['=', '[', '"', '0', 'a'].map(Some));
    }
}
