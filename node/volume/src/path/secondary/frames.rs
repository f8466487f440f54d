//! Applies the frames of an admitted primary, checking the epoch of each. The result is that of applying them in order.

use std::{collections::VecDeque, ops::ControlFlow, pin::pin, sync::Arc};

use bytes::Bytes;
use futures::FutureExt;
use tasuki_core::{
    ids::{Epoch, ServerName},
    mirror::{DiskState, wire},
};
use tokio::sync::{Notify, mpsc};

use super::{ReplicaGate, marking::LoggedWrite, resync_stream::ResyncStreamSlot, saved, writes::Writes};
use crate::path::{
    copy::{Change, DiskError, ReplicaStore},
    events::VolumeEvent,
    frame::{Body, FRAME_LIMIT, Frame, FrameEncoding, MAX_SPANS_PER_FRAME, Query, decode, encode},
    lacking::lacking,
    options::{Counters, lacks},
    resync::sums,
    stream::{Duplex, Packet, PacketSink, StreamEnded},
};

/// Writes up to this size that arrive together go to the disk together.
const MAX_BATCHED_WRITE_BYTES: u64 = 128 * 1024;
/// The reason given when a session is stopped.
const STOP_REASON: &str = "a newer stream has begun, or the volume is closed";

/// The result of a background task.
enum Job {
    Flushed(u64, Result<(), DiskError>),
    Answered(u64, Result<Bytes, DiskError>),
}

/// The tasks that an ended session has left running.
pub(super) struct Leftovers(mpsc::UnboundedReceiver<Job>);

impl Leftovers {
    /// A connection's runtime ends with its stream. That would lose the error of a flush, and release the lock of a
    /// growth whose zeroing is still on its way to the disk.
    pub(super) async fn finish(mut self) {
        while self.0.recv().await.is_some() {}
    }
}

/// Why a session ends.
pub(super) enum SessionEnd {
    Stream(StreamEnded),
    Disk(DiskError),
    /// The disk may recover, so this is not recorded.
    Unresponsive(String),
}

impl From<StreamEnded> for SessionEnd {
    fn from(ended: StreamEnded) -> Self {
        Self::Stream(ended)
    }
}

impl From<DiskError> for SessionEnd {
    fn from(error: DiskError) -> Self {
        Self::Disk(error)
    }
}

pub(super) struct Session<'a> {
    pub gate: &'a ReplicaGate,
    pub primary: ServerName,
    pub epoch: Epoch,
    /// It has taken over the activity log, to mark its writes for another replica.
    pub has_activity_log: bool,
    encoding: FrameEncoding,
    /// The slot for the resync stream; `None` in that stream itself.
    resync_slot: Option<&'a ResyncStreamSlot>,
    sink: Box<dyn PacketSink>,
    packets: Vec<Packet>,
    /// The last sequence numbers sent and received.
    sent: u64,
    received: u64,
    /// The last frames applied and acknowledged.
    applied: u64,
    acked: u64,
    writes: Writes,
    /// The flush frames that have not been started.
    flushes: VecDeque<u64>,
    flushing: bool,
    jobs: mpsc::UnboundedSender<Job>,
}

impl ReplicaGate {
    /// Sends `first`, then serves a primary until its stream ends or `stop` is notified. With `resync_slot`, the
    /// primary may open a resync stream.
    pub(super) async fn serve(
        &self,
        primary: &ServerName,
        (epoch, encoding): (Epoch, FrameEncoding),
        (first, resync_slot): (Body, Option<&ResyncStreamSlot>),
        duplex: Duplex,
        stop: &Notify,
    ) -> (StreamEnded, Leftovers) {
        let Duplex { sink, mut source } = duplex;
        let (jobs, mut done) = mpsc::unbounded_channel();
        let mut session = Session {
            gate: self,
            primary: primary.clone(),
            epoch,
            has_activity_log: false,
            encoding,
            resync_slot,
            sink,
            packets: Vec::new(),
            sent: 0,
            received: 1,
            applied: 1,
            acked: 1,
            writes: Writes::default(),
            flushes: VecDeque::new(),
            flushing: false,
            jobs,
        };
        let has_provenance = matches!(first, Body::Welcome(_)) && encoding.wire >= wire::COUNTERS;
        let provenance = self.copy.provenance(primary).filter(|_| has_provenance);
        session.queue_frame(
            first,
            provenance.and_then(|it| postcard::to_stdvec(&it).ok()).unwrap_or_default().into(),
        );
        // With `peer_timeout` zero, the operator wants writes to wait for this disk.
        let may_leave = !self.shared.options.peer_timeout.is_zero();
        let mut unresponsive = pin!(self.copy.until_unresponsive());
        let ending = loop {
            // A paused primary reads no replies, and must not block a newer one.
            let sent = tokio::select! {
                biased;
                () = stop.notified() => Err(StreamEnded(STOP_REASON.to_owned())),
                sent = session.send() => sent,
            };
            if let Err(ended) = sent {
                break SessionEnd::Stream(ended);
            }
            let has_room = !session.writes.is_full();
            let step = tokio::select! {
                biased;
                () = stop.notified() => break SessionEnd::Stream(StreamEnded(STOP_REASON.to_owned())),
                Some(written) = session.writes.next() => session.finish_writes(written),
                Some(job) = done.recv() => session.finish_job(job),
                packet = source.next(), if has_room => match packet {
                    Ok(packet) => session.apply_frames(packet, &mut *source).await,
                    Err(ended) => Err(ended.into()),
                },
                why = &mut unresponsive, if may_leave => Err(SessionEnd::Unresponsive(why)),
            };
            if let Err(ending) = step.and_then(|()| session.start_flush()) {
                break ending;
            }
        };
        let (ended, failure) = match ending {
            SessionEnd::Stream(ended) => (ended, None),
            SessionEnd::Unresponsive(why) => (StreamEnded(why.clone()), Some(why)),
            SessionEnd::Disk(error) => {
                self.shared.status().disk_failed = Some(error.why.clone());
                (StreamEnded(format!("the disk failed: {error}")), Some(error.why))
            }
        };
        if let Some(why) = failure {
            session.queue_frame(Body::Failed(why), Bytes::new());
            tokio::select! {
                () = stop.notified() => {}
                _it_may_be_gone = session.send() => {}
            }
        }
        // R31: none of this primary's writes may reach the disk after a newer one's.
        while session.writes.next().await.is_some() {}
        (ended, Leftovers(done))
    }
}

impl Session<'_> {
    pub(super) fn copy(&self) -> &Arc<ReplicaStore> {
        &self.gate.copy
    }

    fn queue_frame(&mut self, body: Body, data: Bytes) {
        self.sent += 1;
        let frame = Frame { epoch: self.epoch, number: self.sent, body, data };
        self.packets.push(encode(frame, self.encoding));
    }

    async fn send(&mut self) -> Result<(), StreamEnded> {
        if self.applied > self.acked {
            self.acked = self.applied;
            self.queue_frame(Body::Done { through: self.applied }, Bytes::new());
        }
        if self.packets.is_empty() {
            return Ok(());
        }
        self.sink.send(&mut self.packets).await
    }

    /// Applies a frame, and those that have already arrived after it.
    async fn apply_frames(
        &mut self,
        packet: Packet,
        source: &mut dyn crate::path::PacketSource,
    ) -> Result<(), SessionEnd> {
        let mut next = Some(packet);
        while let Some(packet) = next.take() {
            if self.apply_frame(packet).await?.is_break() {
                break;
            }
            if !self.writes.is_full()
                && let Some(arrived) = source.next().now_or_never()
            {
                next = Some(arrived?);
            }
        }
        Ok(())
    }

    /// Applies one frame. `Break` means that its reply should be sent before the next frame.
    async fn apply_frame(&mut self, packet: Packet) -> Result<ControlFlow<()>, SessionEnd> {
        Counters::add(&self.gate.shared.counters.received_bytes, packet.data.len() as u64);
        let frame = decode(packet).map_err(|why| StreamEnded(why.to_string()))?;
        self.received += 1;
        if frame.number != self.received {
            let why = format!("received frame {}, expected {}", frame.number, self.received);
            return Err(StreamEnded(why).into());
        }
        let over = frame.epoch != self.epoch || self.gate.epoch() > self.epoch;
        if over && !lacks!(self.gate.shared.options, R31OlderFrames) {
            return Err(StreamEnded(format!("epoch {} is over", frame.epoch)).into());
        }
        let number = frame.number;
        if frame.body == Body::Measure && !frame.data.is_empty() {
            let query = postcard::from_bytes(&frame.data).map_err(|why| StreamEnded(why.to_string()))?;
            self.answer_query(number, query).await?;
            return Ok(ControlFlow::Continue(()));
        }
        let of_resync =
            matches!(frame.body, Body::SyncBlock { .. } | Body::SyncZero { .. } | Body::Sums { .. });
        if self.resync_slot.is_none() && !of_resync {
            return Err(
                StreamEnded(format!("unexpected frame on the resync stream: {:?}", frame.body)).into()
            );
        }
        if self.must_wait(&frame) {
            self.wait_for_writes().await?;
        }
        match frame.body {
            Body::Write { offset, record } => {
                return self.start_change(number, offset, Change::Bytes(frame.data), record).await;
            }
            Body::SyncBlock { offset } => {
                return self.start_change(number, offset, Change::Bytes(frame.data), false).await;
            }
            Body::Trim { offset, length, record } => {
                return self.start_change(number, offset, Change::Trim(length), record).await;
            }
            Body::Zero { offset, length, may_trim, record } => {
                return self.start_change(number, offset, Change::Zero { length, may_trim }, record).await;
            }
            Body::SyncZero { offset, length } => {
                return self
                    .start_change(number, offset, Change::Zero { length, may_trim: true }, false)
                    .await;
            }
            Body::Flush => {
                self.writes.expect_flush();
                self.flushes.push_back(number);
            }
            Body::Adopt(history) => {
                self.copy().store_state(DiskState::Consistent, Some(history)).await?;
                self.queue_frame(Body::Answer { of: number }, Bytes::new());
            }
            Body::Record(spans) => {
                self.mark_for_primary(&spans).await?;
                self.queue_frame(Body::Answer { of: number }, Bytes::new());
            }
            Body::Read { offset, length } => {
                self.check_bounds(offset, u64::from(length))?;
                if length as usize > FRAME_LIMIT {
                    return Err(StreamEnded(format!("a read of {length} bytes is too long")).into());
                }
                let (copy, knows_bad_blocks) = (self.copy().clone(), self.encoding.wire >= wire::BAD_BLOCKS);
                self.spawn_answer(number, async move {
                    if !knows_bad_blocks {
                        return copy.read(offset, length).await;
                    }
                    let read = copy.read_partly(offset, length).await?;
                    Ok(if read.bad.is_empty() { read.bytes } else { Bytes::new() })
                });
            }
            Body::Sums { offset, length, chunk } => {
                self.check_bounds(offset, u64::from(length))?;
                if length as usize > FRAME_LIMIT || chunk == 0 {
                    return Err(StreamEnded(format!("invalid checksum request for {length} bytes")).into());
                }
                let copy = self.copy().clone();
                self.spawn_answer(number, async move {
                    Ok(sums::of_partial(&copy.read_partly(offset, length).await?, chunk).await?)
                });
            }
            Body::SyncBegin { full, save } => {
                let theirs = save.then(|| saved::places_in(&frame.data)).flatten();
                self.begin_sync(number, full, save, theirs).await?;
            }
            Body::SyncEnd(history) => {
                self.copy().in_step(&self.primary, history).await?;
                self.copy().drop_resync_snapshot();
                self.gate.shared.status().source = Some((self.primary.clone(), false));
                self.queue_frame(Body::Answer { of: number }, Bytes::new());
            }
            Body::Measure => {
                let room = self.copy().measure().await?;
                self.queue_frame(Body::Answer { of: number }, Bytes::copy_from_slice(&room.to_le_bytes()));
            }
            Body::Resize(geometry) => {
                self.copy().resize(geometry).await?;
                self.queue_frame(Body::Answer { of: number }, Bytes::new());
            }
            other => return Err(StreamEnded(format!("unexpected frame from a primary: {other:?}")).into()),
        }
        Ok(ControlFlow::Break(()))
    }

    async fn answer_query(&mut self, number: u64, query: Query) -> Result<(), DiskError> {
        let (copy, primary) = (self.copy().clone(), self.primary.clone());
        // Like a resync block, these must take effect before the next frame, which may be a newer write or its fence.
        let is_ordered =
            matches!(query, Query::MarkLost(_) | Query::Checkpoint(_) | Query::ConfirmCheckpoint(_));
        let answer = async move {
            let answer = match query {
                Query::NextData(offset) => copy.next_data(offset).await?,
                Query::PrepareGrowth(size) => copy.prepare_growth(size).await?,
                Query::RaiseCounter(to) => copy.raise_counter(primary, to).await.map(|()| to)?,
                Query::Verified => copy.mark_verified().await.map(|()| 0)?,
                Query::MarkLost(block) => copy.mark_lost(block).await?.into(),
                Query::TrimsCheaply => copy.trims_cheaply().into(),
                Query::Checkpoint(peers) => copy.journal().begin_checkpoint(&peers).into(),
                Query::ConfirmCheckpoint(peers) => copy.confirm_checkpoint(&peers).into(),
                Query::MarkResync(spans) => copy.mark_resync(&primary, &spans).await.map(|()| 0)?,
                Query::RaiseCounterFor(peer, to) => {
                    if to > 0 {
                        copy.raise_counter(peer.clone(), to).await?;
                    }
                    copy.provenance(&peer).and_then(|provenance| provenance.counter).unwrap_or_default()
                }
            };
            Ok::<_, DiskError>(Bytes::copy_from_slice(&answer.to_le_bytes()))
        };
        if is_ordered {
            let answer = answer.await?;
            self.queue_frame(Body::Answer { of: number }, answer);
        } else {
            self.spawn_answer(number, answer);
        }
        Ok(())
    }

    fn check_bounds(&self, offset: u64, length: u64) -> Result<(), StreamEnded> {
        match offset.checked_add(length) {
            Some(end) if end <= self.copy().geometry().size => Ok(()),
            _ => Err(StreamEnded(format!("{length} bytes at {offset} are outside the volume"))),
        }
    }

    /// Whether a frame depends on a write that is still running.
    fn must_wait(&self, frame: &Frame) -> bool {
        let (offset, length) = match frame.body {
            Body::Flush => return false, // see `start_flush`
            Body::Write { offset, .. } | Body::SyncBlock { offset } => (offset, frame.data.len() as u64),
            Body::Trim { offset, length, .. }
            | Body::Zero { offset, length, .. }
            | Body::SyncZero { offset, length } => (offset, length),
            // An empty checksum request is the primary's fence.
            Body::Read { offset, length } | Body::Sums { offset, length, .. } if length > 0 => {
                (offset, u64::from(length))
            }
            _ => return true,
        };
        self.writes.overlap(&(offset..offset.saturating_add(length)))
    }

    pub(super) async fn wait_for_writes(&mut self) -> Result<(), DiskError> {
        while let Some(written) = self.writes.next().await {
            self.applied = written?;
        }
        Ok(())
    }

    /// Takes a write's result, and those that are ready after it, so that one frame acknowledges them all.
    fn finish_writes(&mut self, first: Result<u64, DiskError>) -> Result<(), SessionEnd> {
        self.applied = first?;
        while let Some(Some(written)) = self.writes.next().now_or_never() {
            self.applied = written?;
        }
        Ok(())
    }

    async fn start_change(
        &mut self,
        number: u64,
        offset: u64,
        change: Change,
        record: bool,
    ) -> Result<ControlFlow<()>, SessionEnd> {
        let (copy, length) = (self.copy().clone(), change.length());
        self.check_bounds(offset, length)?;
        if !record {
            copy.refuse_worn_out()?; // a diskless primary has no other replica
        }
        let regions_to_log = self.mark_write(offset, length, record).await?;
        let write = move |flush_follows: bool| async move {
            let logged = match regions_to_log {
                // Boxed, because a pair's writes should not carry this state.
                Some(regions) => Some(Box::pin(LoggedWrite::begin(&copy, regions)).await?),
                None => None,
            };
            let result = match flush_follows {
                true => copy.change_before_flush(offset, change).await,
                false => copy.change(offset, change).await,
            };
            if let Some(logged) = logged {
                logged.end(&copy);
            }
            result
        };
        self.writes.push(number, offset..offset + length, write);
        // A long write starts at once, while the next frames are decoded.
        Ok(if length > MAX_BATCHED_WRITE_BYTES { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
    }

    /// `theirs` is the primary's dirty map, if it is known and this replica must be saved first.
    async fn begin_sync(
        &mut self,
        number: u64,
        full: bool,
        save: bool,
        theirs: Option<Vec<(u64, u64)>>,
    ) -> Result<(), SessionEnd> {
        let copy = self.copy().clone();
        self.gate.shared.status().source = Some((self.primary.clone(), true));
        let spans = lacking(&copy, &self.primary);
        if save {
            let all = vec![(0, copy.geometry().extents())];
            let wanted = theirs.filter(|_| !full).map_or(all, |theirs| saved::union(&theirs, &spans));
            self.save(&wanted).await?;
        }
        copy.snapshot_before_resync().await;
        // R30: the replica marks itself inconsistent before the first block.
        copy.store_state(DiskState::Inconsistent, None).await?;
        if full {
            // An older primary does not announce the extents.
            copy.mark_resync(&self.primary, &[(0, copy.geometry().extents())]).await?;
        }
        if !lacks!(self.gate.shared.options, R30NoUnion) {
            for part in spans.chunks(MAX_SPANS_PER_FRAME) {
                self.queue_frame(Body::Extents { of: number, spans: part.to_vec() }, Bytes::new());
            }
        }
        // The token admits the primary's resync stream.
        let token = self.resync_slot.map(ResyncStreamSlot::token).unwrap_or_default();
        self.queue_frame(Body::Answer { of: number }, token);
        Ok(())
    }

    /// If saving fails, the stream ends and the replica is not overwritten.
    async fn save(&mut self, wanted: &[(u64, u64)]) -> Result<(), SessionEnd> {
        let shared = self.gate.shared.clone();
        let copy = self.copy().clone();
        let saved = saved::save(&copy, &shared.options.saved, &self.primary, wanted).await;
        let outcome = saved.clone().map_err(|error| error.why).transpose();
        if let Some(outcome) = outcome {
            shared.tell(VolumeEvent::Saved(outcome));
        }
        match saved {
            Ok(_) => Ok(()),
            Err(error) => {
                let why = format!("cannot save this replica's diverged data: {}", error.why);
                Err(StreamEnded(why).into())
            }
        }
    }

    fn spawn_answer(
        &self,
        number: u64,
        work: impl Future<Output = Result<Bytes, DiskError>> + Send + 'static,
    ) {
        let jobs = self.jobs.clone();
        tokio::spawn(async move {
            let _the_session_has_ended = jobs.send(Job::Answered(number, work.await));
        });
    }

    /// Starts one flush for all flush frames whose earlier writes have completed, unless one is running.
    fn start_flush(&mut self) -> Result<(), SessionEnd> {
        let ready = self
            .flushes
            .iter()
            .take_while(|number| !self.flushing && self.writes.have_passed(**number))
            .count();
        let Some(number) = self.flushes.drain(..ready).next_back() else { return Ok(()) };
        self.flushing = true;
        let (copy, jobs) = (self.copy().clone(), self.jobs.clone());
        let mut flush = Box::pin(async move { Job::Flushed(number, copy.flush().await) });
        // After a durable write it is complete at once, and both replies share a packet.
        if let Some(flushed) = (&mut flush).now_or_never() {
            return self.finish_job(flushed);
        }
        // In its own task: the kernel reports an error only once, so the session's end must not cancel it.
        tokio::spawn(async move {
            let _the_session_has_ended = jobs.send(flush.await);
        });
        Ok(())
    }

    fn finish_job(&mut self, finish_job: Job) -> Result<(), SessionEnd> {
        match finish_job {
            Job::Flushed(through, result) => {
                result?;
                self.flushing = false;
                self.queue_frame(Body::Flushed { through }, Bytes::new());
            }
            Job::Answered(of, data) => self.queue_frame(Body::Answer { of }, data?),
        }
        Ok(())
    }
}
