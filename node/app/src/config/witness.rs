//! Tells what is left to do after a push that gives a witness another address or port.

use tasuki_core::{
    config::{ClusterConfig, ServerConfig},
    ids::ServerName,
    registry::State,
};

use super::server_warning;
use crate::error::Problem;

/// A witness reads its endpoints from its own disk, and a push does not always reach it.
pub(super) fn renumbering_warnings(state: &State, config: &ClusterConfig) -> Vec<Problem> {
    let is_renumbered = |(name, new): &(&ServerName, &ServerConfig)| {
        let old = state.servers.get(*name).map(|entry| &entry.config.value);
        old.is_some_and(|old| {
            !old.role.runs_groups() && (&old.addresses, old.role.port()) != (&new.addresses, new.role.port())
        })
    };
    config.servers.iter().filter(is_renumbered).map(|(name, _)| warning(name)).collect()
}

fn warning(witness: &ServerName) -> Problem {
    let message = format!(
        "the witness {witness} gets another address or port, and must join again; until then the cluster may not \
         survive the loss of a server"
    );
    let remedy = format!(
        "on {witness}, run `tasuki witness leave CLUSTER --yes`, and then `tasuki witness join` with a token from \
         `tasuki cluster token --server {witness}`"
    );
    server_warning(message, remedy)
}
