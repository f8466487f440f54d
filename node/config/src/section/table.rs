//! Tables of keys that are stored in the fields of a struct. A row defines a key once: the reader, the writer, the
//! form and `docs/configuration.md` all follow from it.

use std::time::Duration;

use toml::Spanned;

use crate::{
    form::Input,
    reader::Section,
    write::{
        sheet::{Item, TomlSection},
        text::{quoted, time},
    },
};

/// How values of one kind are entered in a form, read and written.
pub(crate) struct Codec<V> {
    pub(crate) input: Input,
    /// `None` if the key is absent, or invalid and reported.
    pub(crate) read: fn(&Section<'_>, &str) -> Option<V>,
    pub(crate) write: fn(&V) -> Item,
}

pub(crate) const TEXT: Codec<String> = Codec {
    input: Input::Text,
    read: |section, toml_key| section.string(toml_key).map(Spanned::into_inner),
    write: |text| Item::Value(quoted(text)),
};
pub(crate) const FLAG: Codec<bool> = Codec {
    input: Input::Flag,
    read: |section, toml_key| section.boolean(toml_key).map(Spanned::into_inner),
    write: plain,
};
pub(crate) const TIME: Codec<Duration> = Codec {
    input: Input::Time,
    read: |section, toml_key| section.duration(toml_key).map(Spanned::into_inner),
    write: |span| Item::Value(time(*span)),
};

/// A number or a boolean, as TOML.
pub(crate) fn plain<V: ToString>(value: &V) -> Item {
    Item::Value(value.to_string())
}

/// One key of a section that is stored in a `T`.
pub(crate) struct Key<T> {
    pub(crate) name: &'static str,
    pub(crate) input: Input,
    pub(crate) doc: &'static str,
    /// The default in words, if the default `T` does not show it.
    pub(crate) default: &'static str,
    /// Returns whether a valid value was stored.
    pub(crate) read: fn(&Section<'_>, &mut T) -> bool,
    pub(crate) write: fn(&T) -> Option<Item>,
}

/// The key for the field of the same name, which holds the codec's value or an `Option` of it.
macro_rules! key {
    ($of:ident.$field:ident, $codec:expr $(, $doc:expr)?) => {
        $crate::section::table::Key::<$of> {
            name: stringify!($field),
            input: $codec.input,
            doc: concat!($($doc)?),
            default: "",
            read: |section, to| {
                ($codec.read)(section, stringify!($field)).map(|value| to.$field = value.into()).is_some()
            },
            write: |from| Option::map((&from.$field).into(), $codec.write),
        }
    };
}
pub(crate) use key;

impl<T> Key<T> {
    /// A key without a field of its own, which the section's `read` function handles.
    pub(crate) fn special(name: &'static str, input: Input, doc: &'static str) -> Self {
        Self { name, input, doc, default: "", read: |_, _| false, write: |_| None }
    }

    pub(crate) fn default(self, default: &'static str) -> Self {
        Self { default, ..self }
    }

    pub(crate) fn with_writer(self, write: fn(&T) -> Option<Item>) -> Self {
        Self { write, ..self }
    }

    /// The key's value as TOML; empty if it has none.
    pub(crate) fn literal(&self, of: &T) -> String {
        (self.write)(of).map(|item| item.render()).unwrap_or_default()
    }

    /// Adds the key to a sheet, unless its value is `default` or an empty table.
    pub(crate) fn add(&self, section: &mut TomlSection, from: &T, default: &str) {
        match (self.write)(from) {
            Some(Item::Value(value)) => section.pair_unless_default(default, self.name, value),
            Some(Item::Table(entries)) if !entries.is_empty() => section.table(self.name, entries),
            _ => {}
        }
    }
}

/// Reads `keys` into `to`, and returns the names of those that had a valid value.
pub(crate) fn read<'a, T: 'a>(
    section: &Section<'_>,
    keys: impl IntoIterator<Item = &'a Key<T>>,
    to: &mut T,
) -> Vec<&'static str> {
    // `get` makes special keys known too, so that error messages list all keys in the table's order.
    let valid = keys.into_iter().filter(|key| {
        section.get(key.name);
        (key.read)(section, to)
    });
    valid.map(|key| key.name).collect()
}
