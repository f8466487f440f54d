//! Tables of keys that are stored in the fields of a struct. A row defines a key once: the reader, the writer, the
//! form and `docs/configuration.md` all follow from it.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use tasuki_core::registry::Level;
use toml::Spanned;

use crate::{
    form::{FieldGroup, Input, SectionKind},
    reader::Section,
    write::{
        text::{keyword_for, list, quoted, quoted_key, time},
        toml_section::{Item, TomlSection},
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

pub(crate) const POSITIVE_TIME: Codec<Duration> = Codec {
    input: Input::Time,
    read: |section, toml_key| section.positive_duration(toml_key).map(Spanned::into_inner),
    write: TIME.write,
};
pub(crate) const PORT: Codec<u16> = Codec {
    input: Input::Number,
    read: |section, toml_key| {
        section.integer(toml_key, 1..=u32::from(u16::MAX))?.into_inner().try_into().ok()
    },
    write: plain,
};

pub(crate) const PATH: Codec<PathBuf> = Codec {
    input: Input::Text,
    read: |section, toml_key| super::keys::path(section, toml_key).map(Spanned::into_inner),
    write: |path| Item::Value(quoted(&path.display().to_string())),
};

pub(crate) fn number<const LEAST: u32, const MOST: u32>() -> Codec<u32> {
    let read = |section: &Section<'_>, key: &str| section.integer(key, LEAST..=MOST).map(Spanned::into_inner);
    Codec { input: Input::Number, read, write: plain }
}

/// The codec of one keyword out of a constant list.
macro_rules! choice {
    ($keywords:expr) => {
        $crate::section::table::Codec {
            input: $crate::form::choices::one_of(&$keywords),
            read: |section, key| section.choice(key, &$keywords).map(toml::Spanned::into_inner),
            write: |value| $crate::section::table::keyword(&$keywords, *value),
        }
    };
}
pub(crate) use choice;

pub(crate) fn keyword<V: PartialEq + Copy>(keywords: &[(&'static str, V)], value: V) -> Item {
    Item::Value(quoted(keyword_for(keywords, value)))
}

pub(crate) fn text(value: impl ToString) -> Option<Item> {
    Some(Item::Value(quoted(&value.to_string())))
}

pub(crate) fn path(value: &Path) -> Option<Item> {
    text(value.display())
}

pub(crate) fn texts(values: impl IntoIterator<Item: ToString>) -> Option<Item> {
    Some(string_items(values))
}

pub(crate) fn string_items(values: impl IntoIterator<Item: ToString>) -> Item {
    Item::Value(list(values.into_iter().map(|value| quoted(&value.to_string()))))
}

/// A string for one value, and a list otherwise.
pub(crate) fn text_or_list(values: &[impl ToString]) -> Option<Item> {
    if let [only] = values { text(only.to_string()) } else { texts(values.iter().map(ToString::to_string)) }
}

pub(crate) fn pairs<K: ToString, V: ToString>(entries: impl IntoIterator<Item = (K, V)>) -> Option<Item> {
    let entry = |(key, value): (K, V)| (quoted_key(&key.to_string()), quoted(&value.to_string()));
    Some(Item::Table(entries.into_iter().map(entry).collect()))
}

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
    /// The example in the error for its absence, if it is required.
    pub(crate) required: Option<&'static str>,
    /// The level that the manual and the form name. `tests/levels.rs` compares it with the one that core computes.
    pub(crate) level: Level,
    pub(crate) group: FieldGroup,
    /// The sections whose names the form offers.
    pub(crate) offers: &'static [SectionKind],
    /// The kinds of section that have the key; empty for all.
    pub(crate) kinds: &'static [&'static str],
    pub(crate) is_always_written: bool,
    /// Returns whether a valid value was stored.
    pub(crate) read: fn(&Section<'_>, &mut T) -> bool,
    pub(crate) write: fn(&T) -> Option<Item>,
}

/// The key for a field, which holds the codec's value or an `Option` of it. It has the field's name unless `as` follows.
macro_rules! key {
    ($of:ident.$field:ident, $($rest:tt)*) => { key!($of.$field as stringify!($field), $($rest)*) };
    ($of:ident$(.$field:ident)+ as $name:expr, $codec:expr $(, $doc:expr)?) => {
        $crate::section::table::Key::<$of> {
            read: |section, to| ($codec.read)(section, $name).map(|value| to$(.$field)+ = value.into()).is_some(),
            write: |from| Option::map((&from$(.$field)+).into(), $codec.write),
            ..$crate::section::table::Key::special($name, $codec.input, concat!($($doc)?))
        }
    };
}
pub(crate) use key;

impl<T> Key<T> {
    /// A key that the section's `read` function handles, because a check needs its span or it has no field of its own.
    pub(crate) fn special(name: &'static str, input: Input, doc: &'static str) -> Self {
        Self {
            name,
            input,
            doc,
            default: "",
            required: None,
            level: Level::BASE,
            group: FieldGroup::More,
            offers: &[],
            kinds: &[],
            is_always_written: false,
            read: |_, _| false,
            write: |_| None,
        }
    }

    pub(crate) fn default(self, default: &'static str) -> Self {
        Self { default, ..self }
    }

    pub(crate) fn required(self, example: &'static str) -> Self {
        Self { required: Some(example), ..self.always_written().front() }
    }

    pub(crate) fn since(self, level: Level) -> Self {
        Self { level, ..self }
    }

    pub(crate) fn front(self) -> Self {
        Self { group: FieldGroup::Front, ..self }
    }

    pub(crate) fn offers(self, offers: &'static [SectionKind]) -> Self {
        Self { offers, ..self }
    }

    pub(crate) fn only_for(self, kinds: &'static [&'static str]) -> Self {
        Self { kinds, ..self }
    }

    pub(crate) fn always_written(self) -> Self {
        Self { is_always_written: true, ..self }
    }

    pub(crate) fn with_writer(self, write: fn(&T) -> Option<Item>) -> Self {
        Self { write, ..self }
    }

    pub(crate) fn applies_to(&self, kind: &str) -> bool {
        self.kinds.is_empty() || self.kinds.contains(&kind)
    }

    /// The key's value as TOML; empty if it has none.
    pub(crate) fn literal(&self, of: &T) -> String {
        (self.write)(of).map(|item| item.render()).unwrap_or_default()
    }

    /// Adds the key to a section, unless its value is `default` or an empty table.
    pub(crate) fn add(&self, section: &mut TomlSection, from: &T, default: &str) {
        match (self.write)(from) {
            Some(Item::Value(value)) => section.pair_unless_default(default, self.name, value),
            Some(Item::Table(entries)) if self.is_always_written || !entries.is_empty() => {
                section.table(self.name, entries)
            }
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
    let valid = keys.into_iter().filter(|key| {
        declare(section, std::slice::from_ref(*key));
        (key.read)(section, to)
    });
    valid.map(|key| key.name).collect()
}

/// Adds the keys whose values differ from those of `defaults`.
pub(crate) fn write<'a, T: 'a>(
    section: &mut TomlSection,
    keys: impl IntoIterator<Item = &'a Key<T>>,
    from: &T,
    defaults: Option<&T>,
) {
    for key in keys {
        let default = defaults.filter(|_| !key.is_always_written).map(|defaults| key.literal(defaults));
        key.add(section, from, &default.unwrap_or_default());
    }
}

/// The entries of an inline table whose values differ from those of `defaults`.
pub(crate) fn entries<T>(keys: &[Key<T>], from: &T, defaults: Option<&T>) -> Vec<(String, String)> {
    let mut table = TomlSection::default();
    write(&mut table, keys, from, defaults);
    table.lines.into_iter().map(|(key, item)| (key, item.render())).collect()
}

/// Makes keys known, so that error messages list them in the table's order, and reports missing ones.
pub(crate) fn declare<T>(section: &Section<'_>, keys: &[Key<T>]) {
    for key in keys {
        if let Some(example) = key.required {
            section.require(key.name, example);
        }
        if key.kinds.is_empty() {
            section.get(key.name);
        }
    }
}
