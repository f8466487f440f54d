//! Generates `docs/configuration.md` from the head comments of `src/section/*.rs` and from the key tables of
//! sections, resource types and probes.
//!
//! `UPDATE=1 cargo test -p tasuki-config --test files reference` regenerates it.
#![allow(clippy::unwrap_used)]

use std::{
    collections::BTreeMap,
    env,
    fmt::Write as _,
    fs,
    path::{Path, PathBuf},
};

use tasuki_config::{
    Code,
    form::{Field, reference_fields},
    parse,
};
use tasuki_core::{
    config::Value,
    types::{ALL_TYPES, AttributeKind, BuiltIn, Preset, ResourceType, find},
};
use tasuki_probes::{PROBE_TYPES, ProbeType};

const MIXED_VERSIONS: &str = "operate/mixed-versions.md";
const LEVELS_HEAD: &str = "| level | section | keys |\n|---|---|---|\n";

const BEGINNING: &str = r#"# Configuration reference

This page lists every key of the configuration file, and is generated from the source code.
[resources.md](services/resources.md) and [mirror.md](disks/mirror.md) explain how the parts work together.

The file is TOML. Durations and sizes need a unit: `"500ms"`, `"1s"`, `"2m"`; `"4 GiB"`, `"500 MB"`.
`tasuki config check FILE` reports every error with its location and a remedy. `tasuki config build` fills in the file
step by step in a browser, without a cluster; the web manager of a running cluster has the same pages
([web.md](operate/web.md#build-the-configuration)).

## Example

A web server with a floating IP address and a health check, on three servers:

```toml
[cluster]
name = "shop"

[[network]]
name = "public"
subnet = "10.1.0.0/24"
use = "public"

[[network]]
name = "interconnect"
subnet = "192.168.0.0/24"
use = "interconnect"

[[server]]
name = "kiki"
addresses = { public = "10.1.0.85", interconnect = "192.168.0.1" }

[[server]]
name = "lala"
addresses = { public = "10.1.0.86", interconnect = "192.168.0.2" }

[[server]]
name = "momo"
addresses = { public = "10.1.0.87", interconnect = "192.168.0.3" }

[[heartbeat]]
kind = "lan"
network = "interconnect"

[[heartbeat]]
kind = "lan"
network = "public"

[[group]]
name = "web"
servers = ["kiki", "lala", "momo"]

[[group.resource]]
name = "web-ip"
type = "floating_ip"
address = "10.1.0.88"

[[group.resource]]
name = "nginx"
type = "exec"
start = "/usr/sbin/nginx -g 'daemon off;'"
wait = false

[[monitor]]
name = "web-check"
type = "http"
url = "http://10.1.0.88/"
target = "nginx"
timing = "while_active"
interval = "10s"
start_delay = "5s"
recovery = { target = "web", restarts = 1 }
```
"#;

/// The sections in the order of the page, which is their order in a file.
const SECTIONS: &[&str] = &[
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
    "notify/receiver",
    "notify/mail",
    "notify/http",
    "notify/programs",
    "notify/filter",
    "metrics",
    "traces",
    "web",
];

/// Module names that occur in head comments, and their replacements on the page.
const LINKS: [(&str, &str); 3] = [
    ("`policies`", "[Failure handling](#failure-handling)"),
    ("`dependencies`", "[dependencies](#start_dependencies-and-stop_dependencies)"),
    ("the keys of `resource`", "the keys of a `[[group.resource]]`"),
];

/// A heading of the page, with its text.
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
    let text = lines.join("\n") + "\n\n";
    let fields = reference_fields(name);
    if fields.is_empty() {
        return part(&text);
    }
    let row = |Field { key, about, default, needed, .. }: &Field| {
        let absent = if *needed { "required" } else { "none" };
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
        text.push_str("It has the keys of a [floating_ip](#type--floating_ip), and these:\n\n");
    } else if of.tells_programs() {
        text.push_str("It has the keys of [a program](#a-program-or-a-pair-of-scripts), and these:\n\n");
    }
    text.push_str("| key | meaning | default |\n|---|---|---|\n");
    for row in of.attributes {
        writeln!(text, "| `{}` | {} | {} |", row.name, meaning(row), default(row)).unwrap();
    }
    let own: Vec<String> =
        of.attributes.iter().filter(|row| row.per_server).map(|row| format!("`{}`", row.name)).collect();
    if !own.is_empty() {
        let own = own.join(", ");
        writeln!(text, "| `per_server` | Per-server overrides of {own}: `{{ SERVER = {{ … }} }}` | none |")
            .unwrap();
    }
    part(text.trim_end())
}

/// Documents a table-defined kind of monitor.
fn probe_part(probe_type: &ProbeType) -> Part {
    let mut text = format!("`[[monitor]]` with `type = \"{}\"`: {}.\n\n", probe_type.name, probe_type.doc);
    text.push_str("| key | meaning | default |\n|---|---|---|\n");
    for row in probe_type.keys {
        writeln!(text, "| `{}` | {} | {} |", row.name, meaning(row), default(row)).unwrap();
    }
    part(text.trim_end())
}

fn meaning(row: &BuiltIn) -> String {
    let doc = row.doc.trim_end_matches('.');
    let values = match row.kind {
        AttributeKind::Word(keywords) => {
            keywords.iter().map(|keyword| format!("`{keyword}`")).collect::<Vec<_>>().join(", ")
        }
        AttributeKind::Value(_) if row.range.is_none() => return doc.to_owned(),
        AttributeKind::Value(_) if matches!(row.default, Preset::Seconds(_)) => return doc.to_owned(),
        AttributeKind::Names(_) => "a list".to_owned(),
        kind => kind.expected(),
    };
    format!("{doc} ({values})")
}

fn default(row: &BuiltIn) -> String {
    match row.default.value() {
        None if row.required => "required".to_owned(),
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
    parts.splice(at..at, ALL_TYPES.iter().copied().filter(|of| of.gives_way()).map(table));
    let at = parts.iter().position(|part| part.title == "`[[monitor]]`").unwrap() + 1;
    parts.splice(at..at, PROBE_TYPES.iter().filter(|probe| !probe.keys.is_empty()).map(probe_part));
    parts
}

#[test]
fn the_page_matches_the_tables() {
    let (mut page, mut levels) = (BEGINNING.to_owned(), BTreeMap::<(u32, String), Vec<String>>::new());
    for Part { title, text } in parts() {
        write!(page, "\n## {title}\n\n").unwrap();
        for line in text.lines() {
            let Some((row, rest)) = line.split_once(". Needs feature level ") else {
                writeln!(page, "{line}").unwrap();
                continue;
            };
            let (level, rest) = rest.split_once(' ').unwrap();
            let key = row.split(" | ").next().unwrap().trim_start_matches("| ");
            levels.entry((level.parse().unwrap(), title.clone())).or_default().push(key.to_owned());
            writeln!(page, "{row} {rest}").unwrap();
        }
    }
    assert_page_is("configuration.md", &page);

    // The levels matter only during an upgrade, so they end the page about that.
    let mixed = fs::read_to_string(docs().join(MIXED_VERSIONS)).unwrap();
    let mut mixed = format!("{}{LEVELS_HEAD}", mixed.split_once(LEVELS_HEAD).unwrap().0);
    for ((level, section), keys) in levels {
        writeln!(mixed, "| {level} | {section} | {} |", keys.join(", ")).unwrap();
    }
    assert_page_is(MIXED_VERSIONS, &mixed);
}

fn docs() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs")
}

fn assert_page_is(name: &str, text: &str) {
    if env::var_os("UPDATE").is_some() {
        fs::write(docs().join(name), text).unwrap();
    }
    assert!(
        fs::read_to_string(docs().join(name)).unwrap_or_default() == text,
        "UPDATE=1 regenerates docs/{name}"
    );
}

#[test]
fn the_example_is_valid_and_has_no_warnings() {
    let example = BEGINNING.split("```").nth(1).unwrap().trim_start_matches("toml");
    let loaded = parse(example, "example.toml").unwrap_or_else(|errors| panic!("{errors}"));
    assert_eq!(loaded.warnings, []);
}

/// One of each section, with an unknown key, so that the error lists the valid keys.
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
            titles.extend([format!("`type = \"{kind}\"`"), "Failure handling".to_owned()]);
            titles.push("`[[group.resource]]`".to_owned());
            if find(kind).is_some_and(ResourceType::is_address) {
                titles.push("`type = \"floating_ip\"`".to_owned());
            }
        }
        if header.contains("[notify.") {
            titles.extend(["notify/http", "notify/filter"].map(|name| section(name).title));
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
                [format!("`{key}`"), format!("`{key}.")].iter().any(|needle| rows.contains(needle.as_str()));
            assert!(row, "`{key}` of {what} stands in no table");
        }
    }
}

fn kind_is_exec(name: &str) -> bool {
    name == "exec" || name == "alone" || find(name).is_some_and(ResourceType::tells_programs)
}
