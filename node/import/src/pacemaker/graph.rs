//! A directed graph that stays free of cycles.

use std::collections::BTreeSet;

use super::resources::Item;

/// For each item, those that it comes after.
pub(super) struct Graph(Vec<BTreeSet<Item>>);

impl Graph {
    pub(super) fn new(primitives: usize) -> Self {
        Self(vec![BTreeSet::new(); Item::of(primitives).0])
    }

    /// Puts `later` after `earlier`, unless that would close a cycle.
    pub(super) fn add(&mut self, later: Item, earlier: Item) -> bool {
        let fits = self.0[later.0].contains(&earlier) || later != earlier && !self.follows(earlier, later);
        if fits {
            self.0[later.0].insert(earlier);
        }
        fits
    }

    pub(super) fn follows(&self, later: Item, earlier: Item) -> bool {
        self.before([later]).contains(&earlier)
    }

    /// What an item comes after, without those that the others imply.
    pub(super) fn direct(&self, item: Item) -> Vec<Item> {
        self.last_of(&self.0[item.0])
    }

    /// Those of the items that none of the others comes after.
    pub(super) fn last_of(&self, items: &BTreeSet<Item>) -> Vec<Item> {
        let implied = self.before(items.iter().copied());
        items.difference(&implied).copied().collect()
    }

    /// Greater than that of anything that the item comes after.
    pub(super) fn depth(&self, item: Item) -> usize {
        self.before([item]).len()
    }

    /// Takes an item out of the order. What came after it now comes after its predecessors.
    pub(super) fn bypass(&mut self, item: Item) {
        let predecessors = std::mem::take(&mut self.0[item.0]);
        for earlier in &mut self.0 {
            if earlier.remove(&item) {
                earlier.extend(&predecessors);
            }
        }
    }

    /// The items that one of `items` comes after.
    fn before(&self, items: impl IntoIterator<Item = Item>) -> BTreeSet<Item> {
        let mut found = BTreeSet::new();
        let mut open: Vec<Item> = items.into_iter().collect();
        while let Some(item) = open.pop() {
            for earlier in &self.0[item.0] {
                if found.insert(*earlier) {
                    open.push(*earlier);
                }
            }
        }
        found
    }
}
