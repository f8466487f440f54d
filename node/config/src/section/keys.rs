//! Readers for keys that several resource types share.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use tasuki_core::types;
use toml::Spanned;

use super::table::{Codec, TIME};
use crate::{
    draft::Name, form::Input, problem::Code, reader::Section, section::resource_type::within_bounds,
};

/// Resource keys that are not attributes of a type, and whose names user types may not take.
const RESERVED_KEYS: [&str; 4] = ["on_start_failure", "depends_on", "read_only", "only_configures"];

pub(crate) fn is_extra(key: &str) -> bool {
    RESERVED_KEYS.contains(&key)
}

/// A duration within the bounds that its built-in attribute has.
pub(crate) const BOUNDED_TIME: Codec<Duration> = Codec { input: Input::Time, read: time, write: TIME.write };

pub(crate) fn time(section: &Section<'_>, key: &str) -> Option<Duration> {
    let range = types::attribute(key).and_then(|(_, attribute)| attribute.range);
    let may_be_zero = range.is_some_and(|(least, _)| least == 0);
    let span = if may_be_zero { section.duration(key) } else { section.positive_duration(key) }?;
    within_bounds(section, key, &span, range).then_some(span.into_inner())
}

/// An absolute path: relative ones would mean something else for each process.
pub(crate) fn path(section: &Section<'_>, key: &str) -> Option<PathBuf> {
    let text = section.string(key)?;
    if text.get_ref().starts_with('/') && text.get_ref().len() > 1 && !text.get_ref().contains('\0') {
        return Some(text.into_inner().into());
    }
    section
        .report_value(Code::BadValue, key, "is not an absolute path")
        .found(format!("{:?}", text.get_ref()))
        .expected("a path that begins with `/`")
        .remedy("use an absolute path");
    None
}

/// A mount point that hides no system directory.
pub(crate) fn mount(section: &Section<'_>, key: &str) -> Option<PathBuf> {
    let mount_point = path(section, key)?;
    let system = ["/dev", "/proc", "/sys", "/run", "/usr", "/etc", "/boot", "/bin", "/sbin", "/lib"];
    if !system.iter().any(|taken| mount_point.as_path() == Path::new(taken)) {
        return Some(mount_point);
    }
    section
        .report_value(Code::BadValue, key, "would hide a system directory")
        .found(format!("`{}`", mount_point.display()))
        .expected("a dedicated mount point")
        .remedy("use a dedicated directory, such as \"/srv\"");
    None
}

/// Options of a mount, one word each.
pub(crate) fn mount_options(section: &Section<'_>, key: &str) -> Vec<String> {
    let expected = "a list of mount options, such as [\"noatime\"]";
    let options = section.names(key, expected).unwrap_or_default();
    let bad =
        |option: &&Name| option.get_ref().contains([' ', ',', '\0', '\n']) || option.get_ref().is_empty();
    if let Some(option) = options.iter().find(bad) {
        section
            .report(Code::BadValue, &option.span(), "invalid mount option")
            .found(format!("{:?}", option.get_ref()))
            .expected(expected)
            .remedy("write each option as a separate list entry");
        return Vec::new();
    }
    options.into_iter().map(Spanned::into_inner).collect()
}
