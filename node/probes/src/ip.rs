//! The `ip` probe: checks that all addresses, or any of them, answer an ICMP echo request.

use std::{
    net::{AddrParseError, IpAddr},
    time::Duration,
};

use tasuki_core::monitor::{LookAnswer, LookError, LookOrder};
use tasuki_system::echo::{self, EchoError};
use tokio::task::JoinSet;

use crate::{rights::Rights, table::Look};

pub(crate) const LOOK: Look = Look {
    name: "ip",
    doc: "addresses answer an ICMP echo",
    keys: &[],
    check: |_| Ok(()),
    rights: Rights::Few,
    run: |order, _places| Box::pin(look(order)),
};

/// Pings all addresses concurrently.
async fn look(order: LookOrder) -> Result<LookAnswer, LookError> {
    let mut asked = JoinSet::new();
    for address in order.what.names("addresses") {
        let wrong =
            |error: AddrParseError| LookError::NotRun(format!("{address} is not an IP address: {error}"));
        asked.spawn(ask(address.parse().map_err(wrong)?, order.limit));
    }
    let any = order.what.flag("any");
    let needed = if any { 1 } else { asked.len() };
    let (mut well, mut wrong, mut late) = (0, Vec::new(), None);
    while let Some(answer) = asked.join_next().await {
        match answer.unwrap_or_else(|error| Err(LookError::Late(error.to_string()))) {
            Ok(()) => well += 1,
            Err(LookError::Late(why)) => late = Some(why),
            Err(why) => wrong.push(why.to_string()),
        }
        if well == needed {
            return Ok(LookAnswer::default()); // the others are not waited for
        }
    }
    wrong.sort();
    match late {
        // An address that could not be pinged might have answered.
        Some(why) if any || wrong.is_empty() => Err(LookError::Late(why)),
        _ => Err(LookError::Failed(wrong.join("; "))),
    }
}

async fn ask(address: IpAddr, limit: Duration) -> Result<(), LookError> {
    match echo::echo(address, limit).await {
        Ok(_took) => Ok(()),
        Err(error @ EchoError::NotPermitted { .. }) => Err(LookError::Late(error.to_string())),
        Err(error) => Err(LookError::Failed(error.to_string())),
    }
}
