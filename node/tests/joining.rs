//! Joins over the real gRPC server: many at once while the cluster is busy and replies get lost, and refusals
//! that write nothing to the log.

use std::{
    collections::BTreeSet,
    path::Path,
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering},
    },
};

use async_trait::async_trait;
use tasuki_actors::handle::{Accepted, Event, NodeStatus, RegistryError};
use tasuki_app::{App, AppError, Caller, Node, Role, joins::Admission};
use tasuki_core::{
    ids::{RaftId, Revision, ServerName},
    membership::view::View,
    reason::Reason,
    registry::{Author, Command, Key, State},
};
use tasuki_identity::{Identity, KeyRequest, Token, create_cluster};
use tasuki_net::listen::{bind_tcp, serve_tcp};
use tasuki_proto::v1::{JoinRequest, join_client::JoinClient};
use tasuki_rpc::{client::JoinAttempt, server::routes};
use tempfile::TempDir;
use tokio::sync::{broadcast, watch};
use tokio_util::sync::CancellationToken;
use tonic::{
    Code,
    transport::{Certificate, ClientTlsConfig, Endpoint},
};

use crate::support::{self, FakeFleet, FakeNode, Registry};

/// A node that can drop every other request, and the first reply to each joining server.
struct Busy {
    node: Arc<FakeNode>,
    loses: bool,
    questions: AtomicUsize,
    joins: AtomicUsize,
    lost: Mutex<BTreeSet<ServerName>>,
}

#[async_trait]
impl Node for Busy {
    fn watch(&self) -> watch::Receiver<Arc<State>> {
        self.node.watch()
    }

    async fn read(&self) -> Result<Arc<State>, RegistryError> {
        if self.questions.fetch_add(1, Ordering::Relaxed).is_multiple_of(2) && self.loses {
            return Err(RegistryError::NoQuorum("the leader changes".into()));
        }
        self.node.read().await
    }

    async fn propose(
        &self,
        author: Author,
        command: Command,
        reason: Option<Reason>,
        read: Vec<(Key, Revision)>,
    ) -> Result<Accepted, RegistryError> {
        let accepted = self.node.propose(author.clone(), command, reason, read).await;
        let Author::Server(server) = author else { return accepted };
        self.joins.fetch_add(1, Ordering::Relaxed);
        if self.loses && self.lost.lock().unwrap().insert(server) {
            return Err(RegistryError::Unclear("the leader did not answer in time".into()));
        }
        accepted
    }

    fn view(&self) -> Arc<View> {
        self.node.view()
    }

    fn status(&self) -> NodeStatus {
        self.node.status()
    }

    fn events(&self) -> broadcast::Receiver<Event> {
        self.node.events()
    }

    async fn tree(&self) -> String {
        self.node.tree().await
    }
}

/// A cluster with kiki, which is up, and servers that have not joined.
struct Cluster {
    data: TempDir,
    identity: Identity,
    node: Arc<Busy>,
    app: App,
    /// An address without a member, and kiki's.
    members: Vec<String>,
}

impl Cluster {
    async fn new(loses: bool) -> Self {
        let data = TempDir::new().unwrap();
        let data_dir = data.path().join("kiki");
        let identity = create_cluster(&data_dir, "demo", &"kiki".into(), &[[127, 0, 0, 1].into()]).unwrap();
        let mut config = support::config();
        for number in 4..=16 {
            let mut server = config.servers[&"mimi".into()].clone();
            server.number = number;
            config.servers.insert(format!("s{number}").as_str().into(), server);
        }
        let mut registry = Registry::default();
        let lineage = identity.lineage().clone();
        let first =
            Command::Initialise { lineage: lineage.clone(), config, founder: "kiki".into(), text: None };
        registry.must(Author::Operator("root".into()), None, first);
        registry.start("kiki", 1);
        let node = Arc::new(Busy {
            node: FakeNode::new(registry.at_newest_level(), false),
            loses,
            questions: AtomicUsize::default(),
            joins: AtomicUsize::default(),
            lost: Mutex::default(),
        });
        let fleet = Arc::new(FakeFleet(Err("nobody".into())));
        let app = App::new(node.clone(), fleet, Arc::new(identity.clone()), "/".into());
        let (routes, _) = routes(app.clone(), lineage).await.unwrap();
        let here = "127.0.0.1:0".parse().unwrap();
        let [kiki, dead_member] = <[_; 2]>::try_from(bind_tcp(&[here, here]).unwrap()).unwrap();
        let members = [&dead_member, &kiki].map(|one| one.local_addr().unwrap().to_string()).to_vec();
        tokio::spawn(async move { while dead_member.accept().await.is_ok() {} });
        tokio::spawn(serve_tcp(vec![kiki], identity.clone(), routes, CancellationToken::new()));
        Self { data, identity, node, app, members }
    }

    async fn token(&self, server: Option<&str>) -> Result<Token, AppError> {
        let by = Caller { name: "aoi".into(), role: Role::Admin };
        let issued = self.app.cluster_token(&by, server.map(Into::into), None).await?;
        Ok(Token::parse(&issued.text).unwrap())
    }

    /// Like `tasuki cluster join` with a data directory of this name.
    async fn join(
        &self,
        dir: &str,
        server: &str,
        token: &Token,
    ) -> Result<(KeyRequest, Admission), AppError> {
        let (dir, server) = (self.data.path().join(dir), server.into());
        let key = KeyRequest::again(&dir, &server, token)?;
        let joining = JoinAttempt { token, server: &server, key: &key, witness: false };
        let admission = joining.ask(&self.members, |_| {}).await?;
        Ok((key, admission))
    }

    fn raft_id(&self, server: &str) -> Option<RaftId> {
        Some(self.node.watch().borrow().presence(&server.into())?.raft_id)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn fifteen_servers_join_at_once_while_answers_get_lost() {
    let cluster = &Cluster::new(true).await;
    let names: Vec<String> = cluster.node.watch().borrow().servers.keys().map(ToString::to_string).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).filter(|name| *name != "kiki").collect();
    let joins = names.iter().map(|name| async move {
        let token = cluster.token(Some(*name)).await.unwrap();
        let (key, admission) = cluster.join(name, name, &token).await.unwrap();
        assert_eq!(Some(admission.welcome.raft_id), cluster.raft_id(name));
        key.store(admission.welcome, &token).unwrap();
        Identity::load(&cluster.data.path().join(name)).unwrap().raft_id()
    });
    let raft_ids: BTreeSet<RaftId> = futures::future::join_all(joins).await.into_iter().collect();
    assert_eq!(raft_ids.len(), names.len());
    assert_eq!(cluster.node.lost.lock().unwrap().len(), names.len(), "each lost an answer");
    // One Raft id each, however often the join was retried.
    assert_eq!(raft_ids.last(), Some(&RaftId(1 + names.len() as u64)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_join_that_was_cut_short_is_repeated_with_its_token_by_that_machine_only() {
    let cluster = Cluster::new(false).await;
    let token = cluster.token(None).await.unwrap();
    // It exits before it has saved the reply.
    let first = cluster.join("lala", "lala", &token).await.unwrap().1.welcome.raft_id;
    let elsewhere = cluster.join("other", "lala", &token).await.err().unwrap();
    assert_eq!(elsewhere.code(), "TSK-1640", "{elsewhere}");
    let (key, admission) = cluster.join("lala", "lala", &token).await.unwrap();
    assert!(admission.welcome.raft_id > first, "R23: what it had may have run");
    assert_eq!(Some(admission.welcome.raft_id), cluster.raft_id("lala"));
    key.store(admission.welcome, &token).unwrap();
    assert!(!cluster.data.path().join("lala/identity/joining.key").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refused_join_is_never_proposed() {
    let cluster = Cluster::new(false).await;
    let nonsense = cluster.identity.new_token().unwrap();
    let open = cluster.token(None).await.unwrap();
    let refused = async |server, token| cluster.join("new", server, token).await.err().unwrap();
    assert_eq!(refused("lala", &nonsense).await.code(), "TSK-1640");
    assert_eq!(refused("nobody", &open).await.code(), "TSK-1602");
    let up = refused("kiki", &open).await;
    assert_eq!(up.code(), "TSK-1772", "{up}");
    assert!(up.remedy().contains("tasuki server replace"), "{}", up.remedy());
    assert_eq!(cluster.token(Some("kiki")).await.err().unwrap().code(), "TSK-1772");
    let long = call(&cluster, "x".repeat(20_000)).await;
    assert_eq!(long.code(), Code::OutOfRange, "{long}");
    assert_eq!(cluster.node.joins.load(Ordering::Relaxed), 0);
    // The token is still valid.
    cluster.join("new", "lala", &open).await.unwrap();
}

/// A join call under this name, without credentials.
async fn call(cluster: &Cluster, server: String) -> tonic::Status {
    let ca = Certificate::from_pem(cluster.identity.ca_pem());
    let tls = ClientTlsConfig::new().ca_certificate(ca);
    let endpoint = Endpoint::from_shared(format!("https://{}", cluster.members[1])).unwrap();
    let channel = endpoint.tls_config(tls).unwrap().connect().await.unwrap();
    JoinClient::new(channel).join(JoinRequest { server, ..JoinRequest::default() }).await.unwrap_err()
}

#[test]
fn a_key_goes_with_its_token() {
    let data = TempDir::new().unwrap();
    let kiki = create_cluster(&data.path().join("kiki"), "demo", &"kiki".into(), &[]).unwrap();
    let (one, other) = (kiki.new_token().unwrap(), kiki.new_token().unwrap());
    let key = |dir: &Path, token| KeyRequest::again(dir, &"lala".into(), token).unwrap().public_key();
    let dir = data.path().join("lala");
    let first = key(&dir, &one);
    assert_eq!(key(&dir, &one), first);
    assert_ne!(key(&dir, &other), first);
}
