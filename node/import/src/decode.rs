//! Decodes input as UTF-8, UTF-16, EUC-JP, Shift_JIS, or the encoding that its XML declaration names.

use encoding_rs::{EUC_JP, Encoding, SHIFT_JIS, UTF_8};

use crate::{ImportError, Location};

pub(crate) fn decode(name: &str, bytes: &[u8]) -> Result<String, ImportError> {
    let (candidates, bytes) = match (Encoding::for_bom(bytes), declared(bytes)) {
        (Some((encoding, bom)), _) => (vec![encoding], &bytes[bom..]),
        // Editors save as UTF-8 and keep the declaration. Such text is often valid Shift_JIS too, but hardly
        // ever valid EUC-JP, whereas a short text in EUC-JP can be valid UTF-8.
        (None, Some(encoding)) if encoding == EUC_JP => (vec![EUC_JP, UTF_8], bytes),
        (None, Some(encoding)) => (vec![UTF_8, encoding], bytes),
        (None, None) => (vec![UTF_8, EUC_JP, SHIFT_JIS], bytes),
    };
    let refuse = |before: &str, message: String, remedy: &str| {
        let at = Location { file: name.to_owned(), line: before.matches('\n').count() + 1 };
        ImportError::unreadable(at, message, remedy)
    };
    let strictly = |encoding: &&'static Encoding| {
        encoding.decode_without_bom_handling_and_without_replacement(bytes).map(String::from)
    };
    let Some(text) = candidates.iter().find_map(strictly) else {
        // The encoding that gets furthest is most likely the file's.
        let valid_part = |encoding: &&'static Encoding| {
            let lossy = encoding.decode_without_bom_handling(bytes).0;
            lossy.split(char::REPLACEMENT_CHARACTER).next().unwrap_or_default().to_owned()
        };
        let before = candidates.iter().map(valid_part).max_by_key(|part| part.matches('\n').count());
        let names: Vec<&str> = candidates.iter().map(|encoding| encoding.name()).collect();
        let message = format!("this line is not valid {}", names.join(" or "));
        return Err(refuse(
            &before.unwrap_or_default(),
            message,
            "convert the file: iconv -f ENCODING -t UTF-8",
        ));
    };
    match text.split_once('\0') {
        Some((before, _)) => Err(refuse(
            before,
            "this is not text: it has a NUL byte".to_owned(),
            "give the configuration file",
        )),
        None => Ok(text),
    }
}

/// Converts CRLF and CR to LF. Outside XML, a lone CR among other line ends is refused: as a line end it could turn
/// the rest of a comment into a statement, and otherwise the reverse.
pub(crate) fn with_lf(name: &str, text: &str) -> Result<String, ImportError> {
    let parts = text.split('\n').flat_map(|line| ["\n", line.trim_end_matches('\r')]);
    let text: String = parts.skip(1).collect();
    match text.split_once('\r') {
        Some((before, _)) if text.trim_end().contains('\n') && !text.trim_start().starts_with('<') => {
            let at = Location { file: name.to_owned(), line: before.matches('\n').count() + 1 };
            let message = "this line has a carriage return (CR) inside it, and other lines end in LF";
            Err(ImportError::unreadable(at, message, "remove the CR, or replace it by a line break"))
        }
        _ => Ok(text.replace('\r', "\n")),
    }
}

/// The encoding of an XML declaration. ASCII and UTF-8 count as none, because files that claim them often
/// have Japanese comments in another encoding.
fn declared(bytes: &[u8]) -> Option<&'static Encoding> {
    let head = String::from_utf8_lossy(&bytes[..bytes.len().min(200)]);
    let declaration = head.strip_prefix("<?xml")?.split_once("?>")?.0;
    let label = declaration.split_once("encoding")?.1.split(['"', '\'']).nth(1)?.to_ascii_lowercase();
    Encoding::for_label(label.as_bytes())
        .filter(|encoding| encoding.output_encoding() != UTF_8 && !label.contains("ascii"))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn japanese_is_decoded_whatever_the_declaration_says() {
        for (label, encoding) in [
            ("SJIS", SHIFT_JIS),
            ("Shift_JIS", UTF_8),
            ("EUC-JP", EUC_JP),
            ("EUC-JP", UTF_8),
            ("ASCII", SHIFT_JIS),
            ("UTF-8", EUC_JP),
        ] {
            let text = format!("<?xml version=\"1.0\" encoding=\"{label}\"?><a>業務の表</a>");
            assert_eq!(decode("f", &encoding.encode(&text).0).unwrap(), text, "{}", encoding.name());
        }
    }

    #[test]
    fn a_byte_order_mark_decides_and_is_removed() {
        assert_eq!(decode("f", "\u{feff}表".as_bytes()).unwrap(), "表");
        let wide: Vec<u8> = "\u{feff}a表".encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert_eq!(decode("f", &wide).unwrap(), "a表");
    }

    #[test]
    fn what_is_not_text_is_refused_with_its_line() {
        for bytes in [&b"a\nb\n\xff\xff\n"[..], b"a\nb\nc\0"] {
            let error = decode("f", bytes).unwrap_err();
            assert_eq!((error.code, error.at.line), ("TSK-1975", 3), "{error}");
        }
    }
}
