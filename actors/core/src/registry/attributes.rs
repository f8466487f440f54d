//! Server attributes, and how placement rules judge them.
//!
//! A name that any `[[server]]` has is *configured*, and is read only from the configuration. All others are
//! read from what agents have set ([`super::roles`]).
//!
//! Servers notice a common failure, such as that of a gateway, one after another. A running group would follow
//! the last good value from server to server, so an agent's new value moves it only once that value is
//! *confirmed*: by the agent's next report, or [by the leader](crate::placement::rules::confirmations).

use std::collections::BTreeMap;

use super::{Refusal, State, state::ServerMode};
use crate::{
    config::{
        Automatic,
        rules::{Condition, Operator, PlacementRules},
    },
    group::{isolation::units, notifications::heard_name},
    ids::{GroupName, ServerName},
    internal::json::RESERVED_PREFIX,
};

/// One attribute of one server.
struct Reading<'a> {
    value: Option<&'a str>,
    /// The value before, until the new one is confirmed.
    previous: Option<&'a str>,
    configured: bool,
}

impl Reading<'_> {
    /// No agent has set it yet, or the agent has deleted it, as most do when they stop.
    fn is_unreported(&self) -> bool {
        self.value.is_none() && !self.configured
    }

    /// Whether a condition holds; `None` while a change of that is not confirmed.
    fn verdict(&self, condition: &Condition) -> Option<bool> {
        let holds = condition.holds(self.value);
        self.previous.is_none_or(|previous| condition.holds(Some(previous)) == holds).then_some(holds)
    }
}

/// A condition that a server does not meet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnmetCondition {
    /// Follows "requires" or "prefers": "`pingd > 0`, but pingd is 0 on kiki".
    pub text: String,
    pub evidence: Evidence,
}

/// How certain it is that a condition is not met, weakest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Evidence {
    /// No agent has a value for it at present.
    Unreported,
    /// The agent's last report but one met the condition.
    Unconfirmed,
    Confirmed,
    /// The configuration says so.
    Configured,
}

impl State {
    fn is_configured_attribute(&self, name: &str) -> bool {
        self.servers.values().any(|entry| entry.config.value.attributes.contains_key(name))
    }

    fn reading(&self, server: &ServerName, name: &str) -> Reading<'_> {
        if self.is_configured_attribute(name) {
            let value = self.servers.get(server).and_then(|entry| entry.config.value.attributes.get(name));
            return Reading { value: value.map(String::as_str), previous: None, configured: true };
        }
        let set = self.notes.get(name).and_then(|item| item.value.servers.get(server));
        Reading {
            value: set.map(|set| set.value.as_str()),
            previous: set.and_then(|set| set.previous.as_deref()),
            configured: false,
        }
    }

    /// A server's attributes, for display. What an agent measured on a server that is down is left out.
    #[must_use]
    pub fn attributes_of(&self, server: &ServerName) -> BTreeMap<String, String> {
        let up = self.presence(server).is_some_and(|presence| presence.up);
        let internal = [heard_name(""), units::OBSTACLES.name().to_owned(), RESERVED_PREFIX.to_string()];
        let set = self.notes.iter().filter_map(|(name, item)| {
            let set = item.value.servers.get(server).filter(|set| up || !set.until_reboot)?;
            let shown = !internal.iter().any(|prefix| name.starts_with(prefix))
                && !self.is_configured_attribute(name);
            shown.then_some((name, &set.value))
        });
        let configured =
            self.servers.get(server).into_iter().flat_map(|entry| &entry.config.value.attributes);
        set.chain(configured).map(|(name, value)| (name.clone(), value.clone())).collect()
    }

    /// A group's rules, if it has any.
    #[must_use]
    pub fn rules_of(&self, group: &GroupName) -> Option<&PlacementRules> {
        Some(&self.groups.get(group)?.config.as_ref()?.value.rules).filter(|rules| !rules.is_empty())
    }

    /// Whether any group requires something of an attribute.
    pub(super) fn is_required(&self, name: &str) -> bool {
        let configs = self.groups.values().filter_map(|entry| entry.config.as_ref());
        configs.flat_map(|config| &config.value.rules.require).any(|condition| condition.attribute == name)
    }

    /// Whether a server meets a condition now.
    pub(crate) fn meets(&self, condition: &Condition, server: &ServerName) -> bool {
        condition.holds(self.reading(server, &condition.attribute).value)
    }

    /// Whether a server is waiting for an agent to report the attribute of a condition.
    pub(crate) fn is_unreported(&self, condition: &Condition, server: &ServerName) -> bool {
        self.reading(server, &condition.attribute).is_unreported()
    }

    /// The conditions that a server does not meet now.
    pub fn unmet_conditions<'a>(
        &'a self,
        conditions: &'a [Condition],
        server: &'a ServerName,
    ) -> impl Iterator<Item = UnmetCondition> + 'a {
        conditions.iter().filter(move |condition| !self.meets(condition, server)).map(move |condition| {
            let name = &condition.attribute;
            let reading = self.reading(server, name);
            let evidence = match reading.verdict(condition) {
                _ if reading.configured => Evidence::Configured,
                _ if reading.is_unreported() => Evidence::Unreported,
                None => Evidence::Unconfirmed,
                Some(_) => Evidence::Confirmed,
            };
            let value = reading.value.unwrap_or("not set");
            UnmetCondition { text: format!("`{condition}`, but {name} is {value} on {server}"), evidence }
        })
    }

    /// The required condition that a server most certainly does not meet.
    #[must_use]
    pub fn unmet_requirement(&self, rules: &PlacementRules, server: &ServerName) -> Option<UnmetCondition> {
        self.unmet_conditions(&rules.require, server).min_by_key(|unmet| std::cmp::Reverse(unmet.evidence))
    }

    /// Whether a server meets the requirements so certainly that a group may be stopped on `owner` to move
    /// there. An unreported attribute meets `!=`, but is not known to be better than the owner's value.
    pub(crate) fn is_confirmed_fit(
        &self,
        rules: &PlacementRules,
        server: &ServerName,
        owner: Option<&ServerName>,
    ) -> bool {
        rules.require.iter().all(|condition| {
            let reading = self.reading(server, &condition.attribute);
            let unknown = condition.operator == Operator::NotEqual
                && reading.is_unreported()
                && owner.is_some_and(|owner| !self.is_unreported(condition, owner));
            !unknown && reading.verdict(condition) == Some(true)
        })
    }

    /// Whether an operator may send a group to a server. A server that does not meet its requirements is
    /// allowed only while no other available one does, and one that it would leave for its health is not.
    pub(super) fn check_rules(&self, group: &GroupName, server: &ServerName) -> Result<(), Refusal> {
        let Some(config) = self.groups.get(group).and_then(|entry| entry.config.as_ref()) else {
            return Ok(());
        };
        let rules = &config.value.rules;
        let is_better = |other: &ServerName| {
            self.presence(other).is_some_and(|presence| presence.up && presence.mode == ServerMode::Active)
                && self.standby(other).is_none()
                && self.unmet_requirement(rules, other).is_none()
        };
        let unmet = self.unmet_requirement(rules, server);
        let follows = config.value.failover == Automatic::Auto;
        let unmet =
            config.value.servers.iter().filter(|other| is_better(other)).find_map(|other| match &unmet {
                Some(unmet) => Some(unmet.text.clone()),
                None => self.why_healthier(&rules.healthy, server, other).filter(|_| follows),
            });
        unmet.map_or(Ok(()), |unmet| Err(Refusal::RuleUnmet { group: group.clone(), unmet }))
    }
}
