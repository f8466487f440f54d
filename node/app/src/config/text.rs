//! Preserves the operator's text of the configuration, and refuses a stale file that would undo later
//! changes.

use std::collections::BTreeSet;

use serde_json::Value;
use tasuki_config::{MOST_KEPT, Origin, rewrite, to_toml};
use tasuki_core::{
    config::{ClusterConfig, QuorumLoss},
    ids::{Revision, ServerName},
    registry::{Command, Key, Level, State, desired_state::DesiredState, state::ConfigVersion},
};

use crate::{AppError, Caller, Role, difference::unified, error::Exit, secrets, versions::diff_configs};

/// The number of diff lines in an error; `tasuki config diff` shows all.
const MAX_DIFF_LINES: usize = 40;
/// The same limit in bytes, because errors are sent in gRPC headers.
const MAX_DIFF_BYTES: usize = 2000;

const REGENERATED_HEADER: &str =
    "# Written anew by Tasuki: a command has changed more than it could change in the file that was here.";

/// The source of a new configuration.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ConfigSource<'a> {
    /// An operator's file, with its text.
    File(&'a str),
    /// An edit of the current one.
    Edit,
    /// An edit that removes a server permanently.
    Without(&'a ServerName),
    /// A backup's file, with the rest of its desired state.
    Again(&'a str, &'a DesiredState),
}

impl ConfigSource<'_> {
    /// The configuration as the operator's text has it. An edit starts from the stored one, which may differ.
    pub(super) fn as_written(self, state: &State, config: ClusterConfig) -> ClusterConfig {
        match (self, state.versions.back()) {
            (Self::Edit | Self::Without(_), Some(last)) => restore_defaults(config, last),
            _ => config,
        }
    }

    /// The command that applies the configuration, at the registry's feature level. It includes the operator's
    /// text if that level allows.
    pub(crate) fn command(self, state: &State, config: &ClusterConfig) -> Command {
        let text = (state.level() >= Level::ROLES).then(|| self.text(state, config));
        let mut config = config.clone().at_level(state.level());
        // Members below this feature level would drop the setting.
        config.settings.timing.automatic &= state.level() >= Level::KNOB || state.is_soon_at(Level::KNOB);
        match (self, text) {
            (Self::Again(_, desired_state), text) => {
                Command::Restore { config, text: text.unwrap_or_default(), wishes: desired_state.clone() }
            }
            (Self::Without(server), text) => Command::RemoveServer { server: server.clone(), config, text },
            (_, Some(text)) => Command::PushConfig { config, text },
            (_, None) => Command::SetConfig { config },
        }
    }

    fn text(self, state: &State, config: &ClusterConfig) -> String {
        let config = &self.as_written(state, config.clone());
        let written = to_toml(config);
        let own = match self {
            Self::File(text) | Self::Again(text, _) => {
                Some(Origin::unmark(text)).filter(|text| *text != written)
            }
            Self::Edit | Self::Without(_) => None,
        };
        // A file that equals the generated text does not replace the stored comments.
        let text = own.or_else(|| {
            let last = state.versions.back()?;
            let text = last.text.as_deref().filter(|text| !text.is_empty())?;
            rewrite(text, &restore_defaults(last.config.clone(), last), config)
                .or_else(|| Some(format!("{REGENERATED_HEADER}\n\n{written}")))
        });
        text.filter(|text| text.len() <= MOST_KEPT).unwrap_or_default()
    }
}

/// Undoes [`ClusterConfig::at_level`] for the groups that isolate according to the text of `version`. Otherwise
/// the text would gain an explicit `stop`, which would outlast the upgrade to feature level 12.
pub(crate) fn restore_defaults(mut config: ClusterConfig, version: &ConfigVersion) -> ClusterConfig {
    if config.groups.values().all(|group| group.on_quorum_loss != QuorumLoss::Stop) {
        return config;
    }
    let Ok(written) = tasuki_config::parse_change(stored_text(version), "", Some(&version.config)) else {
        return config;
    };
    for (name, group) in &mut config.groups {
        let in_text = written.config.groups.get(name).map(|group| group.on_quorum_loss);
        if group.on_quorum_loss == QuorumLoss::Stop && in_text == Some(QuorumLoss::Isolate) {
            group.on_quorum_loss = QuorumLoss::Isolate;
        }
    }
    config
}

/// The current configuration as a file. Only administrators see the operator's text, because comments may
/// contain secrets.
pub(super) fn render_for_caller(state: &State, by: &Caller, config: &ClusterConfig) -> String {
    let written = || to_toml(&secrets::shown_to(by, config));
    let (Some(last), Some(lineage)) = (state.versions.back(), &state.lineage) else { return written() };
    let Some(own) = &last.text else { return written() };
    let text = if own.is_empty() || by.role < Role::Admin { written() } else { own.clone() };
    Origin { revision: last.revision, lineage: lineage.clone() }.mark(&text)
}

/// Refuses a file that is based on an earlier revision and would undo later changes. Returns the revisions
/// read (R12); none for a file without a revision line.
pub(super) fn check_no_lost_update(
    state: &State,
    text: &str,
    config: &ClusterConfig,
) -> Result<Vec<(Key, Revision)>, AppError> {
    let here = |origin: &Origin| state.lineage.as_ref() == Some(&origin.lineage);
    let (Some(origin), Some(now)) = (Origin::of(text).filter(here), state.versions.back()) else {
        return Ok(Vec::new());
    };
    let read = vec![(Key::Configuration, state.revision_of(&Key::Configuration))];
    let base = state.version(origin.revision);
    let value = |config: &ClusterConfig| serde_json::to_value(config).unwrap_or_default();
    let (mine, theirs) = (value(&config.clone().at_level(state.level())), value(&now.config));
    let loses_nothing = base.map_or(mine == theirs, |base| {
        !reverts_change(&value(&base.config), &theirs, &mine)
            && !drops_comment(stored_text(base), stored_text(now), text)
    });
    if loses_nothing {
        return Ok(read);
    }
    let from = format!("revision {}", origin.revision);
    let Some(base) = base else {
        return Err(AppError::Coded {
            code: "TSK-1728".to_owned(),
            message: format!(
                "the file is based on {from}, which is no longer kept, so it may undo later changes"
            ),
            remedy:
                "start from `tasuki config show`, or remove the `# Revision …` line from the file to push it as it is"
                    .to_owned(),
            exit: Exit::Refused,
        });
    };
    let mut who: Vec<String> = state
        .versions
        .iter()
        .filter(|version| version.revision > base.revision)
        .map(|version| version.author.to_string())
        .collect();
    who.dedup();
    // Compare the operators' texts if both are stored, so that the diff matches the file.
    let diff = match (stored_text(base), stored_text(now)) {
        ("", _) | (_, "") => diff_configs(&base.config, &now.config, &from, "now"),
        (old, new) => unified(old, new, &from, "now"),
    };
    Err(AppError::Coded {
        code: "TSK-1728".to_owned(),
        message: format!(
            "the file is based on {from}, and would undo what {} changed since:\n{}",
            who.join(", "),
            truncate_diff(&diff)
        ),
        remedy: format!(
            "make these changes in the file too, and write {} instead of {} in its `# Revision …` line; or remove that line to push the file as it is",
            now.revision, origin.revision
        ),
        exit: Exit::Refused,
    })
}

/// Whether `mine` lacks a change that was made between `base` and `now`.
fn reverts_change(base: &Value, now: &Value, mine: &Value) -> bool {
    if base == now || mine == now {
        return false;
    }
    let (Value::Object(old), Value::Object(new), Value::Object(own)) = (base, now, mine) else { return true };
    let of =
        |object: &serde_json::Map<String, Value>, key: &String| object.get(key).cloned().unwrap_or_default();
    old.keys().chain(new.keys()).any(|key| reverts_change(&of(old, key), &of(new, key), &of(own, key)))
}

/// The operator's text; empty if it is not stored.
fn stored_text(version: &ConfigVersion) -> &str {
    version.text.as_deref().unwrap_or_default()
}

/// Whether `mine` lacks a comment that was added between `base` and `now`.
fn drops_comment(base: &str, now: &str, mine: &str) -> bool {
    fn comments(text: &str) -> BTreeSet<&str> {
        text.lines()
            .map(str::trim)
            .filter(|line| line.starts_with('#') && *line != REGENERATED_HEADER)
            .collect()
    }
    let (old, own) = (comments(base), comments(mine));
    comments(now).iter().any(|comment| !old.contains(comment) && !own.contains(comment))
}

fn truncate_diff(diff: &str) -> String {
    let mut shown = String::new();
    for (number, line) in diff.lines().enumerate() {
        if number == MAX_DIFF_LINES || shown.len() + line.len() > MAX_DIFF_BYTES {
            return shown + "… (`tasuki config diff` shows the rest)";
        }
        shown += line;
        shown.push('\n');
    }
    shown.trim_end().to_owned()
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use serde_json::json;
    use tasuki_core::{
        ids::Lineage,
        registry::{Author, Item, Proposal, Reply, apply},
        time::WallTime,
    };

    use super::*;

    const FILE: &str = include_str!("../../../config/tests/three_servers.toml");

    fn parsed(text: &str) -> ClusterConfig {
        tasuki_config::parse(text, "").unwrap().config
    }

    fn must_apply(state: &mut State, command: Command) {
        let (author, lineage) = (Author::Operator("mei".into()), state.lineage.clone());
        let proposal =
            Proposal { id: None, author, at: WallTime(0), lineage, read: Vec::new(), reason: None, command };
        let reply = apply(state, &proposal);
        assert!(matches!(reply, Reply::Applied { .. }), "{reply:?}");
    }

    fn founded_at(level: Level) -> State {
        let config = parsed(FILE).at_level(level);
        let founder = config.servers.keys().next().unwrap().clone();
        let (lineage, text) = (Lineage::new("l1"), Some(FILE.to_owned()));
        let mut state = State::default();
        must_apply(&mut state, Command::Initialise { lineage, config, founder, text });
        let created = state.revision;
        state.level = Some(Item { value: level, created, modified: created, at: WallTime(0) });
        state
    }

    #[test]
    fn an_unchanged_file_changes_nothing_with_or_without_isolation() {
        for level in [Level::INCARNATIONS, Level::ISOLATION] {
            let mut state = founded_at(level);
            let before = state.config();
            let command = ConfigSource::File(FILE).command(&state, &parsed(FILE));
            must_apply(&mut state, command);
            assert_eq!((state.config(), state.versions.len()), (before, 1), "{level:?}");
        }
    }

    #[test]
    fn an_edit_below_level_12_keeps_the_comments_and_the_default() {
        let mut state = founded_at(Level::INCARNATIONS);
        let mut config = state.config().unwrap();
        config.groups.values_mut().for_each(|group| group.load = 7);
        let command = ConfigSource::Edit.command(&state, &config);
        must_apply(&mut state, command);
        let text = stored_text(state.versions.back().unwrap());
        assert!(text.contains("# stays where it is") && !text.contains("on_quorum_loss"), "{text}");
        assert_eq!(parsed(text).at_level(state.level()), config);
    }

    #[test]
    fn only_what_others_changed_can_be_undone() {
        let base = json!({ "a": 1, "b": { "x": 1, "y": 1 }, "gone": 1 });
        let now = json!({ "a": 1, "b": { "x": 2, "y": 1 }, "new": { "z": 1 } });
        for (mine, undoes) in [
            (base.clone(), true),
            (now.clone(), false),
            (json!({ "a": 7, "b": { "x": 2, "y": 7 }, "new": { "z": 1 }, "more": 7 }), false),
            (json!({ "a": 1, "b": { "x": 3, "y": 1 }, "new": { "z": 1 } }), true),
            (json!({ "a": 1, "b": { "x": 2, "y": 1 } }), true),
            (json!({ "a": 1, "b": { "x": 2, "y": 1 }, "new": { "z": 1 }, "gone": 1 }), true),
        ] {
            assert_eq!(reverts_change(&base, &now, &mine), undoes, "{mine}");
        }
        assert!(!reverts_change(&base, &base, &json!({})), "nothing has changed");
    }

    #[test]
    fn comments_of_others_are_changes_too() {
        let (base, now) = ("# a\nx = 1\n# gone\n", "# a\nx = 1 # 2\n  # new\n");
        assert!(drops_comment(base, now, base));
        assert!(!drops_comment(base, now, "# mine\n# new\n"));
        assert!(!drops_comment(base, base, ""), "what was there before is the operator's to take out");
        assert!(!drops_comment(base, &format!("{REGENERATED_HEADER}\n"), ""));
    }
}
