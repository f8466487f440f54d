//! Writes a temporary file beside the target, and renames it.

use std::{
    fs::{self, File, OpenOptions, Permissions},
    io::{self, Write as _},
    os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _, fchown},
    path::{Path, PathBuf},
};

/// What a power loss may leave of a write that has returned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// Anything, even an empty file. Nothing is synced, which suits files that matter for one boot only.
    None,
    /// The old content or the new one. The file is synced, but not its directory.
    OldOrNew,
    /// Only the new content.
    Full,
}

/// How to replace one file. By default the write is fully durable, and the umask decides the mode.
#[derive(Debug)]
#[must_use]
pub struct AtomicFile<'a> {
    path: &'a Path,
    temporary: PathBuf,
    durability: Durability,
    is_private: bool,
    mode: Option<u32>,
    owner: Option<(u32, u32)>,
}

impl<'a> AtomicFile<'a> {
    pub fn new(path: &'a Path) -> Self {
        let is_taken = path.extension().is_some_and(|extension| extension == "new");
        let temporary = path.with_extension(if is_taken { "new.new" } else { "new" });
        Self { path, temporary, durability: Durability::Full, is_private: false, mode: None, owner: None }
    }

    /// Names the temporary file, whose default is the path with the extension `new`, or `new.new` if it has that already.
    /// Whatever has that name is removed, so a crash leaves at most one.
    pub fn via(self, temporary: PathBuf) -> Self {
        Self { temporary, ..self }
    }

    pub fn durability(self, durability: Durability) -> Self {
        Self { durability, ..self }
    }

    /// Lets only the owner read the file, from its creation on.
    pub fn private(self) -> Self {
        Self { is_private: true, ..self }
    }

    /// Sets exactly this mode, whatever the umask is. Until the file is complete, it is private.
    pub fn mode(self, mode: u32) -> Self {
        Self { mode: Some(mode), ..self.private() }
    }

    pub fn owner(self, user: u32, group: u32) -> Self {
        Self { owner: Some((user, group)), ..self }
    }

    /// # Errors
    /// When the directory cannot be written. The file then has its old content, unless only the last sync has failed.
    pub fn write(&self, content: &[u8]) -> io::Result<()> {
        // One that a crash has left may be read-only, readable by others, or a link.
        match fs::remove_file(&self.temporary) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        let mode = if self.is_private { 0o600 } else { 0o666 };
        let file = OpenOptions::new().write(true).create_new(true).mode(mode).open(&self.temporary)?;
        if let Err(error) = self.fill(file, content).and_then(|()| fs::rename(&self.temporary, self.path)) {
            // The disk may be full. If this fails too, the next write removes the file.
            drop(fs::remove_file(&self.temporary));
            return Err(error);
        }
        if self.durability == Durability::Full {
            let directory = self.path.parent().filter(|parent| !parent.as_os_str().is_empty());
            File::open(directory.unwrap_or(Path::new(".")))?.sync_all()?;
        }
        Ok(())
    }

    fn fill(&self, mut file: File, content: &[u8]) -> io::Result<()> {
        file.write_all(content)?;
        if let Some((user, group)) = self.owner {
            let created = file.metadata()?;
            if (created.uid(), created.gid()) != (user, group) {
                fchown(&file, Some(user), Some(group))?;
            }
        }
        if let Some(mode) = self.mode {
            file.set_permissions(Permissions::from_mode(mode))?;
        }
        if self.durability == Durability::None { Ok(()) } else { file.sync_all() }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::os::unix::fs::symlink;

    use super::*;

    fn mode_of(path: &Path) -> u32 {
        fs::metadata(path).unwrap().mode() & 0o777
    }

    #[test]
    fn a_reader_of_the_old_file_keeps_its_content() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("state.json");
        fs::write(&path, "old").unwrap();
        let reader = File::open(&path).unwrap();
        AtomicFile::new(&path).mode(0o777).write(b"new").unwrap();
        assert_eq!(io::read_to_string(reader).unwrap(), "old");
        assert_eq!((fs::read(&path).unwrap(), mode_of(&path)), (b"new".to_vec(), 0o777));
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }

    #[test]
    fn a_file_is_never_its_own_temporary_file() {
        for name in ["state", "state.json", "state.new"] {
            assert_ne!(AtomicFile::new(Path::new(name)).temporary, Path::new(name));
        }
    }

    #[test]
    fn a_leftover_temporary_file_passes_on_neither_its_mode_nor_its_target() {
        let dir = tempfile::tempdir().unwrap();
        let (path, other) = (dir.path().join("key"), dir.path().join("other"));
        AtomicFile::new(&other).mode(0o644).write(b"untouched").unwrap();
        symlink(&other, dir.path().join("key.new")).unwrap();
        AtomicFile::new(&path).private().write(b"secret").unwrap();
        assert_eq!((fs::read(&other).unwrap(), mode_of(&path)), (b"untouched".to_vec(), 0o600));
    }

    #[test]
    fn a_failed_write_leaves_no_temporary_file() {
        let dir = tempfile::tempdir().unwrap();
        let (path, temporary) = (dir.path().join("directory"), dir.path().join(".unfinished"));
        fs::create_dir(&path).unwrap();
        assert!(AtomicFile::new(&path).via(temporary.clone()).write(b"content").is_err());
        assert!(path.is_dir() && !temporary.exists());
    }
}
