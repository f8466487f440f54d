//! Diskless operation: the primary continues through a peer after its own disk fails (R27).

use std::rc::Rc;

use bytes::Bytes;
use tasuki_core::{
    ids::{Generation, ServerName},
    mirror::{consistency::ConsistencyGroup, history::History},
};

use super::{Engine, IoRoute, Session};
use crate::path::{
    copy::DiskError,
    frame::{Body, MAX_SPANS_PER_FRAME},
    work::work,
};

/// Has a peer mark these extents as dirty for this primary. `None` if the stream ends first.
async fn record_spans(session: &Session, mut spans: Vec<(u64, u64)>) -> Option<()> {
    loop {
        let part = spans.split_off(spans.len().saturating_sub(MAX_SPANS_PER_FRAME));
        session.ask(Body::Record(part), Bytes::new()).await?;
        if spans.is_empty() {
            return Some(());
        }
    }
}

impl Engine {
    /// Routes reads and writes through this peer. First records there the extents that the local disk may
    /// have lost, including writes in flight.
    pub async fn go_diskless(self: &Rc<Self>, slot: usize) -> Result<(), String> {
        if self.route.get() == IoRoute::Own {
            self.route.set(IoRoute::Nowhere);
            self.changed();
        }
        // No write starts until this function ends.
        let spans = self.copy.journal().local_unflushed();
        let gone = || "its stream has ended".to_owned();
        let session = self.session(slot).filter(|session| session.is_used()).ok_or_else(gone)?;
        // A later resync may come from another peer. This one does not wait for it, because it may hang.
        for other in self.in_sync_peers().into_iter().filter(|other| other.slot != slot) {
            let spans = spans.clone();
            work(async move {
                let _its_stream_has_ended = record_spans(&other.session, spans).await;
            });
        }
        record_spans(&session, spans).await.ok_or_else(gone)?;
        self.route.set(IoRoute::Peer(slot));
        // That peer gets every write from now on, so this volume cannot fall behind with the others (R51).
        self.group().give_up(&self.copy);
        self.in_group(slot, ConsistencyGroup::close);
        self.land_all();
        self.changed();
        Ok(())
    }

    /// Starts a new generation. A diskless primary keeps it only in memory, and peers that are in sync adopt
    /// it.
    pub async fn store_step(&self, generation: Generation, by: ServerName) -> Result<(), DiskError> {
        if self.route.get() == IoRoute::Own {
            return self.store(move |copy| async move { copy.store_step(generation, by).await }).await;
        }
        let mut history = self.history();
        if history.generation() < generation {
            history.step(generation, &by);
        }
        *self.diskless_history.borrow_mut() = Some(history);
        Ok(())
    }

    /// The history of the data that this primary serves.
    pub fn history(&self) -> History {
        let noted = self.diskless_history.borrow().clone();
        noted.unwrap_or_else(|| self.copy.local().history)
    }
}
