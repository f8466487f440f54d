//! Access control for listed, revoked and unknown certificates, and for removed servers.

use std::{
    net::SocketAddr,
    path::Path,
    process::{Command, Output, Stdio},
    sync::Arc,
    time::Duration,
};

use serde_json::Value;
use tasuki_app::Node as _;
use tasuki_core::{
    config::Role as Kind,
    ids::{Incarnation, RaftId, ServerName},
    registry::{Author, Command as Said, state::Joiner},
    time::WallTime,
};
use tasuki_identity::{Identity, KeyRequest, Role, create_cluster, key_sent};
use tasuki_net::listen::{bind_tcp, bind_uds, serve_tcp, serve_uds};
use tasuki_proto::v1::{
    ClusterStatusRequest, ShowProfileRequest, WatchEventsRequest, cluster_client::ClusterClient,
    event_client::EventClient, profile_client::ProfileClient,
};
use tasuki_rpc::server::routes;
use tokio_util::sync::CancellationToken;
use tonic::{
    Code, Status,
    transport::{Channel, ClientTlsConfig, Endpoint},
};

use crate::support::{self, FakeNode, Registry, app_of};

/// Kiki, which serves its local socket and a port.
struct Kiki {
    data: tempfile::TempDir,
    address: SocketAddr,
    identity: Identity,
    node: Arc<FakeNode>,
}

impl Kiki {
    /// With `reads_all`, the cluster is at the newest feature level; otherwise at an older one.
    async fn serves(reads_all: bool) -> Self {
        let data = tempfile::tempdir().unwrap();
        let identity = create_cluster(data.path(), "demo", &"kiki".into(), &[[127, 0, 0, 1].into()]).unwrap();
        let mut config = support::config();
        config.servers.get_mut(&"mimi".into()).unwrap().role = Kind::Voter { port: 29001 };
        let mut registry = Registry::default();
        let lineage = identity.lineage().clone();
        let (founder, text) = ("kiki".into(), None);
        let first = Said::Initialise { lineage: lineage.clone(), config, founder, text };
        registry.must(Author::Operator("root".into()), None, first);
        registry.start("kiki", 1);
        if reads_all {
            registry = registry.at_newest_level();
        }
        let node = FakeNode::new(registry, true);
        let (routes, _) = routes(app_of(node.clone(), identity.clone()), lineage).await.unwrap();
        let listeners = bind_tcp(&["127.0.0.1:0".parse().unwrap()]).unwrap();
        let address = listeners[0].local_addr().unwrap();
        let socket = bind_uds(&data.path().join("tasuki.sock")).unwrap();
        let stop = CancellationToken::new();
        tokio::spawn(serve_tcp(listeners, identity.clone(), routes.clone(), stop.clone()));
        tokio::spawn(serve_uds(socket, routes, stop));
        Self { data, address, identity, node }
    }

    /// `tasuki` on this server, by root.
    async fn tasuki(&self, args: &[&str]) -> Output {
        let mut command = Command::new(env!("CARGO_BIN_EXE_tasuki"));
        command.args(args).arg("--data").arg(self.data.path()).env_clear().stdin(Stdio::null());
        tokio::task::spawn_blocking(move || command.output().unwrap()).await.unwrap()
    }

    async fn json(&self, args: &[&str]) -> Value {
        let output = self.tasuki(&[args, &["--json"]].concat()).await;
        assert!(output.status.success(), "{args:?}: {}", err(&output));
        serde_json::from_slice(&output.stdout).unwrap()
    }

    /// The role and status of each certificate listed for this name.
    async fn listed(&self, name: &str) -> Vec<(String, String)> {
        let all = self.json(&["cluster", "certificate", "list"]).await;
        let field = |one: &Value, key: &str| one[key].as_str().unwrap().to_owned();
        let all = all["certificates"].as_array().unwrap().iter().filter(|one| one["name"] == name);
        all.map(|one| (field(one, "role"), field(one, "standing"))).collect()
    }

    async fn connect(&self, tls: ClientTlsConfig) -> Channel {
        let endpoint = Endpoint::from_shared(format!("https://{}", self.address)).unwrap();
        endpoint.timeout(Duration::from_secs(20)).tls_config(tls).unwrap().connect().await.unwrap()
    }

    async fn person(&self, name: &str) -> Channel {
        let (issued, _) = self.identity.issue_operator(name, Role::Admin, Duration::from_secs(3600)).unwrap();
        self.connect(issued.client_tls(&self.identity.ca_pem(), None)).await
    }

    /// A certificate for a server of this name, as a join makes it.
    fn certify(&self, data: &Path, name: &str) -> (Identity, Vec<u8>) {
        let server = ServerName::from(name);
        let request = KeyRequest::new(data, &server).unwrap();
        let key = request.public_key();
        let welcome = self.identity.issue_server(&server, RaftId(2), &[], &key, Incarnation(0)).unwrap();
        (request.store(welcome, &self.identity.new_token().unwrap()).unwrap(), key)
    }

    async fn propose(&self, command: Said) {
        self.node.propose(Author::Operator("root".into()), command, None, Vec::new()).await.unwrap();
    }

    async fn joins(&self, name: &str, public_key: &[u8]) {
        let (id, digest, server) = (format!("t-{name}"), "d".to_owned(), ServerName::from(name));
        let expires = WallTime(u64::MAX);
        self.propose(Said::IssueToken { id: id.clone(), digest: digest.clone(), server: None, expires })
            .await;
        let by = Joiner { key: key_sent(public_key), began: None };
        self.propose(Said::JoinByKey { token: id, digest, server, by }).await;
    }
}

fn err(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

async fn status(channel: &Channel) -> Result<(), Status> {
    ClusterClient::new(channel.clone()).status(ClusterStatusRequest {}).await.map(drop)
}

#[track_caller]
fn refused(answer: Result<(), Status>, code: &str) {
    let status = answer.unwrap_err();
    assert!(status.code() == Code::PermissionDenied && status.message().contains(code), "{status:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revoked_certificate_is_refused_also_on_a_connection_that_stands() {
    let kiki = Kiki::serves(true).await;
    let dir = kiki.data.path().join("for-mei");
    let args = ["cluster", "certificate", "mei", "--role", "viewer", "--out", dir.to_str().unwrap()];
    let made = kiki.json(&args).await;
    assert_eq!(made["listed"], true, "{made}");
    assert_eq!(kiki.listed("mei").await, [("viewer".to_owned(), "good".to_owned())]);
    assert_eq!(kiki.listed("kiki").await, [("server".to_owned(), "good".to_owned())]);

    let read = |name: &str| std::fs::read_to_string(dir.join(name)).unwrap();
    let credentials = tasuki_identity::Credentials { certificate: read("mei.pem"), key: read("mei.key") };
    let mei = kiki.connect(credentials.client_tls(&read("ca.pem"), None)).await;
    status(&mei).await.unwrap();

    let asked = kiki.tasuki(&["cluster", "certificate", "revoke", "mei"]).await;
    assert!(err(&asked).contains("TSK-1660") && err(&asked).contains("mei (viewer)"), "{}", err(&asked));
    status(&mei).await.unwrap();
    let of_server = kiki.tasuki(&["cluster", "certificate", "revoke", "kiki", "--yes"]).await;
    assert!(
        err(&of_server).contains("TSK-1647") && err(&of_server).contains("server remove"),
        "{}",
        err(&of_server)
    );
    let beginning = &made["fingerprint"].as_str().unwrap()[..12];
    let by_key = ["cluster", "certificate", "revoke", "--fingerprint", beginning, "--yes"];
    kiki.json(&by_key).await;
    refused(status(&mei).await, "TSK-1126");
    assert_eq!(kiki.listed("mei").await, [("viewer".to_owned(), "revoked".to_owned())]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_certificate_ends_also_for_a_connection_that_stands() {
    let kiki = Kiki::serves(true).await;
    let (issued, _) = kiki.identity.issue_operator("mei", Role::Viewer, Duration::from_secs(3600)).unwrap();
    let mei = kiki.connect(issued.client_tls(&kiki.identity.ca_pem(), None)).await;
    status(&mei).await.unwrap();
    let mut watched =
        EventClient::new(mei.clone()).watch(WatchEventsRequest::default()).await.unwrap().into_inner();
    let (key, name) = (issued.fingerprint().unwrap(), "mei".to_owned());
    kiki.propose(Said::IssueCertificate { key, name, role: Role::Viewer, until: WallTime(1) }).await;
    refused(status(&mei).await, "TSK-1128");
    // Streams that were already open end too.
    let ended = loop {
        match watched.message().await {
            Ok(Some(_)) => {}
            Ok(None) => panic!("it has ended without a word"),
            Err(status) => break Err(status),
        }
    };
    refused(ended, "TSK-1128");
}

#[tokio::test(flavor = "multi_thread")]
async fn certificates_from_before_are_seen_and_can_be_refused_and_root_always_may() {
    let kiki = Kiki::serves(true).await;
    let (aoi, rin) = (kiki.person("aoi").await, kiki.person("rin").await);
    status(&aoi).await.unwrap();
    status(&rin).await.unwrap();
    assert_eq!(kiki.listed("aoi").await, [("admin".to_owned(), "unlisted".to_owned())]);
    kiki.json(&["cluster", "certificate", "revoke", "aoi", "--yes"]).await;
    refused(status(&aoi).await, "TSK-1126");
    refused(status(&kiki.person("aoi").await).await, "TSK-1126");
    status(&rin).await.unwrap();
    kiki.json(&["cluster", "certificate", "revoke", "--unlisted", "--yes"]).await;
    refused(status(&rin).await, "TSK-1126");

    // Root needs no certificate, and issues a new one.
    let dir = kiki.data.path().join("new");
    let args = ["cluster", "certificate", "aoi", "--role", "admin", "--out", dir.to_str().unwrap()];
    assert_eq!(kiki.json(&args).await["listed"], true);
    let address = kiki.address.to_string();
    let status_args = ["cluster", "status", "--address", &address, "--identity", dir.to_str().unwrap()];
    let again = kiki.tasuki(&status_args).await;
    assert!(again.status.success(), "{}", err(&again));
}

#[tokio::test(flavor = "multi_thread")]
async fn while_some_member_reads_less_all_is_as_before() {
    let kiki = Kiki::serves(false).await;
    let dir = kiki.data.path().join("for-mei");
    let args = ["cluster", "certificate", "mei", "--role", "viewer", "--out", dir.to_str().unwrap()];
    let made = kiki.tasuki(&args).await;
    assert!(made.status.success() && err(&made).contains("needs feature level 7"), "{}", err(&made));
    let revoke = kiki.tasuki(&["cluster", "certificate", "revoke", "mei", "--yes"]).await;
    assert!(err(&revoke).contains("TSK-1840"), "{}", err(&revoke));
    status(&kiki.person("mei").await).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_calls_with_its_own_key_until_it_is_taken_out() {
    let kiki = Kiki::serves(true).await;
    let dirs = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let (lala, key) = kiki.certify(dirs[0].path(), "lala");
    let calls = async |who: &Identity| kiki.connect(who.client_tls(&"kiki".into())).await;
    let channel = calls(&lala).await;
    refused(status(&channel).await, "TSK-1127");
    kiki.joins("lala", &key).await;
    status(&channel).await.unwrap();

    // The authority's key can sign a certificate, but the forger lacks lala's registered key.
    let (forged, _) = kiki.certify(dirs[1].path(), "lala");
    refused(status(&calls(&forged).await).await, "TSK-1127");

    // A witness votes, but may make no requests.
    let (mimi, key) = kiki.certify(dirs[2].path(), "mimi");
    kiki.joins("mimi", &key).await;
    refused(status(&calls(&mimi).await).await, "TSK-1630");

    let mut config = support::config();
    config.servers.remove(&"lala".into());
    config.groups.values_mut().for_each(|group| group.servers.retain(|one| one.as_str() != "lala"));
    kiki.propose(Said::RemoveServer { server: "lala".into(), config, text: None }).await;
    refused(status(&channel).await, "TSK-1126");
    // It learns of its removal when it starts.
    ProfileClient::new(channel).show(ShowProfileRequest {}).await.unwrap();
}
