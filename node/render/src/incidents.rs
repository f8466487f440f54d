//! Renders incidents.

use std::time::Duration;

use tasuki_app::incidents::{IncidentReport, OutageReport};
use tasuki_core::{
    incidents::{Status, span},
    time::WallTime,
};

use crate::internal::time_zone::time_text;

use crate::{
    since,
    table::{Cell, Style, table},
};

#[must_use]
pub fn status(status: Status) -> (&'static str, Style) {
    let style = match status {
        Status::Down => Style::Bad,
        Status::Degraded => Style::Warn,
        Status::Resolved => Style::Good,
    };
    (status.word(), style)
}

/// Renders one row per incident.
#[must_use]
pub fn list(incidents: &[IncidentReport], now: WallTime, color: bool) -> String {
    if incidents.is_empty() {
        return "no incidents".to_owned();
    }
    let row = |incident: &IncidentReport| -> Vec<Cell> {
        let (word, style) = status(incident.status);
        vec![
            incident.id.to_string().into(),
            Cell::new(word, style),
            since(incident.since, now).into(),
            incident.kind.as_str().into(),
            incident.headline.as_str().into(),
        ]
    };
    table(
        &["ID", "STATUS", "SINCE", "KIND", "SUMMARY"],
        &incidents.iter().map(row).collect::<Vec<_>>(),
        color,
    )
}

/// Renders one incident with its outages.
#[must_use]
pub fn show(incident: &IncidentReport, now: WallTime, color: bool) -> String {
    let (word, style) = status(incident.status);
    let mut lines = vec![("Status", style.paint(word, color)), ("Since", since(incident.since, now))];
    lines.extend(incident.resolved.map(|at| ("Resolved", since(at, now))));
    lines.extend(
        (incident.reopened > 0)
            .then(|| ("Recurred", crate::stored_text::times(&incident.reopened.to_string()))),
    );
    lines.push(("Cause", format!("{} ({})", incident.cause, incident.code)));
    lines.extend((!incident.did.is_empty()).then(|| ("Done", incident.did.join("; "))));
    lines.extend(incident.resolved.is_none().then(|| ("Next", incident.next.clone())));
    let mut text = format!("Incident {}: {}\n", incident.id, Style::Bold.paint(&incident.headline, color));
    for (label, value) in lines {
        text.push_str(&format!("  {label:<9} {value}\n"));
    }
    if !incident.outages.is_empty() {
        let heading = ["GROUP", "FROM", "TO", "SINCE", "DETECTED", "ASSIGNED", "ONLINE", "CHECKED", "OUTAGE"];
        text.push('\n');
        text.push_str(&table(&heading, &incident.outages.iter().map(outage_row).collect::<Vec<_>>(), color));
    }
    text
}

/// The phases are shown relative to the start.
fn outage_row(outage: &OutageReport) -> Vec<Cell> {
    let after =
        |at: WallTime| format!("+{}", span(Duration::from_millis(at.0.saturating_sub(outage.since.0))));
    let length = span(Duration::from_millis(outage.length_ms));
    let mut row: Vec<Cell> = vec![outage.group.as_str().into()];
    row.extend(
        [&outage.from, &outage.to].map(|server| Cell::from(server.as_ref().map_or("", |name| name.as_str()))),
    );
    row.push(time_text(outage.since).into());
    let phases = [Some(outage.detected), outage.assigned, outage.online, outage.checked];
    row.extend(phases.map(|at| Cell::from(at.map(after).unwrap_or_default())));
    row.push(match (outage.until, outage.online) {
        (None, _) => Cell::new(format!("{length} so far"), Style::Bad),
        (Some(_), None) => format!("{length}, then stopped").into(),
        (Some(_), Some(_)) => length.into(),
    });
    row
}
