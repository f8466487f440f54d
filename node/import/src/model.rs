//! The result of a conversion before it is written: sections of the configuration, remarks and questions.

use std::{collections::BTreeSet, time::Duration};

use toml::Value;

use crate::{
    Answers, Kind, Location, Question, Remark,
    names::Names,
    secrets::{is_secret, mask, mask_options},
    topology::Topology,
};

/// Surrounds a value that is still unknown. Neither a source nor an argument can contain it.
pub(crate) const OPEN: char = '\0';

/// Stands for an unknown value. A key whose value contains one is written as a comment.
pub(crate) fn open(label: &str) -> String {
    format!("{OPEN}<{label}>{OPEN}")
}

/// A duration as the configuration spells it, rounded up to milliseconds.
pub(crate) fn duration(span: Duration) -> String {
    match span.as_micros().div_ceil(1000) {
        millis if millis.is_multiple_of(1000) => format!("{}s", millis / 1000),
        millis => format!("{millis}ms"),
    }
}

/// One section of the configuration, with its keys in order.
#[derive(Clone, Debug)]
pub(crate) struct Section {
    /// With its brackets. A `[[group.resource]]` belongs to the last `[[group]]` before it.
    pub(crate) header: &'static str,
    pub(crate) entries: Vec<(String, Value)>,
    pub(crate) from: Option<Location>,
}

impl Section {
    pub(crate) fn new(header: &'static str) -> Self {
        Self { header, entries: Vec::new(), from: None }
    }

    pub(crate) fn with(mut self, key: &str, value: impl Into<Value>) -> Self {
        self.set(key, value);
        self
    }

    /// A `key` with dots is a dotted key.
    pub(crate) fn set(&mut self, key: &str, value: impl Into<Value>) {
        match self.entries.iter_mut().find(|(own, _)| own == key) {
            Some((_, old)) => *old = value.into(),
            None => self.entries.push((key.to_owned(), value.into())),
        }
    }

    pub(crate) fn get(&self, key: &str) -> Option<&Value> {
        self.entries.iter().find(|(own, _)| own == key).map(|(_, value)| value)
    }

    pub(crate) fn origin(mut self, at: &Location) -> Self {
        self.from = Some(at.clone());
        self
    }
}

/// What a source fills in. `topology` has the methods for servers and networks.
#[derive(Debug)]
pub(crate) struct Model {
    /// The cluster's name in the source.
    pub(crate) name: Option<String>,
    /// The keys of `[cluster]` besides `name`.
    pub(crate) cluster: Section,
    /// All sections but `[cluster]`, `[[network]]` and `[[server]]`.
    pub(crate) sections: Vec<Section>,
    pub(crate) topology: Topology,
    pub(crate) unsupported: Vec<Remark>,
    pub(crate) notes: Vec<Remark>,
    pub(crate) questions: Vec<Question>,
    /// The main input file as a whole.
    pub(crate) whole: Location,
    pub(crate) answers: Answers,
    /// The keys whose answers were looked up.
    pub(crate) asked: BTreeSet<String>,
    /// Whether open questions get their examples as answers, so that the result can be validated.
    pub(crate) with_examples: bool,
    names: Names,
}

impl Model {
    pub(crate) fn new(whole: Location, answers: &Answers, with_examples: bool) -> Self {
        Self {
            name: None,
            cluster: Section::new("[cluster]"),
            sections: Vec::new(),
            topology: Topology::default(),
            unsupported: Vec::new(),
            notes: Vec::new(),
            questions: Vec::new(),
            whole,
            answers: answers.clone(),
            asked: BTreeSet::new(),
            with_examples,
            names: Names::default(),
        }
    }

    /// The valid name for a name in the source; always the same one.
    pub(crate) fn name(&mut self, kind: Kind, raw: &str) -> String {
        if let Some(name) = self.names.given.get(&(kind, raw.to_owned())) {
            return name.clone();
        }
        let name = self.names.fresh(kind, kind, raw);
        if name != raw {
            self.note(self.whole.clone(), format!("{} `{raw}` is named `{name}`", kind.noun()));
        }
        self.names.given.insert((kind, raw.to_owned()), name.clone());
        name
    }

    /// A name for something that the source does not name. Groups and resources avoid each other's names,
    /// because a monitor's recovery target can be either.
    pub(crate) fn new_name(&mut self, kind: Kind, wanted: &str) -> String {
        let also = match kind {
            Kind::Group => Kind::Resource,
            Kind::Resource => Kind::Group,
            other => other,
        };
        self.names.fresh(kind, also, wanted)
    }

    /// Lists something that is left out.
    pub(crate) fn unsupported(&mut self, at: Location, text: impl Into<String>) {
        self.unsupported.push(Remark::new(at, &text.into()));
    }

    /// Lists a difference, a choice or a task.
    pub(crate) fn note(&mut self, at: Location, text: impl Into<String>) {
        self.notes.push(Remark::new(at, &text.into()));
    }

    pub(crate) fn answer(&mut self, key: &str) -> Option<String> {
        self.asked.insert(key.to_owned());
        self.answers.values.get(key).cloned()
    }

    /// The answer to a question, or else an [`open`] value. `example` must be a valid answer.
    pub(crate) fn ask(
        &mut self,
        at: Location,
        key: &str,
        question: impl Into<String>,
        example: &str,
    ) -> String {
        if let Some(answer) = self.answer(key) {
            return answer;
        }
        self.add_question(at, key, &question.into(), format!("--set {key}=VALUE"));
        if self.with_examples { example.to_owned() } else { open(key) }
    }

    pub(crate) fn add_question(&mut self, at: Location, key: &str, text: &str, flag: String) {
        if self.questions.iter().all(|question| question.key != key) {
            let Remark { at, text } = Remark::new(at, text);
            self.questions.push(Question { key: key.to_owned(), at, text, flag });
        }
    }

    /// Takes the passwords out of all sections, and lists where they were.
    pub(crate) fn remove_passwords(&mut self) {
        let placeholder = if self.with_examples { "password".to_owned() } else { open("password") };
        for section in &mut self.sections {
            let owner = section.get("name").and_then(Value::as_str).unwrap_or(section.header).to_owned();
            let mut found = Vec::new();
            section.entries.retain_mut(|(key, value)| keep(key, value, &placeholder, &mut found));
            for key in found {
                let text = format!(
                    "the password in `{key}` of {owner} is not copied, nor any text that may be part of it. Every \
                     server stores the configuration, so let the program read it from a file"
                );
                self.notes.push(Remark::new(section.from.as_ref().unwrap_or(&self.whole).clone(), &text));
            }
        }
    }
}

/// Masks the passwords within a value, and adds their keys to `found`. `false` if the value itself is one.
fn keep(key: &str, value: &mut Value, placeholder: &str, found: &mut Vec<String>) -> bool {
    let text = match value {
        // The keys of these tables are the names of servers.
        Value::Table(table) if matches!(key, "per_server" | "ports") => {
            table.iter_mut().for_each(|(_, value)| _ = keep("per_server entry", value, placeholder, found));
            return true;
        }
        Value::Table(table) => {
            table.retain(|key, value| keep(key, value, placeholder, found));
            return true;
        }
        _ if is_secret(key.rsplit('.').next().unwrap_or(key)) => {
            found.push(key.to_owned());
            return false;
        }
        Value::String(text) => text.clone(),
        Value::Array(words) => shell_words::join(words.iter().filter_map(Value::as_str)),
        _ => return true,
    };
    let masked = match key {
        "comment" => mask(&text, "***"),
        "options" if text.starts_with(|c: char| c.is_ascii_lowercase()) => mask_options(&text, placeholder),
        _ => mask(&text, placeholder),
    };
    if masked != text {
        // Masking can remove a closing quote, which would fail the validation of a command.
        let is_example = key != "comment" && !masked.contains(OPEN);
        *value = if is_example { masked.replace(['\'', '"'], "") } else { masked }.into();
        found.push(key.to_owned());
    }
    true
}
