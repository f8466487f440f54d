//! The node's side of [clone detection](tasuki_system::address::find_original): a clone stays out, and the
//! original raises an alert.

use std::{collections::BTreeMap, net::IpAddr, time::Duration};

use tasuki_actors::NodeHandle;
use tasuki_core::ids::{NetworkName, ServerName};
use tasuki_system::address::{AddressConflict, find_original, refuse_clones};

/// Interval between the log lines of a refused clone.
const REMINDER_INTERVAL: Duration = Duration::from_secs(600);

/// Returns unless `server` runs on another machine. A clone never joins by itself, not even after the original has
/// stopped: its Raft log and its replicas lack what the original has acknowledged since.
pub async fn stay_out_if_clone(server: &ServerName, addresses: BTreeMap<NetworkName, IpAddr>) {
    let Some(AddressConflict { address, mac }) = find_original(addresses.into_values()).await else { return };
    loop {
        tracing::error!(
            "TSK-1793: {server} already runs on the machine with hardware address {mac} ({address}): this machine \
             is a clone and does not join the cluster"
        );
        tokio::time::sleep(REMINDER_INTERVAL).await;
    }
}

/// Keeps clones of this server out, and raises an alert for each.
pub async fn defend(node: NodeHandle, server: ServerName, addresses: BTreeMap<NetworkName, IpAddr>) {
    refuse_clones(addresses.into_values(), move |AddressConflict { address, mac }| {
        let text = format!(
            "TSK-1793: a clone of {server} was refused: the machine with hardware address {mac} started a node \
             with the address {address}"
        );
        node.tell("clone-refused", &format!("server/{server}"), &text);
    })
    .await;
}
