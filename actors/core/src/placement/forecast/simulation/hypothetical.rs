//! Applies the hypothetical changes at the start of a forecast.

use super::{ForecastError, ScheduledEvent, Simulation, StepKind, millis};
use crate::{
    config::TieBreak,
    ids::{BootId, GroupName, ServerName},
    internal::rehearsal::SUPPOSED_BOOT,
    placement::forecast::Change,
    registry::{Author, Command, Refusal},
    wording::{Worded, sentence},
};

impl Simulation<'_> {
    pub(super) fn apply_change(&mut self, change: &Change) -> Result<(), ForecastError> {
        match change {
            Change::ServerDown { server } => self.lose_server(server),
            Change::ServerUp { server } => self.join_server(server),
            Change::Standby { server } => self.apply_operator_command(&|force| Command::ServerStandby {
                server: server.clone(),
                until: None,
                force,
            }),
            Change::Resume { server } => {
                self.apply_operator_command(&|_| Command::ServerResume { server: server.clone() })
            }
            Change::CableCut { server, network } => self.cut_link(server, network),
            Change::Move { group, to } => {
                let command = |force| Command::MoveGroup { group: group.clone(), to: to.clone(), force };
                self.apply_operator_command(&command)
            }
            Change::Start { group, on } => {
                self.apply_operator_command(&|_| Command::StartGroup { group: group.clone(), on: on.clone() })
            }
            Change::Stop { group } => {
                self.apply_operator_command(&|force| Command::StopGroup { group: group.clone(), force })
            }
            Change::Configure { config } => {
                self.apply_operator_command(&|_| Command::SetConfig { config: config.as_ref().clone() })
            }
            Change::Restore { config, wishes } => self.apply_operator_command(&|_| Command::Restore {
                config: config.as_ref().clone(),
                text: String::new(),
                wishes: wishes.as_ref().clone(),
            }),
        }
    }

    /// Applies an operator's command as it is. A fencing succeeds at once.
    pub(in crate::placement::forecast) fn submit(&mut self, command: Command) -> Result<(), Refusal> {
        if let Command::RequestFence { server, .. } = &command {
            // A server that is down already has nothing more to lose.
            let _ = self.lose_server(server);
            return Ok(());
        }
        let leaving = match &command {
            Command::ServerLeave { server, .. } => Some(server.clone()),
            _ => None,
        };
        self.apply(self.author.clone(), None, Vec::new(), command)?;
        if let Some(server) =
            leaving.filter(|server| self.cannot_give_up_vote(server) && self.has_staying_server())
        {
            // For the quorum, this shutdown is a loss.
            let _ = self.lose_server(&server);
        }
        Ok(())
    }

    /// R22: one of two voters gives up its vote only after the tie-break record, if there is one, has been narrowed.
    fn cannot_give_up_vote(&self, server: &ServerName) -> bool {
        let tie_break = self.state.settings.as_ref().map(|settings| &settings.value.votes.tie_break);
        let has_record = matches!(tie_break, Some(TieBreak::Witness { .. } | TieBreak::VotingFiles));
        has_record && self.snapshot.no_tie_break && self.voters.len() == 2 && self.voters.contains(server)
    }

    pub(super) fn lose_server(&mut self, server: &ServerName) -> Result<(), ForecastError> {
        let refused = |refusal| ForecastError::Refused { change: format!("losing server {server}"), refusal };
        let entry = self.state.servers.get(server);
        let entry = entry.ok_or_else(|| refused(Refusal::NoSuchServer(server.clone())))?;
        let presence = entry.presence.as_ref().map(|presence| &presence.value);
        let presence = presence.ok_or_else(|| refused(Refusal::NotJoined(server.clone())))?;
        let witness = !entry.config.value.role.runs_groups();
        if !(presence.up || witness) || !self.silent.insert(server.clone()) {
            return Err(refused(Refusal::ServerDown(server.clone())));
        }
        self.lease_renewed.remove(server);
        self.record_step(StepKind::Lost { server: server.clone() }, None);
        if witness {
            return Ok(()); // a witness holds no lease
        }
        let theirs: Vec<GroupName> = self.state.owned_by(server).map(|(name, _)| name.clone()).collect();
        for group in theirs {
            self.update_outage(&group);
        }
        // R9: its groups must not start elsewhere until its lease has certainly expired.
        let wait = self.state.timing().map(|timing| timing.takeover_wait());
        self.schedule(wait.map_or(0, millis), ScheduledEvent::Gone(server.clone()));
        Ok(())
    }

    fn join_server(&mut self, server: &ServerName) -> Result<(), ForecastError> {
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
            boot: BootId::new(SUPPOSED_BOOT),
        };
        self.record_step(StepKind::Joined { server: server.clone() }, None);
        self.apply(Author::Server(server.clone()), None, Vec::new(), command).map_err(refused)?;
        self.lease_renewed.insert(server.clone());
        Ok(())
    }

    /// Applies an operator's command, with `--force` if it would stop other groups.
    fn apply_operator_command(&mut self, command: &dyn Fn(bool) -> Command) -> Result<(), ForecastError> {
        let wording = self.wording;
        let (author, change) = (self.author.worded(wording), command(false).worded(wording));
        let what =
            sentence!(wording, "{author} asks: {change}" => "{author} requests: {change}", author, change);
        let (by, none) = (self.author.clone(), Vec::new);
        match self.apply(by.clone(), None, none(), command(false)) {
            Ok(()) => self.record_step(StepKind::Asked { what }, None),
            Err(Refusal::StopsOthers { dependents, .. }) => {
                let others: Vec<&str> = dependents.iter().map(GroupName::as_str).collect();
                let what = sentence!(
                    wording,
                    "{what} --force (it stops {others} too)",
                    what,
                    others = others.join(", ")
                );
                self.apply(by, None, none(), command(true))
                    .map_err(|refusal| ForecastError::Refused { change: what.clone(), refusal })?;
                self.record_step(StepKind::Asked { what }, None);
            }
            Err(refusal) => {
                return Err(ForecastError::Refused { change: command(false).to_string(), refusal });
            }
        }
        Ok(())
    }
}
