//! Checks the heartbeat paths: one is a network, a serial line joins two servers, and no device is used
//! twice.

use std::collections::BTreeMap;

use crate::{
    draft::{Draft, HeartbeatDraft, HeartbeatKind},
    problem::Code,
    source::Reading,
};

pub(crate) fn check(reading: &Reading, draft: &Draft) {
    check_has_network(reading, draft);
    for path in draft.heartbeats.iter().filter(|path| path.parts.kind == Some(HeartbeatKind::Com)) {
        check_serial_line(reading, draft, path);
    }
    check_duplicate_devices(reading, draft);
}

/// R21: serial lines and disks carry neither votes nor leases.
fn check_has_network(reading: &Reading, draft: &Draft) {
    let Some(first) = draft.heartbeats.first() else { return };
    // A path whose kind failed to parse has been reported, and might be a network.
    if draft.heartbeats.iter().any(|path| matches!(path.parts.kind, None | Some(HeartbeatKind::Lan))) {
        return;
    }
    reading
        .report(
            Code::NoLanHeartbeat,
            &first.span,
            "there is no network heartbeat path, so no server could get a lease",
        )
        .found("only serial and disk paths, which carry neither votes nor leases")
        .expected("at least one [[heartbeat]] with kind = \"lan\"")
        .remedy("add a [[heartbeat]] with kind = \"lan\" for each network");
}

/// A serial cable has two ends.
fn check_serial_line(reading: &Reading, draft: &Draft, path: &HeartbeatDraft) {
    let servers = draft.servers.len();
    if servers == 2 {
        return;
    }
    let span = path.parts.device.as_ref().map_or(path.span.clone(), |device| device.span());
    reading
        .report(Code::SerialLine, &span, "a serial heartbeat requires exactly two servers")
        .found(format!("{servers} servers"))
        .expected("two servers")
        .remedy("remove this [[heartbeat]]; with more servers, use another network or kind = \"disk\"");
}

fn check_duplicate_devices(reading: &Reading, draft: &Draft) {
    let mut seen = BTreeMap::new();
    for device in draft.heartbeats.iter().filter_map(|path| path.parts.device.as_ref()) {
        let Some(first) = seen.insert(device.get_ref().clone(), device) else { continue };
        let shown = device.get_ref().display();
        reading
            .report(Code::DuplicateName, &device.span(), format!("two heartbeat paths use {shown}"))
            .found(format!("`{shown}`, and again{}", reading.source.line_suffix(&first.span())))
            .expected("a separate device for each path")
            .remedy("remove one of the two");
    }
}
