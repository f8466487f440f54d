//! Fencing operations: list and test devices, and request, confirm or lift a fencing.

use serde::{Deserialize, Serialize};
use tasuki_core::{
    config::{FenceConfig, FenceKind},
    ids::{FenceName, Incarnation, Revision, ServerName},
    internal::survivor::ConfirmationRefusal,
    registry::{
        Command, State,
        fencing::{FenceTry, FencingState},
        state::Presence,
    },
};

use super::{
    App, AppError, Caller, Role,
    error::{Exit, Kind},
    internal::request,
};

/// One device, without its secrets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeviceView {
    pub name: FenceName,
    pub comment: String,
    /// `agent`, `script`, `reservation` or `watchdog`.
    pub kind: String,
    /// Its program, or its disks.
    pub what: String,
    /// Whether its confirmation proves that a server neither runs nor writes.
    pub proves_off: bool,
    /// The servers that use it.
    pub servers: Vec<ServerName>,
}

/// The fencing of one server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FencingView {
    pub server: ServerName,
    /// Levels in order; all devices of one must confirm.
    pub levels: Vec<Vec<FenceName>>,
    /// `none`, `requested`, `confirmed`, `failed` or `lifted`.
    pub state: String,
    /// The devices that confirmed it; empty when an operator did.
    pub by: Vec<FenceName>,
    /// The fenced incarnation; zero if there is no fencing.
    pub incarnation: Incarnation,
    pub because: String,
    /// The most recent attempts, oldest first.
    pub tries: Vec<FenceTry>,
}

impl App {
    /// The fencing devices, as applied on this server.
    ///
    /// # Errors
    /// Not allowed.
    pub fn fence_list(&self, by: &Caller) -> Result<Vec<DeviceView>, AppError> {
        by.must_be(Role::Viewer)?;
        let state = self.applied();
        let fences = state.settings.as_ref().map(|settings| &settings.value.fences);
        Ok(fences.into_iter().flatten().map(|(name, config)| device_view(&state, name, config)).collect())
    }

    /// The fencing levels and the state of the last fencing, for one server or all.
    ///
    /// # Errors
    /// Not allowed, no such server.
    pub fn fence_status(&self, by: &Caller, name: Option<&ServerName>) -> Result<Vec<FencingView>, AppError> {
        by.must_be(Role::Viewer)?;
        let state = self.redacted();
        let mut servers: Vec<_> = state.servers.iter().collect();
        servers.sort_by_key(|(_, entry)| entry.config.value.number);
        let wanted = |server: &ServerName| name.is_none_or(|name| name == server);
        let views: Vec<FencingView> = servers
            .into_iter()
            .filter(|(server, entry)| {
                wanted(server) && (name.is_some() || entry.config.value.role.runs_groups())
            })
            .map(|(server, _)| fencing_view(&state, server))
            .collect();
        match name {
            Some(name) if views.is_empty() => Err(no_server(name)),
            _ => Ok(views),
        }
    }

    /// Tests from this server whether a device responds.
    ///
    /// # Errors
    /// Not allowed, no such device.
    pub async fn fence_test(&self, by: &Caller, device: &FenceName) -> Result<Result<(), String>, AppError> {
        by.must_be(Role::Operator)?;
        let state = self.applied();
        let fences = state.settings.as_ref().map(|settings| &settings.value.fences);
        if !fences.is_some_and(|fences| fences.contains_key(device)) {
            let known: Vec<&str> = fences.into_iter().flatten().map(|(name, _)| name.as_str()).collect();
            let there = if known.is_empty() { "none".to_owned() } else { known.join(", ") };
            return Err(AppError::Coded {
                code: "TSK-1738".to_owned(),
                message: format!("there is no fencing device named {device}; configured devices: {there}"),
                remedy: "`tasuki fence list` shows them; add new ones with `config push`".to_owned(),
                exit: Exit::NotFound,
            });
        }
        Ok(self.node.test_fence(device).await)
    }

    /// Fences a server now, even if it responds.
    ///
    /// # Errors
    /// Not allowed, not confirmed, no such server, no device, already in progress.
    pub async fn fence_now(
        &self,
        by: &Caller,
        server: &ServerName,
        acknowledged: bool,
    ) -> Result<Revision, AppError> {
        by.must_be(Role::Admin)?;
        let state = self.node.read().await?;
        let presence = joined_presence(&state, server)?;
        if fencing_view(&state, server).levels.is_empty() {
            return Err(no_device(server));
        }
        let because = format!("{} asked for it", by.name);
        let incarnation = presence.incarnation;
        let command = Command::RequestFence { server: server.clone(), incarnation, because };
        if !acknowledged {
            let question = format!("fencing {server} abruptly stops everything that runs there");
            return Err(confirmation_required(self.with_hazards(question, command)));
        }
        Ok(self.propose(by, command).await?.revision)
    }

    /// Records an operator's confirmation that a server is powered off (R36). Refused while its heartbeats
    /// arrive. It needs a quorum, except on one of two servers whose tie-break is fencing (R60).
    ///
    /// # Errors
    /// Not allowed, not confirmed, no such server, or it is still sending heartbeats.
    pub async fn fence_confirm(
        &self,
        by: &Caller,
        server: &ServerName,
        acknowledged: bool,
    ) -> Result<Revision, AppError> {
        by.must_be(Role::Admin)?;
        let state = match self.node.read().await {
            Ok(state) => state,
            Err(no_quorum) => {
                self.continue_without(server, acknowledged, no_quorum.into()).await?;
                self.node.read().await?
            }
        };
        let incarnation = joined_presence(&state, server)?.incarnation;
        self.check_confirmation(server, acknowledged)?;
        let command = Command::ServerFenced { server: server.clone(), incarnation, by: Vec::new() };
        Ok(self.propose(by, command).await?.revision)
    }

    /// Makes this server a quorum by itself.
    async fn continue_without(
        &self,
        peer: &ServerName,
        acknowledged: bool,
        no_quorum: AppError,
    ) -> Result<(), AppError> {
        let accepts_loss = request::options().accepts_loss;
        let loss = match self.node.may_continue_without(peer, accepts_loss) {
            Ok(()) => None,
            Err(ConfirmationRefusal::NeedsQuorum) => return Err(no_quorum),
            Err(ConfirmationRefusal::PeerIsAhead) => {
                Some(format!("{peer} has continued without this server, which lacks the changes made since"))
            }
            Err(ConfirmationRefusal::MayLoseWrites(replicated)) => Some(format!(
                "this server cannot tell whether {peer} has continued without it; if it has, only {peer} has the latest writes to {}",
                replicated.join(", ")
            )),
        };
        self.check_confirmation(peer, acknowledged)?;
        if let Some(message) = loss {
            let remedy = format!(
                "start {peer} if you can; otherwise add --accept-loss to continue with this server's data"
            );
            return Err(AppError::Coded {
                code: "TSK-1715".to_owned(),
                message,
                remedy,
                exit: Exit::Refused,
            });
        }
        self.node.continue_without(peer, accepts_loss).await.map_err(AppError::NoQuorum)
    }

    fn check_confirmation(&self, server: &ServerName, acknowledged: bool) -> Result<(), AppError> {
        let heard = self.node.view().peers.get(server).is_some_and(|peer| !peer.is_silent());
        if heard || self.node.status().server == *server {
            return Err(AppError::Coded {
                code: "TSK-1739".to_owned(),
                message: format!("server {server} is still sending heartbeats, so it is not powered off"),
                remedy: "stop it with `tasuki server shutdown`, or fence it with `tasuki fence now`"
                    .to_owned(),
                exit: Exit::Refused,
            });
        }
        if !acknowledged {
            let message =
                format!("if {server} is not powered off, its services will run twice (split brain)");
            return Err(confirmation_required(message));
        }
        Ok(())
    }

    /// Lifts a fencing manually.
    ///
    /// # Errors
    /// Not allowed, no such server, nothing to lift.
    pub async fn fence_lift(&self, by: &Caller, server: &ServerName) -> Result<Revision, AppError> {
        by.must_be(Role::Admin)?;
        joined_presence(&*self.node.read().await?, server)?;
        Ok(self.propose(by, Command::FenceLifted { server: server.clone() }).await?.revision)
    }
}

fn joined_presence<'a>(state: &'a State, server: &ServerName) -> Result<&'a Presence, AppError> {
    if !state.servers.contains_key(server) {
        return Err(no_server(server));
    }
    let refusal = || AppError::Refused(tasuki_core::registry::Refusal::NotJoined(server.clone()));
    state.presence(server).ok_or_else(refusal)
}

pub(super) fn confirmation_required(message: String) -> AppError {
    let remedy = "add --yes to confirm".to_owned();
    AppError::Coded { code: "TSK-1660".to_owned(), message, remedy, exit: Exit::Usage }
}

fn no_server(name: &ServerName) -> AppError {
    AppError::NotFound { kind: Kind::Server, name: name.to_string() }
}

fn no_device(server: &ServerName) -> AppError {
    AppError::Coded {
        code: "TSK-1738".to_owned(),
        message: format!("server {server} has no fencing device"),
        remedy: "add a [[fence]] and `fence = \"…\"` to the server, then push".to_owned(),
        exit: Exit::Refused,
    }
}

fn device_view(state: &State, name: &FenceName, config: &FenceConfig) -> DeviceView {
    let paths = |paths: &[std::path::PathBuf]| {
        paths.iter().map(|path| path.display().to_string()).collect::<Vec<_>>().join(" ")
    };
    let (kind, what) = match &config.kind {
        FenceKind::Agent { program, .. } => ("agent", program.display().to_string()),
        FenceKind::Script { program } => ("script", program.display().to_string()),
        FenceKind::Reservation { devices } => ("reservation", paths(devices)),
        FenceKind::Watchdog => ("watchdog", String::new()),
    };
    let names = |server: &ServerName| {
        state.servers[server].config.value.fencing.iter().flatten().any(|device| device == name)
    };
    DeviceView {
        name: name.clone(),
        comment: config.comment.clone(),
        kind: kind.to_owned(),
        what,
        proves_off: config.kind.proves_off(),
        servers: state.servers.keys().filter(|server| names(server)).cloned().collect(),
    }
}

fn fencing_view(state: &State, server: &ServerName) -> FencingView {
    let entry = state.servers.get(server);
    let levels = entry.map(|entry| entry.config.value.fencing.clone()).unwrap_or_default();
    let mut view = FencingView {
        server: server.clone(),
        levels,
        state: "none".to_owned(),
        by: Vec::new(),
        incarnation: Incarnation(0),
        because: String::new(),
        tries: Vec::new(),
    };
    let Some(fencing) = entry.and_then(|entry| entry.fencing.as_ref()).map(|item| &item.value) else {
        return view;
    };
    let label = match &fencing.state {
        FencingState::Requested => "requested",
        FencingState::Confirmed { by } => {
            view.by.clone_from(by);
            "confirmed"
        }
        FencingState::Failed => "failed",
        FencingState::Lifted => "lifted",
    };
    label.clone_into(&mut view.state);
    view.incarnation = fencing.incarnation;
    view.because.clone_from(&fencing.because);
    view.tries.clone_from(&fencing.tries);
    view
}
