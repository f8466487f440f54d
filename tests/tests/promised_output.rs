//! The shapes of `--json` and the metrics only grow. Each script in `tests/promises/sessions` runs real commands on a
//! machine of its own, and their output is compared with the lists beside it. `UPDATE=1` adds new entries.

#[path = "promises/list.rs"]
mod list;

use std::{collections::BTreeSet, env, fs, path::Path, process::Stdio};

use serde_json::{Deserializer, Value, json};
use tasuki_tests::{
    hosts::{mirrored::MirroredCluster, postgres, program},
    network::{Lab, machine::Machine},
};

#[test]
fn of_services() {
    run("services", Lab::impossible());
}

#[test]
fn of_members() {
    run("members", Lab::impossible());
}

#[test]
fn of_the_lab() {
    run("lab", Lab::impossible());
}

#[test]
fn of_mirrored_disks() {
    run("mirror", MirroredCluster::impossible());
}

#[test]
fn of_postgresql() {
    let missing = postgres::programs().is_none().then(|| "PostgreSQL is not installed".to_owned());
    run("postgresql", Lab::impossible().or(missing));
}

fn run(session: &str, impossible: Option<String>) {
    if let Some(why) = impossible {
        return println!("skipped, because {why}");
    }
    let dir = tempfile::tempdir().unwrap();
    let machine = Machine::switch_on(None).unwrap();
    let mut bash = machine.command("bash");
    bash.arg(list::path(&format!("sessions/{session}.sh"))).arg(program().unwrap()).arg(dir.path());
    let done = bash.args(postgres::programs()).stdin(Stdio::null()).output().unwrap();
    assert!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));

    let name = format!("sessions/{session}.json.txt");
    let (promised, mut now) = (list::read(&name), shapes(&dir.path().join("pinned")));
    let unseen: Vec<_> = promised.iter().filter(|line| is_inconclusive(line, &now)).cloned().collect();
    if env::var_os("UPDATE").is_none() {
        now.retain(|line| !is_inconclusive(line, &promised));
    }
    now.extend(unseen);
    list::keeps(&name, &now);

    let scraped = fs::read_to_string(dir.path().join("metrics")).unwrap_or_default();
    let name = format!("sessions/{session}.metrics.txt");
    if !scraped.is_empty() || list::path(&name).exists() {
        list::keeps(&name, &metrics(&scraped));
    }
}

/// The shapes of the outputs in a directory. The first line of each file has the arguments.
fn shapes(dir: &Path) -> BTreeSet<String> {
    let (commands, unpinned) = (list::read("commands.txt"), list::read("sessions/unpinned.txt"));
    let unpinned: Vec<_> = unpinned.iter().map(|line| line.split_once(" # ").unwrap().0).collect();
    let mut found = BTreeSet::new();
    for entry in fs::read_dir(dir).unwrap() {
        let text = fs::read_to_string(entry.unwrap().path()).unwrap();
        let (arguments, output) = text.split_once('\n').unwrap();
        assert!(!output.is_empty(), "{arguments} printed nothing");
        for value in Deserializer::from_str(output).into_iter() {
            let value = value.unwrap_or_else(|error| panic!("{error}: {text}"));
            shape(&value, &format!("{}: $", label(arguments, &commands)), &unpinned, &mut found);
        }
    }
    found
}

/// The command, and in parentheses the arguments that may select another shape.
fn label(arguments: &str, commands: &BTreeSet<String>) -> String {
    let words: Vec<&str> = arguments.split(' ').collect();
    let plain = words.iter().take_while(|word| !word.starts_with('-')).count();
    let length = (1..=plain).rfind(|length| commands.contains(&words[..*length].join(" "))).unwrap_or(plain);
    let command = words[..length].join(" ");
    let selects = |word: &&str| command == "faces run" || word.starts_with("--") && !word.contains('=');
    let flags: Vec<_> = words[length..].iter().copied().filter(selects).collect();
    if flags.is_empty() { command } else { format!("{command} ({})", flags.join(" ")) }
}

/// Adds a line `PATH TYPE` for a value and everything in it. A null has the type `any`.
fn shape(value: &Value, path: &str, unpinned: &[&str], found: &mut BTreeSet<String>) {
    if unpinned.iter().any(|part| path.contains(part)) {
        return;
    }
    let kind = match value {
        Value::Null => "any",
        Value::Bool(_) => "boolean",
        Value::Number(_) => "number",
        Value::String(_) => "string",
        Value::Array(items) => {
            items.iter().for_each(|item| shape(item, &format!("{path}[]"), unpinned, found));
            "array"
        }
        Value::Object(fields) => {
            fields.iter().for_each(|(name, field)| shape(field, &format!("{path}.{name}"), unpinned, found));
            "object"
        }
    };
    if !value.is_null() {
        found.remove(&format!("{path} any"));
    }
    if !value.is_null() || types(path, found).is_empty() {
        found.insert(format!("{path} {kind}"));
    }
}

fn types<'a>(path: &str, shape: &'a BTreeSet<String>) -> Vec<&'a str> {
    let prefix = format!("{path} ");
    shape.range(prefix.clone()..).map_while(|line| line.strip_prefix(&prefix)).collect()
}

/// Whether only a null or an empty list keeps a line out of a shape. Those may depend on timing.
fn is_inconclusive(line: &str, shape: &BTreeSet<String>) -> bool {
    let (path, kind) = line.rsplit_once(' ').unwrap();
    let found = types(path, shape);
    if !found.is_empty() {
        return !found.contains(&kind) && (kind == "any" || found == ["any"]);
    }
    let mut parents = path.rmatch_indices(['.', '[']).map(|(at, step)| (types(&path[..at], shape), step));
    parents
        .find(|(found, _)| !found.is_empty())
        .is_some_and(|(found, step)| found == ["any"] || step == "[" && found.contains(&"array"))
}

#[test]
fn only_nulls_and_empty_lists_excuse_a_missing_field() {
    for (output, is_excused) in [
        (json!({"a": null}), true),
        (json!({"a": []}), true),
        (json!({"a": [{"b": null}]}), true),
        (json!({"a": [{"b": null}, {"b": "1"}]}), false),
        (json!({"a": [{"c": 1}]}), false),
        (json!({"a": {}}), false),
        (json!({}), false),
    ] {
        let mut found = BTreeSet::new();
        shape(&output, "x: $", &[], &mut found);
        assert_eq!(is_inconclusive("x: $.a[].b number", &found), is_excused, "{output}");
        assert!(!is_inconclusive("y: $ object", &found));
    }
}

/// A line for the type of each metric, for each of its labels, and for each of its states.
fn metrics(scraped: &str) -> BTreeSet<String> {
    let (mut found, mut name) = (BTreeSet::new(), "");
    for line in scraped.lines() {
        if let Some(declared) = line.strip_prefix("# TYPE ") {
            name = declared.split(' ').next().unwrap();
            found.insert(declared.to_owned());
        } else if let Some(labels) = line.split(['{', '}']).nth(1) {
            for (label, value) in labels.split(',').filter_map(|pair| pair.split_once('=')) {
                found.insert(match label {
                    "state" => format!("{name}{{state={value}}}"),
                    _ => format!("{name}{{{label}}}"),
                });
            }
        }
    }
    found
}
