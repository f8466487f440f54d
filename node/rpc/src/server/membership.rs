//! `tasuki.v1.Membership`: adding, removing and replacing servers.

use std::{collections::BTreeMap, net::IpAddr, time::Duration};

use tasuki_app::{AppError, clusters::IssuedToken, config::Push, membership::Removal};
use tasuki_config::NewServer;
use tasuki_core::ids::{NetworkName, ServerName};
use tasuki_proto::v1 as wire;

use super::convert::{Malformed, OnWire};

calls! {
    /// Adds a server to the configuration; it is a member once it has joined.
    fn server_add(
        name: String,
        addresses: Vec<(NetworkName, String)>,
        domain: Option<String>,
        comment: String,
        dry_run: bool
    ) -> Push = AddServerRequest, |app, by| {
        let new = NewServer { name, comment, addresses: parse_addresses(addresses)?, domain };
        app.server_add(&by, new, dry_run).await
    };
    /// Removes a stopped server from the cluster, first stopping it if `stop` is set. Repeat the call until
    /// it is removed.
    fn server_remove(server: ServerName, stop: bool, acknowledged: bool) -> Removal = RemoveServerRequest,
        |app, by| app.server_remove(&by, &server, stop, acknowledged).await;
    /// Issues a token with which a new machine replaces a lost server.
    fn server_replace(server: ServerName, valid_seconds: Option<Duration>) -> IssuedToken = ReplaceServerRequest,
        |app, by| app.server_replace(&by, &server, valid_seconds).await;
}

fn parse_addresses(all: Vec<(NetworkName, String)>) -> Result<BTreeMap<NetworkName, IpAddr>, AppError> {
    let mut addresses = BTreeMap::new();
    for (network, address) in all {
        let parsed = address.parse();
        let parsed = parsed.map_err(|_| AppError::Invalid(format!("{address:?} is not an IP address")))?;
        if addresses.insert(network.clone(), parsed).is_some() {
            return Err(AppError::Invalid(format!("two addresses on network {network}")));
        }
    }
    Ok(addresses)
}

wrapped! { (NetworkName, String) = ServerAddress { network, address } }

impl OnWire<wire::RemoveServerResponse> for Removal {
    fn into_wire(self) -> wire::RemoveServerResponse {
        use wire::remove_server_response::Outcome;
        let outcome = match self {
            Self::Stopping(accepted) => Outcome::Stopping(accepted.into_wire()),
            Self::Removed(push) => Outcome::Removed(push.into_wire()),
        };
        wire::RemoveServerResponse { outcome: Some(outcome) }
    }

    fn from_wire(answer: wire::RemoveServerResponse) -> Result<Self, Malformed> {
        use wire::remove_server_response::Outcome;
        Ok(match answer.outcome.ok_or(Malformed("outcome"))? {
            Outcome::Stopping(accepted) => Self::Stopping(OnWire::from_wire(accepted)?),
            Outcome::Removed(push) => Self::Removed(OnWire::from_wire(push)?),
        })
    }
}
