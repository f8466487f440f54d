//! Hashes the sources into a build id, so that executables can tell whether they come from the same build
//! (`guard::program`). The version number cannot tell that between releases.

use std::{
    fs,
    hash::{DefaultHasher, Hash as _, Hasher as _},
    io,
    path::{Path, PathBuf},
};

/// The sources of the guard.
const GUARD_SOURCE_DIRS: [&str; 2] = ["src", "../../actors/core/src"];

fn main() -> io::Result<()> {
    let mut files = Vec::new();
    for dir in GUARD_SOURCE_DIRS {
        println!("cargo::rerun-if-changed={dir}");
        find(Path::new(dir), &mut files)?;
    }
    files.sort();
    let mut sources = DefaultHasher::new();
    for file in files {
        fs::read(&file)?.hash(&mut sources);
        file.hash(&mut sources);
    }
    println!("cargo::rustc-env=TASUKI_SOURCES={:016x}", sources.finish());
    Ok(())
}

fn find(dir: &Path, files: &mut Vec<PathBuf>) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if path.is_dir() { find(&path, files)? } else { files.push(path) }
    }
    Ok(())
}
