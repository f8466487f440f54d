//! `tasuki config diff | rollback`

use tasuki_app::{AppError, error::Exit, versions::Rollback};
use tasuki_core::ids::Revision;

use super::{Context, output::Style, plan};

pub(super) async fn diff(context: &Context, from: u64, to: Option<u64>) -> Result<(), AppError> {
    let text = context.connect().await?.config_diff(Revision(from), to.map(Revision)).await?;
    context.out.show(&serde_json::json!({ "diff": text }), |_| colour_diff(&text, context.out.color))
}

/// Colours a unified diff.
fn colour_diff(diff: &str, color: bool) -> String {
    if diff.is_empty() {
        return "no difference".to_owned();
    }
    let paint = |line: &str| {
        let style = match line.as_bytes().first() {
            _ if line.starts_with("---") || line.starts_with("+++") => Style::Bold,
            Some(b'-') => Style::Bad,
            Some(b'+') => Style::Good,
            Some(b'@') => Style::Dim,
            _ => Style::Plain,
        };
        style.paint(line, color)
    };
    diff.lines().map(paint).collect::<Vec<_>>().join("\n")
}

pub(super) async fn rollback(context: &Context, revision: u64, yes: bool) -> Result<(), AppError> {
    let client = context.connect().await?;
    let planned = client.unchecked().config_rollback(Revision(revision), false).await?;
    if !yes {
        context.out.show(&planned, |planned| render_rollback(planned, context.out.color))?;
        return Err(AppError::Coded {
            code: "TSK-1727".to_owned(),
            message: format!("nothing was changed: the rollback to revision {revision} was not confirmed"),
            remedy: "use --yes to confirm".to_owned(),
            exit: Exit::Usage,
        });
    }
    if !context.out.json {
        context.out.text(&render_rollback(&planned, context.out.color))?;
        context.out.text("")?;
    }
    let done = client.unchecked().config_rollback(Revision(revision), true).await?;
    context.show_outcome(&done, |done| super::config::render_push(&done.push, context.out.color))
}

pub(super) fn render_rollback(rollback: &Rollback, color: bool) -> String {
    format!("{}\n\n{}", colour_diff(&rollback.diff, color), plan::steps(&rollback.plan, color))
}
