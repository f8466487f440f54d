//! The lab's directory. It must be private to this user, and only files that a lab creates are ever removed
//! from it.

use std::{
    env,
    ffi::OsStr,
    fs,
    fs::{DirBuilder, File, OpenOptions, Permissions},
    io,
    os::unix::fs::{DirBuilderExt as _, MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _},
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use rustix::fs::{FlockOperation, flock};

use super::{error::LabError, state::SERVERS};

/// The maximum length of a Unix socket path.
const MAX_SOCKET_PATH_LEN: usize = 107;
const LOCK_FILE: &str = "lab.lock";

/// The given directory, or a per-user default in the runtime or temporary directory.
pub(super) fn choose(given: Option<&Path>) -> Result<PathBuf, LabError> {
    let dir = match given {
        Some(given) => given.to_owned(),
        None => match env::var_os("XDG_RUNTIME_DIR").map(PathBuf::from).filter(|d| is_own_dir(d)) {
            Some(run) => run.join("tasuki-lab"),
            None => env::temp_dir().join(format!("tasuki-lab-{}", nix::unistd::getuid())),
        },
    };
    // Absolute, because guards change their working directory.
    std::path::absolute(&dir).map_err(|error| unusable(&dir, error.to_string()))
}

fn is_own_dir(dir: &Path) -> bool {
    fs::metadata(dir).is_ok_and(|meta| meta.is_dir() && meta.uid() == nix::unistd::getuid().as_raw())
}

fn unusable(path: &Path, why: impl Into<String>) -> LabError {
    LabError::Folder { place: path.to_owned(), why: why.into() }
}

/// Creates the directory, or accepts an existing one of this user that holds only lab files.
pub(super) fn prepare(dir: &Path) -> Result<(), LabError> {
    let longest = dir.join("kiki").join("tasuki.sock").as_os_str().len();
    if longest > MAX_SOCKET_PATH_LEN {
        return Err(unusable(dir, format!("its path is {} bytes too long", longest - MAX_SOCKET_PATH_LEN)));
    }
    match DirBuilder::new().mode(0o700).create(dir) {
        Ok(()) => return Ok(()),
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
        Err(error) => return Err(unusable(dir, error.to_string())),
    }
    // Do not follow symlinks: /tmp is world-writable.
    let meta = fs::symlink_metadata(dir).map_err(|error| unusable(dir, error.to_string()))?;
    if !meta.is_dir() {
        return Err(unusable(dir, "it exists and is not a directory"));
    }
    if meta.uid() != nix::unistd::getuid().as_raw() {
        return Err(unusable(dir, "it belongs to another user"));
    }
    let entries = fs::read_dir(dir).map_err(|error| unusable(dir, error.to_string()))?;
    for entry in entries {
        let name = entry.map_err(|error| unusable(dir, error.to_string()))?.file_name();
        if !is_ours(&name) {
            return Err(unusable(dir, format!("it holds {:?}, which is not a lab's", name.display())));
        }
    }
    fs::set_permissions(dir, Permissions::from_mode(0o700)).map_err(|error| unusable(dir, error.to_string()))
}

/// Whether a lab creates a file of this name.
fn is_ours(name: &OsStr) -> bool {
    let name = name.to_string_lossy();
    let file = ["lab.json", "lab.json.new", LOCK_FILE, "lab.sock", "cluster.toml"];
    let of_server = |server: &str| {
        name.strip_prefix(server).is_some_and(|rest| ["", ".log", ".cuts", ".cuts.new"].contains(&rest))
    };
    file.contains(&&*name) || SERVERS.iter().any(|server| of_server(server))
}

/// Removes the lab's files, and the directory if it is then empty.
pub(super) fn remove(dir: &Path) -> Result<(), LabError> {
    let failed = |error| LabError::io(format!("removing {}", dir.display()))(error);
    let entries = match fs::read_dir(dir) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(failed(error)),
    };
    let mut paths = entries
        .filter_map(|entry| entry.map(|entry| is_ours(&entry.file_name()).then(|| entry.path())).transpose())
        .collect::<io::Result<Vec<PathBuf>>>()
        .map_err(failed)?;
    // Remove the lock last, so that others see the lab as busy until then.
    paths.sort_by_key(|path| path.ends_with(LOCK_FILE));
    for path in paths {
        let is_dir = fs::symlink_metadata(&path).is_ok_and(|meta| meta.is_dir());
        let removed = if is_dir { fs::remove_dir_all(&path) } else { fs::remove_file(&path) };
        match removed {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(failed(error)),
            _ => {}
        }
    }
    match fs::remove_dir(dir) {
        // Files that are not the lab's stay.
        Err(error) if error.kind() == io::ErrorKind::DirectoryNotEmpty => Ok(()),
        other => other.map_err(failed),
    }
}

/// An `flock` that the main process holds for its lifetime; the kernel releases it on any exit.
#[derive(Debug)]
pub(super) struct Lock(#[expect(dead_code, reason = "held until dropped")] File);

impl Lock {
    /// Creates and takes the lock for a new lab. `None` when another process holds it.
    pub(super) fn create(dir: &Path) -> Result<Option<Self>, LabError> {
        Self::open(dir, true)
    }

    /// Takes the lock for a subcommand. `None` when the main process holds it.
    pub(super) fn try_acquire(dir: &Path) -> Result<Option<Self>, LabError> {
        Self::open(dir, false)
    }

    fn open(dir: &Path, create: bool) -> Result<Option<Self>, LabError> {
        let path = dir.join(LOCK_FILE);
        let failed = |error| LabError::io(format!("locking {}", path.display()))(error);
        let file = OpenOptions::new().write(true).create(create).truncate(false).mode(0o600).open(&path);
        let file = file.map_err(failed)?;
        match flock(&file, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => {}
            Err(rustix::io::Errno::WOULDBLOCK) => return Ok(None),
            Err(error) => return Err(failed(error.into())),
        }
        // It may have been removed, with its lab, since it was opened.
        let same = |now: fs::Metadata| file.metadata().is_ok_and(|held| held.ino() == now.ino());
        if fs::metadata(&path).is_ok_and(same) {
            Ok(Some(Self(file)))
        } else {
            Err(failed(io::ErrorKind::NotFound.into()))
        }
    }

    /// Waits for the lock while the main process shuts down. `None` when the lab is gone, or on timeout.
    pub(super) fn acquire_within(dir: &Path, timeout: Duration) -> Result<Option<Self>, LabError> {
        let end = Instant::now() + timeout;
        loop {
            match Self::try_acquire(dir) {
                Ok(None) if Instant::now() < end => std::thread::sleep(Duration::from_millis(20)),
                Err(LabError::Io { source, .. }) if source.kind() == io::ErrorKind::NotFound => {
                    return Ok(None);
                }
                other => return other,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn only_what_a_lab_made_is_removed() {
        let outer = tempfile::tempdir().unwrap();
        let dir = outer.path().join("lab");
        prepare(&dir).unwrap();
        assert_eq!(fs::metadata(&dir).unwrap().permissions().mode() & 0o777, 0o700);
        fs::create_dir_all(dir.join("kiki/registry")).unwrap();
        fs::write(dir.join("kiki.log"), "x").unwrap();
        fs::write(dir.join("thesis.txt"), "x").unwrap();
        remove(&dir).unwrap();
        let left: Vec<_> = fs::read_dir(&dir).unwrap().map(|entry| entry.unwrap().file_name()).collect();
        assert_eq!(left, ["thesis.txt"]);
        assert!(prepare(&dir).unwrap_err().to_string().contains("thesis.txt"));
        fs::remove_file(dir.join("thesis.txt")).unwrap();
        prepare(&dir).unwrap();
        remove(&dir).unwrap();
        assert!(!dir.exists());
    }

    #[test]
    fn an_unusable_directory_is_refused() {
        let outer = tempfile::tempdir().unwrap();
        let link = outer.path().join("link");
        std::os::unix::fs::symlink(outer.path(), &link).unwrap();
        assert!(prepare(&link).unwrap_err().to_string().contains("is not a directory"));
        let long = outer.path().join("x".repeat(100));
        assert!(prepare(&long).unwrap_err().to_string().contains("too long"));
        assert!(prepare(&outer.path().join("a/b")).is_err());
    }

    #[test]
    fn one_process_holds_the_lock() {
        let dir = tempfile::tempdir().unwrap();
        let held = Lock::create(dir.path()).unwrap();
        assert!(held.is_some() && Lock::try_acquire(dir.path()).unwrap().is_none());
        drop(held);
        assert!(Lock::try_acquire(dir.path()).unwrap().is_some());
    }

    #[test]
    fn the_lock_goes_with_the_lab() {
        let outer = tempfile::tempdir().unwrap();
        let dir = outer.path().join("lab");
        prepare(&dir).unwrap();
        let _held = Lock::create(&dir).unwrap().unwrap();
        let waiting = std::thread::scope(|scope| {
            let waiting = scope.spawn(|| Lock::acquire_within(&dir, Duration::from_secs(20)));
            remove(&dir).unwrap();
            waiting.join().unwrap()
        });
        assert!(waiting.unwrap().is_none() && !dir.exists());
    }
}
