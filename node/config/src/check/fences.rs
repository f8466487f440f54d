//! Checks fencing: referenced devices exist, every level can confirm, and a tie-break by fencing has devices
//! that prove a server is powered off.

use std::collections::BTreeSet;

use super::references::DefinedNames;
use crate::{
    draft::{Draft, FenceDraft, Name, ServerDraft, TieBreakKeyword},
    problem::{Code, Problem},
    source::{Reading, Span},
};

pub(crate) fn check(reading: &Reading, draft: &Draft) {
    let fences = DefinedNames::new("fencing device", draft.fences.iter().map(|fence| fence.name.as_ref()));
    let servers = DefinedNames::new("server", draft.servers.iter().map(|server| server.name.as_ref()));
    for fence in &draft.fences {
        for server in &fence.parts.ports {
            let user = format!("`ports` of fencing device {} names", fence.label());
            servers.check_defined(reading, server, &user);
        }
    }
    let no_devices = draft.fences.is_empty();
    let look_up = |name: &Name, user: &str| {
        if no_devices {
            let device_name = name.get_ref();
            reading
                .report(
                    Code::UnknownName,
                    &name.span(),
                    format!("{user} `{device_name}`, but there is no fencing device"),
                )
                .found(format!("`{device_name}`"))
                .expected("the name of a [[fence]]")
                .remedy(format!("add a [[fence]] with name = \"{device_name}\""));
        } else {
            fences.check_defined(reading, name, user);
        }
    };
    if let Some(name) = draft.cluster.as_ref().and_then(|cluster| cluster.text("fence")) {
        look_up(name, "`fence` of [cluster] names");
    }
    for server in &draft.servers {
        let user = format!("server {} names", server.label());
        for name in server.parts.fencing.iter().flatten() {
            look_up(name, &user);
        }
        check_levels(reading, server);
    }
    check_tie_break(reading, draft);
}

/// An empty level would confirm without fencing anything, and a repeated device acts only once.
fn check_levels(reading: &Reading, server: &ServerDraft) {
    let name = server.label();
    if server.parts.fencing.iter().any(Vec::is_empty) {
        let span = server.value_span("fence");
        reading
            .report(Code::BadFence, &span, format!("a level of `fence` of server {name} has no device"))
            .found("an empty list")
            .expected("at least one fencing device in each level")
            .remedy("remove the empty level, or add a device to it");
    }
    for level in &server.parts.fencing {
        let mut seen = BTreeSet::new();
        let Some(twice) = level.iter().find(|device| !seen.insert(device.get_ref())) else { continue };
        let device_name = twice.get_ref();
        reading
            .report(
                Code::BadFence,
                &twice.span(),
                format!("a level of `fence` of server {name} names {device_name} twice"),
            )
            .found(format!("`{device_name}` twice in one level"))
            .expected("each device once in a level")
            .remedy("remove one; to retry a device, set its `retries`");
    }
}

/// R19: a device that breaks a tie must prove that the other server is powered off.
fn check_tie_break(reading: &Reading, draft: &Draft) {
    let Some(span) = fence_tie_break_span(draft) else { return };
    for server in &draft.servers {
        let named = draft.levels_of(server);
        let fence = |name: &&Name| draft.fences.iter().find(|fence| fence.is_named(name.get_ref()));
        let proves = |name: &&Name| fence(name).is_none_or(FenceDraft::may_prove_off);
        if named.iter().any(|level| level.iter().any(&proves)) {
            continue;
        }
        let name = server.label();
        let found = match named.first().and_then(|level| level.first()) {
            None => format!("server {name} without a fencing device"),
            Some(device) => {
                let waits = fence(device).is_some_and(FenceDraft::is_watchdog);
                let does = if waits { "only waits for a watchdog" } else { "protects only its disks" };
                format!("server {name} with `{}`, which {does}", device.get_ref())
            }
        };
        reading
            .report(
                Code::FenceNoTieBreak,
                &span,
                format!(
                    "fencing is the tie-break, but no device can confirm that server {name} is powered off"
                ),
            )
            .found(found)
            .expected("an agent or script that powers the server off, for each of the two servers")
            .remedy(format!(
                "add a [[fence]] of kind \"agent\" or \"script\", and `fence = \"…\"` to server {name}"
            ));
    }
}

/// The span of the key that makes fencing the tie-break.
fn fence_tie_break_span(draft: &Draft) -> Option<Span> {
    match draft.tie_break() {
        Some(keyword) => (*keyword.get_ref() == TieBreakKeyword::Fence).then(|| keyword.span()),
        None if draft.fence_is_tie_break() => {
            draft.cluster.as_ref().and_then(|cluster| cluster.text("fence")).map(Name::span)
        }
        None => None,
    }
}

/// Warns of devices that no server uses.
pub(crate) fn unused_warnings(reading: &Reading, draft: &Draft) -> Vec<Problem> {
    let used: BTreeSet<&str> = draft
        .servers
        .iter()
        .flat_map(|server| draft.levels_of(server).into_iter().flatten().map(|name| name.get_ref().as_str()))
        .collect();
    let idle = draft.fences.iter().filter_map(|fence| fence.name.as_ref());
    idle.filter(|name| !used.contains(name.get_ref().as_str()))
        .map(|name| {
            let device_name = name.get_ref();
            reading
                .problem(Code::IdleFence, &name.span(), format!("fencing device {device_name} is not used"))
                .found(format!("no server with `{device_name}` in its `fence`"))
                .expected("a server that uses it")
                .remedy(format!(
                    "add fence = \"{device_name}\" to the servers that it can power off, or remove it"
                ))
        })
        .collect()
}

impl FenceDraft {
    fn is_watchdog(&self) -> bool {
        matches!(self.kind(), Some(tasuki_core::config::FenceKind::Watchdog))
    }

    /// A device whose kind failed to parse gets the benefit of the doubt.
    fn may_prove_off(&self) -> bool {
        self.kind().is_none_or(tasuki_core::config::FenceKind::proves_off)
    }
}

impl Draft {
    /// The levels of a server: its own, or the one that `[cluster]` gives to all.
    pub(crate) fn levels_of<'a>(&'a self, server: &'a ServerDraft) -> Vec<Vec<&'a Name>> {
        if !server.parts.fencing.is_empty() {
            return server.parts.fencing.iter().map(|level| level.iter().collect()).collect();
        }
        let short = self.cluster.as_ref().and_then(|cluster| cluster.text("fence"));
        short.into_iter().map(|name| vec![name]).collect()
    }

    /// Whether `fence` of `[cluster]` is the tie-break: there are two voters and no other tie-break.
    pub(crate) fn fence_is_tie_break(&self) -> bool {
        let explicit = self.tie_break().is_some();
        let short = self.cluster.as_ref().is_some_and(|cluster| cluster.has("fence"));
        let other = self.register_witnesses().next().is_some() || !self.voting_files().is_empty();
        short && !explicit && !other && self.voter_count() == 2
    }
}
