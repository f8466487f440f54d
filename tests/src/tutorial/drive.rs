//! A blank drive for a machine.

use std::{fs::File, io, path::PathBuf, process::Command};

use super::run;

/// A loop device on a sparse file. The kernel detaches it at its last close, so a killed test leaves nothing.
#[derive(Debug)]
pub(super) struct Drive {
    pub device: PathBuf,
    _keeps_it_attached: File,
}

impl Drive {
    pub fn new(bytes: u64) -> io::Result<Self> {
        let file = tempfile::NamedTempFile::new()?;
        file.as_file().set_len(bytes)?;
        let attached = run(Command::new("losetup").args(["--find", "--show"]).arg(file.path()));
        let device = PathBuf::from(attached.map_err(io::Error::other)?);
        let open = File::open(&device)?;
        run(Command::new("losetup").arg("--detach").arg(&device)).map_err(io::Error::other)?;
        Ok(Self { device, _keeps_it_attached: open })
    }
}
