//! `tasuki.v1.Incident`: faults and their outages.

use tasuki_app::incidents::{IncidentReport, OutageReport};
use tasuki_core::incidents::Status;

calls! {
    /// The newest incidents, oldest first.
    fn incident_list(open: bool, limit: Option<usize>) -> Vec<IncidentReport> = ListIncidentsRequest,
        |app, by| app.incident_list(&by, open, limit);
    /// One incident with its outages and alerts.
    fn incident_show(id: u64) -> IncidentReport = ShowIncidentRequest, |app, by| app.incident_show(&by, id);
}

messages! {
    IncidentReport = IncidentRecord {
        id, status, severity, kind, code, headline, cause, did, next, outage_ms, reopened, groups, affected, down,
        servers, outages, alerts; since = since_ms, opened = opened_ms, resolved = resolved_ms
    }
    OutageReport = IncidentOutage {
        group, from, to, length_ms; since = since_ms, detected = detected_ms, assigned = assigned_ms,
        online = online_ms, checked = checked_ms, until = until_ms
    }
}
wrapped! { Vec<IncidentReport> = ListIncidentsResponse { incidents } }
spelled! { Status }
