//! Backs up the registry, and restores the desired state from a backup.

use std::time::Duration;

use tasuki_core::registry::{Key, Level, desired_state::DesiredState};

use super::{
    App, AppError, Caller, Role,
    config::{parse_change, text::ConfigSource},
    plan::PlanScenario,
    versions::{Rollback, current_config, diff_configs},
    votes, wall_now,
};
use crate::local::backups::Backup;

/// How long to wait for the members of a new cluster to report the feature level that a restore needs.
const LEVEL_TIMEOUT: Duration = Duration::from_secs(5);

impl App {
    /// The registry as applied on this server, in the backup file format. Includes all secrets.
    ///
    /// # Errors
    /// Not allowed, or there is no registry yet.
    pub fn registry_backup(&self, by: &Caller) -> Result<Vec<u8>, AppError> {
        by.must_be(Role::Admin)?;
        let backup = Backup::of(&self.applied(), &self.node.status().server, wall_now());
        let backup = backup.ok_or_else(|| AppError::Failed("the registry is still empty".to_owned()))?;
        backup
            .written()
            .map_err(|error| AppError::Failed(format!("cannot serialise the registry as JSON: {error}")))
    }

    /// Shows the effect of a restore, and applies it if `confirmed`. Restores the configuration `text`, which
    /// every server validates first, and which groups are online. Runtime state is unchanged (R35).
    ///
    /// # Errors
    /// Not allowed, no quorum, an invalid configuration, or a refusal by the registry or a server.
    pub async fn registry_restore(
        &self,
        by: &Caller,
        text: &str,
        file: &str,
        desired_state: Option<DesiredState>,
        confirmed: bool,
    ) -> Result<Rollback, AppError> {
        by.must_be(Role::Admin)?;
        let desired_state = desired_state.ok_or_else(|| {
            AppError::Invalid("`wishes` is missing: it specifies which groups are online".to_owned())
        })?;
        let mut state = self.node.read().await?;
        let (config, warnings) = parse_change(text, file, state.config().as_ref())?;
        if state.is_soon_at(Level::ACCESS) {
            let mut states = self.node.watch();
            let level_reached = states.wait_for(|state| state.level() >= Level::ACCESS);
            // After a timeout, the refusal names the members that have not reported.
            let _ = tokio::time::timeout(LEVEL_TIMEOUT, level_reached).await;
            state = self.node.read().await?;
        }
        votes::ensure_same_files(&state, &config)?;
        let stored = config.clone().at_level(state.level());
        let diff = diff_configs(&current_config(&state)?, &stored, "now", file);
        let scenario = PlanScenario {
            config: Some(stored),
            wishes: Some(desired_state.clone()),
            ..PlanScenario::default()
        };
        let plan = self.plan_forecast(by, &scenario).await?;
        let read = vec![(Key::Configuration, state.revision_of(&Key::Configuration))];
        let wanted = ConfigSource::Again(text, &desired_state);
        let push = self.adopt_from(by, &state, config, warnings, !confirmed, read, wanted).await?;
        Ok(Rollback { diff, plan, push })
    }
}
