//! The operator's permission to promote this replica although it lacks commits.

use std::{fs, time::UNIX_EPOCH};

use tasuki_core::postgresql::{
    Record,
    promotion::{permission_holds, permission_scope},
};

use super::{Marker, Postgres};
use crate::{Result, files, registry::Snapshot};

impl Postgres<'_> {
    pub fn permit_promotion(&self, record: Option<&Record>) -> Result<()> {
        files::write(&self.marker(Marker::ForcePromotion), &permission_scope(record))?;
        Ok(())
    }

    /// Removes a permission that is older than commits of a primary, and gives any other the current scope.
    pub fn review_permission(&self, snapshot: &Snapshot) -> Result<()> {
        let file = self.marker(Marker::ForcePromotion);
        let Ok(metadata) = fs::metadata(&file) else { return Ok(()) };
        // Root may have touched it, so that it can be replaced but not read.
        let (scope, record) = (files::read(&file).ok().flatten().unwrap_or_default(), snapshot.record());
        if scope == permission_scope(record) {
            return Ok(());
        }
        let written = metadata.modified()?.duration_since(UNIX_EPOCH).unwrap_or_default();
        let is_later = written.as_millis() >= snapshot.recorded_at.0.into();
        files::remove(&file)?;
        if record.is_none_or(|record| permission_holds(record, &self.parameters.server, &scope, is_later)) {
            self.permit_promotion(record)?;
        }
        Ok(())
    }
}
