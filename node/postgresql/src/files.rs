//! Durable file operations whose errors name their path.

use std::{
    fs::{self, File},
    io,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
};

use tasuki_files::internal::AtomicFile;

/// Marks an unfinished file or directory, which may be deleted. An operator may use `.new`.
pub(crate) const UNFINISHED: &str = ".tasuki-new";

pub(crate) fn at(path: &Path) -> impl FnOnce(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

/// `None` if the file is missing. A configuration file may be in any encoding, so each byte becomes one character.
pub(crate) fn read(path: &Path) -> io::Result<Option<String>> {
    match fs::read(path) {
        Ok(bytes) => Ok(Some(bytes.into_iter().map(char::from).collect())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(at(path)(error)),
    }
}

/// Text in the form in which [`read`] returns it.
pub(crate) fn bytewise(text: &str) -> String {
    text.bytes().map(char::from).collect()
}

/// Replaces a file atomically with text in the form of [`read`]. Returns whether it has changed.
pub(crate) fn write(path: &Path, text: &str) -> io::Result<bool> {
    if read(path)?.as_deref() == Some(text) {
        return Ok(false);
    }
    let mut file = AtomicFile::new(path).via(with_suffix(path, UNFINISHED));
    if let Ok(old) = fs::metadata(path) {
        file = file.mode(old.mode());
    }
    let bytes: Vec<u8> = text.chars().map(|c| u8::try_from(c).unwrap_or(b'?')).collect();
    file.write(&bytes).map(|()| true).map_err(at(path))
}

/// Does nothing, and in particular writes nothing, if the file is missing.
pub(crate) fn remove(path: &Path) -> io::Result<()> {
    if path.symlink_metadata().is_err() {
        return Ok(());
    }
    fs::remove_file(path).map_err(at(path))?;
    sync_parent(path)
}

pub(crate) fn remove_tree(path: &Path) -> io::Result<()> {
    if path.exists() { fs::remove_dir_all(path).map_err(at(path)) } else { Ok(()) }
}

pub(crate) fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to).map_err(at(from))?;
    sync_parent(to).and_then(|()| sync_parent(from))
}

pub(crate) fn copy_into(file: &Path, directory: &Path) -> io::Result<()> {
    let copy = directory.join(file.file_name().unwrap_or_default());
    let temporary = with_suffix(&copy, UNFINISHED);
    fs::create_dir_all(directory).map_err(at(directory))?;
    fs::copy(file, &temporary).and_then(|_| File::open(&temporary)?.sync_all()).map_err(at(&temporary))?;
    rename(&temporary, &copy).and_then(|()| sync_parent(directory))
}

/// The names in a directory, in order; none if it is missing.
pub(crate) fn names(directory: &Path) -> Vec<String> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let mut names: Vec<String> = entries.filter_map(|entry| entry.file_name().into_string().ok()).collect();
    names.sort();
    names
}

pub(crate) fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}

fn sync_parent(path: &Path) -> io::Result<()> {
    let parent = path.parent().unwrap_or(path);
    File::open(parent).and_then(|directory| directory.sync_all()).map_err(at(parent))
}
