//! The [`CallContext`] of a program that runs outside a group's start or stop.

use crate::{
    config::GroupConfig,
    group::environment::CallContext,
    ids::{Epoch, GroupName, ResourceName, ServerName},
    registry::state::{AfterStop, StartEvent},
};

/// The context of a first start, without an epoch and without addresses.
#[must_use]
pub fn plain_start<'a>(
    group: &'a GroupName,
    config: &'a GroupConfig,
    resource: &'a ResourceName,
    server: &'a ServerName,
) -> CallContext<'a> {
    CallContext {
        group,
        config,
        resource,
        server,
        epoch: Epoch(0),
        event: StartEvent::Start,
        previous: None,
        stopping: None,
        restarting: false,
        with_group: false,
        after: AfterStop::Nothing,
        returned: false,
        addresses: Vec::new(),
    }
}
