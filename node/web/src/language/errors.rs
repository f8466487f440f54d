//! The errors that an action in the web manager commonly gets. Any other stays English.

use tasuki_app::{
    AppError, Role,
    error::Kind,
    wording::{say, term},
};
use tasuki_core::registry::Refusal;

pub fn error(error: &AppError) -> String {
    match error {
        AppError::NotFound { kind: Kind::Server, name } => say!("there is no server named {name}", name),
        AppError::NotFound { kind: Kind::Group, name } => say!("there is no group named {name}", name),
        AppError::NoQuorum(detail) => say!("the cluster has no quorum: {detail}", detail),
        AppError::PermissionDenied { who, has, needs } if *has != Role::Nobody => {
            let (has, needs) = (term(has.word()), term(needs.word()));
            say!("user {who} has role {has}; this needs {needs}", who, has, needs)
        }
        AppError::Refused(refused) => refusal(refused),
        other => other.to_string(),
    }
}

fn refusal(refusal: &Refusal) -> String {
    match refusal {
        Refusal::ServerDown(server) => say!("server {server} is down", server),
        Refusal::NotAllowed { group, server } => say!("group {group} may not run on {server}", group, server),
        Refusal::AlreadyRuns { group, server } => {
            say!("group {group} runs on {server} already", group, server)
        }
        Refusal::NotRunning(group) => say!("group {group} is not running", group),
        Refusal::Busy(group) => say!("group {group} is already being stopped or moved", group),
        Refusal::NowhereToGo(group) => say!("no other server can take group {group} now", group),
        other => term(other),
    }
}
