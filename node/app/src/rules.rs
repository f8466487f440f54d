//! Describes the placement rules that servers do not meet, for the status and for explanations.

use tasuki_core::{
    ids::{GroupName, ServerName},
    registry::{
        State,
        attributes::{Evidence, UnmetCondition},
        state::{GroupEntry, Target},
    },
};

/// The requirement that a group's owner does not meet, unless the group is leaving anyway.
fn unmet_on_owner(state: &State, entry: &GroupEntry) -> Option<UnmetCondition> {
    let ownership = &entry.ownership.value;
    let owner = ownership.owner.as_ref().filter(|_| ownership.release.is_none())?;
    state.unmet_requirement(&entry.config.as_ref()?.value.rules, owner)
}

/// One warning for each group that runs on a server that does not meet its requirements.
pub(super) fn warnings(state: &State) -> impl Iterator<Item = String> {
    state.groups.iter().filter_map(|(name, entry)| {
        Some(format!("TSK-1043: {name} requires {}, where it runs", unmet_on_owner(state, entry)?.text))
    })
}

/// Why a group that should run has no owner, if none of its servers that are up meets its requirements.
pub(super) fn start_blocker(state: &State, entry: &GroupEntry) -> Option<String> {
    let config = &entry.config.as_ref()?.value;
    if config.rules.is_empty()
        || entry.ownership.value.owner.is_some()
        || entry.target.value != Target::Online
    {
        return None;
    }
    let up =
        config.servers.iter().filter(|server| state.presence(server).is_some_and(|presence| presence.up));
    let unmet: Option<Vec<UnmetCondition>> =
        up.map(|server| state.unmet_requirement(&config.rules, server)).collect();
    Some(format!("no server meets its rules: it requires {}", unmet?.first()?.text))
}

/// The rules that a group's owner does not meet, and what follows from that.
pub(super) fn on_owner(state: &State, name: &GroupName, entry: &GroupEntry) -> Vec<String> {
    let required = unmet_on_owner(state, entry).map(|UnmetCondition { text, evidence }| {
        let consequence = match evidence {
            Evidence::Unreported => "a running group is not moved for an attribute that is not set",
            Evidence::Unconfirmed => "that value is new, and counts once the agent's next check confirms it",
            Evidence::Confirmed | Evidence::Configured => {
                "it keeps running until it can fail over to a server that is confirmed to meet its rules"
            }
        };
        format!("it requires {text}; {consequence}")
    });
    let owner = entry.ownership.value.owner.iter();
    required.into_iter().chain(owner.flat_map(|owner| unmet_preferences(state, name, owner))).collect()
}

/// The preferences of a group that a server does not meet.
pub(super) fn unmet_preferences(state: &State, group: &GroupName, server: &ServerName) -> Vec<String> {
    let Some(rules) = state.rules_of(group) else { return Vec::new() };
    let attributes = state.unmet_conditions(&rules.prefer, server).map(|unmet| unmet.text);
    let unmet = state.failing_monitors(&rules.healthy, server).into_iter().chain(attributes);
    unmet.map(|text| format!("the group prefers {text}")).collect()
}
