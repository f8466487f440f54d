//! The `ublk` backend: the kernel's user-space block driver (Linux 6.5 and later).
//!
//! If this process dies, the device either fails, or waits for the next one and reissues the requests that were in
//! flight (R34). It is identified by a mark derived from its volume's name.

mod abi;
mod queue;
mod ring;

use std::{
    fs::{self, File, OpenOptions},
    io,
    path::{Path, PathBuf},
    sync::Arc,
    thread,
    time::{Duration, Instant},
};

use tokio::{
    runtime::{Builder, Handle, RuntimeFlavor},
    sync::watch,
    task::{JoinHandle, spawn_blocking},
};

use self::abi::{Control, INFO_LEN, Info, QUEUE_DEPTH, control, parameters};
use super::isolated::run_isolated;
use crate::block::VolumeHandle;

/// How long the kernel may take to notice that a server is gone, and to show or hide a node.
const KERNEL_SETTLE_TIMEOUT: Duration = Duration::from_secs(15);
/// Retry interval during that time.
const RETRY_INTERVAL: Duration = Duration::from_millis(20);
/// The kernel's internal code, with which older drivers answer an unknown command.
const ENOTSUPP: i32 = 524;

/// A ublk device.
#[derive(Debug)]
pub(super) struct UblkDevice {
    number: u32,
    node: PathBuf,
    server: JoinHandle<()>,
    ended: watch::Receiver<Option<String>>,
}

impl UblkDevice {
    /// Creates a device, or recovers `left`, the node that an earlier process recorded.
    pub(super) async fn attach(
        handle: VolumeHandle,
        name: &str,
        left: Option<PathBuf>,
        outlives_process: bool,
        record: impl Fn(&Path) -> io::Result<()> + Send + 'static,
    ) -> io::Result<Self> {
        let mark = mark_of(name);
        let (size, block) = (handle.size.get(), handle.block.clamp(512, 4096).next_power_of_two());
        let prepared =
            spawn_blocking(move || prepare(mark, left.as_deref(), outlives_process, size, block, record));
        let PreparedDevice { number, recovers, node, device } =
            prepared.await.map_err(io::Error::other)??;
        let (ready_tx, mut ready) = watch::channel(false);
        let (ended_tx, ended) = watch::channel(None);
        let server = spawn_pinned(queue::serve(Arc::new(device), handle, ready_tx, ended_tx));
        let mut device = Self { number, node, server, ended };
        if ready.wait_for(|ready| *ready).await.is_err() {
            let why = device.wait_gone().await;
            return Err(io::Error::other(why));
        }
        // Reads the device's first blocks, so it must not run on the serving thread.
        let begun = spawn_blocking(move || {
            let command = if recovers { control::END_RECOVERY } else { control::START_DEVICE };
            send_control_isolated(
                command,
                Control { data: u64::from(std::process::id()), ..Control::for_device(number) },
            )?;
            if !recovers && let Err(error) = keep_one_tag_free(number) {
                tracing::warn!(number, %error, "cannot limit the queue of a ublk device");
            }
            Ok(())
        });
        match begun.await.map_err(io::Error::other).and_then(|begun| begun) {
            Ok(()) => Ok(device),
            Err(error) => {
                device.force_detach().await?;
                Err(error)
            }
        }
    }

    pub(super) fn node(&self) -> &Path {
        &self.node
    }

    /// Waits until the device is gone, and returns the reason.
    pub(super) async fn wait_gone(&self) -> String {
        let mut ended = self.ended.clone();
        match ended.wait_for(Option::is_some).await.as_deref() {
            Ok(Some(why)) => why.clone(),
            _ => "the task that served it has stopped".to_owned(),
        }
    }

    /// Needs Linux 6.16.
    pub(super) async fn resize(&self, size: u64) -> io::Result<()> {
        let number = self.number;
        let resize = move || match info(number)? {
            Some(Info { can_grow: false, .. }) => Err(io::Error::new(
                io::ErrorKind::Unsupported,
                "the replicas have their new size, but before Linux 6.16 a ublk device gets its new size when its \
                 group is moved or restarted; grow the file system after that",
            )),
            _ => send_control(
                control::UPDATE_SIZE,
                Control { data: size >> 9, ..Control::for_device(number) },
                &mut [],
            ),
        };
        spawn_blocking(resize).await.map_err(io::Error::other)?
    }

    /// Syncs, stops and deletes the device.
    pub(super) async fn detach(&mut self) -> io::Result<bool> {
        let number = self.number;
        spawn_blocking(move || stop(number)).await.map_err(io::Error::other)??;
        self.delete().await?;
        Ok(true)
    }

    /// Stops serving first, so that pending I/O fails when the device is stopped.
    pub(super) async fn force_detach(&mut self) -> io::Result<()> {
        self.server.abort();
        let number = self.number;
        spawn_blocking(move || stop(number)).await.map_err(io::Error::other)??;
        self.delete().await
    }

    /// Deletes the device once its serving task has ended.
    async fn delete(&mut self) -> io::Result<()> {
        self.wait_gone().await;
        let number = self.number;
        spawn_blocking(move || delete(number)).await.map_err(io::Error::other)?
    }
}

impl Drop for UblkDevice {
    fn drop(&mut self) {
        self.server.abort();
    }
}

/// Before Linux 6.15, the driver notices a dead server by the cancellation of an idle tag, or else only when a request
/// times out. The kernel drains the queue for these settings.
fn keep_one_tag_free(number: u32) -> io::Result<()> {
    run_isolated(&[], move || {
        let set = |name, value: &str| fs::write(format!("/sys/block/ublkb{number}/queue/{name}"), value);
        set("scheduler", "none").and_then(|()| set("nr_requests", &(QUEUE_DEPTH - 1).to_string()))
    })?
}

/// Checks that io_uring, the driver's only interface, is permitted.
pub(super) fn check_io_uring() -> io::Result<()> {
    ring::Ring::new(1).map(drop)
}

/// A queue must stay on one thread: this one in a single-threaded runtime, otherwise a new one.
fn spawn_pinned(server: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
    if Handle::current().runtime_flavor() == RuntimeFlavor::CurrentThread {
        return tokio::spawn(server);
    }
    let (end, ended) = tokio::sync::oneshot::channel::<()>();
    thread::spawn(move || match Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime.block_on(async {
            tokio::select! {
                () = server => {}
                // The task below was aborted.
                _ = ended => {}
            }
        }),
        Err(error) => tracing::error!(%error, "cannot start the runtime for a ublk device"),
    });
    tokio::spawn(async move {
        let mut end = end;
        end.closed().await;
    })
}

struct PreparedDevice {
    number: u32,
    recovers: bool,
    node: PathBuf,
    device: File,
}

/// Recovers the leftover device or adds a new one, ready for its server.
fn prepare(
    mark: u64,
    left: Option<&Path>,
    outlives_process: bool,
    size: u64,
    block: u32,
    record: impl Fn(&Path) -> io::Result<()>,
) -> io::Result<PreparedDevice> {
    let left = left.and_then(number_of);
    let recovers = left.filter(|_| outlives_process).is_some_and(|number| match recover(number, mark) {
        Ok(recovers) => recovers,
        Err(error) => {
            tracing::warn!(number, %error, "cannot recover a leftover ublk device; creating a new one");
            false
        }
    });
    let number = match left.filter(|_| recovers) {
        Some(number) => number,
        None => {
            if let Some(number) = left {
                remove_leftover(number, mark)?;
            }
            let mut info = Info::new_device_request(mark, outlives_process);
            send_control(control::ADD_DEVICE, Control::for_device(u32::MAX), &mut info)?;
            let Info { device, supports_flags: able, .. } = Info::read(&info);
            if !able {
                delete(device)?;
                return Err(io::Error::new(io::ErrorKind::Unsupported, "this kernel's driver is too old"));
            }
            device
        }
    };
    let node = PathBuf::from(format!("/dev/ublkb{number}"));
    let prepared = (|| {
        record(&node)?;
        if !recovers {
            send_control(control::SET_PARAMETERS, Control::for_device(number), &mut parameters(size, block))?;
        }
        // A new device's node appears with a delay, and so does the old server's exit.
        retry_transient(|| OpenOptions::new().read(true).write(true).open(format!("/dev/ublkc{number}")))
    })();
    match prepared {
        Ok(device) => Ok(PreparedDevice { number, recovers, node, device }),
        Err(error) => {
            if let Err(error) = delete(number) {
                tracing::warn!(number, %error, "cannot delete a ublk device");
            }
            Err(error)
        }
    }
}

/// Starts recovery if the device is ours. Returns whether it is.
fn recover(number: u32, mark: u64) -> io::Result<bool> {
    if info(number)?.is_none_or(|info| info.mark != mark) {
        return Ok(false);
    }
    retry_transient(|| send_control(control::START_RECOVERY, Control::for_device(number), &mut []))
        .map(|()| true)
}

fn info(number: u32) -> io::Result<Option<Info>> {
    let mut bytes = [0; INFO_LEN];
    match send_control(control::GET_DEVICE_INFO, Control::for_device(number), &mut bytes) {
        Ok(()) => Ok(Some(Info::read(&bytes))),
        Err(error) if error.raw_os_error() == Some(nix::libc::ENODEV) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Deletes a stopped device, without waiting. If a file system is still mounted, that takes effect after the
/// unmount.
fn delete(number: u32) -> io::Result<()> {
    match send_control(control::DELETE_DEVICE_LATER, Control::for_device(number), &mut []) {
        // Drivers before Linux 6.9 have only a blocking delete, so use a thread.
        Err(error)
            if matches!(error.raw_os_error(), Some(nix::libc::EOPNOTSUPP | nix::libc::EINVAL | ENOTSUPP)) =>
        {
            thread::spawn(move || {
                if let Err(error) = send_control(control::DELETE_DEVICE, Control::for_device(number), &mut [])
                {
                    tracing::warn!(number, %error, "cannot delete a ublk device");
                }
            });
            Ok(())
        }
        done => done,
    }
}

fn stop(number: u32) -> io::Result<()> {
    send_control_isolated(control::STOP_DEVICE, Control::for_device(number))
}

fn remove_leftover(number: u32, mark: u64) -> io::Result<bool> {
    if info(number)?.is_none_or(|info| info.mark != mark) {
        return Ok(false);
    }
    stop(number)?;
    delete(number).map(|()| true)
}

/// Removes the device that an earlier process left, if it is ours. Returns whether it existed.
pub(super) fn remove_recorded(node: &Path, volume: &str) -> io::Result<bool> {
    match number_of(node) {
        Some(number) => remove_leftover(number, mark_of(volume)),
        None => Ok(false),
    }
}

fn send_control(command: u32, ctrl_cmd: Control, buffer: &mut [u8]) -> io::Result<()> {
    let file = OpenOptions::new().read(true).write(true).open("/dev/ublk-control")?;
    ring::control(&file, command, ctrl_cmd, buffer)
}

/// For a command that does I/O on the device, which this process serves.
fn send_control_isolated(command: u32, ctrl_cmd: Control) -> io::Result<()> {
    run_isolated(&[], move || send_control(command, ctrl_cmd, &mut [])).and_then(|done| done)
}

fn number_of(node: &Path) -> Option<u32> {
    node.to_str()?.strip_prefix("/dev/ublkb")?.parse().ok()
}

/// The mark that the driver stores for us: `TSUK`, then the CRC of the volume's name.
fn mark_of(volume: &str) -> u64 {
    u64::from(u32::from_be_bytes(*b"TSUK")) << 32 | u64::from(crc32fast::hash(volume.as_bytes()))
}

fn retry_transient<T>(mut attempt: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    let end = Instant::now() + KERNEL_SETTLE_TIMEOUT;
    loop {
        match attempt() {
            Err(error) if Instant::now() < end && is_transient(&error) => thread::sleep(RETRY_INTERVAL),
            done => return done,
        }
    }
}

fn is_transient(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(nix::libc::EBUSY | nix::libc::ENOENT | nix::libc::ENODEV))
}
