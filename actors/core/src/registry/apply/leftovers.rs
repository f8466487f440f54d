//! A server reports the resources that it could not stop (R42).

use super::Change;
use crate::{
    ids::{GroupName, ServerName},
    registry::{
        Refusal,
        leftovers::Leftovers,
        state::{GroupReport, GroupState, ResourceReport, ResourceState},
    },
};

impl Change<'_> {
    /// The command names no incarnation: a node sends it before it presents itself, so that the leader never
    /// sees the server up without its leftovers.
    pub(super) fn leftovers(&mut self, server: &ServerName, leftovers: &Leftovers) -> Result<(), Refusal> {
        self.presence(server)?;
        self.change_presence(server, |presence| presence.leftovers.clone_from(leftovers));
        for group in leftovers.keys() {
            if let Some(report) = self.blocked_report(server, group, leftovers) {
                let group = self.state.current_name(group).clone();
                self.report(&group, &report)?;
            }
        }
        Ok(())
    }

    /// A blocked group has no actor on its owner, so its last report would keep saying Online. The report
    /// names no failed resource: the owner cannot release the group, so no recovery action would help.
    fn blocked_report(&self, server: &ServerName, group: &GroupName, all: &Leftovers) -> Option<GroupReport> {
        let (entry, left) = (self.state.group_created_as(group)?, all.get(group)?);
        let ownership = Some(&entry.ownership.value).filter(|it| it.owner.as_ref() == Some(server))?;
        let configured = entry.config.iter().flat_map(|config| config.value.resources.keys());
        let resources = configured.map(|name| {
            let (state, detail) = match left.get(name) {
                Some(why) => (ResourceState::OfflineFailure, format!("TSK-1506: {why}")),
                None => (ResourceState::Offline, String::new()),
            };
            (name.clone(), ResourceReport { state, detail, since: self.at })
        });
        Some(GroupReport {
            epoch: ownership.epoch,
            server: server.clone(),
            state: GroupState::Error,
            resources: resources.collect(),
            failed: None,
        })
    }
}
