//! The action that resets fail counts, so that recovery is tried again.

use async_trait::async_trait;
use tasuki_app::{App, AppError, Caller, Role};
use tasuki_core::ids::GroupName;

use super::{ActionFields, ActionPreview, ConfirmOptions, WebAction, render_effects, shell_quote};
use crate::{language::t, page::PageContext, requests::quoted};

/// Resets the fail counts of a group or a resource instance.
pub struct ResetAction {
    group: GroupName,
}

impl ResetAction {
    pub(super) fn parse(given: &ActionFields<'_>) -> Result<Self, AppError> {
        Ok(Self { group: given.required("group")?.into() })
    }
}

#[async_trait]
impl WebAction for ResetAction {
    fn fields(&self) -> Vec<(&'static str, String)> {
        vec![("do", "reset".to_owned()), ("group", self.group.to_string())]
    }

    fn command(&self) -> String {
        format!("group reset {}", shell_quote(self.group.as_str()))
    }

    fn title(&self) -> String {
        t!("Reset the fail counts of {group}", group = self.group)
    }

    fn afterwards(&self) -> String {
        format!("/group/{}", quoted(self.group.as_str()))
    }

    fn keeps_reason(&self) -> bool {
        false
    }

    async fn foresee(&self, seen: &PageContext<'_>) -> Result<ActionPreview, AppError> {
        seen.by.must_be(Role::Operator)?;
        let group = &self.group;
        let failures = seen.app.explain(seen.by, group)?.failures;
        let mut effects: Vec<String> =
            failures.iter().map(|failure| t!("Cleared: {failure}.", failure)).collect();
        effects.push(t!(
            "{group} gets all its configured restarts and failovers again. If recovery was abandoned, it is \
             retried in place at once.",
            group
        ));
        Ok(ActionPreview {
            fingerprint: format!("{group} {failures:?}"),
            content: render_effects(&effects, &[]),
            ..ActionPreview::default()
        })
    }

    async fn perform(&self, app: &App, by: &Caller, _: ConfirmOptions) -> Result<(), AppError> {
        app.group_reset(by, self.group.clone()).await.map(drop)
    }
}
