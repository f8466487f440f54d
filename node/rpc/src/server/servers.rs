//! `tasuki.v1.Server`: status, shutdown and standby of servers.

use std::time::Duration;

use tasuki_actors::handle::Accepted;
use tasuki_app::status::ServerStatus;
use tasuki_core::{ids::ServerName, registry::state::AfterStop};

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
}

wrapped! { (Vec<ServerStatus>, ServerName) = ListServersResponse { servers, seen_from } }
