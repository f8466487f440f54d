//! Converts the `clp.conf` of CLUSTERPRO (EXPRESSCLUSTER) X for Linux.

mod element;
mod groups;
mod monitors;
mod resources;
mod servers;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use self::{
    element::{Element, Reader},
    servers::Servers,
};
use crate::{ImportError, Model, Section, Source, xml};

/// A file with the most groups and monitors that CLUSTERPRO allows has fewer.
const MAX_ELEMENTS: usize = 50_000;
/// The placeholders that an error lists.
const MAX_PLACES: usize = 20;

/// The names in the result of what was converted, by their names in the source.
#[derive(Default)]
struct Converted<'a> {
    groups: BTreeMap<&'a str, String>,
    resources: BTreeMap<&'a str, String>,
}

pub(crate) fn convert(source: &Source, model: &mut Model) -> Result<(), ImportError> {
    let document = xml::parse(source)?;
    let reader = Reader::new(source);
    let root = reader.element(document.root_element());
    check_convertible(root)?;
    model.name = root.text("cluster/name").map(str::to_owned);
    if let Some(comment) = root.text("cluster/comment") {
        model.cluster.set("comment", comment);
    }
    resources::declare_subnets(root, model);
    let mut servers = Servers::read(root, model)?;
    servers.convert_heartbeats(root, model);
    servers.convert_ping(root, model);
    let converted = groups::convert(root, &mut servers, model)?;
    monitors::convert(root, &servers, &converted, model);
    reader.check()?;
    if converted.groups.is_empty() {
        return Err(ImportError::refused(
            root.at(),
            "no group has a resource that can be converted",
            "docs/migrate/from-clusterpro.md lists the types that are; write the configuration by hand",
        ));
    }
    model.note(
        root.at(),
        "clp.conf omits CLUSTERPRO's defaults, so Tasuki's apply there: check the intervals, timeouts and retry \
         counts that matter to you",
    );
    root.report_unread(model);
    Ok(())
}

fn check_convertible(root: Element<'_>) -> Result<(), ImportError> {
    if let Some(element) = root.descendants().nth(MAX_ELEMENTS) {
        return Err(ImportError::too_large(element.at(), format!("more than {MAX_ELEMENTS} elements")));
    }
    let system = root.find("all/serveros");
    if let Some(system) = system.filter(|system| system.value().eq_ignore_ascii_case("windows")) {
        return Err(ImportError::refused(
            system.at(),
            "this cluster runs on Windows, and Tasuki only on Linux",
            "its drive letters, services and scripts have no equivalent; write a configuration for Linux by hand",
        ));
    }
    let is_placeholder = |element: &Element<'_>| {
        let name = element.value().strip_prefix("__").and_then(|text| text.strip_suffix("__"));
        name.is_some_and(|name| !name.is_empty() && name.chars().all(|c| c.is_ascii_uppercase() || c == '_'))
    };
    let mut placeholders = root.descendants().filter(is_placeholder);
    let Some(first) = placeholders.next() else { return Ok(()) };
    let error = ImportError::refused(
        first.at(),
        format!("this is a template: {} is a placeholder", first.path()),
        "fill in the values, or import the clp.conf of a running server",
    );
    Err(placeholders.take(MAX_PLACES).fold(error, |error, other| error.also(other.at(), other.path())))
}

/// A section with the element's origin and comment.
fn section(header: &'static str, name: &str, element: Element<'_>) -> Section {
    let mut section = Section::new(header).origin(&element.at()).with("name", name);
    set_some(&mut section, "comment", element.text("comment"));
    section
}

fn set_some(section: &mut Section, key: &str, value: Option<impl Into<toml::Value>>) {
    if let Some(value) = value {
        section.set(key, value);
    }
}

/// The final action whose code is at `path`.
fn final_action(element: Element<'_>, path: &str, model: &mut Model) -> Option<&'static str> {
    let (action, original) = match element.number(path)? {
        0 => ("none", Some("goes on with the next resource")),
        1 => ("none", None),
        2 => ("none", Some("stops the group")),
        3 => ("stop", None),
        4 => ("stop_and_power_off", None),
        5 => ("stop_and_reboot", None),
        9 => ("reset", None),
        8 | 10 => ("reset", Some("makes the kernel panic")),
        11..=15 => ("reset", Some("uses the BMC or I/O fencing")),
        16 => ("none", Some("stops the resource")),
        _ => ("none", Some("is unknown")),
    };
    if let Some(original) = original {
        let text = format!("the final action of {} {original}; it becomes \"{action}\"", element.name());
        model.note(element.find(path)?.at(), text);
    }
    Some(action)
}

/// The command for a script. One with a relative path was created in CLUSTERPRO, in `directory` of its scripts.
fn script(path: &str, directory: &str) -> String {
    match path.starts_with('/') {
        true => path.to_owned(),
        false => shell_words::quote(&format!("/etc/tasuki/scripts/{directory}/{path}")).into_owned(),
    }
}

/// Says where those of the `scripts` that CLUSTERPRO keeps have to be copied.
fn note_scripts(element: Element<'_>, scripts: &[&str], directory: &str, model: &mut Model) {
    let own: Vec<&str> = scripts.iter().copied().filter(|path| !path.starts_with('/')).collect();
    if !own.is_empty() {
        let text = format!(
            "{} of {}: not in this file. Copy /opt/nec/clusterpro/scripts/{directory} to \
             /etc/tasuki/scripts/{directory} on every server",
            own.join(" and "),
            element.name(),
        );
        model.note(element.at(), text);
    }
}
