//! `/group/NAME`: a group's state, its resources, and the reasons for its placement.

use std::collections::BTreeSet;

use maud::{Markup, html};
use tasuki_app::{
    AppError,
    explain::{Explanation, OtherServer},
    status::{GroupStatus, ResourceStatus},
    wall_now,
};
use tasuki_core::{
    config::instances::resource_of,
    group::order::GroupOrder,
    ids::{GroupName, ResourceName},
    incidents::Outage,
};

use super::{
    condition::Condition,
    events, incidents,
    language::{self, msg, t, t_html},
    page::{
        Badge, Page, PageContext, Part, action_link, at, group_actions, monitor_state, resource_link,
        resource_state, server_link, table_head,
    },
    timeline::{Window, timeline},
};

pub fn page(seen: &PageContext<'_>, name: &str) -> Result<Page, AppError> {
    let name = GroupName::new(name);
    let why = seen.app.explain(seen.by, &name)?;
    let group = seen.app.group_status(seen.by, &name)?;
    let parts = vec![
        Part { id: "how", content: state_summary(seen, &group) },
        Part { id: "open", content: incidents::open_cards(seen, Some(&name))? },
        Part { id: "because", content: placement_reasons(seen, &why) },
        Part { id: "resources", content: resources(seen, &group) },
        Part { id: "timeline", content: lane(seen, &name) },
        Part {
            id: "lately",
            content: html! { h2 { (t!("Recent events")) } (events::table(&events::told(seen, &why.history))) },
        },
    ];
    Ok(Page::new(t!("Group {name}", name), parts))
}

fn state_summary(seen: &PageContext<'_>, group: &GroupStatus) -> Markup {
    // The cluster's status is of the same moment as the evidence.
    let listed = seen.status.groups.iter().find(|listed| listed.name == group.name).unwrap_or(group);
    let condition = Condition::of(&seen.evidence, listed);
    let (state, time) = (condition.markup(), at(group.since));
    let name = group.name.as_str();
    html! {
        p.big {
            @if condition == Condition::Unknown {
                // `since` is the time of its last known state.
                (state) @if let Some(server) = &group.server { " · " (server_link(server)) }
            } @else if let Some(server) = &group.server {
                (t_html!("{state} on {server} since {time}", state, server = server_link(server), time))
            } @else { (t_html!("{state} since {time}", state, time)) }
        }
        @if let Some(until) = group.maintenance_until {
            p { (t_html!("The maintenance ends at {time}.", time = at(until))) }
        }
        @if seen.may_act() {
            p.acts {
                (group_actions(seen, &group.name, group.server.is_some())) " " (restart_link(group)) " "
                @if !group.maintenance {
                    (action_link(t!("Maintenance"), name, &[("do", "group-maintenance"), ("group", name), ("for", "2h")]))
                } @else if resource_of(&group.name).is_some() {
                    (action_link(t!("End maintenance"), name, &[("do", "group-maintenance-end"), ("group", name)]))
                }
            }
        }
    }
}

/// A link to the restart of a group, if it can be restarted.
pub fn restart_link(group: &GroupStatus) -> Markup {
    let name = group.name.as_str();
    html! {
        @if group.server.is_some() && !group.maintenance && resource_of(&group.name).is_none() {
            (action_link(t!("Restart"), name, &[("do", "group-restart"), ("group", name)]))
        }
    }
}

pub fn reset_link(group: &GroupName) -> Markup {
    action_link(t!("Reset fail counts"), group.as_str(), &[("do", "reset"), ("group", group.as_str())])
}

fn lane(seen: &PageContext<'_>, group: &GroupName) -> Markup {
    let state = seen.app.applied();
    let outages: Vec<&Outage> = state.incidents.outages().filter(|one| one.group == *group).collect();
    html! {
        h2 { (t!("Timeline")) }
        (timeline(std::iter::once(group), &outages, Window::fitting(&outages, wall_now()), 1))
    }
}

fn placement_reasons(seen: &PageContext<'_>, why: &Explanation) -> Markup {
    html! {
        h2 { (t!("Why here")) }
        ul.reasons { @for sentence in &why.because { li { (language::code_spans(sentence)) } } }
        @if !why.not_there.is_empty() {
            h2 { (t!("Why not elsewhere")) }
            table.cards {
                thead { tr {
                    @for word in [t!("Server"), t!("Eligible"), t!("Reason")] { th scope="col" { (word) } }
                    @if seen.may_act() { th scope="col" { (t!("Actions")) } }
                } }
                tbody { @for other in &why.not_there { (other_server_row(seen, &why.group, other)) } }
            }
        }
        @if !why.failures.is_empty() {
            h2 { (t!("Failures")) }
            ul { @for failure in &why.failures { li { (failure) } } }
            (forget(seen, &why.group.name))
        }
    }
}

/// A link to the action that resets the fail counts of a group or an instance.
pub fn forget(seen: &PageContext<'_>, group: &GroupName) -> Markup {
    html! { @if seen.may_act() { p { (reset_link(group)) } } }
}

fn other_server_row(seen: &PageContext<'_>, group: &GroupStatus, other: &OtherServer) -> Markup {
    let (badge, eligible) = if other.available { (Badge::Good, t!("yes")) } else { (Badge::Off, t!("no")) };
    let fields = [("do", "move"), ("group", group.name.as_str()), ("to", other.server.as_str())];
    html! {
        tr {
            th scope="row" { (server_link(&other.server)) }
            td data-label=(t!("Eligible")) { (badge.says(eligible)) }
            td data-label=(t!("Reason")) {
                @for sentence in &other.because { div { (language::code_spans(sentence)) } }
            }
            @if seen.may_act() {
                td { @if other.available && group.server.is_some() {
                    (action_link(t!("Move there"), other.server.as_str(), &fields))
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
        h2 { (t!("Resources in start order")) }
        table.cards {
            (table_head(&[msg!("Resource"), msg!("Type"), msg!("State"), msg!("Starts after"), msg!("Detail")]))
            tbody { @for resource in in_start_order(&group.resources, order.as_ref()) {
                tr {
                    th scope="row" { (resource_link(&resource.name)) }
                    td data-label=(t!("Type")) { (resource.kind) }
                    td data-label=(t!("State")) { (resource_state(resource.state)) }
                    td data-label=(t!("Starts after")) { (needs(&resource.name).join(", ")) }
                    td data-label=(t!("Detail")) { (resource.detail) }
                }
            } }
        }
        @if !group.monitors.is_empty() {
            h2 { (t!("Monitors")) }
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
