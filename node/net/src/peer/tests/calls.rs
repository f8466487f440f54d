//! Tests of peer calls: authentication and the choice of path.

use std::time::Instant;

use tasuki_actors::ports::PeerTransport;
use tasuki_identity::{Role, server_domain};
use tasuki_proto::{
    codec::BytesCodec,
    v1::{PeerRequest, peer_client::PeerClient},
};
use tonic::{
    Code, Request, Status,
    client::Grpc,
    codegen::http::uri::PathAndQuery,
    transport::{Certificate, ClientTlsConfig, Endpoint},
};

use super::*;
use crate::listen::HANDSHAKE_TIMEOUT;

#[tokio::test]
async fn a_server_of_the_cluster_gets_through() {
    let cluster = Cluster::new();
    let kiki = Running::start(cluster.kiki(), &["127.0.0.1"], Cuts::none()).await;
    let peers = peers_of(cluster.lala());
    let to = peer("kiki", &["127.0.0.1"], kiki.address.port());
    for method in [
        PeerMethod::Append,
        PeerMethod::Vote,
        PeerMethod::PreVote,
        PeerMethod::TransferLeader,
        PeerMethod::Propose,
        PeerMethod::Snapshot,
    ] {
        let answer = peers.call(&to, method, Bytes::from_static(b"four"), TTL).await.unwrap();
        assert_eq!(answer, format!("lala {method:?} 4"));
        let last = kiki.echo.last.lock().unwrap().clone();
        assert_eq!(last, Some(("lala".into(), method, Bytes::from_static(b"four"))));
    }
}

/// One call with arbitrary credentials and cluster ID.
async fn raw_call(to: SocketAddr, tls: ClientTlsConfig, lineage: &str) -> Result<(), Status> {
    let tls = tls.domain_name(server_domain(&"kiki".into()));
    let endpoint = Endpoint::from_shared(format!("https://{to}")).unwrap().tls_config(tls).unwrap();
    let mut client = PeerClient::new(endpoint.connect_lazy());
    client.append(PeerRequest { lineage: lineage.into(), ..Default::default() }).await.map(drop)
}

#[tokio::test]
async fn other_callers_are_refused_with_a_reason() {
    let cluster = Cluster::new();
    let (kiki, lineage) = (cluster.kiki(), cluster.kiki().lineage().as_str());
    let running = Running::start(kiki, &["127.0.0.1"], Cuts::none()).await;

    let anonymous = ClientTlsConfig::new().ca_certificate(Certificate::from_pem(kiki.ca_pem()));
    let status = raw_call(running.address, anonymous, lineage).await.unwrap_err();
    assert_eq!(status.code(), Code::Unauthenticated);
    assert!(status.message().contains("none was presented (TSK-1110)"), "{status}");

    let admin = kiki.issue_operator("aoi", Role::Admin, Duration::from_secs(3600)).unwrap().0;
    let status =
        raw_call(running.address, admin.client_tls(&kiki.ca_pem(), None), lineage).await.unwrap_err();
    assert_eq!(status.code(), Code::PermissionDenied);
    assert!(status.message().contains("admin aoi is not one (TSK-1112)"), "{status}");

    assert_eq!(running.echo.calls(), 0);
    let lala = cluster.lala().client_tls(&"kiki".into());
    raw_call(running.address, lala, lineage).await.unwrap();
    assert_eq!(running.echo.calls(), 1);
}

#[tokio::test]
async fn nothing_is_read_from_an_unauthenticated_peer_before_the_refusal() {
    let cluster = Cluster::new();
    let kiki = cluster.kiki();
    let running = Running::start(kiki, &["127.0.0.1"], Cuts::none()).await;
    let anonymous = ClientTlsConfig::new().ca_certificate(Certificate::from_pem(kiki.ca_pem()));
    let tls = anonymous.domain_name(server_domain(&"kiki".into()));
    let endpoint = Endpoint::from_shared(format!("https://{}", running.address)).unwrap();
    let mut client = Grpc::new(endpoint.tls_config(tls).unwrap().connect().await.unwrap());
    client.ready().await.unwrap();
    // A request that never comes.
    let request = Request::new(tokio_stream::pending::<Vec<u8>>());
    let path = PathAndQuery::from_static("/tasuki.v1.Peer/Append");
    let asking = client.client_streaming(request, path, BytesCodec);
    let status = tokio::time::timeout(TTL, asking).await.unwrap().unwrap_err();
    assert_eq!(status.code(), Code::Unauthenticated, "{status}");
}

#[tokio::test]
async fn r24_a_call_of_another_lineage_is_refused() {
    // The right certificate, but the cluster ID of a replaced registry.
    let cluster = Cluster::new();
    let running = Running::start(cluster.kiki(), &["127.0.0.1"], Cuts::none()).await;
    let lala = cluster.lala().client_tls(&"kiki".into());
    let status = raw_call(running.address, lala, "another").await.unwrap_err();
    assert_eq!(status.code(), Code::FailedPrecondition);
    assert!(status.message().contains("TSK-1111"), "{status}");
    assert_eq!(running.echo.calls(), 0);
}

#[tokio::test]
async fn another_cluster_of_the_same_name_is_refused_on_both_sides() {
    let (ours, theirs) = (Cluster::new(), Cluster::new());
    let kiki = Running::start(ours.kiki(), &["127.0.0.1"], Cuts::none()).await;
    let to = peer("kiki", &["127.0.0.1"], kiki.address.port());
    let error =
        peers_of(theirs.lala()).call(&to, PeerMethod::Vote, Bytes::new(), TTL).await.unwrap_err().to_string();
    assert!(error.contains("its certificate belongs to another cluster (TSK-1111)"), "{error}");

    // A client that trusts our CA but presents another cluster's certificate.
    let foreign_operator =
        theirs.kiki().issue_operator("aoi", Role::Admin, Duration::from_secs(3600)).unwrap().0;
    let tls = foreign_operator.client_tls(&ours.kiki().ca_pem(), None);
    let status = raw_call(kiki.address, tls, ours.kiki().lineage().as_str()).await.unwrap_err();
    let text = tasuki_identity::explain_tls(&status).unwrap();
    assert!(text.contains("our certificate belongs to another cluster"), "{text}");
    assert_eq!(kiki.echo.calls(), 0);
}

#[tokio::test]
async fn another_server_at_the_address_is_noticed() {
    let cluster = Cluster::new();
    let lala = Running::start(cluster.lala(), &["127.0.0.1"], Cuts::none()).await;
    let to = peer("kiki", &["127.0.0.1"], lala.address.port());
    let error = peers_of(&cluster.servers[2]).call(&to, PeerMethod::Vote, Bytes::new(), TTL).await;
    let error = error.unwrap_err().to_string();
    assert!(error.contains("another server of the cluster answers there"), "{error}");
}

#[tokio::test]
async fn a_refusal_is_an_answer_and_is_not_asked_for_twice() {
    let cluster = Cluster::new();
    let addresses = ["127.0.0.1", "127.0.0.2"];
    let kiki = Running::start(cluster.kiki(), &addresses, Cuts::none()).await;
    let (peers, to) = (peers_of(cluster.lala()), peer("kiki", &addresses, kiki.address.port()));
    for body in ["refuse", "timeout"] {
        // A slow machine may hedge: what counts is that the error itself starts no second call.
        let peers =
            GrpcPeers::new(cluster.lala().clone(), PeerSettings { hedge: TTL, ..settings() }, Cuts::none());
        let before = kiki.echo.calls();
        let error = peers.call(&to, PeerMethod::Propose, body.into(), TTL).await.unwrap_err();
        assert!(matches!(error, PeerError::Refused(_)), "{error}");
        assert_eq!(kiki.echo.calls(), before + 1);
    }
    assert!(peers.silent_addresses(&"kiki".into()).is_empty());
}

/// A busy host can exceed any upper bound on a time, so only `.ci/tests whole` checks them.
fn asserts_speed() -> bool {
    std::env::var_os("TASUKI_ASSERT_SPEED").is_some()
}

#[tokio::test]
async fn r21_a_path_that_swallows_everything_costs_one_hedge_delay() {
    let cluster = Cluster::new();
    let addresses = ["127.0.0.2", "127.0.0.1"];
    let mut listeners = listen(&addresses).await;
    // The kernel accepts connections, but nothing ever replies.
    let _black_hole = listeners.remove(0);
    let port = listeners[0].local_addr().unwrap().port();
    drop(listeners);
    let kiki = cluster.kiki();
    let listener = TcpListener::bind(("127.0.0.1", port)).await.unwrap();
    let routes = Routes::new(peer_service(Echo::default(), kiki, Cuts::none()));
    tokio::spawn(serve_tcp(vec![listener], kiki.clone(), routes, CancellationToken::new()));

    let (peers, to) = (peers_of(cluster.lala()), peer("kiki", &addresses, port));
    let start = Instant::now();
    peers.call(&to, PeerMethod::Append, Bytes::new(), TTL).await.unwrap();
    let first = start.elapsed();
    assert!(first >= HEDGE, "{first:?}");
    assert_eq!(peers.silent_addresses(&"kiki".into()), ["127.0.0.2".parse::<IpAddr>().unwrap()]);

    let mut times = Vec::new();
    for _ in 0..21 {
        let start = Instant::now();
        peers.call(&to, PeerMethod::Append, Bytes::new(), TTL).await.unwrap();
        times.push(start.elapsed());
    }
    times.sort();
    println!("first call past a black hole {first:?}, then median {:?}", times[10]);
    assert!(times[0] < HEDGE, "the working path is tried first: {times:?}");
    if asserts_speed() {
        // The first call also makes two handshakes.
        assert!(first < HEDGE + Duration::from_secs(1) && times[10] < HEDGE, "{first:?}, then {times:?}");
    }
}

#[tokio::test]
async fn a_refusing_path_costs_nothing_and_having_no_path_is_reported() {
    let cluster = Cluster::new();
    let addresses = ["127.0.0.2", "127.0.0.1"];
    let kiki = Running::start(cluster.kiki(), &["127.0.0.1"], Cuts::none()).await;
    let slow = PeerSettings { hedge: TTL, ..settings() };
    let peers = GrpcPeers::new(cluster.lala().clone(), slow, Cuts::none());
    let to = peer("kiki", &addresses, kiki.address.port());
    peers.call(&to, PeerMethod::Append, Bytes::new(), TTL).await.unwrap();

    let wrong_peer = peer("mimi", &addresses[..1], kiki.address.port());
    let error = peers.call(&wrong_peer, PeerMethod::Append, Bytes::new(), TTL).await.unwrap_err();
    assert!(matches!(error, PeerError::Unreachable(_)), "{error}");
    let error = peers.call(&peer("nana", &[], 1), PeerMethod::Append, Bytes::new(), TTL).await.unwrap_err();
    assert!(error.to_string().contains("has no address"), "{error}");
}

#[tokio::test]
async fn a_call_ends_when_its_time_is_up() {
    let cluster = Cluster::new();
    let kiki = Running::start(cluster.kiki(), &["127.0.0.1"], Cuts::none()).await;
    let to = peer("kiki", &["127.0.0.1"], kiki.address.port());
    let (start, ttl) = (Instant::now(), Duration::from_millis(150));
    let error = peers_of(cluster.lala()).call(&to, PeerMethod::Append, "wait".into(), ttl).await.unwrap_err();
    assert!(matches!(error, PeerError::Timeout(t) if t == ttl), "{error}");
    assert!(start.elapsed() >= ttl);
    assert!(!asserts_speed() || start.elapsed() < Duration::from_secs(2));
}

#[tokio::test]
async fn a_peer_that_was_restarted_is_found_again() {
    let cluster = Cluster::new();
    let kiki = Running::start(cluster.kiki(), &["127.0.0.1"], Cuts::none()).await;
    let (peers, to) = (peers_of(cluster.lala()), peer("kiki", &["127.0.0.1"], kiki.address.port()));
    peers.call(&to, PeerMethod::Append, Bytes::new(), TTL).await.unwrap();
    drop(kiki);
    while peers.call(&to, PeerMethod::Append, Bytes::new(), TTL).await.is_ok() {
        tokio::task::yield_now().await;
    }
    let listener = TcpListener::bind(("127.0.0.1", to.port)).await.unwrap();
    let routes = Routes::new(peer_service(Echo::default(), cluster.kiki(), Cuts::none()));
    let again = serve_tcp(vec![listener], cluster.kiki().clone(), routes, CancellationToken::new());
    tokio::spawn(again);
    let found = async {
        while peers.call(&to, PeerMethod::Append, Bytes::new(), TTL).await.is_err() {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(TTL, found).await.unwrap();
}

#[tokio::test]
async fn a_cut_path_is_avoided_and_found_again_when_it_heals() {
    let cluster = Cluster::new();
    let addresses = ["127.0.0.1", "127.0.0.2"];
    let kiki = Running::start(cluster.kiki(), &addresses, Cuts::none()).await;
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("cuts");
    std::fs::write(&file, "kiki interconnect\n").unwrap();
    let cuts = Cuts::from_file(file.clone());
    let networks = ["interconnect", "public"];
    cuts.set_addresses(addresses.iter().zip(networks).map(|(a, n)| (a.parse().unwrap(), n.into())));
    let peers = GrpcPeers::new(cluster.lala().clone(), settings(), cuts);
    let to = peer("kiki", &addresses, kiki.address.port());
    peers.call(&to, PeerMethod::Append, Bytes::new(), TTL).await.unwrap();
    assert_eq!(peers.silent_addresses(&"kiki".into()), ["127.0.0.1".parse::<IpAddr>().unwrap()]);

    // All links are down.
    std::fs::write(&file, "kiki *\n").unwrap();
    let short = Duration::from_millis(100);
    let gone = async {
        while peers.call(&to, PeerMethod::Append, Bytes::new(), short).await.is_ok() {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(TTL, gone).await.unwrap();

    std::fs::remove_file(&file).unwrap();
    let healed = async {
        loop {
            let answered = peers.call(&to, PeerMethod::Append, Bytes::new(), short).await.is_ok();
            if answered && peers.silent_addresses(&"kiki".into()).is_empty() {
                return;
            }
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(TTL, healed).await.unwrap();
}

#[tokio::test]
async fn a_link_cut_at_the_other_end_lets_nothing_in() {
    let cluster = Cluster::new();
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("cuts");
    std::fs::write(&file, "lala public\n").unwrap();
    let cuts = Cuts::from_file(file);
    cuts.set_addresses([("127.0.0.1".parse().unwrap(), "public".into())]);
    let kiki = Running::start(cluster.kiki(), &["127.0.0.1"], cuts).await;
    let to = peer("kiki", &["127.0.0.1"], kiki.address.port());
    let short = Duration::from_millis(300);
    let error = peers_of(cluster.lala()).call(&to, PeerMethod::Append, Bytes::new(), short).await;
    assert!(matches!(error, Err(PeerError::Timeout(_))), "{error:?}");
    let mimi = peers_of(&cluster.servers[2]);
    mimi.call(&to, PeerMethod::Append, Bytes::new(), TTL).await.unwrap();
}

#[tokio::test]
async fn a_connection_that_has_stood_for_long_is_left_for_one_that_answers() {
    let cluster = Cluster::new();
    let kiki = Running::start(cluster.kiki(), &["127.0.0.1"], Cuts::none()).await;
    let to = peer("kiki", &["127.0.0.1"], kiki.address.port());
    let short = PeerSettings { stand: Duration::from_millis(100), hedge: TTL, ..settings() };
    let peers = GrpcPeers::new(cluster.lala().clone(), short, Cuts::none());
    let first = Instant::now();
    peers.call(&to, PeerMethod::Append, Bytes::new(), TTL).await.unwrap();
    let with_a_handshake = first.elapsed();
    let mut longest = Duration::ZERO;
    while kiki.slots.count() < 10 {
        let start = Instant::now();
        peers.call(&to, PeerMethod::Append, Bytes::new(), TTL).await.unwrap();
        longest = longest.max(start.elapsed());
    }
    println!("with a handshake {with_a_handshake:?}; no later call took more than {longest:?}");
}

#[tokio::test]
async fn a_proposal_is_not_lost_in_the_handshake_of_an_abandoned_call() {
    let cluster = Cluster::new();
    let (kiki, addresses) = (cluster.kiki(), ["127.0.0.1", "127.0.0.2"]);
    let listeners = listen(&addresses).await;
    let port = listeners[0].local_addr().unwrap().port();
    let peers =
        GrpcPeers::new(cluster.lala().clone(), PeerSettings { hedge: TTL, ..settings() }, Cuts::none());
    // The peer answers the handshake only after the caller has given up, and closes the connection later.
    let first = peer("kiki", &addresses[..1], port);
    let call = peers.call(&first, PeerMethod::Vote, Bytes::new(), TTL);
    tokio::time::timeout(Duration::from_millis(500), call).await.unwrap_err();
    let echo = Echo::default();
    let routes = Routes::new(peer_service(echo.clone(), kiki, Cuts::none()));
    tokio::spawn(serve_tcp(listeners, kiki.clone(), routes, CancellationToken::new()));
    tokio::time::sleep(HANDSHAKE_TIMEOUT + Duration::from_millis(500)).await;

    peers.call(&peer("kiki", &addresses, port), PeerMethod::Propose, Bytes::new(), TTL).await.unwrap();
    assert_eq!(echo.calls(), 1);
}
