//! `tasuki.v1.Config`: validating, pushing and rolling back the configuration.

use tasuki_app::{
    config::{Push, PushResult, ServerPush, ShownConfig},
    consequences::Consequence,
    error::Problem,
    ports::LocalCheck,
    versions::Rollback,
};
use tasuki_core::{group::changes::ResourceChange, ids::Revision};

calls! {
    /// Validates a configuration.
    fn config_check(text: String, file: String) -> Vec<Problem> = CheckConfigRequest,
        |app, by| app.config_check(&by, &text, &file);
    /// Activates a configuration, if it passes validation on every server.
    fn config_push(text: String, file: String, dry_run: bool) -> Push = PushConfigRequest,
        |app, by| app.config_push(&by, &text, &file, dry_run).await;
    /// The active configuration.
    fn config_show() -> ShownConfig = ShowConfigRequest, |app, by| app.config_show(&by).await;
    /// The diff between two revisions; `to` defaults to the active one.
    fn config_diff(from: Revision, to: Option<Revision>) -> String = DiffConfigRequest,
        |app, by| app.config_diff(&by, from, to).await;
    /// Rolls back to an earlier configuration; a dry run unless `confirmed`.
    fn config_rollback(revision: Revision, confirmed: bool) -> Rollback = RollbackConfigRequest,
        |app, by| app.config_rollback(&by, revision, confirmed).await;
    /// Runs the node's local checks on a configuration, once it has applied the revision `wait_for`.
    fn config_check_here(text: String, wait_for: Revision) -> LocalCheck = CheckHereRequest,
        |app, by| app.config_check_here(&by, &text, wait_for).await;
}

messages! {
    Push = PushConfigResponse { revision, servers, warnings, consequences }
    Consequence = Consequence { group, resource, change }
    ServerPush = ServerPush { server, result, detail }
    Problem = ConfigProblem { code, file, line, column, message, remedy, warning, rendered }
    ShownConfig = ShowConfigResponse { text, revision, config_json }
    Rollback = RollbackConfigResponse { diff, plan, push }
    LocalCheck = CheckHereResponse { revision, problems, warnings }
}
wrapped! {
    Vec<Problem> = CheckConfigResponse { problems }
    String = DiffConfigResponse { text }
}
words! {
    PushResult = PushResult { Applied, Checked, Unreachable, NotJoined, Refused, Behind }
    ResourceChange = ResourceChange { Starts, Stops, Restarts, FromNextStart, Reloads }
}
