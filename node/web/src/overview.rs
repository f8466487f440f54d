//! `/`: open incidents, the picture of the cluster, its groups with the failing ones first, and the recent past.

use maud::{Markup, html};
use tasuki_app::{AppError, status::GroupStatus, wall_now};
use tasuki_core::incidents::Outage;

use super::{
    charts::charts,
    condition::{Condition, worst_first},
    events, incidents,
    language::{self, msg, t},
    page::{Badge, Page, PageContext, Part, group_actions, group_link, server_link, table_head},
    picture,
    requests::Fields,
    timeline::{Window, timeline},
};

/// The number of recent events shown.
const RECENT_EVENTS: usize = 10;
/// The number of groups that fill a screen.
const GROUPS_PER_SCREEN: usize = 10;

/// The filter of the group table. It is in the URL, so that a link to it can be shared.
struct GroupFilter<'a> {
    /// Part of the name of a group, of its server or of one of its resources, in any case.
    text: &'a str,
    only_failing: bool,
}

pub async fn page(seen: &PageContext<'_>, fields: &Fields) -> Result<Page, AppError> {
    let status = &seen.status;
    let filter = GroupFilter {
        text: fields.get("name").map_or("", |text| text.trim()),
        only_failing: fields.contains_key("failing"),
    };
    let picture = picture::current(seen).await;
    let cluster = html! {
        (picture)
        p.survival {
            (t!("Can the cluster lose one more server?")) " "
            (language::code_spans(&status.survival.sentence(status.confirmed)))
        }
        @if !seen.file_systems.is_empty() {
            p {
                (t!("Disks:"))
                @for usage in &seen.file_systems {
                    @let text = t!("{disk} is {percent} % full", disk = usage.resource, percent = usage.used_percent);
                    " " (if usage.is_nearly_full() { Badge::Caution } else { Badge::Good }.says(text))
                }
            }
        }
    };
    let recent = html! {
        h2 { (t!("Recent events")) }
        (events::table(&events::recent(seen, RECENT_EVENTS)?))
        p {
            a href="/events" { (t!("All events")) }
            @if seen.may_act() { " · " a href="/logs" download { (t!("Logs of all servers")) } }
        }
    };
    let parts = vec![
        Part { id: "open", content: incidents::open_cards(seen, None)? },
        Part { id: "cluster", content: cluster },
        // A part of its own, which live updates leave alone while the operator types.
        Part { id: "groups", content: filter.form() },
        Part { id: "where", content: group_table(seen, &filter) },
        Part { id: "timeline", content: lanes(seen) },
        Part { id: "charts", content: charts(&seen.app.trends(), &status.seen_from, None) },
        Part { id: "lately", content: recent },
    ];
    Ok(Page::new(t!("Overview"), parts))
}

impl GroupFilter<'_> {
    fn form(&self) -> Markup {
        html! {
            h2 { (t!("Groups")) }
            form.search method="get" action="/#groups" {
                input name="name" value=(self.text) aria-label=(t!("Filter by name")) placeholder=(t!("a group, server or resource"));
                label { input type="checkbox" name="failing" value="yes" checked[self.only_failing]; " " (t!("Only failing")) }
                button { (t!("Filter")) }
                @if !self.text.is_empty() || self.only_failing { a href="/#groups" { (t!("All")) } }
            }
        }
    }

    fn matches(&self, condition: Condition, group: &GroupStatus) -> bool {
        let text = self.text.to_lowercase();
        let resources = group.resources.iter().map(|resource| resource.name.as_str());
        let server = group.server.iter().map(|server| server.as_str());
        let mut names = [group.name.as_str()].into_iter().chain(server).chain(resources);
        (!self.only_failing || condition.needs_attention())
            && names.any(|name| name.to_lowercase().contains(&text))
    }
}

fn group_table(seen: &PageContext<'_>, filter: &GroupFilter<'_>) -> Markup {
    let mut groups = worst_first(seen);
    groups.retain(|(condition, group)| filter.matches(*condition, group));
    let (first, rest) = groups.split_at(groups.len().min(GROUPS_PER_SCREEN));
    let columns = [msg!("Group"), msg!("State"), msg!("Server"), msg!("Reason"), msg!("Actions")];
    html! {
        @if seen.status.groups.is_empty() { p { (t!("No groups are configured.")) } }
        @else if groups.is_empty() { p { (t!("No group matches the filter.")) } }
        @else {
            table.cards {
                (table_head(&columns[..if seen.may_act() { 5 } else { 4 }]))
                @for groups in [first, rest].into_iter().filter(|groups| !groups.is_empty()) {
                    tbody { @for (condition, group) in groups { (group_row(seen, *condition, group)) } }
                }
            }
        }
    }
}

fn group_row(seen: &PageContext<'_>, condition: Condition, group: &GroupStatus) -> Markup {
    html! {
        tr.failing[condition.is_down()] {
            th scope="row" { (group_link(&group.name)) }
            td data-label=(t!("State")) { (condition.markup()) }
            td data-label=(t!("Server")) {
                @if let Some(server) = &group.server { (server_link(server)) }
                @if let Some(next) = &group.next { " " small { (t!("next: {next}", next)) } }
            }
            td data-label=(t!("Reason")) { (language::code_spans(&tasuki_render::group_because(group))) }
            @if seen.may_act() { td { (group_actions(seen, &group.name, group.server.is_some())) } }
        }
    }
}

fn lanes(seen: &PageContext<'_>) -> Markup {
    let state = seen.app.applied();
    let outages: Vec<&Outage> = state.incidents.outages().collect();
    html! {
        @if !state.groups.is_empty() {
            h2 { (t!("Timeline")) " " a href="/incidents" { (t!("All incidents")) } }
            (timeline(state.groups.keys(), &outages, Window::fitting(&outages, wall_now()), GROUPS_PER_SCREEN))
        }
    }
}
