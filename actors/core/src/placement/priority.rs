//! `priority`: the order in which units start.
//!
//! A unit that waits for a dependency lends that dependency its priority. Otherwise an important unit would wait behind
//! every unit that outranks its dependency.

use super::{board::Board, snapshot::UnitId};
use crate::{
    config::StartKind,
    internal::added_keys::{AddedKeys as _, GroupKeys},
};

impl Board<'_> {
    /// An instance of a standalone resource has the defaults.
    pub(super) fn group_keys(&self, unit: UnitId) -> GroupKeys {
        match &self.snapshot.state.types {
            types if types.is_empty() => GroupKeys::default(),
            types => GroupKeys::in_registry(types, self.snapshot.units[unit].name.as_str()),
        }
    }

    /// Each unit's own priority, or the highest of a unit that waits for it.
    pub(super) fn start_priorities(&self) -> Vec<u32> {
        self.lend_to_dependencies(|unit| self.group_keys(unit).priority)
    }

    /// Each unit's own value, or the highest of a unit that waits for it, directly or not.
    pub(super) fn lend_to_dependencies<T: Copy + Ord + Default>(&self, own: impl Fn(UnitId) -> T) -> Vec<T> {
        let units = 0..self.snapshot.units.len();
        let mut values: Vec<T> = units.clone().map(own).collect();
        let mut lent = vec![T::default(); self.snapshot.targets.len()];
        let mut lenders: Vec<UnitId> = units.filter(|unit| values[*unit] > T::default()).collect();
        while let Some(lender) = lenders.pop() {
            if !self.needs_server(lender) {
                continue;
            }
            let value = values[lender];
            for (target, kind) in &self.snapshot.units[lender].start {
                let is_preference =
                    matches!(kind, StartKind::Attraction { .. } | StartKind::Dispersion { .. });
                if is_preference || lent[*target] >= value {
                    continue;
                }
                lent[*target] = value;
                for member in &self.snapshot.targets[*target].members {
                    if values[member.unit] < value {
                        values[member.unit] = value;
                        lenders.push(member.unit);
                    }
                }
            }
        }
        values
    }
}
