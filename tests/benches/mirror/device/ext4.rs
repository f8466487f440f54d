//! A new ext4 file system on a device.

use std::{
    io,
    path::{Path, PathBuf},
    process::Command,
};

use tempfile::TempDir;

use super::run;

/// Discarding or zeroing would leave unwritten extents in the file below.
pub fn make_and_mount(mut shell: Command, device: &Path, mount: &Path) -> io::Result<()> {
    let script = r#"mkfs.ext4 -qF -E nodiscard,lazy_itable_init,lazy_journal_init "$1"
                    mount -o noinit_itable "$1" "$2""#;
    run(shell.args(["-ec", script, "sh"]).args([device, mount])).map(drop)
}

/// Mounted on the host until it is dropped.
pub struct Ext4(TempDir);

impl Ext4 {
    pub fn on(device: &Path) -> io::Result<Self> {
        let mount = tempfile::tempdir()?;
        make_and_mount(Command::new("sh"), device, mount.path())?;
        Ok(Self(mount))
    }

    pub fn file(&self) -> PathBuf {
        self.0.path().join("log")
    }
}

impl Drop for Ext4 {
    fn drop(&mut self) {
        if let Err(error) = run(Command::new("umount").arg(self.0.path())) {
            eprintln!("{error}");
        }
    }
}
