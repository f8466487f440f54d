//! Applies a new configuration, which changes only desired state (R35). Only objects that differ get a new
//! revision, so that a decision about one group does not conflict with edits to another.

use std::{collections::BTreeMap, sync::Arc};

use super::{Change, write::replace};
use crate::{
    config::ClusterConfig,
    ids::{Lineage, MonitorName, ServerName},
    internal::added_keys::{AddedKeys as _, GroupKeys},
    registry::{
        Author, Item, Key, Level, Refusal, level,
        state::{ConfigVersion, MonitorEntry, ServerEntry, VERSIONS_LIMIT, VERSIONS_RESOURCES_LIMIT},
    },
};

impl Change<'_> {
    pub(super) fn initialise(
        &mut self,
        lineage: &Lineage,
        config: &ClusterConfig,
        founder: &ServerName,
        text: Option<&str>,
        author: &Author,
    ) -> Result<(), Refusal> {
        if self.state.lineage.is_some() {
            return Err(Refusal::AlreadyInitialised);
        }
        if !config.servers.contains_key(founder) {
            return Err(Refusal::NoSuchServer(founder.clone()));
        }
        self.state.lineage = Some(lineage.clone());
        let text_needs = text.map_or(Level::BASE, |_| Level::ROLES);
        self.set_initial_level(level::of_config(config).max(text_needs));
        self.set_config(config, text, author);
        self.admit(founder);
        Ok(())
    }

    pub(super) fn push_config(
        &mut self,
        config: &ClusterConfig,
        text: Option<&str>,
        author: &Author,
    ) -> Result<(), Refusal> {
        self.check_config(config, None)?;
        self.set_config(config, text, author);
        Ok(())
    }

    /// What the runtime state demands of a new configuration.
    pub(super) fn check_config(
        &self,
        config: &ClusterConfig,
        removed: Option<&ServerName>,
    ) -> Result<(), Refusal> {
        self.check_names_free(config.groups.keys())?;
        self.check_keeps_needed_areas(config)?;
        self.check_servers_kept(config, removed)
    }

    /// No member may be omitted, except the one that is being removed.
    pub(super) fn check_servers_kept(
        &self,
        config: &ClusterConfig,
        removed: Option<&ServerName>,
    ) -> Result<(), Refusal> {
        let in_use = |name: &&ServerName| {
            let joined = self.state.presence(name).is_some();
            joined && !config.servers.contains_key(*name) && Some(*name) != removed
        };
        match self.state.servers.keys().find(in_use) {
            Some(server) => Err(Refusal::ServerInUse(server.clone())),
            None => self.check_keeps_good_replicas(config),
        }
    }

    pub(super) fn set_config(&mut self, config: &ClusterConfig, text: Option<&str>, author: &Author) {
        // With a fixed `detect` the last automatic value is kept: takeovers may have to wait for its leases
        // (R9).
        if config.settings.timing.automatic && !self.state.sets_detect() && self.state.knob.take().is_some() {
            self.touch(Key::Knob);
        }
        self.withdraw_watchdog_reports(config);
        self.record_version(config, text, author);
        self.touch_groups_with_changed_keys(config);
        self.set_catalogue(config);
        self.set_monitors(config);
        // A removed server leaves no object with a revision, so it counts as a change of the settings, from
        // which the profile's number derives.
        let fewer = self.state.servers.keys().any(|name| !config.servers.contains_key(name));
        if fewer || self.state.settings.as_ref().map(|s| &s.value) != Some(&config.settings) {
            let item = self.updated_item(config.settings.clone(), Key::Settings, |s| s.settings.as_ref());
            self.state.settings = Some(item);
        }
        self.set_servers(config);
        self.set_units(config);
        self.forget_failed_starts_of_removed();
        self.forget_stops_of_critical_members();
        self.reconcile_volumes();
    }

    /// Keeps the configuration for `config diff` and `config rollback`, unless it equals the last one
    /// (including its text, if there is one).
    fn record_version(&mut self, config: &ClusterConfig, text: Option<&str>, author: &Author) {
        let is_unchanged = |last: &Arc<ConfigVersion>| {
            last.config == *config && (text.is_none() || last.text.as_deref() == text)
        };
        if self.state.versions.back().is_some_and(is_unchanged) {
            return;
        }
        let (revision, at) = (self.state.revision.next(), self.at);
        let (config, text) = (config.clone(), text.map(str::to_owned));
        let version = ConfigVersion { revision, at, author: author.clone(), config, text };
        let versions = &mut self.state.versions;
        versions.push_back(Arc::new(version));
        // Fewer versions of a large configuration are kept, but always the previous one.
        let resources = |v: &Arc<ConfigVersion>| {
            let members = v.config.groups.values().map(|group| group.resources.len()).sum::<usize>();
            members + v.config.resources.len()
        };
        while versions.len() > 2
            && (versions.len() > VERSIONS_LIMIT
                || versions.iter().map(resources).sum::<usize>() > VERSIONS_RESOURCES_LIMIT)
        {
            versions.pop_front();
        }
    }

    fn set_servers(&mut self, config: &ClusterConfig) {
        let gone: Vec<ServerName> =
            self.state.servers.keys().filter(|name| !config.servers.contains_key(*name)).cloned().collect();
        for name in gone {
            self.state.servers.remove(&name);
            self.touch(Key::ServerConfig(name));
        }
        for (name, server) in &config.servers {
            let known = self.state.servers.get(name);
            if known.is_some_and(|known| known.config.value == *server) {
                continue;
            }
            let key = Key::ServerConfig(name.clone());
            let item = self.updated_item(server.clone(), key, |s| s.servers.get(name).map(|s| &s.config));
            match self.state.servers.get_mut(name) {
                Some(known) => known.config = item,
                None => {
                    self.state.servers.insert(
                        name.clone(),
                        ServerEntry { config: item, presence: None, fencing: None, standby: None },
                    );
                }
            }
        }
    }

    /// A group's added keys are stored beside the group, but count as its configuration in a read set (R12).
    fn touch_groups_with_changed_keys(&mut self, config: &ClusterConfig) {
        let (next, at) = (self.state.revision.next(), self.at);
        for name in config.groups.keys() {
            let stored = GroupKeys::in_registry(&self.state.types, name.as_str());
            if stored != GroupKeys::of(config, name.as_str())
                && let Some(item) = self.state.groups.get_mut(name).and_then(|it| it.config.as_deref_mut())
            {
                (item.modified, item.at) = (next, at);
                self.touch(Key::GroupConfig(name.clone()));
            }
        }
    }

    /// Types, pools and definitions.
    fn set_catalogue(&mut self, config: &ClusterConfig) {
        let (next, at) = (self.state.revision.next(), self.at);
        let keys = &mut self.keys;
        replace(&mut self.state.types, &config.types, next, at, |name| keys.push(Key::Type(name)));
        replace(&mut self.state.pools, &config.pools, next, at, |name| keys.push(Key::Pool(name)));
        replace(&mut self.state.definitions, &config.resources, next, at, |name| {
            keys.push(Key::Definition(name));
        });
    }

    fn set_monitors(&mut self, config: &ClusterConfig) {
        let (next, at) = (self.state.revision.next(), self.at);
        let keys = &mut self.keys;
        let mut touched = |name: &MonitorName, before: Option<&MonitorEntry>| {
            keys.push(Key::MonitorConfig(name.clone()));
            if before.is_some_and(|before| !before.reports.is_empty()) {
                keys.push(Key::MonitorReports(name.clone()));
            }
            let removed = before.filter(|_| !config.monitors.contains_key(name));
            let setting = removed.and_then(|before| before.suspended.as_ref());
            keys.extend(setting.map(|_| Key::MonitorSuspension(name.clone())));
            let setting = removed.and_then(|before| before.failed.as_ref());
            keys.extend(setting.map(|_| Key::MonitorFailure(name.clone())));
        };
        self.state.monitors.retain(|name, entry| {
            let keep = config.monitors.contains_key(name);
            if !keep {
                touched(name, Some(entry));
            }
            keep
        });
        for (name, monitor) in &config.monitors {
            let known = self.state.monitors.get(name);
            if known.is_some_and(|known| known.config.value == *monitor) {
                continue;
            }
            touched(name, known);
            let created = known.map_or(next, |known| known.config.created);
            let config = Item { value: monitor.clone(), created, modified: next, at };
            // Results under the old settings no longer count; a suspension or simulated failure stays.
            let entry = match known.cloned() {
                Some(known) => MonitorEntry { config, reports: BTreeMap::new(), ..known },
                None => MonitorEntry::new(config),
            };
            self.state.monitors.insert(name.clone(), entry);
        }
    }
}
