//! `tasuki.v1.Takeover`: what `tasuki group add` needs from each server.

use tasuki_core::{
    ids::ServerName,
    internal::{
        rehearsal::Account,
        takeover::{AreaFacts, FileDigest, Questions, ServerFacts, UnitFacts},
    },
};

calls! {
    /// Examines a unit, drives, users and files on one server.
    #[doc(hidden)]
    fn takeover_inspect(server: ServerName, questions: Option<Questions>) -> ServerFacts = InspectServerRequest,
        |app, by| app.takeover_inspect(&by, &server, questions.unwrap_or_default()).await;
    /// Disables a unit on one server, and begins to stop it.
    #[doc(hidden)]
    fn takeover_release(server: ServerName, unit: String) -> UnitFacts = ReleaseUnitRequest,
        |app, by| app.takeover_release(&by, &server, &unit).await;
}

messages! {
    Questions = ServerQuestions { unit, areas, users, configuration, directories, addresses }
    ServerFacts = ServerFacts { unit, areas, accounts, files, bytes, mounts, other_users, address_conflicts }
    UnitFacts = UnitFacts {
        id, problem, is_running, starters; start_timeout = start_timeout_seconds, stop_timeout = stop_timeout_seconds
    }
    AreaFacts = AreaFacts { path, size, content, is_zeroed }
    Account = UserAccount { user, uid, gid }
    FileDigest = FileDigest { path, digest }
}
