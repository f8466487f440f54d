//! Serves the requests of exports and devices.

use std::{
    rc::Rc,
    sync::atomic::Ordering,
    time::{Duration, Instant},
};

use bytes::Bytes;
use tasuki_core::mirror::bad_blocks::BLOCK_SIZE;
use tokio::sync::{SemaphorePermit, mpsc, oneshot};

use super::{
    BYTES_PER_PERMIT, Engine, FRAME_PERMITS, IoRoute,
    bad_blocks::PeerReadError,
    flight::{Client, Flight, OwnLeg, PeerLeg},
    local_writes::LocalWrite,
};
use crate::{
    block::{BlockError, Request},
    path::{
        copy::{Change, EnterError},
        frame::{Body, FRAME_LIMIT},
        options::Counters,
    },
    request_table::RequestTable,
};

/// Whether a flush follows a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Barrier {
    /// None is expected.
    None,
    /// One is predicted, and starts with the write.
    Foreseen,
    /// FUA: the write is acknowledged once it is durable.
    Awaited,
}

/// How often held I/O checks whether the lease is back.
const HOLD_POLL_INTERVAL: Duration = Duration::from_millis(5);

impl Engine {
    /// Serves requests until all senders are dropped. Applies backpressure while too many bytes are in
    /// flight.
    pub async fn serve(self: Rc<Self>, mut requests: mpsc::Receiver<Request>) {
        let (engine, mut table) = (&self, RequestTable::new());
        while let Some((request, permit)) = table.run_until(self.admit_next(&mut requests)).await {
            engine.requests_in_flight.set(engine.requests_in_flight.get() + 1);
            table.start(async move {
                engine.handle_request(request).await;
                drop(permit);
                engine.requests_in_flight.set(engine.requests_in_flight.get() - 1);
                if engine.requests_in_flight.get() == 0 {
                    engine.changed.notify_waiters();
                }
            });
        }
        table.finish().await;
    }

    /// Takes the next request, and waits until there is memory for it and the server has its lease.
    async fn admit_next(
        &self,
        requests: &mut mpsc::Receiver<Request>,
    ) -> Option<(Request, SemaphorePermit<'_>)> {
        let request = requests.recv().await?;
        let bytes = match &request {
            Request::Read { length, .. } => *length as usize,
            Request::Write { data, .. } => data.len(),
            Request::Flush { .. } | Request::Trim { .. } | Request::Zero { .. } => BYTES_PER_PERMIT,
        };
        // A request that exceeds all permits takes them all, and runs alone.
        let permits = u32::try_from(bytes.div_ceil(BYTES_PER_PERMIT)).unwrap_or(u32::MAX).max(1);
        let all = (self.shared.options.in_flight / BYTES_PER_PERMIT).max(FRAME_PERMITS as usize);
        let permits = permits.min(u32::try_from(all).unwrap_or(u32::MAX));
        let permit = self.permits.acquire_many(permits).await.ok()?;
        while self.shared.options.hold.is_held() && !self.failing.get() {
            tokio::time::sleep(HOLD_POLL_INTERVAL).await;
        }
        Some((request, permit))
    }

    async fn handle_request(self: &Rc<Self>, handle_request: Request) {
        let counters = &self.shared.counters;
        match handle_request {
            Request::Read { offset, length, answer } => {
                let result = self.read(offset, length).await;
                Counters::add(&counters.reads, 1);
                Counters::add(&counters.read_bytes, u64::from(length));
                let _who_asked_is_gone = answer.send(result);
            }
            Request::Write { offset, data, durable, answer } => {
                let length = data.len() as u64;
                counters.in_flight.fetch_add(length, Ordering::Relaxed);
                let barrier = if durable { Barrier::Awaited } else { self.predict_barrier() };
                let client = Client::new(Some(answer).into());
                let write = self.write(offset, data, barrier, (!durable).then(|| client.clone()));
                let result = self.on_enough_replicas(write).await;
                counters.in_flight.fetch_sub(length, Ordering::Relaxed);
                Counters::add(&counters.writes, 1);
                Counters::add(&counters.written_bytes, length);
                let _who_asked_is_gone = client.take().map(|answer| answer.send(result));
            }
            Request::Flush { answer } => {
                self.flush_predictor.set(self.flush_predictor.get().flushed());
                let result = self.flush_on_enough_replicas().await;
                Counters::add(&counters.flushes, 1);
                let _who_asked_is_gone = answer.send(result);
            }
            Request::Trim { offset, length, durable, answer } => {
                let trim = async {
                    self.flush_if_durable(self.change_in_pieces(offset, length, Change::Trim).await, durable)
                        .await
                };
                let _who_asked_is_gone = answer.send(self.on_enough_replicas(trim).await);
            }
            Request::Zero { offset, length, may_trim, durable, answer } => {
                let zero = |length| Change::Zero { length, may_trim };
                let zeroing = async {
                    self.flush_if_durable(self.change_in_pieces(offset, length, zero).await, durable).await
                };
                let _who_asked_is_gone = answer.send(self.on_enough_replicas(zeroing).await);
            }
        }
    }

    /// Records a write without FUA, and predicts whether a flush will follow.
    fn predict_barrier(&self) -> Barrier {
        let (predictor, follows) = self.flush_predictor.get().wrote();
        self.flush_predictor.set(predictor);
        if follows { Barrier::Foreseen } else { Barrier::None }
    }

    async fn flush_if_durable(
        self: &Rc<Self>,
        result: Result<(), BlockError>,
        durable: bool,
    ) -> Result<(), BlockError> {
        match result {
            Ok(()) if durable => self.flush().await,
            other => other,
        }
    }

    pub(super) fn in_bounds(&self, offset: u64, length: u64) -> bool {
        offset.checked_add(length).is_some_and(|end| end <= self.geometry.get().size)
    }

    pub(super) async fn read(self: &Rc<Self>, offset: u64, length: u32) -> Result<Bytes, BlockError> {
        if !self.in_bounds(offset, u64::from(length)) {
            return Err(BlockError::Invalid);
        }
        loop {
            if self.failing.get() {
                return Err(BlockError::Io);
            }
            match self.route.get() {
                IoRoute::Own if self.primary.get().is_some() => {
                    match self.copy.read_partly(offset, length).await {
                        Ok(read) if read.bad.is_empty() => return Ok(read.bytes),
                        Ok(read) => return Box::pin(self.complete_read(read)).await,
                        Err(why) => self.disk_failed(&why),
                    }
                }
                IoRoute::Peer(slot) if self.session(slot).is_some_and(|session| session.is_used()) => {
                    match self.read_from_peer(slot, offset, length).await {
                        Ok(bytes) => return Ok(bytes),
                        Err(PeerReadError::BadBlock) => {
                            return Box::pin(self.read_from_another_peer(slot, offset, length)).await;
                        }
                        Err(PeerReadError::Stream) => {}
                    }
                }
                IoRoute::Own | IoRoute::Nowhere | IoRoute::Peer(_) => {
                    self.until(|| self.failing.get() || self.can_serve()).await;
                }
            }
        }
    }

    async fn write(
        self: &Rc<Self>,
        offset: u64,
        mut data: Bytes,
        barrier: Barrier,
        client: Option<Client>,
    ) -> Result<(), BlockError> {
        if !self.in_bounds(offset, data.len() as u64) {
            return Err(BlockError::Invalid);
        }
        if data.len() <= FRAME_LIMIT {
            return self.change(offset, Change::Bytes(data), barrier, client).await;
        }
        let mut pieces = Vec::new();
        let mut at = offset;
        while !data.is_empty() {
            let piece = data.split_to(data.len().min(FRAME_LIMIT));
            let length = piece.len() as u64;
            pieces.push(self.change(at, Change::Bytes(piece), Barrier::None, None));
            at += length;
        }
        let written = futures::future::try_join_all(pieces).await.map(drop);
        self.flush_if_durable(written, barrier == Barrier::Awaited).await
    }

    /// One write of at most a frame, or one piece of a trim or zeroing.
    pub(super) async fn change(
        self: &Rc<Self>,
        offset: u64,
        change: Change,
        barrier: Barrier,
        client: Option<Client>,
    ) -> Result<(), BlockError> {
        let length = change.length();
        if length == 0 {
            return self.wait_until_serving().await;
        }
        let _nobody_else_there = self.ranges.hold(offset, offset + length).await;
        if !(offset | length).is_multiple_of(BLOCK_SIZE) {
            Box::pin(self.refuse_part_of_bad_block(offset, length)).await?;
        }
        self.change_locked(offset, change, barrier, client).await
    }

    /// The same for a caller that holds the range until this returns.
    pub async fn change_locked(
        self: &Rc<Self>,
        offset: u64,
        change: Change,
        barrier: Barrier,
        client: Option<Client>,
    ) -> Result<(), BlockError> {
        let length = change.length();
        let geometry = self.geometry.get();
        let (extents, regions) = (geometry.extents_of(offset, length), geometry.regions_of(offset, length));
        let entered = self.enter_regions(regions).await?;
        if self.failing.get() || self.primary.get().is_none() {
            // The volume stood down while the log was written, so this must not reach a disk (R31, R34).
            if entered {
                self.copy.journal().activity.leave(regions.0, regions.1);
            }
            return Err(BlockError::Io);
        }
        // No `await` until the flight is registered, so that the set of recipients is decided atomically.
        self.follow_group();
        let number = self.copy.journal().begin(extents, regions);
        let (through, began) = (self.route.get(), Instant::now());
        let peers = self.send_to_peers(number, offset, &change);
        if barrier != Barrier::None {
            // Directly after the write, which saves a round trip.
            self.flush_peers(number);
        }
        let (answer, answered) = oneshot::channel();
        let own = if entered { OwnLeg::Waiting } else { OwnLeg::Failed };
        self.fly(
            number,
            Flight { own, peers, regions: entered.then_some(regions), answer, client, is_ahead: false },
        );
        if through == IoRoute::Own && entered {
            self.queue_local_write(LocalWrite { number, offset, change, barrier });
        } else {
            self.copy.journal().local_done(number);
            if let Some(flight) = self.flights.borrow_mut().get_mut(&number) {
                flight.own = OwnLeg::Failed;
            }
        }
        if self.copy.journal().needs_flush() {
            self.flush_soon();
        }
        let written = answered.await.unwrap_or(Err(BlockError::Closing));
        let (count, nanos) = self.write_latency.get();
        let took = u64::try_from(began.elapsed().as_nanos()).unwrap_or(u64::MAX);
        self.write_latency.set((count + 1, nanos.saturating_add(took)));
        match written {
            Ok(()) if barrier == Barrier::Awaited => self.flush_through(number).await,
            written => written,
        }
    }

    /// Waits until a write may begin: no decision is pending, and its regions are in the activity log (R29).
    /// Returns `false` if there is no local disk, and so no log.
    async fn enter_regions(self: &Rc<Self>, regions: (u32, u32)) -> Result<bool, BlockError> {
        loop {
            self.wait_until_serving().await?;
            if self.route.get() != IoRoute::Own {
                return Ok(false);
            }
            match self.copy.enter(regions.0, regions.1).await {
                Ok(()) => return Ok(true),
                Err(EnterError::Disk(why)) => self.disk_failed(&why),
                Err(EnterError::Full) => {
                    self.flush().await?;
                    if let Err(why) = self.copy.keep_maps(false).await {
                        self.disk_failed(&why);
                    }
                }
            }
        }
    }

    /// Sends a write to every peer in use.
    fn send_to_peers(&self, number: u64, offset: u64, change: &Change) -> Vec<PeerLeg> {
        let mut legs = Vec::new();
        // Any of the peers may be the source of this replica's resync.
        let record = matches!(self.route.get(), IoRoute::Peer(_));
        for peer in self.peers.borrow().iter() {
            let Some(session) = peer.session.as_ref().filter(|_| peer.in_use()) else {
                legs.push(PeerLeg::Recorded);
                continue;
            };
            let (body, data) = match change {
                Change::Bytes(bytes) => (Body::Write { offset, record }, bytes.clone()),
                Change::Trim(length) => (Body::Trim { offset, length: *length, record }, Bytes::new()),
                Change::Zero { length, may_trim } => {
                    let (length, may_trim) = (*length, *may_trim);
                    (Body::Zero { offset, length, may_trim, record }, Bytes::new())
                }
            };
            session.write(body, data, number);
            legs.push(PeerLeg::Waiting(session.id));
        }
        legs
    }
}
