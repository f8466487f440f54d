//! Operations on servers: list, shutdown, standby and resume.

use std::time::Duration;

use tasuki_actors::handle::Accepted;
use tasuki_core::{
    ids::ServerName,
    registry::{Command, state::AfterStop},
};

use super::{
    App, AppError, Caller, Role,
    status::{self, ServerStatus},
    wall_after,
};

impl App {
    /// Every configured server as this one sees it, and this server's name.
    ///
    /// # Errors
    /// Not allowed.
    pub fn server_list(&self, by: &Caller) -> Result<(Vec<ServerStatus>, ServerName), AppError> {
        by.must_be(Role::Viewer)?;
        let node = self.node.status();
        // Not read through a quorum, so that it answers at once; `cluster status` is confirmed.
        let servers = status::servers(&self.state_for_display(), &self.node.view(), &node, true);
        Ok((servers, node.server))
    }

    /// Hands a server's groups over and stops its node.
    ///
    /// # Errors
    /// Not allowed, refused, no quorum.
    pub async fn server_shutdown(
        &self,
        by: &Caller,
        server: ServerName,
        after: AfterStop,
    ) -> Result<Accepted, AppError> {
        by.must_be(Role::Operator)?;
        self.propose(by, Command::ServerLeave { server, after }).await
    }

    /// Puts a server on standby, for a time or until it is resumed. Its groups move away, and it keeps its
    /// vote. A group that can run nowhere else stays, or stops with `force`.
    ///
    /// # Errors
    /// Not allowed, refused, no quorum.
    pub async fn server_standby(
        &self,
        by: &Caller,
        server: ServerName,
        span: Option<Duration>,
        force: bool,
        because: String,
    ) -> Result<Accepted, AppError> {
        by.must_be(Role::Operator)?;
        let until = span.map(wall_after);
        self.propose_with_reason(by, Command::ServerStandby { server, until, force }, because).await
    }

    /// Ends a server's standby.
    ///
    /// # Errors
    /// Not allowed, refused, no quorum.
    pub async fn server_resume(
        &self,
        by: &Caller,
        server: ServerName,
        because: String,
    ) -> Result<Accepted, AppError> {
        by.must_be(Role::Operator)?;
        self.propose_with_reason(by, Command::ServerResume { server }, because).await
    }
}
