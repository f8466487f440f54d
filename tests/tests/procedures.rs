//! Every shell block of the guide and of the task pages is run by a test, or says why it is not.
//! [`tasuki_tests::tutorial::page`] describes the marks, and makes each named test take its blocks.

use std::{fs, path::Path};

use tasuki_tests::tutorial::page::{Mark, blocks};

/// The directories of `docs/` whose commands an administrator types.
const TASK_DIRECTORIES: [&str; 9] =
    ["automate", "disks", "guide", "install", "migrate", "observe", "operate", "services", "tutorials"];
const SHELLS: [&str; 4] = ["bash", "console", "sh", "shell"];

/// What is wrong with the marks of a page. `source_of` returns the source of a module of tests.
fn faults(page: &str, text: &str, source_of: impl Fn(&str) -> Option<String>) -> Vec<String> {
    let reads_page = |test: &str| {
        let (module, name) = test.rsplit_once("::")?;
        let source = source_of(module)?;
        Some(source.contains(&format!("#[test]\nfn {name}()")) && source.contains(&format!("\"{page}\"")))
    };
    let shell_blocks = blocks(text).into_iter().filter(|block| SHELLS.contains(&block.language));
    let faulty = shell_blocks.filter_map(|block| {
        let fault = match block.mark {
            None => "is neither run nor marked with a reason".to_owned(),
            Some(Mark::RunBy(test)) if reads_page(test) != Some(true) => {
                format!("names {test}, which is no test that reads this page")
            }
            Some(_) => return None,
        };
        Some(format!("{page}: this block {fault}:\n{}", block.text()))
    });
    faulty.collect()
}

#[test]
fn every_shell_block_is_run_or_says_why_not() {
    let tests = Path::new(env!("CARGO_MANIFEST_DIR"));
    let source_of =
        |module: &str| fs::read_to_string(tests.join(format!("tests/{}.rs", module.replace("::", "/")))).ok();
    let mut found = Vec::new();
    for directory in TASK_DIRECTORIES {
        for entry in fs::read_dir(tests.join("../docs").join(directory)).unwrap() {
            let entry = entry.unwrap();
            let page = format!("{directory}/{}", entry.file_name().display());
            found.extend(faults(&page, &fs::read_to_string(entry.path()).unwrap(), source_of));
        }
    }
    assert!(found.is_empty(), "{}", found.join("\n"));
}

#[test]
fn a_block_needs_a_reason_or_a_test_that_reads_its_page() {
    let source_of = |module: &str| (module == "m").then(|| "#[test]\nfn t() { read(\"a.md\") }".to_owned());
    let count = |page, mark: &str| faults(page, &format!("{mark}\n```sh\nls\n```\n"), source_of).len();
    assert_eq!(count("a.md", "<!-- run by m::t -->"), 0);
    assert_eq!(count("a.md", "<!-- not run: it needs a cloud -->"), 0);
    assert_eq!(count("b.md", "<!-- run by m::t -->"), 1);
    for mark in ["", "<!-- not run: -->", "<!-- run by m::gone -->", "<!-- run by gone::t -->"] {
        assert_eq!(count("a.md", mark), 1, "{mark}");
    }
}
