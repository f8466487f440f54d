//! The member's side of `tasuki cluster join`.

use tasuki_core::{
    config::ClusterConfig,
    ids::{Incarnation, RaftId, ServerName},
    registry::{
        Author, Command, Level, Refusal, State,
        admission::{JoinCredentials, JoinOutcome},
        state::Joiner,
    },
    time::WallTime,
};
use tasuki_identity::{JoinGrant, Token, key_sent};

use super::{App, AppError, bootstrap::Member, membership::MembershipError, secrets, wall_now};
pub use crate::addresses::addresses_of;
use crate::local::witness::WitnessError;

/// The reply to a successful join.
#[derive(Clone)]
pub struct Admission {
    /// Its identity, and the keys that all servers share.
    pub welcome: JoinGrant,
    pub config: ClusterConfig,
    /// The members, the new one included.
    pub members: Vec<Member>,
}

/// A server's request to join.
#[derive(Clone)]
pub struct JoinRequest {
    /// The token's public part.
    pub token_id: String,
    /// The token's secret part.
    pub secret: String,
    pub server: ServerName,
    /// The public half of its key.
    pub public_key: Vec<u8>,
    /// It joins as a witness.
    pub witness: bool,
    /// The highest feature level that it supports.
    pub level: Level,
    /// When it first asked, if it can accept a repeat of a lost reply.
    pub began: Option<WallTime>,
}

impl App {
    /// Admits a server that presents a token. A registry command consumes the token, so it works once even if
    /// it is presented to several members at the same time. Invalid requests are never proposed, so they
    /// cause no disk writes on voters.
    ///
    /// # Errors
    /// A token that is unknown, used, expired or for another server; no such server, or one that is up; no
    /// quorum.
    pub async fn cluster_join(&self, request: JoinRequest) -> Result<Admission, AppError> {
        let JoinRequest { token_id, secret, server, public_key, witness, level, began } = request;
        let _turn = self.joins.acquire().await;
        let before = self.node.read().await?;
        let by = Joiner { key: key_sent(&public_key), began };
        let digest = Token::digest_of(&secret);
        let credentials =
            JoinCredentials { token: &token_id, digest: &digest, server: &server, by: Some(&by) };
        let entry = before.lets_in(&credentials, wall_now()).map_err(join_refusal)?;
        if level < before.level() {
            return Err(Refusal::TooOld { server, speaks: level, level: before.level() }.into());
        }
        let role = before.servers.get(&server).map(|entry| entry.config.value.role).unwrap_or_default();
        let is_server = role.runs_groups();
        if is_server == witness {
            let cluster = before.settings.as_ref().map_or_else(String::new, |s| s.value.name.clone());
            return Err(
                WitnessError::OtherRole { name: server.to_string(), cluster, server: is_server }.into()
            );
        }
        // Sign first, so that a key that cannot be signed does not consume the token.
        let last = before.presence(&server).map_or(Incarnation(0), |presence| match is_server {
            true => presence.incarnation,
            // A witness registers no incarnation, and its heartbeats must not count as replays of its predecessor's.
            false => Incarnation(presence.raft_id.0 << 32),
        });
        let addresses = addresses_of(&before, &server);
        let mut welcome = self.authority.issue(&server, RaftId(0), &addresses, &public_key, last)?;
        let state = match entry {
            JoinOutcome::Again(raft_id) => {
                welcome.raft_id = raft_id;
                before
            }
            JoinOutcome::Anew => {
                let (token, author) = (token_id, Author::Server(server.clone()));
                let command = match before.level() >= Level::ACCESS {
                    true => Command::JoinByKey { token, digest, server, by },
                    false => Command::Join { token, digest, server },
                };
                let accepted = self.propose_as(author, command, None, Vec::new()).await.map_err(|error| {
                    // A concurrent request got there first.
                    if let AppError::Refused(refusal) = error { join_refusal(refusal) } else { error }
                })?;
                welcome.raft_id = accepted.raft_id.ok_or_else(|| {
                    AppError::Failed("the registry assigned no Raft id for this join".to_owned())
                })?;
                let state = self.applied();
                if state.revision < accepted.revision { self.node.read().await? } else { state }
            }
        };
        let mut config = state
            .config()
            .ok_or_else(|| AppError::Failed("the registry has no configuration yet".to_owned()))?;
        let welcome = welcome.for_role(role)?;
        if witness {
            // A witness may run on a less trusted machine.
            config = secrets::without(&config);
        }
        Ok(Admission { welcome, members: members(&state), config })
    }
}

/// Adds a remedy to the refusal to replace a running server.
fn join_refusal(refusal: Refusal) -> AppError {
    match refusal {
        Refusal::StillUp(server) => MembershipError::Runs(server).into(),
        other => other.into(),
    }
}

/// Every server that has joined.
fn members(state: &State) -> Vec<Member> {
    let port = state.settings.as_ref().map_or(0, |settings| settings.value.port);
    state
        .servers
        .keys()
        .filter_map(|server| {
            Some(Member {
                server: server.clone(),
                raft_id: state.presence(server)?.raft_id,
                addresses: addresses_of(state, server),
                port: state.servers.get(server)?.config.value.role.port().unwrap_or(port),
            })
        })
        .collect()
}
