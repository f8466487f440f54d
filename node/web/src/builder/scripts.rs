//! Script templates, and the script files in a configuration's directory.

use std::{
    fs, io,
    os::unix::fs::PermissionsExt as _,
    path::{Component, Path},
};

use tasuki_config::form::program;
use tasuki_files::internal::{AtomicFile, Durability};

use crate::language::msg;

/// The size limit, in bytes, for a script that is edited in the browser.
const MAX_SCRIPT_BYTES: u64 = 64 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Template {
    Start,
    Stop,
    PostgresStart,
    PostgresStop,
}

impl Template {
    pub const ALL: [(&str, &str, Self); 4] = [
        ("start", msg!("start any program"), Self::Start),
        ("stop", msg!("stop any program"), Self::Stop),
        ("postgres-start", msg!("start PostgreSQL"), Self::PostgresStart),
        ("postgres-stop", msg!("stop PostgreSQL"), Self::PostgresStop),
    ];

    pub fn of(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|(own, ..)| *own == name).map(|(.., template)| template)
    }

    pub fn text(self) -> &'static str {
        match self {
            Self::Start => include_str!("../../../../deploy/scripts/generic/start.sh"),
            Self::Stop => include_str!("../../../../deploy/scripts/generic/stop.sh"),
            Self::PostgresStart => include_str!("../../../../deploy/scripts/postgres/start.sh"),
            Self::PostgresStop => include_str!("../../../../deploy/scripts/postgres/stop.sh"),
        }
    }
}

/// Whether a relative path stays inside its base directory.
pub fn is_beside(path: &str) -> bool {
    let parts = Path::new(path).components();
    !path.is_empty()
        && !path.contains('\0')
        && parts.into_iter().all(|part| matches!(part, Component::Normal(_)))
}

/// The path for a resource's new script.
pub fn path_for(resource: &str, key: &str) -> String {
    let plain = |text: &str| -> String {
        text.chars().map(|c| if c.is_alphanumeric() || c == '-' || c == '_' { c } else { '-' }).collect()
    };
    let resource = if resource.is_empty() { "new" } else { resource };
    format!("scripts/{}-{}.sh", plain(resource), plain(key))
}

/// The script that a command runs, if that is in the configuration's directory.
pub fn of_command(command: &str) -> Option<String> {
    let path = program(command)?.trim_start_matches("./").to_owned();
    (path.contains('/') && is_beside(&path)).then_some(path)
}

/// Reads a script; `None` if it is missing, too large or not text.
pub fn read(dir: &Path, path: &str) -> Option<String> {
    let file = dir.join(path);
    let fits = fs::metadata(&file).is_ok_and(|meta| meta.is_file() && meta.len() <= MAX_SCRIPT_BYTES);
    fits.then(|| fs::read_to_string(file).ok())?
}

/// Replaces a file atomically.
///
/// # Errors
/// If the file cannot be written.
pub fn write(file: &Path, text: &str, mode: u32) -> io::Result<()> {
    // Writes through a symbolic link instead of replacing it.
    let file = &file.canonicalize().unwrap_or_else(|_| file.to_owned());
    let dir = file.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
    fs::create_dir_all(dir)?;
    let mut name = file.file_name().unwrap_or_default().to_owned();
    name.push(format!(".{}.new", std::process::id()));
    let mode = fs::metadata(file).map_or(mode, |meta| meta.permissions().mode() | mode & 0o111);
    AtomicFile::new(file)
        .via(dir.join(name))
        .durability(Durability::OldOrNew)
        .mode(mode)
        .write(text.as_bytes())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn only_files_of_the_directory_are_touched() {
        for inside in ["scripts/start.sh", "x", "名/前.sh"] {
            assert!(is_beside(inside), "{inside}");
        }
        for outside in ["", "/etc/passwd", "../x", "scripts/../../x", "./x", "a\0"] {
            assert!(!is_beside(outside), "{outside}");
        }
        assert_eq!(path_for("it's/db", "start"), "scripts/it-s-db-start.sh");
        assert!(is_beside(&path_for("..", "stop")) && is_beside(&path_for("", "stop")));
        assert_eq!(of_command("./scripts/a.sh 'b c'").as_deref(), Some("scripts/a.sh"));
        for none in ["postgres -D /x", "/usr/bin/x", "../x.sh", "'never closed", ""] {
            assert_eq!(of_command(none), None, "{none}");
        }
    }

    #[test]
    fn a_file_is_replaced_as_a_whole_and_keeps_who_may_read_it() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("scripts/a.sh");
        write(&file, "one", 0o755).unwrap();
        fs::set_permissions(&file, fs::Permissions::from_mode(0o700)).unwrap();
        write(&file, "two", 0o755).unwrap();
        let mode = fs::metadata(&file).unwrap().permissions().mode() & 0o777;
        assert_eq!((fs::read_to_string(&file).unwrap().as_str(), mode), ("two", 0o711));
        assert_eq!(fs::read_dir(dir.path().join("scripts")).unwrap().count(), 1);
        assert_eq!(read(dir.path(), "scripts/a.sh").as_deref(), Some("two"));
        assert_eq!(read(dir.path(), "scripts"), None);
    }
}
