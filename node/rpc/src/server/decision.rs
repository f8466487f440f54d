//! `tasuki.v1.Decision`: the journal of placement decisions.

use tasuki_app::replay::{DecisionLine, Replay, Round};
use tasuki_core::ids::ServerName;

calls! {
    /// The latest decision rounds, and the server that made them.
    fn decision_list(limit: Option<usize>) -> (Vec<Round>, ServerName) = ListDecisionsRequest,
        |app, by| app.decision_list(&by, limit).await;
    /// Replays a round from its recorded input.
    fn decision_replay(id: u64) -> Replay = ReplayDecisionRequest, |app, by| app.decision_replay(&by, id).await;
}

messages! {
    Round = DecisionRound { id, about, has_input, decisions; at = at_ms }
    DecisionLine = DecisionLine { what, reason, read }
    Replay = ReplayDecisionResponse { round, again, same, revision, fit, since_start_ms }
}
wrapped! { (Vec<Round>, ServerName) = ListDecisionsResponse { rounds, server } }
