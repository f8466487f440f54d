//! Presents a volume as the block device `/dev/tasuki/NAME`.
//!
//! | module | purpose |
//! |---|---|
//! | [`fuse`] | a loop device over a FUSE file: on every kernel since 5.8 |
//! | `nbd_kernel` | the kernel's NBD client: the device survives a restart of this process |
//! | `ublk` | the kernel's user-space block driver: the device can survive a restart of this process |
//! | `loop_device` | allocating and releasing loop devices |
//! | `links` | a device's symbolic links |
//! | `record` | the record that is written before a device is created |
//! | [`users`] | finding the users of a device |
//! | [`isolated`] | calls that wait for a device, without keeping a killed process from exiting |
//! | `namespace` | the same for a killed container |
//! | [`probe`] | which backends this kernel has |
//!
//! A device is served by tasks of the runtime that attaches it. The volume must be serving requests already,
//! because the kernel reads a device as soon as it appears.

pub mod error;
mod flusher;
mod fuse;
pub mod isolated;
mod links;
mod loop_device;
mod namespace;
mod nbd_kernel;
pub(crate) mod polled;
pub mod probe;
mod record;
mod ublk;
pub mod users;

use std::{
    io,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use futures::{FutureExt, future::BoxFuture};
use tasuki_core::config::DeviceBackend;
use tokio::{task::spawn_blocking, time::timeout};

pub use error::DeviceError;
pub use flusher::mark_process_as_io_flusher;
use fuse::FileDevice;
use links::Links;
use nbd_kernel::NbdDevice;
use record::{Record, backend_name};
use ublk::UblkDevice;
use users::{DeviceUser, find_users, who_uses};

use crate::block::VolumeHandle;

/// Where devices appear.
pub const DEVICE_DIRECTORY: &str = "/dev/tasuki";
/// udev and others open every device briefly. Only a program that holds it open for longer counts as a user.
const OPEN_GRACE: Duration = Duration::from_secs(2);
/// Interval of checks for users.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const MODPROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// The device to attach.
#[derive(Clone, Debug)]
pub struct DeviceSpec {
    /// The volume's name.
    pub name: String,
    /// By default, the best backend that the kernel has.
    pub backend: Option<DeviceBackend>,
    pub door: VolumeHandle,
    /// The configured name besides `/dev/tasuki/NAME`.
    pub link: Option<PathBuf>,
    /// The directory for the link: [`DEVICE_DIRECTORY`].
    pub folder: PathBuf,
    /// The runtime directory, for records.
    pub run: PathBuf,
}

/// A block device. Dropping it stops serving it, and pending I/O fails.
#[derive(Debug)]
pub struct Device {
    record: Record,
    run_dir: PathBuf,
    backend: BackendDevice,
}

#[derive(Debug)]
enum BackendDevice {
    File(FileDevice),
    Nbd(NbdDevice),
    Ublk(UblkDevice),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    Recoverable,
    Unrecoverable,
    ReadOnly,
}

impl Device {
    /// Creates a device. Call it on the volume's I/O thread, so that requests never change threads.
    ///
    /// # Errors
    /// If the kernel has no backend, a name is taken, or a system call fails. Nothing is left behind.
    pub async fn attach(spec: DeviceSpec) -> Result<Self, DeviceError> {
        Self::attach_as(spec, Mode::Recoverable).await
    }

    /// The same, but a ublk device fails its I/O when this process dies. The users of one that waited for a successor
    /// could not be killed meanwhile (R10).
    ///
    /// # Errors
    /// As [`Self::attach`].
    pub async fn attach_without_recovery(spec: DeviceSpec) -> Result<Self, DeviceError> {
        Self::attach_as(spec, Mode::Unrecoverable).await
    }

    /// Creates a loop device that the kernel knows to be read-only.
    ///
    /// # Errors
    /// As [`Self::attach`].
    pub async fn attach_read_only(spec: DeviceSpec) -> Result<Self, DeviceError> {
        Self::attach_as(DeviceSpec { backend: Some(DeviceBackend::Loop), ..spec }, Mode::ReadOnly).await
    }

    fn attach_as(spec: DeviceSpec, mode: Mode) -> BoxFuture<'static, Result<Self, DeviceError>> {
        Box::pin(async move {
            if spec.backend == Some(DeviceBackend::Ublk) {
                let _the_probe_shows_the_result =
                    timeout(MODPROBE_TIMEOUT, spawn_blocking(probe::load_ublk_driver)).await;
            }
            let backends = choose_backends(spec.backend)?;
            let links = Links { own: spec.folder.join(&spec.name), configured: spec.link.clone() };
            links.check()?;
            let make = move |backend| {
                let (spec, links) = (spec.clone(), links.clone());
                async move {
                    let record = Record { name: spec.name, backend, node: PathBuf::new(), links };
                    let device = Self::create(record.clone(), spec.door, spec.run.clone(), mode).await;
                    if device.is_err() {
                        record.remove(&spec.run);
                    }
                    device
                }
                .boxed()
            };
            first_that_works(&backends, make).await
        })
    }

    async fn create(
        record: Record,
        handle: VolumeHandle,
        run: PathBuf,
        mode: Mode,
    ) -> Result<Self, DeviceError> {
        let failed = |why| DeviceError::Failed {
            what: format!("create the {} device", backend_name(record.backend)),
            why,
        };
        namespace::pin_mount_namespace().map_err(failed)?;
        let (plan, dir) = (record.clone(), run.clone());
        let write = move |node: &Path| Record { node: node.to_owned(), ..plan.clone() }.write(&dir);
        let left = Record::read(&run, &record.name).map(|record| record.node);
        let made = match record.backend {
            DeviceBackend::Loop => BackendDevice::File(
                FileDevice::attach(handle, &record.name, mode == Mode::ReadOnly, write)
                    .await
                    .map_err(failed)?,
            ),
            DeviceBackend::Nbd => {
                BackendDevice::Nbd(NbdDevice::attach(handle, &record.name, write).await.map_err(failed)?)
            }
            DeviceBackend::Ublk => {
                let device =
                    UblkDevice::attach(handle, &record.name, left, mode == Mode::Recoverable, write).await;
                BackendDevice::Ublk(device.map_err(failed)?)
            }
        };
        let node = match &made {
            BackendDevice::File(device) => device.node().to_owned(),
            BackendDevice::Nbd(device) => device.node().to_owned(),
            BackendDevice::Ublk(device) => device.node().to_owned(),
        };
        let mut device = Self { record: Record { node, ..record }, run_dir: run, backend: made };
        if let Err(error) = device.record.links.point_to(&device.record.node) {
            device.cut().await;
            return Err(error);
        }
        Ok(device)
    }

    /// `/dev/tasuki/NAME`.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.record.links.own
    }

    /// The kernel's device node, which [`Self::path`] points to.
    #[must_use]
    pub fn node(&self) -> &Path {
        &self.record.node
    }

    #[must_use]
    pub fn backend(&self) -> DeviceBackend {
        self.record.backend
    }

    /// Resizes the device to match the volume.
    ///
    /// # Errors
    /// If the kernel refuses.
    pub async fn resize(&self, size: u64) -> Result<(), DeviceError> {
        let done = match &self.backend {
            BackendDevice::File(device) => device.resize(size).await,
            BackendDevice::Nbd(device) => device.resize(size).await,
            BackendDevice::Ublk(device) => device.resize(size).await,
        };
        done.map_err(|why| DeviceError::Failed { what: format!("resize {}", self.node().display()), why })
    }

    /// Waits until the device disappears unexpectedly, and returns the error message.
    pub async fn lost(&self) -> String {
        let why = match &self.backend {
            BackendDevice::File(device) => device.wait_gone().await,
            BackendDevice::Nbd(device) => device.wait_gone().await,
            BackendDevice::Ublk(device) => device.wait_gone().await,
        };
        format!("TSK-1839: the device {} went away: {why}", self.node().display())
    }

    /// Syncs and removes the device.
    ///
    /// # Errors
    /// [`DeviceError::InUse`] with its users. The device then keeps working.
    pub async fn detach(&mut self) -> Result<(), DeviceError> {
        let failed = |why| DeviceError::Failed { what: "remove the device".to_owned(), why };
        let users = self.users().await.map_err(failed)?;
        if !users.is_empty() {
            return Err(DeviceError::InUse { node: self.node().to_owned(), users });
        }
        let gone = match &mut self.backend {
            BackendDevice::File(device) => device.detach().await.map_err(failed)?,
            BackendDevice::Nbd(device) => device.detach().await.map_err(failed)?,
            BackendDevice::Ublk(device) => device.detach().await.map_err(failed)?,
        };
        if !gone {
            let users = self.users().await.map_err(failed)?;
            return Err(DeviceError::InUse { node: self.node().to_owned(), users });
        }
        self.remove_links_and_record();
        Ok(())
    }

    /// Whether no process has it open. A device may be stacked on it, or its file system may be out of reach: detached,
    /// covered, or locked in a user namespace.
    pub async fn has_only_kernel_users(&self) -> bool {
        let node = self.record.node.clone();
        let users = spawn_blocking(move || find_users(&node)).await;
        users.is_ok_and(|users| users.is_ok_and(|users| !users.iter().any(DeviceUser::is_transient)))
    }

    /// Removes the device at once, even if it is in use. Pending and later I/O fails. Does not wait for the
    /// volume.
    pub async fn cut(&mut self) {
        let done = match &mut self.backend {
            BackendDevice::File(device) => device.force_detach().await,
            BackendDevice::Nbd(device) => device.force_detach().await,
            BackendDevice::Ublk(device) => device.force_detach().await,
        };
        if let Err(error) = done {
            tracing::warn!(device = %self.node().display(), %error, "a device is no longer served, but cannot be removed");
        }
        self.remove_links_and_record();
    }

    fn remove_links_and_record(&self) {
        self.record.links.remove(&self.record.node);
        self.record.remove(&self.run_dir);
    }

    /// The device's users, after a grace period for brief opens.
    async fn users(&self) -> io::Result<Vec<String>> {
        let end = Instant::now() + OPEN_GRACE;
        loop {
            let node = self.record.node.clone();
            let users = spawn_blocking(move || find_users(&node)).await.map_err(io::Error::other)?;
            let users = match users {
                Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
                users => users?,
            };
            let lasting = users.iter().any(|user| !user.is_transient());
            if users.is_empty() || lasting || Instant::now() >= end {
                return Ok(users.iter().map(ToString::to_string).collect());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// The configured backend if it seems available, or without one all that do, best first.
fn choose_backends(requested: Option<DeviceBackend>) -> Result<Vec<DeviceBackend>, DeviceError> {
    let (mut backends, mut why) = (Vec::new(), Vec::new());
    for candidate in probe::probe()
        .iter()
        .filter(|candidate| requested.is_none_or(|requested| requested == candidate.backend))
    {
        match &candidate.missing {
            None => backends.push(candidate.backend),
            Some(missing) => why.push(format!("{}: {missing}", backend_name(candidate.backend))),
        }
    }
    if backends.is_empty() { Err(DeviceError::Unsupported(why.join("; "))) } else { Ok(backends) }
}

/// Tries each backend in turn: a container or a setting may deny this process one that the kernel has.
async fn first_that_works<T>(
    backends: &[DeviceBackend],
    make: impl Fn(DeviceBackend) -> BoxFuture<'static, Result<T, DeviceError>>,
) -> Result<T, DeviceError> {
    let mut first = None;
    for backend in backends {
        match make(*backend).await {
            Err(DeviceError::Failed { what, why }) => {
                if backends.len() > 1 {
                    tracing::warn!(what, %why, "device backend failed; trying the next one");
                }
                first = first.or(Some(DeviceError::Failed { what, why }));
            }
            done => return done,
        }
    }
    Err(first.unwrap_or_else(|| DeviceError::Unsupported("no backend is available".to_owned())))
}

/// A device that an earlier process has left.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeftoverDevice {
    pub name: String,
    pub node: PathBuf,
    /// Its remaining users. It cannot be served again, and disappears with the last of them.
    pub users: Vec<String>,
}

/// Removes the devices that an earlier process left, for the volumes that `of` selects, and returns those
/// that existed. Blocks.
#[must_use]
pub fn clean_up_left(run: &Path, of: impl Fn(&str) -> bool) -> Vec<LeftoverDevice> {
    let mut left = Vec::new();
    for record in Record::all(run).into_iter().filter(|record| of(&record.name)) {
        let there = match record.backend {
            DeviceBackend::Loop => loop_device::detach_leftover(&record.node, &record.name),
            DeviceBackend::Nbd => nbd_kernel::disconnect_leftover(&record.name),
            DeviceBackend::Ublk => ublk::remove_recorded(&record.node, &record.name),
        };
        record.links.remove(&record.node);
        match there {
            Ok(there) => {
                record.remove(run);
                if there {
                    let users = who_uses(&record.node).unwrap_or_default();
                    left.push(LeftoverDevice { name: record.name, node: record.node, users });
                }
            }
            // Keep the record, so that the next process retries.
            Err(error) => {
                tracing::warn!(volume = %record.name, device = %record.node.display(), %error, "cannot remove a leftover device");
            }
        }
    }
    left
}

// Former names.
#[doc(hidden)]
pub use self::{DEVICE_DIRECTORY as FOLDER, DeviceSpec as Order, LeftoverDevice as Left, isolated as apart};

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::sync::{Arc, Mutex};

    use super::*;

    #[tokio::test]
    async fn a_way_that_seems_to_be_there_and_is_refused_gives_way_to_the_next() {
        let tried = Arc::new(Mutex::new(Vec::new()));
        let recorded = tried.clone();
        let make = move |backend| {
            recorded.lock().unwrap().push(backend);
            let why = io::Error::from_raw_os_error(nix::libc::EPERM);
            let refused = DeviceError::Failed { what: "ublk".into(), why };
            async move { if backend == DeviceBackend::Ublk { Err(refused) } else { Ok(backend) } }.boxed()
        };
        let backends = [DeviceBackend::Ublk, DeviceBackend::Loop, DeviceBackend::Nbd];
        assert_eq!(first_that_works(&backends, &make).await.unwrap(), DeviceBackend::Loop);
        assert_eq!(*tried.lock().unwrap(), [DeviceBackend::Ublk, DeviceBackend::Loop]);
        let error = first_that_works(&backends[..1], &make).await.unwrap_err();
        assert!(
            matches!(error, DeviceError::Failed { what, .. } if what == "ublk"),
            "the one that was wished"
        );
    }

    #[tokio::test]
    async fn a_name_that_is_taken_is_taken_for_every_way() {
        let backends = [DeviceBackend::Ublk, DeviceBackend::Loop];
        let taken = |_| async { Err::<(), _>(DeviceError::NotOurs("/dev/data".into())) }.boxed();
        assert!(matches!(first_that_works(&backends, taken).await, Err(DeviceError::NotOurs(_))));
    }
}
