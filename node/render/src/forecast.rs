//! Summaries of a forecast.

use tasuki_app::{plan::MatrixRow, wording::say};

use crate::stored_text;

/// Summarises the effect of a failure.
#[must_use]
pub fn happens(row: &MatrixRow) -> String {
    let moves = row.interruptions.iter().filter_map(|one| {
        let (group, server, time) = (&one.group, one.to.as_ref()?, time(one.total_ms()?));
        Some(match one.unknown.is_empty() {
            true => say!("{group} to {server} ({time})", group, server, time),
            false => say!("{group} to {server} (over {time})", group, server, time),
        })
    });
    let moves: Vec<String> = moves.collect();
    let effect = match (row.cut_off.is_empty(), row.kind.as_str()) {
        (true, "cable" | "network") if row.settled && row.interruptions.is_empty() => {
            say!("none: every server is reachable on another path")
        }
        _ if !row.settled || row.no_quorum => return stored_text::ending(&row.ending),
        // Also a lost quorum reported by an older node, which does not set `no_quorum`; `down` lists the groups.
        _ if moves.is_empty() => say!("nothing moves"),
        _ => moves.join(", "),
    };
    let unready = row.ending.split("; ").filter(|clause| clause.ends_with("(TSK-1990)"));
    [effect.as_str()].into_iter().chain(unready).collect::<Vec<_>>().join("; ")
}

/// A duration in milliseconds, or in seconds from 10 s on.
#[must_use]
pub fn time(ms: u64) -> String {
    if ms < 10_000 { format!("{ms}ms") } else { format!("{}.{}s", ms / 1000, ms % 1000 / 100) }
}
