//! The operator's permission to promote this replica although it lacks commits.

use std::{fs, time::UNIX_EPOCH};

use tasuki_core::postgresql::{Record, promotion::Permission};

use super::{Marker, Postgres};
use crate::{Result, files};

impl Postgres<'_> {
    pub fn permit_promotion(&self, record: Option<&Record>) -> Result<()> {
        files::write(&self.marker(Marker::ForcePromotion), &Permission::scope(record))?;
        Ok(())
    }

    /// Removes a permission that is older than commits of a primary, and gives a touched file its scope.
    pub fn review_permission(&self, record: Option<&Record>) -> Result<()> {
        let file = self.marker(Marker::ForcePromotion);
        let Ok(metadata) = fs::metadata(&file) else { return Ok(()) };
        // Root may have touched it.
        let scope = files::read(&file).ok().flatten().unwrap_or_default();
        let written = metadata.modified()?.duration_since(UNIX_EPOCH).unwrap_or_default();
        let permission = Permission::new(&scope, written);
        if !permission.holds(record, &self.parameters.server) {
            files::remove(&file)?;
        } else if scope.is_empty() {
            files::remove(&file)?;
            self.permit_promotion(record)?;
        }
        Ok(())
    }
}
