//! Installs and removes the symlinks of the compatibility commands, without touching other files.

use std::{
    env, fs, io,
    os::unix::fs::{PermissionsExt as _, symlink},
    path::{Path, PathBuf},
};

use serde::Serialize;
use tasuki_app::AppError;

use super::COMPAT_COMMANDS;
use crate::Context;

/// The outcome for each command name.
#[derive(Debug, Default, PartialEq, Eq, Serialize)]
struct LinkReport {
    /// Links that were created or removed.
    done: Vec<&'static str>,
    /// Links that already existed.
    there: Vec<&'static str>,
    /// Names that were skipped, with the reason.
    left: Vec<(&'static str, String)>,
}

pub(super) fn install(context: &Context, dir: &Path, program: Option<PathBuf>) -> Result<(), AppError> {
    let program = match program {
        Some(program) => program,
        None => env::current_exe().map_err(|error| AppError::File(format!("this program: {error}")))?,
    };
    let path = env::var_os("PATH").unwrap_or_default();
    let elsewhere: Vec<PathBuf> = env::split_paths(&path).collect();
    let done = create_links(dir, &program, &elsewhere).map_err(|error| file_error(dir, &error))?;
    context.out.show(&done, |done| render_report(done, "created", dir))
}

pub(super) fn remove(context: &Context, dir: &Path) -> Result<(), AppError> {
    let done = remove_links(dir).map_err(|error| file_error(dir, &error))?;
    context.out.show(&done, |done| render_report(done, "removed", dir))
}

fn file_error(dir: &Path, error: &io::Error) -> AppError {
    AppError::File(format!("{}: {error}", dir.display()))
}

fn create_links(dir: &Path, program: &Path, elsewhere: &[PathBuf]) -> io::Result<LinkReport> {
    fs::create_dir_all(dir)?;
    let mut done = LinkReport::default();
    for name in COMPAT_COMMANDS.iter().map(|command| command.name) {
        let link = dir.join(name);
        if fs::read_link(&link).is_ok_and(|to| to == program) {
            done.there.push(name);
        } else if fs::symlink_metadata(&link).is_ok() && !is_ours(&link) {
            done.left.push((name, format!("{} is not Tasuki's", link.display())));
        } else if let Some(other) = find_other_executable(name, dir, elsewhere) {
            // A link must not shadow the real command.
            done.left.push((name, format!("{} already exists", other.display())));
        } else {
            if is_ours(&link) {
                fs::remove_file(&link)?;
            }
            symlink(program, &link)?;
            done.done.push(name);
        }
    }
    Ok(done)
}

fn remove_links(dir: &Path) -> io::Result<LinkReport> {
    fs::metadata(dir)?;
    let mut done = LinkReport::default();
    for name in COMPAT_COMMANDS.iter().map(|command| command.name) {
        let link = dir.join(name);
        if is_ours(&link) {
            fs::remove_file(&link)?;
            done.done.push(name);
        } else if fs::symlink_metadata(&link).is_ok() {
            done.left.push((name, format!("{} is not Tasuki's", link.display())));
        }
    }
    Ok(done)
}

/// Whether this is a symlink to a file named `tasuki`, even a dangling one.
fn is_ours(link: &Path) -> bool {
    fs::read_link(link).is_ok_and(|to| to.file_name().is_some_and(|name| name == "tasuki"))
}

/// Another executable of this name on the `PATH`.
fn find_other_executable(name: &str, directory: &Path, elsewhere: &[PathBuf]) -> Option<PathBuf> {
    let here = fs::canonicalize(directory).ok();
    let found = elsewhere.iter().filter(|dir| fs::canonicalize(dir).ok() != here).map(|dir| dir.join(name));
    let runs = |file: &PathBuf| {
        fs::metadata(file).is_ok_and(|about| about.is_file() && about.permissions().mode() & 0o111 != 0)
    };
    found.filter(runs).find(|file| !is_ours(file))
}

fn render_report(done: &LinkReport, what: &str, dir: &Path) -> String {
    let mut lines = Vec::new();
    if !done.done.is_empty() {
        lines.push(format!("{what} in {}: {}", dir.display(), done.done.join(", ")));
    }
    if !done.there.is_empty() {
        lines.push(format!("already there: {}", done.there.join(", ")));
    }
    lines.extend(done.left.iter().map(|(name, why)| format!("{name} was skipped: {why}")));
    if lines.is_empty() {
        lines.push(format!("{} contains no Tasuki links", dir.display()));
    }
    lines.join("\n")
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn links_come_and_go_and_nothing_else_is_touched() {
        let dir = tempfile::tempdir().unwrap();
        let (links, real) = (dir.path().join("links"), dir.path().join("real"));
        let program = dir.path().join("tasuki");
        fs::create_dir_all(&links).unwrap();
        fs::create_dir_all(&real).unwrap();
        fs::write(links.join("clpcl"), "somebody's").unwrap();
        fs::write(real.join("clpgrp"), "the real one").unwrap();
        fs::set_permissions(real.join("clpgrp"), fs::Permissions::from_mode(0o755)).unwrap();
        let elsewhere = [links.clone(), real];

        let made = create_links(&links, &program, &elsewhere).unwrap();
        assert_eq!(made.done.len(), COMPAT_COMMANDS.len() - 2, "{made:?}");
        let left: Vec<&str> = made.left.iter().map(|(name, _)| *name).collect();
        assert_eq!(left, ["clpcl", "clpgrp"]);
        assert_eq!(fs::read_link(links.join("clpstat")).unwrap(), program);
        let again = create_links(&links, &program, &elsewhere).unwrap();
        assert_eq!((again.done.len(), again.there.len()), (0, COMPAT_COMMANDS.len() - 2));
        let moved = create_links(&links, Path::new("/elsewhere/tasuki"), &elsewhere).unwrap();
        assert_eq!(moved.done.len(), COMPAT_COMMANDS.len() - 2, "links follow the program");

        let gone = remove_links(&links).unwrap();
        assert_eq!(gone.done.len(), COMPAT_COMMANDS.len() - 2);
        let names: Vec<_> = fs::read_dir(&links).unwrap().map(|entry| entry.unwrap().file_name()).collect();
        assert_eq!(names, ["clpcl"]);
        assert_eq!(fs::read_to_string(links.join("clpcl")).unwrap(), "somebody's");
    }
}
