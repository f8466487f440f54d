//! Applies changes to the attributes that agents share.

use super::Change;
use crate::{
    ids::ServerName,
    internal::added_state::Entry,
    postgresql::Record,
    registry::{
        Key, Level, Refusal,
        roles::{AgentAttribute, ServerAttribute},
    },
};

impl Change<'_> {
    pub(super) fn set_attribute(
        &mut self,
        name: &str,
        server: Option<&ServerName>,
        value: Option<&String>,
        until_reboot: bool,
    ) -> Result<(), Refusal> {
        if let Some(server) = server {
            self.presence(server)?;
        }
        let mut noted = self.state.notes.get(name).map(|item| item.value.clone()).unwrap_or_default();
        match (server, value) {
            (None, _) => noted.cluster = value.cloned(),
            (Some(server), Some(value)) => {
                // Setting the same value again confirms it.
                let before = noted.servers.remove(server).map(|before| before.value);
                let previous = before.filter(|before| before != value && self.state.is_required(name));
                noted
                    .servers
                    .insert(server.clone(), ServerAttribute { value: value.clone(), until_reboot, previous });
            }
            (Some(server), None) => drop(noted.servers.remove(server)),
        }
        self.store_attribute(name, noted);
        self.delete_superseded_records(name);
        Ok(())
    }

    /// Does what the command of [`Entry::set`] does.
    pub(super) fn set_entry<T>(
        &mut self,
        entry: &Entry<T>,
        server: Option<&ServerName>,
        value: Option<&T>,
    ) -> Result<(), Refusal> {
        let text = value.map(|value| entry.encode(value));
        self.set_attribute(entry.name(), server, text.as_ref(), server.is_some())
    }

    /// Keeps only the newest record of a database, which is not the one just written if that arrived late.
    fn delete_superseded_records(&mut self, attribute: &str) {
        let resource = self.state.database_of(attribute).filter(|_| self.state.level() >= Level::POSTGRESQL);
        let Some(resource) = resource else { return };
        let mut records: Vec<Record> = self.state.records(resource).collect();
        records.sort_by_key(Record::order);
        for record in records.iter().rev().skip(1) {
            self.store_attribute(&record.name(resource), AgentAttribute::default());
        }
    }

    /// Deletes a server's attributes: all of them, or those that last until a reboot.
    pub(super) fn clear_attributes_of(&mut self, server: &ServerName, all: bool) {
        let over =
            |noted: &AgentAttribute| noted.servers.get(server).is_some_and(|of| all || of.until_reboot);
        let notes = self.state.notes.iter().filter(|(_, item)| over(&item.value));
        let stale: Vec<(String, AgentAttribute)> =
            notes.map(|(name, item)| (name.clone(), item.value.clone())).collect();
        for (name, mut noted) in stale {
            noted.servers.remove(server);
            self.store_attribute(&name, noted);
        }
    }

    fn store_attribute(&mut self, name: &str, noted: AgentAttribute) {
        let key = Key::Note(name.to_owned());
        if noted.is_empty() {
            if self.state.notes.remove(name).is_some() {
                self.touch(key);
            }
        } else if self.state.notes.get(name).is_none_or(|known| known.value != noted) {
            let item = self.updated_item(noted, key, |s| s.notes.get(name));
            self.state.notes.insert(name.to_owned(), item);
        }
    }
}
