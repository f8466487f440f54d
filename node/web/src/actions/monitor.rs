//! The actions that suspend and resume a monitor.

use std::time::Duration;

use async_trait::async_trait;
use maud::html;
use tasuki_app::{App, AppError, Caller, Role, monitors::MonitorStatus};
use tasuki_core::ids::MonitorName;
use tasuki_render::spans::span;

use super::{ActionFields, ActionPreview, ConfirmOptions, WebAction, render_effects, shell_quote};
use crate::{
    language::{self, msg, t},
    page::PageContext,
    requests::quoted,
};

/// The durations on offer. The URL accepts any other.
const DURATION_CHOICES: [(&str, &str); 5] = [
    ("30m", msg!("30 minutes")),
    ("2h", msg!("2 hours")),
    ("8h", msg!("8 hours")),
    ("1d", msg!("a day")),
    ("", msg!("until resumed")),
];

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
        let suspension = now.aside().map(|suspension| t!("It is {suspension} now.", suspension));
        let mut effects: Vec<String> = suspension.into_iter().collect();
        match &self.operation {
            MonitorOperation::Resume => {
                effects.push(t!("{name} resumes its checks on every server and can trigger recovery.", name));
                (effects, Vec::new())
            }
            MonitorOperation::Suspend(lasts) => {
                effects.push(match lasts {
                    Some((span, _)) => t!("{name} is suspended on every server for {span}.", name, span),
                    None => t!("{name} is suspended on every server until it is resumed.", name),
                });
                effects.push(t!("Its previous results are discarded.").to_owned());
                let target = match now.mends.as_str() {
                    "cluster" => t!("a server's groups").to_owned(),
                    target => target.to_owned(),
                };
                let less_safe = match &now.watches {
                    Some(watched) => t!(
                        "A failure of {watched} that only {name} detects triggers no recovery of {target}.",
                        watched,
                        name,
                        target
                    ),
                    None => t!(
                        "A failure that only {name} detects triggers no recovery of {target}.",
                        name,
                        target
                    ),
                };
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
            MonitorOperation::Suspend(Some((span, _))) => {
                t!("Suspend {monitor} for {span}", monitor = self.monitor, span)
            }
            MonitorOperation::Suspend(None) => t!("Suspend {monitor}", monitor = self.monitor),
            MonitorOperation::Resume => t!("Resume {monitor}", monitor = self.monitor),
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
                nav.spans aria-label=(t!("Duration")) { @for (span, words) in DURATION_CHOICES {
                    a href={ (address) "&for=" (span) } aria-current=[(span == chosen).then_some("true")] {
                        (language::text(words))
                    }
                } }
            }
            (render_effects(&effects, &less_safe))
        };
        let fingerprint = format!("{} {:?} {:?} {}", self.command(), now.aside(), now.watches, now.mends);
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
