//! Limits the size of import cycles in this crate, because a cycle can only be understood and tested as a
//! whole.

#![allow(clippy::unwrap_used)]

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::Path,
};

/// The maximum number of files in a cycle.
const LARGEST: usize = 4;

/// A file's module path: `["ohas", "sync", "link_actor"]`.
type Module = Vec<String>;
type Imports = BTreeMap<Module, BTreeSet<Module>>;

/// All files below `dir` but those of tests, with their text.
fn read(dir: &Path, at: &Module, found: &mut BTreeMap<Module, String>) {
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_stem().unwrap().to_str().unwrap();
        let module: Module = at.iter().cloned().chain([name.to_owned()]).collect();
        match name {
            "tests" => {}
            _ if path.is_dir() => read(&path, &module, found),
            "lib" | "mod" => drop(found.insert(at.clone(), fs::read_to_string(&path).unwrap())),
            _ => drop(found.insert(module, fs::read_to_string(&path).unwrap())),
        }
    }
}

/// Identifiers and path punctuation, without comments and trailing tests.
fn tokenize(text: &str) -> Vec<String> {
    let text = text.split("#[cfg(test)]\nmod").next().unwrap();
    let code = text.lines().map(|line| line.split("//").next().unwrap());
    let mut tokens: Vec<String> = Vec::new();
    for sign in code.flat_map(|line| line.chars().chain([' '])) {
        let is_ident_char = sign.is_alphanumeric() || sign == '_';
        match tokens.last_mut() {
            Some(last) if is_ident_char && last.ends_with(|c: char| c.is_alphanumeric() || c == '_') => {
                last.push(sign);
            }
            Some(last) if sign == ':' && last == ":" => last.push(sign),
            _ => tokens.push(sign.to_string()),
        }
    }
    tokens.retain(|token| token != " ");
    tokens
}

/// Collects the paths of the `use` tree at `at`, each prefixed with `before`; returns the tree's end.
fn tree(tokens: &[String], mut at: usize, before: &[String], found: &mut Vec<Module>) -> usize {
    let mut path = before.to_vec();
    loop {
        match tokens.get(at).map(String::as_str) {
            Some("{") => {
                while tokens[at] != "}" {
                    at = tree(tokens, at + 1, &path, found);
                }
                return at + 1;
            }
            Some(token) if token.starts_with(|c: char| c.is_alphabetic() || c == '_') => {
                path.push(token.to_owned());
                if tokens.get(at + 1).is_none_or(|next| next != "::") {
                    found.push(path);
                    let renamed = tokens.get(at + 1).is_some_and(|next| next == "as");
                    return if renamed { at + 3 } else { at + 1 };
                }
                at += 2;
            }
            Some("*") => {
                found.push(path);
                return at + 1;
            }
            _ => return at, // after the last comma
        }
    }
}

/// The files of this crate that a file refers to, in `use` lines or inline paths.
fn named(files: &BTreeMap<Module, String>, module: &Module) -> BTreeSet<Module> {
    let tokens = tokenize(&files[module]);
    let mut found = Vec::new();
    for (at, token) in tokens.iter().enumerate() {
        let begins_path = tokens.get(at + 1).is_some_and(|next| next == "::");
        match token.as_str() {
            "use" => tree(&tokens, at + 1, &[], &mut found),
            "crate" | "self" | "super" if begins_path => tree(&tokens, at, &[], &mut found),
            _ => at,
        };
    }
    let whole = |path: Module| {
        let ups = path.iter().take_while(|token| *token == "super").count();
        match path[0].as_str() {
            "crate" => Some(path[1..].to_vec()),
            "self" => Some([module, &path[1..]].concat()),
            "super" => Some([&module[..module.len() - ups], &path[ups..]].concat()),
            _ => {
                let below = [module, &path[..1]].concat(); // or it is another crate
                files.contains_key(&below).then(|| [module, &path[..]].concat())
            }
        }
    };
    let file = |path: Module| {
        let mut shorter = (0..=path.len()).rev().map(|end| path[..end].to_vec());
        shorter.find(|module| files.contains_key(module))
    };
    found.into_iter().filter_map(whole).filter_map(file).filter(|file| file != module).collect()
}

/// The largest set of files that all reach each other.
fn largest_cycle(imports: &Imports) -> BTreeSet<Module> {
    let reached = |from: &Module| {
        let (mut reached, mut next) = (BTreeSet::new(), vec![from]);
        while let Some(module) = next.pop() {
            next.extend(imports[module].iter().filter(|to| reached.insert((*to).clone())));
        }
        reached
    };
    let reach: Imports = imports.keys().map(|module| (module.clone(), reached(module))).collect();
    let cycle = |(module, reached): (&Module, &BTreeSet<Module>)| {
        reached.iter().filter(|other| reach[*other].contains(module)).cloned().collect::<BTreeSet<_>>()
    };
    reach.iter().map(cycle).max_by_key(BTreeSet::len).unwrap_or_default()
}

fn show(cycle: &BTreeSet<Module>) -> String {
    cycle.iter().map(|module| module.join("/")).collect::<Vec<_>>().join("\n")
}

#[test]
fn no_import_cycle_is_too_large() {
    let mut files = BTreeMap::new();
    read(&Path::new(env!("CARGO_MANIFEST_DIR")).join("src"), &Module::new(), &mut files);
    let imports = files.keys().map(|module| (module.clone(), named(&files, module))).collect();
    let cycle = largest_cycle(&imports);
    assert!(cycle.len() <= LARGEST, "{} files import each other:\n{}", cycle.len(), show(&cycle));
}

#[test]
fn a_cycle_is_found_however_it_is_written() {
    let module = |path: &str| -> Module { path.split('/').map(str::to_owned).collect() };
    let files = BTreeMap::from([
        (Module::new(), "pub mod a;\npub use a::One;".to_owned()),
        (module("a"), "use std::{fmt, sync::Arc};\nuse crate::{b::{self, Two}, c::*};".to_owned()),
        (module("b"), "// crate::a::One\nfn two() -> super::c::Three {}".to_owned()),
        (module("c"), "mod d;\nuse d::Four as Five;".to_owned()),
        (module("c/d"), "fn four() { super::super::a::one() }\n#[cfg(test)]\nmod tests {}".to_owned()),
        (module("e"), "use crate::a;\n#[cfg(test)]\nmod tests { use crate::e; }".to_owned()),
    ]);
    let imports: Imports = files.keys().map(|module| (module.clone(), named(&files, module))).collect();
    assert_eq!(imports[&module("a")], BTreeSet::from([module("b"), module("c")]));
    assert_eq!(show(&largest_cycle(&imports)), "a\nb\nc\nc/d");
}
