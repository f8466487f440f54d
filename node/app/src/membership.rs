//! Permanent membership changes: adds a server to the configuration, removes one from the configuration and
//! Raft together, or replaces a dead machine.

use std::time::Duration;

use tasuki_actors::handle::Accepted;
use tasuki_config::NewServer;
use tasuki_core::{
    config::ClusterConfig,
    ids::ServerName,
    internal::removal,
    registry::{
        Command, Key, Refusal, State,
        state::{AfterStop, ServerMode},
    },
};

use super::{
    App, AppError, Caller, Role,
    clusters::IssuedToken,
    config::{Push, parse_change, problem, text},
    error::{Exit, Kind},
    fences::confirmation_required,
};

/// Why a server cannot be removed or replaced now.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MembershipError {
    /// The configuration depends on it.
    #[error("server {server} is still needed: {why}")]
    Needed { server: ServerName, why: String },
    /// It is the only voter.
    #[error("server {0} is the only voter: the registry would be lost without it")]
    LastVoter(ServerName),
    /// The remaining voters would have no quorum.
    #[error(
        "server {server} is needed for the quorum: of the {voters} other voters {} is down, and {needed} must be up",
        .down.iter().map(ServerName::as_str).collect::<Vec<_>>().join(", ")
    )]
    Quorum {
        server: ServerName,
        /// The number of other voters.
        voters: usize,
        /// Which of those are down.
        down: Vec<ServerName>,
        /// How many must be up.
        needed: usize,
    },
    /// It is the server that handles this call.
    #[error("server {0} is handling this call, and cannot remove itself")]
    Itself(ServerName),
    /// It is running.
    #[error("server {0} is up, so it cannot be replaced")]
    Runs(ServerName),
}

impl From<MembershipError> for AppError {
    fn from(error: MembershipError) -> Self {
        let (code, remedy) = match &error {
            MembershipError::Needed { .. } => (
                "TSK-1760",
                "to let a new machine take its place, run `tasuki server replace SERVER` while it is down; to do without it, \
                 assign other servers to these objects, or delete them, and push; then remove the server",
            ),
            MembershipError::LastVoter(_) => {
                ("TSK-1761", "add another server first, or stop the cluster with `tasuki cluster shutdown`")
            }
            MembershipError::Quorum { .. } => {
                ("TSK-1762", "start those servers, or first remove the ones that will not return")
            }
            MembershipError::Itself(_) => {
                ("TSK-1763", "run the command on another member, or give one with --address")
            }
            MembershipError::Runs(_) => {
                let remedy = "join under a new name (`tasuki server add`); or remove the running server first (`tasuki server remove --stop`), or stop it and run `tasuki server replace`";
                ("TSK-1772", remedy)
            }
        };
        Self::Coded {
            code: code.to_owned(),
            message: error.to_string(),
            remedy: remedy.to_owned(),
            exit: Exit::Refused,
        }
    }
}

/// The progress of a removal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Removal {
    /// The server is handing over its groups and stopping. Repeat the call when it is down.
    Stopping(Accepted),
    /// It is gone from the registry and from the configuration.
    Removed(Push),
}

impl App {
    /// Adds a server to the configuration. It is a member once it has joined.
    ///
    /// # Errors
    /// Not allowed, mistakes, a server's refusal, no quorum.
    pub async fn server_add(&self, by: &Caller, new: NewServer, dry_run: bool) -> Result<Push, AppError> {
        by.must_be(Role::Admin)?;
        let has_it = |config: &ClusterConfig| {
            config.servers.get(&ServerName::new(new.name.as_str())).is_some_and(|known| {
                known.role.runs_groups()
                    && (&known.addresses, &known.domain, &known.comment)
                        == (&new.addresses, &new.domain, &new.comment)
            })
        };
        if let Some(push) = self.already_configured(dry_run, has_it).await? {
            return Ok(push);
        }
        let last = self.node.read().await?.versions.back().and_then(|version| version.text.clone());
        let text = last.as_deref().unwrap_or_default();
        self.edit(by, dry_run, |_| Ok(()), |config| new.add_to(config, text)).await
    }

    /// Removes a server permanently from Raft, the registry and the configuration. A server that is up is
    /// shut down first if `stop` is set; otherwise the call is refused.
    ///
    /// # Errors
    /// Not acknowledged, not allowed, still up, still needed, no quorum.
    pub async fn server_remove(
        &self,
        by: &Caller,
        server: &ServerName,
        stop: bool,
        acknowledged: bool,
    ) -> Result<Removal, AppError> {
        by.must_be(Role::Admin)?;
        let leave = Command::ServerLeave { server: server.clone(), after: AfterStop::Nothing };
        if !acknowledged {
            let question = format!("server remove permanently removes {server} from the cluster");
            return Err(confirmation_required(self.with_hazards(question, leave)));
        }
        if let Some(push) =
            self.already_configured(false, |config| !config.servers.contains_key(server)).await?
        {
            return Ok(Removal::Removed(push));
        }
        let state = self.node.read().await?;
        let Some(entry) = state.servers.get(server) else {
            return Err(AppError::NotFound { kind: Kind::Server, name: server.to_string() });
        };
        if self.node.status().server == *server {
            return Err(MembershipError::Itself(server.clone()).into());
        }
        let present = state
            .config()
            .ok_or_else(|| AppError::Failed("the registry has no configuration yet".to_owned()))?;
        let dependents = removal::dependents(&present, server);
        if !dependents.is_empty() {
            return Err(MembershipError::Needed { server: server.clone(), why: dependents.join("; ") }.into());
        }
        self.check_quorum_without(&state, server)?;
        if let Some(presence) = entry.presence.as_ref().map(|presence| &presence.value)
            && presence.up
        {
            if !stop {
                return Err(Refusal::StillUp(server.clone()).into());
            }
            if presence.mode != ServerMode::Active {
                return Ok(Removal::Stopping(Accepted { revision: state.revision, raft_id: None }));
            }
            return Ok(Removal::Stopping(self.propose(by, leave).await?));
        }
        let config = tasuki_config::edit_server_remove(&present, server)
            .map_err(|errors| AppError::Config(errors.problems().iter().map(problem).collect()))?;
        let (_, warnings) = parse_change(&tasuki_config::to_toml(&config), "server remove", Some(&present))?;
        let read = vec![(Key::Configuration, state.revision_of(&Key::Configuration))];
        let wanted = text::ConfigSource::Without(server);
        let push = self.adopt_from(by, &state, config, warnings, false, read, wanted).await?;
        Ok(Removal::Removed(push))
    }

    /// Issues a token with which a new machine replaces a dead one, under a new Raft id (R23).
    ///
    /// # Errors
    /// Not allowed, no such server, it is up, no quorum.
    pub async fn server_replace(
        &self,
        by: &Caller,
        server: &ServerName,
        valid: Option<Duration>,
    ) -> Result<IssuedToken, AppError> {
        self.cluster_token(by, Some(server.clone()), valid).await
    }

    /// Checks that the other voters have a quorum without this server. Learners do not count: one is promoted
    /// automatically, but only once it has caught up.
    fn check_quorum_without(&self, state: &State, server: &ServerName) -> Result<(), MembershipError> {
        let voters = self.node.status().raft.voters;
        if !voters.contains(server) {
            return Ok(());
        }
        let others: Vec<&ServerName> = voters.iter().filter(|other| *other != server).collect();
        if others.is_empty() {
            return Err(MembershipError::LastVoter(server.clone()));
        }
        // The registry does not track whether a witness is up.
        let is_down = |other: &ServerName| {
            let runs = state.servers.get(other).is_some_and(|entry| entry.config.value.role.runs_groups());
            runs && state.presence(other).is_none_or(|presence| !presence.up)
        };
        let down: Vec<ServerName> =
            others.iter().filter(|other| is_down(other)).map(|other| (*other).clone()).collect();
        let needed = others.len() / 2 + 1;
        if others.len() - down.len() >= needed {
            return Ok(());
        }
        Err(MembershipError::Quorum { server: server.clone(), voters: others.len(), down, needed })
    }
}
