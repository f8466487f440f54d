//! What a change or an alert reports, as a kind with fields.
//!
//! | module | contents |
//! |---|---|
//! | `kinds` | every kind with its wording: **reword or add one there** |
//! | `log` | the events of the history and of the alerts |
//! | `template` | filling and matching of templates |
//!
//! The registry also keeps one sentence for each change and alert, which programs read and which never changes. People
//! get a rendering of the event. Only sentences from before level 24 are parsed, and the alert TSK-1790.

pub(crate) mod kinds;
mod log;
pub(crate) mod severity;
mod template;
#[cfg(test)]
mod tests;

use std::{borrow::Cow, collections::BTreeMap, fmt};

use serde::{Deserialize, Serialize};

use self::kinds::Kind;
pub use self::{
    log::{ChangeEvent, EventLog},
    template::{fill, match_template},
};

type Name = Cow<'static, str>;

/// Fills an English template, or its translation, with the rendered fields. [`fill`] is English.
pub type Language<'a> = &'a dyn Fn(&str, &[(&str, String)]) -> String;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    kind: Name,
    #[serde(default, skip_serializing_if = "Fields::is_empty")]
    fields: Fields,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(untagged)]
#[non_exhaustive]
pub enum Field {
    Text(String),
    Event(Event),
}

/// Sorted by name. A map would need a kilobyte for each of the thousands of events in the registry.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "BTreeMap<Name, Field>", into = "BTreeMap<Name, Field>")]
struct Fields(Vec<(Name, Field)>);

impl Fields {
    fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl From<BTreeMap<Name, Field>> for Fields {
    fn from(fields: BTreeMap<Name, Field>) -> Self {
        Self(fields.into_iter().collect())
    }
}

impl From<Fields> for BTreeMap<Name, Field> {
    fn from(fields: Fields) -> Self {
        fields.0.into_iter().collect()
    }
}

/// Whether a reason explains where a group runs, or why it has left.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Placement {
    Arrived,
    Left,
}

impl Event {
    #[must_use]
    pub fn new<N: Into<Name>>(kind: N, fields: impl IntoIterator<Item = (N, Field)>) -> Self {
        let fields: BTreeMap<_, _> = fields.into_iter().map(|(name, field)| (name.into(), field)).collect();
        Self { kind: kind.into(), fields: fields.into() }
    }

    /// A text that is shown as it is in every language, such as an operator's words or a program's output.
    #[must_use]
    pub fn text(text: impl fmt::Display) -> Self {
        kinds::text(text)
    }

    /// Parses the stored sentence of a change.
    #[must_use]
    pub fn from_stored_change(sentence: &str) -> Self {
        kinds::parse(kinds::CHANGES, sentence)
    }

    /// Parses the stored sentence of a reason.
    #[must_use]
    pub fn from_stored_reason(sentence: &str) -> Self {
        kinds::parse(kinds::REASONS, sentence)
    }

    /// Parses the stored sentence of an alert.
    #[must_use]
    pub fn from_stored_alert(sentence: &str) -> Self {
        kinds::parse(kinds::ALERTS.iter().chain(kinds::SERVER_ALERTS), sentence)
    }

    /// Parses the stored name of a final action.
    #[must_use]
    pub fn from_stored_action(name: &str) -> Self {
        kinds::parse(kinds::ACTIONS, name)
    }

    /// Every English template, for translations.
    pub fn templates() -> impl Iterator<Item = &'static str> {
        let in_the_past = kinds::in_the_past().map(|(_, _, template)| *template);
        kinds::all().map(|kind| kind.english).chain(in_the_past)
    }

    #[must_use]
    pub fn kind(&self) -> &str {
        &self.kind
    }

    pub fn fields(&self) -> impl Iterator<Item = (&str, &Field)> {
        self.fields.0.iter().map(|(name, field)| (name.as_ref(), field))
    }

    /// The value of a field that is not an event.
    #[must_use]
    pub fn field(&self, name: &str) -> Option<&str> {
        match self.fields().find(|(own, _)| *own == name)? {
            (_, Field::Text(text)) => Some(text),
            (_, Field::Event(_)) => None,
        }
    }

    /// The value of a field that is an event.
    #[must_use]
    pub fn nested(&self, name: &str) -> Option<&Self> {
        match self.fields().find(|(own, _)| *own == name)? {
            (_, Field::Event(event)) => Some(event),
            (_, Field::Text(_)) => None,
        }
    }

    /// The sentence that the registry stores and programs read.
    #[must_use]
    pub fn stored(&self) -> String {
        let value = |field: &Field| match field {
            Field::Text(text) => text.clone(),
            Field::Event(event) => event.stored(),
        };
        let values: Vec<_> = self.fields().map(|(name, field)| (name, value(field))).collect();
        fill(self.definition().map_or(self.kind(), |kind| kind.stored), &values)
    }

    #[must_use]
    pub fn english(&self) -> String {
        self.render(&fill)
    }

    #[must_use]
    pub fn render(&self, language: Language<'_>) -> String {
        self.render_as(self.definition().map_or(self.kind(), |kind| kind.english), language)
    }

    /// Renders a reason in the past tense, if it has such a wording.
    #[must_use]
    pub fn render_in_the_past(&self, placement: Placement, language: Language<'_>) -> Option<String> {
        let mut wordings = kinds::in_the_past();
        let (_, _, template) = wordings.find(|(of, kind, _)| *of == placement && *kind == self.kind())?;
        Some(self.render_as(template, language))
    }

    /// Whether `check --json` prints this reason in the past tense.
    pub(crate) fn has_stable_past(&self, placement: Placement) -> bool {
        kinds::IN_THE_PAST.iter().any(|(of, kind, _)| *of == placement && *kind == self.kind())
    }

    fn render_as(&self, template: &str, language: Language<'_>) -> String {
        let value = |name, field: &Field| match (field, kinds::nested_in(name)) {
            (Field::Event(event), _) => event.render(language),
            (Field::Text(sentence), Some(kinds)) => kinds::parse(kinds, sentence).render(language),
            (Field::Text(text), None) => text.clone(),
        };
        let values: Vec<_> = self.fields().map(|(name, field)| (name, value(name, field))).collect();
        language(template, &values)
    }

    fn definition(&self) -> Option<&'static Kind> {
        kinds::all().find(|kind| kind.name == self.kind)
    }

    /// A later version may have kinds that this one cannot render.
    fn is_known(&self) -> bool {
        let is_known = |field: &Field| !matches!(field, Field::Event(event) if !event.is_known());
        self.definition().is_some() && self.fields().all(|(_, field)| is_known(field))
    }

    /// Edits the fields that may have text from outside, also in nested events.
    pub(crate) fn edit_outside_text(&mut self, edit: &dyn Fn(&mut String)) {
        for (name, field) in &mut self.fields.0 {
            match field {
                Field::Text(text) if kinds::OUTSIDE_TEXT.contains(&name.as_ref()) => edit(text),
                Field::Text(_) => {}
                Field::Event(event) => event.edit_outside_text(edit),
            }
        }
    }
}

/// [`Event`] has no `Display`, so that a nested event cannot become a text by accident.
pub(crate) trait IntoField {
    fn into_field(self) -> Field;
}

impl<T: fmt::Display> IntoField for T {
    fn into_field(self) -> Field {
        Field::Text(self.to_string())
    }
}

impl IntoField for Event {
    fn into_field(self) -> Field {
        Field::Event(self)
    }
}
