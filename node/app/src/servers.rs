//! Operations on servers: list, shutdown, standby, resume and pause.

use std::time::Duration;

use tasuki_actors::handle::Accepted;
use tasuki_core::{
    ids::{Revision, ServerName},
    membership::lease::takeover::MAX_DELAY,
    registry::{Command, state::AfterStop},
    time::WallTime,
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

    /// Announces that a server will be silent for `span`, so that nothing is taken from it meanwhile (R45), and
    /// returns the end of the pause. With `end`, `span` must be zero.
    ///
    /// # Errors
    /// Not allowed, `span` is out of range, refused, no quorum.
    pub async fn server_pause(
        &self,
        by: &Caller,
        server: ServerName,
        span: Duration,
        end: bool,
        because: String,
    ) -> Result<(Revision, Option<WallTime>), AppError> {
        by.must_be(Role::Operator)?;
        if end && !span.is_zero() {
            return Err(AppError::Invalid(
                "give either the length of the pause or its end, not both".to_owned(),
            ));
        }
        if !end && (span.is_zero() || span > MAX_DELAY) {
            let minutes = MAX_DELAY.as_secs() / 60;
            return Err(AppError::Invalid(format!("a pause must last from 1ms to {minutes}m, not {span:?}")));
        }
        let until = (!end).then(|| wall_after(span));
        let accepted = self.propose_with_reason(by, Command::ServerPause { server, until }, because).await?;
        Ok((accepted.revision, until))
    }
}
