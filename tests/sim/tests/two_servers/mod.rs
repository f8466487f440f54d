//! Two servers and their tie-break over the real actors and Raft, with fake machines, links, record and
//! fencing devices. Rules R14 to R22 and R40. This file has the shared helpers.

mod boots;
mod cuts;
mod leaving;
mod links;
mod losses;
pub mod survivor;
mod writers;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use tasuki_core::{
    config::{ClusterConfig, FenceConfig, FenceKind, Role, ServerConfig, TieBreak},
    ids::ServerName,
    membership::tie_break::Mode,
    registry::{Author, Command},
    time::WallTime,
};
use tasuki_sim::fake::{TestCluster, config, online_on, servers, until};

const DETECT: Duration = Duration::from_secs(2);

fn kiki() -> ServerName {
    "kiki".into()
}

fn lala() -> ServerName {
    "lala".into()
}

fn witness() -> TieBreak {
    TieBreak::Witness { witness: "wit".into() }
}

/// This many servers, with this tie-break, a witness that keeps records, and one fencing device each.
pub fn with(count: usize, tie_break: TieBreak) -> ClusterConfig {
    let mut config = config(count, DETECT);
    config.settings.votes.tie_break = tie_break;
    config.settings.votes.files = vec!["/votes/a".into()];
    let witness_config = ServerConfig {
        attributes: Default::default(),
        number: 100,
        comment: String::new(),
        addresses: BTreeMap::from([("public".into(), [127, 9, 2, 100].into())]),
        role: Role::Register { port: 4 },
        domain: None,
        fencing: Vec::new(),
    };
    for server in config.servers.values_mut() {
        let device = FenceConfig {
            comment: String::new(),
            kind: FenceKind::Script { program: "/bin/true".into() },
            ports: BTreeMap::new(),
            timeout: Duration::from_secs(2),
            retries: 0,
            delay: Duration::ZERO,
        };
        let name = format!("ipmi-{}", server.number);
        config.settings.fences.insert(name.as_str().into(), device);
        if config.settings.votes.tie_break == TieBreak::Fence {
            server.fencing = vec![vec![name.as_str().into()]];
        }
    }
    config.servers.insert("wit".into(), witness_config);
    config
}

fn voters(cluster: &TestCluster, at: &ServerName) -> BTreeSet<ServerName> {
    cluster.node(at).map(|node| node.status().raft.voters.into_iter().collect()).unwrap_or_default()
}

fn set(names: &[&str]) -> BTreeSet<ServerName> {
    names.iter().map(|name| ServerName::from(*name)).collect()
}

/// Waits until each of these servers, and the record if there is one, lists them as the voters.
async fn until_voters(cluster: &TestCluster, names: &[&str], has_record: bool) {
    let wanted = set(names);
    until(&format!("{names:?} vote"), || {
        let all = wanted.iter().all(|server| voters(cluster, server) == wanted);
        let record = cluster.register().record();
        let fits = match (names.len(), record.map(|record| record.mode)) {
            _ if !has_record => true,
            (1, Some(Mode::Sole(_))) | (2, Some(Mode::Pair(..))) => true,
            (count, Some(Mode::Majority)) => count > 2,
            _ => false,
        };
        all && fits
    })
    .await;
}

/// Enables the actors' logs through `RUST_LOG`.
fn listen() {
    let filter = tracing_subscriber::EnvFilter::from_default_env();
    let _ = tracing_subscriber::fmt().with_env_filter(filter).with_test_writer().try_init();
}

async fn two(tie_break: TieBreak) -> TestCluster {
    two_of(with(2, tie_break)).await
}

/// Two servers whose wait for each other at boot outlasts any test.
async fn two_that_wait_at_a_boot(tie_break: TieBreak) -> TestCluster {
    let mut config = with(2, tie_break);
    config.settings.startup_wait = Duration::from_secs(3600);
    two_of(config).await
}

async fn two_of(config: ClusterConfig) -> TestCluster {
    listen();
    let has_record = has_record(&config.settings.votes.tie_break);
    let cluster = TestCluster::form(config).await;
    cluster.until_whole().await;
    cluster.until_online("web", &servers(&["kiki"])).await;
    until_voters(&cluster, &["kiki", "lala"], has_record).await;
    // R19: a stateless tie-break counts only after these two voters have replicated entries.
    propose(&cluster, &lala(), token("to and fro")).await;
    // Wait until the follower has applied that, and the committed state of the record.
    let applied = |server: &ServerName| cluster.node(server).map(|node| node.status().raft.applied);
    let noted = |server: &ServerName| {
        let note = cluster.node(server).and_then(|node| node.state().tie_break.clone());
        !has_record || note.is_some_and(|note| note.value.made)
    };
    until("both have applied all of it", || {
        applied(&kiki()) == applied(&lala()) && noted(&kiki()) && noted(&lala())
    })
    .await;
    cluster
}

fn has_record(tie_break: &TieBreak) -> bool {
    matches!(tie_break, TieBreak::Witness { .. } | TieBreak::VotingFiles)
}

async fn propose(cluster: &TestCluster, through: &ServerName, command: Command) {
    cluster.command(through, command).await;
}

fn token(id: &str) -> Command {
    let (id, digest) = (id.to_owned(), "digest".to_owned());
    Command::IssueToken { id, digest, server: None, expires: WallTime(u64::MAX) }
}

/// Asserts that neither server continues alone, for longer than any claim takes.
async fn assert_neither_continues(cluster: &TestCluster, at: &ServerName) {
    until("it has read its log", || !cluster.node(at).unwrap().status().raft.voters.is_empty()).await;
    let before = cluster.node(at).unwrap().status().raft;
    tokio::time::sleep(DETECT * 3).await; // nothing must happen, and that takes time to see
    let node = cluster.node(at).unwrap();
    assert_eq!(node.status().raft.voters, before.voters);
    let written = node.propose(Author::Operator("test".into()), token("alone"), None, Vec::new()).await;
    assert!(written.is_err(), "{written:?}");
}
