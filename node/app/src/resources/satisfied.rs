//! Finds the instances that an idempotent request on a resource concerns, if all of them are as it asks.

use tasuki_core::{
    ids::ServerName,
    registry::{Command, State},
};

use super::{AffectedInstance, choice::Unit};
use crate::idempotent;

/// Every instance is placed; with a server, the one there is.
pub(super) fn start(state: &State, units: &[Unit], on: Option<&ServerName>) -> Option<Vec<AffectedInstance>> {
    let meant: Vec<&Unit> = units.iter().filter(|unit| on.is_none() || unit.owner.as_ref() == on).collect();
    if meant.is_empty() {
        return None;
    }
    all_satisfied(state, &meant, |unit| Command::StartGroup { group: unit.name.clone(), on: on.cloned() })
}

/// Every instance is stopped; with a server, none runs there or is bound to it and set to run.
pub(super) fn stop(state: &State, units: &[Unit], on: Option<&ServerName>) -> Option<Vec<AffectedInstance>> {
    if !is_known(state, on) {
        return None;
    }
    let is_meant = |unit: &&Unit| on.is_none() || unit.owner.as_ref() == on || unit.bound.as_ref() == on;
    let meant: Vec<&Unit> = units.iter().filter(is_meant).collect();
    all_satisfied(state, &meant, |unit| Command::StopGroup { group: unit.name.clone(), force: false })
}

/// An instance is on `to` or on its way there, and the request can mean no other.
pub(super) fn relocate(
    state: &State,
    units: &[Unit],
    from: Option<&ServerName>,
    to: Option<&ServerName>,
) -> Option<Vec<AffectedInstance>> {
    let command =
        |unit: &Unit| Command::MoveGroup { group: unit.name.clone(), to: to.cloned(), force: false };
    let there = units.iter().find(|unit| unit.bound.is_none() && state.satisfies(&command(unit)))?;
    let could_be_meant = |unit: &Unit| {
        unit.name != there.name && unit.owner.is_some() && (from.is_none() || unit.owner.as_ref() == from)
    };
    if !is_known(state, from) || units.iter().any(could_be_meant) {
        return None;
    }
    all_satisfied(state, &[there], command)
}

fn is_known(state: &State, server: Option<&ServerName>) -> bool {
    server.is_none_or(|server| state.servers.contains_key(server))
}

fn all_satisfied(
    state: &State,
    units: &[&Unit],
    command: impl Fn(&Unit) -> Command,
) -> Option<Vec<AffectedInstance>> {
    if !idempotent::is_requested() || !units.iter().all(|unit| state.satisfies(&command(unit))) {
        return None;
    }
    let revision = idempotent::unchanged(state).revision;
    let instance =
        |unit: &&Unit| AffectedInstance { unit: unit.name.clone(), revision, from: None, waits_for: None };
    Some(units.iter().map(instance).collect())
}
