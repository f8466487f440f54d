//! The actions that restart a group, and that begin and end its maintenance.

use std::time::Duration;

use async_trait::async_trait;
use maud::html;
use tasuki_app::{
    App, AppError, Caller, Role,
    plan::{self, PlanScenario},
};
use tasuki_core::{ids::GroupName, registry::Command};
use tasuki_render::spans::span;

use super::{ActionFields, ActionPreview, ConfirmOptions, WebAction, render_effects, shell_quote};
use crate::{
    language::{self, msg, t},
    page::PageContext,
    requests::quoted,
};

/// The durations on offer. The URL accepts any other.
const DURATION_CHOICES: [(&str, &str); 4] = [
    ("30m", msg!("30 minutes")),
    ("2h", msg!("2 hours")),
    ("8h", msg!("8 hours")),
    ("", msg!("until ended")),
];

pub struct GroupAction {
    group: GroupName,
    operation: GroupOperation,
}

enum GroupOperation {
    Restart,
    /// The duration, as typed and parsed; `None` lasts until it is ended.
    BeginMaintenance(Option<(String, Duration)>),
    EndMaintenance,
}

impl GroupAction {
    pub(super) fn parse(does: &str, given: &ActionFields<'_>) -> Result<Option<Self>, AppError> {
        let operation = match does {
            "restart" => GroupOperation::Restart,
            "maintenance" => {
                let lasts = given.field("for").map(|text| Ok((text.to_owned(), span(text)?))).transpose();
                GroupOperation::BeginMaintenance(lasts.map_err(AppError::Invalid)?)
            }
            "maintenance-end" => GroupOperation::EndMaintenance,
            _ => return Ok(None),
        };
        Ok(Some(Self { group: given.required("group")?.into(), operation }))
    }

    fn maintenance_preview(&self, chosen: &str) -> ActionPreview {
        let group = &self.group;
        let effects = [
            t!("{group} stays as it is, and its checks and monitors pause.", group),
            t!("Nothing recovers, starts or moves it, and pushed changes wait.").to_owned(),
        ];
        let risks = [t!("If its server is lost, {group} starts nowhere until the maintenance ends.", group)];
        let address = format!("/plan?do=group-maintenance&group={}", quoted(group.as_str()));
        let content = html! {
            nav.spans aria-label=(t!("Duration")) { @for (span, words) in DURATION_CHOICES {
                a href={ (address) "&for=" (span) } aria-current=[(span == chosen).then_some("true")] {
                    (language::text(words))
                }
            } }
            (render_effects(&effects, &risks))
        };
        ActionPreview { content, ..ActionPreview::default() }
    }
}

#[async_trait]
impl WebAction for GroupAction {
    fn fields(&self) -> Vec<(&'static str, String)> {
        let (does, lasts) = match &self.operation {
            GroupOperation::Restart => ("group-restart", None),
            GroupOperation::BeginMaintenance(lasts) => ("group-maintenance", lasts.as_ref()),
            GroupOperation::EndMaintenance => ("group-maintenance-end", None),
        };
        let lasts = lasts.map(|(text, _)| ("for", text.clone()));
        [("do", does.to_owned()), ("group", self.group.to_string())].into_iter().chain(lasts).collect()
    }

    fn command(&self) -> String {
        let group = shell_quote(self.group.as_str());
        match &self.operation {
            GroupOperation::Restart => format!("group restart {group}"),
            GroupOperation::BeginMaintenance(Some((text, _))) => {
                format!("group maintenance {group} --for {}", shell_quote(text))
            }
            GroupOperation::BeginMaintenance(None) => format!("group maintenance {group}"),
            GroupOperation::EndMaintenance => format!("group maintenance {group} --end"),
        }
    }

    fn title(&self) -> String {
        let group = &self.group;
        match &self.operation {
            GroupOperation::Restart => t!("Restart {group}", group),
            GroupOperation::BeginMaintenance(Some((length, _))) => {
                t!("Put {group} in maintenance for {length}", group, length)
            }
            GroupOperation::BeginMaintenance(None) => t!("Put {group} in maintenance", group),
            GroupOperation::EndMaintenance => t!("End the maintenance of {group}", group),
        }
    }

    fn afterwards(&self) -> String {
        format!("/group/{}", quoted(self.group.as_str()))
    }

    async fn foresee(&self, seen: &PageContext<'_>) -> Result<ActionPreview, AppError> {
        seen.by.must_be(Role::Operator)?;
        let group = &self.group;
        let now = seen.app.group_status(seen.by, group)?;
        let preview = match &self.operation {
            GroupOperation::Restart => {
                let plan = plan::restart(seen.app.plan_picture(seen.by).await?, group, &seen.by.name)?;
                let restart = Command::Restart { group: group.clone(), member: None, force: false };
                let hazards = seen.app.hazards(seen.by, vec![restart]).await?;
                let preview = ActionPreview::of_plan(seen, &plan, &PlanScenario::default()).await;
                return Ok(ActionPreview { hazards, ..preview });
            }
            GroupOperation::BeginMaintenance(lasts) => {
                self.maintenance_preview(lasts.as_ref().map_or("", |(text, _)| text))
            }
            GroupOperation::EndMaintenance => {
                let effects = [
                    t!(
                        "The owner of {group} probes every resource, and starts those that have stopped.",
                        group
                    ),
                    t!("Checks, recovery and pushed changes take effect again.").to_owned(),
                ];
                ActionPreview { content: render_effects(&effects, &[]), ..ActionPreview::default() }
            }
        };
        Ok(ActionPreview { fingerprint: format!("{:?} {}", now.server, now.maintenance), ..preview })
    }

    async fn perform(&self, app: &App, by: &Caller, options: ConfirmOptions) -> Result<(), AppError> {
        let (group, because) = (self.group.clone(), options.reason);
        match &self.operation {
            GroupOperation::Restart => app.group_restart(by, group, options.force, because).await,
            GroupOperation::BeginMaintenance(lasts) => {
                app.group_maintenance(by, group, lasts.as_ref().map(|(_, span)| *span), false, because).await
            }
            GroupOperation::EndMaintenance => app.group_maintenance(by, group, None, true, because).await,
        }
        .map(drop)
    }
}
