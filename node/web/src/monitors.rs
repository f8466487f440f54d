//! `/monitors`: the state and results of all monitors.

use maud::{Markup, html};
use tasuki_app::{AppError, monitors::MonitorStatus};
use tasuki_core::ids::ResourceName;

use super::{
    language::t,
    page::{Badge, Page, PageContext, Part, action_link, monitor_state, resource_link, server_link},
};

pub fn page(seen: &PageContext<'_>) -> Result<Page, AppError> {
    let monitors = seen.app.monitor_status(seen.by, None)?;
    let content = html! {
        @if monitors.is_empty() { p { (t!("No monitors are configured.")) } }
        @else {
            table.cards {
                thead { tr {
                    @for word in [t!("Monitor"), t!("State"), t!("Type"), t!("Target"), t!("Recovers"), t!("By server")] {
                        th scope="col" { (word) }
                    }
                    @if seen.may_act() { th scope="col" { (t!("Actions")) } }
                } }
                tbody { @for monitor in &monitors {
                    tr {
                        th scope="row" { (monitor.name) }
                        td data-label=(t!("State")) { (state_badge(monitor)) }
                        td data-label=(t!("Type")) { (monitor.kind) }
                        td data-label=(t!("Target")) {
                            @if let Some(watches) = &monitor.watches { (resource_link(watches)) }
                        }
                        td data-label=(t!("Recovers")) { (monitor.mends) }
                        td data-label=(t!("By server")) { @for on in &monitor.servers {
                            div {
                                (server_link(&on.server)) " " (monitor_state(on.state, monitor.suspended))
                                @if !on.detail.is_empty() { ": " (on.detail) }
                                @if on.restarts + on.failovers > 0 {
                                    " " (t!("({restarts} restarts, {failovers} failovers used)", restarts = on.restarts, failovers = on.failovers))
                                }
                            }
                        } }
                        @if seen.may_act() { td { (monitor_actions(seen, monitor)) } }
                    }
                } }
            }
        }
    };
    Ok(Page::new(t!("Monitors"), vec![Part { id: "monitors", content }]))
}

/// The monitors that check or recover a resource.
pub fn of(seen: &PageContext<'_>, resource: &ResourceName) -> Result<Markup, AppError> {
    let mut monitors = seen.app.monitor_status(seen.by, None)?;
    monitors.retain(|one| one.watches.as_ref() == Some(resource) || one.mends == resource.as_str());
    Ok(html! {
        @if !monitors.is_empty() {
            h2 { (t!("Monitors")) }
            table.cards {
                thead { tr {
                    th scope="col" { (t!("Monitor")) } th scope="col" { (t!("State")) } th scope="col" { (t!("Result")) }
                    @if seen.may_act() { th scope="col" { (t!("Actions")) } }
                } }
                tbody { @for monitor in &monitors {
                    tr {
                        th scope="row" { (monitor.name) }
                        td data-label=(t!("State")) { (state_badge(monitor)) }
                        td data-label=(t!("Result")) { @for on in monitor.servers.iter().filter(|on| !on.detail.is_empty()) {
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
                    (action_link(t!("Resume"), name, &[("do", "monitor-resume"), ("monitor", name)])) " "
                }
                (action_link(t!("Suspend"), name, &[("do", "monitor-suspend"), ("monitor", name), ("for", "2h")]))
            }
        }
    }
}
