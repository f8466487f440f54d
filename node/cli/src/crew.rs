//! `tasuki crew join | list`

use std::{process::ExitCode, time::Duration};

use clap::Subcommand;
use tasuki_app::{
    AppError,
    claims::{Claimant, LockOrCrew},
};
use tasuki_render::internal::time_zone::time_text;
use tokio::time::timeout;

use super::{
    Context,
    output::{Cell, Style, table},
    wait::interrupted,
};

/// `tasuki crew …`
#[derive(Debug, Subcommand)]
pub enum CrewVerb {
    /// Join a crew until interrupted, and print a line whenever a member joins or leaves
    Join {
        /// Name of the crew; it is created if necessary
        name: String,
        /// Text to publish to the other members, such as an address
        #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
        says: String,
    },
    /// List crews and their members
    List,
}

pub(super) async fn perform(context: &Context, verb: CrewVerb) -> Result<ExitCode, AppError> {
    let client = context.connect().await?;
    let CrewVerb::Join { name, says } = verb else {
        context.out.show(&client.crew_list().await?, |crews| render_list(crews, context.out.color))?;
        return Ok(ExitCode::SUCCESS);
    };
    let mut states = client.crew_join(name, says).await?;
    let mut interrupt = std::pin::pin!(tokio::signal::ctrl_c());
    let mut known: Option<Vec<Claimant>> = None;
    let mut limit = Duration::MAX;
    loop {
        let state = tokio::select! {
            state = timeout(limit, states.next()) => state,
            _ = &mut interrupt => return Ok(interrupted()),
        };
        let silent = || AppError::Unreachable("the node stopped sending updates for the crew".to_owned());
        let state = state.map_err(|_| silent())??;
        // There is no timeout until the join has completed.
        limit = if state.for_ms == 0 { Duration::MAX } else { Duration::from_millis(state.for_ms) };
        if known.as_ref() != Some(&state.programs) {
            context.out.line(&state, |state| {
                render_changes(known.as_deref().unwrap_or_default(), &state.programs, context.out.color)
            })?;
            known = Some(state.programs);
        }
    }
}

/// One line per change: `came  kiki  10.1.0.7:80`.
fn render_changes(before: &[Claimant], now: &[Claimant], color: bool) -> String {
    let line = |label: &str, style: Style, program: &Claimant| {
        let line = format!("{}  {}  {}", style.paint(label, color), program.server, program.says);
        line.trim_end().to_owned()
    };
    let left = before.iter().filter(|program| !now.contains(program));
    let joined = now.iter().filter(|program| !before.contains(program));
    let lines = left.map(|program| line("went", Style::Warn, program));
    lines.chain(joined.map(|program| line("came", Style::Good, program))).collect::<Vec<_>>().join("\n")
}

fn render_list(crews: &[LockOrCrew], color: bool) -> String {
    if crews.is_empty() {
        return "no program is in a crew\n".to_owned();
    }
    let row = |name: &str, program: &Claimant| -> Vec<Cell> {
        vec![
            name.into(),
            program.server.as_str().into(),
            program.by.to_string().into(),
            time_text(program.since).into(),
            program.says.as_str().into(),
        ]
    };
    let rows = crews.iter().flat_map(|crew| crew.programs.iter().map(|program| row(&crew.name, program)));
    table(&["CREW", "SERVER", "BY", "SINCE", "TEXT"], &rows.collect::<Vec<_>>(), color)
}
