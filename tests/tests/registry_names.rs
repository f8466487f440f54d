//! Pins the serialized names of the registry's log entries and snapshots: every type, variant and field.
//!
//! A new name needs a new feature level, because a member with an older program would reject or drop it
//! (`docs/decisions/018-levels.md`). Add it with `UPDATE=1 cargo test -p tasuki-tests --test structure registry_names`.
//! No name may ever disappear, and `UPDATE=1` does not accept that. A Rust name may change if
//! `#[serde(rename = "…")]` keeps the serialized one.

use std::{
    collections::{BTreeMap, BTreeSet},
    env, fs,
    path::{Path, PathBuf},
};

/// The sources below `actors/core/src` that define the types of log entries and snapshots.
const SOURCES: [&str; 11] = [
    "internal/added_commands.rs",
    "drill/record.rs",
    "registry",
    "events",
    "incidents",
    "reason.rs",
    "config",
    "ids.rs",
    "timing.rs",
    "membership/adaptive_detect.rs",
    "membership/tie_break.rs",
];

fn read_sources(path: &Path) -> Vec<String> {
    if path.is_file() {
        return vec![fs::read_to_string(path).unwrap()];
    }
    let entries = fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path());
    // Neither `apply` nor the tests define stored types.
    let wanted = |path: &PathBuf| {
        let stem = path.file_stem().unwrap();
        stem != "apply" && stem != "tests" && (path.is_dir() || path.extension().is_some_and(|it| it == "rs"))
    };
    entries.filter(wanted).flat_map(|path| read_sources(&path)).collect()
}

fn is_name(letter: char) -> bool {
    letter.is_alphanumeric() || letter == '_'
}

/// The serde attributes in front of an item: its `rename`, and the others that affect the format.
fn serde_attributes(attributes: &str) -> (Option<&str>, String) {
    let lists = attributes.split("#[serde(").skip(1).map(|rest| rest.split(")]").next().unwrap());
    let (mut rename, mut others) = (None, String::new());
    for part in lists.flat_map(|list| list.split(',')).map(str::trim).filter(|part| !part.is_empty()) {
        match part.split_once(" = ") {
            Some(("rename", name)) => rename = Some(name.trim_matches('"')),
            // These name Rust functions.
            Some((key @ ("default" | "skip_serializing_if" | "with"), _)) => others += &format!(" #{key}"),
            _ => others += &format!(" #{part}"),
        }
    }
    (rename, others)
}

/// Splits `a: A, b: Map<K, V>` into `("a", ": A")` and `("b", ": Map<K, V>")`.
fn fields(list: &str) -> Vec<(&str, &str)> {
    let mut depth = 0;
    let separates = |letter| {
        depth += i32::from(matches!(letter, '<' | '(')) - i32::from(matches!(letter, '>' | ')'));
        letter == ',' && depth == 0
    };
    list.split(separates).map(str::trim).map(|field| field.split_at(field.find(':').unwrap())).collect()
}

/// One line for each deserializable type, variant and field, such as `Command.MoveGroup.to: ServerName`.
fn serialized_names(sources: &[String]) -> BTreeSet<String> {
    let (mut found, mut renamed) = (Vec::new(), BTreeMap::new());
    let (mut attributes, mut parents) = (String::new(), Vec::new());
    for line in sources.iter().flat_map(|source| source.lines()) {
        let text = line.trim();
        if text.is_empty() || text.starts_with("//") {
            continue;
        }
        if text.starts_with("#[") || !(attributes.is_empty() || attributes.ends_with(']')) {
            attributes.push_str(text);
            continue;
        }
        let attributes = std::mem::take(&mut attributes);
        let item = if parents.is_empty() {
            let item = line.strip_prefix("pub struct ").or(line.strip_prefix("pub enum "));
            item.filter(|_| attributes.contains("Deserialize"))
        } else if text.starts_with('}') {
            parents.pop();
            None
        } else {
            Some(
                text.trim_start_matches("pub ")
                    .trim_start_matches("pub(super) ")
                    .trim_start_matches("pub(crate) "),
            )
        };
        let Some(item) = item else { continue };
        let (name, rest) = item.split_at(item.find(|letter| !is_name(letter)).unwrap_or(item.len()));
        let (rename, others) = serde_attributes(&attributes);
        let serialized = rename.unwrap_or(name);
        if parents.is_empty() && rename.is_some() {
            renamed.insert(name.to_owned(), serialized.to_owned());
        }
        let path = parents.iter().map(|parent| format!("{parent}.")).collect::<String>() + serialized;
        // rustfmt writes a short variant on one line.
        let inline = rest.strip_prefix(" { ").and_then(|rest| rest.strip_suffix(" },"));
        for (field, types) in inline.into_iter().flat_map(fields) {
            found.push((format!("{path}.{field}"), types, String::new()));
        }
        let types = if inline.is_some() { "" } else { rest.trim_end_matches([' ', '{', ',', ';']) };
        found.push((path, types, others));
        if text.ends_with('{') {
            parents.push(serialized.to_owned());
        }
    }
    let with_serialized_types = |types: &str| -> String {
        let serialized_name = |piece: &str| {
            let name = piece.trim_end_matches(|letter| !is_name(letter));
            renamed.get(name).map_or(piece.to_owned(), |old| piece.replacen(name, old, 1))
        };
        types.split_inclusive(|letter| !is_name(letter)).map(serialized_name).collect()
    };
    found
        .iter()
        .map(|(path, types, others)| format!("{path}{}{others}", with_serialized_types(types)))
        .collect()
}

/// The fields that the macro `added_keys!` is given, such as `GroupKeys.delay: Duration`, except those for tests.
fn added_keys(source: &str) -> Vec<String> {
    let invocation =
        source.split("\nadded_keys! {").nth(1).and_then(|rest| rest.split("\n}").next()).unwrap();
    let (mut found, mut section, mut is_for_tests) = (Vec::new(), "", false);
    for line in invocation.lines().map(str::trim).filter(|line| !line.starts_with("//")) {
        if let Some((field, _)) = line.split_once(" => ") {
            found.extend((!is_for_tests).then(|| format!("{section}.{field}")));
        } else if let Some((name, _)) = line.split_once(" = ") {
            section = name;
            found.push(line.trim_end_matches(" {").to_owned());
        }
        is_for_tests = line == "#[cfg(test)]";
    }
    found
}

#[test]
fn added_keys_are_pinned_with_their_sections() {
    let source = "|added_keys! {|  A = \"a\" {|  #[cfg(test)]|  x: u8 => L,|  /// b = c|  y: u8 => L,|  }|}";
    assert_eq!(added_keys(&source.replace('|', "\n")), ["A = \"a\"", "A.y: u8"]);
}

#[test]
fn only_a_rename_that_changes_the_format_changes_the_names() {
    let names = |source: &str| serialized_names(&[source.replace('|', "\n")]);
    let before = names("#[derive(Deserialize)]|pub struct A {|pub next: Box<A>,|}");
    assert_eq!(before, BTreeSet::from(["A".to_owned(), "A.next: Box<A>".to_owned()]));
    let harmless = r#"#[derive(Deserialize)]|#[serde(rename = "A")]|pub struct B {|#[serde(rename = "next")]|pub tail: Box<B>,|}"#;
    assert_eq!(names(harmless), before);
    assert_ne!(names("#[derive(Deserialize)]|pub struct A {|pub tail: Box<A>,|}"), before);
}

#[test]
fn no_serialized_name_disappears_and_a_new_one_has_a_level() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let sources = SOURCES.iter().flat_map(|path| read_sources(&root.join("../actors/core/src").join(path)));
    let mut now = serialized_names(&sources.collect::<Vec<_>>());
    now.extend(added_keys(&read_sources(&root.join("../actors/core/src/internal/added_keys.rs"))[0]));
    assert!(now.contains("Command.WatchdogArmed"), "the sources were not understood");

    let golden = root.join("golden/registry_names.txt");
    let pinned: BTreeSet<String> = fs::read_to_string(&golden).unwrap().lines().map(str::to_owned).collect();
    let gone: Vec<_> = pinned.difference(&now).collect();
    assert!(gone.is_empty(), "stored registries use these names: {gone:#?}");
    if env::var_os("UPDATE").is_some() {
        fs::write(golden, now.iter().map(|name| format!("{name}\n")).collect::<String>()).unwrap();
    } else {
        let new: Vec<_> = now.difference(&pinned).collect();
        assert!(new.is_empty(), "these names need a feature level; see the head of this test: {new:#?}");
    }
}
