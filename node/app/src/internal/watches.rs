//! Refuses a watch that would stay silent for ever: of something that does not exist, or from a revision that the cluster
//! has not reached.

use std::time::Duration;

use tasuki_core::{
    ids::Revision,
    registry::{Key, State, mirror::configured_volume},
};

use crate::{App, AppError, error::Exit, registry::touches};

/// The pause between two attempts to ask a quorum.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// What a client has asked to watch.
#[derive(Clone, Debug)]
pub struct Watched {
    path: String,
    /// Events are also about objects such as `group/web`, besides keys such as `groups/web`.
    has_objects: bool,
    after: Option<Revision>,
}

impl Watched {
    #[must_use]
    pub fn keys(prefix: &str, after: Option<Revision>) -> Self {
        Self { path: prefix.trim_matches('/').to_owned(), has_objects: false, after }
    }

    #[must_use]
    pub fn events(object: &str, after: Option<Revision>) -> Self {
        Self { has_objects: true, ..Self::keys(object, after) }
    }

    /// This server may lag behind the one from which the client has its revision or its object, so a quorum decides what
    /// the local copy cannot confirm. Without a quorum, this waits for as long as the client is ahead.
    ///
    /// # Errors
    /// There is no such object, or no such revision yet.
    pub async fn confirm(&self, app: &App) -> Result<(), AppError> {
        while self.check(&app.applied()).is_err() {
            if let Ok(newest) = app.node.read().await {
                return self.check(&newest);
            }
            let local = app.applied();
            if self.after.is_none_or(|after| after <= local.revision) {
                return self.check(&local);
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
        Ok(())
    }

    fn check(&self, state: &State) -> Result<(), AppError> {
        if let Some(after) = self.after.filter(|after| *after > state.revision) {
            return Err(AppError::Coded {
                code: "TSK-1671".to_owned(),
                message: format!(
                    "there is no revision {after} yet; the cluster is at revision {}",
                    state.revision
                ),
                remedy: "read the current state again, and watch from its revision".to_owned(),
                exit: Exit::Refused,
            });
        }
        let parts: Vec<&str> = self.path.split('/').collect();
        let is_known = |subject: Subject<'_>| {
            subject.exists(state) || self.after.is_some_and(|after| subject.may_have_existed(state, after))
        };
        let object = || Subject::of_object(&parts).filter(|_| self.has_objects);
        if Subject::of_keys(&parts).or_else(object).is_some_and(is_known) {
            return Ok(());
        }
        let remedy = match self.has_objects {
            true => "name an object such as group/web or server/kiki, or a kind such as group",
            false => {
                "`tasuki registry list` shows the keys; to wait for a new object, watch its kind, such as groups"
            }
        };
        Err(AppError::Coded {
            code: "TSK-1672".to_owned(),
            message: format!("there is nothing named {} to watch", self.path),
            remedy: remedy.to_owned(),
            exit: Exit::NotFound,
        })
    }
}

/// What must exist for a watch to report anything.
#[derive(Clone, Copy, Debug)]
enum Subject<'a> {
    /// A whole kind, or something that comes and goes without being configured.
    Unconditional,
    /// The first two parts of its keys, such as `groups` and `web`.
    Named(&'a str, &'a str),
    /// A standalone resource, or all resources of a group.
    Resources(&'a str),
    /// A group and one of its resources.
    Member(&'a str, &'a str),
}

impl<'a> Subject<'a> {
    /// A key need not have a value yet: a group has `maintenance` only at times.
    fn of_keys(parts: &[&'a str]) -> Option<Self> {
        const KINDS: [&str; 7] = ["groups", "monitors", "pools", "resources", "servers", "types", "volumes"];
        let is_key = || parts.join("/").parse::<Key>().is_ok();
        match *parts {
            ["" | "cluster"] | ["notes" | "tokens", ..] => Some(Self::Unconditional),
            ["cluster", _] if is_key() => Some(Self::Unconditional),
            [kind] if KINDS.contains(&kind) => Some(Self::Unconditional),
            [kind, name] if KINDS.contains(&kind) => Some(Self::Named(kind, name)),
            [kind, name, _] if is_key() => Some(Self::Named(kind, name)),
            _ => None,
        }
    }

    /// Has a case for each kind of `object` that an actor gives its events.
    fn of_object(parts: &[&'a str]) -> Option<Self> {
        Some(match *parts {
            [
                "group" | "monitor" | "path" | "pool" | "registry" | "resource" | "server" | "type"
                | "volume" | "votes",
            ]
            | ["fence" | "notify" | "vote", ..] => Self::Unconditional,
            ["server" | "path", server] | ["path", server, ..] => Self::Named("servers", server),
            ["group", group] => Self::Named("groups", group),
            ["monitor", monitor] | ["monitor", monitor, _] => Self::Named("monitors", monitor),
            ["pool", pool] => Self::Named("pools", pool),
            ["type", name] => Self::Named("types", name),
            ["volume", volume] => Self::Named("volumes", volume),
            ["resource", name] => Self::Resources(name),
            ["resource", group, member] => Self::Member(group, member),
            _ => return None,
        })
    }

    fn exists(self, state: &State) -> bool {
        let configured =
            || state.groups.iter().filter_map(|(name, group)| Some((name, &group.config.as_ref()?.value)));
        match self {
            Self::Unconditional => true,
            Self::Named("groups", name) => state.groups.contains_key(&name.into()),
            Self::Named("monitors", name) => state.monitors.contains_key(&name.into()),
            Self::Named("pools", name) => state.pools.contains_key(&name.into()),
            Self::Named("resources", name) => state.definitions.contains_key(&name.into()),
            Self::Named("servers", name) => state.servers.contains_key(&name.into()),
            Self::Named("types", name) => state.types.contains_key(&name.into()),
            // The registry has a volume only from its group's first start.
            Self::Named("volumes", name) => {
                state.volumes.contains_key(&name.into())
                    || configured_volume(configured(), &name.into()).is_some()
            }
            Self::Named(..) => false,
            Self::Resources(name) => {
                ["resources", "groups"].iter().any(|kind| Subject::Named(kind, name).exists(state))
            }
            Self::Member(group, member) => configured().any(|(name, config)| {
                name.as_str() == group && config.resources.contains_key(&member.into())
            }),
        }
    }

    /// A client that resumes must learn of a removal, and may also resume from the removal's own revision.
    fn may_have_existed(self, state: &State, after: Revision) -> bool {
        let has_changed = |prefix: String, since: Revision| {
            state.history.iter().any(|change| change.revision >= since && touches(change, &prefix))
        };
        let is_in_history = |kind: &str, name: &str| has_changed(format!("{kind}/{name}"), Revision(0));
        let has_gap = state.history.front().is_some_and(|oldest| oldest.revision > after.next());
        has_gap
            || match self {
                Self::Unconditional => true,
                Self::Named(kind, name) => is_in_history(kind, name),
                Self::Resources(name) => is_in_history("resources", name) || is_in_history("groups", name),
                // The history does not say which member a change of the group's configuration has removed.
                Self::Member(group, _) if state.groups.contains_key(&group.into()) => {
                    has_changed(format!("groups/{group}/config"), after)
                }
                Self::Member(group, _) => is_in_history("groups", group),
            }
    }
}
