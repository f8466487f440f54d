//! Overwrites the blocks that differ, from the replica that an operator has named.
//!
//! A repair is an ordinary write of the right data, so all replicas stay in sync. The operator may be wrong, so the
//! blocks that it replaces go into a sparse image first, at their own offsets.

use std::{
    fs::{DirBuilder, OpenOptions},
    io,
    os::unix::fs::{DirBuilderExt as _, FileExt as _, OpenOptionsExt as _},
    path::{Path, PathBuf},
    rc::Rc,
    time::{SystemTime, UNIX_EPOCH},
};

use bytes::Bytes;
use serde::Serialize;
use tasuki_core::ids::{ServerName, VolumeName};
use tasuki_files::internal::AtomicFile;
use tokio::{sync::oneshot, task::spawn_blocking};

use crate::path::{
    copy::Change,
    primary::{Barrier, Engine, InSyncPeer},
    ranges::RangeGuard,
    work::work,
};

/// One repair. It has an image for each replica, in the order of the verification: the local one, and then the peers.
pub(super) struct Repair {
    images: Vec<Image>,
    /// The position of the replica that is right.
    source: usize,
}

/// The saved blocks of one replica. This is also the JSON description of its file.
#[derive(Clone, Serialize)]
struct Image {
    volume: VolumeName,
    /// The replica whose blocks the image holds.
    server: ServerName,
    overwritten_from: ServerName,
    /// Offsets and lengths in bytes.
    places: Vec<(u64, u64)>,
    #[serde(skip)]
    path: PathBuf,
}

impl Repair {
    /// `None` unless `source` is this server or one of `peers`.
    pub(super) fn new(engine: &Engine, peers: &[InSyncPeer], source: &ServerName) -> Option<Self> {
        let volume = &engine.copy.volume;
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
        let image_of = |server: &ServerName| Image {
            volume: volume.clone(),
            server: server.clone(),
            overwritten_from: source.clone(),
            places: Vec::new(),
            path: engine.shared.options.saved.join(format!("{volume}-{server}-repair-{now}.img")),
        };
        let servers = std::iter::once(&engine.copy.server).chain(peers.iter().map(|peer| &peer.server));
        let images: Vec<Image> = servers.map(image_of).collect();
        Some(Self { source: images.iter().position(|image| image.server == *source)?, images })
    }

    /// The image, once there is one. If several replicas have one, it is their directory.
    pub(super) fn saved(&self) -> Option<PathBuf> {
        let mut used = self.images.iter().filter(|image| !image.places.is_empty());
        let first = &used.next()?.path;
        if used.next().is_some() { first.parent().map(Path::to_owned) } else { Some(first.clone()) }
    }

    /// Repairs these ranges of one run, which starts at `offset` and has the content `own` here.
    pub(super) async fn run(
        &mut self,
        engine: &Rc<Engine>,
        peers: &[InSyncPeer],
        (offset, own, held): (u64, Bytes, RangeGuard),
        ranges: &[(u64, u64)],
    ) -> Result<(), String> {
        let own_part = |&(at, length): &(u64, u64)| {
            (at, own.slice((at - offset) as usize..(at - offset + length) as usize))
        };
        let mut contents: Vec<Vec<(u64, Bytes)>> = vec![ranges.iter().map(own_part).collect()];
        for peer in peers {
            let mut theirs = Vec::new();
            // Only these ranges are read, because the rest of the run may have a bad block.
            for &(at, length) in ranges {
                let read = engine.read_from_peer(peer.slot, at, length as u32).await;
                theirs.push((at, read.map_err(|error| error.to_string())?));
            }
            contents.push(theirs);
        }
        let right = contents[self.source].clone();
        for (image, content) in self.images.iter_mut().zip(contents) {
            let wrong: Vec<_> = content
                .into_iter()
                .zip(&right)
                .filter(|(own, right)| own != *right)
                .map(|(own, _)| own)
                .collect();
            if !wrong.is_empty() {
                image.add(wrong).await?;
            }
        }
        // In its own task, which keeps the range locked even if the verification is cancelled.
        let (engine, (done, written)) = (engine.clone(), oneshot::channel());
        work(async move {
            let _pending = engine.pending_write();
            let writes = right
                .into_iter()
                .map(|(at, bytes)| engine.change_locked(at, Change::Bytes(bytes), Barrier::None, None));
            let written = futures::future::join_all(writes).await.into_iter().collect::<Result<(), _>>();
            drop(held);
            let _it_was_cancelled = done.send(written.and(engine.flush().await));
        });
        written
            .await
            .map_err(|error| error.to_string())?
            .map_err(|error| format!("the repair failed: {error}"))
    }
}

impl Image {
    async fn add(&mut self, blocks: Vec<(u64, Bytes)>) -> Result<(), String> {
        let mut next = self.clone();
        next.places.extend(blocks.iter().map(|(offset, bytes)| (*offset, bytes.len() as u64)));
        let saved = spawn_blocking(move || next.save(&blocks).map(|()| next)).await.map_err(io::Error::other);
        *self = saved.and_then(|saved| saved).map_err(|error| {
            format!(
                "TSK-1860: cannot save to {}, so nothing more is overwritten: {error}",
                self.path.display()
            )
        })?;
        Ok(())
    }

    fn save(&self, blocks: &[(u64, Bytes)]) -> io::Result<()> {
        let dir = self.path.parent().unwrap_or(Path::new("."));
        DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
        let image =
            OpenOptions::new().write(true).create(true).truncate(false).mode(0o600).open(&self.path)?;
        blocks.iter().try_for_each(|(offset, bytes)| image.write_all_at(bytes, *offset))?;
        image.sync_all()?;
        AtomicFile::new(&self.path.with_extension("json"))
            .via(self.path.with_extension("json.new"))
            .private()
            .write(&serde_json::to_vec_pretty(self)?)
    }
}
