//! Restores desired state from a backup. Running groups, ownership and counters are not changed (R35).

use super::Change;
use crate::{
    config::ClusterConfig,
    ids::GroupName,
    reason::Reason,
    registry::{
        Author, Refusal,
        desired_state::DesiredState,
        state::{StartEvent, Target, Vacate},
    },
};

impl Change<'_> {
    pub(super) fn restore(
        &mut self,
        config: &ClusterConfig,
        text: &str,
        desired: &DesiredState,
        author: &Author,
    ) -> Result<(), Refusal> {
        self.check_config(config, None)?;
        // First, because restored groups start from this epoch.
        self.state.retired_epoch = self.state.retired_epoch.max(desired.epoch);
        self.set_config(config, Some(text), author);
        let groups: Vec<GroupName> = self
            .state
            .groups
            .iter()
            .filter(|(_, group)| group.config.is_some())
            .map(|(n, _)| n.clone())
            .collect();
        for group in groups {
            // An owner keeps the epoch under which it runs.
            self.change_ownership(&group, |o| {
                if o.owner.is_none() {
                    o.epoch = o.epoch.max(desired.epoch);
                }
            });
            if desired.online.contains(&group) {
                self.restore_target(
                    &group,
                    Target::Online,
                    Reason::OperatorStarted { by: author.to_string() },
                );
            } else if desired.offline.contains(&group) {
                self.restore_target(
                    &group,
                    Target::Offline,
                    Reason::OperatorStopped { by: author.to_string() },
                );
            }
        }
        Ok(())
    }

    fn restore_target(&mut self, group: &GroupName, target: Target, reason: Reason) {
        if self.state.groups.get(group).is_none_or(|entry| entry.target.value == target) {
            return;
        }
        self.change_target(group, target);
        let why = Vacate { to: None, reason, event: StartEvent::Start };
        self.change_ownership(group, |o| match (&o.owner, target) {
            (None, _) => o.vacated = Some(why),
            (Some(_), Target::Offline) => o.release = Some(why),
            // It is stopping, and will start again afterwards.
            (Some(_), Target::Online) => {}
        });
    }
}
