//! What the actors need to keep planned work quiet, and to resolve the alerts of an earlier node or leader.

pub use crate::alerts::{
    derived::overdue::overdue_alerts,
    reporting::{OwnFindings, PathAlert, RECHECK_TIME, TieBreakReports},
};
