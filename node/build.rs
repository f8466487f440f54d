//! Names the file from which `src/main.rs` includes the commit for `tasuki --version`.
//!
//! `TASUKI_COMMIT` overrides the repository, for builds from a source archive. Only a repository at the root of the
//! workspace counts. Its files are read directly, because `cargo install --git` needs no `git` program.

use std::{
    env, fs, io,
    path::{Path, PathBuf},
};

enum Commit {
    Id(String),
    /// The file of the current branch. Including it makes a new commit recompile only the binary, whereas running
    /// this script again recompiles the library and all that depends on it.
    Branch(PathBuf),
}

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-env-changed=TASUKI_COMMIT");
    let commit = env::var("TASUKI_COMMIT").ok().map(Commit::Id).or_else(checked_out);
    let file = match commit.unwrap_or(Commit::Id(String::new())) {
        // Relative to `src/`.
        Commit::Branch(file) => Path::new("..").join(file),
        Commit::Id(id) => {
            let file = Path::new(&env::var_os("OUT_DIR").unwrap_or_default()).join("commit");
            fs::write(&file, id)?;
            file
        }
    };
    println!("cargo::rustc-env=TASUKI_COMMIT_FILE={}", file.display());
    Ok(())
}

fn checked_out() -> Option<Commit> {
    let root = Path::new("..");
    // In a worktree or a submodule, `.git` is a file that names the directory.
    let git = match read(&root.join(".git")) {
        Some(link) => root.join(link.strip_prefix("gitdir: ")?),
        None => root.join(".git"),
    };
    let head = read(&git.join("HEAD"))?;
    let Some(branch) = head.strip_prefix("ref: ") else { return Some(Commit::Id(head)) };
    let common = git.join(read(&git.join("commondir")).unwrap_or_default());
    let (file, packed) = (common.join(branch), read(&common.join("packed-refs")));
    // `git gc` moves the branch into `packed-refs`, which Cargo can watch only if it exists.
    if file.is_file() && packed.is_some() {
        return Some(Commit::Branch(file));
    }
    let id = read(&file).or_else(|| {
        watch(&common.join("refs/heads"));
        packed?.lines().find_map(|line| Some(line.strip_suffix(branch)?.strip_suffix(' ')?.to_owned()))
    });
    id.map(Commit::Id)
}

fn read(file: &Path) -> Option<String> {
    let text = fs::read_to_string(file).ok()?;
    watch(file);
    Some(text.trim().to_owned())
}

fn watch(path: &Path) {
    println!("cargo::rerun-if-changed={}", path.display());
}
