//! The lists in `tests/promises`, which only grow.

use std::{
    collections::BTreeSet,
    env, fs,
    path::{Path, PathBuf},
};

pub fn path(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("promises").join(name)
}

/// A list without a file is empty.
pub fn read(list: &str) -> BTreeSet<String> {
    fs::read_to_string(path(list)).unwrap_or_default().lines().map(str::to_owned).collect()
}

/// The suffix of a required entry.
pub const NEEDED: &str = " needed";

/// Compares the current interface with the recorded one.
pub fn keeps(list: &str, now: &BTreeSet<String>) {
    let promised = read(list);
    // A required entry may become optional.
    let is_kept = |line: &&String| {
        now.contains(*line) || line.strip_suffix(NEEDED).is_some_and(|line| now.contains(line))
    };
    let lost: Vec<&String> = promised.iter().filter(|line| !is_kept(line)).collect();
    assert!(lost.is_empty(), "programs rely on this, and it is gone or different: {lost:#?}");
    let new: Vec<&String> = now.difference(&promised).collect();
    let more_is_asked: Vec<&&String> = new
        .iter()
        .filter(|line| line.ends_with(NEEDED))
        .filter(|line| line.rsplitn(3, ' ').last().is_some_and(|command| promised.contains(command)))
        .collect();
    assert!(more_is_asked.is_empty(), "scripts do not give this: {more_is_asked:#?}");
    if env::var_os("UPDATE").is_some() {
        let all: Vec<&str> = promised.union(now).map(String::as_str).collect();
        fs::write(path(list), all.join("\n") + "\n").unwrap();
        return;
    }
    assert!(new.is_empty(), "new, and promised from now on (UPDATE=1 writes it into {list}): {new:#?}");
}
