//! `-w "FILTER"`: selects resources by their attributes.
//!
//! ```text
//! ((TYPE = exec) AND (STATE = OFFLINE)) OR NAME co web
//! ```

use tasuki_app::{AppError, resources::view::ResourceView};
use tasuki_render::resources;

/// A parsed filter expression.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Filter {
    And(Box<Self>, Box<Self>),
    Or(Box<Self>, Box<Self>),
    Is { attribute: String, by: Comparison, value: String },
}

/// A comparison operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Comparison {
    Equal,
    Different,
    More,
    Less,
    Contains,
    Lacks,
    Starts,
    Ends,
}

impl Filter {
    /// Parses a filter.
    ///
    /// # Errors
    /// On a syntax error.
    pub fn read(text: &str) -> Result<Self, AppError> {
        let spaced = text.replace('(', " ( ").replace(')', " ) ");
        let mut tokens: Vec<&str> = spaced.split_whitespace().rev().collect();
        let wrong = |what: &str| {
            AppError::Invalid(format!(
                "-w {text:?}: {what}; write it like -w \"(TYPE = exec) AND (NAME co web)\""
            ))
        };
        let filter = parse_or(&mut tokens).map_err(|what| wrong(&what))?;
        match tokens.last() {
            None => Ok(filter),
            Some(token) => Err(wrong(&format!("unexpected {token}"))),
        }
    }

    /// Whether a resource, or one of its instances, matches.
    pub fn takes(&self, resource: &ResourceView) -> bool {
        match self {
            Self::And(one, other) => one.takes(resource) && other.takes(resource),
            Self::Or(one, other) => one.takes(resource) || other.takes(resource),
            Self::Is { attribute, by, value } => {
                let full = resources::full(std::slice::from_ref(resource));
                let of = full.lines().filter_map(|line| line.split_once('='));
                let mut found =
                    of.filter(|(name, _)| name.eq_ignore_ascii_case(attribute)).map(|(_, found)| found);
                match by {
                    Comparison::Different | Comparison::Lacks => found.all(|found| by.holds(found, value)),
                    _ => found.any(|found| by.holds(found, value)),
                }
            }
        }
    }
}

impl Comparison {
    fn parse(token: &str) -> Option<Self> {
        Some(match token {
            "=" | "==" => Self::Equal,
            "!=" | "<>" => Self::Different,
            ">" => Self::More,
            "<" => Self::Less,
            "co" => Self::Contains,
            "nc" => Self::Lacks,
            "st" => Self::Starts,
            "en" => Self::Ends,
            _ => return None,
        })
    }

    fn holds(self, found: &str, value: &str) -> bool {
        // A state names its server: `ONLINE on kiki`.
        let equal = found == value || found.split(" on ").next() == Some(value);
        let numbers = found.parse::<i64>().ok().zip(value.parse::<i64>().ok());
        match self {
            Self::Equal => equal,
            Self::Different => !equal,
            Self::More => numbers.map_or(found > value, |(found, value)| found > value),
            Self::Less => numbers.map_or(found < value, |(found, value)| found < value),
            Self::Contains => found.contains(value),
            Self::Lacks => !found.contains(value),
            Self::Starts => found.starts_with(value),
            Self::Ends => found.ends_with(value),
        }
    }
}

fn parse_or(tokens: &mut Vec<&str>) -> Result<Filter, String> {
    let mut filter = parse_and(tokens)?;
    while tokens.last() == Some(&"OR") {
        tokens.pop();
        filter = Filter::Or(Box::new(filter), Box::new(parse_and(tokens)?));
    }
    Ok(filter)
}

fn parse_and(tokens: &mut Vec<&str>) -> Result<Filter, String> {
    let mut filter = parse_primary(tokens)?;
    while tokens.last() == Some(&"AND") {
        tokens.pop();
        filter = Filter::And(Box::new(filter), Box::new(parse_primary(tokens)?));
    }
    Ok(filter)
}

fn parse_primary(tokens: &mut Vec<&str>) -> Result<Filter, String> {
    let mut next = || tokens.pop().ok_or_else(|| "it ends too early".to_owned());
    let attribute = next()?;
    if attribute == "(" {
        let filter = parse_or(tokens)?;
        return match tokens.pop() {
            Some(")") => Ok(filter),
            _ => Err("a bracket is not closed".to_owned()),
        };
    }
    let (by, value) = (next()?, next()?);
    let by = Comparison::parse(by)
        .ok_or_else(|| format!("operator {by} is not one of =, !=, >, <, co, nc, st, en"))?;
    Ok(Filter::Is { attribute: attribute.to_owned(), by, value: value.trim_matches(['\'', '"']).to_owned() })
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use tasuki_app::resources::view::{InstanceState, InstanceView};
    use tasuki_core::{ids::Revision, registry::state::Target, time::WallTime};

    use super::*;

    fn resource(name: &str, type_name: &str, on: &[&str]) -> ResourceView {
        let instance = |(at, server): (usize, &&str)| InstanceView {
            unit: name.into(),
            number: u32::try_from(at).unwrap() + 1,
            server: Some((*server).into()),
            target: Target::Online,
            state: InstanceState::Online,
            details: String::new(),
            last_server: None,
            creation_seed: Revision(3),
            current_rcount: 12,
            failure_count: 0,
            failure_history: Vec::new(),
            incarnation: 1,
            last_restart: WallTime(0),
        };
        ResourceView {
            name: name.into(),
            type_name: type_name.to_owned(),
            local: false,
            enabled: true,
            group: None,
            instances: on.iter().enumerate().map(instance).collect(),
        }
    }

    #[test]
    fn resources_are_chosen_by_what_they_are() {
        let (web, db) = (resource("web", "exec", &["kiki", "lala"]), resource("db", "ocf", &["lala"]));
        for (filter, takes) in [
            ("NAME = web", (true, false)),
            ("TYPE == exec", (true, false)),
            ("name != web", (false, true)),
            ("STATE = ONLINE", (true, true)),
            ("STATE = OFFLINE", (false, false)),
            ("STATE co kiki", (true, false)),
            ("STATE nc kiki", (false, true)),
            ("STATE en lala", (true, true)),
            ("CURRENT_RCOUNT > 9", (true, true)),
            ("CURRENT_RCOUNT < 9", (false, false)),
            ("(TYPE st ex) AND (NAME co b)", (true, false)),
            ("(TYPE = exec AND NAME = db) OR NAME = 'db'", (false, true)),
        ] {
            let read = Filter::read(filter).unwrap();
            assert_eq!((read.takes(&web), read.takes(&db)), takes, "{filter}");
        }
    }

    #[test]
    fn an_invalid_filter_is_reported() {
        for (filter, expected) in [
            ("", "it ends too early"),
            ("NAME =", "it ends too early"),
            ("NAME is web", "operator is is not one of"),
            ("(NAME = web", "a bracket is not closed"),
            ("NAME = web db", "unexpected db"),
        ] {
            let error = Filter::read(filter).unwrap_err().to_string();
            assert!(error.contains(expected) && error.contains("write it like"), "{filter}: {error}");
        }
    }
}
