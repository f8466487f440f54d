//! Lists the configurations that the registry keeps, so that an operator can choose one to compare or to restore.

use std::iter;

use serde::Serialize;
use tasuki_core::{ids::Revision, time::WallTime};

use crate::{App, AppError, Caller, Role, config::differences, secrets};

/// One configuration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct KeptConfig {
    pub revision: Revision,
    pub at: WallTime,
    pub author: String,
    /// Compared with the configuration before it.
    pub changes: Vec<KeptConfigChange>,
}

/// A [`ConfigDifference`](differences::ConfigDifference) that a client can own.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct KeptConfigChange {
    pub path: String,
    pub change: String,
}

impl App {
    /// The kept configurations, oldest first. The last one is active.
    ///
    /// # Errors
    /// Not allowed, no quorum.
    #[doc(hidden)]
    pub async fn config_history(&self, by: &Caller) -> Result<Vec<KeptConfig>, AppError> {
        by.must_be(Role::Viewer)?;
        let state = self.read().await?;
        let earlier = iter::once(None).chain(state.versions.iter().map(Some));
        let kept = state.versions.iter().zip(earlier).map(|(version, earlier)| {
            let found = earlier.map(|earlier| {
                let [old, new] = [earlier, version].map(|it| secrets::shown_to(by, &it.config));
                differences::between(&old, &new)
            });
            let changes = found.into_iter().flatten();
            KeptConfig {
                revision: version.revision,
                at: version.at,
                author: version.author.to_string(),
                changes: changes
                    .map(|it| KeptConfigChange { path: it.path, change: it.change.to_owned() })
                    .collect(),
            }
        });
        Ok(kept.collect())
    }
}
