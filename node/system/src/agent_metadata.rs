//! Parses the XML in which OCF and fence agents describe themselves.

use roxmltree::{Document, Node};
use tasuki_core::config::{AgentMetadata, AgentParameter};

/// Parses an agent's output, which may have log lines around the XML.
///
/// # Errors
/// If it holds no well-formed `resource-agent` element.
pub fn parse(printed: &str) -> Result<AgentMetadata, String> {
    const END: &str = "</resource-agent>";
    // This also drops the DOCTYPE, which only names an external DTD.
    let element = printed.find("<resource-agent").zip(printed.rfind(END));
    let element = element.and_then(|(start, end)| printed.get(start..end + END.len()));
    let document = Document::parse(element.ok_or("it has no <resource-agent> element")?);
    let document = document.map_err(|error| error.to_string())?;
    let root = document.root_element();
    let all = |tag: &'static str| root.descendants().filter(move |node| node.has_tag_name(tag));
    let on = all("action").find(|action| action.attribute("name") == Some("on"));
    Ok(AgentMetadata {
        name: text(root, "name"),
        about: short_description(root),
        parameters: all("parameter").filter_map(parameter).collect(),
        actions: all("action").map(|action| text(action, "name")).collect(),
        fabric: on.is_some_and(|on| flag(on, "automatic")),
        registers: on.is_some_and(|on| flag(on, "automatic") && flag(on, "on_target")),
    })
}

fn parameter(node: Node<'_, '_>) -> Option<AgentParameter> {
    let content = node.children().find(|child| child.has_tag_name("content"));
    Some(AgentParameter {
        name: node.attribute("name")?.to_owned(),
        required: flag(node, "required"),
        reloadable: flag(node, "reloadable"),
        obsoletes: node.attribute("obsoletes").map(str::to_owned),
        kind: content.and_then(|content| content.attribute("type")).unwrap_or("string").to_owned(),
        default: content.map(|content| text(content, "default")).unwrap_or_default(),
        about: short_description(node),
    })
}

fn text(node: Node<'_, '_>, attribute: &str) -> String {
    node.attribute(attribute).unwrap_or_default().to_owned()
}

fn flag(node: Node<'_, '_>, attribute: &str) -> bool {
    matches!(node.attribute(attribute), Some("1" | "true" | "yes"))
}

/// On one line.
fn short_description(node: Node<'_, '_>) -> String {
    let description = node.children().find(|child| child.has_tag_name("shortdesc"));
    let text = description.and_then(|description| description.text()).unwrap_or_default();
    text.split_whitespace().collect::<Vec<_>>().join(" ")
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
  thing &amp; m&#111;re</shortdesc>
<parameters>
<parameter name="ip" unique="1" required="1">
<longdesc lang="en">An address.</longdesc>
<shortdesc lang="en"><![CDATA[The address <here>]]></shortdesc>
<content type="string" default="" />
</parameter>
<parameter name='size' required='0' reloadable='1'><content type='integer' default='a > b'/></parameter>
<parameter name="bare"/>
</parameters>
<actions><action name="start" timeout="20s" /><action name="reload-agent"/></actions>
</resource-agent>
a log line <after> it
"#;

    #[test]
    fn agent_metadata_is_parsed_despite_surrounding_output() {
        let metadata = parse(AGENT_OUTPUT).unwrap();
        assert_eq!((&*metadata.name, &*metadata.about), ("Thing", "Runs a thing & more"));
        let all: Vec<_> = metadata
            .parameters
            .iter()
            .map(|one| (&*one.name, one.required, one.reloadable, &*one.kind))
            .collect();
        assert_eq!(
            all,
            [
                ("ip", true, false, "string"),
                ("size", false, true, "integer"),
                ("bare", false, false, "string")
            ]
        );
        assert_eq!(metadata.actions, ["reload-agent", "start"].map(str::to_owned).into());
        assert_eq!(
            (&*metadata.parameters[0].about, &*metadata.parameters[1].default),
            ("The address <here>", "a > b")
        );
    }

    #[test]
    fn malformed_metadata_is_rejected() {
        let truncated = &AGENT_OUTPUT[..AGENT_OUTPUT.find("<actions>").unwrap()];
        let reversed = "</resource-agent> <resource-agent>";
        for text in ["", truncated, reversed, "<resource-agent><parameter></resource-agent>"] {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
