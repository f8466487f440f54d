//! Cluster-wide operations: status, maintenance mode, shutdown and join tokens.

use std::{
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use tasuki_actors::handle::Accepted;
use tasuki_core::{
    ids::ServerName,
    internal::rehearsal::Readiness,
    registry::{
        Command, State,
        state::{AfterStop, ClusterMode},
    },
    time::WallTime,
};

use super::{
    App, AppError, Caller, Role,
    membership::MembershipError,
    status::{self, ClusterReport, ClusterStatus},
    wall_now,
};

/// The default validity of a join token.
pub const TOKEN_VALID: Duration = Duration::from_secs(3600);
/// Limits the risk from a forgotten token.
pub const TOKEN_VALID_AT_MOST: Duration = Duration::from_secs(7 * 24 * 3600);
/// How long a status request waits for quorum before it falls back to this server's copy.
const QUORUM_READ_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IssuedToken {
    /// The whole token; shown once.
    pub text: String,
    pub expires: WallTime,
    /// `ADDRESS:PORT` of this server, to join through.
    pub join_at: Vec<String>,
    /// The token is for a witness, which joins with a different command.
    pub witness: bool,
}

impl App {
    /// The cluster's status. Without quorum, returns this server's copy and marks it as unconfirmed.
    ///
    /// # Errors
    /// Not allowed.
    pub async fn cluster_status(&self, by: &Caller) -> Result<ClusterStatus, AppError> {
        Ok(self.read_status(by).await?.1)
    }

    /// Like [`App::cluster_status`], with the verdict on each service.
    ///
    /// # Errors
    /// Not allowed.
    pub async fn cluster_report(&self, by: &Caller) -> Result<ClusterReport, AppError> {
        Ok(self.read_report(by).await?.1)
    }

    pub(crate) async fn read_report(&self, by: &Caller) -> Result<(Arc<State>, ClusterReport), AppError> {
        let (state, status) = self.read_status(by).await?;
        let services =
            status::services(&state, &self.node.view(), &self.node.status(), &status.survival, wall_now());
        let (mut report, readiness) = (ClusterReport::new(status, services), Readiness::of(&state));
        report.rehearsals = readiness.all().into_iter().map(Into::into).collect();
        report.file_systems = status::file_systems(&readiness);
        Ok((state, report))
    }

    async fn read_status(&self, by: &Caller) -> Result<(Arc<State>, ClusterStatus), AppError> {
        by.must_be(Role::Viewer)?;
        let read = tokio::time::timeout(QUORUM_READ_TIMEOUT, self.node.read()).await;
        let (state, confirmed) = match read {
            Ok(Ok(state)) => (self.redaction.redact(state), true),
            Ok(Err(_)) | Err(_) => (self.state_for_display(), false),
        };
        let last = confirmed.then_some(&*self.stranded);
        let mut status = status::cluster_with_cache(&state, &self.node.view(), &self.node.status(), last);
        status.warnings.extend(self.node.awaited_peer().as_ref().map(crate::wording::worded));
        Ok((state, status))
    }

    /// Enters maintenance mode: groups keep running, unmanaged.
    ///
    /// # Errors
    /// Not allowed, refused, no quorum.
    pub async fn cluster_suspend(&self, by: &Caller) -> Result<Accepted, AppError> {
        by.must_be(Role::Operator)?;
        self.propose(by, Command::SetMode { mode: ClusterMode::Suspended }).await
    }

    /// Leaves maintenance mode.
    ///
    /// # Errors
    /// Not allowed, refused, no quorum.
    pub async fn cluster_resume(&self, by: &Caller) -> Result<Accepted, AppError> {
        by.must_be(Role::Operator)?;
        self.propose(by, Command::SetMode { mode: ClusterMode::Running }).await
    }

    /// Stops every group and every node. `acknowledged` must come from the operator, not from the front end.
    ///
    /// # Errors
    /// Not acknowledged, not allowed, refused, no quorum.
    pub async fn cluster_shutdown(
        &self,
        by: &Caller,
        after: AfterStop,
        acknowledged: bool,
    ) -> Result<Accepted, AppError> {
        by.must_be(Role::Operator)?;
        if !acknowledged {
            return Err(AppError::NotAcknowledged("cluster shutdown"));
        }
        self.propose(by, Command::SetMode { mode: ClusterMode::Stopping(after) }).await
    }

    /// Issues a one-time join token.
    ///
    /// # Errors
    /// Not allowed, too long a validity, no such server, the server is up, no quorum.
    pub async fn cluster_token(
        &self,
        by: &Caller,
        server: Option<ServerName>,
        valid: Option<Duration>,
    ) -> Result<IssuedToken, AppError> {
        by.must_be(Role::Admin)?;
        let valid = valid.unwrap_or(TOKEN_VALID);
        if valid > TOKEN_VALID_AT_MOST {
            return Err(AppError::Invalid(format!(
                "a token is valid for seven days at most; {} s were requested",
                valid.as_secs()
            )));
        }
        let is_up =
            |server: &&ServerName| self.applied().presence(server).is_some_and(|presence| presence.up);
        if let Some(taken) = server.as_ref().filter(is_up) {
            return Err(MembershipError::Runs(taken.clone()).into());
        }
        let token = self.authority.new_token()?;
        let now = wall_now();
        let expires = WallTime(now.0 + u64::try_from(valid.as_millis()).unwrap_or(0));
        let of = server.clone();
        let issue = Command::IssueToken { id: token.id.clone(), digest: token.digest(), server, expires };
        self.propose(by, issue).await?;
        let state = self.applied();
        let here = self.node.status().server;
        let entry = of.and_then(|server| state.servers.get(&server));
        let (port, networks) = state
            .settings
            .as_ref()
            .map(|settings| (settings.value.port, settings.value.networks.values().collect::<Vec<_>>()))
            .unwrap_or_default();
        let mut join_at = super::joins::addresses_of(&state, &here);
        // Addresses on the joining server's networks come first: a witness cannot reach the servers'
        // interconnect.
        let theirs = |address: &IpAddr| {
            let mut all = entry.iter().flat_map(|entry| entry.config.value.addresses.values());
            all.any(|one| networks.iter().any(|network| network.contains(*one) && network.contains(*address)))
        };
        join_at.sort_by_key(|address| !theirs(address));
        let join_at = join_at.into_iter().map(|address| SocketAddr::new(address, port).to_string()).collect();
        let witness = entry.is_some_and(|entry| !entry.config.value.role.runs_groups());
        Ok(IssuedToken { text: token.text(), expires, join_at, witness })
    }

    /// The live supervision tree of this node as indented text.
    ///
    /// # Errors
    /// Not allowed.
    pub async fn cluster_tree(&self, by: &Caller) -> Result<String, AppError> {
        by.must_be(Role::Viewer)?;
        Ok(self.node.tree().await)
    }
}
