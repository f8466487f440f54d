//! `tasuki.v1.Decision`: the journal of placement decisions.

use tasuki_app::{
    AppError,
    replay::{DecisionLine, Replay, Round},
};
use tasuki_core::ids::ServerName;

use super::{calls::HandlerTable, convert::OnWire as _, pages::Paging};
use crate::{client::Client, wire};

calls! {
    /// Replays a round from its recorded input.
    fn decision_replay(id: u64) -> Replay = ReplayDecisionRequest, |app, by| app.decision_replay(&by, id).await;
}

pub(super) fn serve_list(served: &mut HandlerTable) {
    served.answer("decision_list", |app, by, request| async move {
        let wire::paged::ListDecisionsRequest { limit, page_size, page_token } = request;
        let paging = Paging::new("decisions", page_size, &page_token)?;
        let (rounds, server) = app.decision_list(&by, paging.limit(limit)?).await?;
        let (rounds, next) = paging.cut(rounds, |round| round.id);
        Ok((rounds, server, next))
    });
}

impl Client {
    /// The latest decision rounds, and the server that made them.
    ///
    /// # Errors
    /// If the node returns an error or is unreachable.
    pub async fn decision_list(&self, limit: Option<usize>) -> Result<(Vec<Round>, ServerName), AppError> {
        self.ask(wire::ListDecisionsRequest { limit: limit.into_wire() }).await
    }
}

messages! {
    Round = DecisionRound { id, about, has_input, decisions; at = at_ms }
    DecisionLine = DecisionLine { what, reason, read }
    Replay = ReplayDecisionResponse { round, again, same, revision, fit, since_start_ms }
}
wrapped! {
    (Vec<Round>, ServerName) = ListDecisionsResponse { rounds, server }
    (Vec<Round>, ServerName, String) = PagedListDecisionsResponse { rounds, server, next_page_token }
}
