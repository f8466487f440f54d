//! The settings with which each group runs here. They differ from the registry's while a push waits for the end of a
//! maintenance or for a resource's next start, and a restarted node needs them to find and stop what is running.

use std::{fs, path::PathBuf};

use serde::{Deserialize, Serialize};
use tasuki_core::{
    config::GroupConfig,
    ids::{BootId, Epoch, GroupName, ResourceName},
};
use tasuki_system::{layout::Layout, records::Records};

#[derive(Serialize, Deserialize)]
struct Stored(#[serde(with = "tasuki_storage::json")] GroupConfig);

/// One record for each group. Without one, a node assumes the registry's configuration, so errors are only logged.
pub(super) struct RunningConfigs {
    directory: PathBuf,
    records: Records<Stored>,
    /// Takes the place of a resource in the records' names.
    whole_group: ResourceName,
}

impl RunningConfigs {
    pub(super) fn new(layout: &Layout, boot: BootId) -> Self {
        let directory = layout.run_dir().join("groups");
        Self { records: Records::new(directory.clone(), boot), directory, whole_group: "config".into() }
    }

    pub(super) fn record(&self, group: &GroupName, epoch: Epoch, config: Option<&GroupConfig>) {
        let recorded = match config {
            Some(config) => fs::create_dir_all(&self.directory)
                .and_then(|()| self.records.write(group, &self.whole_group, epoch, Stored(config.clone()))),
            None => self.records.remove(group, &self.whole_group),
        };
        if let Err(error) = recorded {
            tracing::warn!(%group, %error, "cannot record the settings that the group runs with");
            // An older record would be wrong.
            let _it_may_not_exist = self.records.remove(group, &self.whole_group);
        }
    }

    pub(super) fn read(&self, group: &GroupName, epoch: Epoch) -> Option<GroupConfig> {
        let read = self.records.read(group, &self.whole_group);
        let record = read
            .inspect_err(|error| tracing::warn!(%group, %error, "unreadable record of a group's settings"));
        record.ok()?.filter(|record| record.epoch == epoch).map(|record| record.content.0)
    }
}
