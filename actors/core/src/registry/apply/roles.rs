//! Applies changes to the attributes that agents share.

use super::Change;
use crate::{
    ids::ServerName,
    registry::{
        Key, Refusal,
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
        Ok(())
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
