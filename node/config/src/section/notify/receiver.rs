//! `[[notify.receiver]]`: a named receiver.

use std::sync::LazyLock;

use tasuki_core::config::{HttpFormat, Notify, NotifyFilter, Receiver};
use toml::Spanned;

use super::{
    filter, http, mail, programs,
    values::{refuse, validated},
};
use crate::{
    form::Input,
    reader::Section,
    section::table::{self, Codec, Key, TEXT},
    write::TomlSection,
};

const MAX_NAME_LEN: usize = 32;

#[derive(Clone, Copy)]
pub(crate) enum Type {
    Mail,
    Program,
    Http(HttpFormat),
}

type Row = Key<(), Option<Type>>;

#[rustfmt::skip]
pub(crate) static KEYS: LazyLock<Vec<Row>> = LazyLock::new(|| vec![
    Row::validated("name", Codec { read: name, ..TEXT }, "Up to 32 letters, digits, `-` and `_`.").required("name = \"on-call\""),
    Row::stored("type", Input::Text, "`mail`, `webhook` or `program`, with the keys of that section; or `slack`, `teams`, `pagerduty`, `alertmanager` or `ntfy`.", read_type, |to, kind| to.parts = Some(kind)).required("type = \"slack\""),
]);

/// Reads a `[[notify.receiver]]`; `notify` has the receivers before it.
pub(super) fn read(section: Section<'_>, notify: &Notify) -> Option<(String, Receiver)> {
    let draft = table::read(&section, KEYS.iter(), ());
    let name = draft.text("name").map(|name| name.get_ref().clone());
    let is_taken =
        |name: &str| ["programs", "ping"].contains(&name) || notify.names().any(|other| other == name);
    if name.as_deref().is_some_and(is_taken) {
        refuse(&section, "name", "is that of another receiver or section", "a name of its own", "rename it");
    }
    let receiver = match draft.parts {
        Some(Type::Mail) => mail::read(section).map(Receiver::Mail),
        Some(Type::Program) => programs::read(section).map(Receiver::Program),
        Some(Type::Http(format)) => http::read(section, format).map(Receiver::Http),
        None => {
            section.finish_missing();
            None
        }
    };
    name.zip(receiver)
}

fn name(section: &Section<'_>, key: &str) -> Option<String> {
    let is_name = |name: &str| {
        let is_letter = |char: char| char.is_ascii_alphanumeric() || "-_".contains(char);
        (1..=MAX_NAME_LEN).contains(&name.len()) && name.chars().all(is_letter)
    };
    let expected = format!("a name of up to {MAX_NAME_LEN} letters, digits, `-` and `_`");
    validated(section, key, section.string(key), &expected, is_name)
}

fn read_type(section: &Section<'_>, key: &str) -> Option<Type> {
    let mut types = vec![("mail", Type::Mail), ("program", Type::Program)];
    types.extend(HttpFormat::ALL.map(|format| (format.word(), Type::Http(format))));
    section.choice(key, &types).map(Spanned::into_inner)
}

/// A receiver without a name is written as the section of its type.
pub(super) fn write(name: Option<&str>, receiver: &Receiver) -> TomlSection {
    let (kind, header) = match receiver {
        Receiver::Mail(_) => ("mail", "[notify.mail]"),
        Receiver::Program(_) => ("program", "[notify.programs]"),
        Receiver::Http(http) => (http.format.word(), "[notify.webhook]"),
    };
    let mut section = TomlSection::new(header);
    if let Some(name) = name {
        section = TomlSection::named("[[notify.receiver]]", name);
        section.text("type", kind);
    }
    match receiver {
        Receiver::Mail(it) => table::write(&mut section, mail::KEYS.iter(), it, Some(&mail::defaults())),
        Receiver::Program(it) => {
            table::write(&mut section, programs::KEYS.iter(), it, Some(&programs::defaults()))
        }
        Receiver::Http(it) => http::write(&mut section, it),
    }
    table::write(&mut section, filter::KEYS.iter(), receiver.wanted(), Some(&NotifyFilter::default()));
    section
}
