//! `tasuki alert list | seen | test`

use std::{collections::BTreeSet, process::ExitCode};

use clap::{Subcommand, builder::PossibleValuesParser};
use tasuki_app::{
    AppError,
    alerts::{AlertFilter, NotificationTestResult},
    registry::HISTORY_SHOWN,
    wall_now,
};
use tasuki_core::{
    events::EventLog,
    registry::alerts::{ALERTS_LIMIT, Alert, Severity},
};
use tasuki_render::internal::time_zone::time_text;
use tasuki_render::{spans::since, stored_text};
use tasuki_rpc::client::Client;

use super::{
    Context,
    cluster::show_accepted,
    history::Since,
    output::{Cell, Style, table},
};

/// `tasuki alert …`
#[derive(Debug, Subcommand)]
pub enum AlertVerb {
    /// List the alerts of all servers, oldest first
    List {
        /// Only alerts since WHEN: a duration before now, like 12h, or a time, like "2026-11-22 23:00" (UTC)
        #[arg(long, value_name = "WHEN", value_parser = since)]
        since: Option<Since>,
        /// Only alerts until WHEN (same format as --since)
        #[arg(long, value_name = "WHEN", value_parser = since)]
        until: Option<Since>,
        /// Only alerts of this severity or higher
        #[arg(long, value_name = "LEVEL", value_parser = PossibleValuesParser::new(Severity::ALL.map(Severity::word)))]
        level: Option<String>,
        /// Only alerts about this server, group, resource, monitor or volume
        #[arg(long, value_name = "NAME")]
        about: Option<String>,
        /// Only alerts whose text, kind or code contains TEXT
        #[arg(long, value_name = "TEXT")]
        text: Option<String>,
        /// Only unacknowledged alerts
        #[arg(long)]
        unseen: bool,
        /// Maximum number of alerts (default: 50; with --since, all)
        #[arg(long, short = 'n', value_name = "COUNT", value_parser = clap::value_parser!(u32).range(1..))]
        limit: Option<u32>,
    },
    /// Acknowledge alerts for the whole cluster
    Seen {
        /// Alert IDs
        #[arg(value_name = "ID", required_unless_present = "all")]
        ids: Vec<u64>,
        /// Acknowledge all alerts
        #[arg(long, conflicts_with = "ids")]
        all: bool,
    },
    /// Send a test notification to every receiver and show the responses
    Test,
}

pub(super) async fn perform(context: &Context, verb: AlertVerb) -> Result<ExitCode, AppError> {
    let client = context.connect().await?;
    match verb {
        AlertVerb::List { since, until, level, about, text, unseen, limit } => {
            let now = wall_now();
            let usual = since.as_ref().map(|_| ALERTS_LIMIT);
            let limit = limit.and_then(|limit| usize::try_from(limit).ok()).or(usual);
            let filter = AlertFilter {
                since: since.map(|since| since.begins(now)),
                until: until.map(|until| until.begins(now)),
                level: level.and_then(|name| Severity::ALL.into_iter().find(|level| level.word() == name)),
                about: about.unwrap_or_default(),
                text: text.unwrap_or_default(),
                unseen,
            };
            // The node searches only the stored text, and the table shows a reworded one.
            let searches_here = !context.out.json && !filter.text.is_empty();
            let mut alerts = if searches_here {
                let others = AlertFilter { text: String::new(), ..filter.clone() };
                client.alert_list(Some(others), Some(ALERTS_LIMIT)).await?
            } else {
                client.alert_list(Some(filter.clone()), limit).await?
            };
            let events = events_of(context, &client, &alerts).await;
            if searches_here {
                alerts.retain(|alert| stored_text::alert_contains_with(alert, &events, &filter.text));
                alerts.drain(..alerts.len().saturating_sub(limit.unwrap_or(HISTORY_SHOWN)));
            }
            context.out.show(&alerts, |alerts| render(alerts, &events, context.out.color))?;
        }
        AlertVerb::Seen { ids, all } => {
            let ids: BTreeSet<u64> = if all {
                let filter = AlertFilter { unseen: true, ..AlertFilter::default() };
                let unseen = client.alert_list(Some(filter), Some(ALERTS_LIMIT)).await?;
                unseen.iter().map(|alert| alert.id).filter(|id| *id > 0).collect()
            } else {
                ids.into_iter().collect()
            };
            let message = format!("{} acknowledged", if ids.len() == 1 { "alert" } else { "alerts" });
            show_accepted(context, client.alert_seen(ids).await?, &message)?;
        }
        AlertVerb::Test => {
            // A mail may take longer than a request usually may.
            let tried = client.patient().await?.alert_test().await?;
            context.out.show(&tried, |tried| render_test_results(tried, context.out.color))?;
            if tried.iter().any(|one| !one.works) {
                return Ok(ExitCode::FAILURE);
            }
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// The events that word these alerts. `--json` prints the stored sentences, and needs none.
pub(super) async fn events_of(context: &Context, client: &Client, alerts: &[Alert]) -> EventLog {
    match alerts.iter().map(|alert| alert.id).min() {
        Some(first) if !context.out.json => client.events(None, Some(first)).await,
        _ => EventLog::default(),
    }
}

/// Renders alerts as a table.
#[must_use]
pub fn render(alerts: &[Alert], events: &EventLog, color: bool) -> String {
    if alerts.is_empty() {
        return "no alerts".to_owned();
    }
    let row = |alert: &Alert| {
        let (level, style) = match alert.severity {
            _ if alert.over => ("resolved", Style::Good),
            Severity::Info => ("info", Style::Plain),
            Severity::Warning => ("warning", Style::Warn),
            Severity::Error => ("error", Style::Bad),
        };
        // An alert has no ID until it has reached the registry.
        let id = if alert.id == 0 { "-".to_owned() } else { alert.id.to_string() };
        let seen = alert.seen.as_ref().map_or_else(String::new, |seen| seen.by.clone());
        vec![
            id.into(),
            time_text(alert.at).into(),
            Cell::new(level, style),
            alert.server.to_string().into(),
            events.of_alert(alert).english().into(),
            alert.code.clone().into(),
            seen.into(),
        ]
    };
    let rows: Vec<_> = alerts.iter().map(row).collect();
    table(&["ID", "TIME", "LEVEL", "SERVER", "MESSAGE", "CODE", "SEEN BY"], &rows, color)
}

fn render_test_results(tried: &[NotificationTestResult], color: bool) -> String {
    let rows: Vec<_> = tried
        .iter()
        .map(|one| {
            let state =
                if one.works { Cell::new("sent", Style::Good) } else { Cell::new("failed", Style::Bad) };
            vec![one.outlet.clone().into(), state, one.said.clone().into()]
        })
        .collect();
    table(&["CHANNEL", "RESULT", "RESPONSE"], &rows, color)
}
