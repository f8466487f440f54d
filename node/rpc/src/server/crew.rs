//! `tasuki.v1.Crew`: process groups.

use futures::StreamExt as _;
use tasuki_actors::handle::Accepted;
use tasuki_app::{
    AppError,
    claims::{CrewState, Shared},
};
use tasuki_proto::v1::JoinCrewRequest;

use super::calls::Served;
use crate::client::{Client, Following};

calls! {
    /// Leaves a crew.
    fn crew_leave(claim: String) -> Accepted = LeaveCrewRequest, |app, by| app.crew_leave(&by, &claim).await;
    /// Every crew that has members.
    fn crew_list() -> Vec<Shared> = ListCrewsRequest, |app, by| app.crew_list(&by).await;
}

/// Serves the stream that lasts as long as a program is a member.
pub(super) fn serve_members(served: &mut Served) {
    served.hold("crew_join", |app, by, near, request: JoinCrewRequest| {
        Ok(app.crew_join(&by, near, (request.name, request.says))?.boxed())
    });
}

impl Client {
    /// Joins a crew.
    ///
    /// # Errors
    /// If the node returns an error or is unreachable.
    pub async fn crew_join(&self, name: String, says: String) -> Result<Following<CrewState>, AppError> {
        self.follow(JoinCrewRequest { name, says }).await
    }
}

messages! {
    CrewState = CrewState { claim, for_ms, programs }
    Shared = CrewInfo { name, programs }
}
wrapped! { Vec<Shared> = ListCrewsResponse { crews } }
