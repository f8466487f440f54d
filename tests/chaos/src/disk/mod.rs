//! A block device that can be slow, hang, fail and lose its unflushed writes: a loop device over a FUSE file.

mod fuse;
mod medium;

use std::{
    fs::File,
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
    /// The FUSE file, whose path is gone.
    file: File,
    holder: Child,
}

impl Disk {
    pub fn new(mebibytes: usize) -> io::Result<Self> {
        Self::of(Medium::new(mebibytes << 20))
    }

    pub(crate) fn of(medium: Medium) -> io::Result<Self> {
        let medium = Arc::new(medium);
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
        let opened = File::options().write(true).open(file.path());
        umount2(file.path(), MntFlags::MNT_DETACH)?;
        match attached? {
            (holder, Some(device)) => Ok(Self { device: device.into(), medium, file: opened?, holder }),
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
        // The kernel discards attributes that it fetches during a write, and then fails reads beyond the old size.
        self.file.set_len(self.medium.size() as u64)?;
        Command::new("losetup").arg("--set-capacity").arg(&self.device).output().map(drop)
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        self.medium.power_off(|_| false);
        let _closes_its_input = self.holder.wait();
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::{
        io::{Seek as _, SeekFrom},
        os::unix::fs::FileExt as _,
        sync::atomic::{AtomicBool, Ordering},
        thread,
    };

    use super::*;

    #[test]
    fn a_disk_that_grows_under_writes_can_be_read_to_its_end() {
        if let Some(why) = tasuki_tests::network::Lab::impossible() {
            return println!("skipped, because {why}");
        }
        let (disk, is_done) = (Disk::new(1).unwrap(), AtomicBool::new(false));
        let device = File::options().read(true).write(true).open(&disk.device).unwrap();
        let read_new_end = |mebibytes: u64| {
            disk.grow(1)?;
            assert_eq!((&device).seek(SeekFrom::End(0))?, mebibytes << 20);
            device.read_exact_at(&mut [0; 4096], (mebibytes << 20) - 4096)
        };
        thread::scope(|scope| {
            scope.spawn(|| {
                while !is_done.load(Ordering::Relaxed) && device.write_all_at(&[1; 1 << 16], 0).is_ok() {
                    device.sync_data().unwrap();
                }
            });
            let read = thread::scope(|inner| inner.spawn(|| (2..300).try_for_each(read_new_end)).join());
            is_done.store(true, Ordering::Relaxed);
            read.unwrap().unwrap();
        });
    }
}
