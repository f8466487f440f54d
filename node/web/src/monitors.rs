//! `/monitors`: the state and results of all monitors.

use maud::{Markup, html};
use tasuki_app::{AppError, monitors::MonitorStatus};
use tasuki_core::ids::ResourceName;

use super::page::{Badge, Page, PageContext, Part, action_link, monitor_state, resource_link, server_link};

pub fn page(seen: &PageContext<'_>) -> Result<Page, AppError> {
    let monitors = seen.app.monitor_status(seen.by, None)?;
    let content = html! {
        @if monitors.is_empty() { p { "No monitors are configured." } }
        @else {
            table.cards {
                thead { tr {
                    @for word in ["Monitor", "State", "Type", "Target", "Recovers", "By server"] {
                        th scope="col" { (word) }
                    }
                    @if seen.may_act() { th scope="col" { "Actions" } }
                } }
                tbody { @for monitor in &monitors {
                    tr {
                        th scope="row" { (monitor.name) }
                        td data-label="State" { (state_badge(monitor)) }
                        td data-label="Type" { (monitor.kind) }
                        td data-label="Target" {
                            @if let Some(watches) = &monitor.watches { (resource_link(watches)) }
                        }
                        td data-label="Recovers" { (monitor.mends) }
                        td data-label="By server" { @for on in &monitor.servers {
                            div {
                                (server_link(&on.server)) " " (monitor_state(on.state, monitor.suspended))
                                @if !on.detail.is_empty() { ": " (on.detail) }
                                @if on.restarts + on.failovers > 0 {
                                    " (" (on.restarts) " restarts, " (on.failovers) " failovers used)"
                                }
                            }
                        } }
                        @if seen.may_act() { td { (monitor_actions(seen, monitor)) } }
                    }
                } }
            }
        }
    };
    Ok(Page::new("Monitors", vec![Part { id: "monitors", content }]))
}

/// The monitors that check or recover a resource.
pub fn of(seen: &PageContext<'_>, resource: &ResourceName) -> Result<Markup, AppError> {
    let mut monitors = seen.app.monitor_status(seen.by, None)?;
    monitors.retain(|one| one.watches.as_ref() == Some(resource) || one.mends == resource.as_str());
    Ok(html! {
        @if !monitors.is_empty() {
            h2 { "Monitors" }
            table.cards {
                thead { tr {
                    th scope="col" { "Monitor" } th scope="col" { "State" } th scope="col" { "Result" }
                    @if seen.may_act() { th scope="col" { "Actions" } }
                } }
                tbody { @for monitor in &monitors {
                    tr {
                        th scope="row" { (monitor.name) }
                        td data-label="State" { (state_badge(monitor)) }
                        td data-label="Result" { @for on in monitor.servers.iter().filter(|on| !on.detail.is_empty()) {
                            div { (on.server) ": " (on.detail) }
                        } }
                        @if seen.may_act() { td { (monitor_actions(seen, monitor)) } }
                    }
                } }
            }
        }
    })
}

fn state_badge(monitor: &MonitorStatus) -> Markup {
    html! {
        (monitor_state(monitor.state, monitor.suspended))
        @if let Some(aside) = monitor.aside() { " " (Badge::Aside.says(aside)) }
    }
}

/// The actions on a monitor. The guards' built-in monitor is not in the registry and cannot be suspended.
fn monitor_actions(seen: &PageContext<'_>, monitor: &MonitorStatus) -> Markup {
    let name = monitor.name.as_str();
    html! {
        @if seen.app.applied().monitors.contains_key(&monitor.name) {
            span.acts {
                @if monitor.suspended {
                    (action_link("Resume", name, &[("do", "monitor-resume"), ("monitor", name)])) " "
                }
                (action_link("Suspend", name, &[("do", "monitor-suspend"), ("monitor", name), ("for", "2h")]))
            }
        }
    }
}
