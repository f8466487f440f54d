//! The installed OCF agents, and the validation of their parameters. The agents and the web form share both.

use std::{collections::BTreeMap, fs, path::Path};

use tasuki_core::{
    config::{TypedConfig, spelling::nearest},
    types::{OcfAgent, PARAMETER, parameters},
};

use super::types::AttributeView;

/// The OCF shell library reads these for every agent, and no metadata lists them.
pub const TRACE_PARAMETERS: [&str; 3] = ["trace_ra", "trace_file", "trace_dir"];

/// The agents that are installed on this machine, as types.
pub fn installed() -> Vec<String> {
    let names = |dir: &Path| {
        let entries = fs::read_dir(dir).into_iter().flatten().flatten();
        let mut names: Vec<String> = entries.filter_map(|one| one.file_name().into_string().ok()).collect();
        names.sort();
        names
    };
    let root = Path::new("/usr/lib/ocf/resource.d");
    let all = names(root).into_iter().flat_map(|provider| {
        let agents = names(&root.join(&provider));
        agents.into_iter().map(move |agent| format!("ocf:{provider}:{agent}"))
    });
    all.filter(|name| OcfAgent::of(name).is_some()).collect()
}

/// The required parameters that a resource lacks, one message each.
#[must_use]
pub fn missing(declared: &[AttributeView], typed: &TypedConfig) -> Vec<String> {
    let absent = declared.iter().filter(|one| !typed.values.contains_key(&one.name));
    absent
        .filter_map(|one| {
            let is_needed = one.required && one.default.is_none();
            against(one.name.trim_start_matches(PARAMETER), &one.kind, is_needed, &one.comment, None)
        })
        .collect()
}

/// The parameters of a resource that its agent does not declare, or declares with another type.
#[must_use]
pub fn mismatches(declared: &[AttributeView], typed: &TypedConfig) -> Vec<String> {
    let kinds: BTreeMap<&str, &str> =
        declared.iter().map(|one| (one.name.trim_start_matches(PARAMETER), one.kind.as_str())).collect();
    let names: Vec<&str> = kinds.keys().copied().collect();
    parameters(typed)
        .filter_map(|(name, value)| match kinds.get(name) {
            Some(kind) => against(name, kind, false, "", Some(&value)),
            None => (!TRACE_PARAMETERS.contains(&name)).then(|| not_there(name, &names)),
        })
        .collect()
}

/// The message for an unknown parameter.
pub fn not_there(name: &str, all: &[&str]) -> String {
    let hint = match nearest(name, all.iter().copied()) {
        Some(near) => format!("did you mean `{near}`?"),
        None => format!("it has {}", all.join(", ")),
    };
    format!("there is no parameter `{name}`; {hint}")
}

/// The message for an invalid or missing value, if any.
pub fn against(name: &str, kind: &str, is_needed: bool, about: &str, value: Option<&str>) -> Option<String> {
    match value {
        None if is_needed => Some(format!("parameter `{name}` is missing: {about}")),
        Some(value) if !fits(kind, value) => {
            Some(format!("parameter `{name}` is `{value}`; the agent declares it as {kind}"))
        }
        _ => None,
    }
}

/// Whether a value is valid for a type. Unknown types accept anything.
pub fn fits(kind: &str, value: &str) -> bool {
    let booleans = ["yes", "no", "true", "false", "on", "off", "1", "0", "y", "n", "ja", "nein"];
    match kind {
        _ if value.is_empty() => true,
        "integer" => value.trim().parse::<i64>().is_ok(),
        "boolean" => booleans.contains(&value.to_lowercase().as_str()),
        _ => true,
    }
}

#[cfg(test)]
mod tests {
    use tasuki_core::config::Value;

    use super::*;

    #[test]
    fn missing_parameters_are_told_apart_from_mismatches() {
        let one = |name: &str, required, kind: &str| AttributeView {
            name: format!("{PARAMETER}{name}"),
            kind: kind.into(),
            default: None,
            required,
            min: None,
            max: None,
            from: "ocf:x:y".into(),
            comment: "what it is".into(),
        };
        let declared =
            [one("ip", true, "string"), one("size", false, "integer"), one("on", false, "boolean")];
        let of = |values: &[(&str, &str)]| {
            let values = values
                .iter()
                .map(|(name, value)| (format!("{PARAMETER}{name}"), Value::String((*value).into())));
            let typed =
                TypedConfig { name: "ocf:x:y".into(), values: values.collect(), per_server: BTreeMap::new() };
            (missing(&declared, &typed), mismatches(&declared, &typed))
        };
        assert_eq!(of(&[("ip", "a"), ("size", "3"), ("on", "true"), ("trace_ra", "1")]), (vec![], vec![]));
        let (absent, wrong) = of(&[("ipp", "a"), ("size", "much"), ("on", "safe"), ("colour", "red")]);
        assert_eq!(absent, ["parameter `ip` is missing: what it is"]);
        assert_eq!(
            wrong,
            [
                "there is no parameter `colour`; it has ip, on, size",
                "there is no parameter `ipp`; did you mean `ip`?",
                "parameter `on` is `safe`; the agent declares it as boolean",
                "parameter `size` is `much`; the agent declares it as integer",
            ]
        );
    }
}
