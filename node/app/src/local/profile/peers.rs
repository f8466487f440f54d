//! Fetches the other servers' profiles from their last known addresses.

use std::{net::SocketAddr, time::Duration};

use futures::{StreamExt as _, stream::FuturesUnordered};
use tasuki_core::{config::ClusterConfig, ids::ServerName};
use tasuki_identity::Identity;
use tasuki_proto::v1::{ShowProfileRequest, profile_client::ProfileClient};

use super::{EXCLUDED_SERVER_CODE, ProfileError, SignedProfile};
use crate::AppError;

/// Bounds the delay at start-up. A guard that has restarted its node relies on this.
const FETCH_TIMEOUT: Duration = Duration::from_millis(500);
/// How long to wait for the other servers after the first reply.
const GRACE_AFTER_FIRST_REPLY: Duration = Duration::from_millis(100);

/// The servers that respond as members of the same cluster.
///
/// # Errors
/// When one of them reports that the cluster was recovered without this server.
pub async fn responding_servers(
    identity: &Identity,
    config: &ClusterConfig,
) -> Result<Vec<String>, ProfileError> {
    Ok(fetch_all(identity, config).await?.into_iter().map(|(_, from)| from).collect())
}

/// The valid profiles of the servers that respond, each with its source.
///
/// # Errors
/// When one of them reports that the cluster was recovered without this server.
pub(super) async fn fetch_all(
    identity: &Identity,
    config: &ClusterConfig,
) -> Result<Vec<(SignedProfile, String)>, ProfileError> {
    let mut questions = FuturesUnordered::new();
    for (name, server) in &config.servers {
        if name == identity.server() || !server.role.runs_groups() {
            continue;
        }
        for address in server.addresses.values() {
            questions.push(fetch_one(identity, name, SocketAddr::new(*address, config.settings.port)));
        }
    }
    let mut answers = Vec::new();
    let mut until = tokio::time::Instant::now() + FETCH_TIMEOUT;
    while let Ok(Some((from, answer))) = tokio::time::timeout_at(until, questions.next()).await {
        match answer {
            Ok(Some(text)) => match SignedProfile::check(identity, &text, &from) {
                Ok(signed) => {
                    answers.push((signed, from));
                    until = until.min(tokio::time::Instant::now() + GRACE_AFTER_FIRST_REPLY);
                }
                Err(error) => tracing::warn!("{}: {error}", error.code()),
            },
            Ok(None) => {}
            Err(AppError::Coded { code, message, remedy, .. }) if code == EXCLUDED_SERVER_CODE => {
                return Err(ProfileError::GivenUp { from, why: message, remedy });
            }
            Err(why) => tracing::debug!("cannot fetch the profile from {from}: {why}"),
        }
    }
    Ok(answers)
}

async fn fetch_one(
    identity: &Identity,
    server: &ServerName,
    address: SocketAddr,
) -> (String, Result<Option<String>, AppError>) {
    let call = async {
        let endpoint = identity.way_to(server, address, FETCH_TIMEOUT)?;
        let channel = endpoint.connect().await.map_err(|error| AppError::Unreachable(error.to_string()))?;
        let answer = ProfileClient::new(channel).show(ShowProfileRequest {}).await;
        let text = answer?.into_inner().signed_json;
        Ok((!text.is_empty()).then_some(text))
    };
    (format!("{server} at {address}"), call.await)
}
