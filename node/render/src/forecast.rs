//! Summaries of a forecast.

use tasuki_app::plan::MatrixRow;

use crate::stored_text;

/// Summarises the effect of a failure.
#[must_use]
pub fn happens(row: &MatrixRow) -> String {
    let moves = row.interruptions.iter().filter_map(|one| {
        let at_least = if one.unknown.is_empty() { "" } else { "over " };
        let (to, ms) = (one.to.as_ref()?, one.total_ms()?);
        Some(format!("{} to {to} ({at_least}{})", one.group, time(ms)))
    });
    let moves: Vec<String> = moves.collect();
    match (row.cut_off.is_empty(), row.kind.as_str()) {
        (true, "cable" | "network") if row.settled && row.interruptions.is_empty() => {
            "none: every server is reachable on another path".to_owned()
        }
        _ if !row.settled || row.no_quorum => stored_text::ending(&row.ending),
        // Also a lost quorum reported by an older node, which does not set `no_quorum`; `down` lists the groups.
        _ if moves.is_empty() => "nothing moves".to_owned(),
        _ => moves.join(", "),
    }
}

/// A duration in milliseconds, or in seconds from 10 s on.
#[must_use]
pub fn time(ms: u64) -> String {
    if ms < 10_000 { format!("{ms}ms") } else { format!("{}.{}s", ms / 1000, ms % 1000 / 100) }
}
