//! What the actors need to raise late alerts, and to resolve those of an earlier node or leader.

pub use crate::alerts::{
    derived::overdue::overdue_alerts,
    reporting::{OwnFindings, RECHECK_TIME, TieBreakReports, path_alert_delay},
};
