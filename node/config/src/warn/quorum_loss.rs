//! Warns if `on_quorum_loss` of a group does not match its resources or this machine.

use tasuki_core::config::{ClusterConfig, QuorumLoss};

use crate::{
    draft::{GroupDraft, KindDraft, label},
    problem::{Code, Problem},
    source::Reading,
};

pub(super) fn read_only(reading: &Reading, group: &GroupDraft) -> Vec<Problem> {
    let reads_on = group.config.on_quorum_loss == QuorumLoss::ReadOnly;
    let marked = group.parts.resources.iter().filter(
        |resource| matches!(&resource.parts.kind, Some(KindDraft::Exec(exec)) if exec.config.read_only),
    );
    let marked: Vec<_> = marked.collect();
    if reads_on && marked.is_empty() {
        let message =
            format!("no resource of {} keeps running without a lease: none is read-only", group.label());
        return vec![
            reading
                .problem(Code::ReadOnlyMismatch, &group.value_span("on_quorum_loss"), message)
                .found("on_quorum_loss = \"read_only\", and nothing marked `read_only`")
                .expected("`read_only = true` on the resources that only read")
                .remedy(
                    "mark a resource, or remove `on_quorum_loss` to isolate the group instead of stopping it",
                ),
        ];
    }
    let ignored = marked.into_iter().filter(|_| !reads_on);
    let warning = |name: &crate::draft::Name| {
        let message = format!(
            "{} is read-only, but that has no effect in its group {} when the lease expires",
            label(Some(name)),
            group.label()
        );
        reading
            .problem(Code::ReadOnlyMismatch, &name.span(), message)
            .found("`read_only = true` in a group without on_quorum_loss = \"read_only\"")
            .expected("on_quorum_loss = \"read_only\" on the group")
            .remedy("set it, or remove `read_only`")
    };
    ignored.filter_map(|resource| resource.name.as_ref()).map(warning).collect()
}

/// Warns of groups with `on_quorum_loss = "freeze"` on a machine without the cgroup freezer, which stops them
/// instead.
#[must_use]
pub fn freezer_warning(config: &ClusterConfig, can_freeze: bool) -> Option<Problem> {
    let frozen = config.groups.iter().filter(|(_, group)| group.on_quorum_loss == QuorumLoss::Freeze);
    let names: Vec<String> = frozen.map(|(name, _)| format!("`{name}`")).collect();
    if can_freeze || names.is_empty() {
        return None;
    }
    let message = format!("this machine cannot freeze {}, which would be stopped instead", names.join(", "));
    Some(
        Problem::without_location(Code::CannotFreeze, "", message)
            .found("no cgroup v2 freezer")
            .expected("Linux 5.2 or newer with the unified hierarchy mounted")
            .remedy("mount cgroup2 (systemd.unified_cgroup_hierarchy=1), or set on_quorum_loss = \"stop\""),
    )
}
