//! A session with a peer, from the handshake until one of its streams ends. Writes and flushes use one
//! stream. Resync blocks use a second, so that they do not delay writes.

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use bytes::Bytes;
use tasuki_core::{ids::Epoch, mirror::report::Latency};
use tokio::sync::{Notify, mpsc, oneshot};

use super::{
    Engine,
    lane::{Item, Lane, PeerAnswer, Waiter},
};
use crate::path::{
    VolumeEvent,
    frame::{Body, Frame, FrameEncoding, Query},
    ranges::RangeGuard,
    stream::StreamEnded,
};

/// A request to open the resync stream.
pub struct ResyncStreamRequest {
    /// Identifies the stream to the peer.
    pub token: Bytes,
    /// Dropped when the stream is open, or has failed to open.
    _settled: oneshot::Sender<()>,
}

pub struct Session {
    /// Counts sessions with this peer.
    pub id: u64,
    slot: usize,
    pub epoch: Epoch,
    encoding: FrameEncoding,
    /// Writes, flushes and requests. Also resync blocks, if there is no second stream.
    pub lane: Lane,
    /// The resync stream, once a resync has begun.
    resync_lane: RefCell<Option<Rc<Lane>>>,
    resync_request: RefCell<Option<ResyncStreamRequest>>,
    resync_requested: Notify,
    in_use: Cell<bool>,
    ended: Cell<bool>,
    flush_requested: Cell<u64>,
    flushed: Cell<u64>,
    /// Notified to end the session.
    pub abort: Notify,
    /// Of writes.
    pub latency: Arc<Mutex<Latency>>,
}

impl Session {
    pub fn new(id: u64, slot: usize, epoch: Epoch, encoding: FrameEncoding) -> Rc<Self> {
        Rc::new(Self {
            id,
            slot,
            epoch,
            encoding,
            lane: Lane::new(epoch, encoding),
            resync_lane: RefCell::default(),
            resync_request: RefCell::default(),
            resync_requested: Notify::new(),
            in_use: Cell::new(false),
            ended: Cell::new(false),
            flush_requested: Cell::new(0),
            flushed: Cell::new(0),
            abort: Notify::new(),
            latency: Arc::default(),
        })
    }

    /// Whether writes are sent to the peer.
    pub fn is_used(&self) -> bool {
        self.in_use.get() && !self.ended.get()
    }

    /// Whether a stream has ended.
    pub fn is_over(&self) -> bool {
        self.ended.get()
    }

    /// Starts sending the writes after `number`.
    pub fn begin(&self, number: u64) {
        self.in_use.set(true);
        self.flush_requested.set(number);
        self.flushed.set(number);
    }

    /// Stops sending writes, and so unlocks the ranges of resync blocks in flight. Those blocks must arrive
    /// before writes resume: see [`Self::fence`].
    pub fn rest(&self) {
        self.in_use.set(false);
        self.lane.release();
        if let Some(resync_lane) = self.resync_lane() {
            resync_lane.release();
        }
    }

    /// Ends the session, and drops all waiters.
    pub fn end(&self) {
        self.ended.set(true);
        self.lane.end();
        if let Some(resync_lane) = self.resync_lane.take() {
            resync_lane.end();
        }
        self.resync_request.take();
    }

    fn enqueue(&self, body: Body, data: Bytes, waiter: Waiter) {
        if !self.ended.get() {
            self.lane.put(Item { body, data, waiter });
        }
    }

    /// A client's write.
    pub fn write(&self, body: Body, data: Bytes, number: u64) {
        self.enqueue(body, data, Waiter::Write(number));
    }

    /// Sends a flush for the writes up to `number`, unless one was sent.
    pub fn flush(&self, number: u64) {
        if self.flush_requested.get() < number {
            self.flush_requested.set(number);
            self.enqueue(Body::Flush, Bytes::new(), Waiter::Flush(number, None));
        }
    }

    /// Flushes the acknowledged resync blocks, and the writes up to `number`. `None` if the stream ends
    /// first.
    pub async fn barrier(&self, number: u64) -> Option<()> {
        let (done, wait) = oneshot::channel();
        self.enqueue(Body::Flush, Bytes::new(), Waiter::Flush(number, Some(done)));
        wait.await.ok()
    }

    /// Whether the peer has flushed all writes up to `number`.
    pub fn has_flushed(&self, number: u64) -> bool {
        self.flushed.get() >= number
    }

    /// The resync stream, if it is open.
    fn resync_lane(&self) -> Option<Rc<Lane>> {
        self.resync_lane.borrow().clone()
    }

    /// Requests the resync stream, and waits until it is open or has failed. Without it, blocks queue behind
    /// the writes.
    pub async fn open_beside(&self, token: Bytes) {
        if token.is_empty() || self.ended.get() || self.resync_lane().is_some() {
            return;
        }
        let (settled, wait) = oneshot::channel();
        self.resync_request.replace(Some(ResyncStreamRequest { token, _settled: settled }));
        self.resync_requested.notify_one();
        let _it_stands_or_not = wait.await;
    }

    /// Waits for a request to open the resync stream.
    pub async fn wished(&self) -> ResyncStreamRequest {
        loop {
            if let Some(request) = self.resync_request.take() {
                return request;
            }
            self.resync_requested.notified().await;
        }
    }

    /// Registers the resync stream. Blocks use it until it ends, which ends the session.
    pub fn begin_beside(&self) -> Rc<Lane> {
        let lane = Rc::new(Lane::new(self.epoch, self.encoding));
        self.resync_lane.replace(Some(lane.clone()));
        lane
    }

    /// Sends a resync block, keeping `held` locked until it is acknowledged. `None` if a stream ends first.
    pub async fn block(&self, body: Body, data: Bytes, held: Option<Rc<RangeGuard>>) -> Option<()> {
        if self.ended.get() {
            return None;
        }
        let (done, wait) = oneshot::channel();
        let item = Item { body, data, waiter: Waiter::Block(done, held) };
        match self.resync_lane() {
            Some(resync_lane) => resync_lane.put(item),
            None => self.lane.put_later(item),
        }
        wait.await.ok()
    }

    /// Drops the queued blocks of a resync that was stopped.
    pub fn forget_blocks(&self) {
        self.lane.forget_later();
        if let Some(resync_lane) = self.resync_lane() {
            resync_lane.forget();
        }
    }

    /// Waits until an earlier resync's blocks in flight have arrived, so that newer writes to their ranges
    /// can follow on the other stream (R30). `None` if a stream ends first.
    pub async fn fence(&self) -> Option<()> {
        if self.resync_lane().is_some() {
            let nothing = Body::Sums { offset: 0, length: 0, chunk: 1 };
            self.ask_beside(nothing, Bytes::new()).await?;
        }
        Some(())
    }

    /// Sends a request and waits for its answer. `None` if the stream ends first.
    pub async fn ask(&self, body: Body, data: Bytes) -> Option<PeerAnswer> {
        let (part, parts) = mpsc::unbounded_channel();
        self.enqueue(body, data, Waiter::Question(part));
        collect_answer(parts).await
    }

    /// The same on the resync stream, where it does not delay writes.
    pub async fn ask_beside(&self, body: Body, data: Bytes) -> Option<PeerAnswer> {
        match self.resync_lane().filter(|_| !self.ended.get()) {
            Some(resync_lane) => {
                let (part, parts) = mpsc::unbounded_channel();
                resync_lane.put(Item { body, data, waiter: Waiter::Question(part) });
                drop(resync_lane);
                collect_answer(parts).await
            }
            None => self.ask(body, data).await,
        }
    }

    /// Whether the stream's protocol is at least of this version.
    pub fn speaks(&self, version: u32) -> bool {
        self.encoding.wire >= version
    }

    /// `None` if the peer's version does not have this query, or a stream ends first.
    pub(in crate::path) async fn query(&self, query: Query) -> Option<u64> {
        self.ask_beside(Body::Measure, self.encode_query(&query)?).await?.number()
    }

    /// The same on the stream of the writes, where it follows those that were sent already.
    pub(in crate::path) async fn query_after_writes(&self, query: Query) -> Option<u64> {
        self.ask(Body::Measure, self.encode_query(&query)?).await?.number()
    }

    fn encode_query(&self, query: &Query) -> Option<Bytes> {
        postcard::to_stdvec(query).ok().filter(|_| self.speaks(query.since())).map(Bytes::from)
    }

    /// The age of the oldest unacknowledged frame.
    pub fn owes(&self) -> Duration {
        let resync = self.resync_lane().map_or(Duration::ZERO, |resync| resync.owes());
        self.lane.owes().max(resync)
    }

    /// Handles a frame from the peer.
    pub fn take(&self, engine: &Engine, lane: &Lane, frame: Frame) -> Result<(), StreamEnded> {
        match frame.body {
            Body::Done { through } => self.on_done(engine, lane, through),
            Body::Flushed { through } => self.on_flushed(engine, lane, through),
            Body::Extents { of, spans } => lane.answer(of, PeerAnswer { spans, ..PeerAnswer::default() }),
            Body::Answer { of } => {
                lane.answer(of, PeerAnswer { data: frame.data, end: true, spans: Vec::new() })
            }
            Body::Failed(why) => {
                let peer = engine.name_of(self.slot);
                engine.shared.tell(VolumeEvent::PeerDiskFailed { peer, why: why.clone() });
                return Err(StreamEnded(format!("its disk failed: {why}")));
            }
            other => return Err(StreamEnded(format!("unexpected frame from a secondary: {other:?}"))),
        }
        Ok(())
    }

    fn on_done(&self, engine: &Engine, lane: &Lane, through: u64) {
        while let Some((since, waiter)) = lane.done(through) {
            match waiter {
                Waiter::Write(number) => {
                    self.latency.lock().unwrap_or_else(PoisonError::into_inner).record(since.elapsed());
                    engine.peer_leg(number, self.slot, self.id);
                }
                Waiter::Block(done, held) => {
                    drop(held);
                    let _the_resync_was_stopped = done.send(());
                }
                Waiter::Flush(..) | Waiter::Question(_) => {}
            }
        }
    }

    fn on_flushed(&self, engine: &Engine, lane: &Lane, through: u64) {
        for barrier in lane.flushed(through) {
            self.flushed.set(self.flushed.get().max(barrier.covers));
            if let Some(done) = barrier.done {
                let _the_resync_was_stopped = done.send(());
            }
        }
        if self.is_used() {
            engine.copy.journal().peer_flushed(self.slot, self.flushed.get());
        }
        engine.look_again();
    }
}

/// Collects all parts of an answer.
async fn collect_answer(mut parts: mpsc::UnboundedReceiver<PeerAnswer>) -> Option<PeerAnswer> {
    let mut whole = PeerAnswer::default();
    loop {
        let part = parts.recv().await?;
        whole.spans.extend(part.spans);
        if part.end {
            whole.data = part.data;
            return Some(whole);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::path::ranges::RangeLocks;
    use futures::FutureExt;

    #[test]
    fn r30_blocks_of_a_resync_that_was_stopped_do_not_follow_newer_writes() {
        let session = Session::new(1, 0, Epoch(1), FrameEncoding::GREETING);
        let block = || session.block(Body::SyncBlock { offset: 0 }, Bytes::new(), None).now_or_never();
        assert!(block().is_none(), "it waits, and whoever asked has gone");
        assert!(session.lane.next(true).is_some(), "it would be sent all the same");
        assert!(block().is_none());
        session.forget_blocks();
        session.write(Body::Write { offset: 0, record: false }, Bytes::new(), 1);
        assert!(matches!(session.lane.next(true), Some(Item { waiter: Waiter::Write(1), .. })));
        assert!(session.lane.next(true).is_none());
    }

    #[test]
    fn r30_a_block_on_its_way_holds_its_place_until_it_is_done_or_writes_do_not_go_there() {
        let (session, ranges) =
            (Session::new(1, 0, Epoch(1), FrameEncoding::GREETING), RangeLocks::default());
        let beside = session.begin_beside();
        let send = |number| {
            let held = ranges.try_hold(0, 4096).map(Rc::new);
            assert!(held.is_some());
            let body = Body::SyncBlock { offset: 0 };
            let stopped = session.block(body, Bytes::new(), held).now_or_never();
            assert!(stopped.is_none(), "whoever asked has gone");
            if let Some(item) = beside.next(true) {
                beside.pack(number, item);
            }
            session.forget_blocks();
            assert!(ranges.try_hold(0, 4096).is_none(), "it is on its way");
        };
        send(2);
        drop(beside.done(2));
        send(3);
        session.rest();
        assert!(ranges.try_hold(0, 4096).is_some());
        send(4);
        session.end();
        assert!(ranges.try_hold(0, 4096).is_some());
        assert!(session.lane.next(true).is_none(), "nothing of it went to the first stream");
    }
}
