//! The wording of a drill's plan and result, for the terminal and the HTML report.

use tasuki_core::drill::{outage::ClientOutage, plan::DrillPlan, record::DrillFault};

use super::report::{Outcome, Report, total};
use crate::output::{Cell, Style, table};

pub(super) const GROUP_HEADING: [&str; 4] = ["GROUP", "FROM", "TO", "FORECAST"];

pub(super) fn seconds(ms: u64) -> String {
    format!("{}.{:02} s", ms / 1000, ms % 1000 / 10)
}

/// What the fault does, with any fencing.
pub(super) fn fault(plan: &DrillPlan) -> Vec<String> {
    let (DrillPlan { group, server, .. }, lasts) = (plan, plan.lasts_ms.div_ceil(1000));
    let mut lines = vec![match plan.fault {
        DrillFault::Move => format!("{group} is moved away from {server}, with an orderly stop."),
        DrillFault::Service => format!(
            "The processes of {group} on {server} are killed. If nothing restarts them within {lasts} s, {server} does."
        ),
        DrillFault::Kill => {
            format!("The node and the resources of {server} are killed. It rejoins after {lasts} s.")
        }
        DrillFault::Cut => {
            format!("{server} drops all heartbeats and Raft traffic for {lasts} s, and then rejoins.")
        }
    }];
    if !plan.fencing.is_empty() {
        let devices: Vec<&str> = plan.fencing.iter().map(|device| device.as_str()).collect();
        lines.push(format!(
            "{server} WILL BE FENCED ({}). If that powers it off, it stays off until you power it on, unless the device has action = \"reboot\".",
            devices.join(", ")
        ));
    }
    lines
}

/// One row for each affected group, under [`GROUP_HEADING`].
pub(super) fn group_rows(plan: &DrillPlan) -> impl Iterator<Item = [String; 4]> {
    plan.affected.iter().map(|one| {
        let to = match &one.to {
            Some(to) => to.to_string(),
            None if plan.fault == DrillFault::Service => "as its recovery decides".to_owned(),
            None => format!("waits for {}", one.from),
        };
        [one.group.to_string(), one.from.to_string(), to, one.downtime_ms.map_or("-".to_owned(), seconds)]
    })
}

pub(super) fn plan(plan: &DrillPlan, host: &str, color: bool) -> String {
    let rows: Vec<Vec<Cell>> =
        group_rows(plan).map(|row| row.into_iter().map(Cell::from).collect()).collect();
    let client = match &plan.probe {
        Some(probe) => format!("A client on {host} measures the outage of {}.", probe.target),
        None => "The outage will not be measured from outside; `--probe` names a target.".to_owned(),
    };
    format!(
        "{}\n\n{}\n{client}\nAfterwards the groups move back if they have left, which interrupts them again.\n",
        Style::Warn.paint(&fault(plan).join("\n"), color),
        table(&GROUP_HEADING, &rows, color),
    )
}

pub(super) fn headline(report: &Report) -> String {
    let title = format!("Drill of {} ({})", report.plan.group, report.plan.fault);
    match &report.problem {
        None => format!("{title} passed"),
        Some(_) if report.outcome == Outcome::Interrupted => format!("{title} was interrupted"),
        Some(problem) => format!("{title} was aborted: {problem}"),
    }
}

/// The results, each with its label.
pub(super) fn results(report: &Report) -> Vec<(&'static str, String)> {
    let mut rows = Vec::new();
    if let Some(probe) = &report.plan.probe {
        rows.push(("outage", outage(&report.outages)));
        rows.push(("client", format!("{} from {}", probe.target, report.measured_from)));
    } else {
        rows.push(("outage", "not measured".to_owned()));
    }
    let recovered = report.recovered_after_ms.map(|ms| format!("{} after the drill began", seconds(ms)));
    rows.push(("online again", recovered.unwrap_or_else(|| "not seen".to_owned())));
    if !report.restore_outages.is_empty() {
        rows.push(("moving back", outage(&report.restore_outages)));
    }
    let restored = |done: bool| if done { "restored" } else { "not restored" }.to_owned();
    rows.push(("placement", restored(report.placement_restored)));
    rows.push(("fail counts", restored(report.fail_counts_restored)));
    rows
}

fn outage(outages: &[ClientOutage]) -> String {
    let sum = |of: fn(&ClientOutage) -> u64| seconds(outages.iter().map(of).sum());
    let length = seconds(total(outages));
    let bounds = format!("between {} and {}", sum(|one| one.at_least_ms), sum(|one| one.at_most_ms));
    match outages {
        [] => "none".to_owned(),
        [.., last] if !last.ended => format!("{length}, and not over when the drill ended"),
        [_] => format!("{length} ({bounds})"),
        _ => format!("{length} in {} parts ({bounds})", outages.len()),
    }
}

pub(super) fn summary(report: &Report, is_written: bool, color: bool) -> String {
    let style = if report.outcome == Outcome::Passed { Style::Good } else { Style::Bad };
    let mut rows = results(report);
    if is_written {
        rows.extend([("report", report.html_file.clone()), ("", report.json_file.clone())]);
    }
    let mut lines = vec![String::new(), style.paint(&headline(report), color)];
    lines.extend(rows.iter().map(|(label, value)| format!("  {label:<13} {value}")));
    lines.extend(report.notes.iter().map(|note| Style::Dim.paint(note, color)));
    lines.extend(report.left_to_do.iter().map(|left| Style::Warn.paint(left, color)));
    lines.join("\n")
}
