//! Owns the export and the device of a promoted volume. The task runs on the volume's own thread, so that I/O
//! requests need no thread switch.

use std::{
    fs, io,
    net::SocketAddr,
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant},
};

use tasuki_actors::ports::volumes::{VolumeError, VolumeEvent};
use tasuki_core::config::DeviceBackend;
use tasuki_volume::{
    block::VolumeHandle,
    device::{self, Device, DeviceError},
    export::{Export, ExportSpec, coherence},
};
use tokio::sync::{mpsc, oneshot};
use tokio_rustls::rustls::ServerConfig;

/// The kernel may still be writing back a file system that has lost its last mount.
const KERNEL_GRACE: Duration = Duration::from_secs(5);

/// The device and exports to create.
#[derive(Clone, Debug)]
pub(super) struct Plan {
    pub name: String,
    pub backend: Option<DeviceBackend>,
    pub link: Option<PathBuf>,
    /// The device's logical sector size in bytes.
    pub sector_size: u32,
    /// The directory of device records and export sockets.
    pub run: PathBuf,
    /// The address and TLS configuration of an additional TCP export.
    pub tcp: Option<(SocketAddr, Arc<ServerConfig>)>,
    /// A file system will be mounted on the device.
    pub is_mounted: bool,
    /// It is a snapshot's.
    pub is_read_only: bool,
}

impl Plan {
    fn socket(&self) -> PathBuf {
        self.run.join(format!("{}.nbd", self.name))
    }
}

/// A request to the device's task.
enum DeviceRequest {
    Detach(oneshot::Sender<Result<(), VolumeError>>),
    Cut(oneshot::Sender<Result<(), VolumeError>>),
    Resize(u64, oneshot::Sender<Result<(), VolumeError>>),
}

/// A handle to an attached device.
#[derive(Clone, Debug)]
pub(super) struct DeviceHandle {
    pub device: PathBuf,
    pub socket: PathBuf,
    pub backend: DeviceBackend,
    requests: mpsc::Sender<DeviceRequest>,
}

impl DeviceHandle {
    /// Detaches the device; fails while it is in use.
    pub async fn detach(&self) -> Result<(), VolumeError> {
        self.request(DeviceRequest::Detach).await
    }

    /// Removes the device even if it is in use.
    pub async fn cut(&self) {
        let _it_cannot_fail = self.request(DeviceRequest::Cut).await;
    }

    /// Announces the new size to the kernel and the clients.
    pub async fn resize(&self, size: u64) -> Result<(), VolumeError> {
        self.request(|answer| DeviceRequest::Resize(size, answer)).await
    }

    /// Whether the device's task has ended.
    pub fn is_lost(&self) -> bool {
        self.requests.is_closed()
    }

    async fn request(
        &self,
        ask: impl FnOnce(oneshot::Sender<Result<(), VolumeError>>) -> DeviceRequest,
    ) -> Result<(), VolumeError> {
        let (answer, answered) = oneshot::channel();
        if self.requests.send(ask(answer)).await.is_err() {
            return Ok(()); // it has gone by itself
        }
        answered.await.unwrap_or(Ok(()))
    }
}

/// Creates the export and the device, and owns them until they are detached or lost. Runs on the volume's
/// thread.
pub(super) async fn run_device(
    plan: Plan,
    handle: VolumeHandle,
    events: mpsc::UnboundedSender<VolumeEvent>,
    ready: oneshot::Sender<Result<DeviceHandle, VolumeError>>,
) {
    let socket = plan.socket();
    let (sized, device_name) = (handle.size.clone(), Path::new(device::DEVICE_DIRECTORY).join(&plan.name));
    let offer = match plan.is_mounted || plan.is_read_only {
        true => ExportSpec::read_only(&plan.name, handle.clone()),
        false => ExportSpec::new(&plan.name, coherence::invalidating(handle.clone(), device_name)),
    };
    let export = dir(&plan.run).and_then(|()| Export::unix(&socket, offer.clone()));
    let export = match export {
        Ok(export) => export,
        Err(error) => {
            let _gone =
                ready.send(Err(VolumeError::Device(format!("the export {}: {error}", socket.display()))));
            return;
        }
    };
    let tcp = match plan.tcp.clone() {
        None => None,
        Some((at, tls)) => match Export::tcp(at, offer.clone(), tls).await {
            Ok(export) => Some(export),
            Err(error) => {
                let _gone = ready.send(Err(VolumeError::Device(format!("the export at {at}: {error}"))));
                return;
            }
        },
    };
    let spec = device::DeviceSpec {
        name: plan.name.clone(),
        backend: plan.backend,
        door: VolumeHandle { block: plan.sector_size, ..handle },
        link: plan.link.clone(),
        folder: PathBuf::from(device::DEVICE_DIRECTORY),
        run: plan.run.clone(),
    };
    let attached = if plan.is_read_only {
        Device::attach_read_only(spec).await
    } else {
        Device::attach_without_recovery(spec).await
    };
    let mut device = match attached {
        Ok(device) => device,
        Err(error) => {
            let _gone = ready.send(Err(VolumeError::Device(error.to_string())));
            return;
        }
    };
    tracing::info!(volume = %plan.name, device = %device.path().display(), backend = ?device.backend(), "the device is up");
    let (requests, mut asked) = mpsc::channel(4);
    let held = DeviceHandle { device: device.path().to_owned(), socket, backend: device.backend(), requests };
    if ready.send(Ok(held)).is_err() {
        device.cut().await;
        return;
    }
    let mut held_by_kernel_since = None;
    loop {
        let ask = tokio::select! {
            why = device.lost() => {
                let _gone = events.send(VolumeEvent::DeviceLost(why));
                device.cut().await;
                return;
            }
            ask = asked.recv() => ask,
        };
        match ask {
            Some(DeviceRequest::Detach(answer)) => {
                let detached = detach_or_cut(&mut device, &mut held_by_kernel_since).await;
                let gone = detached.is_ok();
                let detached = detached.map_err(|error| VolumeError::Device(error.to_string()));
                if gone {
                    export.close().await;
                    if let Some(export) = tcp {
                        export.close().await;
                    }
                    tracing::info!(volume = %plan.name, "the device is detached");
                    let _nobody = answer.send(detached);
                    return;
                }
                let _nobody = answer.send(detached);
            }
            Some(DeviceRequest::Resize(size, answer)) => {
                sized.set(size); // for clients of the exports too
                let resized = device.resize(size).await;
                let _nobody = answer.send(resized.map_err(|error| VolumeError::Device(error.to_string())));
            }
            Some(DeviceRequest::Cut(_dropped_when_done)) => return device.cut().await,
            None => return device.cut().await,
        }
    }
}

/// A device that only the kernel holds is cut off in the end, so that its group can move. Its holder gets I/O errors.
async fn detach_or_cut(device: &mut Device, held_since: &mut Option<Instant>) -> Result<(), DeviceError> {
    let began = Instant::now();
    let error = match device.detach().await {
        Err(error @ DeviceError::InUse { .. }) if device.has_only_kernel_users().await => error,
        other => {
            *held_since = None;
            return other;
        }
    };
    if held_since.get_or_insert(began).elapsed() < KERNEL_GRACE {
        return Err(error);
    }
    tracing::warn!(device = %device.path().display(), %error, "TSK-1814: the kernel still holds the device; it is cut off");
    device.cut().await;
    Ok(())
}

/// Creates the private directory for sockets and records.
fn dir(run: &Path) -> io::Result<()> {
    fs::DirBuilder::new().recursive(true).mode(0o700).create(run)
}
