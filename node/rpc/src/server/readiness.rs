//! `tasuki.v1.Readiness`: the servers' rehearsals.

use tasuki_app::status::{FileSystemUsage, RehearsalFinding};
use tasuki_core::ids::ServerName;

calls! {
    /// Has every server rehearse now. Returns the servers that have not finished in time.
    fn cluster_rehearse() -> Vec<ServerName> = RehearseRequest, |app, by| app.cluster_rehearse(&by).await;
}

wrapped! { Vec<ServerName> = RehearseResponse { late } }
open_messages! {
    RehearsalFinding = RehearsalFinding { server, groups, subject, part, failed, problem, text }
    FileSystemUsage = FileSystemUsage { resource, server, used_percent }
}
