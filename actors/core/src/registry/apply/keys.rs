//! Applies key rotation (see [`crate::registry::keys`]).

use super::Change;
use crate::registry::{
    Author, Refusal,
    keys::{KeyRotation, KeysCommand, Stage},
};

impl Change<'_> {
    pub(super) fn keys(&mut self, command: &KeysCommand, author: &Author) -> Result<(), Refusal> {
        let at = self.at;
        let authority = match command {
            KeysCommand::Certify { server, key, until } => return self.certify(server, key, *until),
            KeysCommand::Uses { server, key } => return self.commit_key(server, key, author),
            KeysCommand::Begin { authority, server } => {
                self.presence(server)?;
                // Mid-switch, a new rotation would leave members without a commonly trusted key.
                if self.state.stage_of_keys() == Some(Stage::Shown) {
                    return Err(Refusal::KeysChangeOver(self.state.without_keys(Stage::Shown)));
                }
                let keys = KeyRotation {
                    authority: authority.clone(),
                    since: at,
                    by: author.clone(),
                    taken: [].into(),
                    known: None,
                    finish: false,
                    shown: [].into(),
                };
                self.change_access(|access| access.keys = Some(keys));
                authority
            }
            KeysCommand::Have { authority, server, .. } => {
                self.presence(server)?;
                authority
            }
            KeysCommand::Finish { authority } => authority,
        };
        if self.state.new_keys().is_none_or(|keys| keys.authority != *authority) {
            return Err(Refusal::OtherKeys);
        }
        match command {
            KeysCommand::Begin { .. } | KeysCommand::Certify { .. } | KeysCommand::Uses { .. } => {}
            KeysCommand::Have { server, stage, .. } => self.change_access(|access| {
                if let Some(keys) = &mut access.keys {
                    keys.taken.insert(server.clone());
                    if *stage >= Stage::Shown {
                        keys.shown.insert(server.clone());
                    }
                }
            }),
            KeysCommand::Finish { .. } => {
                let without_keys = self.state.without_keys(Stage::Taken);
                if !without_keys.is_empty() {
                    return Err(Refusal::KeysNotTaken(without_keys));
                }
                self.change_access(|access| {
                    if let Some(keys) = &mut access.keys {
                        keys.finish = true;
                    }
                });
            }
        }
        if self.state.stage_of_keys() >= Some(Stage::Known) {
            self.change_access(|access| {
                if let Some(keys) = &mut access.keys {
                    keys.known.get_or_insert(at);
                }
            });
        }
        Ok(())
    }
}
