//! Tests of replication streams: authentication, delivery and the detection of link failures.

use futures::{FutureExt as _, StreamExt as _, stream};
use tasuki_core::ids::VolumeName;
use tasuki_proto::v1::{
    MirrorFrame,
    mirror_client::MirrorClient,
    mirror_server::{Mirror, MirrorServer},
};
use tokio::{io::AsyncReadExt, net::TcpStream, sync::mpsc, time::Instant};
use tokio_rustls::TlsAcceptor;
use tonic::{Code, Request, Response, Status, Streaming, transport::Server};

use super::*;

const SETTINGS: StreamSettings = StreamSettings {
    connect: Duration::from_secs(5),
    beat: Duration::from_millis(200),
    silence: Duration::from_millis(500),
};

/// Long timeouts, so that a busy host is not mistaken for a link failure.
const PATIENT: StreamSettings = StreamSettings {
    connect: Duration::from_secs(60),
    beat: Duration::from_secs(30),
    silence: Duration::from_secs(60),
};

/// Accepts streams and hands them to a test. A replica named `hangs` blocks its thread for ever.
struct Taker(mpsc::UnboundedSender<IncomingStream>);

impl Acceptor for Taker {
    fn has(&self, volume: &VolumeName) -> bool {
        matches!(volume.as_str(), "data" | "hangs")
    }

    fn accept(&self, stream: IncomingStream) {
        if stream.volume.as_str() == "hangs" {
            let _to_whoever_waits = self.0.send(stream);
            loop {
                std::thread::park();
            }
        }
        let _over = self.0.send(stream);
    }
}

fn free() -> SocketAddr {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    listener.local_addr().unwrap()
}

fn start_listener(
    identity: &Identity,
    settings: StreamSettings,
) -> (MirrorListener, SocketAddr, mpsc::UnboundedReceiver<IncomingStream>) {
    let (send, arrived) = mpsc::unbounded_channel();
    let listener = MirrorListener::start(identity, settings, Cuts::none(), Arc::new(Taker(send))).unwrap();
    let at = free();
    listener.listen(&[at]).unwrap();
    (listener, at, arrived)
}

#[tokio::test]
async fn frames_of_a_mebibyte_go_both_ways_in_order() {
    let cluster = Cluster::new();
    let (_door, at, mut arrived) = start_listener(cluster.kiki(), PATIENT);
    let dialer = MirrorDialer::new(cluster.lala().clone(), PATIENT, Cuts::none());
    let (sink, mut source) = dialer.dial(&"kiki".into(), &[at], &"data".into()).await.unwrap();
    let there = arrived.recv().await.unwrap();
    assert_eq!((there.from.as_str(), there.volume.as_str()), ("lala", "data"));
    let IncomingStream { sink: back, source: mut incoming, .. } = there;
    // More than all windows and queues hold, so the writer proceeds only as the reader reads.
    const FRAMES: u8 = 100;
    let echo = tokio::spawn(async move {
        while let Ok(Some((header, data))) = incoming.next().await {
            back.send(header, data).await.unwrap();
        }
    });
    let sending = tokio::spawn(async move {
        for number in 0..FRAMES {
            let data = Bytes::from(vec![number; 1 << 20]);
            sink.send(Bytes::from(vec![number]), data).await.unwrap();
        }
    });
    for number in 0..FRAMES {
        let (header, data) = source.next().await.unwrap().unwrap();
        assert_eq!((header[0], data.len()), (number, 1 << 20));
        assert!(data.iter().all(|byte| *byte == number));
    }
    sending.await.unwrap(); // and with it the sink is dropped
    assert_eq!(source.next().await.unwrap(), None);
    echo.await.unwrap();
}

#[tokio::test]
async fn r24_only_a_server_of_the_cluster_opens_a_stream_and_only_to_a_volume_that_is_open() {
    let cluster = Cluster::new();
    let (_door, at, _arrived) = start_listener(cluster.kiki(), PATIENT);
    let lala = MirrorDialer::new(cluster.lala().clone(), PATIENT, Cuts::none());
    let refused = lala.dial(&"kiki".into(), &[at], &"other".into()).await.err().unwrap().to_string();
    assert!(refused.contains("not open there"), "{refused}");
    let foreign_dialer = MirrorDialer::new(Cluster::new().lala().clone(), PATIENT, Cuts::none());
    let refused = foreign_dialer.dial(&"kiki".into(), &[at], &"data".into()).await.err().unwrap().to_string();
    assert!(refused.contains("TSK-1111"), "{refused}");
    // Another server of the cluster cannot impersonate the intended one.
    let refused = lala.dial(&"mimi".into(), &[at], &"data".into()).await.err().unwrap().to_string();
    assert!(refused.contains("TSK-1111"), "{refused}");
    let no_listener = lala.dial(&"kiki".into(), &[free()], &"data".into()).await;
    assert!(no_listener.is_err());
    assert!(lala.dial(&"kiki".into(), &[], &"data".into()).await.is_err());
}

/// In TLS 1.3, the client learns of that only after its handshake.
#[tokio::test]
async fn a_server_that_rejects_the_dialers_certificate_is_explained() {
    let cluster = Cluster::new();
    let mut distrustful = Arc::unwrap_or_clone(Cluster::new().kiki().server_tls());
    distrustful.cert_resolver = cluster.kiki().server_tls().cert_resolver.clone();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (at, tls) = (listener.local_addr().unwrap(), TlsAcceptor::from(Arc::new(distrustful)));
    let _open_socket =
        tokio::spawn(async move { tls.accept(listener.accept().await.unwrap().0).into_fallible().await });
    let dialer = MirrorDialer::new(cluster.lala().clone(), PATIENT, Cuts::none());
    let refused = dialer.dial(&"kiki".into(), &[at], &"data".into()).await.err().unwrap().to_string();
    assert!(refused.contains("TSK-1111"), "{refused}");
}

#[tokio::test]
async fn unauthenticated_peers_take_no_slot_of_a_replica() {
    let cluster = Cluster::new();
    let (_door, at, _arrived) = start_listener(cluster.kiki(), PATIENT);
    let mut unauthenticated = Vec::new();
    for _ in 0..40 {
        unauthenticated.push(TcpStream::connect(at).await.unwrap());
    }
    let gone = tokio::time::timeout(TTL * 2, unauthenticated[0].read(&mut [0])).await.unwrap();
    assert!(matches!(gone, Ok(0) | Err(_)), "{gone:?}");
    let lala = MirrorDialer::new(cluster.lala().clone(), PATIENT, Cuts::none());
    lala.dial(&"kiki".into(), &[at], &"data".into()).await.unwrap();
}

#[tokio::test]
async fn a_cut_link_drops_frames_and_is_noticed() {
    let cluster = Cluster::new();
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("cuts");
    let cuts = Cuts::from_file(file.clone());
    cuts.set_addresses([("127.0.0.1".parse().unwrap(), "mirror".into())]);
    let (_door, at, mut arrived) = start_listener(cluster.kiki(), SETTINGS);
    let dialer = MirrorDialer::new(cluster.lala().clone(), SETTINGS, cuts);
    let (sink, mut source) = dialer.dial(&"kiki".into(), &[at], &"data".into()).await.unwrap();
    let mut there = arrived.recv().await.unwrap();
    sink.send(Bytes::from_static(b"before"), Bytes::new()).await.unwrap();
    assert_eq!(there.source.next().await.unwrap().unwrap().0, "before");
    std::fs::write(&file, "kiki mirror\n").unwrap();
    let began = Instant::now();
    let noticed = tokio::time::timeout(TTL, source.next()).await.unwrap();
    assert!(noticed.is_err());
    assert!(began.elapsed() >= SETTINGS.beat + SETTINGS.silence, "sooner than a real cut is noticed");
    sink.send(Bytes::from_static(b"swallowed"), Bytes::new()).await.unwrap();
    drop((sink, source));
    assert!(!matches!(there.source.next().await, Ok(Some(_))), "a frame came through a cut cable");
    // New connections over it fail too.
    let quick = StreamSettings { connect: Duration::from_millis(100), ..SETTINGS };
    dialer.set_times(quick);
    assert!(dialer.dial(&"kiki".into(), &[at], &"data".into()).await.is_err());
    std::fs::remove_file(&file).unwrap();
    dialer.set_times(SETTINGS);
    let healed = async {
        while dialer.dial(&"kiki".into(), &[at], &"data".into()).await.is_err() {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(TTL, healed).await.unwrap();
}

#[tokio::test]
async fn r34_a_replica_whose_disk_hangs_blocks_no_other() {
    let cluster = Cluster::new();
    let (_door, at, mut arrived) = start_listener(cluster.kiki(), PATIENT);
    let dialer = MirrorDialer::new(cluster.lala().clone(), PATIENT, Cuts::none());
    // Its reply may or may not be sent, because the thread hangs at about that time.
    let (there, volume) = (dialer.clone(), "hangs".into());
    let hanging = tokio::spawn(async move { there.dial(&"kiki".into(), &[at], &volume).await });
    let _stuck = arrived.recv().await.unwrap();
    let (sink, _source) = dialer.dial(&"kiki".into(), &[at], &"data".into()).await.unwrap();
    let mut other = arrived.recv().await.unwrap();
    sink.send(Bytes::from_static(b"goes on"), Bytes::new()).await.unwrap();
    assert_eq!(other.source.next().await.unwrap().unwrap().0, "goes on");
    hanging.abort();
}

#[tokio::test]
async fn a_silent_connection_is_not_waited_for() {
    let cluster = Cluster::new();
    let quick = StreamSettings { connect: Duration::from_millis(200), ..PATIENT };
    let (_door, at, _arrived) = start_listener(cluster.kiki(), quick);
    let mut silent = tokio::net::TcpStream::connect(at).await.unwrap();
    let ended = tokio::time::timeout(TTL, silent.read_u8()).await.expect("it is still open");
    assert!(ended.is_err());
}

/// One frame that is copied into its batch, and one that spans several HTTP/2 frames.
fn short_and_long_frame() -> [MirrorFrame; 2] {
    [4096, 1 << 20].map(|length| MirrorFrame {
        header: Bytes::from_static(b"header"),
        data: vec![7; length].into(),
        ..MirrorFrame::default()
    })
}

/// The primary of Tasuki 0.2.0 is such a client.
#[tokio::test]
async fn the_listener_serves_a_generated_grpc_client() {
    let cluster = Cluster::new();
    let (_door, at, mut arrived) = start_listener(cluster.kiki(), PATIENT);
    let call = async |volume: &str| {
        let endpoint = cluster.lala().way_to(&"kiki".into(), at, PATIENT.connect).unwrap();
        let lineage = cluster.lala().lineage().to_string();
        let first = MirrorFrame { lineage, volume: volume.to_owned(), ..MirrorFrame::default() };
        let frames = stream::iter([first].into_iter().chain(short_and_long_frame()));
        MirrorClient::new(endpoint.connect().await.unwrap()).stream(frames).await
    };
    assert_eq!(call("other").await.unwrap_err().code(), Code::NotFound);

    let mut answers = call("data").await.unwrap().into_inner();
    let IncomingStream { sink, mut source, .. } = arrived.recv().await.unwrap();
    while let Some((header, data)) = source.next().await.unwrap() {
        sink.send(header, data).await.unwrap();
    }
    drop((sink, source));
    for frame in short_and_long_frame() {
        assert_eq!(answers.message().await.unwrap(), Some(frame));
    }
    assert_eq!(answers.message().await.unwrap(), None);
}

/// Returns two frames, and then ends the call with an error.
struct Echo;

#[async_trait]
impl Mirror for Echo {
    type StreamStream = stream::BoxStream<'static, Result<MirrorFrame, Status>>;

    async fn stream(
        &self,
        request: Request<Streaming<MirrorFrame>>,
    ) -> Result<Response<Self::StreamStream>, Status> {
        let end = stream::iter([Err(Status::aborted("two are enough"))]);
        Ok(Response::new(request.into_inner().skip(1).take(2).chain(end).boxed()))
    }
}

/// The secondary of Tasuki 0.2.0 is such a server.
#[tokio::test]
async fn the_dialer_calls_a_generated_grpc_server() {
    let cluster = Cluster::new();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (at, tls) = (listener.local_addr().unwrap(), TlsAcceptor::from(cluster.kiki().server_tls()));
    tokio::spawn(async move {
        let connection = tls.accept(listener.accept().await.unwrap().0).await;
        let incoming = stream::iter([connection]).chain(stream::pending());
        Server::builder().add_service(MirrorServer::new(Echo)).serve_with_incoming(incoming).await
    });
    let dialer = MirrorDialer::new(cluster.lala().clone(), PATIENT, Cuts::none());
    let (sink, mut source) = dialer.dial(&"kiki".into(), &[at], &"data".into()).await.unwrap();
    for MirrorFrame { header, data, .. } in short_and_long_frame() {
        sink.send(header.clone(), data.clone()).await.unwrap();
        assert_eq!(source.next().await.unwrap(), Some((header, data)));
    }
    assert_eq!(source.next().await.unwrap_err().to_string(), "two are enough");
}

#[tokio::test]
async fn both_ends_notice_a_link_that_falls_silent_but_keep_one_that_is_only_idle() {
    let cluster = Cluster::new();
    let settings = StreamSettings { silence: Duration::from_secs(2), ..SETTINGS };
    let (_door, at, mut arrived) = start_listener(cluster.kiki(), settings);
    let relay = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (relay_address, (silence, silenced)) = (relay.local_addr().unwrap(), oneshot::channel::<()>());
    let _open_sockets = tokio::spawn(async move {
        let (mut near, mut far) = (relay.accept().await.unwrap().0, TcpStream::connect(at).await.unwrap());
        tokio::select! {
            _ = tokio::io::copy_bidirectional(&mut near, &mut far) => {}
            _ = silenced => {}
        }
        (near, far)
    });
    let dialer = MirrorDialer::new(cluster.lala().clone(), settings, Cuts::none());
    let (sink, mut source) = dialer.dial(&"kiki".into(), &[relay_address], &"data".into()).await.unwrap();
    let mut there = arrived.recv().await.unwrap();

    // Nobody reads either stream for longer than a failure takes to detect.
    tokio::time::sleep(settings.beat + settings.silence * 3 / 2).await;
    sink.send(Bytes::from_static(b"still here"), Bytes::new()).await.unwrap();
    assert_eq!(there.source.next().await.unwrap().unwrap().0, "still here");

    drop(silence);
    for source in [&mut source, &mut there.source] {
        assert_eq!(source.next().await.unwrap_err().kind(), std::io::ErrorKind::TimedOut);
    }
    assert!(sink.send(Bytes::new(), Bytes::new()).await.is_err());
}

#[tokio::test]
async fn a_sender_waits_while_its_frames_cannot_leave_and_learns_of_the_end() {
    let cluster = Cluster::new();
    let (door, at, mut arrived) = start_listener(cluster.kiki(), PATIENT);
    let dialer = MirrorDialer::new(cluster.lala().clone(), PATIENT, Cuts::none());
    let (sink, _source) = dialer.dial(&"kiki".into(), &[at], &"data".into()).await.unwrap();
    let there = arrived.recv().await.unwrap();
    let send = || sink.send(Bytes::new(), vec![7; 1 << 20].into());
    send().await.unwrap();
    // The connection's task has not run meanwhile, because this runtime has one thread.
    assert!(send().now_or_never().is_none());
    drop((door, there));
    while send().await.is_ok() {}
}

/// The latency that TLS and gRPC add to a frame; printed, not asserted.
#[tokio::test]
async fn the_way_of_a_small_frame_there_and_back() {
    let cluster = Cluster::new();
    let (_door, at, mut arrived) = start_listener(cluster.kiki(), PATIENT);
    let dialer = MirrorDialer::new(cluster.lala().clone(), PATIENT, Cuts::none());
    let (sink, mut source) = dialer.dial(&"kiki".into(), &[at], &"data".into()).await.unwrap();
    let IncomingStream { sink: back, source: mut incoming, .. } = arrived.recv().await.unwrap();
    tokio::spawn(async move {
        while let Ok(Some((header, _))) = incoming.next().await {
            back.send(header, Bytes::new()).await.unwrap();
        }
    });
    const ROUNDS: u32 = 500;
    let data = Bytes::from(vec![7; 4096]);
    let began = Instant::now();
    for _ in 0..ROUNDS {
        sink.send(Bytes::from_static(b"header"), data.clone()).await.unwrap();
        assert_eq!(source.next().await.unwrap().unwrap().0, "header");
    }
    println!("4 KiB there and a word back over TLS: {:?} each", began.elapsed() / ROUNDS);
}
