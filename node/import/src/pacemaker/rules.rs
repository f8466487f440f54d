//! Evaluates rules on what a CIB knows of its nodes, and translates those on attributes that agents set.

use std::cmp::Ordering;

use tasuki_core::config::rules::{is_name, is_value};

use super::{
    cib::{Element, Server},
    resources::{Form, Primitive},
};

/// Each operation with its symbol and that of its negation.
const OPERATIONS: [(&str, &str, &str); 8] = [
    ("eq", "==", "!="),
    ("ne", "!=", "=="),
    ("lt", "<", ">="),
    ("lte", "<=", ">"),
    ("gt", ">", "<="),
    ("gte", ">=", "<"),
    ("defined", "defined", "not_defined"),
    ("not_defined", "not_defined", "defined"),
];

fn is_alternative(rule: Element<'_>) -> bool {
    rule.attribute("boolean-op").or(rule.attribute("boolean_op")) == Some("or")
}

pub(super) fn value_on<'a>(server: &Server<'a>, attribute: &str) -> Option<&'a str> {
    match attribute {
        "#uname" => Some(server.uname),
        "#id" => Some(server.id),
        "#kind" => Some("cluster"),
        name => server.attributes.get(name).map(|pair| pair.value),
    }
}

/// `None` if the rule depends on the time, or on an attribute that no node has.
pub(super) fn holds(rule: Element<'_>, server: &Server<'_>, all: &[Server<'_>]) -> Option<bool> {
    let mut results = Vec::new();
    for test in rule.children().filter(|test| test.is_element()) {
        results.push(match test.tag_name().name() {
            "rule" if !test.has_attribute("id-ref") => holds(test, server, all)?,
            "expression" => compare(test, server, all)?,
            _ => return None,
        });
    }
    Some(if is_alternative(rule) { results.contains(&true) } else { !results.contains(&false) })
}

fn compare(test: Element<'_>, server: &Server<'_>, all: &[Server<'_>]) -> Option<bool> {
    let (attribute, operation) = (test.attribute("attribute")?, test.attribute("operation")?);
    let is_literal = test.attribute("value-source").is_none_or(|source| source == "literal");
    all.iter().find_map(|server| value_on(server, attribute)).filter(|_| is_literal)?;
    let Some(value) = value_on(server, attribute) else {
        return Some(matches!(operation, "not_defined" | "ne"));
    };
    if let "defined" | "not_defined" = operation {
        return Some(operation == "defined");
    }
    let wanted = test.attribute("value")?;
    let ordering = match test.attribute("type") {
        Some("version") => return None,
        Some("string") => None,
        None if matches!(operation, "eq" | "ne") => None,
        kind => {
            let number = |text: &str| {
                text.parse::<f64>()
                    .ok()
                    .map(|number| if kind == Some("integer") { number.trunc() } else { number })
            };
            number(value).zip(number(wanted)).and_then(|(one, other)| one.partial_cmp(&other))
        }
    };
    let ordering = ordering.unwrap_or_else(|| value.to_lowercase().cmp(&wanted.to_lowercase()));
    let test: fn(Ordering) -> bool = match operation {
        "eq" => Ordering::is_eq,
        "ne" => Ordering::is_ne,
        "lt" => Ordering::is_lt,
        "lte" => Ordering::is_le,
        "gt" => Ordering::is_gt,
        "gte" => Ordering::is_ge,
        _ => return None,
    };
    Some(test(ordering))
}

/// The attributes that a rule tests.
pub(super) fn attributes<'a>(rule: Element<'a>) -> Vec<&'a str> {
    rule.descendants()
        .filter_map(|test| test.attribute("attribute").or(test.attribute("score-attribute")))
        .collect()
}

/// The attribute that a well-known agent sets.
pub(super) fn set_by(primitive: &Primitive<'_>) -> Option<String> {
    if primitive.class != "ocf" || primitive.form == Form::LeftOut {
        return None;
    }
    let default = match primitive.agent {
        "ping" | "pingd" => "pingd".to_owned(),
        "ethmonitor" => format!("ethmonitor-{}", primitive.parameter("interface").unwrap_or_default()),
        "attribute" => format!("opa-{}", primitive.id),
        "HealthCPU" => return Some("#health-cpu".to_owned()),
        "HealthIOWait" => return Some("#health-iowait".to_owned()),
        "HealthSMART" => return Some("#health-smart".to_owned()),
        "pgsql" => return Some(format!("{}-status", primitive.id)),
        "mysql" | "mariadb" => {
            return Some(primitive.parameter("reader_attribute").unwrap_or("readable").to_owned());
        }
        _ => return None,
    };
    Some(primitive.parameter("name").map_or(default, str::to_owned))
}

/// Conditions that all hold where the rule does, or with `negated` where it does not. `None` if there are none.
pub(super) fn conditions(rule: Element<'_>, negated: bool) -> Option<Vec<String>> {
    let mut tests = Vec::new();
    for test in rule.children().filter(|test| test.is_element()) {
        let attribute =
            test.attribute("attribute").filter(|name| is_name(name) && test.has_tag_name("expression"))?;
        let is_plain = !test.has_attribute("value-source") && test.attribute("type") != Some("version");
        let is_server = matches!(attribute, "#uname" | "#id" | "#kind");
        let operation =
            OPERATIONS.into_iter().find(|(name, ..)| test.attribute("operation") == Some(*name))?;
        tests.push((is_plain && !is_server).then_some((attribute, operation, test.attribute("value")))?);
    }
    // Beside a comparison of the same attribute, `defined` and `not_defined` only guard it.
    let is_comparison = |name: &str| !name.ends_with("defined");
    if let [(one, (first, ..), _), (other, (second, ..), _)] = tests[..]
        && one == other
        && is_comparison(first) != is_comparison(second)
    {
        tests.retain(|(_, (name, ..), _)| is_comparison(name));
    }
    if tests.is_empty() || tests.len() > 1 && is_alternative(rule) != negated {
        return None;
    }
    let mut conditions = Vec::new();
    for (attribute, (name, plain, negation), value) in tests {
        let symbol = if negated { negation } else { plain };
        conditions.push(match name {
            "defined" | "not_defined" => format!("{symbol} {attribute}"),
            "eq" | "ne" => format!("{attribute} {symbol} {}", value.filter(|value| is_value(value))?),
            _ => format!(
                "{attribute} {symbol} {}",
                value?.parse::<f64>().ok().filter(|number| number.is_finite())?
            ),
        });
    }
    Some(conditions)
}
