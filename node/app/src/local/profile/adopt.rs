//! At start-up, adopts the newest valid profile among this server's copies and its peers'. Nothing else of a
//! peer's registry is taken.

use std::path::Path;

use futures::future::BoxFuture;
use tasuki_core::config::ClusterConfig;
use tasuki_identity::Identity;

use super::{ProfileError, SignedProfile, peers};
use crate::local::registry::LocalRegistry;

/// Updates the start-up `config` to the newest profile, and stores that in both local copies. Logs a warning
/// and returns `None` if there is no profile.
///
/// # Errors
/// When the newest profile omits this server, the cluster was recovered without it, or the profile cannot be
/// stored.
pub fn adopt<'a>(
    data: &'a Path,
    identity: &'a Identity,
    local: &'a mut LocalRegistry,
    config: &'a mut ClusterConfig,
) -> BoxFuture<'a, Result<Option<SignedProfile>, ProfileError>> {
    Box::pin(async move {
        let file = SignedProfile::load(identity, data);
        let source = local.place().display().to_string();
        let of_local = local.profile().map(|text| SignedProfile::check(identity, &text, &source)).transpose();
        let mut newest: Option<(SignedProfile, String)> = None;
        for (copy, from) in [(file, "the file"), (of_local, "the local registry")] {
            match copy {
                Ok(Some(copy)) => keep_newer(&mut newest, copy, from),
                Ok(None) => {}
                Err(error) => tracing::warn!("{}: {error}; {}", error.code(), error.remedy()),
            }
        }
        // Use the newest local profile to find the peers.
        if let Some((known, _)) = &newest {
            known.profile().apply_to(config);
        }
        for (copy, from) in peers::fetch_all(identity, config).await? {
            keep_newer(&mut newest, copy, &from);
        }
        let Some((signed, from)) = newest else {
            tracing::warn!(
                "TSK-1770: there is no profile: traffic between the servers may use the public network; it is \
             written as soon as this server has caught up with its cluster"
            );
            return Ok(None);
        };
        let profile = signed.profile();
        if !profile.servers.contains_key(identity.server()) {
            return Err(ProfileError::Removed {
                server: identity.server().to_string(),
                cluster: identity.cluster().to_owned(),
                sequence: profile.sequence.0,
                from,
            });
        }
        if !profile.has_interconnect() {
            tracing::warn!(
                "TSK-1770: profile {} has no interconnect: traffic between the servers may use the public network",
                profile.sequence
            );
        }
        for (name, network) in &profile.settings.networks {
            let uses: Vec<String> =
                network.uses.iter().map(|one| format!("{one:?}").to_lowercase()).collect();
            tracing::info!(
                "network {name} ({}/{}) is used for {} by profile {}",
                network.subnet,
                network.prefix,
                uses.join(" and "),
                profile.sequence
            );
        }
        tracing::info!("profile {}, from {from}, is the newest", profile.sequence);
        profile.apply_to(config);
        signed.save(data)?;
        local.set_profile(&signed.text())?;
        Ok(Some(signed))
    })
}

/// On a tie, the first copy wins.
fn keep_newer(newest: &mut Option<(SignedProfile, String)>, copy: SignedProfile, from: &str) {
    let known = newest.as_ref().map(|(known, _)| known.profile().sequence);
    if known.is_none_or(|known| copy.profile().sequence > known) {
        *newest = Some((copy, from.to_owned()));
    }
}
