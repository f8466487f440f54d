//! The `nic` probe: checks that a network interface has a link.

use tasuki_core::{
    monitor::{ProbeError, ProbeOutput, ProbeRequest},
    types::BuiltIn,
};
use tasuki_system::address::{self, AddressError};

use crate::{
    rights::Rights,
    slots::BlockingSlots,
    table::{Fault, ProbeType, TEXT, key},
};

/// The name of this probe type. The network watcher triggers these probes when a link changes.
pub const NIC: &str = "nic";

pub(crate) const PROBE: ProbeType = ProbeType {
    name: NIC,
    doc: "a network interface is up and has a link; checked every `interval`, and whenever the kernel reports a change",
    keys: &[BuiltIn { required: true, ..key("device", TEXT, "The interface, such as `eth0` or `bond0`.") }],
    check: |given| {
        let name = given.text("device");
        let wrong = name.is_empty() || name.len() > 15 || name.contains(['/', ':', ' ', '\0']);
        let why = || "is not a valid interface name".to_owned();
        if wrong {
            Err(Fault { key: "device", why: why(), expected: "a name such as `eth0`" })
        } else {
            Ok(())
        }
    },
    rights: Rights::UNPRIVILEGED,
    run: |order, places| Box::pin(run_probe(order, places)),
};

/// Runs in a thread, because another program may hold the kernel's network configuration lock.
async fn run_probe(request: ProbeRequest, slots: BlockingSlots) -> Result<ProbeOutput, ProbeError> {
    let device = request.what.text("device").to_owned();
    let what = format!("looking up {device}");
    match slots.prepare(&what, request.limit, move || address::linked(&device)).await? {
        Ok(()) => Ok(ProbeOutput::default()),
        Err(error @ AddressError::DeviceUnusable { .. }) => Err(ProbeError::Failed(error.to_string())),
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
    async fn an_interface_that_is_not_there_has_no_link() {
        let seen = async |device: &str| {
            let request = settings("nic", &[("device", text(device))], LIMIT);
            table::probe_in_process(request, BlockingSlots::default())
                .await
                .map(drop)
                .map_err(|error| error.to_string())
        };
        assert_eq!(seen("lo").await, Ok(()));
        assert_eq!(seen("eth99").await, Err("interface eth99 does not exist".to_owned()));
        assert!((PROBE.check)(&settings("nic", &[("device", text("eth0:1"))], LIMIT).what).is_err());
    }
}
