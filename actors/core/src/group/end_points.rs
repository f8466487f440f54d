//! Generates a listener's end points file from a template: before it starts, and again when its end points
//! change while it runs.
//!
//! The template may use `{{port}}`, `{{server}}`, `{{name}}` and the resource's other attributes. A line with
//! `{{address}}` or `{{end_point}}` is repeated for each address. A line with `{{socket}}` is omitted unless
//! there is a local socket.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
};

use super::environment::{ADDRESSES, attribute};
use crate::{
    config::{GroupConfig, ResourceConfig, ResourceKind},
    ids::ResourceName,
    types::{END_POINTS_FILE as FILE, END_POINTS_RELOAD as RELOAD, END_POINTS_TEMPLATE as TEMPLATE},
};

/// A resource's settings for its end points file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EndPointsFile {
    /// The path of the template.
    pub template: String,
    /// The path of the generated file.
    pub file: String,
    /// The shell command that makes the running program reload the file.
    pub reload: Option<String>,
}

impl EndPointsFile {
    /// `None` unless the resource is a program with such a file.
    #[must_use]
    pub fn of(resource: &ResourceConfig) -> Option<Self> {
        let is_program = matches!(resource.kind, ResourceKind::Exec(_));
        is_program.then(|| Self::from_lookup(|name| resource.attributes.get(&name.to_uppercase())))?
    }

    /// The same settings, read from the environment of the resource's programs.
    #[must_use]
    pub fn told(environment: &BTreeMap<String, String>) -> Option<Self> {
        Self::from_lookup(|name| environment.get(&attribute(name)))
    }

    fn from_lookup<'a>(value: impl Fn(&str) -> Option<&'a String>) -> Option<Self> {
        let (template, file) = (value(TEMPLATE)?.clone(), value(FILE)?.clone());
        Some(Self { template, file, reload: value(RELOAD).cloned() })
    }
}

/// The programs whose end points file is affected by a configuration change, and whether each has a reload
/// command.
#[must_use]
pub fn learning(runs: &GroupConfig, new: &GroupConfig) -> BTreeMap<ResourceName, bool> {
    let learns = |(name, after): (&ResourceName, &ResourceConfig)| {
        let before = runs.resources.get(name)?;
        let (old, file) = (EndPointsFile::of(before)?, EndPointsFile::of(after)?);
        // A program reads the file that it was started with.
        (old.file == file.file && told(before) != told(after)).then(|| (name.clone(), file.reload.is_some()))
    };
    new.resources.iter().filter_map(learns).collect()
}

/// The attributes that can appear in the file.
fn told(resource: &ResourceConfig) -> Vec<(&String, &String)> {
    resource.attributes.iter().filter(|(name, _)| !name.eq_ignore_ascii_case(RELOAD)).collect()
}

/// An error in a template.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TemplateFault {
    #[error("line {line} has `{{{{{name}}}}}`, which is not a known placeholder; use one of {known}")]
    Unknown {
        /// Counted from 1.
        line: usize,
        name: String,
        /// The valid placeholders.
        known: String,
    },
    #[error("line {0} has `{{{{` without a closing `}}}}`")]
    Open(usize),
}

/// Placeholders that repeat their line for each address.
const PER_ADDRESS_PLACEHOLDERS: [&str; 2] = ["address", "end_point"];
const SOCKET: &str = "socket";

/// Expands a template with the environment of the resource's programs.
///
/// # Errors
/// When a placeholder is unknown or not closed.
pub fn fill(template: &str, environment: &BTreeMap<String, String>) -> Result<String, TemplateFault> {
    let addresses = environment.get(ADDRESSES).map(String::as_str).unwrap_or_default();
    let addresses: Vec<IpAddr> = addresses.split(' ').filter_map(|address| address.parse().ok()).collect();
    let port = environment.get(&attribute("port")).and_then(|port| port.parse::<u16>().ok());
    let own = |name: &str| match name {
        "server" => environment.get("TASUKI_SERVER").cloned(),
        name if name.chars().any(|c| c.is_ascii_uppercase()) => None,
        name => environment.get(&attribute(name)).cloned(),
    };
    let at = |name: &str, address: IpAddr| match name {
        "address" => Some(address.to_string()),
        "end_point" => port.map(|port| SocketAddr::new(address, port).to_string()),
        _ => None,
    };
    let mut filled = String::with_capacity(template.len());
    for (number, line) in (1..).zip(template.split_inclusive('\n')) {
        let pieces = split_placeholders(line).ok_or(TemplateFault::Open(number))?;
        let names: BTreeSet<&str> = pieces.iter().filter_map(|(_, name)| *name).collect();
        let is_known = |name: &str| {
            PER_ADDRESS_PLACEHOLDERS.contains(&name)
                || [SOCKET, "server"].contains(&name)
                || own(name).is_some()
        };
        if let Some(name) = names.iter().find(|name| !is_known(name)) {
            return Err(TemplateFault::Unknown {
                line: number,
                name: (*name).into(),
                known: known_placeholders(environment),
            });
        }
        let mut write = |address: Option<IpAddr>| {
            for (text, name) in &pieces {
                filled.push_str(text);
                let value =
                    name.and_then(|name| address.and_then(|address| at(name, address)).or_else(|| own(name)));
                filled.push_str(&value.unwrap_or_default());
            }
            if address.is_some() && !filled.ends_with('\n') {
                filled.push('\n');
            }
        };
        if names.contains(SOCKET) && own(SOCKET).is_none() {
            continue;
        }
        if PER_ADDRESS_PLACEHOLDERS.iter().any(|name| names.contains(name)) {
            addresses.iter().for_each(|address| write(Some(*address)));
        } else {
            write(None);
        }
    }
    Ok(filled)
}

/// Validates a template, as far as that is possible before the resource runs.
///
/// # Errors
/// When a placeholder is unknown or not closed.
pub fn check(template: &str, name: &ResourceName, resource: &ResourceConfig) -> Result<(), TemplateFault> {
    let own = resource.attributes.iter().map(|(name, value)| (attribute(name), value.clone()));
    fill(template, &own.chain([(attribute("name"), name.to_string())]).collect()).map(drop)
}

/// Splits a line into pairs of text and the placeholder after it; `None` if a placeholder is not closed.
fn split_placeholders(line: &str) -> Option<Vec<(&str, Option<&str>)>> {
    let (mut pieces, mut rest) = (Vec::new(), line);
    while let Some((text, after)) = rest.split_once("{{") {
        let (name, after) = after.split_once("}}")?;
        pieces.push((text, Some(name.trim())));
        rest = after;
    }
    pieces.push((rest, None));
    Some(pieces)
}

fn known_placeholders(environment: &BTreeMap<String, String>) -> String {
    let own = environment.keys().filter_map(|name| name.strip_prefix(&attribute(""))).map(str::to_lowercase);
    let hidden = [TEMPLATE, FILE, RELOAD, "type", "cardinality_id"];
    let own = own.filter(|name| !hidden.contains(&name.as_str()));
    let all: BTreeSet<String> = PER_ADDRESS_PLACEHOLDERS
        .into_iter()
        .chain([SOCKET, "server"])
        .map(str::to_owned)
        .chain(own)
        .collect();
    all.iter().map(|name| format!("`{name}`")).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::config::ExecConfig;

    fn told(extra: &[(&str, &str)]) -> BTreeMap<String, String> {
        let own = [
            ("_CRS_NAME", "door"),
            ("_CRS_PORT", "1521"),
            ("TASUKI_SERVER", "kiki"),
            ("TASUKI_ADDRESSES", "10.1.0.91 fd00::85"),
        ];
        own.iter().chain(extra).map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn a_line_about_an_address_is_there_for_each() {
        let template = "# {{name}} on {{ server }}\nlisten {{end_point}};\nbind {{address}} port {{port}}\n\
                        socket {{socket}}\nend\n";
        let expected = "# door on kiki\nlisten 10.1.0.91:1521;\nlisten [fd00::85]:1521;\n\
                        bind 10.1.0.91 port 1521\nbind fd00::85 port 1521\nend\n";
        assert_eq!(fill(template, &told(&[])).unwrap(), expected);
        let with =
            fill("at {{socket}}, {{owner}}", &told(&[("_CRS_SOCKET", "/run/d"), ("_CRS_OWNER", "{{name}}")]));
        assert_eq!(with.unwrap(), "at /run/d, {{name}}", "text of users stays text");
        assert_eq!(fill("a {{address}}", &told(&[])).unwrap(), "a 10.1.0.91\na fd00::85\n");
    }

    #[test]
    fn invalid_end_points_are_reported_with_line_and_alternatives() {
        let fault = |template: &str| fill(template, &told(&[])).unwrap_err().to_string();
        assert_eq!(
            fault("fine\nlisten {{adress}}\n"),
            "line 2 has `{{adress}}`, which is not a known placeholder; use one of `address`, `end_point`, \
             `name`, `port`, \
             `server`, `socket`"
        );
        assert_eq!(fault("{{port\n}}"), "line 1 has `{{` without a closing `}}`");
        assert!(fault("{{PORT}}").starts_with("line 1 has `{{PORT}}`"));
    }

    fn listener_group(attributes: &[(&str, &str)]) -> GroupConfig {
        let mut listener = ResourceConfig::of(ResourceKind::Exec(ExecConfig::of(Vec::new())));
        listener.attributes =
            attributes.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect();
        GroupConfig { resources: [("door".into(), listener)].into(), ..GroupConfig::default() }
    }

    #[test]
    fn only_what_has_such_a_file_learns_while_it_runs() {
        let file = [("END_POINTS_TEMPLATE", "/t"), ("END_POINTS_FILE", "/f")];
        let with = |extra: &[(&str, &str)]| listener_group(&[&file[..], extra].concat());
        let learns = |runs: &GroupConfig, new: &GroupConfig| learning(runs, new).into_values().next();
        let before = with(&[("PORT", "1")]);
        assert_eq!(learns(&before, &before), None);
        assert_eq!(learns(&before, &with(&[("PORT", "2")])), Some(false));
        assert_eq!(learns(&before, &with(&[("PORT", "2"), ("END_POINTS_RELOAD", "x")])), Some(true));
        assert_eq!(learns(&before, &with(&[("PORT", "1"), ("END_POINTS_RELOAD", "x")])), None);
        assert_eq!(learns(&listener_group(&[("PORT", "1")]), &listener_group(&[("PORT", "2")])), None);
        let elsewhere = listener_group(&[file[0], ("END_POINTS_FILE", "/g"), ("PORT", "2")]);
        assert_eq!(learns(&before, &elsewhere), None, "it reads the old file");
    }

    #[test]
    fn a_template_is_checked_before_anything_runs() {
        let listener = listener_group(&[("PORT", "1")]).resources.remove(&"door".into()).unwrap();
        let check = |template: &str| check(template, &"door".into(), &listener).is_ok();
        assert!(check("{{name}} {{end_point}} {{socket}} {{server}}") && !check("{{host}}"));
    }
}
