//! The baseline for a block device over a file.

use std::{
    io,
    path::{Path, PathBuf},
    process::Command,
};

use super::run;

/// A loop device with direct I/O, and the block size of a mirrored disk.
pub struct LoopDevice {
    pub path: PathBuf,
}

impl LoopDevice {
    pub fn attach(file: &Path) -> io::Result<Self> {
        Self::attach_by(Command::new("losetup"), file)
    }

    pub fn attach_by(mut losetup: Command, file: &Path) -> io::Result<Self> {
        let args = ["--find", "--show", "--direct-io=on", "--sector-size=4096"];
        Ok(Self { path: run(losetup.args(args).arg(file))?.trim().into() })
    }
}

impl Drop for LoopDevice {
    fn drop(&mut self) {
        if let Err(error) = run(Command::new("losetup").arg("--detach").arg(&self.path)) {
            eprintln!("{error}");
        }
    }
}
