//! The steps of a takeover, and the group's configuration at each stage.

use super::{DataMove, ServerFacts, Stage, Takeover, UnitFacts};
use crate::{
    config::{ClusterConfig, ResourceKind, Value},
    ids::{MonitorName, ResourceName, ServerName, VolumeName},
    types::SYSTEMD,
};

/// One step, in the order in which they run. The service is down from `ShutOff` on its own server to `Start`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step<'a> {
    CreateDisk(&'a DataMove),
    /// Stops and disables the unit on this server.
    ShutOff(&'a ServerName),
    Copy,
    SetAside(&'a DataMove),
    Start,
}

impl Takeover {
    #[must_use]
    pub fn volume(&self) -> VolumeName {
        VolumeName::new(format!("{}-disk", self.group))
    }

    #[must_use]
    pub fn health_check(&self) -> MonitorName {
        MonitorName::new(format!("{}-answers", self.group))
    }

    /// The steps that remain at `stage`. The first of `servers` is the one that runs the service.
    #[must_use]
    pub fn steps<'a>(
        &'a self,
        stage: Stage,
        servers: &'a [(ServerName, ServerFacts)],
        is_set_aside: bool,
    ) -> Vec<Step<'a>> {
        let disk = self.disk.as_ref().filter(|_| matches!(stage, Stage::New | Stage::Staging));
        // This server comes last, so a failure on another one leaves the service running.
        let holders = servers.iter().rev().filter(|(_, facts)| !facts.unit.is_shut_off());
        let mut steps = Vec::from_iter(disk.map(Step::CreateDisk));
        steps.extend(holders.map(|(server, _)| Step::ShutOff(server)));
        steps.extend(disk.map(|_| Step::Copy));
        steps.extend(disk.filter(|_| !is_set_aside).map(Step::SetAside));
        steps.push(Step::Start);
        steps
    }

    /// Removes what an earlier stage has added to the configuration.
    pub fn remove_from(&self, config: &mut ClusterConfig) {
        let Some(group) = config.groups.remove(&self.group) else { return };
        config
            .monitors
            .retain(|_, monitor| monitor.target.as_ref().is_none_or(|it| !group.resources.contains_key(it)));
    }

    /// Cuts a configuration with the whole recipe down to `stage`. The unit's resource gets at least the timeouts that
    /// it has in systemd on any server.
    pub fn restrict(&self, config: &mut ClusterConfig, stage: Stage, units: &[&UnitFacts]) {
        let Some(group) = config.groups.get_mut(&self.group) else { return };
        let whole: Vec<ResourceName> = group.resources.keys().cloned().collect();
        let timeouts = [
            ("start_timeout", units.iter().filter_map(|unit| unit.start_timeout).max()),
            ("stop_timeout", units.iter().filter_map(|unit| unit.stop_timeout).max()),
        ];
        group.resources.retain(|_, member| match &mut member.kind {
            ResourceKind::MirrorDisk(disk) => {
                if stage == Stage::Staging {
                    disk.mount = Some(self.staging_directory());
                }
                true
            }
            ResourceKind::Typed(unit) if unit.name.as_str() == SYSTEMD => {
                for (key, own) in timeouts {
                    if let Some(own) = own.filter(|own| *own > unit.time(key)) {
                        unit.values.insert(key.to_owned(), Value::Duration(own.as_secs() * 1000));
                    }
                }
                stage == Stage::Complete
            }
            _ => stage != Stage::Staging,
        });
        let is_left_out = |name: &ResourceName| whole.contains(name) && !group.resources.contains_key(name);
        config.monitors.retain(|_, monitor| !monitor.target.as_ref().is_some_and(is_left_out));
    }
}
