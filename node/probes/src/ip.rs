//! The `ip` probe: checks that all addresses, or any of them, answer an ICMP echo request.

use std::{
    net::{AddrParseError, IpAddr},
    time::Duration,
};

use tasuki_core::monitor::{ProbeError, ProbeOutput, ProbeRequest};
use tasuki_system::echo::{self, EchoError};
use tokio::task::JoinSet;

use crate::{rights::Rights, table::ProbeType};

pub(crate) const PROBE: ProbeType = ProbeType {
    name: "ip",
    doc: "addresses answer an ICMP echo",
    keys: &[],
    check: |_| Ok(()),
    rights: Rights::UNPRIVILEGED,
    run: |order, _places| Box::pin(run_probe(order)),
};

/// Pings all addresses concurrently.
async fn run_probe(request: ProbeRequest) -> Result<ProbeOutput, ProbeError> {
    let mut asked = JoinSet::new();
    for address in request.what.names("addresses") {
        let wrong =
            |error: AddrParseError| ProbeError::NotRun(format!("{address} is not an IP address: {error}"));
        asked.spawn(ping(address.parse().map_err(wrong)?, request.limit));
    }
    let any = request.what.flag("any");
    let needed = if any { 1 } else { asked.len() };
    let (mut answered, mut wrong, mut late) = (0, Vec::new(), None);
    while let Some(answer) = asked.join_next().await {
        match answer.unwrap_or_else(|error| Err(ProbeError::Late(error.to_string()))) {
            Ok(()) => answered += 1,
            Err(ProbeError::Late(why)) => late = Some(why),
            Err(why) => wrong.push(why.to_string()),
        }
        if answered == needed {
            return Ok(ProbeOutput::default()); // the others are not waited for
        }
    }
    wrong.sort();
    match late {
        // An address that could not be pinged might have answered.
        Some(why) if any || wrong.is_empty() => Err(ProbeError::Late(why)),
        _ => Err(ProbeError::Failed(wrong.join("; "))),
    }
}

async fn ping(address: IpAddr, limit: Duration) -> Result<(), ProbeError> {
    match echo::echo(address, limit).await {
        Ok(_took) => Ok(()),
        Err(error @ EchoError::NotPermitted { .. }) => Err(ProbeError::Late(error.to_string())),
        Err(error) => Err(ProbeError::Failed(error.to_string())),
    }
}
