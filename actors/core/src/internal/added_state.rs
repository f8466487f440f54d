//! Where the registry's state grows.
//!
//! [`State`] is public and exhaustive, so it cannot gain a field. New state is an [`Entry`]: a typed value that is
//! stored among the attributes of the cluster or of a server. It therefore has a revision that a decision can cite
//! (R12), and a member with an older version stores it without understanding it.
//!
//! It is runtime state, like an attribute: a restore does not bring it back, a forced recovery keeps only the cluster's
//! values, and nothing renames or deletes the entry of an object with that object.

use std::{borrow::Cow, fmt};

use serde::{Serialize, de::DeserializeOwned};

use super::json::{RESERVED_PREFIX, to_json};
use crate::{
    ids::ServerName,
    registry::{Command, Key, Level, State},
};

/// The name and the encoding of a `T` in the registry.
pub struct Entry<T> {
    name: Cow<'static, str>,
    /// The lowest feature level at which [`Self::update`] writes it.
    level: Level,
    encode: fn(&T) -> String,
    decode: fn(&str) -> Option<T>,
}

impl<T: Serialize + DeserializeOwned> Entry<T> {
    /// An entry that is stored as JSON. `name` begins with `@`, so that no agent can set it.
    #[must_use]
    pub const fn new(name: &'static str, level: Level) -> Self {
        assert!(name.as_bytes()[0] == RESERVED_PREFIX as u8, "an agent could overwrite this entry");
        Self::with_encoding(name, level, to_json, |text| serde_json::from_str(text).ok())
    }
}

impl<T> Entry<T> {
    /// An entry whose name and text are fixed, because earlier versions have stored it.
    #[must_use]
    pub const fn with_encoding(
        name: &'static str,
        level: Level,
        encode: fn(&T) -> String,
        decode: fn(&str) -> Option<T>,
    ) -> Self {
        Self { name: Cow::Borrowed(name), level, encode, decode }
    }

    /// The entry of one object, such as a resource, whose name is appended.
    #[must_use]
    pub fn of(&self, object: &impl fmt::Display) -> Self {
        Self { name: format!("{}{object}", self.name).into(), ..*self }
    }

    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    pub(crate) fn encode(&self, value: &T) -> String {
        (self.encode)(value)
    }

    /// For the read set of a decision (R12).
    #[must_use]
    pub fn key(&self) -> Key {
        Key::Note(self.name.to_string())
    }

    /// The value of a server, or of the cluster. `None` also if only a newer version can read it.
    #[must_use]
    pub fn get(&self, state: &State, server: Option<&ServerName>) -> Option<T> {
        (self.decode)(self.text(state, server)?)
    }

    /// The value as it is stored.
    #[must_use]
    pub fn text<'a>(&self, state: &'a State, server: Option<&ServerName>) -> Option<&'a str> {
        let stored = &state.notes.get(self.name())?.value;
        match server {
            Some(server) => Some(&stored.servers.get(server)?.value),
            None => stored.cluster.as_deref(),
        }
    }

    /// The command that sets or deletes a value. A server's value lasts until that server reboots.
    #[must_use]
    pub fn set(&self, server: Option<&ServerName>, value: Option<&T>) -> Command {
        let (name, value) = (self.name.to_string(), value.map(self.encode));
        Command::Note { name, server: server.cloned(), value, until_reboot: server.is_some() }
    }

    /// Like [`Self::set`], but `None` if the registry has that value already, or if its feature level is too low.
    #[must_use]
    pub fn update(&self, state: &State, server: Option<&ServerName>, value: Option<&T>) -> Option<Command> {
        let differs = value.map(self.encode).as_deref() != self.text(state, server);
        (differs && state.level() >= self.level).then(|| self.set(server, value))
    }

    /// Like [`Self::update`], for a server's value that outlasts a reboot.
    #[must_use]
    pub fn update_for_good(&self, state: &State, server: &ServerName, value: Option<&T>) -> Option<Command> {
        let mut command = self.update(state, Some(server), value)?;
        if let Command::Note { until_reboot, .. } = &mut command {
            *until_reboot = false;
        }
        Some(command)
    }
}
