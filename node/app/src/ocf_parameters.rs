//! The installed OCF agents, and the validation of their parameters. The agents and the web form share both.

use std::{fs, path::Path};

use tasuki_core::{config::spelling::nearest, types::OcfAgent};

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
            Some(format!("parameter `{name}` is `{value}`; it has to be {kind}"))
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
