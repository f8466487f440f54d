//! Every test is actually run. Test targets are declared explicitly, so an undeclared file, or a test in a
//! target with `test = false`, would be skipped silently.

use std::{
    fs,
    path::{Path, PathBuf},
};

use crate::workspace::packages;

/// The source files under a directory.
fn sources(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).into_iter().flatten().map(|entry| entry.unwrap().path());
    let found = entries.flat_map(|path| if path.is_dir() { sources(&path) } else { vec![path] });
    found.filter(|path| path.extension().is_some_and(|extension| extension == "rs")).collect()
}

fn has_tests(text: &str) -> bool {
    text.lines().any(|line| {
        let line = line.trim_start();
        line.starts_with("#[test]") || line.starts_with("#[tokio::test")
    })
}

/// Counts doctests. A code block without a language is Rust.
fn examples(text: &str) -> usize {
    let comment = |line: &str| {
        let line = line.trim_start();
        line.strip_prefix("///").or(line.strip_prefix("//!")).map(|rest| rest.trim().to_owned())
    };
    let fences = text.lines().filter_map(comment).filter(|line| line.starts_with("```"));
    fences.step_by(2).filter(|fence| ["```", "```rust", "```no_run"].contains(&fence.as_str())).count()
}

#[test]
fn every_file_of_tests_is_named_by_a_program() {
    let mut left_out = Vec::new();
    for package in packages() {
        let dir = package.manifest_path.with_file_name("tests");
        // Below `tests/` there are crates too.
        let roots = package.targets.iter().filter(|target| target.kind == ["test"]);
        let roots: Vec<&Path> = roots.map(|target| target.src_path.as_path()).collect();
        if roots.is_empty() {
            continue;
        }
        let names: String = roots.iter().map(|root| fs::read_to_string(root).unwrap()).collect();
        for entry in fs::read_dir(&dir).unwrap() {
            let path = entry.unwrap().path();
            let (file, module) = (path.is_file(), path.join("mod.rs"));
            let source = if file { path.clone() } else { module };
            if source.extension().is_none_or(|extension| extension != "rs") || !source.exists() {
                continue;
            }
            let name = path.file_stem().unwrap().to_str().unwrap();
            if !roots.contains(&source.as_path()) && !names.contains(&format!("mod {name};\n")) {
                left_out.push(path);
            }
        }
    }
    assert!(left_out.is_empty(), "no program of tests names {left_out:?}");
}

#[test]
fn targets_declared_without_tests_have_none() {
    let mut silent = Vec::new();
    for target in packages().into_iter().flat_map(|package| package.targets) {
        let library = target.kind.iter().any(|kind| kind == "lib");
        let files = if library {
            sources(target.src_path.parent().unwrap())
        } else if target.kind == ["bin"] {
            vec![target.src_path.clone()]
        } else {
            continue;
        };
        for file in files {
            let text = fs::read_to_string(&file).unwrap();
            let silent_examples = library && !target.doctest && examples(&text) > 0;
            if silent_examples || (!target.test && has_tests(&text)) {
                silent.push(file);
            }
        }
    }
    assert!(silent.is_empty(), "these have tests or examples that never run: {silent:?}");
}

#[test]
fn tests_and_examples_are_seen() {
    assert!(has_tests("    #[test]\n    fn it() {}") && has_tests("#[tokio::test(flavor = \"x\")]"));
    assert!(!has_tests("// #[test]"));
    assert_eq!(examples("/// ```text\n/// a\n/// ```\n/// ```\n/// b();\n/// ```\n"), 1);
}
