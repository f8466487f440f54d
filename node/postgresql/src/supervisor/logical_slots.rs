//! Keeps the registry's record of the logical slots in step with PostgreSQL; see [`tasuki_core::internal::logical_slots`].

use std::{collections::BTreeSet, time::Duration};

use tasuki_core::internal::logical_slots::{Found, Holder, MAX_SLOTS, Slot, SlotState};

use super::{Background, Instance, SLOW_INTERVAL, Timer};
use crate::{Error, Result, postgres::create_logical_slots};

/// The primary's part.
#[derive(Debug, Default)]
pub(super) struct SlotKeeper {
    next: Timer,
    creating: Background<Result<()>>,
    /// Why a declared slot could not be created.
    pub failure: Option<Error>,
}

impl SlotKeeper {
    /// Records the slots, and creates the declared ones that have never existed, or whose loss an operator has accepted.
    pub fn round(&mut self, instance: &mut Instance<'_>, term: u64) -> Result<()> {
        let created = self.creating.take();
        if !self.next.is_due() && !matches!(created, Some(Ok(()))) {
            self.failure = created.and_then(Result::err).or(self.failure.take());
            return Ok(());
        }
        self.next.set(SLOW_INTERVAL);
        record(instance, term)?;
        let mut missing = instance.postgres.missing_logical_slots()?;
        let recorded = &instance.snapshot.logical_slots;
        missing.retain(|slot| recorded.get(&slot.name).is_none_or(|it| it.state == SlotState::default()));
        let failure = created.and_then(Result::err).or(self.failure.take());
        if !missing.is_empty() {
            let parameters = instance.parameters.clone();
            self.creating.begin(Duration::ZERO, move || create_logical_slots(&parameters, &missing));
            self.failure = failure;
        }
        Ok(())
    }
}

fn record(instance: &mut Instance<'_>, term: u64) -> Result<()> {
    let (parameters, usable) = (instance.parameters, instance.postgres.usable_logical_slots()?);
    let primary = Holder { server: parameters.server.clone(), term };
    let recorded = &mut instance.snapshot.logical_slots;
    for name in recorded.keys().chain(usable.keys()).cloned().collect::<BTreeSet<_>>() {
        let is_declared = parameters.logical_slots.iter().any(|slot| slot.name == name);
        if recorded.len() >= MAX_SLOTS && !recorded.contains_key(&name) && !is_declared {
            continue;
        }
        let slot = recorded.entry(name.clone()).or_default();
        let state =
            slot.observed(&primary, usable.get(&name).copied().unwrap_or(Found::Missing), is_declared);
        if state != slot.state {
            instance.registry.set_slot(&name, &state)?;
            slot.state = state;
        }
        if slot.copies.contains_key(&primary.server) {
            instance.registry.set_slot_copy(&name, None)?;
            slot.copies.remove(&primary.server);
        }
    }
    Ok(())
}

/// A streaming standby reports the slots of which it has a usable copy.
pub(super) fn report_copies(instance: &mut Instance<'_>, term: u64) -> Result<()> {
    if instance.snapshot.logical_slots.is_empty() {
        return Ok(());
    }
    let (me, usable) = (&instance.parameters.server, instance.postgres.usable_logical_slots()?);
    for (name, Slot { state, copies }) in &mut instance.snapshot.logical_slots {
        let copy = (state.holder.is_some() && usable.contains_key(name)).then_some(term);
        if copies.get(me).copied() != copy {
            instance.registry.set_slot_copy(name, copy)?;
            copies.remove(me);
            copies.extend(copy.map(|term| (me.clone(), term)));
        }
    }
    Ok(())
}
