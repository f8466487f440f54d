//! `/alerts`: the alerts of all servers. The filter is in the URL, so that a link to it can be shared.

use maud::{Markup, html};
use tasuki_app::{AppError, alerts::AlertFilter, wall_now};
use tasuki_core::{
    events::EventLog,
    registry::alerts::{ALERTS_LIMIT, Alert, Severity},
};
use tasuki_render::{spans::since, stored_text};

use super::{
    language::{self, t},
    page::{Badge, Page, PageContext, Part, at},
    requests::Fields,
};

const MAX_ALERTS_SHOWN: usize = 200;

pub fn page(seen: &PageContext<'_>, fields: &Fields) -> Result<Page, AppError> {
    let field = |name: &str| fields.get(name).map_or("", |value| value.trim());
    let time = |name: &str| match field(name) {
        "" => Ok(None),
        // Browsers write a time with a T.
        when => since(when).map(|when| Some(when.begins(wall_now()))).map_err(AppError::Invalid),
    };
    let level = field("level");
    let filter = AlertFilter {
        since: time("since")?,
        until: time("until")?,
        level: Severity::ALL.into_iter().find(|known| known.word() == level),
        about: field("about").to_owned(),
        // Searched below, in the displayed text too.
        text: String::new(),
        unseen: fields.contains_key("unseen"),
    };
    let mut alerts = seen.app.alert_list(seen.by, Some(filter), Some(ALERTS_LIMIT))?;
    let (text, events) = (field("text"), seen.events());
    alerts.retain(|alert| text.is_empty() || stored_text::alert_contains_with(alert, &events, text));
    alerts.drain(..alerts.len().saturating_sub(MAX_ALERTS_SHOWN));
    let search = html! {
        form.search method="get" action="/alerts" {
            label { (t!("About")) input name="about" value=(field("about")) placeholder=(t!("a server, group or resource")); }
            label { (t!("Level")) select name="level" {
                option value="" { (t!("all")) }
                @for known in [Severity::Warning, Severity::Error] {
                    option value=(known) selected[known.word() == level] { @if known == Severity::Warning { (t!("warning or worse")) } @else { (language::term(known)) } }
                }
            } }
            label { (t!("Since")) input name="since" value=(field("since")) placeholder=(t!("12h, or 2026-11-22 23:00")); }
            label { (t!("Until")) input name="until" value=(field("until")) placeholder="2026-11-23 01:00 (UTC)"; }
            label { (t!("Contains")) input name="text" value=(field("text")) placeholder=(t!("text or code")); }
            label { input type="checkbox" name="unseen" value="yes" checked[fields.contains_key("unseen")]; " " (t!("Unacknowledged")) }
            button { (t!("Show")) }
            a href="/alerts" { (t!("All")) }
        }
    };
    let parts = vec![
        Part { id: "search", content: search },
        Part { id: "alerts", content: table(&alerts, &events, seen.may_act()) },
    ];
    Ok(Page::new(t!("Alerts"), parts))
}

fn table(alerts: &[Alert], events: &EventLog, may_act: bool) -> Markup {
    let unseen: Vec<String> =
        alerts.iter().filter(|one| one.id > 0 && one.seen.is_none()).map(|one| one.id.to_string()).collect();
    html! {
        @if alerts.is_empty() { p { (t!("No alerts.")) } }
        @else {
            @if may_act && !unseen.is_empty() {
                form method="post" action="/seen" {
                    input type="hidden" name="ids" value=(unseen.join(" "));
                    button { (t!("Acknowledge these alerts")) }
                }
            }
            table.cards {
                thead { tr {
                    @for word in [t!("Time"), t!("Level"), t!("Server"), t!("Message"), t!("Code"), t!("Acknowledged by")] { th scope="col" { (word) } }
                } }
                tbody { @for alert in alerts.iter().rev() {
                    tr {
                        td data-label=(t!("Time")) { a href={ "/events?until=" (alert.at) } { (at(alert.at)) } }
                        td data-label=(t!("Level")) { (severity_badge(alert)) }
                        td data-label=(t!("Server")) { (alert.server) }
                        td data-label=(t!("Message")) { (language::event(&events.of_alert(alert))) }
                        td data-label=(t!("Code")) { (alert.code) }
                        td data-label=(t!("Acknowledged by")) { @if let Some(seen) = &alert.seen { (seen.by) } }
                    }
                } }
            }
        }
    }
}

fn severity_badge(alert: &Alert) -> Markup {
    let badge = match alert.severity {
        _ if alert.over => return Badge::Good.says(t!("resolved")),
        Severity::Info => Badge::Off,
        Severity::Warning => Badge::Caution,
        Severity::Error => Badge::Bad,
    };
    badge.says(language::term(alert.severity))
}
