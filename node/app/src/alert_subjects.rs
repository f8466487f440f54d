//! Relates alerts to resources. An alert's object is never a resource, but its group or a monitor.

use tasuki_core::{
    config::instances::resource_of,
    ids::{GroupName, MonitorName, ResourceName},
    registry::{State, alerts::Alert},
};

/// Whether an alert concerns a resource: it is about its group or one of its monitors. The failure of one member of a
/// group concerns only that member.
pub(crate) fn concerns_resource(state: &State, alert: &Alert, name: &str) -> bool {
    let resource = ResourceName::from(name.strip_prefix("resource/").unwrap_or(name));
    let mut object = alert.object.split('/');
    match (object.next(), object.next()) {
        (Some("group"), Some(group)) => {
            let group = GroupName::from(group);
            let config = state.groups.get(&group).and_then(|entry| entry.config.as_ref());
            let is_member = config.is_some_and(|config| config.value.resources.contains_key(&resource));
            resource_of(&group).as_ref() == Some(&resource)
                || is_member && (alert.kind != "resource-failed" || is_failure_of(state, alert, &resource))
        }
        (Some("monitor"), Some(monitor)) => {
            let entry = state.monitors.get(&MonitorName::from(monitor));
            entry.is_some_and(|entry| entry.config.value.target.as_ref() == Some(&resource))
        }
        _ => false,
    }
}

fn is_failure_of(state: &State, alert: &Alert, resource: &ResourceName) -> bool {
    let event = state.events().of_alert(alert);
    if let Some(failed) = event.nested("change").and_then(|change| change.field("resource")) {
        return failed == resource.as_str();
    }
    // A group's report names its failed resources only in its text, and an alert from before level 24 has no fields.
    let mut words = alert.text.split(|letter: char| !letter.is_alphanumeric() && !"-_.".contains(letter));
    words.any(|word| word == resource.as_str())
}
