//! `tasuki.v1.Incident`: faults and their outages.

use tasuki_app::{
    AppError,
    incidents::{IncidentReport, OutageReport},
};
use tasuki_core::incidents::Status;

use super::{calls::HandlerTable, convert::OnWire as _, pages::Paging};
use crate::{client::Client, wire};

calls! {
    /// One incident with its outages and alerts.
    fn incident_show(id: u64) -> IncidentReport = ShowIncidentRequest, |app, by| app.incident_show(&by, id);
}

pub(super) fn serve_list(served: &mut HandlerTable) {
    served.answer("incident_list", |app, by, request| async move {
        let wire::paged::ListIncidentsRequest { open, limit, page_size, page_token } = request;
        let paging = Paging::new("incidents", page_size, &page_token)?;
        let incidents = app.incident_list(&by, open, paging.limit(limit)?)?;
        // The answering server's own incident has the id 0, and is the newest.
        Ok(paging.cut(incidents, |incident| (incident.id == 0, incident.id)))
    });
}

impl Client {
    /// The newest incidents, oldest first.
    ///
    /// # Errors
    /// If the node returns an error or is unreachable.
    pub async fn incident_list(
        &self,
        open: bool,
        limit: Option<usize>,
    ) -> Result<Vec<IncidentReport>, AppError> {
        self.ask(wire::ListIncidentsRequest { open, limit: limit.into_wire() }).await
    }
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
wrapped! {
    Vec<IncidentReport> = ListIncidentsResponse { incidents }
    (Vec<IncidentReport>, String) = PagedListIncidentsResponse { incidents, next_page_token }
}
spelled! { Status }
