//! Joins a cluster: finds a member that responds, presents the token, and retries while the cluster is busy.

use std::time::Duration;

use futures::future::BoxFuture;
use tasuki_app::{
    AppError,
    error::Exit,
    joins::{Admission, JoinRequest},
    wall_now,
};
use tasuki_core::{ids::ServerName, registry::level, time::WallTime};
use tasuki_identity::{Authority, Identity, KeyRequest, Token, explain_tls, verify_authority};
use tasuki_system::sanitise::chain;
use tokio::time::{Instant, sleep};
use tonic::transport::Endpoint;

use super::{Client, resolve};

/// Time to find a responding member, shared among all addresses.
const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout of one join request; other joins may be ahead of it.
const JOIN_REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// How long to retry while the cluster is busy or has no leader.
const BUSY_RETRY_TIMEOUT: Duration = Duration::from_secs(60);
/// Delay between retries.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// A request to join.
pub struct JoinAttempt<'a> {
    pub token: &'a Token,
    /// The name of the joining server or witness.
    pub server: &'a ServerName,
    /// Its key, which identifies it on a retry.
    pub key: &'a KeyRequest,
    /// Whether it joins as a witness.
    pub witness: bool,
}

/// Why a join failed at one address.
enum JoinFailure {
    /// No member of the cluster was reached there.
    Nobody(AppError),
    /// The member cannot decide now; retry.
    Busy(AppError),
    /// The refusal is final.
    Refused(AppError),
}

impl JoinAttempt<'_> {
    /// Tries the addresses in turn until a member accepts or refuses. `waits` is called once if the cluster
    /// is busy and the request will be retried.
    ///
    /// # Errors
    /// When no member of the token's cluster responds, the cluster refuses, or it stays busy for too long.
    pub async fn ask(
        &self,
        members: &[String],
        mut waits: impl FnMut(&AppError),
    ) -> Result<Admission, AppError> {
        let (began, until) = (wall_now(), Instant::now() + BUSY_RETRY_TIMEOUT);
        let connect_timeout = DISCOVERY_TIMEOUT / u32::try_from(members.len().max(1)).unwrap_or(u32::MAX);
        let mut busy = None;
        loop {
            let mut connect_errors = Vec::new();
            for member in members {
                match self.join_via(member, connect_timeout, began).await {
                    Ok(admission) => return Ok(admission),
                    Err(JoinFailure::Refused(error)) => return Err(error),
                    Err(JoinFailure::Nobody(error)) => connect_errors.push(error),
                    Err(JoinFailure::Busy(error)) => {
                        if busy.is_none() {
                            waits(&error);
                        }
                        busy = Some(error);
                    }
                }
            }
            let Some(error) = &busy else { return Err(combine_errors(connect_errors)) };
            if Instant::now() >= until {
                return Err(self.timeout_error(error));
            }
            sleep(RETRY_INTERVAL).await;
        }
    }

    /// Verifies the member's certificate authority before it sends the token.
    fn join_via<'a>(
        &'a self,
        member: &'a str,
        connect_timeout: Duration,
        began: WallTime,
    ) -> BoxFuture<'a, Result<Admission, JoinFailure>> {
        Box::pin(async move {
            let address = resolve(member).await.map_err(JoinFailure::Nobody)?;
            let found = verify_authority(address, self.token, connect_timeout).await;
            let authority: Authority = found.map_err(|error| JoinFailure::Nobody(error.into()))?;
            let unreachable = |why: String| AppError::Unreachable(format!("no answer from {address}: {why}"));
            let endpoint = Endpoint::from_shared(format!("https://{address}"))
                .map_err(|error| JoinFailure::Refused(AppError::Failed(chain(&error))))?;
            let tls_endpoint =
                authority.way(endpoint.connect_timeout(connect_timeout).timeout(JOIN_REQUEST_TIMEOUT));
            let channel =
                tls_endpoint.map_err(|error| JoinFailure::Refused(error.into()))?.connect().await.map_err(
                    |error| {
                        JoinFailure::Busy(unreachable(explain_tls(&error).unwrap_or_else(|| chain(&error))))
                    },
                )?;
            let asked = JoinRequest {
                token_id: self.token.id.clone(),
                secret: self.token.secret().to_owned(),
                server: self.server.clone(),
                public_key: self.key.public_key(),
                witness: self.witness,
                level: level::KNOWN,
                began: Some(began),
            };
            Client::over(channel).cluster_join(asked).await.map_err(|error| match error.exit() {
                Exit::Unreachable => JoinFailure::Busy(error),
                _ => JoinFailure::Refused(error),
            })
        })
    }

    fn timeout_error(&self, error: &AppError) -> AppError {
        AppError::Coded {
            code: error.code().to_owned(),
            message: format!("{} was not admitted within {} s: {error}", self.server, BUSY_RETRY_TIMEOUT.as_secs()),
            remedy: "check `tasuki cluster status` on a member, then repeat this command: the token stays valid for this machine until it expires"
                .to_owned(),
            exit: error.exit(),
        }
    }
}

/// Checks that the cluster which issued `token` accepts `identity` as a member. The token's secret is not sent.
///
/// # Errors
/// When no member of that cluster responds, or it refuses the identity.
pub async fn check_membership(
    identity: &Identity,
    token: &Token,
    members: &[String],
) -> Result<(), AppError> {
    let timeout = DISCOVERY_TIMEOUT / u32::try_from(members.len().max(1)).unwrap_or(u32::MAX);
    let mut connect_errors = Vec::new();
    for member in members {
        let call = async {
            let address = resolve(member).await?;
            let authority = verify_authority(address, token, timeout).await?;
            let endpoint =
                identity.way_to(&authority.server, address, timeout)?.timeout(JOIN_REQUEST_TIMEOUT);
            let channel = endpoint.connect().await.map_err(|error| {
                AppError::Unreachable(format!("no answer from {address}: {}", chain(&error)))
            })?;
            Ok::<_, AppError>(Client::over(channel).server_list().await)
        };
        match call.await {
            Ok(Ok(_)) => return Ok(()),
            // A witness has no role, which is checked only after its membership.
            Ok(Err(error)) if error.code() == "TSK-1630" => return Ok(()),
            Ok(Err(error)) if error.exit() == Exit::PermissionDenied => {
                return Err(AppError::Coded {
                    code: "TSK-1985".to_owned(),
                    message: format!(
                        "this machine has joined as {} before, but is no longer a member: {error}",
                        identity.server()
                    ),
                    remedy: "stop Tasuki here, move its data directory aside, and join again".to_owned(),
                    exit: Exit::Refused,
                });
            }
            Ok(Err(error)) | Err(error) => connect_errors.push(error),
        }
    }
    Err(combine_errors(connect_errors))
}

/// Combines the errors of several addresses.
fn combine_errors(mut errors: Vec<AppError>) -> AppError {
    if errors.len() == 1 {
        return errors.remove(0);
    }
    let Some(first) = errors.first() else {
        return AppError::Invalid("no address of a member was given".to_owned());
    };
    let messages: Vec<String> = errors.iter().map(ToString::to_string).collect();
    AppError::Coded {
        code: first.code().to_owned(),
        message: messages.join("; "),
        remedy: first.remedy().to_owned(),
        exit: first.exit(),
    }
}
