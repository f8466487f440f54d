//! What the actors need to keep planned work quiet, and to resolve the alerts of an earlier node or leader.

pub use crate::alerts::{
    checked_service::is_service_online,
    derived::overdue::overdue_alerts,
    reporting::{OwnFindings, RECHECK_TIME, TieBreakReports, path_alert_delay},
};
