//! Form fields and validation for the parameters of OCF agents, from their metadata. An agent that is not
//! installed on this machine gets a single field for all parameters.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};

use tasuki_app::{
    ocf_parameters::{TRACE_PARAMETERS, against, installed, not_there},
    types::AttributeView,
};
use tasuki_config::form::{Choice, Field, FieldGroup, FormDocument, Input, SectionKind, SectionRef};
use tasuki_core::{
    ids::TypeName,
    types::{OcfAgent, PARAMETER},
};

use super::notes::Note;
use crate::language::t;

/// How long metadata is cached: every pause in typing requests the page again.
const CACHE_TTL: Duration = Duration::from_secs(60);
/// The most cached types; the cache is cleared when it is full.
const MAX_CACHED: usize = 200;

/// An agent's parameters, or why they could not be read.
type AgentParameters = Result<Arc<[AttributeView]>, String>;

static LAST: Mutex<BTreeMap<String, (Instant, AgentParameters)>> = Mutex::new(BTreeMap::new());

/// The metadata of the agents that a configuration uses.
#[derive(Default)]
pub struct Agents(BTreeMap<String, AgentParameters>);

fn resources(written: &FormDocument<'_>) -> Vec<SectionRef> {
    [written.places(SectionKind::Member), written.places(SectionKind::Resource)].concat()
}

fn types(text: &str) -> BTreeSet<String> {
    let written = FormDocument::read(text);
    let types = written.iter().flat_map(|written| {
        resources(written).into_iter().map(|section| written.text_of(section, "type")).collect::<Vec<_>>()
    });
    types.filter(|name| OcfAgent::of(name).is_some()).collect()
}

impl Agents {
    /// Queries the agents that `text` uses, unless their metadata is cached.
    pub async fn of<F>(text: &str, ask: impl Fn(TypeName) -> F) -> Self
    where
        F: Future<Output = Result<Vec<AttributeView>, String>>,
    {
        let last = || LAST.lock().unwrap_or_else(PoisonError::into_inner);
        let mut all = BTreeMap::new();
        for name in types(text) {
            let known = last()
                .get(&name)
                .filter(|(at, _)| at.elapsed() < CACHE_TTL)
                .map(|(_, metadata)| metadata.clone());
            let metadata = match known {
                Some(metadata) => metadata,
                None => {
                    let metadata = ask(TypeName::new(name.clone())).await.map(Arc::from);
                    let mut last = last();
                    if last.len() >= MAX_CACHED {
                        last.clear();
                    }
                    last.insert(name.clone(), (Instant::now(), metadata.clone()));
                    metadata
                }
            };
            all.insert(name, metadata);
        }
        Self(all)
    }

    fn metadata_for(&self, written: &FormDocument<'_>, section: SectionRef) -> Option<&AgentParameters> {
        matches!(section.part, SectionKind::Member | SectionKind::Resource)
            .then(|| self.0.get(&written.text_of(section, "type")))
            .flatten()
    }

    /// The fields of a section, with one for each parameter.
    pub fn fields(&self, written: &FormDocument<'_>, section: SectionRef) -> Vec<Field> {
        let mut fields = written.fields(section);
        if let Some(Field { input: Input::Proposed(types), .. }) =
            fields.iter_mut().find(|field| field.key == "type")
            && written.text_of(section, "type").starts_with("ocf:")
        {
            let choice = |word| Choice { word, about: String::new() };
            types.extend(installed().into_iter().map(choice));
        }
        let at = fields.iter().position(|field| field.key == "parameters");
        let (Some(Ok(metadata)), Some(at)) = (self.metadata_for(written, section), at) else { return fields };
        let own = metadata.iter().map(|one| {
            let needed = one.required && one.default.is_none();
            let kind = match one.kind.as_str() {
                "boolean" => t!("(`true` or `false`)"),
                "integer" => t!("(a number)"),
                _ => "",
            };
            Field {
                about: format!("{} {kind}", one.comment).trim_end().to_owned(),
                default: one.default.as_ref().map(|default| format!("`{default}`")).unwrap_or_default(),
                needed,
                shelf: if needed { FieldGroup::Front } else { FieldGroup::Told },
                ..Field::told(one.name.trim_start_matches(PARAMETER))
            }
        });
        let others = written.entries(section, "parameters").into_iter().map(|name| Field::told(&name));
        let others = others.filter(|field| metadata.iter().all(|one| one.name != field.key));
        let all: Vec<Field> = own.chain(others).collect();
        fields.splice(at..=at, all);
        fields
    }

    /// Validates the configured parameters against the agents' metadata.
    pub fn notes(&self, written: &FormDocument<'_>) -> Vec<Note> {
        resources(written).into_iter().flat_map(|section| self.validate_section(written, section)).collect()
    }

    fn validate_section(&self, written: &FormDocument<'_>, section: SectionRef) -> Vec<Note> {
        let note = |key: String, warning, text| Note {
            about: Some((section, key)),
            line: 0,
            warning,
            text,
            code: if warning { "TSK-1034" } else { "TSK-1080" }.to_owned(),
        };
        let metadata = match self.metadata_for(written, section) {
            None => return Vec::new(),
            Some(Err(why)) => return vec![note("type".to_owned(), true, why.clone())],
            Some(Ok(metadata)) => metadata,
        };
        let names: Vec<&str> = metadata.iter().map(|one| one.name.trim_start_matches(PARAMETER)).collect();
        let given = written.entries(section, "parameters");
        let unknown = given
            .iter()
            .filter(|name| !names.contains(&name.as_str()) && !TRACE_PARAMETERS.contains(&name.as_str()));
        let unknown = unknown.map(|name| note(format!("{PARAMETER}{name}"), true, not_there(name, &names)));
        let wrong = metadata.iter().zip(&names).filter_map(|(one, name)| {
            let value = written.value(section, &Field::told(name));
            let value = given.iter().any(|given| given == name).then_some(value.as_str());
            let needed = one.required && one.default.is_none();
            let text = against(name, &one.kind, needed, &one.comment, value)?;
            Some(note(one.name.clone(), value.is_some(), text))
        });
        unknown.chain(wrong).collect()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    const TEXT: &str = "[[resource]]\nname = \"ip\"\ntype = \"ocf:test:Address\"\n\
                        parameters = { size = \"much\", colour = \"red\" }\n";

    fn parameter(name: &str, required: bool, kind: &str) -> AttributeView {
        AttributeView {
            name: format!("{PARAMETER}{name}"),
            kind: kind.to_owned(),
            default: None,
            required,
            min: None,
            max: None,
            from: "ocf:test:Address".into(),
            comment: format!("the {name} <here>"),
        }
    }

    #[tokio::test]
    async fn each_parameter_has_its_field_and_its_mistakes() {
        let ask =
            |_| async { Ok(vec![parameter("ip", true, "string"), parameter("size", false, "integer")]) };
        let agents = Agents::of(TEXT, ask).await;
        let (written, section) =
            (FormDocument::read(TEXT).unwrap(), SectionRef::of(SectionKind::Resource, 0));
        let fields = agents.fields(&written, section);
        let parameters: Vec<_> = fields.iter().filter(|field| field.key.starts_with(PARAMETER)).collect();
        let keys: Vec<_> = parameters.iter().map(|field| (field.key.as_str(), field.needed)).collect();
        assert_eq!(keys, [("parameters.ip", true), ("parameters.size", false), ("parameters.colour", false)]);
        assert!(
            fields.iter().all(|field| field.key != "parameters") && parameters[0].about.contains("<here>")
        );
        let notes = agents.notes(&written);
        assert_eq!(notes.iter().map(|note| note.warning).collect::<Vec<_>>(), [true, false, true]);
        let messages: Vec<_> =
            notes.iter().map(|note| (note.about.as_ref().unwrap().1.as_str(), &*note.text)).collect();
        assert_eq!(
            messages,
            [
                ("parameters.colour", "there is no parameter `colour`; it has ip, size"),
                ("parameters.ip", "parameter `ip` is missing: the ip <here>"),
                ("parameters.size", "parameter `size` is `much`; the agent declares it as integer"),
            ]
        );
    }

    #[tokio::test]
    async fn an_agent_that_is_not_here_has_one_field_for_all() {
        let text = TEXT.replace("Address", "Nothing");
        let agents = Agents::of(&text, |_| async { Err("there is no such agent".to_owned()) }).await;
        let written = FormDocument::read(&text).unwrap();
        let fields = agents.fields(&written, SectionRef::of(SectionKind::Resource, 0));
        assert!(fields.iter().any(|field| field.key == "parameters"));
        assert!(agents.notes(&written)[0].warning);
    }
}
