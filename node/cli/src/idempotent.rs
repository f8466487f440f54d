//! The parts of `--idempotent` that the command line decides itself; the node decides the rest.

use std::{path::Path, process::ExitCode};

use serde_json::json;
use tasuki_app::{AppError, bootstrap::Bootstrap, error::Exit, local::profile::SignedProfile};
use tasuki_core::{
    config::ClusterConfig,
    ids::{GroupName, ServerName, VolumeName},
};
use tasuki_identity::{Identity, Token};
use tasuki_rpc::client::{Client, Goal, check_membership};

use super::{
    Context,
    mirror::{self, MirrorVerb},
};

/// The refusals of a rebuild of replicas that are in sync, a stop when nothing runs, and a resize to the same size.
const MIRROR_HAS_NOTHING_TO_DO: [&str; 3] = ["TSK-1817", "TSK-1863", "TSK-1864"];

/// The identity in a data directory, if it is that of `server` and its `init` or `join` was completed.
fn identity_of(data: &Path, server: &ServerName) -> Option<(Identity, Bootstrap)> {
    let identity = Identity::load(data).ok().filter(|identity| identity.server() == server)?;
    Some((identity, Bootstrap::load(data).ok()??))
}

/// The identity in a data directory, if it is that of `server` in the cluster that `config` describes. A file has
/// no cluster ID and may have been edited since, so the name and one server's address must match.
pub(super) fn initialised_identity(
    data: &Path,
    server: &ServerName,
    config: &ClusterConfig,
) -> Option<Identity> {
    let (identity, bootstrap) = identity_of(data, server)?;
    let profile = SignedProfile::load(&identity, data).ok().flatten();
    let now = profile.iter().flat_map(|signed| &signed.profile().servers);
    let shares_address = now.chain(&bootstrap.config().servers).any(|(name, known)| {
        let mut given = config.servers.get(name).into_iter().flat_map(|server| server.addresses.values());
        given.any(|address| known.addresses.values().any(|known| known == address))
    });
    (shares_address && identity.cluster() == config.settings.name).then_some(identity)
}

/// The identity in a data directory, if it is that of `server` in the token's cluster.
///
/// # Errors
/// When no member answers, or the cluster no longer accepts this identity.
pub(super) async fn member_identity(
    data: &Path,
    server: &ServerName,
    token: &Token,
    members: &[String],
) -> Result<Option<Identity>, AppError> {
    let identity = identity_of(data, server).map(|(identity, _)| identity);
    let identity = identity.filter(|identity| token.is_of(&identity.ca_fingerprint()));
    if let Some(identity) = &identity {
        check_membership(identity, token, members).await?;
    }
    Ok(identity)
}

/// For `--no-wait`: a request that changed nothing succeeds only if its groups have reached their goals.
pub(super) async fn ensure_reached(
    context: &Context,
    client: &Client,
    goals: &[(GroupName, Goal)],
) -> Result<(), AppError> {
    if context.changed() {
        return Ok(());
    }
    for (group, goal) in goals {
        if !goal.is_reached(&client.group_status(group.clone()).await?) {
            return Err(still_underway(group.as_str()));
        }
    }
    Ok(())
}

pub(super) fn still_underway(name: &str) -> AppError {
    AppError::Coded {
        code: "TSK-1984".to_owned(),
        message: format!("{name} is still on its way to the requested state"),
        remedy: "repeat the command without --no-wait to wait for the outcome".to_owned(),
        exit: Exit::Refused,
    }
}

/// Runs `tasuki --idempotent mirror …`.
pub(super) async fn mirror(context: &Context, verb: MirrorVerb) -> Result<ExitCode, AppError> {
    let rebuilt = match &verb {
        MirrorVerb::Rebuild { volume, .. } => Some(VolumeName::new(volume.as_str())),
        _ => None,
    };
    let refusal = match mirror::perform(context, verb).await {
        Err(error) if MIRROR_HAS_NOTHING_TO_DO.contains(&error.code()) => error,
        done => return done,
    };
    // Replicas that a verification found to differ still count as up to date.
    if rebuilt.is_some() {
        let volumes = context.connect().await?.mirror_status(rebuilt).await?;
        if volumes.iter().any(|volume| !volume.different.is_empty()) {
            return Err(refusal);
        }
    }
    context.out.outcome(false, &json!({}), |_| String::new())?;
    Ok(ExitCode::SUCCESS)
}
