//! The actions that suspend and resume a monitor.

use std::time::Duration;

use async_trait::async_trait;
use maud::html;
use tasuki_app::{App, AppError, Caller, Role, monitors::MonitorStatus};
use tasuki_core::ids::MonitorName;
use tasuki_render::spans::span;

use super::{ActionFields, ActionPreview, ConfirmOptions, WebAction, render_effects, shell_quote};
use crate::{page::PageContext, requests::quoted};

/// The durations on offer. The URL accepts any other.
const DURATION_CHOICES: [(&str, &str); 5] =
    [("30m", "30 minutes"), ("2h", "2 hours"), ("8h", "8 hours"), ("1d", "a day"), ("", "until resumed")];

pub struct MonitorAction {
    monitor: MonitorName,
    operation: MonitorOperation,
}

enum MonitorOperation {
    /// The duration, as typed and parsed; `None` suspends until resumed.
    Suspend(Option<(String, Duration)>),
    Resume,
}

impl MonitorAction {
    pub(super) fn parse(does: &str, given: &ActionFields<'_>) -> Result<Option<Self>, AppError> {
        let does = match does {
            "suspend" => {
                let lasts = given.field("for").map(|text| Ok((text.to_owned(), span(text)?))).transpose();
                MonitorOperation::Suspend(lasts.map_err(AppError::Invalid)?)
            }
            "resume" => MonitorOperation::Resume,
            _ => return Ok(None),
        };
        Ok(Some(Self { monitor: given.required("monitor")?.into(), operation: does }))
    }

    /// The effects of the action, and its risks.
    fn effects_and_risks(&self, now: &MonitorStatus) -> (Vec<String>, Vec<String>) {
        let name = &self.monitor;
        let suspension = now.aside().map(|suspension| format!("It is {suspension} now."));
        let mut effects: Vec<String> = suspension.into_iter().collect();
        match &self.operation {
            MonitorOperation::Resume => {
                effects.push(format!("{name} resumes its checks on every server and can trigger recovery."));
                (effects, Vec::new())
            }
            MonitorOperation::Suspend(lasts) => {
                let until = match lasts {
                    Some((span, _)) => format!("for {span}"),
                    None => "until it is resumed".to_owned(),
                };
                effects.push(format!("{name} is suspended on every server {until}."));
                effects.push("Its previous results are discarded.".to_owned());
                let recovery_target = match now.mends.as_str() {
                    "cluster" => "a server's groups".to_owned(),
                    target => target.to_owned(),
                };
                let watches =
                    now.watches.as_ref().map_or_else(String::new, |watched| format!(" of {watched}"));
                let less_safe = format!(
                    "A failure{watches} that only {name} detects triggers no recovery of {recovery_target}."
                );
                (effects, vec![less_safe])
            }
        }
    }
}

#[async_trait]
impl WebAction for MonitorAction {
    fn fields(&self) -> Vec<(&'static str, String)> {
        let (does, lasts) = match &self.operation {
            MonitorOperation::Suspend(lasts) => ("monitor-suspend", lasts.as_ref().map(|(text, _)| text)),
            MonitorOperation::Resume => ("monitor-resume", None),
        };
        let lasts = lasts.map(|text| ("for", text.clone()));
        [("do", does.to_owned()), ("monitor", self.monitor.to_string())].into_iter().chain(lasts).collect()
    }

    fn command(&self) -> String {
        let name = shell_quote(self.monitor.as_str());
        match &self.operation {
            MonitorOperation::Suspend(Some((text, _))) => {
                format!("monitor suspend {name} --for {}", shell_quote(text))
            }
            MonitorOperation::Suspend(None) => format!("monitor suspend {name}"),
            MonitorOperation::Resume => format!("monitor resume {name}"),
        }
    }

    fn title(&self) -> String {
        match &self.operation {
            MonitorOperation::Suspend(Some((text, _))) => format!("Suspend {} for {text}", self.monitor),
            MonitorOperation::Suspend(None) => format!("Suspend {}", self.monitor),
            MonitorOperation::Resume => format!("Resume {}", self.monitor),
        }
    }

    fn afterwards(&self) -> String {
        "/monitors".to_owned()
    }

    async fn foresee(&self, seen: &PageContext<'_>) -> Result<ActionPreview, AppError> {
        seen.by.must_be(Role::Operator)?;
        let found = seen.app.monitor_status(seen.by, Some(&self.monitor))?;
        let Some(now) = found.first() else { return Ok(ActionPreview::default()) };
        let (effects, less_safe) = self.effects_and_risks(now);
        let chosen = match &self.operation {
            MonitorOperation::Suspend(lasts) => Some(lasts.as_ref().map_or("", |(text, _)| text)),
            MonitorOperation::Resume => None,
        };
        let address = format!("/plan?do=monitor-suspend&monitor={}", quoted(self.monitor.as_str()));
        let content = html! {
            @if let Some(chosen) = chosen {
                nav.spans aria-label="Duration" { @for (span, words) in DURATION_CHOICES {
                    a href={ (address) "&for=" (span) } aria-current=[(span == chosen).then_some("true")] { (words) }
                } }
            }
            (render_effects(&effects, &less_safe))
        };
        let fingerprint = format!("{effects:?} {less_safe:?}");
        Ok(ActionPreview { content, fingerprint, ..ActionPreview::default() })
    }

    async fn perform(&self, app: &App, by: &Caller, options: ConfirmOptions) -> Result<(), AppError> {
        let (name, because) = (self.monitor.clone(), options.reason);
        match &self.operation {
            MonitorOperation::Suspend(lasts) => {
                app.monitor_suspend(by, name, lasts.as_ref().map(|(_, span)| *span), because).await
            }
            MonitorOperation::Resume => app.monitor_resume(by, name, because).await,
        }
        .map(drop)
    }
}
