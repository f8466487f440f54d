//! The objects that a change is about, named as in all other events.
//!
//! The `object` of a change's event is only the path of its first key, such as `groups/web/ownership`.

use tasuki_core::{
    config::instances::resource_of,
    ids::GroupName,
    registry::{Change, Key, State},
};

use super::is_about;

/// Whether a change is about an object, such as `group/web`, or about one of a kind, such as `group`.
pub(super) fn concerns(state: &State, change: &Change, wanted: &str) -> bool {
    let mut objects: Vec<String> = change.keys.iter().flat_map(|key| of_key(state, key)).collect();
    let event = &state.events().of_change(change).event;
    match (event.field("monitor"), event.field("server")) {
        (Some(monitor), Some(server)) => objects.push(format!("monitor/{monitor}/{server}")),
        // A server that only reports on another object is not the subject.
        (None, Some(server)) if objects.is_empty() => objects.push(format!("server/{server}")),
        _ => {}
    }
    objects.extend(event.field("group").map(|group| format!("group/{group}")));
    objects.iter().any(|object| is_about(object, wanted))
}

fn of_key(state: &State, key: &Key) -> Vec<String> {
    let object = match key {
        Key::GroupConfig(group)
        | Key::Target(group)
        | Key::Ownership(group)
        | Key::Report(group)
        | Key::Failures(group)
        | Key::Facts(group)
        | Key::Maintenance(group)
        | Key::Restart(group) => return with_resources(state, group),
        Key::ServerConfig(server) | Key::Presence(server) | Key::Fencing(server) | Key::Standby(server) => {
            format!("server/{server}")
        }
        Key::MonitorConfig(monitor)
        | Key::MonitorSuspension(monitor)
        | Key::MonitorFailure(monitor)
        | Key::MonitorReports(monitor) => format!("monitor/{monitor}"),
        Key::Definition(resource) => format!("resource/{resource}"),
        Key::Volume(volume) => format!("volume/{volume}"),
        Key::Pool(pool) => format!("pool/{pool}"),
        Key::Type(name) => format!("type/{name}"),
        Key::Settings
        | Key::Mode
        | Key::Configuration
        | Key::Level
        | Key::TieBreak
        | Key::Access
        | Key::Knob
        | Key::Alerts
        | Key::PoolMembers
        | Key::Note(_)
        | Key::Token(_) => return Vec::new(),
    };
    vec![object]
}

/// A group's resources start, stop and move with it, and so does the resource of which it is an instance.
fn with_resources(state: &State, group: &GroupName) -> Vec<String> {
    let config = state.groups.get(group).and_then(|entry| entry.config.as_ref());
    let members = config.iter().flat_map(|config| config.value.resources.keys());
    let members = members.map(|member| format!("resource/{group}/{member}"));
    let standalone = resource_of(group).map(|resource| format!("resource/{resource}"));
    members.chain(standalone).chain([format!("group/{group}")]).collect()
}
