//! The wording of sentences: stable for programs, or in a language for people.
//!
//! A sentence is built once, from its values, in the wording that its reader has asked for. A translation is looked up by
//! the English template, so names and the output of programs are never translated. `Display` is always the stable
//! wording, because the registry stores it.

use std::fmt::Display;

use crate::events::{Event, Placement, fill};
pub use crate::sentence;

#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub enum Wording {
    /// That of gRPC and `--json`, on which programs may rely.
    #[default]
    Stable,
    /// That of `check --json`, which is as stable. A placement's reason is in the past tense.
    Check,
    English,
    /// Looks an English template up. One without a translation stays English.
    Translated(fn(&str) -> Option<&'static str>),
}

/// A value that can be described in any wording.
pub trait Worded {
    fn worded(&self, wording: Wording) -> String;
}

/// Like `format!`, in a [`Wording`]: `sentence!(wording, "{server} is down", server)`. Every value must be listed. Where
/// people get other words than programs, the template is `"stable" => "English"`.
#[macro_export]
macro_rules! sentence {
    (@value $name:ident) => { $name };
    (@value $name:ident = $value:expr) => { $value };
    ($wording:expr, $stable:literal $(=> $english:literal)? $(, $name:ident $(= $value:expr)?)* $(,)?) => {{
        // Lets the compiler match the values with the placeholders.
        let _ = format_args!(concat!($stable $(, $english)?) $(, $name = "")*);
        $wording.fill(
            $stable,
            [$($english,)? $stable][0],
            &[$((stringify!($name), &$crate::sentence!(@value $name $(= $value)?))),*],
        )
    }};
}

/// Implements `Display` with the stable wording.
macro_rules! display_stable {
    ($type:ty) => {
        impl std::fmt::Display for $type {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(&self.worded(Wording::Stable))
            }
        }
    };
}
pub(crate) use display_stable;

impl Wording {
    #[must_use]
    pub fn is_for_people(self) -> bool {
        matches!(self, Self::English | Self::Translated(_))
    }

    /// Translates a fixed text, such as a state. Never pass a name or a program's output.
    #[must_use]
    pub fn term(self, english: &str) -> &str {
        match self {
            Self::Translated(translate) => translate(english).unwrap_or(english),
            _ => english,
        }
    }

    /// The implementation of [`sentence!`].
    #[doc(hidden)]
    #[must_use]
    pub fn fill(self, stable: &str, english: &str, values: &[(&str, &dyn Display)]) -> String {
        let values: Vec<_> = values.iter().map(|(name, value)| (*name, value.to_string())).collect();
        fill(if self.is_for_people() { self.term(english) } else { stable }, &values)
    }

    /// The [`Language`](crate::events::Language) of events. Of their fields, only states and roles are translated.
    #[must_use]
    pub fn fill_event(self, english: &str, fields: &[(&str, String)]) -> String {
        let translated = |name: &str, value: &str| match (name, value.strip_prefix("operator ")) {
            ("mode" | "role" | "state", _) => self.term(value).to_owned(),
            ("by", Some(name)) => sentence!(self, "operator {name}", name),
            _ => value.to_owned(),
        };
        let fields: Vec<_> = fields.iter().map(|(name, value)| (*name, translated(name, value))).collect();
        fill(self.term(english), &fields)
    }
}

impl Worded for Event {
    fn worded(&self, wording: Wording) -> String {
        match wording.is_for_people() {
            true => self.render(&|english, fields| wording.fill_event(english, fields)),
            false => self.stored(),
        }
    }
}

impl Event {
    /// Like [`Worded::worded`], for a reason whose effect has happened.
    pub(crate) fn worded_in_the_past(&self, placement: Placement, wording: Wording) -> String {
        let past = match wording {
            Wording::Stable => None,
            Wording::Check if !self.has_stable_past(placement) => None,
            _ => self.render_in_the_past(placement, &|english, fields| wording.fill_event(english, fields)),
        };
        past.unwrap_or_else(|| self.worded(wording))
    }
}
