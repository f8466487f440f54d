//! `tasuki.v1.Server`: status, shutdown and standby of servers.

use std::time::Duration;

use tasuki_actors::handle::Accepted;
use tasuki_app::status::ServerStatus;
use tasuki_core::{
    ids::{Revision, ServerName},
    registry::state::AfterStop,
    time::WallTime,
};

calls! {
    /// Every server, and the one that answers.
    fn server_list() -> (Vec<ServerStatus>, ServerName) = ListServersRequest, |app, by| app.server_list(&by);
    /// Moves a server's groups away and stops its node.
    fn server_shutdown(server: ServerName, after: AfterStop) -> Accepted = ServerShutdownRequest,
        |app, by| app.server_shutdown(&by, server, after).await;
    /// Puts a server on standby, for a time or until it is resumed.
    fn server_standby(server: ServerName, seconds: Option<Duration>, force: bool, because: String) -> Accepted
        = ServerStandbyRequest, |app, by| app.server_standby(&by, server, seconds, force, because).await;
    /// Ends a server's standby.
    fn server_resume(server: ServerName, because: String) -> Accepted = ServerResumeRequest,
        |app, by| app.server_resume(&by, server, because).await;
    /// Announces a pause of a server, or ends it. Returns the end of the pause.
    fn server_pause(server: ServerName, duration_ms: u64, end: bool, because: String)
        -> (Revision, Option<WallTime>) = ServerPauseRequest,
        |app, by| app.server_pause(&by, server, Duration::from_millis(duration_ms), end, because).await;
}

wrapped! { (Vec<ServerStatus>, ServerName) = ListServersResponse { servers, seen_from } }
wrapped! { (Revision, Option<WallTime>) = ServerPauseResponse { revision, paused_until_ms } }
