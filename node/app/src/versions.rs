//! Diffs between configuration revisions, and rollback.

use serde::{Deserialize, Serialize};
use tasuki_core::{config::ClusterConfig, ids::Revision, registry::State};

use super::{
    App, AppError, Caller, Role,
    config::{Push, text::restore_defaults},
    difference::unified,
    error::Exit,
    plan::{Plan, PlanScenario},
    secrets,
};

/// The result of a rollback, or of its dry run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rollback {
    /// The diff from the current configuration.
    pub diff: String,
    /// The forecast.
    pub plan: Plan,
    /// Each server's result.
    pub push: Push,
}

impl App {
    /// A unified diff of two configurations. `to` defaults to the current one.
    ///
    /// # Errors
    /// Not allowed, no quorum, or a configuration that is not kept.
    pub async fn config_diff(
        &self,
        by: &Caller,
        from: Revision,
        to: Option<Revision>,
    ) -> Result<String, AppError> {
        by.must_be(Role::Viewer)?;
        let state = self.read().await?;
        let old = config_at(&state, from)?;
        let (new, name) = match to {
            Some(to) => (config_at(&state, to)?, format!("revision {to}")),
            None => (current_config(&state)?, "now".to_owned()),
        };
        let (old, new) = (secrets::shown_to(by, &old), secrets::shown_to(by, &new));
        Ok(diff_configs(&old, &new, &format!("revision {from}"), &name))
    }

    /// Shows the effect of a rollback, and applies it as a new revision if `confirmed`. Runtime state,
    /// ownership and counters are unchanged (R35).
    ///
    /// # Errors
    /// Not allowed, no quorum, a configuration that is not kept or that the registry or a server refuses now.
    pub async fn config_rollback(
        &self,
        by: &Caller,
        revision: Revision,
        confirmed: bool,
    ) -> Result<Rollback, AppError> {
        by.must_be(Role::Admin)?;
        let state = self.node.read().await?;
        let mut config = config_at(&state, revision)?;
        if let Some(version) = state.version(revision) {
            config = restore_defaults(config, version);
        }
        let text = tasuki_config::to_toml(&config);
        let config = config.at_level(state.level());
        let diff = diff_configs(&current_config(&state)?, &config, "now", &format!("revision {revision}"));
        let scenario = PlanScenario { config: Some(config), ..PlanScenario::default() };
        let plan = self.plan_forecast(by, &scenario).await?;
        let file = format!("revision {revision}");
        let push = self.config_push(by, &text, &file, !confirmed).await?;
        Ok(Rollback { diff, plan, push })
    }
}

pub(super) fn diff_configs(
    old: &ClusterConfig,
    new: &ClusterConfig,
    old_name: &str,
    new_name: &str,
) -> String {
    unified(&tasuki_config::to_toml(old), &tasuki_config::to_toml(new), old_name, new_name)
}

pub(super) fn current_config(state: &State) -> Result<ClusterConfig, AppError> {
    state.config().ok_or_else(|| AppError::Failed("the registry has no configuration yet".to_owned()))
}

/// The configuration that was in force at a revision.
fn config_at(state: &State, revision: Revision) -> Result<ClusterConfig, AppError> {
    state.version(revision).map(|version| version.config.clone()).ok_or_else(|| {
        let kept: Vec<String> = state.versions.iter().map(|version| version.revision.to_string()).collect();
        AppError::Coded {
            code: "TSK-1725".to_owned(),
            message: format!(
                "the configuration of revision {revision} is not kept; available revisions: {}",
                kept.join(", ")
            ),
            remedy: "name one of these; `tasuki config history` shows who changed what".to_owned(),
            exit: Exit::NotFound,
        }
    })
}
