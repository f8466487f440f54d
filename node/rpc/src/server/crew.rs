//! `tasuki.v1.Crew`: process groups.

use futures::StreamExt as _;
use tasuki_actors::handle::Accepted;
use tasuki_app::{
    AppError,
    claims::{CrewState, LockOrCrew},
};
use tasuki_proto::v1::JoinCrewRequest;

use super::calls::HandlerTable;
use crate::client::{Client, ResponseStream};

calls! {
    /// Leaves a crew.
    fn crew_leave(claim: String) -> Accepted = LeaveCrewRequest, |app, by| app.crew_leave(&by, &claim).await;
    /// Every crew that has members.
    fn crew_list() -> Vec<LockOrCrew> = ListCrewsRequest, |app, by| app.crew_list(&by).await;
}

/// Serves the stream that lasts as long as a program is a member.
pub(super) fn serve_members(served: &mut HandlerTable) {
    served.hold("crew_join", |app, by, near, JoinCrewRequest { name, says }| {
        Ok(app.crew_join(&by, near, (name, says))?.boxed())
    });
}

impl Client {
    /// Joins a crew.
    ///
    /// # Errors
    /// If the node returns an error or is unreachable.
    pub async fn crew_join(&self, name: String, says: String) -> Result<ResponseStream<CrewState>, AppError> {
        self.follow(JoinCrewRequest { name, says }).await
    }
}

messages! {
    CrewState = CrewState { claim, for_ms, programs }
    LockOrCrew = CrewInfo { name, programs }
}
wrapped! { Vec<LockOrCrew> = ListCrewsResponse { crews } }
