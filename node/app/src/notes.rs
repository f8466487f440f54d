//! Attributes that resource agents share through the registry, like Pacemaker's node attributes.

use tasuki_actors::handle::Accepted;
use tasuki_core::{
    config::rules::{MAX_BYTES, NAME_SYNTAX, is_name},
    ids::{Revision, ServerName},
    internal::replica_tasks::needs_admin,
    registry::{Command, Key},
};

use super::{App, AppError, Caller, Role};

/// The maximum number of names in a cluster.
const MAX_NAMES: usize = 1000;
/// The record and the health of a database name every server.
const MAX_DATABASE_BYTES: usize = 8192;

impl App {
    /// Sets an attribute of a server or of the cluster. `None` deletes it.
    ///
    /// # Errors
    /// Not allowed, no such server, no quorum, or an invalid name or value.
    pub async fn agent_note(
        &self,
        by: &Caller,
        name: String,
        server: Option<ServerName>,
        value: Option<String>,
        until_reboot: bool,
    ) -> Result<Accepted, AppError> {
        self.set_attribute(by, name, server, value, until_reboot, Vec::new()).await
    }

    /// Like [`App::agent_note`], but refused if a key in `read` has changed since (R12).
    pub(crate) async fn set_attribute(
        &self,
        by: &Caller,
        name: String,
        server: Option<ServerName>,
        value: Option<String>,
        until_reboot: bool,
        read: Vec<(Key, Revision)>,
    ) -> Result<Accepted, AppError> {
        by.must_be(Role::Operator)?;
        if !is_name(&name) {
            return Err(AppError::Invalid(format!("{name:?} is not a valid name: use {NAME_SYNTAX}")));
        }
        // Some agents pass the value to a shell.
        let is_forbidden = |c: char| c.is_control() || "\"'`$\\".contains(c);
        let limit = if self.node.watch().borrow().database_of(&name).is_some() {
            MAX_DATABASE_BYTES
        } else {
            MAX_BYTES
        };
        if value.as_ref().is_some_and(|value| value.len() > limit || value.contains(is_forbidden)) {
            let most = format!("at most {limit} characters, without quotes, `$` or backslashes");
            return Err(AppError::Invalid(format!("invalid value for {name}: use {most}")));
        }
        let state = self.node.read().await?;
        if needs_admin(&state, &name, value.as_deref()) {
            by.must_be(Role::Admin)?;
        }
        let noted = state.notes.get(&name).map(|item| &item.value);
        let of_server = server.as_ref().and_then(|server| noted?.servers.get(server));
        let known = match &server {
            Some(_) => of_server.map(|of| &of.value),
            None => noted.and_then(|noted| noted.cluster.as_ref()),
        };
        // Agents repeat the same value at every check. It is written again only to confirm a change.
        if known == value.as_ref()
            && of_server.is_none_or(|of| of.previous.is_none() && of.until_reboot == until_reboot)
        {
            return Ok(Accepted { revision: state.revision, raft_id: None });
        }
        if noted.is_none() && state.notes.len() >= MAX_NAMES {
            return Err(AppError::Invalid(format!(
                "agents have already set {MAX_NAMES} attributes; delete some first"
            )));
        }
        self.propose_if_unchanged(by, Command::Note { name, server, value, until_reboot }, read).await
    }
}
