//! The `nbd` backend: the kernel's NBD client, on a private connection to our server.
//!
//! If this process dies, the device waits for the next one to reconnect it, and resends the requests that
//! were in flight (R34). It is identified by our name in its `backend` attribute.

mod netlink;

use std::{
    fs::{self, File},
    io,
    os::{fd::AsFd, unix::net::UnixStream as StdStream},
    path::{Path, PathBuf},
};

use bytes::BytesMut;
use tokio::{
    net::UnixStream,
    sync::watch,
    task::{JoinHandle, spawn_blocking},
};

use self::netlink::{Command, NbdAttribute, Netlink};
use super::{flusher, isolated::run_isolated, loop_device::name_of};
use crate::{
    block::{Size, VolumeHandle},
    export::{transmit::transmit, wire::transmission},
};

/// Seconds that requests wait for the next process. No longer than a restart needs: when the server
/// self-fences, a process that waits here cannot be killed until this expires.
const RECONNECT_TIMEOUT_SECS: u64 = 30;

/// Milliseconds after which a request to a dead process is resent (the kernel's default is 30 s). A request
/// that is only slow keeps waiting, and the kernel logs that.
const IO_TIMEOUT_MS: &str = "5000";

/// A device of the kernel's NBD client.
#[derive(Debug)]
pub(super) struct NbdDevice {
    index: u32,
    /// The kernel refuses to reconfigure the device without it.
    identifier: String,
    node: PathBuf,
    size: Size,
    server: JoinHandle<()>,
    ended: watch::Receiver<bool>,
}

impl NbdDevice {
    /// Connects a device, or reconnects the one that an earlier process left.
    pub(super) async fn attach(
        handle: VolumeHandle,
        name: &str,
        record: impl Fn(&Path) -> io::Result<()> + Send + 'static,
    ) -> io::Result<Self> {
        // Until the kernel has assigned an index, the device is identified by its name.
        record(Path::new(""))?;
        let (ours, kernels) = StdStream::pair()?;
        ours.set_nonblocking(true)?;
        let ours = UnixStream::from_std(ours)?;
        let (shared, size) = (handle.size.clone(), handle.size.get());
        let block = u64::from(handle.block.clamp(512, 4096).next_power_of_two());
        let (ended_tx, ended) = watch::channel(false);
        let server = tokio::spawn(serve(ours, handle, ended_tx));
        let identifier = name_of(name);
        let name = identifier.clone();
        let made = spawn_blocking(move || {
            let index = connect(&name, &kernels, size, block)?;
            let node = PathBuf::from(format!("/dev/nbd{index}"));
            record(&node)?;
            if let Err(error) = fs::write(format!("/sys/block/nbd{index}/queue/io_timeout"), IO_TIMEOUT_MS) {
                tracing::debug!(%error, "cannot shorten the NBD timeout; requests will be resent later after a crash");
            }
            Ok::<_, io::Error>((index, node))
        });
        match made.await.map_err(io::Error::other).and_then(|made| made) {
            Ok((index, node)) => Ok(Self { index, identifier, node, size: shared, server, ended }),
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
        let mut ended = self.ended.clone();
        // A dropped sender means the same.
        let _ended = ended.wait_for(|ended| *ended).await;
        format!("{} was disconnected by another program", self.node.display())
    }

    pub(super) async fn resize(&self, size: u64) -> io::Result<()> {
        // The kernel may access the new range as soon as it knows the size.
        self.size.set(size);
        let (index, identifier) = (self.index, self.identifier.clone());
        let reconfigure = move || {
            let attributes =
                [NbdAttribute::Index(index), NbdAttribute::Identifier(&identifier), NbdAttribute::Size(size)];
            Netlink::open()?.command(Command::Reconfigure, &attributes).map(drop)
        };
        spawn_blocking(reconfigure).await.map_err(io::Error::other)?
    }

    /// Syncs and disconnects.
    pub(super) async fn detach(&mut self) -> io::Result<bool> {
        let (index, node) = (self.index, self.node.clone());
        let done = spawn_blocking(move || {
            let device = node.clone();
            let written = run_isolated(&[], move || File::open(device).and_then(|device| device.sync_all()));
            if let Err(error) = written.and_then(|written| written) {
                tracing::warn!(device = %node.display(), %error, "cannot sync the device; its cached writes are lost");
            }
            disconnect(index)
        });
        done.await.map_err(io::Error::other)??;
        Ok(true)
    }

    /// Closes the connection first, so that pending I/O fails.
    pub(super) async fn force_detach(&mut self) -> io::Result<()> {
        self.server.abort();
        let index = self.index;
        spawn_blocking(move || disconnect(index)).await.map_err(io::Error::other)?
    }
}

impl Drop for NbdDevice {
    fn drop(&mut self) {
        self.server.abort();
    }
}

async fn serve(ours: UnixStream, handle: VolumeHandle, ended_tx: watch::Sender<bool>) {
    flusher::set_io_flusher();
    let (_never, closing) = watch::channel(false);
    if let Err(error) = transmit(ours, BytesMut::new(), handle, false, closing).await {
        tracing::debug!(%error, "the kernel's NBD client was disconnected");
    }
    ended_tx.send_replace(true);
}

fn connect(name: &str, socket: &StdStream, size: u64, block: u64) -> io::Result<u32> {
    let netlink = Netlink::open()?;
    let socket = NbdAttribute::Socket(socket.as_fd());
    if let Some(index) = find(name) {
        match netlink.command(
            Command::Reconfigure,
            &[NbdAttribute::Index(index), NbdAttribute::Identifier(name), socket],
        ) {
            Ok(_) => return Ok(index),
            Err(error) => {
                tracing::warn!(index, %error, "cannot reconnect a leftover NBD device; creating a new one");
                disconnect(index)?;
            }
        }
    }
    let attributes = [
        NbdAttribute::Size(size),
        NbdAttribute::Block(block),
        NbdAttribute::ServerFlags(u64::from(transmission::OURS)),
        NbdAttribute::WaitForConnection(RECONNECT_TIMEOUT_SECS),
        NbdAttribute::Identifier(name),
        socket,
    ];
    netlink
        .command(Command::Connect, &attributes)?
        .ok_or_else(|| io::Error::other("the kernel named no device"))
}

fn disconnect(index: u32) -> io::Result<()> {
    match Netlink::open()?.command(Command::Disconnect, &[NbdAttribute::Index(index)]) {
        // It is not connected any more.
        Err(error) if error.raw_os_error() == Some(nix::libc::EINVAL) => Ok(()),
        done => done.map(drop),
    }
}

/// The device that carries this name.
fn find(name: &str) -> Option<u32> {
    fs::read_dir("/sys/block").into_iter().flatten().flatten().find_map(|device| {
        let index = device.file_name().to_str()?.strip_prefix("nbd")?.parse().ok()?;
        let backend = fs::read_to_string(device.path().join("backend")).ok()?;
        (backend.trim_end() == name).then_some(index)
    })
}

/// Disconnects the device that an earlier process left. Returns whether there was one.
pub(super) fn disconnect_leftover(volume: &str) -> io::Result<bool> {
    match find(&name_of(volume)) {
        Some(index) => disconnect(index).map(|()| true),
        None => Ok(false),
    }
}
