//! `tasuki replay [ID]`

use tasuki_app::{
    AppError,
    replay::{self, DecisionLine, Replay, Round, journal_of},
};
use tasuki_core::ids::ServerName;
use tasuki_render::internal::time_zone::time_text;
use tasuki_render::stored_text;

use super::{
    Context,
    output::{Cell, Style, table},
};

pub(super) async fn perform(
    context: &Context,
    id: Option<u64>,
    limit: u32,
    offline: bool,
) -> Result<(), AppError> {
    let dir = journal_of(&context.options.data);
    let Some(id) = id else {
        let rounds = if offline {
            replay::list(&dir, usize::try_from(limit).unwrap_or(usize::MAX))?
        } else {
            let (rounds, server) =
                context.connect().await?.decision_list(usize::try_from(limit).ok()).await?;
            context.out.say(&format!("decided by {server} while it was the leader"));
            rounds
        };
        return context.out.show(&rounds, |rounds| list(rounds, context.out.color));
    };
    let replay = match offline {
        true => replay::replay(&dir, id)?,
        false => context.connect().await?.decision_replay(id).await?,
    };
    context.out.show(&replay, |replay| one(replay, context.out.color))?;
    replay.verdict()
}

/// Renders one row per decision round.
#[must_use]
pub fn list(rounds: &[Round], color: bool) -> String {
    if rounds.is_empty() {
        return "this server has no recorded decisions".to_owned();
    }
    let rows: Vec<Vec<Cell>> = rounds
        .iter()
        .map(|round| {
            let first = round.decisions.first();
            let more = match round.decisions.len() {
                0 | 1 => String::new(),
                many => format!(" (and {} more)", many - 1),
            };
            vec![
                round.id.to_string().into(),
                time_text(round.at).into(),
                round.about.as_str().into(),
                format!("{}{more}", stored_text::command(first.map_or("", |line| line.what.as_str()))).into(),
                stored_text::reason(first.map_or("", |line| line.reason.as_str())).into_owned().into(),
                if round.has_input { "".into() } else { Cell::new("input not kept", Style::Dim) },
            ]
        })
        .collect();
    table(&["ID", "TIME", "ABOUT", "DECISION", "REASON", "NOTE"], &rows, color)
}

/// Renders a round, and whether its replay gives the same result.
#[must_use]
pub fn one(replay: &Replay, color: bool) -> String {
    let Replay { round, again, same, revision, fit, since_start_ms } = replay;
    let fit: Vec<&str> = fit.iter().map(ServerName::as_str).collect();
    let mut text = format!(
        "Round {} at {}, decided on revision {revision}; eligible: {}; the leader had been active for {since_start_ms} ms\n\n",
        round.id,
        round.at,
        fit.join(" ")
    );
    if *same {
        text.push_str(&render_decisions(&round.decisions, color));
        text.push_str(&Style::Good.paint("\nreplayed: the same decisions, with the same reasons", color));
        return text;
    }
    text.push_str("Recorded:\n\n");
    text.push_str(&render_decisions(&round.decisions, color));
    text.push_str("\nReplayed:\n\n");
    text.push_str(&render_decisions(again, color));
    text.push_str(&Style::Bad.paint("\nDIFFERENT: the same input gives other decisions now", color));
    text
}

fn render_decisions(lines: &[DecisionLine], color: bool) -> String {
    if lines.is_empty() {
        return "nothing\n".to_owned();
    }
    let mut text = String::new();
    for line in lines {
        let (what, reason) = (stored_text::command(&line.what), stored_text::reason(&line.reason));
        text.push_str(&format!("{}: {reason}\n", Style::Bold.paint(&what, color)));
        text.push_str(&Style::Dim.paint(&format!("    read {}", line.read.join(" ")), color));
        text.push('\n');
    }
    text
}
