//! The read-only devices of one replica's snapshots.

use std::{
    collections::BTreeMap,
    path::PathBuf,
    sync::{Mutex, MutexGuard, PoisonError},
};

use futures::FutureExt as _;
use tasuki_actors::ports::volumes::VolumeError;
use tasuki_core::{
    config::SnapshotConfig,
    mirror::report::{SnapshotCall, VolumeSnapshot},
};
use tasuki_volume::path::Volume;
use tokio::sync::{mpsc, oneshot};

use super::{
    device::{self, DeviceHandle, Plan},
    path::to_volume_error,
};

pub(super) struct SnapshotExports {
    default_directory: PathBuf,
    devices: Mutex<BTreeMap<String, DeviceHandle>>,
    one_at_a_time: tokio::sync::Mutex<()>,
}

impl SnapshotExports {
    pub fn new(default_directory: PathBuf) -> Self {
        Self { default_directory, devices: Mutex::default(), one_at_a_time: tokio::sync::Mutex::default() }
    }

    fn devices(&self) -> MutexGuard<'_, BTreeMap<String, DeviceHandle>> {
        self.devices.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn device(&self, name: &str) -> Option<DeviceHandle> {
        self.devices().get(name).filter(|device| !device.is_lost()).cloned()
    }

    pub fn configure(&self, volume: &Volume, mut config: SnapshotConfig) {
        config.directory.get_or_insert_with(|| self.default_directory.clone());
        volume.configure_snapshots(config);
    }

    pub fn add_location(&self, snapshot: &mut VolumeSnapshot) {
        if let Some(export) = self.device(&snapshot.name) {
            snapshot.location = Some(export.device);
        }
    }

    /// `plan` is that of the volume's own device.
    pub async fn perform(&self, volume: &Volume, plan: &Plan, call: SnapshotCall) -> Result<(), VolumeError> {
        let _turn = self.one_at_a_time.lock().await;
        match call {
            SnapshotCall::Create { name, volumes } => {
                volume.take_snapshot(&name, &volumes).await.map_err(to_volume_error)
            }
            SnapshotCall::Export { name } if self.device(&name).is_some() => Ok(()),
            SnapshotCall::Export { name } => {
                let handle = volume.snapshot_handle(&name).map_err(to_volume_error)?;
                let device_name = format!("{}@{name}", plan.name);
                let plan =
                    Plan { name: device_name, link: None, tcp: None, is_read_only: true, ..plan.clone() };
                let ((ready, up), (no_events, _)) = (oneshot::channel(), mpsc::unbounded_channel());
                volume.spawn(move || device::run_device(plan, handle, no_events, ready).boxed_local());
                let device = up.await.map_err(|_| VolumeError::Ended)??;
                self.devices().insert(name, device);
                Ok(())
            }
            SnapshotCall::Unexport { name } => self.unexport(&name).await,
            SnapshotCall::Delete { name } => {
                self.unexport(&name).await?;
                volume.delete_snapshot(&name).await.map_err(to_volume_error)
            }
            SnapshotCall::Revert => volume.revert_resync().await.map_err(to_volume_error),
            other => Err(VolumeError::Area(format!("{other:?} is not supported"))),
        }
    }

    async fn unexport(&self, name: &str) -> Result<(), VolumeError> {
        if let Some(device) = self.device(name) {
            device.detach().await?;
        }
        self.devices().remove(name);
        Ok(())
    }

    pub async fn close(&self) {
        let devices = std::mem::take(&mut *self.devices());
        for device in devices.into_values() {
            device.cut().await;
        }
    }
}
