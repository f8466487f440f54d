//! `tasuki check`: one line and an exit code, for monitoring systems.

use std::{fmt::Write as _, process::ExitCode, time::Duration};

use clap::{Arg, ArgAction};
use serde_json::json;
use tasuki_app::{
    AppError,
    health::{Health, HealthLevel},
    observation::losses_survived,
    status::ClusterStatus,
};
use tasuki_core::registry::state::{GroupState, MonitorState, Target};
use tokio::time::timeout;

use super::{Context, output::Style};

/// Shorter than the usual timeout of monitoring systems, so that they get a reason instead.
const CHECK_TIMEOUT: Duration = Duration::from_secs(8);
/// The exit code of a Nagios plugin that could not check.
const UNKNOWN: u8 = 3;

/// `--now` is no field of the command, because other programs construct its variant.
pub(crate) fn now_flag() -> Arg {
    let help = "First have every server rehearse its starts and try its fencing devices";
    Arg::new("now").long("now").action(ArgAction::SetTrue).help(help)
}

/// `check --now`. What no rehearsal could decide goes to standard error, so that the result stays one line.
pub(crate) async fn rehearse(context: &Context, nagios: bool) -> Result<ExitCode, AppError> {
    let client = context.connect().await?;
    context.out.say("waiting for every server's rehearsal");
    for server in client.cluster_rehearse().await? {
        context.out.say(&format!("{server} has not finished yet, so its last result counts"));
    }
    for finding in client.cluster_report().await?.rehearsals.iter().filter(|finding| !finding.failed) {
        context.out.say(&finding.text);
    }
    perform(context, nagios).await
}

pub(super) async fn perform(context: &Context, nagios: bool) -> Result<ExitCode, AppError> {
    let asked = timeout(CHECK_TIMEOUT, async { context.connect().await?.cluster_report().await });
    let report = match asked.await {
        Ok(Ok(report)) => Ok(report),
        Ok(Err(error)) => Err(format!("{error} ({})", error.code())),
        Err(_) => Err(format!("the node did not answer within {CHECK_TIMEOUT:?}")),
    };
    let out = context.out;
    let health = match &report {
        Ok(report) => tasuki_render::report_health(report, out.json),
        Err(why) => Health::only(HealthLevel::Critical, why.clone()),
    };
    match report {
        _ if !nagios => out.line(&health, |health| line(health, out.color))?,
        Ok(report) => {
            let data = performance_data(&report.status);
            let values: serde_json::Map<_, _> =
                data.iter().map(|(label, value, _)| ((*label).to_owned(), json!(value))).collect();
            let value = json!({ "level": health.level, "because": health.because, "performance": values });
            out.line(&value, |_| nagios_line(&line(&health, out.color), &data))?;
        }
        Err(why) => {
            let value = json!({ "level": "unknown", "because": health.because });
            out.line(&value, |_| nagios_line(&labelled("UNKNOWN", Style::Warn, &why, out.color), &[]))?;
            return Ok(ExitCode::from(UNKNOWN));
        }
    }
    Ok(ExitCode::from(health.level as u8))
}

/// Formats the level and the reasons as a single line, even if a reason contains line breaks.
#[must_use]
pub fn line(health: &Health, color: bool) -> String {
    let (label, style) = match health.level {
        HealthLevel::Ok => ("OK", Style::Good),
        HealthLevel::Warning => ("WARNING", Style::Warn),
        HealthLevel::Critical => ("CRITICAL", Style::Bad),
    };
    labelled(label, style, &health.because.join("; "), color)
}

fn labelled(label: &str, style: Style, text: &str, color: bool) -> String {
    format!("{}: {}", style.paint(label, color), text.split_whitespace().collect::<Vec<_>>().join(" "))
}

/// A label, its value and its maximum.
type Datum = (&'static str, usize, usize);

fn performance_data(status: &ClusterStatus) -> [Datum; 5] {
    let votes = &status.survival;
    let wanted = || status.groups.iter().filter(|group| group.target == Target::Online);
    // Without quorum, the state of the groups is not known.
    let online = wanted().filter(|group| status.confirmed && group.state == GroupState::Online);
    let failing = (status.monitors.iter())
        .filter(|monitor| matches!(monitor.state, MonitorState::Caution | MonitorState::Error));
    [
        ("quorate", status.confirmed.into(), 1),
        ("voters_up", votes.voters_up as usize, votes.voters as usize),
        ("losses_survived", losses_survived(votes) as usize, votes.voters as usize / 2),
        ("groups_online", online.count(), wanted().count()),
        ("monitors_failing", failing.count(), status.monitors.len()),
    ]
}

/// A `|` begins the performance data, so a program's output must not bring its own.
fn nagios_line(text: &str, data: &[Datum]) -> String {
    let mut line = text.replace('|', "/") + if data.is_empty() { "" } else { " |" };
    for (label, value, max) in data {
        let _ = write!(line, " {label}={value};;;0;{max}");
    }
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reason_cannot_forge_performance_data() {
        let health = Health::only(HealthLevel::Critical, "db is Error (a | quorate=0\nb)".to_owned());
        let text = nagios_line(&line(&health, false), &[("quorate", 1, 1)]);
        assert_eq!(text, "CRITICAL: db is Error (a / quorate=0 b) | quorate=1;;;0;1");
    }
}
