//! Recovery from a registry backup, for when all servers have lost their data directories or this server's
//! registry is unreadable.

use std::{fs, net::SocketAddr, path::Path, time::Duration};

use futures::future::join_all;
use tasuki_core::{config::ClusterConfig, ids::ServerName};
use tasuki_identity::{Identity, IdentityError, create_cluster};
use tasuki_storage::registry::SurvivingRegistry;
use tokio::{net::TcpStream, time::timeout};

use super::{
    SurvivingState,
    commit::{file_error, stage},
};
use crate::{
    AppError,
    error::Kind,
    local::backups::{Backup, Origin},
};

/// The connection timeout for each server.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Uses a backup as the surviving state, and checks whether any server still responds. A server without an
/// identity must be named in `server`. It gets a new certificate authority, which rejects all members of the
/// old cluster.
///
/// # Errors
/// When the backup is not for this server, or a file cannot be written.
pub async fn inspect_backup(
    data: &Path,
    backup: Backup,
    server: Option<ServerName>,
) -> Result<SurvivingState, AppError> {
    let Backup { origin, state } = backup;
    let config = state.config();
    let config = config.ok_or_else(|| AppError::Invalid("the backup has no configuration".to_owned()))?;
    let identity = match Identity::load(data) {
        Ok(identity) => check_same_cluster(identity, &origin, server)?,
        Err(IdentityError::Missing { .. }) => create_identity(data, &config, server)?,
        Err(other) => return Err(other.into()),
    };
    if !config.servers.contains_key(identity.server()) {
        return Err(AppError::NotFound {
            kind: Kind::Server,
            name: format!("{} in the backup", identity.server()),
        });
    }
    let answers = listening_servers(&config).await;
    let last = state.last_raft_id.max(identity.raft_id());
    let registry = SurvivingRegistry { state: state.long_after(last), last: origin.at };
    Ok(SurvivingState {
        from_backup: true,
        ..SurvivingState::new(data, identity, origin.lineage, registry, answers)
    })
}

/// Requires the same cluster ID: epochs from another history do not bound those that this server has seen.
fn check_same_cluster(
    identity: Identity,
    origin: &Origin,
    server: Option<ServerName>,
) -> Result<Identity, AppError> {
    let me = identity.server();
    if server.is_some_and(|server| server != *me) {
        return Err(AppError::Invalid(format!("this is server {me}: omit --server")));
    }
    if *identity.lineage() != origin.lineage {
        return Err(AppError::Invalid(format!(
            "the backup is of another cluster, or from before a recovery, and {me} is still a member of cluster {}; it needs an empty data directory to start from this backup",
            identity.cluster()
        )));
    }
    Ok(identity)
}

/// Creates a new certificate authority in memory. Its files are written later, with the rest of the recovery.
fn create_identity(
    data: &Path,
    config: &ClusterConfig,
    server: Option<ServerName>,
) -> Result<Identity, AppError> {
    let servers = || config.servers.keys().map(ServerName::as_str).collect::<Vec<_>>().join(", ");
    let server = server.ok_or_else(|| {
        AppError::Invalid(format!(
            "specify with --server which of the backup's servers this is: {}",
            servers()
        ))
    })?;
    let Some(entry) = config.servers.get(&server) else {
        return Err(AppError::NotFound { kind: Kind::Server, name: format!("{server} in the backup") });
    };
    let addresses: Vec<_> = entry.addresses.values().copied().collect();
    let stage_dir = stage(data);
    let clear = || if stage_dir.exists() { fs::remove_dir_all(&stage_dir) } else { Ok(()) };
    clear().map_err(|error| file_error(&stage_dir, error))?;
    let made = create_cluster(&stage_dir, &config.settings.name, &server, &addresses)?;
    clear().map_err(|error| file_error(&stage_dir, error))?;
    Ok(made)
}

/// Any listener on a server's address and port, this server's included, counts as a running server.
async fn listening_servers(config: &ClusterConfig) -> Vec<String> {
    let port = config.settings.port;
    let endpoints = config.runners().into_iter().flat_map(|(name, server)| {
        server.addresses.values().map(move |address| (name, SocketAddr::new(*address, port)))
    });
    let asked = endpoints.map(|(name, endpoint)| async move {
        let answers = timeout(CONNECT_TIMEOUT, TcpStream::connect(endpoint)).await;
        matches!(answers, Ok(Ok(_))).then(|| format!("{name} at {endpoint}"))
    });
    join_all(asked).await.into_iter().flatten().collect()
}
