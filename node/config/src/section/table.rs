//! Tables of keys. A row defines a key once: the reader, the writer, the form and `docs/configuration.md` all follow
//! from it.
//!
//! | row | for a key that |
//! |---|---|
//! | [`key!`] | is a field of the section's configuration |
//! | [`Key::name`] | names the section |
//! | [`Key::stored`] | is kept elsewhere, such as in the draft's `parts` |
//! | [`Key::new`] | depends on the keys before it |
//! | [`Key::validated`] | only the checks across sections use |
//! | [`Key::of_attribute`] | core describes, as an attribute of a resource type or of a probe |
//!
//! The error for an unknown key lists the valid keys in the order in which they were read.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use tasuki_core::{
    ids::{PoolName, ServerName},
    registry::Level,
    types::BuiltIn,
};
use toml::Spanned;

use crate::{
    draft::{SectionDraft, typed_names},
    form::{FieldGroup, Input, SectionKind},
    reader::Section,
    write::{
        text::{keyword_for, list, quoted, quoted_key, time},
        toml_section::{Item, TomlSection},
        typed::format_value,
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
    read: super::keys::path,
    write: |path| Item::Value(quoted(&path.display().to_string())),
};

pub(crate) const SERVERS: Codec<Vec<ServerName>> = Codec {
    input: Input::Several(Vec::new()),
    read: |section, key| names(section, key, EXPECTED_SERVERS),
    write: |servers| string_items(servers),
};
pub(crate) const EXPECTED_SERVERS: &str = "a list of server names, such as [\"kiki\", \"lala\"]";

pub(crate) const POOLS: Codec<Vec<PoolName>> = Codec {
    input: Input::Several(Vec::new()),
    read: |section, key| names(section, key, "a list of pool names, such as [\"online\"]"),
    write: |pools| string_items(pools),
};

pub(crate) fn names<N: for<'a> From<&'a str>>(
    section: &Section<'_>,
    key: &str,
    expected: &str,
) -> Option<Vec<N>> {
    Some(typed_names(&section.names(key, expected)?))
}

/// The name of another definition. [`crate::check`] verifies that it exists.
pub(crate) fn reference<N: for<'a> From<&'a str> + ToString>() -> Codec<N> {
    Codec {
        input: Input::Text,
        read: |section, key| Some(section.string(key)?.get_ref().as_str().into()),
        write: |name| Item::Value(quoted(&name.to_string())),
    }
}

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

/// Returns `None` if the key is absent, or invalid and reported.
type Reader<T, P> = dyn Fn(&Section<'_>, &str, &mut SectionDraft<T, P>) -> Option<()> + Send + Sync;
type Writer<T> = dyn Fn(&T) -> Option<Item> + Send + Sync;

/// One key of a section that is read into a [`SectionDraft<T, P>`] and written from a `T`.
pub(crate) struct Key<T, P = ()> {
    pub(crate) name: &'static str,
    pub(crate) input: Input,
    pub(crate) doc: &'static str,
    /// The default in words, if the default `T` does not show it.
    pub(crate) default: &'static str,
    /// The attribute that it stands for, whose default takes the place of the value in the default `T`.
    pub(crate) attribute: Option<&'static BuiltIn>,
    /// The example in the error for its absence, if it is required.
    pub(crate) required: Option<String>,
    /// The level that the manual and the form name. `tests/levels.rs` compares it with the one that core computes.
    pub(crate) level: Level,
    pub(crate) group: FieldGroup,
    /// The sections whose names the form offers.
    pub(crate) offers: &'static [SectionKind],
    /// The kinds of section that have the key; empty for all.
    pub(crate) kinds: &'static [&'static str],
    is_always_written: bool,
    read: Box<Reader<T, P>>,
    write: Box<Writer<T>>,
}

/// The key for a field, which holds the codec's value or an `Option` of it. It has the field's name unless `as` follows.
macro_rules! key {
    ($of:ident.$field:ident, $($rest:tt)*) => { key!($of.$field as stringify!($field), $($rest)*) };
    ($of:ident$(.$field:ident)+ as $name:expr, $codec:expr $(, $doc:expr)?) => {
        $crate::section::table::Key::<$of, _>::stored($name, $codec.input, concat!($($doc)?), $codec.read, |to, value| {
            to.config$(.$field)+ = value.into()
        })
        .with_writer(|from| Option::map((&from$(.$field)+).into(), $codec.write))
    };
}
pub(crate) use key;

impl<T, P> Key<T, P> {
    /// The reader sees the draft with the keys that were read before. The key is not written unless it gets a writer.
    pub(crate) fn new(
        name: &'static str,
        input: Input,
        doc: &'static str,
        read: impl Fn(&Section<'_>, &str, &mut SectionDraft<T, P>) -> Option<()> + Send + Sync + 'static,
    ) -> Self {
        Self {
            name,
            input,
            doc,
            default: "",
            attribute: None,
            required: None,
            level: Level::BASE,
            group: FieldGroup::More,
            offers: &[],
            kinds: &[],
            is_always_written: false,
            read: Box::new(read),
            write: Box::new(|_| None),
        }
    }

    /// `store` gets the value if `read` finds a valid one.
    pub(crate) fn stored<V: 'static>(
        name: &'static str,
        input: Input,
        doc: &'static str,
        read: fn(&Section<'_>, &str) -> Option<V>,
        store: impl Fn(&mut SectionDraft<T, P>, V) + Send + Sync + 'static,
    ) -> Self {
        Self::new(name, input, doc, move |section, key, to| read(section, key).map(|value| store(to, value)))
    }

    /// A key that is only validated. Its users take it from the draft by its name.
    pub(crate) fn validated<V: 'static>(name: &'static str, codec: Codec<V>, doc: &'static str) -> Self {
        Self::stored(name, codec.input, doc, codec.read, |_, _| {})
    }

    /// [`TomlSection::named`] writes it.
    pub(crate) fn name(doc: &'static str) -> Self {
        let read = |section: &Section<'_>, key: &str| section.string(key);
        Self::stored("name", Input::Text, doc, read, |to, name| to.name = Some(name))
    }

    /// A key that no row can read, such as one that decides which tables apply. A comment at the row names its reader.
    pub(crate) fn read_elsewhere(name: &'static str, input: Input, doc: &'static str) -> Self {
        Self::new(name, input, doc, |_, _, _| None)
    }

    /// Takes the description and the default from an attribute in one of core's tables.
    pub(crate) fn of_attribute(self, attribute: &'static BuiltIn) -> Self {
        let BuiltIn { name, doc, required, .. } = *attribute;
        let example = || format!("{name} = …: {}", doc.trim_end_matches('.'));
        Self {
            doc,
            attribute: Some(attribute),
            required: self.required.or_else(|| required.then(example)),
            group: FieldGroup::of_attribute(name, required),
            ..self
        }
    }

    pub(crate) fn input(self, input: Input) -> Self {
        Self { input, ..self }
    }

    pub(crate) fn default(self, default: &'static str) -> Self {
        Self { default, ..self }
    }

    pub(crate) fn required(self, example: &str) -> Self {
        Self { required: Some(example.to_owned()), ..self.always_written().front() }
    }

    pub(crate) fn optional(self) -> Self {
        Self { required: None, ..self }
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

    pub(crate) fn with_writer(self, write: impl Fn(&T) -> Option<Item> + Send + Sync + 'static) -> Self {
        Self { write: Box::new(write), ..self }
    }

    pub(crate) fn is_common(&self) -> bool {
        self.kinds.is_empty()
    }

    pub(crate) fn applies_to(&self, kind: &str) -> bool {
        self.is_common() || self.kinds.contains(&kind)
    }

    /// The key's default as TOML; empty if it has none.
    pub(crate) fn default_literal(&self, defaults: Option<&T>) -> String {
        let literal = match self.attribute {
            Some(attribute) => {
                attribute.default.value().map(|value| format_value(Some(attribute.kind), &value))
            }
            None => defaults.and_then(&self.write).map(|item| item.render()),
        };
        literal.unwrap_or_default()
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

/// Reads `keys` into a new draft. `defaults` has the values of absent keys.
pub(crate) fn read<'a, T: 'a, P: Default + 'a>(
    section: &Section<'_>,
    keys: impl IntoIterator<Item = &'a Key<T, P>>,
    defaults: T,
) -> SectionDraft<T, P> {
    let mut draft = SectionDraft::new(section.span.clone(), defaults, P::default());
    read_into(section, keys, &mut draft);
    draft
}

/// Like [`read`], for a section that has no other keys.
pub(crate) fn read_all<T, P: Default>(
    section: Section<'_>,
    keys: &[Key<T, P>],
    defaults: T,
) -> SectionDraft<T, P> {
    let draft = read(&section, keys, defaults);
    section.finish();
    draft
}

pub(crate) fn read_into<'a, T: 'a, P: 'a>(
    section: &Section<'_>,
    keys: impl IntoIterator<Item = &'a Key<T, P>>,
    draft: &mut SectionDraft<T, P>,
) {
    for key in keys {
        if let Some(example) = &key.required {
            section.require(key.name, example);
        }
        // The reader of any other key decides whether this section may have it.
        if key.is_common() {
            section.get(key.name);
        }
        if (key.read)(section, key.name, draft).is_some() {
            draft.given.extend(section.given(key.name).map(|given| (key.name, given)));
        }
    }
}

/// The keys, with those in `last` moved to the end in that order.
pub(crate) fn ending_with<'a, T, P>(
    keys: impl IntoIterator<Item = &'a Key<T, P>>,
    last: &[&str],
) -> Vec<&'a Key<T, P>> {
    let mut keys: Vec<_> = keys.into_iter().collect();
    keys.sort_by_key(|key| last.iter().position(|name| *name == key.name));
    keys
}

/// Adds the keys whose values differ from those of `defaults`.
pub(crate) fn write<'a, T: 'a, P: 'a>(
    section: &mut TomlSection,
    keys: impl IntoIterator<Item = &'a Key<T, P>>,
    from: &T,
    defaults: Option<&T>,
) {
    for key in keys {
        key.add(section, from, &key.default_literal(defaults.filter(|_| !key.is_always_written)));
    }
}

/// The entries of an inline table whose values differ from those of `defaults`.
pub(crate) fn entries<T>(keys: &[Key<T>], from: &T, defaults: Option<&T>) -> Vec<(String, String)> {
    let mut table = TomlSection::default();
    write(&mut table, keys, from, defaults);
    table.lines.into_iter().map(|(key, item)| (key, item.render())).collect()
}
