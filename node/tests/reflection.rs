//! A node serves both versions of gRPC reflection, and health checks.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use hyper_util::rt::TokioIo;
use tasuki_net::listen::{bind_uds, serve_uds};
use tasuki_rpc::{internal::health::QuorumHealth, server::routes};
use tokio::{net::UnixStream, time::sleep};
use tokio_util::sync::CancellationToken;
use tonic::transport::{Channel, Endpoint};
use tonic_health::pb::{
    HealthCheckRequest, health_check_response::ServingStatus, health_client::HealthClient,
};

use crate::support::{FakeNode, Registry, app};

async fn node() -> (tempfile::TempDir, Channel) {
    let data = tempfile::tempdir().unwrap();
    let path = data.path().join("tasuki.sock");
    let app = app(FakeNode::new(Registry::running(), true), Err("nobody".into()));
    let (routes, _) = routes(app, tasuki_core::ids::Lineage::new("l1")).await.unwrap();
    tokio::spawn(serve_uds(bind_uds(&path).unwrap(), routes, CancellationToken::new()));
    let channel = Endpoint::from_static("http://localhost")
        .connect_with_connector(tower::service_fn(move |_| {
            let path = path.clone();
            async move { Ok::<_, std::io::Error>(TokioIo::new(UnixStream::connect(path).await?)) }
        }))
        .await
        .unwrap();
    (data, channel)
}

macro_rules! services {
    ($version:ident, $channel:expr) => {{
        use tonic_reflection::pb::$version::{
            ServerReflectionRequest, server_reflection_client::ServerReflectionClient,
            server_reflection_request::MessageRequest, server_reflection_response::MessageResponse,
        };
        let request = ServerReflectionRequest {
            host: String::new(),
            message_request: Some(MessageRequest::ListServices(String::new())),
        };
        let mut client = ServerReflectionClient::new($channel);
        let answers = client.server_reflection_info(futures::stream::iter([request])).await;
        let answer = answers.unwrap().into_inner().message().await.unwrap().unwrap();
        let Some(MessageResponse::ListServicesResponse(list)) = answer.message_response else {
            panic!("no list of services")
        };
        list.service.into_iter().map(|service| service.name).collect::<Vec<_>>()
    }};
}

#[tokio::test]
async fn both_versions_of_reflection_list_every_service() {
    let (_data, channel) = node().await;
    for services in [services!(v1, channel.clone()), services!(v1alpha, channel.clone())] {
        for name in ["Cluster", "Group", "Server", "Registry", "Config", "Event", "Join", "Plan", "Decision"]
        {
            assert!(services.contains(&format!("tasuki.v1.{name}")), "{name} in {services:?}");
        }
        assert!(services.contains(&"grpc.health.v1.Health".to_owned()));
    }
}

#[tokio::test]
async fn health_reports_serving() {
    let (_data, channel) = node().await;
    for service in ["", "tasuki.v1.Cluster", "tasuki.v1.Event"] {
        let request = HealthCheckRequest { service: service.to_owned() };
        let answer = HealthClient::new(channel.clone()).check(request).await.unwrap().into_inner();
        assert_eq!(answer.status(), ServingStatus::Serving, "{service}");
    }
}

#[tokio::test(start_paused = true)]
async fn health_follows_the_quorum_only_for_the_services_that_need_one() {
    use ServingStatus::{NotServing, Serving};
    let app = app(FakeNode::new(Registry::running(), true), Err("nobody".into()));
    let (routes, reporter) = routes(app, tasuki_core::ids::Lineage::new("l1")).await.unwrap();
    let lease = Arc::new(AtomicBool::new(false));
    let holder = lease.clone();
    tokio::spawn(QuorumHealth::new(reporter).await.follow(move || holder.load(Ordering::Relaxed)));
    let check = async |service: &str| {
        let request = HealthCheckRequest { service: service.to_owned() };
        HealthClient::new(routes.clone()).check(request).await.unwrap().into_inner().status()
    };
    assert_eq!(check("tasuki.v1.Group").await, NotServing, "before the first look at the lease");
    for (holds_lease, seconds, expected, situation) in [
        (false, 1, NotServing, "a node that has started"),
        (true, 1, Serving, "its first lease"),
        (false, 4, Serving, "a slow election"),
        (true, 1, Serving, "a new leader"),
        (false, 4, Serving, "another slow election"),
        (false, 2, NotServing, "no quorum"),
        (true, 1, Serving, "the quorum is back"),
    ] {
        lease.store(holds_lease, Ordering::Relaxed);
        sleep(Duration::from_secs(seconds)).await;
        for service in ["tasuki.v1.Group", "tasuki.v1.Cluster", "tasuki.v1.Lock"] {
            assert_eq!(check(service).await, expected, "{service}: {situation}");
        }
        for service in ["", "tasuki.v1.Event", "tasuki.v1.Incident", "tasuki.v1.Verdict"] {
            assert_eq!(check(service).await, Serving, "{service:?}: {situation}");
        }
    }
}
