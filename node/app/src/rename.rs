//! Renames a group, in the registry and in the operator's text of the configuration.

use tasuki_actors::handle::Accepted;
use tasuki_config::{MOST_KEPT, form::FormDocument, rewrite, to_toml};
use tasuki_core::{
    config::{ClusterConfig, RecoveryTarget, web_address},
    ids::GroupName,
    internal::added_keys::{AddedKeys as _, GroupKeys},
    registry::{Command, Key, Refusal, State},
};

use super::{App, AppError, Caller, Role, config::parse_change, idempotent};

impl App {
    /// Gives a group another name. Nothing is started or stopped.
    ///
    /// # Errors
    /// Not allowed, no such group, a name that is invalid or in use, refused, no quorum.
    pub async fn group_rename(
        &self,
        by: &Caller,
        group: GroupName,
        name: GroupName,
    ) -> Result<Accepted, AppError> {
        by.must_be(Role::Admin)?;
        let state = self.node.read().await?;
        let is_done = state.renamed.get(&group) == Some(&name) && !state.groups.contains_key(&group);
        if is_done && idempotent::is_requested() {
            return Ok(idempotent::unchanged(&state));
        }
        let (config, text) = renamed(&state, &group, &name)?;
        let read = vec![(Key::Configuration, state.revision_of(&Key::Configuration))];
        self.propose_if_unchanged(by, Command::RenameGroup { group, name, config, text }, read).await
    }
}

/// The validated configuration with the new name, and its text.
fn renamed(state: &State, old: &GroupName, new: &GroupName) -> Result<(ClusterConfig, String), AppError> {
    let Some(mut config) = state.config().filter(|_| state.groups.contains_key(old)) else {
        return Err(Refusal::NoSuchGroup(old.clone()).into());
    };
    if state.groups.contains_key(new) {
        return Err(Refusal::GroupExists(new.clone()).into());
    }
    let Some(group) = config.groups.remove(old).filter(|group| web_address(old.as_str(), group).is_none())
    else {
        return Err(AppError::Invalid(format!("{old} cannot be renamed: no [[group]] section defines it")));
    };
    config.groups.insert(new.clone(), group);
    GroupKeys::of(&config, old.as_str()).store(&mut config.types, new.as_str());
    for (name, monitor) in &mut config.monitors {
        // In the file, a target that names both means the group.
        if monitor.recovery.target == RecoveryTarget::Resource(new.as_str().into()) {
            return Err(AppError::Invalid(format!(
                "monitor {name} recovers the resource {new}, and would recover a group of that name instead"
            )));
        }
        if monitor.recovery.target == RecoveryTarget::Group(old.clone()) {
            monitor.recovery.target = RecoveryTarget::Group(new.clone());
        }
    }
    let written = to_toml(&config);
    let (config, _) = parse_change(&written, "group rename", state.config().as_ref())?;
    let stored = state.versions.back().and_then(|version| version.text.as_deref()).unwrap_or_default();
    let text =
        FormDocument::read(stored).and_then(|file| file.with_group_renamed(old.as_str(), new.as_str()));
    // The text may differ in more than the name, if it was stored at a lower feature level.
    let corrected = |text: String| rewrite(&text, &parse_change(&text, "", Some(&config)).ok()?.0, &config);
    let text = text.and_then(corrected).unwrap_or(written);
    Ok((config, if text.len() <= MOST_KEPT { text } else { String::new() }))
}
