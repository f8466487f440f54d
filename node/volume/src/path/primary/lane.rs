//! One stream of a session: its send queue, and the frames that await replies.

use std::{
    cell::RefCell,
    collections::{BTreeMap, VecDeque},
    rc::Rc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use tasuki_core::ids::Epoch;
use tokio::sync::{Notify, mpsc, oneshot};

use crate::path::{
    frame::{Body, Frame, FrameEncoding, decode, encode},
    options::Counters,
    ranges::RangeGuard,
    stream::{Packet, PacketSink, PacketSource, StreamEnded},
};

/// Bytes per batch.
const BATCH_BYTES: usize = 256 * 1024;

/// The recipient of a frame's reply.
pub enum Waiter {
    /// A write, by its number.
    Write(u64),
    /// A resync block. Its range stays locked until it is acknowledged, even if the resync stops: a newer
    /// write could overtake it on the other stream (R30).
    Block(oneshot::Sender<()>, Option<Rc<RangeGuard>>),
    /// A flush that covers writes up to this one.
    Flush(u64, Option<oneshot::Sender<()>>),
    /// A request with an answer.
    Question(mpsc::UnboundedSender<PeerAnswer>),
}

/// An answer to a request, or part of one.
#[derive(Debug, Default)]
pub struct PeerAnswer {
    /// Spans of extents.
    pub spans: Vec<(u64, u64)>,
    /// Bytes, or checksums.
    pub data: Bytes,
    /// This is the last part.
    pub end: bool,
}

impl PeerAnswer {
    /// The answer to a query.
    pub fn number(&self) -> Option<u64> {
        self.data.first_chunk().copied().map(u64::from_le_bytes)
    }
}

/// A flush in flight.
pub struct Barrier {
    /// The frame's number.
    number: u64,
    since: Instant,
    /// The last write that it covers.
    pub covers: u64,
    /// Notified when this flush completes.
    pub done: Option<oneshot::Sender<()>>,
}

/// A queued frame.
pub struct Item {
    pub body: Body,
    pub data: Bytes,
    pub waiter: Waiter,
}

#[derive(Default)]
struct Queue {
    /// Writes, flushes and requests.
    high_priority: VecDeque<Item>,
    /// Sent only when `high_priority` is empty.
    low_priority: VecDeque<Item>,
}

/// The queues of one stream.
pub struct Lane {
    epoch: Epoch,
    encoding: FrameEncoding,
    queue: RefCell<Queue>,
    wake: Notify,
    /// Frames that await `Done`, in sequence order.
    awaiting_done: RefCell<VecDeque<(u64, Instant, Waiter)>>,
    awaiting_flush: RefCell<VecDeque<Barrier>>,
    awaiting_answer: RefCell<BTreeMap<u64, mpsc::UnboundedSender<PeerAnswer>>>,
    /// When each unanswered request was sent whose work is bounded, unlike the saving of a diverged replica.
    asked_at: RefCell<BTreeMap<u64, Instant>>,
}

impl Lane {
    pub fn new(epoch: Epoch, encoding: FrameEncoding) -> Self {
        Self {
            epoch,
            encoding,
            queue: RefCell::default(),
            wake: Notify::new(),
            awaiting_done: RefCell::default(),
            awaiting_flush: RefCell::default(),
            awaiting_answer: RefCell::default(),
            asked_at: RefCell::default(),
        }
    }

    /// Queues a frame.
    pub fn put(&self, item: Item) {
        self.queue.borrow_mut().high_priority.push_back(item);
        self.wake.notify_one();
    }

    /// Queues a frame at low priority.
    pub fn put_later(&self, item: Item) {
        self.queue.borrow_mut().low_priority.push_back(item);
        self.wake.notify_one();
    }

    /// Drops the queued low-priority frames.
    pub fn forget_later(&self) {
        self.queue.borrow_mut().low_priority.clear();
    }

    /// Drops all queued frames.
    pub fn forget(&self) {
        *self.queue.borrow_mut() = Queue::default();
    }

    /// Drops all queued frames and waiters.
    pub fn end(&self) {
        self.forget();
        self.awaiting_done.borrow_mut().clear();
        self.awaiting_flush.borrow_mut().clear();
        self.awaiting_answer.borrow_mut().clear();
        self.asked_at.borrow_mut().clear();
    }

    /// Unlocks the ranges of the resync blocks in flight.
    pub fn release(&self) {
        for (_, _, waiter) in self.awaiting_done.borrow_mut().iter_mut() {
            if let Waiter::Block(_, held) = waiter {
                held.take();
            }
        }
    }

    /// The age of the oldest unacknowledged write, block, flush or read.
    pub fn owes(&self) -> Duration {
        let oldest = |since: Option<Instant>| since.map_or(Duration::ZERO, |since| since.elapsed());
        let doing = oldest(self.awaiting_done.borrow().front().map(|(_, since, _)| *since));
        let reading = oldest(self.asked_at.borrow().values().next().copied());
        doing.max(reading).max(oldest(self.awaiting_flush.borrow().front().map(|it| it.since)))
    }

    /// Sends what is queued, until the stream ends.
    pub async fn write_out(&self, sink: &mut dyn PacketSink, counters: &Counters) -> StreamEnded {
        let mut packets = Vec::new();
        let mut number = 1; // frame 1 was the handshake
        loop {
            let mut bytes = 0;
            while bytes < BATCH_BYTES
                && let Some(item) = self.next(bytes == 0)
            {
                number += 1;
                bytes += 64 + item.data.len();
                let packet = self.pack(number, item);
                Counters::add(&counters.sent_bytes, packet.data.len() as u64);
                packets.push(packet);
            }
            if packets.is_empty() {
                self.wake.notified().await;
            } else if let Err(ended) = sink.send(&mut packets).await {
                return ended;
            }
        }
    }

    /// The next frame to send, including low-priority ones if `also_later`.
    pub fn next(&self, also_later: bool) -> Option<Item> {
        let mut queue = self.queue.borrow_mut();
        queue
            .high_priority
            .pop_front()
            .or_else(|| if also_later { queue.low_priority.pop_front() } else { None })
    }

    /// Encodes an item as frame `number`, and registers its waiter.
    pub fn pack(&self, number: u64, item: Item) -> Packet {
        let now = Instant::now();
        match item.waiter {
            waiter @ (Waiter::Write(_) | Waiter::Block(..)) => {
                self.awaiting_done.borrow_mut().push_back((number, now, waiter));
            }
            Waiter::Flush(covers, done) => {
                self.awaiting_flush.borrow_mut().push_back(Barrier { number, since: now, covers, done });
            }
            Waiter::Question(to) => {
                self.awaiting_answer.borrow_mut().insert(number, to);
                if matches!(item.body, Body::Read { .. } | Body::Sums { .. } | Body::Measure) {
                    self.asked_at.borrow_mut().insert(number, now);
                }
            }
        }
        let frame = Frame { epoch: self.epoch, number, body: item.body, data: item.data };
        encode(frame, self.encoding)
    }

    /// Passes incoming frames to `take`, until the stream ends or a frame is refused.
    pub async fn read_in(
        &self,
        source: &mut dyn PacketSource,
        mut take: impl FnMut(Frame) -> Result<(), StreamEnded>,
    ) -> StreamEnded {
        let mut number = 1; // the first was the welcome
        loop {
            let packet = match source.next().await {
                Ok(packet) => packet,
                Err(ended) => return ended,
            };
            number += 1;
            let frame = match decode(packet) {
                Ok(frame) if frame.number == number && frame.epoch == self.epoch => frame,
                Ok(frame) => {
                    return StreamEnded(format!("received frame {}, expected {number}", frame.number));
                }
                Err(why) => return StreamEnded(why.to_string()),
            };
            if let Err(ended) = take(frame) {
                return ended;
            }
        }
    }

    /// Removes the oldest waiter, with the time of its frame, if its frame number is at most `through`.
    pub fn done(&self, through: u64) -> Option<(Instant, Waiter)> {
        let mut doing = self.awaiting_done.borrow_mut();
        if doing.front().is_none_or(|(number, ..)| *number > through) {
            return None;
        }
        doing.pop_front().map(|(_, since, waiter)| (since, waiter))
    }

    /// Removes the flushes up to frame `through`.
    pub fn flushed(&self, through: u64) -> Vec<Barrier> {
        let mut flushing = self.awaiting_flush.borrow_mut();
        let count = flushing.iter().take_while(|it| it.number <= through).count();
        flushing.drain(..count).collect()
    }

    /// Delivers an answer, or part of one.
    pub fn answer(&self, of: u64, part: PeerAnswer) {
        self.asked_at.borrow_mut().remove(&of);
        let mut questions = self.awaiting_answer.borrow_mut();
        let to = if part.end { questions.remove(&of) } else { questions.get(&of).cloned() };
        if let Some(to) = to {
            let _who_asked_is_gone = to.send(part);
        }
    }
}
