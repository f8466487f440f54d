//! The `loop` backend: a loop device over a FUSE file. Works on every kernel since 5.8.
//!
//! The file is a detached mount, and the loop device does direct I/O on it. If this process is killed, I/O on
//! the device fails. The next process removes the device once any file system on it is unmounted.

mod mount;
mod protocol;
mod server;

use std::{
    fs::File,
    io,
    os::fd::{AsFd, AsRawFd},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use tokio::{
    sync::watch,
    task::{JoinHandle, spawn_blocking},
};

pub(super) use mount::open_dev_fuse;

use self::server::{FileState, OneFile, serve};
use super::loop_device::{self, LoopDevice};
use crate::{
    block::VolumeHandle,
    export::submit::{BlockOp, submit_op},
};

/// How long the kernel may take to release an unused device.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a volume may take to answer its first request.
const FIRST_ANSWER_TIMEOUT: Duration = Duration::from_secs(60);

/// The loop driver syncs its file while it holds a lock for all loop devices of the machine. So a volume whose requests
/// wait must wait here instead. An error is an answer too.
async fn await_answer(handle: &VolumeHandle) -> io::Result<()> {
    let answer = tokio::time::timeout(FIRST_ANSWER_TIMEOUT, submit_op(handle, BlockOp::Flush)).await;
    let why = || format!("the volume has not answered a flush within {FIRST_ANSWER_TIMEOUT:?}");
    answer.map(drop).map_err(|_| io::Error::new(io::ErrorKind::TimedOut, why()))
}

/// A loop device over a FUSE file.
#[derive(Debug)]
pub(super) struct FileDevice {
    device: Option<Arc<LoopDevice>>,
    node: PathBuf,
    server: JoinHandle<()>,
    stage: watch::Receiver<FileState>,
    file: Arc<OneFile>,
}

impl FileDevice {
    /// Creates both. `record` is called with the device node before it is claimed.
    pub(super) async fn attach(
        handle: VolumeHandle,
        name: &str,
        is_read_only: bool,
        record: impl Fn(&Path) -> io::Result<()> + Send + 'static,
    ) -> io::Result<Self> {
        await_answer(&handle).await?;
        let kernel = open_dev_fuse()?;
        let mount = mount::mount(kernel.as_fd())?;
        let file = Arc::new(OneFile::new(handle.size.clone()));
        // Use the backing disk's block size, so that a file system created there still fits.
        let block = handle.block.clamp(512, 4096).next_power_of_two();
        let (stage_tx, stage) = watch::channel(FileState::Serving);
        let server = tokio::spawn(serve(kernel, handle, file.clone(), stage_tx));
        let name = loop_device::name_of(name);
        let made = spawn_blocking(move || {
            let opened = mount::open_file(mount.as_fd())?;
            drop(mount);
            LoopDevice::bind(&opened, &name, block, is_read_only, record)
        });
        match made.await.map_err(io::Error::other).and_then(|made| made) {
            Ok(device) => {
                let node = device.node().to_owned();
                Ok(Self { device: Some(Arc::new(device)), node, server, stage, file })
            }
            Err(error) => {
                server.abort();
                Err(error)
            }
        }
    }

    pub(super) fn node(&self) -> &Path {
        &self.node
    }

    /// Waits until the device is gone, and returns the reason.
    pub(super) async fn wait_gone(&self) -> String {
        let mut stage = self.stage.clone();
        match stage.wait_for(|stage| *stage != FileState::Serving).await.as_deref() {
            Ok(FileState::Ended(why)) => why.clone(),
            Ok(_) => format!("{} was detached by another program", self.node.display()),
            Err(_) => "the task that served it has stopped".to_owned(),
        }
    }

    /// Resizes the file, and with it the device.
    pub(super) async fn resize(&self, size: u64) -> io::Result<()> {
        self.file.size.set(size);
        let Some(device) = self.device.clone() else { return Ok(()) };
        spawn_blocking(move || device.refresh_size()).await.map_err(io::Error::other)?
    }

    /// Syncs and detaches. `Ok(false)` means that it was opened again meanwhile: it disappears with its last
    /// user, and another call waits for that.
    pub(super) async fn detach(&mut self) -> io::Result<bool> {
        if let Some(device) = self.device.take() {
            spawn_blocking(move || device.sync_and_detach()).await.map_err(io::Error::other)??;
        }
        let mut stage = self.stage.clone();
        let released = stage.wait_for(|stage| *stage != FileState::Serving);
        Ok(tokio::time::timeout(RELEASE_TIMEOUT, released).await.is_ok())
    }

    /// Stops serving the file first, so that pending I/O fails.
    pub(super) async fn force_detach(&mut self) -> io::Result<()> {
        self.server.abort();
        // It was aborted, so its result does not matter.
        let _ended = (&mut self.server).await;
        let Some(device) = self.device.take() else { return Ok(()) };
        spawn_blocking(move || device.clear()).await.map_err(io::Error::other)?
    }
}

impl Drop for FileDevice {
    fn drop(&mut self) {
        self.server.abort();
    }
}

/// The descriptor as the loop driver takes it.
pub(super) fn descriptor(file: &File) -> u32 {
    u32::try_from(file.as_raw_fd()).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::block::{Request, Size};

    #[tokio::test]
    async fn no_loop_device_is_claimed_for_a_volume_that_does_not_answer() {
        let (requests, mut unanswered) = tokio::sync::mpsc::channel(1);
        let handle = VolumeHandle { size: Size::of(1 << 20), block: 4096, requests };
        let attach = FileDevice::attach(handle, "silent", false, |_| Err(io::Error::other("it was claimed")));
        assert!(tokio::time::timeout(Duration::from_millis(500), attach).await.is_err());
        assert!(matches!(unanswered.try_recv(), Ok(Request::Flush { .. })));
    }
}
