//! OCF notifications for promotable agents: before and after each start, stop, promotion and demotion of an
//! instance.
//!
//! No server calls another server's agent. Each sees the pending operation in the registry, notifies its own
//! instance, and acknowledges that in a registry note. The server that performs the operation waits for these
//! notes.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use crate::{
    ids::{Epoch, ServerName},
    registry::{
        State,
        state::{GroupEntry, ResourceState},
    },
};

/// An operation on an instance, as OCF names it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Operation {
    Start,
    Stop,
    Promote,
    Demote,
}

impl Operation {
    const ALL: [Self; 4] = [Self::Start, Self::Stop, Self::Promote, Self::Demote];

    /// The agent's action.
    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Self::Start => "start",
            Self::Stop => "stop",
            Self::Promote => "promote",
            Self::Demote => "demote",
        }
    }

    /// Whether it starts or stops the instance itself, which then gets no notification of it.
    fn is_start_or_stop(self) -> bool {
        matches!(self, Self::Start | Self::Stop)
    }
}

/// An operation on the instance of one server.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RoleChange {
    pub operation: Operation,
    pub server: ServerName,
    /// The ownership epoch, which distinguishes repeated operations.
    pub epoch: Epoch,
}

impl fmt::Display for RoleChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} {}", self.operation.word(), self.server, self.epoch)
    }
}

/// The name of the note in which servers acknowledge notifications.
#[must_use]
pub fn heard_name(resource: &str) -> String {
    format!("heard-{resource}")
}

/// An instance or its promoted role, as reported by its group's owner.
struct Instance<'a> {
    server: &'a ServerName,
    epoch: Epoch,
    state: ResourceState,
    is_role: bool,
    number: u32,
}

impl State {
    fn instances<'a>(&'a self, resource: &'a str) -> impl Iterator<Item = Instance<'a>> {
        let of_group = move |entry: &'a GroupEntry| {
            let (config, report) = (&entry.config.as_ref()?.value, &entry.report.as_ref()?.value);
            let ownership = &entry.ownership.value;
            let is_owned = ownership.owner.is_some() && report.epoch == ownership.epoch;
            let member = config.resources.iter().find_map(|(name, member)| {
                let is_role = member.kind.promotes() == Some(resource);
                let is_instance = name.as_str() == resource && member.kind.is_promotable();
                (is_role || is_instance).then_some((name, is_role))
            });
            let (name, is_role) = member.filter(|_| is_owned)?;
            let state = report.resources.get(name)?.state;
            let number = config.instance.as_ref().map_or(0, |instance| instance.number);
            Some(Instance { server: &report.server, epoch: report.epoch, state, is_role, number })
        };
        self.groups.values().filter_map(of_group)
    }

    /// The operations in progress on a resource's instances.
    #[must_use]
    pub fn role_changes(&self, resource: &str) -> BTreeSet<RoleChange> {
        let change = |instance: Instance<'_>| {
            let operation = match (instance.state, instance.is_role) {
                (ResourceState::OnlinePending, false) => Operation::Start,
                (ResourceState::OfflinePending, false) => Operation::Stop,
                (ResourceState::OnlinePending, true) => Operation::Promote,
                (ResourceState::OfflinePending, true) => Operation::Demote,
                _ => return None,
            };
            Some(RoleChange { operation, server: instance.server.clone(), epoch: instance.epoch })
        };
        self.instances(resource).filter_map(change).collect()
    }

    /// Whether the instance on a server is being promoted or demoted. Its checks mean nothing meanwhile,
    /// because some agents restart the program for that.
    #[must_use]
    pub fn changes_role(&self, resource: &str, server: &ServerName) -> bool {
        let mut changes = self.role_changes(resource).into_iter();
        changes.any(|change| !change.operation.is_start_or_stop() && change.server == *server)
    }

    /// Whether all running instances have acknowledged the pre-notification of a change.
    #[must_use]
    pub fn all_have_heard(&self, resource: &str, change: &RoleChange) -> bool {
        let noted = self.notes.get(&heard_name(resource)).map(|item| &item.value.servers);
        let has_heard = |server: &ServerName| {
            let noted = noted.and_then(|noted| noted.get(server));
            noted.is_some_and(|noted| noted.value.split(", ").any(|one| one == change.to_string()))
        };
        let (up, _) = self.roles(resource);
        let is_there = |server: &ServerName| self.presence(server).is_some_and(|presence| presence.up);
        let mut concerned =
            up.into_iter().filter(|server| !change.operation.is_start_or_stop() || **server != change.server);
        concerned.all(|server| !is_there(server) || has_heard(server))
    }

    /// The notification variables for a change. `from` is the server that gave up the promoted role, so that
    /// a promotion is presented as a switchover. If that server gets the role back, it still has all the
    /// data.
    #[must_use]
    pub fn told_of_change(
        &self,
        resource: &str,
        change: &RoleChange,
        is_over: bool,
        from: Option<&ServerName>,
    ) -> BTreeMap<String, String> {
        let mut all = self.role_changes(resource);
        all.insert(change.clone());
        let (mut up, mut promoted) = self.roles(resource);
        // An instance counts as active, or promoted, until its stop or demotion has finished.
        for change in all.iter().filter(|_| !is_over) {
            match change.operation {
                Operation::Stop => drop(up.insert(&change.server)),
                Operation::Demote => drop(promoted.insert(&change.server)),
                Operation::Start | Operation::Promote => {}
            }
        }
        // Omit starting instances: they miss the promotion, and the promoted instance must not wait for them.
        let promotes = change.operation == Operation::Promote;
        let belongs = |one: &&RoleChange| !promotes || one.operation != Operation::Start;
        let mut plan: BTreeSet<(Operation, &ServerName)> =
            all.iter().filter(belongs).map(|one| (one.operation, &one.server)).collect();
        let moves = !is_over && promotes;
        if let Some(from) = from.filter(|from| moves && up.contains(*from)) {
            plan.insert((Operation::Demote, from));
            promoted.insert(from);
        }
        let when = if is_over { "post" } else { "pre" };
        self.notify_variables(resource, (when, change.operation), &plan, &up, &promoted)
    }

    /// Whether the instance on a server is promoted, with no role change in progress.
    #[must_use]
    pub fn has_role(&self, resource: &str, server: &ServerName) -> bool {
        self.instances(resource).any(|one| {
            let is_settled = !matches!(
                one.state,
                ResourceState::Offline | ResourceState::OnlinePending | ResourceState::OfflinePending
            );
            one.is_role && one.server == server && is_settled
        })
    }

    /// The server that has a resource's only promoted role, and its epoch, unless that is `server`. The instance on
    /// `server` must then not be a primary.
    #[must_use]
    pub fn other_primary(&self, resource: &str, server: &ServerName) -> Option<(ServerName, Epoch)> {
        let promotes = |entry: &&GroupEntry| {
            let mut members = entry.config.iter().flat_map(|config| config.value.resources.values());
            members.any(|member| member.kind.promotes() == Some(resource))
        };
        if self.groups.values().filter(promotes).count() > 1 {
            return None;
        }
        let role = self.instances(resource).find(|one| one.is_role && one.state == ResourceState::Online)?;
        (role.server != server).then(|| (role.server.clone(), role.epoch))
    }

    /// The notification variables for a failed instance: a stop and a start on the same server, plus a
    /// demotion and a promotion if it has the role. Some agents recover the instance on this notification.
    #[must_use]
    pub fn told_of_recovery(
        &self,
        resource: &str,
        server: &ServerName,
        has_role: bool,
    ) -> BTreeMap<String, String> {
        let (mut up, mut promoted) = self.roles(resource);
        up.insert(server);
        let mut plan = BTreeSet::from([(Operation::Stop, server), (Operation::Start, server)]);
        if has_role {
            promoted.insert(server);
            plan.extend([(Operation::Demote, server), (Operation::Promote, server)]);
        }
        let first = if has_role { Operation::Demote } else { Operation::Stop };
        self.notify_variables(resource, ("pre", first), &plan, &up, &promoted)
    }

    /// Builds the `OCF_RESKEY_CRM_meta_notify_*` variables.
    fn notify_variables(
        &self,
        resource: &str,
        (when, operation): (&str, Operation),
        plan: &BTreeSet<(Operation, &ServerName)>,
        up: &BTreeSet<&ServerName>,
        promoted: &BTreeSet<&ServerName>,
    ) -> BTreeMap<String, String> {
        let numbers: BTreeMap<&ServerName, u32> = self
            .instances(resource)
            .filter(|instance| !instance.is_role)
            .map(|instance| (instance.server, instance.number.saturating_sub(1)))
            .collect();
        let list = |items: Vec<String>| if items.is_empty() { " ".to_owned() } else { items.join(" ") };
        let mut variables = BTreeMap::new();
        let mut set_list = |name: &str, servers: Vec<&ServerName>| {
            let instance = |server: &&ServerName| {
                format!("{resource}:{}", numbers.get(*server).copied().unwrap_or_default())
            };
            variables.insert(format!("{name}_resource"), list(servers.iter().map(instance).collect()));
            variables
                .insert(format!("{name}_uname"), list(servers.iter().map(ToString::to_string).collect()));
        };
        for one in Operation::ALL {
            set_list(
                one.word(),
                plan.iter().filter(|(same, _)| *same == one).map(|(_, server)| *server).collect(),
            );
        }
        let others: Vec<&ServerName> = up.difference(promoted).copied().collect();
        let promoted: Vec<&ServerName> = promoted.iter().copied().collect();
        set_list("active", up.iter().copied().collect());
        set_list("inactive", numbers.keys().copied().filter(|server| !up.contains(server)).collect());
        for (name, servers) in
            [("master", &promoted), ("promoted", &promoted), ("slave", &others), ("unpromoted", &others)]
        {
            set_list(name, servers.clone());
        }
        variables.insert("type".to_owned(), when.to_owned());
        variables.insert("operation".to_owned(), operation.word().to_owned());
        variables
            .into_iter()
            .map(|(name, value)| (format!("OCF_RESKEY_CRM_meta_notify_{name}"), value))
            .collect()
    }

    /// Whether a change has taken effect.
    fn is_done(&self, resource: &str, change: &RoleChange) -> bool {
        let (up, promoted) = self.roles(resource);
        match change.operation {
            Operation::Start => up.contains(&change.server),
            Operation::Stop => !up.contains(&change.server),
            Operation::Promote => promoted.contains(&change.server),
            Operation::Demote => !promoted.contains(&change.server),
        }
    }
}

/// The next notification for one instance's agent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Notice {
    /// A pre-notification.
    Before(RoleChange),
    /// A post-notification.
    After(RoleChange),
    /// The change failed or was abandoned; the agent is not notified.
    Over(RoleChange),
}

/// The notifications that one instance's agent has received.
#[derive(Clone, Debug, Default)]
pub struct NotificationState {
    pending: BTreeSet<RoleChange>,
    /// The server that was last seen promoted.
    known_primary: Option<ServerName>,
    /// Whether the agent was notified of that promotion.
    follows: bool,
    /// The server that was demoted, until another is promoted.
    demoted: Option<ServerName>,
    /// The servers whose promotion has failed since then.
    failed_promotions: BTreeSet<ServerName>,
    /// Those of them that were not demoted afterwards. A server that is lost during its promotion may have
    /// accepted writes.
    possible_primaries: BTreeSet<ServerName>,
}

impl NotificationState {
    /// The next notification for the instance on `server`.
    #[must_use]
    pub fn next(&self, state: &State, resource: &str, server: &ServerName) -> Option<Notice> {
        let now = state.role_changes(resource);
        if let Some(over) = self.pending.iter().find(|one| !now.contains(*one)) {
            let done = state.is_done(resource, over);
            return Some(if done { Notice::After(over.clone()) } else { Notice::Over(over.clone()) });
        }
        let own = |one: &RoleChange| one.operation.is_start_or_stop() && one.server == *server;
        if let Some(new) = now.into_iter().find(|one| !self.pending.contains(one) && !own(one)) {
            return Some(Notice::Before(new));
        }
        // Also notify an instance that was down at the time of the promotion.
        let promoted =
            state.instances(resource).find(|one| one.is_role && one.state == ResourceState::Online)?;
        (!self.follows || self.known_primary.as_ref() != Some(promoted.server)).then(|| {
            let (server, epoch) = (promoted.server.clone(), promoted.epoch);
            Notice::After(RoleChange { operation: Operation::Promote, server, epoch })
        })
    }

    /// Records a notification as delivered or skipped. Returns whether the acknowledgement note has changed.
    pub fn heard(&mut self, notice: &Notice) -> bool {
        match notice {
            Notice::Before(change) => return self.pending.insert(change.clone()),
            Notice::After(change) if change.operation == Operation::Promote => {
                (self.known_primary, self.follows, self.demoted) = (Some(change.server.clone()), true, None);
            }
            Notice::After(change) if change.operation != Operation::Start => {
                // A failed promotion is also followed by a demotion, which is no switchover.
                let had_role = self.known_primary.take_if(|primary| *primary == change.server);
                if change.operation == Operation::Demote {
                    self.possible_primaries.remove(&change.server);
                    if had_role.is_some() {
                        self.demoted = had_role;
                        self.failed_promotions.clear();
                        self.possible_primaries.clear();
                    }
                }
            }
            Notice::Over(change) if change.operation == Operation::Promote => {
                self.failed_promotions.insert(change.server.clone());
                self.possible_primaries.insert(change.server.clone());
            }
            Notice::After(_) | Notice::Over(_) => {}
        }
        let (Notice::Before(change) | Notice::After(change) | Notice::Over(change)) = notice;
        self.pending.remove(change)
    }

    /// Records a promotion whose role ended before the agent was notified of it. It counts nevertheless: that
    /// server may have data that its predecessor lacks. Returns whether the acknowledgement note has changed.
    pub fn missed(&mut self, promotion: &RoleChange) -> bool {
        let changed = self.heard(&Notice::After(promotion.clone()));
        self.follows = false;
        changed
    }

    /// The server from which a promotion on `to` takes over the role. An agent may refuse a switchover if it
    /// lacks some of that server's data. If it is asked again, the old primary could not take the role back,
    /// and counts as lost. It also does once another server may have accepted writes.
    #[must_use]
    pub fn hands_over(&self, to: &ServerName) -> Option<&ServerName> {
        self.demoted
            .as_ref()
            .filter(|_| self.possible_primaries.is_empty() && !self.failed_promotions.contains(to))
    }

    /// The value of the acknowledgement note; `None` if no change is pending.
    #[must_use]
    pub fn noted(&self) -> Option<String> {
        let all: Vec<String> = self.pending.iter().map(ToString::to_string).collect();
        (!all.is_empty()).then(|| all.join(", "))
    }
}

// Former names.
#[doc(hidden)]
pub use self::NotificationState as Heard;

#[cfg(test)]
mod tests;
