//! Applies the hypothetical changes at the start of a forecast.

use super::{ForecastError, ScheduledEvent, Simulation, StepKind, millis};
use crate::{
    ids::{BootId, GroupName, ServerName},
    placement::forecast::Change,
    registry::{Author, Command, Refusal},
};

impl Simulation<'_> {
    pub(super) fn suppose(&mut self, change: &Change) -> Result<(), ForecastError> {
        match change {
            Change::ServerDown { server } => self.lose(server),
            Change::ServerUp { server } => self.join(server),
            Change::Standby { server } => {
                self.ask(&|force| Command::ServerStandby { server: server.clone(), until: None, force })
            }
            Change::Resume { server } => self.ask(&|_| Command::ServerResume { server: server.clone() }),
            Change::CableCut { server, network } => self.cut(server, network),
            Change::Move { group, to } => {
                let command = |force| Command::MoveGroup { group: group.clone(), to: to.clone(), force };
                self.ask(&command)
            }
            Change::Start { group, on } => {
                self.ask(&|_| Command::StartGroup { group: group.clone(), on: on.clone() })
            }
            Change::Stop { group } => self.ask(&|force| Command::StopGroup { group: group.clone(), force }),
            Change::Configure { config } => {
                self.ask(&|_| Command::SetConfig { config: config.as_ref().clone() })
            }
            Change::Restore { config, wishes } => self.ask(&|_| Command::Restore {
                config: config.as_ref().clone(),
                text: String::new(),
                wishes: wishes.as_ref().clone(),
            }),
        }
    }

    pub(super) fn lose(&mut self, server: &ServerName) -> Result<(), ForecastError> {
        let refused = |refusal| ForecastError::Refused { change: format!("losing server {server}"), refusal };
        let entry = self.state.servers.get(server);
        let entry = entry.ok_or_else(|| refused(Refusal::NoSuchServer(server.clone())))?;
        let presence = entry.presence.as_ref().map(|presence| &presence.value);
        let presence = presence.ok_or_else(|| refused(Refusal::NotJoined(server.clone())))?;
        let witness = !entry.config.value.role.runs_groups();
        if !(presence.up || witness) || !self.silent.insert(server.clone()) {
            return Err(refused(Refusal::ServerDown(server.clone())));
        }
        self.fit.remove(server);
        self.say(StepKind::Lost { server: server.clone() }, None);
        if witness {
            return Ok(()); // a witness holds no lease
        }
        let theirs: Vec<GroupName> = self.state.owned_by(server).map(|(name, _)| name.clone()).collect();
        for group in theirs {
            self.clock(&group);
        }
        // R9: its groups must not start elsewhere until its lease has certainly expired.
        let wait = self.state.timing().map(|timing| timing.takeover_wait());
        self.plan(wait.map_or(0, millis), ScheduledEvent::Gone(server.clone()));
        Ok(())
    }

    fn join(&mut self, server: &ServerName) -> Result<(), ForecastError> {
        let refused =
            |refusal| ForecastError::Refused { change: format!("starting server {server}"), refusal };
        let entry = self.state.servers.get(server);
        let entry = entry.ok_or_else(|| refused(Refusal::NoSuchServer(server.clone())))?;
        let presence = entry.presence.as_ref().map(|presence| &presence.value);
        let presence = presence.ok_or_else(|| refused(Refusal::NotJoined(server.clone())))?;
        if presence.up {
            return Err(ForecastError::AlreadyUp(server.clone()));
        }
        let command = Command::ServerStarted {
            server: server.clone(),
            incarnation: presence.incarnation.next(),
            boot: BootId::new("supposed"),
        };
        self.say(StepKind::Joined { server: server.clone() }, None);
        self.apply(Author::Server(server.clone()), None, Vec::new(), command).map_err(refused)?;
        self.fit.insert(server.clone());
        Ok(())
    }

    /// Applies an operator's command, with `--force` if it would stop other groups.
    fn ask(&mut self, command: &dyn Fn(bool) -> Command) -> Result<(), ForecastError> {
        let what = format!("{} asks: {}", self.by, command(false));
        let (by, none) = (self.by.clone(), Vec::new);
        match self.apply(by.clone(), None, none(), command(false)) {
            Ok(()) => self.say(StepKind::Asked { what }, None),
            Err(Refusal::StopsOthers { dependents, .. }) => {
                let others: Vec<&str> = dependents.iter().map(GroupName::as_str).collect();
                let what = format!("{what} --force (it stops {} too)", others.join(", "));
                self.apply(by, None, none(), command(true))
                    .map_err(|refusal| ForecastError::Refused { change: what.clone(), refusal })?;
                self.say(StepKind::Asked { what }, None);
            }
            Err(refusal) => {
                return Err(ForecastError::Refused { change: command(false).to_string(), refusal });
            }
        }
        Ok(())
    }
}
