//! The action that rolls back to an earlier configuration.

use async_trait::async_trait;
use maud::html;
use tasuki_app::{App, AppError, Caller, Role, plan::PlanScenario};
use tasuki_core::ids::Revision;

use super::{ActionFields, ActionPreview, ConfirmOptions, WebAction};
use crate::{
    builder::push::{answers, consequences},
    forecast::{outcome, steps},
    language::t,
    page::PageContext,
};

pub struct RollbackAction {
    to: Revision,
}

impl RollbackAction {
    pub(super) fn parse(given: &ActionFields<'_>) -> Result<Self, AppError> {
        let version = given.required("version")?;
        let to = version
            .parse()
            .map_err(|_| AppError::Invalid(format!("{version:?} is not a revision number")))?;
        Ok(Self { to: Revision(to) })
    }
}

#[async_trait]
impl WebAction for RollbackAction {
    fn fields(&self) -> Vec<(&'static str, String)> {
        vec![("do", "rollback".to_owned()), ("version", self.to.to_string())]
    }

    fn command(&self) -> String {
        format!("config rollback {} --yes", self.to)
    }

    fn title(&self) -> String {
        t!("Roll back the configuration to revision {revision}", revision = self.to)
    }

    fn afterwards(&self) -> String {
        "/history".to_owned()
    }

    fn keeps_reason(&self) -> bool {
        false
    }

    fn has_force_flag(&self) -> bool {
        false
    }

    async fn foresee(&self, seen: &PageContext<'_>) -> Result<ActionPreview, AppError> {
        seen.by.must_be(Role::Admin)?;
        let planned = seen.app.config_rollback(seen.by, self.to, false).await?;
        let plan = &planned.plan;
        // Omits the times, which vary with past measurements.
        let then: Vec<_> = plan.steps.iter().map(|step| (&step.kind, &step.group, &step.server)).collect();
        let fingerprint =
            format!("{} {then:?} {:?} {:?}", planned.diff, planned.push.consequences, plan.down);
        let content = html! {
            h2 { (t!("Changes")) }
            pre.difference tabindex="0" { (planned.diff) }
            h2 { (t!("Effect")) }
            (consequences(&planned.push))
            (outcome(plan))
            (steps(plan))
            h2 { (t!("Result on each server")) }
            (answers(&planned.push))
        };
        let state = seen.app.applied();
        let (mut pictures, mut hazards) = (None, Vec::new());
        if let Some(version) = state.version(self.to) {
            pictures = Some(crate::picture::of_push(seen, plan, &version.config).await);
            let scenario = PlanScenario { config: Some(version.config.clone()), ..PlanScenario::default() };
            hazards = seen.app.hazards(seen.by, scenario.commands(&state)).await?;
        }
        Ok(ActionPreview { content, pictures, fingerprint, hazards, ..ActionPreview::default() })
    }

    async fn perform(&self, app: &App, by: &Caller, _: ConfirmOptions) -> Result<(), AppError> {
        app.config_rollback(by, self.to, true).await.map(drop)
    }
}
