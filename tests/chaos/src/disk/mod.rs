//! A block device that can be slow, hang, fail and lose its unflushed writes: a loop device over a FUSE file.

mod fuse;
mod medium;

use std::{
    io::{self, BufRead as _, BufReader},
    path::PathBuf,
    process::{Child, Command, Stdio},
    sync::Arc,
};

use nix::mount::{MntFlags, umount2};

pub use self::medium::{Health, Image, Medium};

/// Attaches a loop device, and holds it open until its input closes. A device that is detached while it is open goes
/// with its last user, so a killed test leaves none behind.
const HOLDER: &str = r#"
device=$(losetup --find --show --direct-io=on --sector-size 512 "$0") && exec 3<"$device" && losetup --detach "$device" &&
    echo "$device" && exec cat"#;

#[derive(Debug)]
pub struct Disk {
    pub device: PathBuf,
    pub medium: Arc<Medium>,
    holder: Child,
}

impl Disk {
    pub fn new(mebibytes: usize) -> io::Result<Self> {
        let medium = Arc::new(Medium::new(mebibytes << 20));
        let file = tempfile::NamedTempFile::new()?;
        fuse::mount(&medium, file.path())?;
        let mut command = Command::new("sh");
        let spawned = command
            .args(["-c", HOLDER])
            .arg(file.path())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn();
        let attached = spawned.map(|mut holder| {
            let device = holder.stdout.take().and_then(|output| BufReader::new(output).lines().next()?.ok());
            (holder, device)
        });
        umount2(file.path(), MntFlags::MNT_DETACH)?;
        match attached? {
            (holder, Some(device)) => Ok(Self { device: device.into(), medium, holder }),
            (mut holder, None) => Err(io::Error::other(format!("losetup ended with {}", holder.wait()?))),
        }
    }

    /// Drops what the host's kernel has cached of the device, as a reboot would. Call it while the medium is off, so
    /// that no dirty page reaches it.
    pub fn drop_page_cache(&self) -> io::Result<()> {
        Command::new("blockdev").arg("--flushbufs").arg(&self.device).stderr(Stdio::null()).status().map(drop)
    }

    pub fn grow(&self, mebibytes: usize) -> io::Result<()> {
        self.medium.grow(mebibytes << 20);
        // The first command makes the kernel fetch the file's attributes.
        let mut command = Command::new("sh");
        command.args(["-c", r#"losetup "$0" && losetup --set-capacity "$0""#]).arg(&self.device);
        command.output().map(drop)
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        self.medium.power_off(|_| false);
        let _closes_its_input = self.holder.wait();
    }
}
