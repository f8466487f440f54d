//! Every call enforces the role that its `.proto` file states, tested over mutual TLS without a certificate
//! and with one of each role.

use std::{net::SocketAddr, time::Duration};

use tasuki_core::registry::{Author, Command};
use tasuki_identity::{Identity, Role, create_cluster};
use tasuki_net::listen::{bind_tcp, serve_tcp};
use tasuki_rpc::server::routes;
use tokio_util::sync::CancellationToken;
use tonic::{
    Code,
    transport::{Certificate, Channel, ClientTlsConfig, Endpoint},
};

use crate::{
    grpc::{
        files::{self, Between as _},
        raw,
    },
    support::{self, FakeNode, Registry, app_of},
};

/// The real gRPC server over TLS, with a fake registry.
async fn served() -> (tempfile::TempDir, SocketAddr, Identity) {
    let data = tempfile::tempdir().unwrap();
    let identity = create_cluster(data.path(), "demo", &"kiki".into(), &[[127, 0, 0, 1].into()]).unwrap();
    let mut registry = Registry::default();
    let lineage = identity.lineage().clone();
    let first = Command::Initialise {
        lineage: lineage.clone(),
        config: support::config(),
        founder: "kiki".into(),
        text: None,
    };
    registry.must(Author::Operator("root".into()), None, first);
    registry.start("kiki", 1);
    let app = app_of(FakeNode::new(registry, true), identity.clone());
    let (routes, _) = routes(app, lineage).await.unwrap();
    let listeners = bind_tcp(&["127.0.0.1:0".parse().unwrap()]).unwrap();
    let address = listeners[0].local_addr().unwrap();
    tokio::spawn(serve_tcp(listeners, identity.clone(), routes, CancellationToken::new()));
    (data, address, identity)
}

async fn connect(address: SocketAddr, tls: ClientTlsConfig) -> Channel {
    let endpoint = Endpoint::from_shared(format!("https://{address}")).unwrap();
    // A call that blocks has passed authorisation.
    endpoint.timeout(Duration::from_secs(20)).tls_config(tls).unwrap().connect().await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn every_call_is_for_the_role_that_its_comment_names() {
    let (_data, address, identity) = served().await;
    let with = |role: Role| {
        let (issued, _) = identity.issue_operator("mei", role, Duration::from_secs(3600)).unwrap();
        connect(address, issued.client_tls(&identity.ca_pem(), None))
    };
    let anonymous = ClientTlsConfig::new().ca_certificate(Certificate::from_pem(identity.ca_pem()));
    let callers = [
        (None, connect(address, anonymous).await),
        (Some(Role::Viewer), with(Role::Viewer).await),
        (Some(Role::Operator), with(Role::Operator).await),
        (Some(Role::Admin), with(Role::Admin).await),
    ];
    let package = files::read();
    let mut wrong = Vec::new();
    let mut calls = 0;
    for file in package.files.iter().filter(|file| !file.between_servers()) {
        for call in &file.calls {
            let path = format!("/tasuki.v1.{}/{}", file.service.as_deref().unwrap(), call.name);
            let role_text = call.role.as_deref().unwrap();
            let needs = Role::parse(role_text.split([',', ' ']).next().unwrap());
            for (has, channel) in &callers {
                let status = raw::ask(channel.clone(), &path).await;
                let (code, message) =
                    status.map_or((Code::Ok, String::new()), |it| (it.code(), it.message().to_owned()));
                // `Join` requires a token instead, and rejects an empty one.
                let admitted = needs.is_none() || *has >= needs;
                let refused = match code {
                    Code::Unauthenticated => has.is_none() && message.contains("TSK-1631"),
                    Code::PermissionDenied => has.is_some() && message.contains("TSK-1630"),
                    _ => false,
                };
                calls += 1;
                if admitted == refused {
                    wrong.push(format!(
                        "{path} is for {role_text}; with {has:?} it answers {code:?} {message}"
                    ));
                }
            }
        }
    }
    println!("{calls} calls");
    assert!(calls > 4 * 70, "{calls}");
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unauthenticated_request_is_refused_before_it_is_read() {
    let (_data, address, identity) = served().await;
    let anonymous = ClientTlsConfig::new().ca_certificate(Certificate::from_pem(identity.ca_pem()));
    let channel = connect(address, anonymous).await;
    for path in ["/tasuki.v1.Config/Push", "/tasuki.v1.Event/Watch"] {
        // The channel's own timeout would give `Cancelled`.
        let status = raw::ask_without_end(channel.clone(), path).await;
        assert_eq!(status.code(), Code::Unauthenticated, "{path}: {status}");
        assert!(status.message().contains("TSK-1631"), "{path}: {status}");
    }
    // Join requests have a small size limit.
    let status = raw::ask_with(channel, "/tasuki.v1.Join/Join", vec![0; 1 << 20]).await;
    assert_eq!(status.unwrap().code(), Code::OutOfRange);
}
