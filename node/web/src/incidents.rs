//! `/incidents` and `/incidents/ID`, and the card of an incident, which other pages show too.

use std::time::Duration;

use maud::{Markup, html};
use tasuki_app::{
    AppError,
    incidents::{IncidentReport, OutageReport},
    wall_now,
};
use tasuki_core::{
    ids::{GroupName, ServerName},
    incidents::{Outage, Status, span_in},
    registry::{Level, alerts::Alert, state::GroupState},
    time::WallTime,
};

use crate::{
    condition::Condition,
    group::{reset_link, restart_link},
    language::{self, msg, t, t_html},
    page::{
        Badge, Page, PageContext, Part, action_link, at, group_actions, group_link, server_link, table_head,
    },
    requests::Fields,
    timeline::{PERIODS, Window, timeline},
};

const MAX_LISTED: usize = 200;
const MAX_LANES: usize = 100;
/// The most groups, and the most servers, for which a card has buttons.
const MAX_SUBJECTS: usize = 3;

pub fn all(seen: &PageContext<'_>, fields: &Fields) -> Result<Page, AppError> {
    let mut incidents = seen.app.incident_list(seen.by, false, Some(MAX_LISTED))?;
    incidents.retain(|incident| incident.status == Status::Resolved);
    let state = seen.app.applied();
    let outages: Vec<&Outage> = state.incidents.outages().collect();
    let window = match fields.get("period") {
        None => Window::fitting(&outages, wall_now()),
        Some(period) => {
            let known = PERIODS.iter().find(|(name, ..)| name == period).ok_or_else(|| {
                AppError::Invalid(format!("period must be 1h, 1d, 7d or 30d, not {period:?}"))
            })?;
            Window::last(known.2, wall_now())
        }
    };
    let open = open_cards(seen, None)?;
    let open = html! {
        @if state.level() < Level::INCIDENTS {
            p { (Badge::Caution.says(t!("Incidents are recorded once every server is upgraded (feature level {level}).", level = Level::INCIDENTS))) }
        } @else if open.0.is_empty() { p { (Badge::Good.says(t!("No incident is open."))) } }
        (open)
    };
    let lanes = html! {
        h2 { (t!("Timeline")) }
        nav.spans aria-label=(t!("Period")) { @for (name, label, length_ms) in PERIODS {
            a href={ "/incidents?period=" (name) } aria-current=[(length_ms == window.length_ms()).then_some("true")] {
                (language::text(label))
            }
        } }
        (timeline(state.groups.keys(), &outages, window, MAX_LANES))
    };
    let parts = vec![
        Part { id: "open", content: open },
        Part { id: "timeline", content: lanes },
        Part { id: "resolved", content: resolved_table(&incidents) },
    ];
    Ok(Page::new(t!("Incidents"), parts))
}

pub fn one(seen: &PageContext<'_>, id: &str) -> Result<Page, AppError> {
    let id = id.parse().map_err(|_| AppError::Invalid(format!("{id:?} is not the number of an incident")))?;
    let incident = seen.app.incident_show(seen.by, id)?;
    let state = seen.app.applied();
    let outages: Vec<&Outage> = state.incidents.outages_of(id).collect();
    let lanes = html! {
        @if !outages.is_empty() {
            h2 { (t!("Timeline")) }
            (timeline(std::iter::empty(), &outages, Window::around(&outages, wall_now()), MAX_LANES))
        }
    };
    let parts = vec![
        Part { id: "incident", content: card(seen, &incident, true) },
        Part { id: "timeline", content: lanes },
        Part { id: "outages", content: outage_table(&incident.outages) },
        Part { id: "alerts", content: alert_table(seen, &incident.alerts) },
    ];
    let title = if id == 0 { t!("No quorum").to_owned() } else { t!("Incident {id}", id) };
    Ok(Page::new(title, parts))
}

/// A card for each open incident, or for those that affect one group. Outages come first, then the newest.
pub fn open_cards(seen: &PageContext<'_>, group: Option<&GroupName>) -> Result<Markup, AppError> {
    let mut open = seen.app.incident_list(seen.by, true, Some(MAX_LISTED))?;
    open.retain(|incident| group.is_none_or(|group| incident.groups.contains(group)));
    open.reverse();
    open.sort_by_key(|incident| incident.status != Status::Down);
    Ok(html! {
        @if !open.is_empty() { div.incidents { @for incident in &open { (card(seen, incident, false)) } } }
    })
}

fn length(ms: u64) -> String {
    span_in(tasuki_app::wording::current(), Duration::from_millis(ms))
}

fn incident_link(incident: &IncidentReport) -> Markup {
    html! { a href={ "/incidents/" (incident.id) } { (incident.headline) } }
}

/// `is_alone`: the card is the subject of its page.
fn card(seen: &PageContext<'_>, incident: &IncidentReport, is_alone: bool) -> Markup {
    let (badge, status) = match incident.status {
        Status::Down => (Badge::Bad, t!("Outage")),
        Status::Degraded => (Badge::Caution, t!("Degraded")),
        Status::Resolved => (Badge::Good, t!("Resolved")),
    };
    let unnamed = (incident.affected as usize).saturating_sub(incident.groups.len());
    html! {
        article class={ "incident " (badge.class()) } {
            p.meta {
                (badge.says(status)) " "
                span { (t_html!("since {time}", time = at(incident.since))) }
                @if incident.reopened > 0 { " " span { (t!("recurrences: {count}", count = incident.reopened)) } }
            }
            h2 { @if is_alone { (incident.headline) } @else { (incident_link(incident)) } }
            dl {
                dt { (t!("Cause")) } dd { (language::code_spans(&incident.cause)) " " small { (incident.code) } }
                @if !incident.did.is_empty() {
                    dt { (t!("Done")) }
                    dd { @for (index, step) in incident.did.iter().enumerate() {
                        @if index > 0 { "; " } (step)
                    } }
                }
                @if let Some(resolved) = incident.resolved { dt { (t!("Resolved")) } dd { (at(resolved)) } }
                @else { dt { (t!("Next step")) } dd { (language::code_spans(&incident.next)) } }
                @if is_alone && !incident.groups.is_empty() {
                    dt { (t!("Outage")) } dd { (length(incident.outage_ms)) }
                    dt { (t!("Groups")) }
                    dd {
                        @for group in &incident.groups { (group_link(group)) " " }
                        @if unnamed > 0 { (t!("and {count} more", count = unnamed)) }
                    }
                }
                @if is_alone && !incident.servers.is_empty() {
                    dt { (t!("Servers")) } dd { @for server in &incident.servers { (server_link(server)) " " } }
                }
            }
            @if incident.status != Status::Resolved && seen.may_act() && seen.status.confirmed {
                (buttons(seen, incident))
            }
        }
    }
}

/// The actions on the groups that are still in trouble, and on the servers that are away.
fn buttons(seen: &PageContext<'_>, incident: &IncidentReport) -> Markup {
    let status = &seen.status;
    let groups = status.groups.iter().filter(|group| incident.groups.contains(&group.name));
    let groups = groups.filter(|group| Condition::of(&seen.evidence, group) != Condition::Running);
    let servers = seen.servers().filter(|server| incident.servers.contains(&server.name));
    html! {
        @for group in groups.take(MAX_SUBJECTS) {
            p.remedies {
                (group_link(&group.name))
                // Neither helps a group that is down because its server is.
                @if incident.servers.is_empty() || group.state == GroupState::Error {
                    (reset_link(&group.name)) (restart_link(group))
                }
                (group_actions(seen, &group.name, group.server.is_some()))
            }
        }
        @for server in servers.take(MAX_SUBJECTS) {
            @let name = server.name.as_str();
            @let (caption, does) = if server.standby { (t!("Resume"), "resume") } else { (t!("Put on standby"), "standby") };
            p.remedies { (server_link(&server.name)) (action_link(caption, name, &[("do", does), ("server", name)])) }
        }
    }
}

fn resolved_table(incidents: &[IncidentReport]) -> Markup {
    html! {
        @if !incidents.is_empty() {
            h2 { (t!("Resolved")) }
            table.cards {
                (table_head(&[msg!("Incident"), msg!("Began"), msg!("Outage"), msg!("Cause")]))
                tbody { @for incident in incidents.iter().rev() {
                    tr {
                        th scope="row" { (incident_link(incident)) }
                        td data-label=(t!("Began")) { (at(incident.since)) }
                        td data-label=(t!("Outage")) {
                            @if incident.affected == 0 { (t!("none")) } @else { (length(incident.outage_ms)) }
                        }
                        td data-label=(t!("Cause")) { (language::code_spans(&incident.cause)) }
                    }
                } }
            }
        }
    }
}

/// The phases of each outage, as times after its beginning.
fn outage_table(outages: &[OutageReport]) -> Markup {
    let after = |one: &OutageReport, phase: Option<WallTime>| {
        phase.map(|at| format!("+{}", length(at.0.saturating_sub(one.since.0)))).unwrap_or_default()
    };
    let server =
        |server: &Option<ServerName>| html! { @if let Some(server) = server { (server_link(server)) } };
    html! {
        @if !outages.is_empty() {
            h2 { (t!("Outages")) }
            table.cards {
                (table_head(&[
                    msg!("Group"), msg!("Began"), msg!("From"), msg!("To"), msg!("Detected"), msg!("Assigned"),
                    msg!("First good check"), msg!("Outage"),
                ]))
                tbody { @for one in outages.iter().rev().take(MAX_LISTED) {
                    tr {
                        th scope="row" { (group_link(&one.group)) }
                        td data-label=(t!("Began")) { (at(one.since)) }
                        td data-label=(t!("From")) { (server(&one.from)) }
                        td data-label=(t!("To")) { (server(&one.to)) }
                        td data-label=(t!("Detected")) { (after(one, Some(one.detected))) }
                        td data-label=(t!("Assigned")) { (after(one, one.assigned)) }
                        td data-label=(t!("First good check")) { (after(one, one.checked)) }
                        td data-label=(t!("Outage")) {
                            @if one.until.is_some() { (length(one.length_ms)) }
                            @else { (Badge::Bad.says(t!("{length} so far", length = length(one.length_ms)))) }
                        }
                    }
                } }
            }
        }
    }
}

fn alert_table(seen: &PageContext<'_>, alerts: &[Alert]) -> Markup {
    let events = seen.events();
    let unseen = alerts.iter().filter(|alert| alert.id > 0 && alert.seen.is_none());
    let unseen: Vec<String> = unseen.map(|alert| alert.id.to_string()).collect();
    html! {
        @if !alerts.is_empty() {
            h2 { (t!("Alerts")) }
            @if seen.may_act() && seen.status.confirmed && !unseen.is_empty() {
                form method="post" action="/seen" {
                    input type="hidden" name="ids" value=(unseen.join(" "));
                    p { button { (t!("Acknowledge these alerts")) } }
                }
            }
            table.cards {
                (table_head(&[msg!("Time"), msg!("Server"), msg!("Message"), msg!("Code")]))
                tbody { @for alert in alerts.iter().rev().take(MAX_LISTED) {
                    tr {
                        td data-label=(t!("Time")) { (at(alert.at)) }
                        td data-label=(t!("Server")) { (alert.server) }
                        td data-label=(t!("Message")) { (language::event(&events.of_alert(alert))) }
                        td data-label=(t!("Code")) { (alert.code) }
                    }
                } }
            }
        }
    }
}
