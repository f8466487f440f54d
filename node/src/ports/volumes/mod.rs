//! Implements the `Volumes` port: local replicas, their data paths, devices and exports, and the replication
//! streams. These are adapters; the mechanisms are in `tasuki-volume`. They run in the mirror process, or in the node
//! if its guard is too old to start one.

mod areas;
mod device;
mod path;
mod snapshots;
mod stream;
#[cfg(test)]
mod tests;
mod trust;

use std::{
    collections::BTreeSet,
    fs, io,
    net::SocketAddr,
    path::PathBuf,
    sync::{Arc, Mutex, PoisonError},
};

use async_trait::async_trait;
use tasuki_actors::ports::{
    Volumes,
    volumes::{OpenedVolume, VolumeError, VolumeEvent, VolumePath, VolumeSpec},
};
use tasuki_core::{
    config::MirrorDiskConfig, ids::VolumeName, mirror::standing::Standing, registry::State, timing::Timing,
};
use tasuki_identity::{Identity, RevocationCheck};
use tasuki_net::{
    listen::ServeError,
    peer::{Cuts, MirrorDialer, MirrorListener, StreamSettings},
};
use tasuki_system::layout::Layout;
use tasuki_volume::path::{Dialer, IoHold, Options, StreamAcceptor, Volume};
use tokio::{
    sync::{mpsc, watch},
    task::spawn_blocking,
};
use tokio_rustls::rustls::ServerConfig;

use self::{
    device::Plan,
    path::{Groups, SystemPath},
    snapshots::SnapshotExports,
    stream::StreamRouter,
};

/// Maps a failure to listen on the mirror port.
fn listen_error(error: ServeError) -> VolumeError {
    VolumeError::Area(match error {
        ServeError::InUse(at) => format!("TSK-1861: the mirror port {at} is in use by another program"),
        other => other.to_string(),
    })
}

/// Opens replicas, and accepts their primaries' connections.
pub struct SystemVolumes {
    identity: Identity,
    dialer: MirrorDialer,
    listener: MirrorListener,
    acceptor: Arc<StreamAcceptor>,
    open: Arc<Mutex<BTreeSet<VolumeName>>>,
    /// Closed volumes that may not have released their areas yet.
    closed: Arc<Mutex<BTreeSet<VolumeName>>>,
    /// The directory of device records and export sockets.
    run_dir: PathBuf,
    /// The directory for divergent data saved before an overwrite.
    saved_dir: PathBuf,
    /// It has the checkpoints of the replicas, and is the default of `snapshot_directory`.
    data_dir: PathBuf,
    groups: Groups,
    /// Authorises streams and connections.
    revocation_check: RevocationCheck,
    hold: IoHold,
}

impl SystemVolumes {
    /// Removes the devices left by an earlier process, which blocks. Does not listen yet.
    ///
    /// # Errors
    /// When a directory or the listener's thread cannot be created.
    pub fn start(identity: &Identity, timing: &Timing, cuts: Arc<Cuts>, layout: &Layout) -> io::Result<Self> {
        let run = layout.run_dir().join("volumes");
        fs::create_dir_all(&run)?;
        for left in tasuki_volume::device::clean_up_left(&run, |_| true) {
            let users = left.users.join(", ");
            let node = left.node.display();
            tracing::warn!(volume = %left.name, %node, users, "removed a device that an earlier process had left");
        }
        let settings = StreamSettings::from_timing(timing);
        let acceptor = Arc::new(StreamAcceptor::default());
        let open = Arc::new(Mutex::default());
        let registered = RevocationCheck::default();
        let router = StreamRouter {
            reception: acceptor.clone(),
            open: open.clone(),
            registered: registered.clone(),
            endings: Arc::default(),
        };
        Ok(Self {
            identity: identity.clone(),
            dialer: MirrorDialer::new(identity.clone(), settings, cuts.clone()),
            listener: MirrorListener::start(identity, settings, cuts, Arc::new(router))?,
            acceptor,
            open,
            closed: Arc::default(),
            run_dir: run,
            saved_dir: layout.data_dir().join("saved"),
            data_dir: layout.data_dir().to_owned(),
            groups: Groups::default(),
            revocation_check: registered,
            hold: IoHold::default(),
        })
    }

    /// Holds the I/O of every volume while `is_isolated` says so.
    #[must_use]
    pub fn held_while(self, is_isolated: impl Fn() -> bool + Send + Sync + 'static) -> Self {
        Self { hold: IoHold::new(is_isolated), ..self }
    }

    /// Checks members and certificates against this registry.
    pub fn follow(&self, registry: watch::Receiver<Arc<State>>) {
        self.revocation_check.follow(registry);
    }

    /// Called after a timing change.
    pub fn set_times(&self, timing: &Timing) {
        self.dialer.set_times(StreamSettings::from_timing(timing));
    }

    /// Where the volume is exported over TCP, if anywhere.
    fn tcp_export(&self, spec: &VolumeSpec) -> Result<Option<(SocketAddr, Arc<ServerConfig>)>, VolumeError> {
        let (Some(port), Some(own)) = (spec.config.export_port, spec.at.first()) else { return Ok(None) };
        let tls = self.identity.export_tls(self.revocation_check.clone());
        Ok(Some((SocketAddr::new(own.ip(), port), tls)))
    }

    fn options(&self, config: &MirrorDiskConfig) -> Options {
        Options {
            peer_timeout: config.peer_timeout,
            resync_floor: config.resync_floor,
            resync_ceiling: config.resync_ceiling,
            disk_timeout: config.disk_timeout,
            compression: config.compression,
            saved: self.saved_dir.clone(),
            hold: self.hold.clone(),
            ..Options::default()
        }
    }
}

#[async_trait]
impl Volumes for SystemVolumes {
    async fn listen(&self, at: Vec<SocketAddr>) -> Result<(), VolumeError> {
        self.listen_at(&at)
    }

    async fn open(&self, spec: VolumeSpec) -> Result<OpenedVolume, VolumeError> {
        self.open_with_standing(spec, Standing::Member).await
    }

    async fn open_as_newcomer(&self, spec: VolumeSpec) -> Result<OpenedVolume, VolumeError> {
        self.open_with_standing(spec, Standing::Newcomer).await
    }

    async fn open_with_standing(
        &self,
        spec: VolumeSpec,
        standing: Standing,
    ) -> Result<OpenedVolume, VolumeError> {
        let (path, events) = self.open_with(spec, standing).await?;
        Ok(OpenedVolume { copy: path.copy(), path, events })
    }
}

impl SystemVolumes {
    pub(crate) fn listen_at(&self, at: &[SocketAddr]) -> Result<(), VolumeError> {
        self.listener.listen(at).map_err(listen_error)
    }

    #[cfg(test)]
    async fn open_path(
        &self,
        spec: VolumeSpec,
    ) -> Result<(Arc<SystemPath>, mpsc::UnboundedReceiver<VolumeEvent>), VolumeError> {
        self.open_with(spec, Standing::Member).await
    }

    async fn open_with(
        &self,
        spec: VolumeSpec,
        standing: Standing,
    ) -> Result<(Arc<SystemPath>, mpsc::UnboundedReceiver<VolumeEvent>), VolumeError> {
        self.listen_at(&spec.at)?;
        let name = spec.volume.clone();
        let plan = Plan {
            name: name.to_string(),
            backend: spec.config.backend,
            link: spec.config.device.clone(),
            sector_size: spec.config.sector_size,
            run: self.run_dir.clone(),
            tcp: self.tcp_export(&spec)?,
            is_mounted: spec.config.mount.is_some(),
            is_read_only: false,
        };
        let options = self.options(&spec.config);
        let dialer: Arc<dyn Dialer> = Arc::new(self.dialer.clone());
        let was_open = self.closed.lock().unwrap_or_else(PoisonError::into_inner).remove(&name);
        let data_dir = self.data_dir.clone();
        let opened = spawn_blocking(move || {
            let open = if was_open { areas::reopen } else { areas::open };
            let (data, management) = open(&spec, &data_dir, standing)?;
            Volume::open(Arc::new(data), management, &spec.peers, options, dialer)
                .map_err(path::to_volume_error)
        });
        let (volume, mut volume_events) =
            opened.await.map_err(|error| VolumeError::Disk(error.to_string()))??;
        self.acceptor.add(name.clone(), &volume);
        self.open.lock().unwrap_or_else(PoisonError::into_inner).insert(name.clone());
        let (events, receiver) = mpsc::unbounded_channel();
        let events_tx = events.clone();
        tokio::spawn(async move {
            while let Some(event) = volume_events.recv().await {
                if events_tx.send(event).is_err() {
                    return;
                }
            }
        });
        let close = Box::new({
            let (acceptor, open, closed) = (self.acceptor.clone(), self.open.clone(), self.closed.clone());
            move || {
                closed.lock().unwrap_or_else(PoisonError::into_inner).insert(name.clone());
                open.lock().unwrap_or_else(PoisonError::into_inner).remove(&name);
                acceptor.remove(&name);
            }
        });
        let snapshots = SnapshotExports::new(self.data_dir.clone());
        Ok((
            Arc::new(SystemPath::new(volume, plan, events, (self.groups.clone(), snapshots), close)),
            receiver,
        ))
    }
}
