//! Masks passwords in other programs' logs. Their values are unknown here, so they are found by the preceding
//! key.

use tasuki_core::config::{HIDDEN, is_secret};

/// Masks the secrets in a line, as in `password=…`, `"token": "…"` or `postgres://mei:…@db`.
pub(super) fn masked(line: &[u8]) -> Vec<u8> {
    let (mut out, mut at) = (Vec::with_capacity(line.len()), 0);
    while at < line.len() {
        let byte = line[at];
        out.push(byte);
        at += 1;
        let skipped = match byte {
            b'=' | b':' if is_secret(&name_before(&line[..at - 1])) => value_span(&line[at..]),
            b'/' if line[..at].ends_with(b"://") => url_password_span(&line[at..]),
            _ => None,
        };
        if let Some((before, secret)) = skipped {
            out.extend(&line[at..at + before]);
            out.extend(HIDDEN.as_bytes());
            at += before + secret;
        }
    }
    out
}

/// The last word of `text`, ignoring trailing quotation marks and spaces.
fn name_before(text: &[u8]) -> String {
    let is_of_name = |byte: &u8| byte.is_ascii_alphanumeric() || b"_-".contains(byte);
    let end = text.iter().rposition(is_of_name).map_or(0, |last| last + 1);
    if !text[end..].iter().all(|byte| b" \"'".contains(byte)) {
        return String::new();
    }
    let begin = text[..end].iter().rposition(|byte| !is_of_name(byte)).map_or(0, |before| before + 1);
    String::from_utf8_lossy(&text[begin..end]).into_owned()
}

/// The offset and length of a value.
fn value_span(text: &[u8]) -> Option<(usize, usize)> {
    let blanks = text.iter().take_while(|byte| **byte == b' ').count();
    let (before, end): (usize, &[u8]) = match text.get(blanks)? {
        b'"' => (blanks + 1, b"\"\n"),
        b'\'' => (blanks + 1, b"'\n"),
        _ => (blanks, b" ,;&\"'\t\r\n"),
    };
    let length = text[before..].iter().take_while(|byte| !end.contains(byte)).count();
    (length > 0).then_some((before, length))
}

/// The offset and length of the password in `mei:hunter2@db`.
fn url_password_span(text: &[u8]) -> Option<(usize, usize)> {
    let end = text.iter().position(|byte| b"/ \"'\t\r\n".contains(byte)).unwrap_or(text.len());
    let at = text[..end].iter().rposition(|byte| *byte == b'@')?;
    let colon = text[..at].iter().position(|byte| *byte == b':')?;
    (colon + 1 < at).then_some((colon + 1, at - colon - 1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_value_after_a_secret_name_is_masked() {
        for (line, wanted) in [
            ("user=mei password=hunter2 db=orders", "user=mei password=*** db=orders"),
            ("PGPASSWORD='a b' psql", "PGPASSWORD='***' psql"),
            (r#"{"token": "abc", "id": 7}"#, r#"{"token": "***", "id": 7}"#),
            ("postgres://mei:hunter2@db/orders at 10:20", "postgres://mei:***@db/orders at 10:20"),
            ("http://db:5432/a@b", "http://db:5432/a@b"),
            ("password: \n", "password: \n"),
            ("password=", "password="),
            ("2026-12-24 10:11:12 all is well\n", "2026-12-24 10:11:12 all is well\n"),
        ] {
            assert_eq!(String::from_utf8_lossy(&masked(line.as_bytes())), wanted);
        }
    }
}
