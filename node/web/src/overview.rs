//! `/`: the cluster overview, with servers as columns and groups as rows.

use maud::{Markup, html};
use tasuki_app::{
    AppError,
    status::{GroupStatus, ServerState, ServerStatus},
};

use super::{
    events,
    page::{
        Badge, Page, PageContext, Part, group_actions, group_link, group_state, server_link, server_state,
        wrong,
    },
};

/// The number of recent events shown.
const RECENT_EVENTS: usize = 10;
/// The number of groups that fill a screen.
const GROUPS_PER_SCREEN: usize = 10;

pub fn page(seen: &PageContext<'_>) -> Result<Page, AppError> {
    let recent = events::changes(seen, "", RECENT_EVENTS)?;
    let parts = vec![
        Part { id: "wrong", content: wrong(seen) },
        Part { id: "where", content: placement_view(seen) },
        Part {
            id: "lately",
            content: html! {
                h2 { "Recent events" }
                (events::table(&recent))
                p {
                    a href="/events" { "All events" }
                    @if seen.may_act() { " · " a href="/logs" download { "Logs of all servers" } }
                }
            },
        },
    ];
    Ok(Page::new("Overview", parts))
}

fn placement_view(seen: &PageContext<'_>) -> Markup {
    let state = seen.app.applied();
    let may = |group: &GroupStatus, server: &ServerStatus| {
        let config = state.groups.get(&group.name).and_then(|entry| entry.config.as_ref());
        let takes_groups = server.state == ServerState::Up && !server.silent && !server.standby;
        takes_groups && config.is_some_and(|config| config.value.servers.contains(&server.name))
    };
    let (first, rest) = seen.status.groups.split_at(seen.status.groups.len().min(GROUPS_PER_SCREEN));
    html! {
        h2 { "Servers and groups" }
        ul.servers {
            @for server in &seen.status.servers {
                li {
                    (server_link(&server.name)) " " (server_state(server))
                    @if server.leader { small { " leader" } }
                }
            }
        }
        @if seen.status.groups.is_empty() { p { "No groups are configured." } }
        @else {
            table.cards {
                thead { tr {
                    th scope="col" { "Group" }
                    th scope="col" { "State" }
                    @for server in seen.servers() { th.place scope="col" { (server.name) } }
                    th scope="col" { "Reason" }
                    @if seen.may_act() { th scope="col" { "Actions" } }
                } }
                @for groups in [first, rest].into_iter().filter(|groups| !groups.is_empty()) { tbody { @for group in groups {
                    tr {
                        th scope="row" { (group_link(&group.name)) }
                        td data-label="State" { (group_state(group.state)) }
                        @for server in seen.servers() {
                            @let here = group.server.as_ref() == Some(&server.name);
                            td.place.not-here[!here] data-label=(server.name) {
                                @if here { (Badge::Good.says("here")) }
                                @else if group.next.as_ref() == Some(&server.name) { (Badge::Going.says("next")) }
                                @else if may(group, server) { span.may { "eligible" } }
                            }
                        }
                        td data-label="Reason" { (tasuki_render::group_because(group)) }
                        @if seen.may_act() {
                            td { (group_actions(seen, &group.name, group.server.is_some())) }
                        }
                    }
                } } }
            }
        }
    }
}
