//! The action that shuts a node down, and optionally reboots or powers off its server.

use async_trait::async_trait;
use maud::html;
use tasuki_app::{App, AppError, Caller, Role, plan::PlanScenario};
use tasuki_core::{
    ids::ServerName,
    registry::{Command, state::AfterStop},
};

use super::{ActionFields, ActionPreview, ConfirmOptions, WebAction, render_effects, shell_quote};
use crate::{forecast::outcome, language::t, page::PageContext};

pub struct ShutdownAction {
    server: ServerName,
    after: AfterStop,
}

/// The names of these options, in the form and on the command line.
const AFTER_STOP_NAMES: [(&str, AfterStop); 2] =
    [("reboot", AfterStop::Reboot), ("poweroff", AfterStop::PowerOff)];

impl ShutdownAction {
    pub(super) fn parse(given: &ActionFields<'_>) -> Result<Self, AppError> {
        let after = match given.field("after") {
            None => AfterStop::Nothing,
            Some(value) => AFTER_STOP_NAMES
                .into_iter()
                .find_map(|(name, after)| (name == value).then_some(after))
                .ok_or_else(|| {
                    AppError::Invalid(format!("after must be reboot or poweroff, not {value:?}"))
                })?,
        };
        Ok(Self { server: given.required("server")?.into(), after })
    }

    fn after_stop_value(&self) -> Option<&'static str> {
        AFTER_STOP_NAMES.into_iter().find_map(|(name, after)| (after == self.after).then_some(name))
    }
}

#[async_trait]
impl WebAction for ShutdownAction {
    fn fields(&self) -> Vec<(&'static str, String)> {
        let after = self.after_stop_value().map(|name| ("after", name.to_owned()));
        let own = [("do", "shutdown".to_owned()), ("server", self.server.to_string())];
        own.into_iter().chain(after).collect()
    }

    fn command(&self) -> String {
        let after = self.after_stop_value().map(|name| format!(" --{name}")).unwrap_or_default();
        format!("server shutdown {}{after}", shell_quote(self.server.as_str()))
    }

    fn title(&self) -> String {
        let server = &self.server;
        match self.after {
            AfterStop::Nothing => t!("Stop Tasuki on {server}", server),
            AfterStop::Reboot | AfterStop::Reset => t!("Reboot {server}", server),
            AfterStop::PowerOff => t!("Power off {server}", server),
        }
    }

    fn afterwards(&self) -> String {
        "/".to_owned()
    }

    fn keeps_reason(&self) -> bool {
        false
    }

    async fn foresee(&self, seen: &PageContext<'_>) -> Result<ActionPreview, AppError> {
        seen.by.must_be(Role::Operator)?;
        let server = &self.server;
        let scenario = PlanScenario { server_down: vec![server.clone()], ..PlanScenario::default() };
        let plan = seen.app.plan_forecast(seen.by, &scenario).await?;
        let survival = &seen.status.survival;
        let votes = seen.status.servers.iter().any(|one| one.name == *server && one.voter);
        let left = survival.voters_up.saturating_sub(votes.into());
        let (voters, needed) = (survival.voters, survival.needed);
        let less_safe = vec![t!(
            "Until {server} runs again, {left} of {voters} voters are up, and {needed} are needed.",
            server,
            left,
            voters,
            needed
        )];
        let effects = vec![
            t!("The groups on {server} move to other servers, then its node stops.", server),
            match self.after {
                AfterStop::Nothing => t!("The server stays up. Start Tasuki there manually.").to_owned(),
                AfterStop::Reboot | AfterStop::Reset => {
                    t!("The server reboots and rejoins the cluster.").to_owned()
                }
                AfterStop::PowerOff => t!("The server is powered off.").to_owned(),
            },
        ];
        let ends: Vec<_> = plan.interruptions.iter().map(|one| (&one.group, &one.from, &one.to)).collect();
        let fingerprint =
            format!("{} {left} {voters} {needed} {ends:?} {:?} {}", self.command(), plan.down, plan.ending);
        let content = html! { (outcome(&plan)) (render_effects(&effects, &less_safe)) };
        let pictures = Some(crate::picture::before_and_after(seen, &plan, &scenario).await);
        let leave = Command::ServerLeave { server: server.clone(), after: self.after };
        let hazards = seen.app.hazards(seen.by, vec![leave]).await?;
        Ok(ActionPreview { content, pictures, fingerprint, hazards, ..ActionPreview::default() })
    }

    async fn perform(&self, app: &App, by: &Caller, _: ConfirmOptions) -> Result<(), AppError> {
        app.server_shutdown(by, self.server.clone(), self.after).await.map(drop)
    }
}
