//! Placement rules: conditions on server attributes, and their syntax.
//!
//! ```text
//! rules     = condition { "," condition }
//! condition = "defined" NAME | "not_defined" NAME | NAME ( "==" | "!=" ) WORD | NAME ( "<" | "<=" | ">" | ">=" ) NUMBER
//! ```

use std::{fmt, ops::Range};

use serde::{Deserialize, Serialize};

use super::{ClusterConfig, ServerConfig};
use crate::ids::MonitorName;

/// The most conditions in one key.
pub const MAX_CONDITIONS: usize = 16;
/// The maximum length of an attribute's name and of its value, in bytes.
pub const MAX_BYTES: usize = 500;
/// The characters of a name, for messages.
pub const NAME_SYNTAX: &str = "letters, digits and `-_.:#`";
/// The characters of a value, for messages.
pub const VALUE_SYNTAX: &str = "one word, without quotes, commas or any of `=!<>`";

const OPERATOR_CHARACTERS: [char; 4] = ['=', '!', '<', '>'];
/// Each comparison with its symbol, and the name that Pacemaker has for it.
const COMPARISONS: [(Operator, &str, &str); 6] = [
    (Operator::Equal, "==", "eq"),
    (Operator::NotEqual, "!=", "ne"),
    (Operator::Less, "<", "lt"),
    (Operator::AtMost, "<=", "lte"),
    (Operator::Greater, ">", "gt"),
    (Operator::AtLeast, ">=", "gte"),
];

/// The rules of a group or a standalone resource. Needs feature level 14.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlacementRules {
    /// A server must meet all of these.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub require: Vec<Condition>,
    /// In order of importance.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub prefer: Vec<Condition>,
    /// The monitors that a group follows, in order of importance. Needs feature level 16.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub healthy: Vec<MonitorName>,
}

impl PlacementRules {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.require.is_empty() && self.prefer.is_empty() && self.healthy.is_empty()
    }
}

/// A test of one attribute of a server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Condition {
    pub attribute: String,
    pub operator: Operator,
    /// Empty for `defined` and `not_defined`.
    pub operand: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Operator {
    Defined,
    NotDefined,
    Equal,
    NotEqual,
    Less,
    AtMost,
    Greater,
    AtLeast,
}

impl Condition {
    /// As in Pacemaker, an attribute that is not set meets only `not_defined` and `!=`. A value that is not a
    /// number meets no numeric comparison.
    #[must_use]
    pub fn holds(&self, value: Option<&str>) -> bool {
        let compare = |test: fn(&f64, &f64) -> bool| {
            value.and_then(number).zip(number(&self.operand)).is_some_and(|(left, right)| test(&left, &right))
        };
        match self.operator {
            Operator::Defined => value.is_some(),
            Operator::NotDefined => value.is_none(),
            Operator::Equal => value == Some(self.operand.as_str()),
            Operator::NotEqual => value != Some(self.operand.as_str()),
            Operator::Less => compare(f64::lt),
            Operator::AtMost => compare(f64::le),
            Operator::Greater => compare(f64::gt),
            Operator::AtLeast => compare(f64::ge),
        }
    }
}

impl fmt::Display for Condition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { attribute, operator, operand } = self;
        match COMPARISONS.iter().find(|(known, ..)| known == operator) {
            Some((_, symbol, _)) => write!(f, "{attribute} {symbol} {operand}"),
            None if *operator == Operator::Defined => write!(f, "defined {attribute}"),
            None => write!(f, "not_defined {attribute}"),
        }
    }
}

impl ClusterConfig {
    /// Whether a server meets the required conditions on configured attributes, which no agent can change.
    pub(super) fn may_meet(&self, rules: &PlacementRules, server: &ServerConfig) -> bool {
        rules.require.iter().all(|condition| {
            let name = &condition.attribute;
            condition.holds(server.attributes.get(name).map(String::as_str))
                || !self.servers.values().any(|other| other.attributes.contains_key(name))
        })
    }
}

/// Also accepts Pacemaker's `INFINITY`.
fn number(text: &str) -> Option<f64> {
    text.trim().parse().ok().filter(|number: &f64| !number.is_nan())
}

/// Whether an attribute may have this name.
#[must_use]
pub fn is_name(text: &str) -> bool {
    let plain = |c: char| c.is_ascii_alphanumeric() || "-_.:#".contains(c);
    (1..=MAX_BYTES).contains(&text.len()) && text.chars().all(plain)
}

/// Whether a condition can name this value.
#[must_use]
pub fn is_value(text: &str) -> bool {
    let is_syntax = |c: char| {
        c.is_whitespace() || c.is_control() || ",\"'".contains(c) || OPERATOR_CHARACTERS.contains(&c)
    };
    (1..=MAX_BYTES).contains(&text.len()) && !text.contains(is_syntax)
}

/// The first mistake in a list of conditions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SyntaxError {
    /// The bytes of the condition that has it.
    pub range: Range<usize>,
    pub message: String,
    pub remedy: String,
}

/// Parses a list of conditions; a blank text has none.
///
/// # Errors
/// The first condition that is invalid.
pub fn parse(text: &str) -> Result<Vec<Condition>, SyntaxError> {
    let (mut conditions, mut offset) = (Vec::new(), 0);
    for part in text.split(',').filter(|_| !text.trim().is_empty()) {
        let start = offset + part.len() - part.trim_start().len();
        let range = if part.trim().is_empty() { 0..text.len() } else { start..start + part.trim().len() };
        let parsed = match conditions.len() {
            MAX_CONDITIONS => {
                mistake(format!("there are more than {MAX_CONDITIONS} conditions"), "use fewer")
            }
            _ => condition(part.trim()),
        };
        conditions.push(parsed.map_err(|(message, remedy)| SyntaxError { range, message, remedy })?);
        offset += part.len() + 1;
    }
    Ok(conditions)
}

/// The text that [`parse`] reads.
#[must_use]
pub fn format(conditions: &[Condition]) -> String {
    conditions.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}

fn mistake<T>(message: impl Into<String>, remedy: impl Into<String>) -> Result<T, (String, String)> {
    Err((message.into(), remedy.into()))
}

/// An error is a message and a remedy.
fn condition(text: &str) -> Result<Condition, (String, String)> {
    let words: Vec<&str> = text.split_whitespace().collect();
    let inner = words.get(1..words.len().saturating_sub(1)).unwrap_or_default();
    if let Some(word) = inner.iter().find(|word| ["and", "&&", "or", "||"].contains(*word)) {
        return mistake(
            format!("conditions cannot be joined with `{word}`"),
            "separate them with commas; a server must meet all that are required",
        );
    }
    let (attribute, operator, operand) = match (text.find(OPERATOR_CHARACTERS), &words[..]) {
        (Some(at), _) => comparison(text, at)?,
        (None, []) => return mistake("a condition is empty", "remove the extra comma"),
        (None, ["defined", name]) => (*name, Operator::Defined, ""),
        (None, ["not_defined", name] | ["not", "defined", name]) => (*name, Operator::NotDefined, ""),
        (None, [name, word, value])
            if let Some((_, symbol, _)) = COMPARISONS.iter().find(|(.., theirs)| theirs == word) =>
        {
            return mistake(
                format!("`{word}` is not an operator"),
                format!("write `{name} {symbol} {value}`"),
            );
        }
        (None, _) => {
            return mistake(
                "a condition has no operator",
                "write `NAME == VALUE`, `NAME > 0` or `defined NAME`",
            );
        }
    };
    if !is_name(attribute) {
        return mistake(format!("{attribute:?} is not an attribute name"), format!("use {NAME_SYNTAX}"));
    }
    if attribute == "#uname" {
        return mistake(
            "there is no attribute `#uname`",
            "name the servers in `servers` or `hosting_members`",
        );
    }
    Ok(Condition { attribute: attribute.to_owned(), operator, operand: operand.to_owned() })
}

/// Splits a comparison whose operator starts at byte `at`.
fn comparison(text: &str, at: usize) -> Result<(&str, Operator, &str), (String, String)> {
    let (name, rest) = text.split_at(at);
    let (symbol, operand) = rest.split_at(rest.len() - rest.trim_start_matches(OPERATOR_CHARACTERS).len());
    let (name, operand) = (name.trim(), operand.trim());
    let Some((operator, ..)) = COMPARISONS.into_iter().find(|(_, known, _)| *known == symbol) else {
        let remedy = if symbol == "=" { "write `==`" } else { "use `==`, `!=`, `<`, `<=`, `>` or `>=`" };
        return mistake(format!("`{symbol}` is not an operator"), remedy);
    };
    if operand.is_empty() {
        return mistake(format!("`{symbol}` has no value after it"), "add the value to compare with");
    }
    if !is_value(operand) {
        return mistake(format!("`{operand}` is not a value"), format!("write {VALUE_SYNTAX}"));
    }
    if !matches!(operator, Operator::Equal | Operator::NotEqual) && number(operand).is_none() {
        return mistake(
            format!("`{symbol}` compares numbers, and `{operand}` is not one"),
            "write a number, or compare words with `==` or `!=`",
        );
    }
    Ok((name, operator, operand))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn each_operator_accepts_its_values() {
        let values = [None, Some("2"), Some("10"), Some("10.5"), Some("red"), Some("-INFINITY")];
        for (text, expected) in [
            ("defined x", "-+++++"),
            ("not_defined x", "+-----"),
            ("x == 10", "--+---"),
            ("x != red", "++++-+"),
            ("x < 10", "-+---+"),
            ("x <= 10", "-++--+"),
            ("x > 10", "---+--"),
            ("x >= 10", "--++--"),
        ] {
            let conditions = parse(text).unwrap();
            let found: String =
                values.iter().map(|v| if conditions[0].holds(*v) { '+' } else { '-' }).collect();
            assert_eq!(found, expected, "{text}");
            assert_eq!(format(&conditions), text);
        }
    }

    #[test]
    fn spaces_are_optional() {
        let conditions = parse(" #health-cpu!=red ,pingd>=-1.5,not defined a.b ").unwrap();
        assert_eq!(format(&conditions), "#health-cpu != red, pingd >= -1.5, not_defined a.b");
        assert_eq!(parse(" "), Ok(Vec::new()));
    }

    #[test]
    fn an_error_names_its_condition() {
        for (wrong, message) in [
            ("site = east", "`=` is not an operator"),
            ("pingd => 1", "`=>` is not an operator"),
            ("pingd gt 0", "`gt` is not an operator"),
            ("pingd >", "`>` has no value after it"),
            ("pingd > many", "`>` compares numbers, and `many` is not one"),
            ("pingd > NaN", "`>` compares numbers, and `NaN` is not one"),
            ("site == 'east'", "`'east'` is not a value"),
            ("== 1", "\"\" is not an attribute name"),
            ("größe == 1", "\"größe\" is not an attribute name"),
            ("pingd", "a condition has no operator"),
            ("not_defined pingd or pingd <= 0", "conditions cannot be joined with `or`"),
            ("#uname == kiki", "there is no attribute `#uname`"),
        ] {
            let text = format!("defined a,  {wrong} , b == 1");
            let error = parse(&text).unwrap_err();
            assert_eq!((&text[error.range], error.message.as_str()), (wrong, message));
        }
        assert_eq!(parse("a == 1,").unwrap_err().message, "a condition is empty");
        assert!(parse(&["defined a"; MAX_CONDITIONS].join(",")).is_ok());
        assert!(parse(&["defined a"; MAX_CONDITIONS + 1].join(",")).is_err());
    }
}
