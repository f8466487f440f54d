//! `tasuki stack status`

use clap::Subcommand;
use serde_json::json;
use tasuki_app::{AppError, stack::PartStatus};
use tasuki_render::internal::time_zone::time_text;

use super::{
    Context,
    output::{Cell, Style, table},
};

/// `tasuki stack …`
#[derive(Debug, Subcommand)]
pub enum StackVerb {
    /// Show Tasuki's components on a server, in start order
    Status,
}

pub(super) async fn perform(context: &Context, verb: StackVerb) -> Result<(), AppError> {
    let StackVerb::Status = verb;
    let (parts, server) = context.connect().await?.stack_status().await?;
    context.out.show(&json!({ "server": server, "parts": parts }), |_| render(&parts, context.out.color))
}

/// Renders one row per component.
#[must_use]
pub fn render(parts: &[PartStatus], color: bool) -> String {
    let row = |part: &PartStatus| -> Vec<Cell> {
        let state = match part.running {
            true => Cell::new("running", Style::Good),
            false => Cell::new("not running", Style::Bad),
        };
        let since = if part.since.0 == 0 { String::new() } else { time_text(part.since) };
        vec![
            part.name.as_str().into(),
            state,
            since.into(),
            format!("{} ms", part.took_ms).into(),
            part.restarts.to_string().into(),
            part.description.as_str().into(),
        ]
    };
    let rows: Vec<Vec<Cell>> = parts.iter().map(row).collect();
    table(&["COMPONENT", "STATE", "SINCE", "START", "RESTARTS", "DESCRIPTION"], &rows, color)
}
