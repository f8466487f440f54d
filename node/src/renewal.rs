//! Follows the cluster's key rotation on this member, and renews its certificate before it expires. The
//! registry decides the next step ([`tasuki_core::registry::keys`], [`tasuki_core::registry::member_certificates`]),
//! and missing keys are fetched from a server that has them.

use std::{net::SocketAddr, path::PathBuf, sync::Arc, time::Duration};

use tasuki_app::{AppError, keys::KeyUpdate, member_certificates::Certificates, wall_now};
use tasuki_core::{
    config::ClusterConfig,
    ids::ServerName,
    registry::{
        State,
        keys::{RotationStep, Stage},
        member_certificates::CertificateStep,
    },
};
use tasuki_identity::{Identity, NextKey, explain_tls};
use tasuki_rpc::client::Client;
use tasuki_system::sanitise::chain;
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout, timeout_at},
};

/// The timeout for a connection, and for a reply.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// The retry delay.
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// The polling interval of a member without a registry.
const POLL_INTERVAL: Duration = Duration::from_secs(60);
/// How often the certificate's expiry is checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(3600);
/// By this time, connections with the previous key have ended, and the other members can forget it.
const KEY_SETTLE_TIME: Duration = Duration::from_secs(10);

/// Key rotation and certificate renewal for one member.
pub struct Renewal {
    data: PathBuf,
    identity: Identity,
}

impl Renewal {
    /// `data` is the member's data directory.
    #[must_use]
    pub fn new(data: PathBuf, identity: Identity) -> Self {
        Self { data, identity }
    }

    /// Runs until the registry stops.
    pub async fn follow(self, mut registry: watch::Receiver<Arc<State>>) {
        let mut last_error = String::new();
        // The time of the next certificate check.
        let mut next_check = Instant::now();
        loop {
            let state = registry.borrow_and_update().clone();
            let next = state.next_with_keys(self.identity.server(), &self.identity.known_keys());
            let done = match next {
                RotationStep::Nothing => {
                    let due = self.due(&state).filter(|_| next_check <= Instant::now());
                    match due.and_then(|due| Some((due, state.config()?))) {
                        None => {
                            // Wake up for the next check even if the registry does not change.
                            let next = if next_check > Instant::now() {
                                next_check
                            } else {
                                Instant::now() + CHECK_INTERVAL
                            };
                            drop(state); // while it is held, applying a change must clone the registry
                            if let Ok(Err(_)) = timeout_at(next, registry.changed()).await {
                                return;
                            }
                            continue;
                        }
                        Some((due, config)) => {
                            let certified = self.certify(&config).await;
                            // The two servers' clocks disagree about whether renewal is due. One of them may
                            // be set soon.
                            let in_vain = due != CertificateStep::Say && matches!(certified, Ok(false));
                            next_check =
                                Instant::now() + if in_vain { CHECK_INTERVAL } else { KEY_SETTLE_TIME };
                            match certified {
                                // Registering the current certificate is not urgent.
                                Err(error) if due == CertificateStep::Say => {
                                    tracing::debug!(
                                        "the others do not know this member's certificate yet: {error}"
                                    );
                                    Ok(())
                                }
                                certified => certified.map(drop),
                            }
                        }
                    }
                }
                RotationStep::Go(stage) => self.advance_rotation(stage),
                RotationStep::Take | RotationStep::Say(_) => match state.config() {
                    Some(config) => self.request_rotation_step(&config).await.map(drop),
                    None => Ok(()),
                },
            };
            match done {
                Ok(()) if matches!(next, RotationStep::Go(_)) => continue,
                Ok(()) => {}
                // A full disk or an unreachable server persists for a while: log it once.
                Err(error) if error.to_string() == last_error => {}
                Err(error) => {
                    last_error = error.to_string();
                    tracing::warn!("cannot renew this member's keys or certificate: {last_error}");
                }
            }
            // The effect of a request arrives as a registry change.
            let _later = timeout(RETRY_DELAY, registry.changed()).await;
        }
    }

    /// Polls the servers, for a witness that has no registry.
    pub async fn ask_now_and_then(self, config: ClusterConfig) {
        loop {
            match self.request_rotation_step(&config).await {
                Ok(true) => continue,
                Ok(false) => {}
                Err(error) => tracing::debug!("cannot check for new keys: {error}"),
            }
            if let Err(error) = self.certify(&config).await {
                tracing::debug!("cannot renew the certificate: {error}");
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// The action that is due for this member's certificate, if any.
    fn due(&self, state: &State) -> Option<CertificateStep> {
        let (key, until) = self.identity.key().zip(self.identity.ends().ok())?;
        let due = state.certificate_due(self.identity.server(), &key, until, wall_now());
        (due != CertificateStep::Nothing).then_some(due)
    }

    /// Requests the next certificate from each server in turn, and installs it. Returns whether one was
    /// issued.
    async fn certify(&self, config: &ClusterConfig) -> Result<bool, AppError> {
        let next = NextKey::new()?;
        let (has, until, wants) = (self.identity.public_key()?, self.identity.ends()?, next.public_key());
        let mut last = no_server();
        for (server, address) in self.servers(config) {
            let asked = self.call_server(&server, address, async |client| {
                client.keys_certify(has.clone(), until, wants.clone()).await
            });
            match asked.await {
                Ok(Certificates { certificates }) if certificates.is_empty() => return Ok(false),
                Ok(Certificates { certificates }) => {
                    self.identity.take_certificates(&self.data, &next, certificates)?;
                    tracing::info!(
                        "this member's new certificate expires on {}",
                        self.identity.ends()?.date()
                    );
                    return Ok(true);
                }
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    fn advance_rotation(&self, stage: Stage) -> Result<(), AppError> {
        self.identity.go_on_with_keys(&self.data, stage)?;
        match stage {
            Stage::Taken | Stage::Known => {}
            Stage::Shown => tracing::info!("this server uses the cluster's new keys"),
            Stage::Alone => tracing::info!("this server no longer accepts the cluster's old keys"),
        }
        Ok(())
    }

    /// Requests the next rotation step from each server in turn, and takes it. Returns whether another may
    /// follow.
    async fn request_rotation_step(&self, config: &ClusterConfig) -> Result<bool, AppError> {
        let mut last = no_server();
        for (server, address) in self.servers(config) {
            let held = self.identity.known_keys();
            let (key, (second, stage)) = (self.identity.public_key()?, held.second.unzip());
            let asked = self.call_server(&server, address, async |client| {
                client.keys_collect(key.clone(), held.first.clone(), second.clone(), stage).await
            });
            match asked.await {
                Ok(KeyUpdate { offer: Some(offer), .. }) => {
                    self.identity.take_keys(&self.data, offer)?;
                    tracing::info!("received the cluster's new keys from {server}");
                    return Ok(true);
                }
                Ok(KeyUpdate { stage: Some(stage), .. }) => {
                    return self.advance_rotation(stage).map(|()| true);
                }
                Ok(_) => return Ok(false),
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    /// The servers' endpoints. This server comes last, and is included because it may be the only one.
    fn servers(&self, config: &ClusterConfig) -> Vec<(ServerName, SocketAddr)> {
        let me = self.identity.server();
        let servers = config.servers.iter().filter(|(_, server)| server.role.runs_groups());
        let mut all: Vec<(ServerName, SocketAddr)> = servers
            .flat_map(|(name, server)| {
                let at = |address: &_| (name.clone(), SocketAddr::new(*address, config.settings.port));
                server.addresses.values().map(at)
            })
            .collect();
        all.sort_by_key(|(name, _)| name == me);
        all
    }

    /// Calls one server.
    async fn call_server<T>(
        &self,
        server: &ServerName,
        address: SocketAddr,
        ask: impl AsyncFnOnce(Client) -> Result<T, AppError>,
    ) -> Result<T, AppError> {
        let unreachable = |why: String| AppError::Unreachable(format!("{server} at {address}: {why}"));
        let endpoint = self.identity.way_to(server, address, CALL_TIMEOUT)?;
        let asked = async {
            let channel = endpoint.connect().await;
            let channel =
                channel.map_err(|error| unreachable(explain_tls(&error).unwrap_or_else(|| chain(&error))))?;
            ask(Client::over(channel)).await
        };
        timeout(CALL_TIMEOUT * 2, asked).await.unwrap_or_else(|_| Err(unreachable("no answer".to_owned())))
    }
}

fn no_server() -> AppError {
    AppError::Unreachable("there is no server to ask".to_owned())
}
