//! `/resource/NAME`: a resource's state on each server, its monitors, its configuration and its recent
//! output.

use maud::{Markup, html};
use tasuki_app::{
    AppError, Role,
    resources::{
        log::{OutputRequest, ResourceOutput},
        view::{InstanceState, InstanceView, ResourceView},
    },
    secrets,
    status::ResourceStatus,
};
use tasuki_core::{
    group::order::GroupOrder,
    ids::{GroupName, ResourceName, ServerName},
    registry::state::{ResourceState, Target},
    time::WallTime,
};
use tasuki_system::sanitise::harmless;

use super::{
    group::forget,
    language::{self, t, t_html},
    monitors,
    page::{
        Badge, Page, PageContext, Part, action_link, at, group_actions, group_link, resource_link,
        resource_state, server_link,
    },
    requests::quoted,
};

/// The lines of output that the page shows.
const OUTPUT_LINES: usize = 30;

pub async fn page(seen: &PageContext<'_>, name: &str, is_open: bool) -> Result<Page, AppError> {
    let name = ResourceName::new(name);
    let views = seen.app.resource_status(seen.by, Some(&name))?;
    let Some(view) = views.first() else { return Ok(Page::new("", Vec::new())) };
    let mut parts = vec![
        Part { id: "how", content: summary(seen, view) },
        Part { id: "because", content: state_reasons(seen, view)? },
        Part { id: "monitors", content: monitors::of(seen, &name)? },
        Part { id: "keys", content: configured_keys(seen, &name) },
    ];
    // This queries every server, so it runs only on an explicit page load.
    if !is_open {
        let asked = OutputRequest {
            name: name.clone(),
            server: None,
            lines: Some(OUTPUT_LINES),
            since: WallTime(0),
            here: false,
        };
        let printed = seen.app.resource_log(seen.by, asked).await?;
        parts.push(Part { id: "printed", content: output(&name, &printed) });
    }
    Ok(Page::new(t!("Resource {name}", name), parts))
}

fn summary(seen: &PageContext<'_>, view: &ResourceView) -> Markup {
    html! {
        dl {
            dt { (t!("Type")) } dd { (view.type_name) }
            @if let Some(group) = &view.group { dt { (t!("Group")) } dd { (group_link(group)) } }
            @if !view.enabled { dt { (t!("Disabled")) } dd { (Badge::Aside.says(t!("will not be started"))) } }
        }
        table.cards {
            thead { tr {
                @for word in [t!("Server"), t!("State"), t!("Online since"), t!("Detail"), t!("Restarts used")] { th scope="col" { (word) } }
                @if seen.may_act() && view.group.is_none() { th scope="col" { (t!("Actions")) } }
            } }
            tbody {
                @for instance in &view.instances { (instance_row(seen, view, instance)) }
                @for server in other_servers(seen, view) {
                    tr {
                        th scope="row" { (server_link(&server)) }
                        td data-label=(t!("State")) { (Badge::Off.says(t!("not here"))) }
                        td {} td {} td {}
                    }
                }
            }
        }
        @if seen.may_act() { (resource_actions(seen, view)) }
    }
}

/// The other servers of its group.
fn other_servers(seen: &PageContext<'_>, view: &ResourceView) -> Vec<ServerName> {
    let state = seen.app.applied();
    let config = view.group.as_ref().and_then(|group| state.groups.get(group)?.config.as_ref());
    let mut servers = config.map(|config| config.value.servers.clone()).unwrap_or_default();
    servers.retain(|server| view.instances.iter().all(|instance| instance.server.as_ref() != Some(server)));
    servers
}

/// An instance's status as its owner reports it.
fn reported_status(seen: &PageContext<'_>, unit: &GroupName, name: &ResourceName) -> Option<ResourceStatus> {
    let group = seen.status.groups.iter().find(|group| group.name == *unit)?;
    group.resources.iter().find(|resource| resource.name == *name).cloned()
}

fn instance_row(seen: &PageContext<'_>, view: &ResourceView, instance: &InstanceView) -> Markup {
    let reported = reported_status(seen, &instance.unit, &view.name);
    // The four instance states do not distinguish failures, so prefer the owner's report.
    let state = match (instance.state, reported.map(|reported| reported.state)) {
        (_, Some(state)) => state,
        (InstanceState::Online, None) => ResourceState::Online,
        (InstanceState::Offline, None) => ResourceState::Offline,
        (InstanceState::Intermediate, None) => ResourceState::Intermediate,
        (InstanceState::Unknown, None) => ResourceState::Unknown,
    };
    let runs = matches!(instance.state, InstanceState::Online | InstanceState::Intermediate);
    html! {
        tr {
            th scope="row" {
                @match &instance.server {
                    Some(server) => (server_link(server)),
                    None => (t!("no server")),
                }
            }
            td data-label=(t!("State")) {
                (resource_state(state))
                @if instance.target == Target::Offline { " " small { (t!("desired state: offline")) } }
            }
            td data-label=(t!("Online since")) { @if runs { (at(instance.last_restart)) } }
            td data-label=(t!("Detail")) { (instance.details) }
            td data-label=(t!("Restarts used")) { (instance.current_rcount) }
            @if seen.may_act() && view.group.is_none() { td { (instance_actions(view, instance)) } }
        }
    }
}

fn instance_actions(view: &ResourceView, instance: &InstanceView) -> Markup {
    let name = view.name.as_str();
    let about = instance
        .server
        .as_ref()
        .map_or_else(|| name.to_owned(), |server| t!("{name} on {server}", name, server));
    let fields = |does: &'static str| {
        let on = instance.server.as_ref().map(|server| ("on", server.as_str()));
        [("do", does), ("resource", name)].into_iter().chain(on).collect::<Vec<_>>()
    };
    let runs = instance.state != InstanceState::Offline;
    html! {
        span.acts {
            @if runs && !view.local { (action_link(t!("Move"), &about, &fields("move-resource"))) " " }
            @if runs { (action_link(t!("Stop"), &about, &fields("stop-resource"))) }
            @else { (action_link(t!("Start"), &about, &fields("start-resource"))) }
        }
    }
}

/// The actions on the whole resource.
fn resource_actions(seen: &PageContext<'_>, view: &ResourceView) -> Markup {
    html! {
        @match &view.group {
            Some(group) => p {
                (t_html!("It starts, stops and moves with its group {group}:", group = group_link(group))) " "
                (group_actions(seen, group, view.instances.iter().any(|instance| instance.server.is_some())))
            },
            None if view.instances.len() > 1 => p.acts {
                @let fields = |does| [("do", does), ("resource", view.name.as_str())];
                @if view.instances.iter().any(|one| one.state == InstanceState::Offline) {
                    (action_link(t!("Start all"), view.name.as_str(), &fields("start-resource")))
                }
                @if view.instances.iter().any(|one| one.state != InstanceState::Offline) {
                    (action_link(t!("Stop all"), view.name.as_str(), &fields("stop-resource")))
                }
            },
            None => {},
        }
    }
}

/// The reasons for the resource's state, and its dependencies.
fn state_reasons(seen: &PageContext<'_>, view: &ResourceView) -> Result<Markup, AppError> {
    let state = seen.app.applied();
    let mut needs: Vec<ResourceName> = Vec::new();
    let mut sentences = Vec::new();
    for instance in &view.instances {
        let why = seen.app.explain(seen.by, &instance.unit)?;
        sentences.push((instance.unit.clone(), why.because, why.failures));
        let config = state.groups.get(&instance.unit).and_then(|entry| entry.config.as_ref());
        let order = config.map(|config| GroupOrder::of(&config.value));
        needs.extend(order.iter().flat_map(|order| order.needs(&view.name)).cloned());
    }
    let unit = view.instances.first().map(|instance| &instance.unit);
    Ok(html! {
        h2 { (t!("Why")) }
        @for (unit, because, failures) in &sentences {
            @if sentences.len() > 1 { h3 { (unit) } }
            ul { @for sentence in because { li { (language::code_spans(sentence)) } } }
            @if !failures.is_empty() {
                p { (t!("Failures:")) }
                ul { @for failure in failures { li { (failure) } } }
                (forget(seen, unit))
            }
        }
        @if let (false, Some(unit)) = (needs.is_empty(), unit) {
            h2 { (t!("Starts after")) }
            ul { @for need in &needs {
                li {
                    (resource_link(need)) " "
                    (resource_state(reported_status(seen, unit, need).map_or(ResourceState::Offline, |said| said.state)))
                }
            } }
        }
    })
}

/// The resource's configuration, without default values.
fn configured_keys(seen: &PageContext<'_>, name: &ResourceName) -> Markup {
    let config = seen.app.applied().config().map(|config| secrets::shown_to(seen.by, &config));
    let keys = config.and_then(|config| tasuki_config::resource_keys(&config, name)).unwrap_or_default();
    html! {
        @if !keys.is_empty() {
            h2 { (t!("As configured")) }
            dl.keys { @for (key, value) in &keys { dt { (key) } dd { code { (value) } } } }
        }
        @if seen.by.role >= Role::Admin {
            p { a.act href={ "/config/build?resource=" (quoted(name.as_str())) } { (t!("Edit {name}", name)) } }
        }
    }
}

fn output(name: &ResourceName, printed: &ResourceOutput) -> Markup {
    html! {
        h2 { (t!("Recent output")) }
        @if printed.lines.is_empty() { p { (t!("No output is stored.")) } }
        @else {
            pre tabindex="0" { @for line in &printed.lines {
                (at(line.at)) "  " (line.server) "  " (harmless(line.text.trim_end_matches('\r'), false)) "\n"
            } }
        }
        @for note in &printed.notes { p { small { (note) } } }
        p {
            a href={ "/resource/" (quoted(name.as_str())) } { (t!("Reload")) }
            " · " (t!("for the full log, run on a server:")) " " code { "tasuki resource log " (name) }
        }
    }
}
