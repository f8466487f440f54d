//! Decides which `recover` commands are due on a server that returns after a failure, for groups that now run
//! elsewhere.

use crate::{
    config::{ExecConfig, ResourceKind},
    ids::{GroupName, ResourceName, ServerName},
    registry::{State, state::GroupEntry},
};

/// Whether a group's `recover` commands are due on a server that has returned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecoverStatus {
    /// Undecided: the group has no owner, and may come back here.
    Open,
    /// Another server runs it: its `recover` commands are due here.
    Elsewhere,
    /// Nothing is due.
    None,
}

/// Of a resource's instances, only the one that last ran on this server counts.
#[must_use]
pub fn turn(entry: &GroupEntry, server: &ServerName) -> RecoverStatus {
    let Some(config) = entry.config.as_ref().map(|config| &config.value) else { return RecoverStatus::None };
    let ownership = &entry.ownership.value;
    let was_here = config.instance.is_none() || ownership.previous.as_ref() == Some(server);
    match &ownership.owner {
        _ if !config.servers.contains(server) || !was_here => RecoverStatus::None,
        None => RecoverStatus::Open,
        Some(owner) if owner == server => RecoverStatus::None,
        Some(_) => RecoverStatus::Elsewhere,
    }
}

/// The programs of a group that have a `recover` command.
pub fn recovering<'a>(
    state: &'a State,
    group: &GroupName,
) -> impl Iterator<Item = (&'a ResourceName, &'a ExecConfig, &'a Vec<String>)> {
    let config = state.groups.get(group).and_then(|entry| entry.config.as_ref());
    let resources = config.into_iter().flat_map(|config| &config.value.resources);
    resources.filter_map(|(name, resource)| match &resource.kind {
        ResourceKind::Exec(exec) => Some((name, exec, exec.recover.as_ref()?)),
        _ => None,
    })
}

// Former names.
#[doc(hidden)]
pub use self::RecoverStatus as Turn;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        config::{GroupConfig, InstanceOf},
        ids::Revision,
        registry::{
            Item,
            state::{Failures, Ownership, Target},
        },
        time::WallTime,
    };

    fn item<T>(value: T) -> Item<T> {
        Item { value, created: Revision(1), modified: Revision(1), at: WallTime(0) }
    }

    /// The result on kiki, given the current and the previous owner.
    fn on_kiki(owner: Option<&str>, previous: &str, instance: bool) -> RecoverStatus {
        let of = InstanceOf { resource: "db".into(), number: 1, bound: None, local: false };
        let instance = instance.then_some(of);
        let servers = vec!["kiki".into(), "lala".into()];
        let config = GroupConfig { servers, instance, ..GroupConfig::default() };
        let ownership = Ownership {
            owner: owner.map(Into::into),
            previous: Some(previous.into()),
            ..Ownership::default()
        };
        let entry = GroupEntry {
            config: Some(item(config).into()),
            target: item(Target::Online),
            ownership: item(ownership),
            report: None,
            failures: item(Failures::default()),
            facts: Default::default(),
        };
        turn(&entry, &"kiki".into())
    }

    #[test]
    fn groups_running_elsewhere_take_turns_and_possible_returns_wait() {
        assert_eq!(on_kiki(None, "kiki", false), RecoverStatus::Open);
        assert_eq!(on_kiki(Some("kiki"), "kiki", false), RecoverStatus::None);
        assert_eq!(on_kiki(Some("lala"), "kiki", false), RecoverStatus::Elsewhere);
        assert_eq!(on_kiki(Some("lala"), "momo", false), RecoverStatus::Elsewhere, "it went on since");
    }

    #[test]
    fn an_instance_beside_the_one_that_was_here_has_none() {
        assert_eq!(on_kiki(Some("lala"), "kiki", true), RecoverStatus::Elsewhere);
        assert_eq!(on_kiki(Some("lala"), "lala", true), RecoverStatus::None);
    }
}
