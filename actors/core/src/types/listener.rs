//! The `listener` and `scan_listener` types: programs that accept connections. They get their end points at
//! start, so no file needs editing when an address or port changes.

use std::path::Path;

use super::{
    CLUSTER, Fault, LOCAL, ResourceType, TypeProperties, VIP,
    attribute::{BuiltIn, INTEGER, STRING, attribute},
    common::program,
};
use crate::{
    config::{DependencyTarget, ResourceConfig, StartDependency, StartKind, StopDependency},
    ids::ResourceName,
};

/// A listener on every server.
pub const LISTENER: &str = "listener";
/// A listener for a cluster-wide address.
pub const SCAN_LISTENER: &str = "scan_listener";
/// The attribute with the path of the template.
pub const END_POINTS_TEMPLATE: &str = "end_points_template";
/// The attribute with the path of the generated file.
pub const END_POINTS_FILE: &str = "end_points_file";
/// The attribute with the command that reloads the file.
pub const END_POINTS_RELOAD: &str = "end_points_reload";

const ATTRIBUTES: &[BuiltIn] = &[
    attribute("port", INTEGER, "The port on which it listens.").required().range(1, 65535),
    attribute("socket", STRING, "The path of its local socket, which works without any network."),
    attribute(
        END_POINTS_TEMPLATE,
        STRING,
        "The path of a template, on each server, from which `end_points_file` is generated before it starts.",
    ),
    attribute(
        END_POINTS_FILE,
        STRING,
        "The path of the file that it reads. It is regenerated when its end points change.",
    ),
    attribute(
        END_POINTS_RELOAD,
        STRING,
        "A shell command that makes it reload that file; without one it is restarted.",
    ),
];

/// Validates a resource's `end_points_*` attributes.
#[must_use]
pub fn end_points_faults(name: &ResourceName, resource: &ResourceConfig) -> Vec<Fault> {
    let given = |attribute: &str| resource.attributes.get(&attribute.to_uppercase()).map(String::as_str);
    let fault = |attribute, message: String, found: &str, expected: &str, remedy: &str| Fault {
        attribute,
        message,
        found: found.to_owned(),
        expected: expected.to_owned(),
        remedy: remedy.to_owned(),
    };
    let mut faults = Vec::new();
    for (one, other) in [
        (END_POINTS_TEMPLATE, END_POINTS_FILE),
        (END_POINTS_FILE, END_POINTS_TEMPLATE),
        (END_POINTS_RELOAD, END_POINTS_FILE),
    ] {
        if given(one).is_some() && given(other).is_none() {
            let (message, found) = (format!("`{one}` of {name} needs `{other}`"), format!("`{one}` alone"));
            let expected = format!("`{END_POINTS_TEMPLATE}` and `{END_POINTS_FILE}`");
            faults.push(fault(one, message, &found, &expected, &format!("add `{other}`, or remove `{one}`")));
        }
    }
    let relative = |path: &str| !Path::new(path).is_absolute() || path.ends_with('/') || path.contains('\0');
    for one in [END_POINTS_TEMPLATE, END_POINTS_FILE] {
        if let Some(path) = given(one).filter(|path| relative(path)) {
            let message = format!("`{one}` of {name} is not the absolute path of a file");
            let remedy = "use an absolute path";
            faults.push(fault(one, message, &format!("{path:?}"), "a path that begins with `/`", remedy));
        }
    }
    if let Some(path) = given(END_POINTS_FILE).filter(|path| given(END_POINTS_TEMPLATE) == Some(path)) {
        let message = format!("{name} would overwrite its own template");
        let remedy = "give the template a name of its own";
        faults.push(fault(END_POINTS_FILE, message, &format!("{path:?} in both"), "two files", remedy));
    }
    faults
}

const fn of(base: ResourceType) -> ResourceType {
    ResourceType {
        facts: TypeProperties { keeps_its_words: false, ..base.facts },
        attributes: ATTRIBUTES,
        ..base
    }
}

pub(super) const LISTENER_TYPE: ResourceType =
    of(program(LISTENER, LOCAL, "a program that listens on every server, at the address of that server"));
pub(super) const SCAN_LISTENER_TYPE: ResourceType =
    of(program(SCAN_LISTENER, CLUSTER, "a program that listens at the address of its group"));

impl ResourceType {
    /// Whether its attributes are passed to programs like those of a user-defined type.
    #[must_use]
    pub fn tells_programs(&self) -> bool {
        [LISTENER, SCAN_LISTENER].contains(&self.name)
    }

    /// The implicit start and stop dependencies of its resources.
    #[must_use]
    pub fn brings(&self) -> (Vec<StartDependency>, Vec<StopDependency>) {
        if self.name != LISTENER {
            return Default::default();
        }
        let on = DependencyTarget::Type(VIP.into());
        let start = [
            StartKind::Hard { intermediate: false, global: false },
            StartKind::Pullup { always: false, intermediate: false, global: false },
        ];
        let start = start.map(|kind| StartDependency { on: on.clone(), kind });
        (start.into(), vec![StopDependency { on, intermediate: false, global: false, shutdown: false }])
    }
}
