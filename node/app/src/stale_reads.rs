//! Stale reads. A server without quorum answers from its last applied state, and marks the answer as stale.
//! It corrects the state of its own groups: the guard has stopped or frozen them, but that could not be written
//! to the registry.

use std::{collections::BTreeMap, sync::Arc};

use tasuki_core::{
    config::{AtLeaseEnd, GroupConfig, QuorumLoss},
    ids::{ResourceName, ServerName},
    placement::survivors::lease_expiry_actions,
    registry::{
        State,
        state::{GroupReport, GroupState, ResourceState},
    },
    time::WallTime,
};

use super::{
    App, AppError,
    internal::request::{self, Options, Outcome},
    status::{IsolationEffect, current_report, lacks_quorum},
    wall_now,
};

/// The detail of a resource whose stop is not in the registry.
const STOPPED_DETAIL: &str = "stopped here, because the quorum was lost";
/// The details of a program, an address and a disk that are isolated.
const FROZEN_DETAIL: &str = "frozen here, because the quorum was lost";
const REMOVED_DETAIL: &str = "removed here, because the quorum was lost";
const MOUNTED_DETAIL: &str = "still mounted here, but not in use, because the quorum was lost";

/// Runs a request, and returns whether its answer may be stale.
pub async fn answered<T>(takes_old: bool, work: impl Future<Output = T>) -> (T, bool) {
    let (answer, outcome) =
        request::run(Options { accepts_stale: takes_old, ..request::options() }, work).await;
    (answer, outcome.is_stale)
}

impl App {
    /// The registry as applied on this server, for display.
    pub(super) fn state_for_display(&self) -> Arc<State> {
        let (state, node) = (self.redacted(), self.node.status());
        if !lacks_quorum(&node) || state.settings.is_none() {
            return state;
        }
        request::record(Outcome { changed: None, is_stale: true });
        let since = node.lease_end.map_or(self.started, |end| {
            let ago = u64::try_from(node.now.since(end).as_millis()).unwrap_or_default();
            WallTime(wall_now().0.saturating_sub(ago))
        });
        Arc::new(with_groups_stopped(&state, &node.server, since, node.lease_end.is_some()))
    }

    /// A quorum read, for display. Falls back to this server's copy if the caller accepts stale answers.
    pub(super) async fn read(&self) -> Result<Arc<State>, AppError> {
        match self.node.read().await.map_err(AppError::from) {
            Err(AppError::NoQuorum(_)) if request::options().accepts_stale => Ok(self.state_for_display()),
            read => read.map(|state| self.redaction.redact(state)),
        }
    }
}

/// The registry, with this server's groups shown as the guard left them at lease expiry. A node that never
/// `had_lease` was started after the guard had killed the frozen resources.
fn with_groups_stopped(known: &State, me: &ServerName, since: WallTime, had_lease: bool) -> State {
    let mut state = known.clone();
    for entry in state.groups.values_mut() {
        let owned = entry.ownership.value.owner.as_ref() == Some(me) && current_report(entry).is_some();
        let actions = if owned { lease_expiry_actions(known, entry) } else { None };
        if let (true, Some(config), Some(report)) = (owned, &entry.config, &mut entry.report) {
            report.at = since;
            match actions.filter(|_| config.value.quorum_loss() == QuorumLoss::Isolate) {
                Some(actions) => mark_isolated(&config.value, &actions, &mut report.value, since, had_lease),
                None => mark_stopped(&config.value, &mut report.value, since),
            }
        }
    }
    state
}

fn mark_isolated(
    config: &GroupConfig,
    actions: &BTreeMap<ResourceName, AtLeaseEnd>,
    report: &mut GroupReport,
    since: WallTime,
    had_lease: bool,
) {
    for (name, reported) in &mut report.resources {
        let type_name = config.resources.get(name).map_or("", |resource| resource.kind.type_name());
        let (state, detail) = match actions.get(name).map(|action| IsolationEffect::of(*action, type_name)) {
            _ if reported.state == ResourceState::Offline => continue,
            Some(IsolationEffect::Running) => continue,
            Some(IsolationEffect::Removed) => (ResourceState::Offline, REMOVED_DETAIL),
            Some(IsolationEffect::Frozen) if had_lease => (ResourceState::Intermediate, FROZEN_DETAIL),
            Some(IsolationEffect::Mounted) if had_lease => (ResourceState::Intermediate, MOUNTED_DETAIL),
            _ => (ResourceState::Offline, STOPPED_DETAIL),
        };
        (reported.state, reported.detail, reported.since) = (state, detail.to_owned(), since);
        report.state = GroupState::Offline;
    }
}

fn mark_stopped(config: &GroupConfig, report: &mut GroupReport, since: WallTime) {
    for (name, reported) in &mut report.resources {
        let only_reads = config.resources.get(name).is_some_and(|config| config.kind.only_reads());
        if config.on_quorum_loss.of(only_reads) == AtLeaseEnd::Stop
            && reported.state != ResourceState::Offline
        {
            (reported.state, reported.detail, reported.since) =
                (ResourceState::Offline, STOPPED_DETAIL.to_owned(), since);
            report.state = GroupState::Offline;
        }
    }
}

#[cfg(test)]
mod tests {
    use tasuki_core::{
        config::{ExecConfig, FloatingIpConfig, MirrorDiskConfig, ResourceConfig, ResourceKind},
        ids::Epoch,
        registry::state::ResourceReport,
    };

    use super::*;

    #[test]
    fn only_a_program_is_shown_as_frozen() {
        let kinds = [
            ("app", ResourceKind::Exec(ExecConfig::of(Vec::new()))),
            ("data", ResourceKind::MirrorDisk(MirrorDiskConfig::of("/dev/sdb2".into(), "/dev/sdb1".into()))),
            (
                "ip",
                ResourceKind::FloatingIp(FloatingIpConfig {
                    address: [192, 0, 2, 1].into(),
                    prefix: 24,
                    device: None,
                    per_server: Default::default(),
                    extras: Default::default(),
                }),
            ),
        ];
        let resources = kinds.map(|(name, kind)| (name.into(), ResourceConfig::of(kind))).into();
        let config = GroupConfig { resources, ..GroupConfig::default() };
        let online =
            ResourceReport { state: ResourceState::Online, detail: String::new(), since: WallTime(0) };
        let mut report = GroupReport {
            epoch: Epoch(1),
            server: "kiki".into(),
            state: GroupState::Online,
            resources: config.resources.keys().map(|name| (name.clone(), online.clone())).collect(),
            failed: None,
        };
        let actions = config.resources.keys().map(|name| (name.clone(), AtLeaseEnd::Freeze)).collect();
        mark_isolated(&config, &actions, &mut report, WallTime(1), true);
        let shown: Vec<_> = report.resources.values().map(|it| (it.state, it.detail.as_str())).collect();
        let (isolated, offline) = (ResourceState::Intermediate, ResourceState::Offline);
        assert_eq!(shown, [(isolated, FROZEN_DETAIL), (isolated, MOUNTED_DETAIL), (offline, REMOVED_DETAIL)]);
    }
}
