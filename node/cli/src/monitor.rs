//! `tasuki monitor status | suspend | resume | fail`

use std::time::Duration;

use clap::Subcommand;
use tasuki_app::AppError;
use tasuki_core::ids::{MonitorName, ServerName};
use tasuki_render::spans::span;

use super::{Context, cluster::show_accepted};

/// `tasuki monitor …`
#[derive(Debug, Subcommand)]
pub enum MonitorVerb {
    /// Show each monitor's state on each server, and its recovery counters
    #[command(visible_alias = "list")]
    Status {
        /// Only this monitor
        monitor: Option<String>,
    },
    /// Pause a monitor until it is resumed; its last result is discarded
    Suspend {
        /// The monitor
        monitor: String,
        /// Resume automatically after this time, like 30m or 2h (default: until `tasuki monitor resume`)
        #[arg(long = "for", value_name = "SPAN", value_parser = span)]
        lasts: Option<Duration>,
        /// Reason to record in the history
        #[arg(long, value_name = "TEXT")]
        because: Option<String>,
    },
    /// Resume a suspended monitor
    Resume {
        /// The monitor
        monitor: String,
        /// Reason to record in the history
        #[arg(long, value_name = "TEXT")]
        because: Option<String>,
    },
    /// Simulate a failure of a monitor, to test its recovery
    Fail {
        /// The monitor
        monitor: String,
        /// On this server (default: where its recovery target runs)
        #[arg(long, value_name = "SERVER")]
        on: Option<String>,
        /// Reason to record in the history
        #[arg(long, value_name = "TEXT")]
        because: Option<String>,
        /// Confirm that its target may be restarted, moved or stopped
        #[arg(long)]
        yes: bool,
    },
}

pub(super) async fn perform(context: &Context, verb: MonitorVerb) -> Result<(), AppError> {
    let client = context.connect().await?;
    match verb {
        MonitorVerb::Status { monitor } => {
            let monitors = client.monitor_status(monitor.map(MonitorName::new)).await?;
            context.out.show(&monitors, |monitors| match monitors.is_empty() {
                true => "no monitors are configured".to_owned(),
                false => tasuki_render::monitors(monitors, context.out.color),
            })
        }
        MonitorVerb::Suspend { monitor, lasts, because } => {
            let name = MonitorName::new(monitor.as_str());
            let accepted = client.monitor_suspend(name, lasts, because.unwrap_or_default()).await?;
            show_accepted(context, accepted, &format!("{monitor} is suspended"))
        }
        MonitorVerb::Resume { monitor, because } => {
            let name = MonitorName::new(monitor.as_str());
            let accepted = client.monitor_resume(name, because.unwrap_or_default()).await?;
            show_accepted(context, accepted, &format!("{monitor} is resumed"))
        }
        MonitorVerb::Fail { monitor, on, because, yes } => {
            let (name, on) = (MonitorName::new(monitor.as_str()), on.map(ServerName::new));
            let fail =
                |yes| client.monitor_fail(name.clone(), on.clone(), because.clone().unwrap_or_default(), yes);
            let accepted = match fail(yes).await {
                Err(AppError::Coded { code, message, .. })
                    if code == "TSK-1660" && context.confirm(&format!("{message}. Continue?"))? =>
                {
                    fail(true).await?
                }
                done => done?,
            };
            let shows = format!("`tasuki monitor status {monitor}` shows the result");
            show_accepted(context, accepted, &format!("{monitor} reports a simulated failure; {shows}"))
        }
    }
}
