//! Starts this machine's node through systemd.

use std::{
    process::{Command, Stdio},
    time::Duration,
};

use tasuki_app::{AppError, error::Exit};
use tasuki_rpc::client::{Client, NODE_GONE};
use tokio::time::{Instant, sleep};

use crate::Context;

/// Polling interval.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Connects to the node, starting it first if necessary; the flag tells whether it was started.
///
/// # Errors
/// When the node is unreachable and cannot be started.
pub(super) async fn connect_or_start(context: &Context) -> Result<(Client, bool), AppError> {
    let unreachable = match context.connect().await {
        Err(error) if error.exit() == Exit::Unreachable && context.options.address.is_none() => error,
        client => return client.map(|client| (client, false)),
    };
    let mut systemctl = Command::new("systemctl");
    systemctl.args(["start", "tasuki.service"]).stdin(Stdio::null());
    if !systemctl.status().is_ok_and(|status| status.success()) {
        return Err(unreachable);
    }
    let began = Instant::now();
    loop {
        let answer = async {
            let client = context.connect().await?;
            client.cluster_status().await.map(|_| client)
        };
        match answer.await {
            Err(error) if error.exit() == Exit::Unreachable && began.elapsed() < NODE_GONE => {
                sleep(POLL_INTERVAL).await
            }
            answer => return answer.map(|client| (client, true)),
        }
    }
}
