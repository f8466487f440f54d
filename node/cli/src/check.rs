//! `tasuki check`: one line and an exit code, for monitoring systems.

use std::{process::ExitCode, time::Duration};

use tasuki_app::{
    AppError,
    health::{Health, HealthLevel},
};
use tokio::time::timeout;

use super::{Context, output::Style};

/// Shorter than the usual timeout of monitoring systems, so that they get a reason instead.
const CHECK_TIMEOUT: Duration = Duration::from_secs(8);

pub(super) async fn perform(context: &Context) -> Result<ExitCode, AppError> {
    let asked = timeout(CHECK_TIMEOUT, async { context.connect().await?.cluster_status().await });
    let health = match asked.await {
        Ok(Ok(status)) => tasuki_render::health(&status, context.out.json),
        Ok(Err(error)) => Health::only(HealthLevel::Critical, format!("{error} ({})", error.code())),
        Err(_) => {
            Health::only(HealthLevel::Critical, format!("the node did not answer within {CHECK_TIMEOUT:?}"))
        }
    };
    context.out.line(&health, |health| line(health, context.out.color))?;
    Ok(ExitCode::from(health.level as u8))
}

/// Formats the level and the reasons as a single line, even if a reason contains line breaks.
#[must_use]
pub fn line(health: &Health, color: bool) -> String {
    let (label, style) = match health.level {
        HealthLevel::Ok => ("OK", Style::Good),
        HealthLevel::Warning => ("WARNING", Style::Warn),
        HealthLevel::Critical => ("CRITICAL", Style::Bad),
    };
    let because = health.because.join("; ").split_whitespace().collect::<Vec<_>>().join(" ");
    format!("{}: {because}", style.paint(label, color))
}
