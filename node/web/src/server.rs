//! `/server/NAME`: a server's state, groups and heartbeat paths.

use maud::html;
use tasuki_app::{
    AppError,
    error::Kind,
    status::{MemberKind, ServerState},
};
use tasuki_core::{ids::ServerName, membership::view::PathState};

use super::page::{Badge, Page, PageContext, Part, action_link, group_link, server_state};

pub fn page(seen: &PageContext<'_>, name: &str) -> Result<Page, AppError> {
    let name = ServerName::new(name);
    let server = seen.status.servers.iter().find(|server| server.name == name);
    let server = server.ok_or_else(|| AppError::NotFound { kind: Kind::Server, name: name.to_string() })?;
    let here = server.name == seen.status.seen_from;
    let note = tasuki_render::note(server);
    let how = html! {
        dl {
            dt { "State" } dd { (server_state(server)) @if !note.is_empty() { ": " (note) } }
            dt { "Vote" } dd { @if server.leader { "leader" } @else if server.voter { "voter" } @else { "none" } }
            @if let Some(version) = &server.version { dt { "Version" } dd { (version) } }
            @if !server.attributes.is_empty() {
                dt { "Attributes" }
                @for (name, value) in &server.attributes { dd { (name) " = " (value) } }
            }
            dt { "Groups" }
            dd {
                @if server.groups.is_empty() { "none" }
                @for group in &server.groups { (group_link(group)) " " }
            }
        }
        @if seen.may_act() && server.kind == MemberKind::Server {
            p.acts {
                @let fields = |word| [("do", word), ("server", name.as_str())];
                @if server.standby { (action_link("Resume", name.as_str(), &fields("resume"))) }
                @else { (action_link("Put on standby", name.as_str(), &fields("standby"))) }
                @if server.state == ServerState::Up {
                    " " (action_link("Stop Tasuki on", name.as_str(), &fields("shutdown")))
                    " " (action_link("Reboot", name.as_str(), &[&fields("shutdown")[..], &[("after", "reboot")]].concat()))
                }
            }
        }
    };
    let paths = html! {
        h2 { "Heartbeat paths" }
        @if here { p { "This server is serving the page. Ask another server for the paths to it." } }
        @else if server.paths.is_empty() { p { "There is no path from " (seen.status.seen_from) "." } }
        @else {
            table.cards {
                thead { tr {
                    @for word in ["Network", "State", "Round trip", "Packet loss"] { th scope="col" { (word) } }
                } }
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
                        td data-label="State" { (look.says(path.state)) }
                        td data-label="Round trip" { (format!("{}.{:02} ms", path.latency_us / 1000, path.latency_us % 1000 / 10)) }
                        td data-label="Packet loss" { (path.loss_percent) " %" }
                    }
                } }
            }
        }
    };
    let parts = vec![Part { id: "how", content: how }, Part { id: "paths", content: paths }];
    Ok(Page::new(format!("Server {name}"), parts))
}
