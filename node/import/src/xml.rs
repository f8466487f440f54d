//! Parses XML within limits. Document types are refused, so no entity is expanded or fetched.

use roxmltree::{Document, Error};

use crate::{ImportError, MAX_DEPTH, Source};

const MAX_TAGS: usize = 500_000;
/// The parser compares each attribute with all earlier ones of its element.
const MAX_ATTRIBUTES: usize = 256;
/// The parser copies the namespaces in scope for each element that declares one.
const MAX_NAMESPACES: usize = 256;

/// The document's elements are nested at most [`MAX_DEPTH`] deep, so callers may recurse.
pub(crate) fn parse(source: &Source) -> Result<Document<'_>, ImportError> {
    check_size(source)?;
    let document = Document::parse(&source.text).map_err(|error| {
        let at = match error {
            Error::DtdDetected => source.at(source.text.find("<!DOCTYPE").unwrap_or(0)),
            Error::UnclosedRootNode | Error::UnexpectedEndOfStream => source.at(source.text.trim_end().len()),
            _ => source.line(error.pos().row as usize),
        };
        ImportError::malformed(at, format!("invalid XML: {error}"))
    })?;
    // The document itself is an ancestor too.
    match document.descendants().find(|node| node.is_element() && node.ancestors().count() > MAX_DEPTH + 1) {
        Some(node) => {
            let message = format!("elements are nested more than {MAX_DEPTH} deep");
            Err(ImportError::too_large(source.at(node.range().start), message))
        }
        None => Ok(document),
    }
}

/// Bounds the parser's work from the text alone. No tag contains a `<`, and each attribute has a `=` before a
/// quote.
fn check_size(source: &Source) -> Result<(), ImportError> {
    let (mut offset, mut namespaces) = (0, 0);
    for (count, tag) in source.text.split('<').enumerate() {
        let attributes = || tag.split('=').filter(|rest| rest.trim_start().starts_with(['"', '\''])).count();
        namespaces += tag.matches("xmlns").count();
        let excess = if count > MAX_TAGS {
            Some(format!("the file has more than {MAX_TAGS} tags"))
        } else if namespaces > MAX_NAMESPACES {
            Some(format!("the file has more than {MAX_NAMESPACES} namespaces"))
        } else if tag.len() > MAX_ATTRIBUTES && attributes() > MAX_ATTRIBUTES {
            Some(format!("an element has more than {MAX_ATTRIBUTES} attributes"))
        } else {
            None
        };
        if let Some(message) = excess {
            return Err(ImportError::too_large(source.at(offset), message));
        }
        offset += tag.len() + 1;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusal(text: &str) -> Option<(&'static str, usize)> {
        parse(&Source::from_text("f", text)).err().map(|error| (error.code, error.at.line))
    }

    #[test]
    fn malformed_xml_is_refused_with_its_line() {
        assert_eq!(refusal("<a>\r\n<b>\r\n</a>"), Some(("TSK-1977", 3)));
        assert_eq!(refusal("<a>\n<b/>\n<c x='1"), Some(("TSK-1977", 3)));
        assert_eq!(refusal("\n<!DOCTYPE a [<!ENTITY e 'x'>]>\n<a>&e;</a>"), Some(("TSK-1977", 2)));
    }

    #[test]
    fn deep_and_wide_xml_is_refused_with_its_line() {
        let nested = |depth: usize| "<a>\n".repeat(depth) + &"</a>".repeat(depth);
        assert_eq!(refusal(&nested(MAX_DEPTH)), None);
        assert_eq!(refusal(&nested(20_000)), Some(("TSK-1978", MAX_DEPTH + 1)));
        let attributes: String = (0..1000).map(|number| format!(" a{number} = ''")).collect();
        assert_eq!(refusal(&format!("<a>\n<b{attributes}/></a>")), Some(("TSK-1978", 2)));
    }
}
