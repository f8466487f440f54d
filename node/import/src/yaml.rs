//! Reads a YAML document as a flat list of its scalars, which stay text.

use saphyr_parser::{Event, Parser, ScalarStyle};

use crate::{ImportError, Location, MAX_DEPTH, Source};

/// A scalar, and the keys that lead to it. The items of a list share their path.
#[derive(Clone, Debug)]
pub(crate) struct Entry {
    pub(crate) path: Vec<String>,
    pub(crate) value: String,
    pub(crate) at: Location,
}

enum Level {
    List,
    /// With the key whose value comes next.
    Table(Option<String>),
}

#[derive(Debug, Default)]
pub(crate) struct Document {
    pub(crate) entries: Vec<Entry>,
    /// The keys that have no value, or an empty table.
    pub(crate) empty: Vec<Entry>,
}

fn entry(levels: &[Level], value: &str, at: Location) -> Entry {
    let keys =
        levels.iter().filter_map(|level| if let Level::Table(key) = level { key.clone() } else { None });
    Entry { path: keys.collect(), value: value.to_owned(), at }
}

/// Aliases are refused: expanding them can take any amount of memory.
pub(crate) fn parse(source: &Source) -> Result<Document, ImportError> {
    let (mut document, mut levels, mut begins_table) = (Document::default(), Vec::new(), false);
    for event in Parser::new_from_str(&source.text) {
        let (event, span) = event
            .map_err(|error| ImportError::malformed(source.line(error.marker().line()), error.to_string()))?;
        let (at, awaits_key) =
            (source.line(span.start.line()), matches!(levels.last(), Some(Level::Table(None))));
        let is_first_in_table =
            std::mem::replace(&mut begins_table, matches!(event, Event::MappingStart(..)));
        match event {
            Event::Scalar(key, ..) if awaits_key => {
                levels.pop();
                levels.push(Level::Table(Some(key.into_owned())));
                continue;
            }
            Event::Scalar(value, ScalarStyle::Plain, ..) if ["", "~", "null"].contains(&&*value) => {
                document.empty.push(entry(&levels, "", at));
            }
            Event::Scalar(value, ..) => document.entries.push(entry(&levels, &value, at)),
            Event::Alias(_) => {
                return Err(ImportError::refused(at, "aliases are not imported", "write the value out"));
            }
            Event::MappingStart(..) | Event::SequenceStart(..) if awaits_key => {
                return Err(ImportError::malformed(at, "expected a name as the key"));
            }
            Event::MappingStart(..) | Event::SequenceStart(..) if levels.len() >= MAX_DEPTH => {
                return Err(ImportError::too_large(at, format!("more than {MAX_DEPTH} levels of nesting")));
            }
            Event::MappingStart(..) | Event::SequenceStart(..) => {
                levels.push(if matches!(event, Event::MappingStart(..)) {
                    Level::Table(None)
                } else {
                    Level::List
                });
                continue;
            }
            Event::MappingEnd | Event::SequenceEnd => {
                levels.pop();
                document.empty.extend(is_first_in_table.then(|| entry(&levels, "", at)));
            }
            _ => continue,
        }
        if let Some(Level::Table(key)) = levels.last_mut() {
            *key = None;
        }
    }
    Ok(document)
}
