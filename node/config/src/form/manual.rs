//! Reads the descriptions and defaults of keys from the tables of `docs/configuration.md`.

use std::{collections::BTreeMap, sync::LazyLock};

const CONFIG_REFERENCE: &str = include_str!("../../../../docs/configuration.md");

/// The manual's entry for a key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Row {
    pub(super) meaning: String,
    /// Empty if the key has no default.
    pub(super) default: String,
    pub(super) required: bool,
}

/// Each heading, and the keys below it.
static ROWS: LazyLock<BTreeMap<String, BTreeMap<String, Row>>> = LazyLock::new(|| {
    let parts = CONFIG_REFERENCE.split("\n## ").skip(1);
    parts
        .map(|part| {
            let (title, text) = part.split_once('\n').unwrap_or((part, ""));
            (title.replace('`', ""), rows(text))
        })
        .collect()
});

/// Looks a key up under a heading, which is given without backquotes.
pub(super) fn row(title: &str, key: &str) -> Row {
    ROWS.get(title).and_then(|rows| rows.get(key)).cloned().unwrap_or_default()
}

/// Every key below a heading.
#[cfg(test)]
pub(super) fn keys(title: &str) -> Vec<String> {
    ROWS.get(title).map(|rows| rows.keys().cloned().collect()).unwrap_or_default()
}

fn rows(text: &str) -> BTreeMap<String, Row> {
    let mut found = BTreeMap::new();
    let mut table = String::new();
    for line in text.lines() {
        let Some(line) = line.strip_prefix("| ") else { continue };
        let cells: Vec<&str> = line.split('|').map(str::trim).collect();
        let (Some(keys), Some(meaning)) = (cells.first(), cells.get(1)) else { continue };
        // A header "key of `TABLE`" starts the rows of a nested table.
        if let Some(of) = keys.strip_prefix("key") {
            table = of.trim_start_matches(" of ").trim_matches('`').to_owned();
            continue;
        }
        let keys: Vec<&str> = keys.split('`').skip(1).step_by(2).collect();
        let default = cells.get(2).copied().unwrap_or_default();
        let defaults: Vec<&str> = default.split(", ").collect();
        for (at, key) in keys.iter().enumerate() {
            // A row with several keys may list one default for each.
            let own = if defaults.len() == keys.len() { defaults[at] } else { default };
            let needed = own == "required";
            let nothing = ["none", "empty"].contains(&own) || own.starts_with("required");
            let default = if nothing { "" } else { own };
            let row = Row { meaning: (*meaning).to_owned(), default: default.to_owned(), required: needed };
            let name = if table.is_empty() { (*key).to_owned() } else { format!("{table}.{key}") };
            found.entry(name).or_insert(row);
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_manual_is_found_by_heading_and_key() {
        let port = row("[[witness]]", "port");
        assert!(port.meaning.contains("TCP port"), "{port:?}");
        assert_eq!((port.default.as_str(), port.required), ("29004", false));
        assert!(row("[[group]]", "name").required && !row("[[group]]", "comment").required);
        let timeouts =
            ["start_timeout", "stop_timeout"].map(|key| row("type = \"mirror_disk\"", key).default);
        assert_eq!(timeouts, ["`5m`", "`1m`"]);
        assert_eq!(row("[cluster]", "nothing"), Row::default());
    }
}
