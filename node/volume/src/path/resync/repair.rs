//! Overwrites the blocks that differ, from the replica that an operator has named.
//!
//! A repair is an ordinary write of the right data, so both replicas stay in sync. The operator may be wrong, so the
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
    primary::{Barrier, Engine},
    ranges::RangeGuard,
    work::work,
};

/// One repair, and the JSON description of its image.
#[derive(Clone, Serialize)]
pub(super) struct Repair {
    volume: VolumeName,
    /// The replica whose blocks the image holds.
    server: ServerName,
    overwritten_from: ServerName,
    /// Offsets and lengths in bytes.
    places: Vec<(u64, u64)>,
    #[serde(skip)]
    image: PathBuf,
}

impl Repair {
    /// `None` unless `source` is this server or `peer`.
    pub(super) fn new(engine: &Engine, peer: &ServerName, source: ServerName) -> Option<Self> {
        let (volume, me) = (engine.copy.volume.clone(), &engine.copy.server);
        let server = [(me, peer), (peer, me)].into_iter().find(|(right, _)| **right == source)?.1.clone();
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
        let image = engine.shared.options.saved.join(format!("{volume}-{server}-repair-{now}.img"));
        Some(Self { volume, server, overwritten_from: source, places: Vec::new(), image })
    }

    /// The image, once it has any blocks.
    pub(super) fn image(&self) -> Option<PathBuf> {
        (!self.places.is_empty()).then(|| self.image.clone())
    }

    /// Repairs these ranges of one run, which starts at `offset` and has the content `own` here.
    pub(super) async fn run(
        &mut self,
        engine: &Rc<Engine>,
        slot: usize,
        (offset, own, held): (u64, Bytes, RangeGuard),
        ranges: &[(u64, u64)],
    ) -> Result<(), String> {
        let (mut ours, mut theirs) = (Vec::new(), Vec::new());
        // Only these ranges are read, because the rest of the run may have a bad block.
        for &(at, length) in ranges {
            ours.push((at, own.slice((at - offset) as usize..(at - offset + length) as usize)));
            let read = engine.read_from_peer(slot, at, length as u32).await;
            theirs.push((at, read.map_err(|error| error.to_string())?));
        }
        let (right, wrong) = if self.server == engine.copy.server { (theirs, ours) } else { (ours, theirs) };
        let mut next = self.clone();
        next.places.extend(ranges);
        let saved = spawn_blocking(move || next.save(&wrong).map(|()| next)).await.map_err(io::Error::other);
        *self = saved.and_then(|saved| saved).map_err(|error| {
            format!(
                "TSK-1860: cannot save to {}, so nothing more is overwritten: {error}",
                self.image.display()
            )
        })?;
        // In its own task, which keeps the range locked even if the verification is cancelled.
        let (engine, (done, written)) = (engine.clone(), oneshot::channel());
        work(async move {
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

    fn save(&self, blocks: &[(u64, Bytes)]) -> io::Result<()> {
        let dir = self.image.parent().unwrap_or(Path::new("."));
        DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
        let image =
            OpenOptions::new().write(true).create(true).truncate(false).mode(0o600).open(&self.image)?;
        blocks.iter().try_for_each(|(offset, bytes)| image.write_all_at(bytes, *offset))?;
        image.sync_all()?;
        AtomicFile::new(&self.image.with_extension("json"))
            .via(self.image.with_extension("json.new"))
            .private()
            .write(&serde_json::to_vec_pretty(self)?)
    }
}
