//! Recovery as readable scenarios, `tests/recovery/*.txt`: servers and rules first, then events (`> …`), each
//! with its consequences.
//!
//! The real decisions run on simulated servers: each owner's [`Lifecycle`], [`decide`] on the leader and
//! [`apply`] for every command. `UPDATE=1` rewrites the consequences; review the diff before committing.
//!
//! [`Lifecycle`]: tasuki_core::group::lifecycle::Lifecycle
//! [`decide`]: tasuki_core::placement::plan::decide
//! [`apply`]: tasuki_core::registry::apply

// The test reads its scenarios from files, and rewrites them on request.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, clippy::disallowed_methods)]

mod scenario;
mod world;

use std::{fs, path::Path};

/// The scenario's text with its actual consequences.
fn played(text: &str) -> String {
    let (head, script) = text.split_at(text.find("\n>").expect("a script") + 1);
    let mut world = world::World::new(&scenario::read(head));
    let mut out = head.to_owned();
    for line in script.lines() {
        if let Some(command) = line.strip_prefix("> ") {
            out += &format!("> {command}\n");
            for step in folded(world.play(command)) {
                out += &format!("  {step}\n");
            }
        } else if !line.starts_with("  ") {
            out += &format!("{line}\n"); // comments and blank lines stay
        }
    }
    out
}

/// Folds consecutive identical steps into one line.
fn folded(steps: Vec<String>) -> Vec<String> {
    let mut folded: Vec<(String, u32)> = Vec::new();
    for step in steps {
        match folded.last_mut() {
            Some((last, times)) if *last == step => *times += 1,
            _ => folded.push((step, 1)),
        }
    }
    let times = |(step, times)| if times == 1 { step } else { format!("{step}, {times} times") };
    folded.into_iter().map(times).collect()
}

#[test]
fn every_scenario_ends_as_written() {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/recovery");
    let mut wrong = Vec::new();
    let mut files: Vec<_> = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()).collect();
    files.sort();
    assert!(files.len() >= 12, "the scenarios are there");
    for file in files {
        let written = fs::read_to_string(&file).unwrap();
        let played = played(&written);
        if written == played {
            continue;
        }
        if std::env::var_os("UPDATE").is_some() {
            fs::write(&file, played).unwrap();
        } else {
            wrong.push(format!("{}\n{played}", file.display()));
        }
    }
    assert!(wrong.is_empty(), "these ended otherwise (UPDATE=1 rewrites):\n{}", wrong.join("\n"));
}
