//! The forecast of a group's restart.

use tasuki_core::{
    ids::GroupName,
    placement::forecast::ClusterSnapshot,
    registry::{Author, Command, Proposal, Refusal, Reply, apply},
};

use super::{Plan, PlanScenario, forecast};
use crate::AppError;

/// Applies the restart to the snapshot, and simulates what follows.
///
/// # Errors
/// When the registry would refuse the restart even with `force`.
pub fn restart(mut snapshot: ClusterSnapshot, group: &GroupName, by: &str) -> Result<Plan, AppError> {
    let mut request = |force| {
        let proposal = Proposal {
            id: None,
            author: Author::Operator(by.to_owned()),
            at: snapshot.at,
            lineage: snapshot.state.lineage.clone(),
            read: Vec::new(),
            reason: None,
            command: Command::Restart { group: group.clone(), member: None, force },
        };
        apply(&mut snapshot.state, &proposal)
    };
    let reply = request(false);
    let needs_force = matches!(reply, Reply::Refused(Refusal::StopsOthers { .. }));
    let reply = if needs_force { request(true) } else { reply };
    if let Reply::Refused(refusal) = reply {
        return Err(AppError::Refused(refusal));
    }
    Ok(Plan { needs_force, ..forecast(&snapshot, &PlanScenario::default(), by)? })
}
