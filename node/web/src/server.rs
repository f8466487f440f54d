//! `/server/NAME`: a server's state, groups, heartbeat paths and their delays.

use maud::html;
use tasuki_app::{
    AppError,
    error::Kind,
    status::{MemberKind, ServerState},
};
use tasuki_core::{ids::ServerName, membership::view::PathState};

use super::{
    charts::{charts, milliseconds},
    condition::{of_server, worst_first},
    language::{self, msg, t},
    page::{Badge, Page, PageContext, Part, action_link, group_link, table_head},
};

pub fn page(seen: &PageContext<'_>, name: &str) -> Result<Page, AppError> {
    let name = ServerName::new(name);
    let server = seen.status.servers.iter().find(|server| server.name == name);
    let server = server.ok_or_else(|| AppError::NotFound { kind: Kind::Server, name: name.to_string() })?;
    let here = server.name == seen.status.seen_from;
    let note = tasuki_render::note(server);
    let (badge, state) = of_server(server);
    let mut groups = worst_first(seen);
    groups.retain(|(_, group)| group.server.as_ref() == Some(&name));
    let how = html! {
        dl.panel {
            dt { (t!("State")) } dd { (badge.says(state)) @if !note.is_empty() { ": " (note) } }
            dt { (t!("Vote")) } dd { @if server.leader { (t!("leader")) } @else if server.voter { (t!("voter")) } @else { (t!("none")) } }
            @if let Some(version) = &server.version { dt { (t!("Version")) } dd { (version) } }
            @if !server.attributes.is_empty() {
                dt { (t!("Attributes")) }
                @for (name, value) in &server.attributes { dd { (name) " = " (value) } }
            }
            dt { (t!("Groups")) }
            dd {
                @if groups.is_empty() { (t!("none")) }
                @for (condition, group) in &groups { div { (group_link(&group.name)) " " (condition.markup()) } }
            }
        }
        @if seen.may_act() && server.kind == MemberKind::Server {
            p.acts {
                @let fields = |word| [("do", word), ("server", name.as_str())];
                @if server.standby { (action_link(t!("Resume"), name.as_str(), &fields("resume"))) }
                @else { (action_link(t!("Put on standby"), name.as_str(), &fields("standby"))) }
                @if server.state == ServerState::Up {
                    " " (action_link(t!("Stop Tasuki on"), name.as_str(), &fields("shutdown")))
                    " " (action_link(t!("Reboot"), name.as_str(), &[&fields("shutdown")[..], &[("after", "reboot")]].concat()))
                }
            }
        }
    };
    let paths = html! {
        h2 { (t!("Heartbeat paths")) }
        @if here { p { (t!("This server is serving the page. Ask another server for the paths to it.")) } }
        @else if server.paths.is_empty() { p { (t!("There is no path from {server}.", server = seen.status.seen_from)) } }
        @else {
            table.cards {
                (table_head(&[msg!("Network"), msg!("State"), msg!("Round trip"), msg!("Packet loss")]))
                tbody { @for path in &server.paths {
                    @let look = match path.state {
                        PathState::Normal => Badge::Good,
                        PathState::Caution => Badge::Caution,
                        PathState::Error => Badge::Bad,
                        PathState::Unused => Badge::Off,
                        PathState::Unknown => Badge::Unknown,
                    };
                    tr {
                        th scope="row" { (path.network) }
                        td data-label=(t!("State")) { (look.says(language::term(path.state))) }
                        td data-label=(t!("Round trip")) { (milliseconds(path.latency_us)) }
                        td data-label=(t!("Packet loss")) { (path.loss_percent) " %" }
                    }
                } }
            }
        }
    };
    let charts = charts(&seen.app.trends(), &seen.status.seen_from, (!here).then_some(&name));
    let parts = vec![
        Part { id: "how", content: how },
        Part { id: "paths", content: paths },
        Part { id: "charts", content: charts },
    ];
    Ok(Page::new(t!("Server {name}", name), parts))
}
