//! Parses the few elements of an OCF agent's `meta-data` XML that are needed here.

use std::collections::BTreeSet;

/// An agent's metadata.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Metadata {
    /// The short description.
    pub about: String,
    pub parameters: Vec<Parameter>,
    pub actions: BTreeSet<String>,
}

/// An agent's parameter.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Parameter {
    pub name: String,
    pub required: bool,
    /// It can be changed while the resource runs.
    pub reloadable: bool,
    /// `string`, `integer`, `boolean`, or a type of the agent's own.
    pub kind: String,
    pub default: String,
    /// The short description.
    pub about: String,
}

/// An XML token.
enum Piece<'a> {
    Open { name: &'a str, attributes: &'a str },
    Close(&'a str),
    Text(String),
}

/// Parses an agent's output; `None` if it is not valid metadata.
#[must_use]
pub fn read(printed: &str) -> Option<Metadata> {
    let mut rest = &printed[printed.find("<resource-agent")?..];
    let mut found = Metadata::default();
    let mut open: Option<Parameter> = None;
    let mut in_shortdesc = false;
    while let Some((piece, after)) = next_token(rest) {
        rest = after;
        match piece {
            Piece::Open { name: "parameter", attributes } => {
                let yes = |value: String| matches!(value.as_str(), "1" | "true" | "yes");
                open = Some(Parameter {
                    name: attribute(attributes, "name")?,
                    required: attribute(attributes, "required").is_some_and(yes),
                    reloadable: attribute(attributes, "reloadable").is_some_and(yes),
                    kind: "string".to_owned(),
                    ..Parameter::default()
                });
            }
            Piece::Open { name: "content", attributes } => {
                if let Some(parameter) = &mut open {
                    parameter.kind = attribute(attributes, "type").unwrap_or_default();
                    parameter.default = attribute(attributes, "default").unwrap_or_default();
                }
            }
            Piece::Open { name: "action", attributes } => {
                found.actions.extend(attribute(attributes, "name"));
            }
            Piece::Open { name: "shortdesc", .. } => in_shortdesc = true,
            Piece::Text(text) if in_shortdesc => {
                let about = open.as_mut().map_or(&mut found.about, |parameter| &mut parameter.about);
                about.push_str(&text.split_whitespace().collect::<Vec<_>>().join(" "));
            }
            Piece::Close("shortdesc") => in_shortdesc = false,
            Piece::Close("parameter") => found.parameters.extend(open.take()),
            Piece::Close("resource-agent") => return Some(found),
            _ => {}
        }
    }
    None
}

/// The next token and the remaining text; `None` at the end or on malformed XML.
fn next_token(text: &str) -> Option<(Piece<'_>, &str)> {
    let nothing = |after| Some((Piece::Text(String::new()), after));
    if let Some(inside) = text.strip_prefix("<!--") {
        return nothing(inside.split_once("-->")?.1);
    }
    if let Some(inside) = text.strip_prefix("<![CDATA[") {
        let (raw, after) = inside.split_once("]]>")?;
        return Some((Piece::Text(raw.to_owned()), after));
    }
    if text.starts_with("<?") || text.starts_with("<!") {
        return nothing(text.split_once('>')?.1);
    }
    let Some(inside) = text.strip_prefix('<') else {
        let end = text.find('<')?;
        return Some((Piece::Text(unescape(&text[..end])), &text[end..]));
    };
    let (tag, after) = inside.split_at(end_of_tag(inside)?);
    let after = &after[1..];
    if let Some(name) = tag.strip_prefix('/') {
        return Some((Piece::Close(name.trim()), after));
    }
    let tag = tag.strip_suffix('/').unwrap_or(tag);
    let (name, attributes) = tag.split_once(char::is_whitespace).unwrap_or((tag, ""));
    Some((Piece::Open { name, attributes }, after))
}

/// The end of a tag; a quoted value may contain `>`.
fn end_of_tag(text: &str) -> Option<usize> {
    let mut quote = None;
    text.char_indices().find_map(|(at, c)| {
        match quote {
            Some(open) if c == open => quote = None,
            Some(_) => {}
            None if c == '"' || c == '\'' => quote = Some(c),
            None => return (c == '>').then_some(at),
        }
        None
    })
}

fn attribute(mut attributes: &str, wanted: &str) -> Option<String> {
    loop {
        let (name, after) = attributes.split_once('=')?;
        let after = after.trim_start();
        let quote = after.chars().next().filter(|c| matches!(c, '"' | '\''))?;
        let (value, rest) = after[1..].split_once(quote)?;
        if name.trim() == wanted {
            return Some(unescape(value));
        }
        attributes = rest;
    }
}

fn unescape(text: &str) -> String {
    let signs = [("&lt;", "<"), ("&gt;", ">"), ("&quot;", "\""), ("&apos;", "'"), ("&amp;", "&")];
    signs.iter().fold(text.to_owned(), |text, (written, decoded)| text.replace(written, decoded))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    const AGENT_OUTPUT: &str = r#"a warning that nobody asked for
<?xml version="1.0"?>
<!DOCTYPE resource-agent SYSTEM "ra-api-1.dtd">
<resource-agent name="Thing" version="1.0">
<!-- <parameter name="gone"> -->
<longdesc lang="en">Long <b>words</b> &lt;here&gt;.</longdesc>
<shortdesc lang="en">Runs a
  thing &amp; more</shortdesc>
<parameters>
<parameter name="ip" unique="1" required="1">
<longdesc lang="en">An address.</longdesc>
<shortdesc lang="en"><![CDATA[The address <here>]]></shortdesc>
<content type="string" default="" />
</parameter>
<parameter name='size' required='0' reloadable='1'><content type='integer' default='a > b'/></parameter>
<parameter name="bare"></parameter>
</parameters>
<actions><action name="start" timeout="20s" /><action name="reload-agent"/></actions>
</resource-agent>
"#;

    #[test]
    fn agent_metadata_is_parsed_despite_surrounding_output() {
        let metadata = read(AGENT_OUTPUT).unwrap();
        assert_eq!(metadata.about, "Runs a thing & more");
        let all: Vec<_> =
            metadata.parameters.iter().map(|one| (&*one.name, one.required, &*one.kind)).collect();
        assert_eq!(all, [("ip", true, "string"), ("size", false, "integer"), ("bare", false, "string")]);
        assert_eq!(metadata.actions, ["reload-agent", "start"].map(str::to_owned).into());
        assert_eq!(
            metadata.parameters.iter().map(|one| one.reloadable).collect::<Vec<_>>(),
            [false, true, false]
        );
        assert_eq!(
            (&*metadata.parameters[0].about, &*metadata.parameters[1].default),
            ("The address <here>", "a > b")
        );
    }

    #[test]
    fn truncated_metadata_is_rejected_without_panic() {
        let end = AGENT_OUTPUT.rfind("</resource-agent>").unwrap() + "</resource-agent".len();
        for length in 0..=end {
            assert_eq!(read(&AGENT_OUTPUT[..length]), None, "{length}");
        }
        for text in ["", "<resource-agent", "no such thing", "<resource-agent><parameter></resource-agent>"] {
            assert_eq!(read(text), None, "{text}");
        }
    }
}
