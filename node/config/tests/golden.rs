//! Every diagnostic, with its exact text.
//!
//! A case in `tests/bad` (errors) or `tests/warn` (warnings) is `NAME.diff`, its difference from the valid
//! `tests/base.toml`, or a whole `NAME.toml` if it has little in common with that. `NAME.txt` is the expected
//! output; `UPDATE=1 cargo test -p tasuki-config --test files golden` regenerates it.
//!
//! A `.diff` is a unified diff without headers or line numbers. `@@` separates hunks, in the order of the base.
//! The context and `-` lines of a hunk must match the base exactly once; a hunk of `+` lines only is appended.
//!
//! ```diff
//!  detect = "1s"
//! +on_hang = "restart"
//! @@
//! -stop = "scripts/web/stop.sh"
//! +stop = ""
//! ```

use std::{collections::BTreeSet, env, fs, path::Path};

use tasuki_config::{Code, parse};

/// Applies a case's difference to `base.toml`.
pub(crate) fn patched(diff: &str) -> String {
    let base: Vec<&str> = include_str!("base.toml").lines().collect();
    let diff: Vec<&str> = diff.lines().collect();
    let (mut lines, mut done) = (Vec::<&str>::new(), 0);
    for hunk in diff.split(|line| *line == "@@") {
        let marked = |line: &&str| line.is_empty() || line.starts_with([' ', '-', '+']);
        assert!(hunk.iter().all(marked), "each line must start with ` `, `-` or `+`: {hunk:#?}");
        let without = |mark: char| -> Vec<&str> {
            let kept = hunk.iter().filter(|line| !line.starts_with(mark));
            kept.map(|line| line.get(1..).unwrap_or_default()).collect()
        };
        let old = without('+');
        let first = if old.is_empty() { base.len() } else { 0 };
        let found: Vec<usize> = (first..=base.len()).filter(|at| base[*at..].starts_with(&old)).collect();
        assert!(found.len() == 1 && found[0] >= done, "must match base.toml once, in order: {hunk:#?}");
        lines.extend(&base[done..found[0]]);
        lines.extend(without('-'));
        done = found[0] + old.len();
    }
    lines.extend(&base[done..]);
    lines.join("\n") + "\n"
}

fn compare(dir: &str, render: impl Fn(&str, &str) -> String) -> Vec<String> {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests").join(dir);
    let mut wrong = Vec::new();
    let mut files: Vec<_> = fs::read_dir(&dir).unwrap().map(|entry| entry.unwrap().path()).collect();
    files.retain(|path| path.extension().is_some_and(|extension| extension == "diff" || extension == "toml"));
    files.sort();
    assert!(!files.is_empty(), "no files in {}", dir.display());
    let mut shown_all = Vec::new();
    for path in files {
        let name = format!("{}.toml", path.file_stem().unwrap().to_str().unwrap());
        let text = fs::read_to_string(&path).unwrap();
        let text = if path.ends_with(&name) { text } else { patched(&text) };
        let shown = render(&text, &name) + "\n";
        let expected = path.with_extension("txt");
        if env::var_os("UPDATE").is_some() {
            fs::write(&expected, &shown).unwrap();
        }
        if fs::read_to_string(&expected).unwrap_or_default() != shown {
            wrong.push(format!("{name} now gives:\n{shown}"));
        }
        shown_all.push(shown);
    }
    assert!(wrong.is_empty(), "{}\nUPDATE=1 accepts this.", wrong.join("\n"));
    shown_all
}

#[test]
fn every_mistake_has_its_text() {
    let shown = compare("bad", |text, name| match parse(text, name) {
        Ok(_) => panic!("{name} was accepted"),
        Err(errors) => errors.to_string(),
    });
    // Codes that need a file system are in tests/files.rs; those that need a running cluster in
    // tests/edits.rs.
    let elsewhere = [Code::Unreadable, Code::Script, Code::StillNeeded];
    let covered: BTreeSet<Code> = Code::ALL
        .iter()
        .copied()
        .filter(|code| shown.iter().any(|text| text.contains(code.as_str())))
        .collect();
    for code in Code::ALL.iter().filter(|code| !code.is_warning() && !elsewhere.contains(code)) {
        assert!(covered.contains(code), "no golden file shows {code}");
    }
}

#[test]
fn every_warning_has_its_text() {
    compare("warn", |text, name| match parse(text, name) {
        Ok(loaded) => loaded.warnings.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n\n"),
        Err(errors) => panic!("{name}: {errors}"),
    });
}

#[test]
fn every_code_has_its_page() {
    let pages = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/errors");
    for code in Code::ALL {
        let page = fs::read_to_string(pages.join(format!("{code}.md"))).unwrap_or_default();
        assert!(page.starts_with(&format!("# {code}: ")), "docs/errors/{code}.md");
    }
}
