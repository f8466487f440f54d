//! The link between the fixture's servers.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
};

use async_trait::async_trait;
use tasuki_core::ids::{ServerName, VolumeName};
use tasuki_volume::path::{
    Dialer, Duplex, Packet, PacketSink, PacketSource, StreamAcceptor, StreamEnded,
    frame::{Body, Frame, decode},
    stream,
};
use tokio::sync::watch;

use super::run;

/// The simulated link. It can be cut, or hold packets back.
pub struct Cable {
    pub cut: watch::Sender<u64>,
    pub down: AtomicBool,
    pub held: watch::Sender<bool>,
    pub receptions: Mutex<BTreeMap<ServerName, Arc<StreamAcceptor>>>,
    pub delivered: AtomicU64,
    /// Ends the resync streams only.
    pub cut_beside: watch::Sender<u64>,
    /// The number of resync streams opened.
    pub besides: AtomicU64,
    /// Allows only one stream to a server.
    pub single: AtomicBool,
    /// Serves each stream on a runtime that ends with it, as the real listener does.
    pub has_own_runtimes: AtomicBool,
    open_streams: Arc<AtomicU64>,
}

impl Cable {
    pub fn new() -> Arc<Self> {
        Arc::new(Self {
            cut: watch::channel(0).0,
            down: AtomicBool::new(false),
            held: watch::channel(false).0,
            receptions: Mutex::default(),
            delivered: AtomicU64::new(0),
            cut_beside: watch::channel(0).0,
            besides: AtomicU64::new(0),
            single: AtomicBool::new(false),
            has_own_runtimes: AtomicBool::new(false),
            open_streams: Arc::default(),
        })
    }

    /// Ends every stream, drops packets in flight, and refuses new streams.
    pub fn cut(&self) {
        self.down.store(true, Ordering::SeqCst);
        self.cut.send_modify(|count| *count += 1);
    }

    pub fn restore(&self) {
        self.down.store(false, Ordering::SeqCst);
    }

    /// Holds packets back until they are released.
    pub fn hold(&self, hold: bool) {
        self.held.send_replace(hold);
    }
}

pub struct Wire(pub Arc<Cable>);

struct CutSource {
    inner: Box<dyn PacketSource>,
    arrived: Option<Packet>,
    cut: watch::Receiver<u64>,
    held: watch::Receiver<bool>,
    cable: Arc<Cable>,
}

struct CutSink {
    inner: Box<dyn PacketSink>,
    cut: watch::Receiver<u64>,
    /// True until the first frame identifies the kind of stream.
    new: bool,
    beside: Option<watch::Receiver<u64>>,
    cable: Arc<Cable>,
}

#[async_trait]
impl PacketSource for CutSource {
    async fn next(&mut self) -> Result<Packet, StreamEnded> {
        let cut = || StreamEnded("the cable was cut".to_owned());
        if self.arrived.is_none() {
            tokio::select! {
                biased;
                _ = self.cut.changed() => return Err(cut()),
                packet = self.inner.next() => self.arrived = Some(packet?),
            }
        }
        tokio::select! {
            biased;
            _ = self.cut.changed() => return Err(cut()),
            released = self.held.wait_for(|held| !held) => { released.map_err(|_| cut())?; }
        }
        self.cable.delivered.fetch_add(1, Ordering::SeqCst);
        self.arrived.take().ok_or_else(cut)
    }
}

#[async_trait]
impl PacketSink for CutSink {
    async fn send(&mut self, packets: &mut Vec<Packet>) -> Result<(), StreamEnded> {
        if std::mem::take(&mut self.new)
            && let Some(Ok(Frame { body: Body::Beside { .. }, .. })) = packets.first().cloned().map(decode)
        {
            self.cable.besides.fetch_add(1, Ordering::SeqCst);
            self.beside = Some(self.cable.cut_beside.subscribe());
        }
        if self.beside.as_ref().is_some_and(|cut| cut.has_changed().unwrap_or(true)) {
            return Err(StreamEnded("the cable beside was cut".to_owned()));
        }
        tokio::select! {
            biased;
            _ = self.cut.changed() => Err(StreamEnded("the cable was cut".to_owned())),
            sent = self.inner.send(packets) => sent,
        }
    }
}

impl Wire {
    fn end(&self, end: Duplex) -> Duplex {
        let mut cut = self.0.cut.subscribe();
        cut.mark_unchanged();
        let held = self.0.held.subscribe();
        Duplex {
            sink: Box::new(CutSink {
                inner: end.sink,
                cut: cut.clone(),
                new: true,
                beside: None,
                cable: self.0.clone(),
            }),
            source: Box::new(CutSource {
                inner: end.source,
                arrived: None,
                cut,
                held,
                cable: self.0.clone(),
            }),
        }
    }
}

pub static SERVING: std::sync::LazyLock<tokio::runtime::Runtime> = std::sync::LazyLock::new(|| {
    tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap()
});

#[async_trait]
impl Dialer for Wire {
    async fn dial(&self, _: &VolumeName, peer: &ServerName, _: &[SocketAddr]) -> Result<Duplex, StreamEnded> {
        let reception = self.0.receptions.lock().unwrap().get(peer).cloned();
        let Some(reception) = reception.filter(|_| !self.0.down.load(Ordering::SeqCst)) else {
            return Err(StreamEnded("nobody answers".to_owned()));
        };
        let open_streams = self.0.open_streams.clone();
        if self.0.single.load(Ordering::SeqCst) && open_streams.load(Ordering::SeqCst) > 0 {
            return Err(StreamEnded("it answers one at a time".to_owned()));
        }
        open_streams.fetch_add(1, Ordering::SeqCst);
        let (one, other) = stream::memory(64);
        let (one, other) = (self.end(one), self.end(other));
        let serve = async move {
            reception.accept(other, None).await;
            open_streams.fetch_sub(1, Ordering::SeqCst);
        };
        if self.0.has_own_runtimes.load(Ordering::SeqCst) {
            std::thread::spawn(|| run(serve));
        } else {
            SERVING.spawn(serve);
        }
        Ok(one)
    }
}
