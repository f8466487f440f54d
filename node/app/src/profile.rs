//! Shows this server's profile (its signed bootstrap configuration).

use super::{App, AppError, Caller, Role};

impl App {
    /// This server's copy of the profile with its signature; `None` when it has none yet.
    ///
    /// # Errors
    /// Not allowed.
    pub fn profile_show(&self, by: &Caller) -> Result<Option<String>, AppError> {
        by.must_be(Role::Viewer)?;
        Ok(self.node.profile())
    }
}
