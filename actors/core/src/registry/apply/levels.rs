//! Applies changes of the feature level (see [`crate::registry::level`]).

use super::Change;
use crate::{
    ids::{Incarnation, ServerName},
    registry::{Key, Level, Refusal, level::SupportedVersion},
};

impl Change<'_> {
    pub(super) fn announce(
        &mut self,
        server: &ServerName,
        incarnation: Incarnation,
        supported: &SupportedVersion,
    ) -> Result<(), Refusal> {
        let presence = self.presence(server)?;
        if presence.incarnation != incarnation {
            let current = presence.incarnation;
            return Err(Refusal::OtherIncarnation { server: server.clone(), named: incarnation, current });
        }
        let level = self.state.level();
        if supported.level < level {
            return Err(Refusal::TooOld { server: server.clone(), speaks: supported.level, level });
        }
        self.change_presence(server, |p| p.speaks = Some(supported.clone()));
        Ok(())
    }

    /// The first configuration is written before any member has announced a level, so it sets the level that
    /// later members must support. Versions up to level 3 did not record that.
    pub(super) fn set_initial_level(&mut self, level: Level) {
        if level > Level::PATIENCE {
            self.state.level = Some(self.updated_item(level, Key::Level, |s| s.level.as_ref()));
        }
    }

    pub(super) fn raise_level(&mut self, level: Level) -> Result<(), Refusal> {
        if level <= self.state.level() || !self.state.below(level).is_empty() {
            return Err(self.state.not_yet(level));
        }
        let begins_isolation = self.state.level() < Level::ISOLATION && level >= Level::ISOLATION;
        self.state.level = Some(self.updated_item(level, Key::Level, |s| s.level.as_ref()));
        if begins_isolation {
            self.begin_isolation();
        }
        Ok(())
    }
}
