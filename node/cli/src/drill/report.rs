//! A drill's report, and its files. `--json` prints it. Times are milliseconds from the client's start.

use std::{
    fs::{self, File},
    io::{self, Write as _},
    path::{Path, PathBuf},
};

use serde::Serialize;
use tasuki_app::{AppError, wall_now};
use tasuki_core::{
    drill::{
        conductor::{Conductor, DrillProblem},
        outage::ClientOutage,
        plan::DrillPlan,
        progress::DrillProgress,
    },
    ids::{GroupName, Revision, ServerName},
    registry::state::GroupState,
    time::WallTime,
};

use super::{html, text::seconds};

/// What happened in a drill.
pub(super) struct Course {
    pub(super) id: Revision,
    pub(super) began_ms: u64,
    pub(super) length_ms: u64,
    pub(super) conductor: Conductor,
    /// The last that was seen.
    pub(super) progress: DrillProgress,
    pub(super) events: Vec<Event>,
    pub(super) outages: Vec<ClientOutage>,
    pub(super) counts_restored: bool,
    /// Why the end is not in the registry.
    pub(super) end_error: Option<String>,
}

/// A change, at the time when the command saw it.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Event {
    pub(super) at_ms: u64,
    pub(super) lane: Lane,
    pub(super) tone: Tone,
    pub(super) text: String,
}

/// The subject of an event.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "kind", content = "name", rename_all = "snake_case")]
pub(super) enum Lane {
    Drill,
    Server(ServerName),
    Group(GroupName),
}

#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Tone {
    Up,
    Changing,
    Down,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Outcome {
    Passed,
    Aborted,
    Interrupted,
}

#[derive(Debug, Serialize)]
pub(super) struct Report {
    /// The revision that began the drill.
    pub(super) id: Revision,
    pub(super) started_at: WallTime,
    pub(super) outcome: Outcome,
    pub(super) problem: Option<String>,
    pub(super) plan: DrillPlan,
    /// The machine that acted as the client.
    pub(super) measured_from: String,
    /// The sum of `outages`; `None` without a probe.
    pub(super) outage_ms: Option<u64>,
    /// The outages that began before the restoration.
    pub(super) outages: Vec<ClientOutage>,
    pub(super) restore_outages: Vec<ClientOutage>,
    /// From the drill's beginning until the cluster reported the groups as online again.
    pub(super) recovered_after_ms: Option<u64>,
    pub(super) placement_restored: bool,
    pub(super) fail_counts_restored: bool,
    /// What the operator has to do or wait for.
    pub(super) left_to_do: Vec<String>,
    /// Limits of the measurement.
    pub(super) notes: Vec<String>,
    pub(super) length_ms: u64,
    pub(super) events: Vec<Event>,
    pub(super) html_file: String,
    pub(super) json_file: String,
}

impl Report {
    pub(super) fn new(plan: DrillPlan, measured_from: String, course: Course, files: &ReportFiles) -> Self {
        let Course { conductor, progress, began_ms, length_ms, .. } = &course;
        let restoring_ms = conductor.restoring_ms.unwrap_or(u64::MAX);
        // After an abort the fault's outage may begin later than the restoration, but not later than the recovery.
        let split_ms = conductor.recovered_ms.map_or(u64::MAX, |recovered| recovered.max(restoring_ms));
        let counted = course.outages.iter().copied().filter(|one| one.from_ms + one.length_ms > *began_ms);
        let (outages, restore_outages): (Vec<_>, Vec<_>) = counted.partition(|one| one.from_ms < split_ms);
        let silence_ms = if plan.fault.loses_server() { plan.lasts_ms } else { 0 };
        let silent_for = conductor.injected_ms.map_or(0, |at| (at + silence_ms).saturating_sub(*length_ms));
        Self {
            id: course.id,
            started_at: WallTime(wall_now().0.saturating_sub(*length_ms)),
            outcome: match conductor.problem {
                None => Outcome::Passed,
                Some(DrillProblem::Interrupted) => Outcome::Interrupted,
                Some(_) => Outcome::Aborted,
            },
            problem: conductor.problem.as_ref().map(ToString::to_string),
            outage_ms: plan.probe.as_ref().map(|_| total(&outages)),
            recovered_after_ms: conductor.recovered_ms.map(|at| at.saturating_sub(*began_ms)),
            placement_restored: progress.restored && silent_for == 0,
            fail_counts_restored: course.counts_restored,
            left_to_do: left_to_do(&plan, &course, silent_for),
            notes: notes(&plan, &measured_from),
            length_ms: *length_ms,
            html_file: files.html.0.display().to_string(),
            json_file: files.json.0.display().to_string(),
            events: course.events.clone(),
            outages,
            restore_outages,
            measured_from,
            plan,
        }
    }
}

pub(super) fn total(outages: &[ClientOutage]) -> u64 {
    outages.iter().map(|one| one.length_ms).sum()
}

fn left_to_do(plan: &DrillPlan, course: &Course, silent_for: u64) -> Vec<String> {
    let (progress, server, mut left) = (&course.progress, &plan.server, Vec::new());
    if silent_for > 0 {
        left.push(format!(
            "The fault on {server} ends by itself in {}; a takeover may follow.",
            seconds(silent_for)
        ));
    } else if !progress.server_ready && plan.fencing.is_empty() {
        left.push(format!("{server} has not rejoined; see its log."));
    } else if !progress.server_ready {
        left.push(format!(
            "{server} has not rejoined; see `tasuki fence status`, and power it on if it is off."
        ));
    }
    if !progress.not_restarted.is_empty() {
        left.push(format!("{server} restarts {} if its processes are still missing.", plan.group));
    }
    for one in &progress.groups {
        let (group, home) = (&one.group, &one.home);
        match &one.server {
            Some(now) if one.state == GroupState::Online && now == home => {}
            Some(now) if one.state == GroupState::Online => {
                left.push(format!(
                    "{group} runs on {now}; `tasuki group move {group} --to {home}` moves it back."
                ));
            }
            _ => left.push(format!("{group} is {}; see `tasuki explain {group}`.", one.state)),
        }
    }
    if let Some(error) = &course.end_error {
        left.push(format!(
            "The end was not recorded ({error}); the next drill must wait until this one expires."
        ));
    }
    left
}

fn notes(plan: &DrillPlan, measured_from: &str) -> Vec<String> {
    let Some(probe) = &plan.probe else {
        return vec!["Nothing was measured from outside; `--probe` names a target.".to_owned()];
    };
    let mut notes = Vec::new();
    if probe.is_ping() {
        notes
            .push("A ping shows only that the address is up; `--probe` names the service itself.".to_owned());
    }
    let successor = plan.affected.first().and_then(|one| one.to.as_ref());
    if successor.is_some_and(|to| to.as_str() == measured_from) {
        notes.push(format!(
            "The client is on {measured_from}, the group's next server, so the figure omits the time that other \
             machines need to learn the address's new place."
        ));
    }
    notes
}

/// Created before the fault, so that no drill runs whose report cannot be written.
pub(super) struct ReportFiles {
    html: (PathBuf, File),
    json: (PathBuf, File),
}

impl ReportFiles {
    pub(super) fn create(directory: &Path, plan: &DrillPlan) -> Result<Self, AppError> {
        let group = plan.group.as_str().replace(|c: char| !c.is_alphanumeric() && c != '-', "_");
        let time = wall_now().to_string().replace(|c: char| !c.is_ascii_alphanumeric(), "");
        let create = |extension: &str| {
            let path = directory.join(format!("drill-{group}-{}-{time}.{extension}", plan.fault));
            File::create_new(&path).map_err(|error| file_error(&path, &error)).map(|file| (path, file))
        };
        Ok(Self { html: create("html")?, json: create("json")? })
    }

    pub(super) fn write(&self, report: &Report) -> Result<(), AppError> {
        let json =
            serde_json::to_string_pretty(report).map_err(|error| AppError::Failed(error.to_string()))?;
        for ((path, file), text) in [(&self.html, html::page(report)), (&self.json, json)] {
            let mut file: &File = file;
            writeln!(file, "{text}").map_err(|error| file_error(path, &error))?;
        }
        Ok(())
    }

    /// For a drill that has not begun.
    pub(super) fn remove(self) {
        for (path, _) in [self.html, self.json] {
            let _an_empty_file_is_harmless = fs::remove_file(path);
        }
    }
}

fn file_error(path: &Path, error: &io::Error) -> AppError {
    AppError::File(format!("{}: {error}", path.display()))
}
