//! Values that several notification sections have.

use std::path::{Path, PathBuf};

use toml::Spanned;

use crate::{
    form::Input,
    problem::Code,
    reader::Section,
    section::table::{Codec, PATH},
};

pub(super) const FILE: Codec<PathBuf> = Codec { input: Input::Text, read: absolute_path, write: PATH.write };

pub(super) const EXPECTED_ABSOLUTE_PATH: &str = "an absolute path, the same on every server";

pub(super) fn is_absolute_path(path: &str) -> bool {
    Path::new(path).is_absolute() && !path.chars().any(char::is_control)
}

pub(super) fn is_url(url: &str) -> bool {
    let rest = url.strip_prefix("https://").or_else(|| url.strip_prefix("http://"));
    let host = rest.and_then(|rest| rest.split('/').next());
    // Credentials before an `@` would be visible to every user.
    host.is_some_and(|host| !host.is_empty() && !host.contains('@'))
        && url.chars().all(|char| char.is_ascii_graphic())
}

fn absolute_path(section: &Section<'_>, key: &str) -> Option<PathBuf> {
    validated(section, key, section.string(key), EXPECTED_ABSOLUTE_PATH, is_absolute_path).map(PathBuf::from)
}

/// The text, if `is_right` accepts it; reports it otherwise.
pub(super) fn validated(
    section: &Section<'_>,
    key: &str,
    text: Option<Spanned<String>>,
    expected: &str,
    is_right: impl Fn(&str) -> bool,
) -> Option<String> {
    let text = text?;
    if is_right(text.get_ref()) {
        return Some(text.into_inner());
    }
    section
        .report(Code::BadValue, &text.span(), format!("{} is invalid", section.label(key)))
        .found(format!("{:?}", text.get_ref()))
        .expected(expected)
        .remedy(format!("write {expected}"));
    None
}

pub(super) fn refuse(section: &Section<'_>, key: &str, why: &str, expected: &str, remedy: &str) {
    let message = format!("{} {why}", section.label(key));
    section
        .report(Code::BadValue, &section.key_span(key), message)
        .found(format!("`{key}`"))
        .expected(expected)
        .remedy(remedy);
}
