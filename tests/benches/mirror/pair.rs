//! Two servers with one replica each, as threads of this process.

use std::{
    collections::BTreeSet,
    fs::File,
    net::{SocketAddr, TcpListener},
    path::Path,
    sync::Arc,
    thread,
    time::{Duration, Instant},
};

use bytes::Bytes;
use tasuki_core::{
    ids::{Epoch, Generation, Incarnation, Lineage, RaftId, ServerName, VolumeName},
    mirror::{geometry::Geometry, state::PeerMode},
};
use tasuki_identity::{Identity, KeyRequest, create_cluster};
use tasuki_net::peer::{Acceptor, Cuts, IncomingStream, MirrorDialer, MirrorListener, StreamSettings};
use tasuki_storage::volume::{FileArea, Management, Owner};
use tasuki_volume::{
    block::{BlockError, Request, VolumeHandle},
    export::{Export, ExportSpec},
    path::{Dialer, Duplex, Options, StreamAcceptor, Volume, VolumeEvent, stream},
};
use tokio::sync::{mpsc, oneshot};

use crate::{Bench, SIZE};

/// The transport between the servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transport {
    /// gRPC with mutual TLS, as in a cluster.
    Tls,
    /// Plain TCP, as the baseline.
    Plain,
}

pub async fn write(handle: &VolumeHandle, offset: u64, data: Bytes) -> Result<(), BlockError> {
    let (answer, answered) = oneshot::channel();
    handle.requests.send(Request::Write { offset, data, durable: false, answer }).await.unwrap();
    answered.await.unwrap()
}

pub async fn flush(handle: &VolumeHandle) -> Result<(), BlockError> {
    let (answer, answered) = oneshot::channel();
    handle.requests.send(Request::Flush { answer }).await.unwrap();
    answered.await.unwrap()
}

/// A volume, alone or with a peer.
pub struct Pair {
    volume: Arc<Volume>,
    _other: Option<(Arc<Volume>, Option<MirrorListener>)>,
    pub door: VolumeHandle,
    events: Option<mpsc::UnboundedReceiver<VolumeEvent>>,
}

impl Pair {
    pub fn new(bench: &Bench, transport: Option<Transport>) -> Self {
        Self::with(bench, transport, SIZE, &Options::default())
    }

    /// A volume larger than the usual size is sparse.
    pub fn with(bench: &Bench, transport: Option<Transport>, size: u64, options: &Options) -> Self {
        let kind =
            format!("{transport:?}-{:?}", Instant::now()).replace(|it: char| !it.is_alphanumeric(), "");
        let (kiki, lala) = (ServerName::from("kiki"), ServerName::from("lala"));
        let cluster = Cluster::new(bench, &kind);
        let open = |server: &ServerName, peer: &ServerName| {
            let name = format!("{kind}-{server}.data");
            let path = if size == SIZE { bench.file(&name) } else { bench.dir.join(&name) };
            if size != SIZE {
                File::create_new(&path).unwrap().set_len(size).unwrap();
            }
            let data = FileArea::data(&path, Some(size)).unwrap();
            let management = FileArea::management(&path.with_extension("meta")).unwrap();
            let owner = Owner {
                lineage: Lineage::from("bench"),
                volume: VolumeName::from("data"),
                server: server.clone(),
            };
            let management = Management::create(Arc::new(management), &owner, Geometry::of(size)).unwrap();
            let peers = transport.map(|_| peer.clone()).into_iter().collect::<BTreeSet<_>>();
            let dialer: Arc<dyn Dialer> = match transport {
                Some(Transport::Tls) => {
                    Arc::new(MirrorDialer::new(cluster.kiki.clone(), PATIENT, Cuts::none()))
                }
                _ => Arc::new(stream::TcpDialer),
            };
            Volume::open(Arc::new(data), management, &peers, options.clone(), dialer).unwrap()
        };
        let (volume, mut events) = open(&kiki, &lala);
        let other = transport.map(|transport| {
            let other = open(&lala, &kiki).0;
            let (at, listener) = match transport {
                Transport::Tls => listen(&cluster.lala, &other),
                Transport::Plain => (listen_plainly(&other), None),
            };
            (at, (other, listener))
        });
        let (at, other) = other.unzip();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            volume.store_epoch(Epoch(1)).await.unwrap();
            volume.store_step(Generation(1), &kiki).await.unwrap();
            if let Some(at) = at {
                volume.connect(&lala, &[at], Epoch(1));
                while !matches!(events.recv().await, Some(VolumeEvent::PeerMet { .. })) {}
                assert!(volume.set_peer(&lala, PeerMode::Required).await);
            }
            volume.become_primary(Epoch(1)).await.unwrap();
        });
        Self { door: volume.door(), volume, _other: other, events: Some(events) }
    }

    /// Writes while the peer is absent, then times one resync in seconds for each element of `full` (true: a
    /// full resync).
    pub fn resync(&mut self, writes: impl Iterator<Item = (u64, Vec<u8>)>, full: &[bool]) -> Vec<f64> {
        let peer = ServerName::from("lala");
        let mut events = self.events.take().unwrap();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let took = runtime.block_on(async {
            self.volume.set_peer(&peer, PeerMode::Absent).await;
            for (offset, bytes) in writes {
                write(&self.door, offset, bytes.into()).await.unwrap();
            }
            flush(&self.door).await.unwrap();
            let mut took = Vec::new();
            for full in full {
                self.volume.set_peer(&peer, PeerMode::Syncing).await;
                let began = Instant::now();
                self.volume.start_resync(&peer, *full, false);
                while !matches!(events.recv().await, Some(VolumeEvent::Synced { .. })) {}
                took.push(began.elapsed().as_secs_f64());
            }
            took
        });
        self.events = Some(events);
        took
    }

    /// Runs this on the volume's own thread, as an export does.
    pub fn run<T, F>(&self, what: impl FnOnce(VolumeHandle) -> F + Send + 'static) -> T
    where
        T: Send + 'static,
        F: Future<Output = T> + 'static,
    {
        let (tx, rx) = std::sync::mpsc::channel();
        let handle = self.door.clone();
        self.volume.spawn(move || Box::pin(async move { tx.send(what(handle).await).unwrap() }));
        rx.recv().unwrap()
    }

    pub fn export(&self, socket: &Path) -> String {
        let (path, offer) = (socket.to_owned(), ExportSpec::new("data", self.door.clone()));
        let (tx, rx) = std::sync::mpsc::channel();
        self.volume.spawn(move || {
            Box::pin(async move {
                let export = Export::unix(&path, offer).unwrap();
                tx.send(()).unwrap();
                std::future::pending::<()>().await;
                drop(export);
            })
        });
        rx.recv().unwrap();
        socket.display().to_string()
    }
}

/// Timeouts long enough that no peer is lost during a measurement.
const PATIENT: StreamSettings = StreamSettings {
    connect: Duration::from_secs(10),
    beat: Duration::from_secs(30),
    silence: Duration::from_secs(60),
};

/// The identities of the two servers.
struct Cluster {
    kiki: Identity,
    lala: Identity,
}

impl Cluster {
    fn new(bench: &Bench, kind: &str) -> Self {
        let (kiki_at, lala_at) = (format!("{kind}-kiki"), format!("{kind}-lala"));
        let kiki = create_cluster(&bench.dir.join(kiki_at), "bench", &"kiki".into(), &[]).unwrap();
        let request = KeyRequest::new(&bench.dir.join(lala_at), &"lala".into()).unwrap();
        let key = request.public_key();
        let welcome = kiki.issue_server(&"lala".into(), RaftId(2), &[], &key, Incarnation(0)).unwrap();
        let lala = request.store(welcome, &kiki.new_token().unwrap()).unwrap();
        Self { kiki, lala }
    }
}

/// Passes incoming streams to the peer's replica.
struct Receptionist(Arc<StreamAcceptor>);

impl Acceptor for Receptionist {
    fn has(&self, _: &VolumeName) -> bool {
        true
    }

    fn accept(&self, stream: IncomingStream) {
        let reception = self.0.clone();
        tokio::task::spawn_local(async move {
            let duplex = Duplex { sink: Box::new(stream.sink), source: Box::new(stream.source) };
            reception.accept(duplex, Some(stream.from)).await
        });
    }
}

fn reception(volume: &Arc<Volume>) -> Arc<StreamAcceptor> {
    let reception = Arc::new(StreamAcceptor::default());
    reception.add(VolumeName::from("data"), volume);
    reception
}

/// The other server's mirror port.
fn listen(identity: &Identity, volume: &Arc<Volume>) -> (SocketAddr, Option<MirrorListener>) {
    let taker = Arc::new(Receptionist(reception(volume)));
    let listener = MirrorListener::start(identity, PATIENT, Cuts::none(), taker).unwrap();
    let at = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    listener.listen(&[at]).unwrap();
    (at, Some(listener))
}

/// Listens without gRPC and TLS, on its own thread.
fn listen_plainly(volume: &Arc<Volume>) -> SocketAddr {
    let reception = reception(volume);
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let at = listener.local_addr().unwrap();
    let listens = move || {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let listener = tokio::net::TcpListener::from_std(listener).unwrap();
            while let Ok((stream, _)) = listener.accept().await {
                let (duplex, reception) = (stream::tcp(stream).unwrap(), reception.clone());
                tokio::spawn(async move { reception.accept(duplex, None).await });
            }
        });
    };
    thread::Builder::new().name("mirror-door".to_owned()).spawn(listens).unwrap();
    at
}
