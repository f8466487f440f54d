//! `/group/NAME`: a group's state, its resources, and the reasons for its placement.

use std::collections::BTreeSet;

use maud::{Markup, html};
use tasuki_app::{
    AppError,
    explain::{Explanation, OtherServer},
    status::{GroupStatus, ResourceStatus},
};
use tasuki_core::{
    group::order::GroupOrder,
    ids::{GroupName, ResourceName},
};
use tasuki_render::stored_text;

use super::{
    events,
    page::{
        Badge, Page, PageContext, Part, action_link, at, group_actions, group_state, monitor_state,
        resource_link, resource_state, server_link,
    },
};

pub fn page(seen: &PageContext<'_>, name: &str) -> Result<Page, AppError> {
    let name = GroupName::new(name);
    let why = seen.app.explain(seen.by, &name)?;
    let group = seen.app.group_status(seen.by, &name)?;
    let parts = vec![
        Part { id: "how", content: state_summary(seen, &group) },
        Part { id: "because", content: placement_reasons(seen, &why) },
        Part { id: "resources", content: resources(seen, &group) },
        Part {
            id: "lately",
            content: html! { h2 { "Recent events" } (events::table(&events::told(&why.history))) },
        },
    ];
    Ok(Page::new(format!("Group {name}"), parts))
}

fn state_summary(seen: &PageContext<'_>, group: &GroupStatus) -> Markup {
    html! {
        p.big {
            (group_state(group.state))
            @if let Some(server) = &group.server { " on " (server_link(server)) }
            " since " (at(group.since))
        }
        p { (group_actions(seen, &group.name, group.server.is_some())) }
    }
}

fn placement_reasons(seen: &PageContext<'_>, why: &Explanation) -> Markup {
    html! {
        h2 { "Why here" }
        ul { @for sentence in &why.because { li { (stored_text::explained(sentence)) } } }
        @if !why.not_there.is_empty() {
            h2 { "Why not elsewhere" }
            table.cards {
                thead { tr {
                    th scope="col" { "Server" } th scope="col" { "Eligible" } th scope="col" { "Reason" }
                    @if seen.may_act() { th scope="col" { "Actions" } }
                } }
                tbody { @for other in &why.not_there { (other_server_row(seen, &why.group, other)) } }
            }
        }
        @if !why.failures.is_empty() {
            h2 { "Failures" }
            ul { @for failure in &why.failures { li { (failure) } } }
            (forget(seen, &why.group.name))
        }
    }
}

/// A link to the action that resets the fail counts of a group or an instance.
pub fn forget(seen: &PageContext<'_>, group: &GroupName) -> Markup {
    html! {
        @if seen.may_act() {
            p { (action_link("Reset fail counts", group.as_str(), &[("do", "reset"), ("group", group.as_str())])) }
        }
    }
}

fn other_server_row(seen: &PageContext<'_>, group: &GroupStatus, other: &OtherServer) -> Markup {
    let (badge, eligible) = if other.available { (Badge::Good, "yes") } else { (Badge::Off, "no") };
    let fields = [("do", "move"), ("group", group.name.as_str()), ("to", other.server.as_str())];
    html! {
        tr {
            th scope="row" { (server_link(&other.server)) }
            td data-label="Eligible" { (badge.says(eligible)) }
            td data-label="Reason" {
                @for sentence in &other.because { div { (stored_text::explained(sentence)) } }
            }
            @if seen.may_act() {
                td { @if other.available && group.server.is_some() {
                    (action_link("Move there", other.server.as_str(), &fields))
                } }
            }
        }
    }
}

/// The group's resources in start order, with their dependencies.
fn resources(seen: &PageContext<'_>, group: &GroupStatus) -> Markup {
    let state = seen.app.applied();
    let config = state.groups.get(&group.name).and_then(|entry| entry.config.as_ref());
    let order = config.map(|config| GroupOrder::of(&config.value));
    let needs = |name: &ResourceName| -> Vec<String> {
        order.iter().flat_map(|order| order.needs(name)).map(ToString::to_string).collect()
    };
    html! {
        h2 { "Resources in start order" }
        table.cards {
            thead { tr {
                @for word in ["Resource", "Type", "State", "Starts after", "Detail"] { th scope="col" { (word) } }
            } }
            tbody { @for resource in in_start_order(&group.resources, order.as_ref()) {
                tr {
                    th scope="row" { (resource_link(&resource.name)) }
                    td data-label="Type" { (resource.kind) }
                    td data-label="State" { (resource_state(resource.state)) }
                    td data-label="Starts after" { (needs(&resource.name).join(", ")) }
                    td data-label="Detail" { (resource.detail) }
                }
            } }
        }
        @if !group.monitors.is_empty() {
            h2 { "Monitors" }
            ul { @for monitor in &group.monitors {
                li { (monitor.name) " " (monitor_state(monitor.state, monitor.suspended)) }
            } }
        }
    }
}

/// Sorts resources topologically.
fn in_start_order<'a>(
    resources: &'a [ResourceStatus],
    order: Option<&GroupOrder>,
) -> Vec<&'a ResourceStatus> {
    let Some(order) = order else { return resources.iter().collect() };
    let mut left: Vec<&ResourceStatus> = resources.iter().collect();
    let (mut sorted, mut names) = (Vec::new(), BTreeSet::new());
    while !left.is_empty() {
        let ready = |one: &&ResourceStatus| order.needs(&one.name).all(|need| names.contains(need));
        let (next, rest): (Vec<_>, Vec<_>) = left.iter().copied().partition(ready);
        if next.is_empty() {
            sorted.extend(rest); // a cycle, which validation rejects
            break;
        }
        names.extend(next.iter().map(|one| one.name.clone()));
        sorted.extend(next);
        left = rest;
    }
    sorted
}
