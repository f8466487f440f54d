//! `docs/configuration.md`, the reference of every key: the tables of the sections (the heads of
//! `src/section/*.rs`) and of the types that are tables (`tasuki_core::types`).
//!
//! `UPDATE=1 cargo test -p tasuki-config --test reference` writes it anew.
#![allow(clippy::unwrap_used)]

use std::{env, fmt::Write as _, fs, path::Path};

use tasuki_config::{
    Code,
    form::{Field, cluster_fields, exec_fields},
    parse,
};
use tasuki_core::{
    config::Value,
    types::{AttributeKind, BuiltIn, ResourceType, TYPES, find},
};
use tasuki_looks::{LOOKS, Look};

const BEGINNING: &str = "# The configuration, key by key

Written from the program's own tables. How the parts work together is in [resources.md](resources.md) and
[mirror.md](mirror.md); a wrong key or value is reported with its place and a remedy by `tasuki config check`.

The file is TOML. Times are written with their unit (`\"500ms\"`, `\"1s\"`, `\"2m\"`), and so are sizes
(`\"4 GiB\"`, `\"500 MB\"`).

`tasuki config build` opens a folder in a browser and fills in the file step by step, without a cluster; with one, the
web manager has the same pages ([web.md](web.md#build-the-configuration)).
";

/// The sections in the order of the page: what comes first in a file comes first here.
const SECTIONS: [&str; 21] = [
    "cluster",
    "network",
    "server",
    "heartbeat",
    "votes",
    "witness",
    "fence",
    "group",
    "resource",
    "definition",
    "dependencies",
    "policies",
    "exec",
    "floating_ip",
    "mirror_disk",
    "resource_type",
    "pool",
    "monitor",
    "user_space",
    "notify",
    "web",
];

/// The name of a module in the text of another one, and what the page calls it.
const LINKS: [(&str, &str); 3] = [
    ("`policies`", "[What follows a failure](#what-follows-a-failure)"),
    ("`dependencies`", "[start_dependencies](#start_dependencies-and-stop_dependencies)"),
    ("the keys of `resource`", "the keys of a `[[group.resource]]`"),
];

/// A part of the page: its heading, and what is below it.
struct Part {
    title: String,
    text: String,
}

/// `title: sentence` as a heading with its sentence.
fn part(head: &str) -> Part {
    let (title, rest) = head.split_once(": ").unwrap();
    let (first, others) = rest.split_at(1);
    let text = LINKS
        .iter()
        .fold(format!("{}{others}", first.to_uppercase()), |text, (name, link)| text.replace(name, link));
    Part { title: title.to_owned(), text: text.trim_end().to_owned() }
}

fn section(name: &str) -> Part {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/section").join(format!("{name}.rs"));
    let source = fs::read_to_string(file).unwrap();
    let lines = source.lines().map_while(|line| line.strip_prefix("//!"));
    let lines: Vec<&str> = lines.map(|line| line.strip_prefix(' ').unwrap_or(line)).collect();
    let text = lines.join("\n");
    let fields = match name {
        "cluster" => cluster_fields(),
        "exec" => exec_fields(),
        _ => return part(&text),
    };
    let row = |Field { key, about, default, needed, .. }: &Field| {
        let absent = if *needed { "needed" } else { "none" };
        let default = if default.is_empty() { absent } else { default };
        format!("| `{key}` | {} | {default} |\n", about.trim_end_matches('.'))
    };
    let rows: String = fields.iter().map(row).collect();
    part(&text.replacen("\n\n", &format!("\n\n| key | meaning | default |\n|---|---|---|\n{rows}\n"), 1))
}

fn table(of: &ResourceType) -> Part {
    let only = if of.facts.only_in_groups { " Only in a group." } else { "" };
    let mut text = format!("`type = \"{}\"`: {}.{only}\n\n", of.name, of.doc);
    if of.is_address() {
        text.push_str("Besides the keys of a [floating_ip](#type--floating_ip):\n\n");
    } else if of.tells_programs() {
        text.push_str("Besides the keys of [a program](#a-program-or-a-pair-of-scripts):\n\n");
    }
    text.push_str("| key | meaning | default |\n|---|---|---|\n");
    for row in of.attributes {
        writeln!(text, "| `{}` | {} | {} |", row.name, meaning(row), default(row)).unwrap();
    }
    let own: Vec<String> =
        of.attributes.iter().filter(|row| row.per_server).map(|row| format!("`{}`", row.name)).collect();
    if !own.is_empty() {
        let own = own.join(", ");
        writeln!(text, "| `per_server` | another {own} on single servers: `{{ SERVER = {{ … }} }}` | none |")
            .unwrap();
    }
    part(text.trim_end())
}

/// A kind of monitor that is a table.
fn look(look: &Look) -> Part {
    let mut text = format!("`[[monitor]]` with `type = \"{}\"`: {}.\n\n", look.name, look.doc);
    text.push_str("| key | meaning | default |\n|---|---|---|\n");
    for row in look.keys {
        writeln!(text, "| `{}` | {} | {} |", row.name, meaning(row), default(row)).unwrap();
    }
    part(text.trim_end())
}

fn meaning(row: &BuiltIn) -> String {
    let doc = row.doc.trim_end_matches('.');
    let values = match row.kind {
        AttributeKind::Word(words) => {
            words.iter().map(|word| format!("`{word}`")).collect::<Vec<_>>().join(", ")
        }
        AttributeKind::Value(_) if row.range.is_none() => return doc.to_owned(),
        AttributeKind::Names(_) => "a list".to_owned(),
        kind => kind.expected(),
    };
    format!("{doc}: {values}")
}

fn default(row: &BuiltIn) -> String {
    match row.default.value() {
        None if row.required => "needed".to_owned(),
        None => "none".to_owned(),
        Some(Value::Duration(millis)) if millis % 60_000 == 0 => format!("`{}m`", millis / 60_000),
        Some(Value::Duration(millis)) => format!("`{}s`", millis / 1000),
        Some(Value::Boolean(yes)) => format!("`{yes}`"),
        Some(Value::Integer(number)) => number.to_string(),
        Some(Value::String(text)) => format!("`{text}`"),
    }
}

fn parts() -> Vec<Part> {
    let mut parts: Vec<Part> = SECTIONS.iter().map(|name| section(name)).collect();
    let at = SECTIONS.iter().position(|name| *name == "resource_type").unwrap();
    parts.splice(at..at, TYPES.into_iter().filter(|of| of.gives_way()).map(table));
    let at = parts.iter().position(|part| part.title == "`[[monitor]]`").unwrap() + 1;
    parts.splice(at..at, LOOKS.iter().filter(|look| !look.keys.is_empty()).map(look));
    parts
}

#[test]
fn the_page_is_what_the_tables_say() {
    let mut page = BEGINNING.to_owned();
    for Part { title, text } in parts() {
        write!(page, "\n## {title}\n\n{text}\n").unwrap();
    }
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/configuration.md");
    if env::var_os("UPDATE").is_some() {
        fs::write(&file, &page).unwrap();
    }
    assert!(
        fs::read_to_string(&file).unwrap_or_default() == page,
        "UPDATE=1 writes docs/configuration.md anew"
    );
}

/// One of each, with a key that nothing is called like: the answer lists the keys that there are.
const EVERYTHING: &str = include_str!("everything.toml");

#[test]
fn every_key_that_is_read_has_its_row() {
    let parts = parts();
    let errors = parse(EVERYTHING, "all.toml").unwrap_err();
    let unknown: Vec<_> = errors.problems().iter().filter(|one| one.code == Code::UnknownKey).collect();
    assert_eq!(unknown.len(), EVERYTHING.matches("zzzzzzzz").count(), "{errors}");
    for problem in unknown {
        let what = problem.message.split_once(" in ").unwrap().1;
        let (header, name) = what.split_once(' ').unwrap_or((what, ""));
        let mut titles = vec![format!("`{header}`")];
        if header.contains("resource") {
            let kind = if name == "alone" { "exec" } else { name };
            titles.extend([format!("`type = \"{kind}\"`"), "What follows a failure".to_owned()]);
            titles.push("`[[group.resource]]`".to_owned());
            if find(kind).is_some_and(ResourceType::is_address) {
                titles.push("`type = \"floating_ip\"`".to_owned());
            }
        }
        if header.starts_with("[notify.") {
            titles.push("`[notify]`".to_owned());
        }
        if header == "[[monitor]]" {
            titles.push(format!("`[[monitor]]` with `type = \"{name}\"`"));
        }
        let here = |part: &&Part| {
            titles.contains(&part.title) || (part.title.starts_with("A program") && kind_is_exec(name))
        };
        let rows: String = parts.iter().filter(here).map(|part| part.text.as_str()).collect();
        let keys = problem.expected.as_deref().unwrap().split('`').skip(1).step_by(2);
        for key in keys {
            // `on_start_failure.retries` stands for its table.
            let row =
                [format!("`{key}`"), format!("`{key}.")].iter().any(|word| rows.contains(word.as_str()));
            assert!(row, "`{key}` of {what} stands in no table");
        }
    }
}

fn kind_is_exec(name: &str) -> bool {
    name == "exec" || name == "alone" || find(name).is_some_and(ResourceType::tells_programs)
}
