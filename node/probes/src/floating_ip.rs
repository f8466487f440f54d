//! The `floating_ip` probe: checks that an IP address is configured on this server.

use std::net::IpAddr;

use tasuki_core::{
    config::TypedConfig,
    monitor::{ProbeError, ProbeOutput, ProbeRequest},
};
use tasuki_system::address;

use crate::{
    dialogue::invalid_setting,
    rights::Rights,
    slots::BlockingSlots,
    table::{Fault, ProbeType, TEXT, key},
};

pub(crate) const PROBE: ProbeType = ProbeType {
    name: "floating_ip",
    doc: "the floating IP address in `target` is configured on this server, by Tasuki or otherwise",
    keys: &[key("address", TEXT, "An address to check instead of that of `target`.")],
    check: |given| {
        if given.text("address").is_empty() { Ok(()) } else { configured_address(given).map(drop) }
    },
    rights: Rights::UNPRIVILEGED,
    run: |order, places| Box::pin(run_probe(order, places)),
};

fn configured_address(given: &TypedConfig) -> Result<IpAddr, Fault> {
    let why = || "is not an IP address".to_owned();
    let fault = |_| Fault { key: "address", why: why(), expected: "an address such as `10.1.0.88`" };
    given.text("address").parse().map_err(fault)
}

/// Runs in a thread, because another program may hold the kernel's network configuration lock.
async fn run_probe(request: ProbeRequest, slots: BlockingSlots) -> Result<ProbeOutput, ProbeError> {
    let address = configured_address(&request.what).map_err(invalid_setting)?;
    let what = format!("looking up {address}");
    match slots.prepare(&what, request.limit, move || address::interface_of(address)).await? {
        Ok(Some(_)) => Ok(ProbeOutput::default()),
        Ok(None) => Err(ProbeError::Failed(format!("this server does not have {address}"))),
        Err(error) => Err(ProbeError::Late(error.to_string())),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::{
        dialogue::mock::{LIMIT, settings, text},
        table,
    };

    #[tokio::test]
    async fn a_server_has_its_own_addresses_and_no_others() {
        let seen = async |address: &str| {
            let request = settings("floating_ip", &[("address", text(address))], LIMIT);
            table::probe_in_process(request, BlockingSlots::default())
                .await
                .map(drop)
                .map_err(|error| error.to_string())
        };
        assert_eq!(seen("127.0.0.1").await, Ok(()));
        // An address reserved for documentation.
        assert_eq!(seen("192.0.2.88").await, Err("this server does not have 192.0.2.88".to_owned()));
        assert_eq!(seen("").await, Err("`address` is not an IP address".to_owned()));
    }
}
