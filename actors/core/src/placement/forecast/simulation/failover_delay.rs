//! Takes a lost server's groups as the leader would: each after its failover delay (R45).

use std::time::Duration;

use super::{ScheduledEvent, Simulation, StepKind, millis};
use crate::{
    ids::ServerName,
    membership::lease::takeover::{self, Takeover},
    reason::Reason,
    registry::{Author, Command},
};

impl Simulation<'_> {
    /// The takeover wait ends now.
    pub(super) fn begin_takeover(&mut self, server: &ServerName) {
        let delays = takeover::waits(&self.state, server).into_iter().filter_map(|(group, wait)| {
            let delay_ms = millis(wait.delay);
            (delay_ms > 0).then(|| StepKind::Delay { group: group.clone(), server: server.clone(), delay_ms })
        });
        for step in delays.collect::<Vec<_>>() {
            self.record_step(step, None);
        }
        self.take_over(server, self.now);
    }

    /// The takeover wait ended at `since`.
    pub(super) fn take_over(&mut self, server: &ServerName, since: u64) {
        let again = ScheduledEvent::Overdue { server: server.clone(), since };
        let left_ms = millis(takeover::pause_left(&self.state, server, self.wall()));
        if left_ms > 0 {
            self.record_step(StepKind::Pause { server: server.clone(), left_ms }, None);
            self.schedule(left_ms, again);
            return;
        }
        let overdue = Duration::from_millis(self.now.saturating_sub(since));
        match takeover::decide(&self.state, server, overdue) {
            Takeover::Server => self.declare_dead(server),
            Takeover::WaitUntil(due) => self.schedule(millis(due.saturating_sub(overdue)).max(1), again),
            Takeover::Revoke(groups) => {
                let Some(incarnation) = self.state.presence(server).map(|p| p.incarnation) else { return };
                let Some(leader) = self.lease_renewed.iter().next().cloned() else { return };
                let is_exempt =
                    |group| self.state.groups.get(group).is_some_and(|it| it.ownership.value.exempt);
                for group in groups.keys().filter(|group| !is_exempt(*group)).collect::<Vec<_>>() {
                    self.record_step(StepKind::Revoke { group: group.clone(), server: server.clone() }, None);
                }
                let reason = Reason::LeaseRanOut { silent: Duration::from_millis(self.now) };
                let command = Command::RevokeGroups { server: server.clone(), incarnation, groups };
                if self.apply(Author::Leader(leader), Some(reason), Vec::new(), command).is_ok() {
                    self.schedule(1, again);
                }
            }
        }
    }
}
