//! The direction of imports inside the large crates.
//!
//! In core and app, a file imports only from its own layer and from lower ones; the layers are read from
//! `ARCHITECTURE.md`. In actors, import cycles are small, because a cycle can only be understood and tested as a whole.
//! Calls of methods are not seen, because they need no import.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
};

/// The most files of `tasuki-actors` in one cycle.
const LARGEST_CYCLE: usize = 4;

/// The path of a module or of an item: `["ohas", "sync", "link_actor"]`.
type Module = Vec<String>;
type Imports = BTreeMap<Module, BTreeSet<Module>>;

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

fn module(path: &str) -> Module {
    path.split('/').filter(|part| !part.is_empty()).map(str::to_owned).collect()
}

/// One `use`, or one inline path.
struct Reference {
    /// `None` if it leads into another crate.
    path: Option<Module>,
    /// The name that a `use` gives it.
    name: Option<String>,
    is_reexport: bool,
}

struct SourceFile {
    tokens: Vec<String>,
    references: Vec<Reference>,
}

struct Crate(BTreeMap<Module, SourceFile>);

impl Crate {
    fn read(directory: &str) -> Self {
        let mut files = BTreeMap::new();
        read_files(&root().join(directory), &Module::new(), &mut files);
        Self::parse(&files)
    }

    fn parse(files: &BTreeMap<Module, String>) -> Self {
        let parse = |(file, text): (&Module, &String)| {
            let tokens = tokenize(text);
            (file.clone(), SourceFile { references: references(files, file, &tokens), tokens })
        };
        Self(files.iter().map(parse).collect())
    }

    /// The file that a path names, or that has the item which it names.
    fn file_of(&self, path: &[String]) -> Module {
        let mut prefixes = (0..=path.len()).rev().map(|end| path[..end].to_vec());
        prefixes.find(|file| self.0.contains_key(file)).unwrap_or_default()
    }

    /// Like [`Self::file_of`], but follows re-exports to the definition. `None` for a module, or an item of another crate.
    fn definition_of(&self, path: &[String]) -> Option<Module> {
        let file = self.file_of(path);
        let (name, rest) = path[file.len()..].split_first()?;
        let SourceFile { references, tokens } = &self.0[&file];
        match references.iter().find(|reference| reference.name.as_ref() == Some(name)) {
            Some(imported) => self.definition_of(&[imported.path.as_deref()?, rest].concat()),
            // The path of an exported macro leads to the crate's root, which does not mention it.
            None => tokens.contains(name).then_some(file),
        }
    }

    /// The other files that each file names.
    fn imports(&self) -> Imports {
        let named = |(file, SourceFile { references, .. }): (&Module, &SourceFile)| {
            let files =
                references.iter().filter_map(|reference| Some(self.file_of(reference.path.as_ref()?)));
            (file.clone(), files.filter(|other| other != file).collect())
        };
        self.0.iter().map(named).collect()
    }

    /// Each use of an item that a higher layer defines. A former path may stay as a re-export in any layer.
    fn upward_imports(&self, layers: &Layers) -> BTreeSet<String> {
        let mut found = BTreeSet::new();
        for (file, SourceFile { references, .. }) in &self.0 {
            for path in references.iter().filter(|it| !it.is_reexport).filter_map(|it| it.path.as_ref()) {
                let Some(target) = self.definition_of(path) else { continue };
                let ((own, own_name), (other, other_name)) = (layers.of(file), layers.of(&target));
                if own < other {
                    let (file, item) = (file.join("/"), path.join("::"));
                    found.insert(format!("{file} ({own_name}) uses {item} ({other_name})"));
                }
            }
        }
        found
    }
}

/// The rank and the name of the layer of each listed module.
struct Layers(BTreeMap<Module, (usize, String)>);

impl Layers {
    /// Reads the table whose last column has this title. The lowest layer comes first.
    fn parse(page: &str, title: &str) -> Self {
        let rows = page.lines().skip_while(|line| !line.ends_with(&format!("| {title} |"))).skip(2);
        let mut layers = BTreeMap::new();
        for (rank, row) in rows.take_while(|line| line.starts_with('|')).enumerate() {
            let cells: Vec<&str> = row.trim_matches('|').split('|').map(str::trim).collect();
            for listed in cells[cells.len() - 1].split('`').skip(1).step_by(2) {
                let path = if listed == "lib" { Module::new() } else { module(listed) };
                assert!(
                    layers.insert(path, (rank, cells[0].to_owned())).is_none(),
                    "{listed} is in two layers"
                );
            }
        }
        Self(layers)
    }

    /// The longest listed path decides. `lib` stands for the crate's root, and for all that is not listed.
    fn of(&self, file: &[String]) -> &(usize, String) {
        let layer = (0..=file.len()).rev().find_map(|end| self.0.get(&file[..end]));
        layer.unwrap_or_else(|| panic!("{} is in no layer of ARCHITECTURE.md", file.join("/")))
    }
}

/// All files below `dir` but those of tests, with their text.
fn read_files(dir: &Path, at: &Module, found: &mut BTreeMap<Module, String>) {
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_stem().unwrap().to_str().unwrap();
        let module: Module = at.iter().cloned().chain([name.to_owned()]).collect();
        match name {
            "tests" | "scenarios" => {}
            _ if path.is_dir() => read_files(&path, &module, found),
            "lib" | "mod" => drop(found.insert(at.clone(), fs::read_to_string(&path).unwrap())),
            _ => drop(found.insert(module, fs::read_to_string(&path).unwrap())),
        }
    }
}

/// Identifiers and path punctuation, without comments and trailing tests.
fn tokenize(text: &str) -> Vec<String> {
    let is_inline = |after: &str| {
        after
            .lines()
            .find(|line| !line.starts_with('#'))
            .is_some_and(|line| line.contains("mod ") && line.ends_with('{'))
    };
    let tests = text.match_indices("\n#[cfg(test)]\n").find(|(at, mark)| is_inline(&text[at + mark.len()..]));
    let text = tests.map_or(text, |(at, _)| &text[..at]);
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

/// Collects the paths of the `use` tree at `at`, each prefixed with `before`, with their names. Returns the tree's end.
fn tree(tokens: &[String], mut at: usize, before: &[String], found: &mut Vec<(Module, String)>) -> usize {
    let mut path = before.to_vec();
    loop {
        match tokens.get(at).map(String::as_str) {
            Some("{") => {
                while tokens[at] != "}" {
                    at = tree(tokens, at + 1, &path, found);
                }
                return at + 1;
            }
            Some(token) if token.starts_with(|c: char| c.is_alphabetic() || c == '_' || c == '*') => {
                if token != "self" || path.is_empty() {
                    path.push(token.to_owned());
                }
                match tokens.get(at + 1).map(String::as_str) {
                    Some("::") => at += 2,
                    next => {
                        let is_renamed = next == Some("as");
                        let name = if is_renamed { &tokens[at + 2] } else { &path[path.len() - 1] }.clone();
                        found.push((path, name));
                        return at + if is_renamed { 3 } else { 1 };
                    }
                }
            }
            _ => return at, // after the last comma
        }
    }
}

/// The paths that a file has, in `use` lines or inline.
fn references(files: &BTreeMap<Module, String>, file: &Module, tokens: &[String]) -> Vec<Reference> {
    let absolute = |path: &[String], known: &[Reference]| {
        let ups = path.iter().take_while(|token| *token == "super").count();
        match path[0].as_str() {
            "crate" => Some(path[1..].to_vec()),
            "self" => Some([file, &path[1..]].concat()),
            "super" => Some([&file[..file.len() - ups], &path[ups..]].concat()),
            _ if files.contains_key(&[file, &path[..1]].concat()) => Some([file, path].concat()),
            // An imported module, or else another crate.
            _ => Some(
                [known.iter().find(|it| it.name.as_ref() == Some(&path[0]))?.path.as_ref()?, &path[1..]]
                    .concat(),
            ),
        }
    };
    let (mut references, mut at) = (Vec::new(), 0);
    while let Some(token) = tokens.get(at) {
        let (is_use, mut found) = (token == "use", Vec::new());
        let is_reexport = is_use && at > 0 && ["pub", ")"].contains(&tokens[at - 1].as_str());
        let begins_path = tokens.get(at + 1).is_some_and(|next| next == "::");
        let end =
            if is_use || begins_path { tree(tokens, at + usize::from(is_use), &[], &mut found) } else { at };
        for (path, name) in found {
            let path = absolute(&path, &references);
            references.push(Reference { path, name: is_use.then_some(name), is_reexport });
        }
        at = end.max(at + 1);
    }
    references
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

fn assert_layered(directory: &str) {
    let page = fs::read_to_string(root().join("ARCHITECTURE.md")).unwrap();
    let (files, layers) =
        (Crate::read(directory), Layers::parse(&page, &format!("modules in `{directory}`")));
    let missing: Vec<_> = layers.0.keys().filter(|listed| !files.0.contains_key(*listed)).collect();
    assert!(missing.is_empty(), "ARCHITECTURE.md lists modules that do not exist: {missing:?}");
    let upward = files.upward_imports(&layers);
    assert!(upward.is_empty(), "move the item down, or its user up: {upward:#?}");
}

#[test]
fn core_imports_only_downwards() {
    assert_layered("actors/core/src/");
}

#[test]
fn app_imports_only_downwards() {
    assert_layered("node/app/src/");
}

#[test]
fn no_import_cycle_of_the_actors_is_too_large() {
    let cycle = largest_cycle(&Crate::read("actors/src").imports());
    assert!(cycle.len() <= LARGEST_CYCLE, "{} files import each other:\n{}", cycle.len(), show(&cycle));
}

fn example(files: &[(&str, &str)]) -> Crate {
    Crate::parse(&files.iter().map(|(path, text)| (module(path), (*text).to_owned())).collect())
}

#[test]
fn a_cycle_is_found_however_it_is_written() {
    let imports = example(&[
        ("", "pub mod a;\npub use a::One;"),
        ("a", "use std::{fmt, sync::Arc};\nuse crate::{b::{self, Two}, c::*};"),
        ("b", "// crate::a::One\nfn two() -> super::c::Three {}"),
        ("c", "mod d;\nuse d::Four as Five;"),
        ("c/d", "fn four() { super::super::a::one() }\n#[cfg(test)]\nmod tests {}"),
        ("e", "use crate::a;\n#[cfg(test)]\nmod tests {\nuse crate::e; }"),
    ])
    .imports();
    assert_eq!(imports[&module("a")], BTreeSet::from([module("b"), module("c")]));
    assert_eq!(show(&largest_cycle(&imports)), "a\nb\nc\nc/d");
}

#[test]
fn an_item_belongs_to_the_layer_that_defines_it() {
    let layers = Layers::parse(
        "| layer | modules |\n|---|---|\n| low | `a`, `b/low` |\n| high | `b`, `lib` |",
        "modules",
    );
    let files = example(&[
        ("", ""),
        (
            "a",
            "#[cfg(test)]\nmod tests;\nuse crate::b::{self, Low, Old};\npub use crate::b::Former;\nfn f() { b::run() }",
        ),
        ("b", "pub use self::{high::New as Old, high::New as Former, low::Low};\nfn run() {}"),
        ("b/high", "use crate::a::f;\nstruct New;"),
        ("b/low", "struct Low;"),
    ]);
    let expected = ["a (low) uses b::Old (high)", "a (low) uses b::run (high)"];
    assert_eq!(files.upward_imports(&layers), expected.map(str::to_owned).into());
}
