//! A shared disk for all servers: a file-backed loop device.

use std::{
    fs::File,
    io,
    path::{Path, PathBuf},
    process::Command,
    sync::Arc,
};

/// A loop device that is detached on drop.
pub struct SharedDisk {
    device: PathBuf,
    file: Arc<tempfile::NamedTempFile>,
}

impl SharedDisk {
    /// Creates a blank disk of `size` bytes. Fails if no loop device is available.
    pub fn new(size: u64) -> io::Result<Self> {
        let file = tempfile::NamedTempFile::new()?;
        File::options().write(true).open(file.path())?.set_len(size)?;
        Self::attach(Arc::new(file))
    }

    /// The same disk as another server's kernel has it, with a cache and a superblock of its own.
    pub fn attach_again(&self) -> io::Result<Self> {
        Self::attach(self.file.clone())
    }

    fn attach(file: Arc<tempfile::NamedTempFile>) -> io::Result<Self> {
        let made = Command::new("losetup").args(["--find", "--show"]).arg(file.path()).output()?;
        if !made.status.success() {
            return Err(io::Error::other(String::from_utf8_lossy(&made.stderr).trim().to_owned()));
        }
        let device = PathBuf::from(String::from_utf8_lossy(&made.stdout).trim());
        Ok(Self { device, file })
    }

    #[must_use]
    pub fn path(&self) -> &Path {
        &self.device
    }
}

impl Drop for SharedDisk {
    fn drop(&mut self) {
        match Command::new("losetup").arg("--detach").arg(&self.device).status() {
            Ok(status) if status.success() => {}
            other => println!("{} was not detached: {other:?}", self.device.display()),
        }
    }
}
