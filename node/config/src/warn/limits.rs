//! Warns of resource limits that this machine cannot enforce.

use tasuki_core::config::ClusterConfig;

use crate::{
    problem::{Code, Problem},
    scripts::exec_resources,
};

/// Warns of programs whose limits need the cgroup controllers in `missing`.
#[must_use]
pub fn limits_warning(config: &ClusterConfig, missing: &[&str]) -> Option<Problem> {
    let limited = exec_resources(config).filter(|(_, exec)| {
        let needs = [("memory", exec.limits.memory.is_some()), ("cpu", exec.limits.cpu_percent.is_some())];
        needs.into_iter().any(|(controller, needed)| needed && missing.contains(&controller))
    });
    let names: Vec<String> = limited.map(|(owner, _)| owner.to_string()).collect();
    if names.is_empty() {
        return None;
    }
    let message = format!(
        "this machine cannot enforce the limits of {}, which would run without them",
        names.join(", ")
    );
    Some(
        Problem::without_location(Code::CannotLimit, "", message)
            .found(format!("cgroup v2 without the controller {}", missing.join(" and ")))
            .expected("the unified hierarchy, with the controllers `memory` and `cpu`")
            .remedy("boot with systemd.unified_cgroup_hierarchy=1, or remove `limits`"),
    )
}
