//! `tasuki config history | diff | rollback`

use clap::Command;
use tasuki_app::{AppError, error::Exit, internal::config_history::KeptConfig, versions::Rollback};
use tasuki_core::ids::Revision;
use tasuki_render::internal::time_zone::time_text;

use super::{
    Context,
    output::{Cell, Style, table},
    plan,
};

/// The most changes that a row of the history names.
const CHANGES_SHOWN: usize = 3;

pub(super) fn history_command() -> Command {
    Command::new("history").about("List the kept configurations, with their revisions and changes")
}

pub(super) async fn history(context: &Context) -> Result<(), AppError> {
    let kept = context.connect().await?.config_history().await?;
    context.out.show(&kept, |kept| render_history(kept, context.out.color))
}

fn render_history(kept: &[KeptConfig], color: bool) -> String {
    let row = |(index, config): (usize, &KeptConfig)| -> Vec<Cell> {
        let active = if index + 1 == kept.len() { " (active)" } else { "" };
        let changes = match index {
            0 => Cell::new("the oldest configuration that is kept", Style::Dim),
            _ if config.changes.is_empty() => Cell::new("no visible change", Style::Dim),
            _ => summarise_changes(config).into(),
        };
        let revision = format!("{}{active}", config.revision);
        vec![revision.into(), time_text(config.at).into(), Cell::new(&config.author, Style::Dim), changes]
    };
    let rows: Vec<_> = kept.iter().enumerate().map(row).collect();
    table(&["REVISION", "TIME", "AUTHOR", "CHANGES"], &rows, color)
}

/// Leaves out the levels that only the configuration's JSON has.
fn as_in_file(path: &str) -> String {
    [".resource.kind.", ".kind.", ".values."]
        .iter()
        .fold(path.to_owned(), |path, level| path.replace(level, "."))
}

fn summarise_changes(config: &KeptConfig) -> String {
    let shown =
        config.changes.iter().take(CHANGES_SHOWN).map(|it| format!("{} {}", it.change, as_in_file(&it.path)));
    let rest = config.changes.len().saturating_sub(CHANGES_SHOWN);
    shown.chain((rest > 0).then(|| format!("and {rest} more"))).collect::<Vec<_>>().join(", ")
}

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
