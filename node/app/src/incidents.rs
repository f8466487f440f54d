//! Lists and shows the cluster's incidents. `--json` prints these types.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tasuki_core::{
    ids::{GroupName, ServerName},
    incidents::{Description, Incident, Outage, Phase, Status, describe_in},
    internal::verdict::is_web_manager,
    registry::{
        State,
        alerts::{Alert, Severity},
    },
    time::WallTime,
};

use super::{App, AppError, Caller, Role, error::Exit, registry::HISTORY_SHOWN, wall_now};

/// One incident, with its texts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IncidentReport {
    /// Zero for the incident of a server that has no quorum now.
    pub id: u64,
    pub status: Status,
    pub severity: Severity,
    /// The stable name of its cause, such as `server-lost`.
    pub kind: String,
    /// The code of the page about its cause.
    pub code: String,
    /// One line that says whether the services run.
    pub headline: String,
    /// It may end with the output of a program.
    pub cause: String,
    /// What the cluster did.
    pub did: Vec<String>,
    /// What the cluster will do, or an operator must.
    pub next: String,
    /// When the trouble began.
    pub since: WallTime,
    /// When the cluster recorded it.
    pub opened: WallTime,
    pub resolved: Option<WallTime>,
    /// The time during which at least one group was down.
    pub outage_ms: u64,
    pub reopened: u32,
    /// The first ten affected groups.
    pub groups: Vec<GroupName>,
    /// The number of affected groups.
    pub affected: u32,
    /// How many of them are down now.
    pub down: u32,
    /// The servers that were lost or had no lease.
    pub servers: Vec<ServerName>,
    /// Its outages that are still kept. Empty in a list.
    pub outages: Vec<OutageReport>,
    /// Its alerts that are still kept. Empty in a list.
    pub alerts: Vec<Alert>,
}

/// The phases of one group's outage; see [`Outage`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OutageReport {
    pub group: GroupName,
    pub from: Option<ServerName>,
    /// The server on which it came online, or else the last that was given it.
    pub to: Option<ServerName>,
    pub since: WallTime,
    pub detected: WallTime,
    pub assigned: Option<WallTime>,
    pub online: Option<WallTime>,
    pub checked: Option<WallTime>,
    pub until: Option<WallTime>,
    pub length_ms: u64,
}

fn millis(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}

impl OutageReport {
    fn of(outage: &Outage, now: WallTime) -> Self {
        let at = |phase: &Option<Phase>| phase.as_ref().map(|phase| phase.at);
        Self {
            group: outage.group.clone(),
            from: outage.from.clone(),
            to: outage.online.as_ref().or(outage.assigned.as_ref()).map(|phase| phase.server.clone()),
            since: outage.since,
            detected: outage.detected.at,
            assigned: at(&outage.assigned),
            online: at(&outage.online),
            checked: at(&outage.checked),
            until: outage.until,
            length_ms: millis(outage.length(now)),
        }
    }
}

impl IncidentReport {
    /// Without its outages and alerts.
    #[must_use]
    pub fn of(state: &State, incident: &Incident, now: WallTime) -> Self {
        let Description { headline, cause, did, next } =
            describe_in(crate::wording::current(), state, incident, now);
        let mut groups = incident.groups.clone();
        groups.sort_by_key(|group| is_web_manager(group.as_str()));
        Self {
            id: incident.id,
            status: incident.status(),
            severity: incident.severity(),
            kind: incident.cause.word().to_owned(),
            code: incident.code().to_owned(),
            headline,
            cause,
            did,
            next,
            since: incident.since,
            opened: incident.opened,
            resolved: incident.resolved,
            outage_ms: millis(incident.outage(now)),
            reopened: incident.reopened,
            groups,
            affected: incident.affected,
            down: incident.down,
            servers: incident.servers.keys().cloned().collect(),
            outages: Vec::new(),
            alerts: Vec::new(),
        }
    }
}

impl App {
    /// The newest incidents, oldest first. Without quorum, returns this server's copy and its own incident.
    ///
    /// # Errors
    /// Not allowed.
    pub fn incident_list(
        &self,
        by: &Caller,
        open: bool,
        limit: Option<usize>,
    ) -> Result<Vec<IncidentReport>, AppError> {
        by.must_be(Role::Viewer)?;
        let (state, local, now) = (self.state_for_display(), self.node.local_incident(), wall_now());
        let mut all: Vec<&Incident> = state.incidents.all().chain(&local).collect();
        // An open incident is never left out for newer ones that are resolved.
        let mut surplus =
            if open { usize::MAX } else { all.len().saturating_sub(limit.unwrap_or(HISTORY_SHOWN)) };
        all.retain(|incident| {
            let is_left_out = surplus > 0 && incident.resolved.is_some();
            surplus -= usize::from(is_left_out);
            !is_left_out
        });
        let left_out = all.len().saturating_sub(limit.unwrap_or(usize::MAX));
        Ok(all[left_out..].iter().map(|incident| IncidentReport::of(&state, incident, now)).collect())
    }

    /// One incident with its outages and alerts.
    ///
    /// # Errors
    /// Not allowed, or no such incident.
    pub fn incident_show(&self, by: &Caller, id: u64) -> Result<IncidentReport, AppError> {
        by.must_be(Role::Viewer)?;
        let (state, local, now) = (self.state_for_display(), self.node.local_incident(), wall_now());
        let found = state.incidents.all().chain(&local).find(|incident| incident.id == id);
        let incident = found.ok_or_else(|| AppError::Coded {
            code: "TSK-1913".to_owned(),
            message: format!("there is no incident {id}"),
            remedy: "`tasuki incident list` shows the incidents and their numbers; the oldest are discarded"
                .to_owned(),
            exit: Exit::NotFound,
        })?;
        let attached =
            state.alerts.kept.iter().filter(|alert| state.incidents.of_alert(alert.id) == Some(id));
        Ok(IncidentReport {
            outages: state.incidents.outages_of(id).map(|outage| OutageReport::of(outage, now)).collect(),
            alerts: attached.map(|alert| Alert::clone(alert)).collect(),
            ..IncidentReport::of(&state, incident, now)
        })
    }
}
