//! Minimum-cost assignment of servers to pools ("places"), with lexicographic costs.
//!
//! Servers are added one at a time along the shortest augmenting path. Each partial assignment is optimal,
//! because the marginal cost of a place never falls as it gains members.

use std::cmp::Ordering;

/// A lexicographic cost, most significant component first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Cost(Vec<i32>);

impl Cost {
    pub(super) fn zero() -> Self {
        Self::default()
    }

    /// A cost with these components, and zero in all others.
    pub(super) fn of(parts: &[(usize, i32)]) -> Self {
        let mut cost = Self::zero();
        for (at, value) in parts {
            *cost.part(*at) += value;
        }
        cost
    }

    fn part(&mut self, at: usize) -> &mut i32 {
        if self.0.len() <= at {
            self.0.resize(at + 1, 0);
        }
        &mut self.0[at]
    }

    fn plus(&self, other: &Self) -> Self {
        self.combined(other, |a, b| a + b)
    }

    fn minus(&self, other: &Self) -> Self {
        self.combined(other, |a, b| a - b)
    }

    fn combined(&self, other: &Self, combine: impl Fn(i32, i32) -> i32) -> Self {
        let length = self.0.len().max(other.0.len());
        let part = |cost: &Self, at: usize| cost.0.get(at).copied().unwrap_or_default();
        Self((0..length).map(|at| combine(part(self, at), part(other, at))).collect())
    }

    fn less_than(&self, other: &Self) -> bool {
        let length = self.0.len().max(other.0.len());
        let part = |cost: &Self, at: usize| cost.0.get(at).copied().unwrap_or_default();
        let ordering = (0..length).map(|at| part(self, at).cmp(&part(other, at))).find(|o| o.is_ne());
        ordering == Some(Ordering::Less)
    }
}

/// Servers and places are indices. Every server must have a place of unlimited capacity.
pub(super) trait Problem {
    fn servers(&self) -> usize;

    fn places(&self) -> usize;

    /// The cost of putting a server in a place; `None` if it is not allowed there.
    fn cost_of_moving(&self, server: usize, to: usize) -> Option<Cost>;

    /// The marginal cost of one more member; `None` if the place is full. Must not decrease as `members`
    /// grows.
    fn cost_of_having(&self, place: usize, members: u32) -> Option<Cost>;
}

/// The place of each server.
pub(super) fn solve(problem: &impl Problem) -> Vec<usize> {
    let mut placed: Vec<usize> = Vec::with_capacity(problem.servers());
    let mut members = vec![0u32; problem.places()];
    for server in 0..problem.servers() {
        let swaps = swaps(problem, &placed);
        let paths = shortest_paths(problem, server, &swaps);
        let ends = paths.iter().enumerate().filter_map(|(place, path)| {
            let more = problem.cost_of_having(place, *members.get(place)?)?;
            Some((place, path.as_ref()?.cost.plus(&more)))
        });
        let best = ends.reduce(|best, other| if other.1.less_than(&best.1) { other } else { best });
        let Some((end, _)) = best else {
            placed.push(problem.places()); // no place accepts it
            continue;
        };
        let mut place = end;
        while let Some(Some(AugmentingPath { via: Some((from, moved)), .. })) = paths.get(place) {
            if let Some(at) = placed.get_mut(*moved) {
                *at = place;
            }
            place = *from;
        }
        placed.push(place);
        if let Some(count) = members.get_mut(end) {
            *count += 1;
        }
    }
    placed
}

/// The cheapest move of a server from one place to another.
struct Swap {
    from: usize,
    to: usize,
    server: usize,
    cost: Cost,
}

fn swaps(problem: &impl Problem, placed: &[usize]) -> Vec<Swap> {
    let mut best: Vec<Vec<Option<Swap>>> = Vec::new();
    best.resize_with(problem.places(), || (0..problem.places()).map(|_| None).collect());
    for (server, from) in placed.iter().copied().enumerate() {
        let Some(here) = problem.cost_of_moving(server, from) else { continue };
        for to in (0..problem.places()).filter(|to| *to != from) {
            let Some(there) = problem.cost_of_moving(server, to) else { continue };
            let cost = there.minus(&here);
            let Some(known) = best.get_mut(from).and_then(|row| row.get_mut(to)) else { continue };
            if known.as_ref().is_none_or(|known| cost.less_than(&known.cost)) {
                *known = Some(Swap { from, to, server, cost });
            }
        }
    }
    best.into_iter().flatten().flatten().collect()
}

/// An augmenting path: how a new server adds one member to a place.
struct AugmentingPath {
    cost: Cost,
    /// The previous place on the path, and the server that moves from there; `None` if the new server comes
    /// here itself.
    via: Option<(usize, usize)>,
}

fn shortest_paths(problem: &impl Problem, server: usize, swaps: &[Swap]) -> Vec<Option<AugmentingPath>> {
    let direct = |place| Some(AugmentingPath { cost: problem.cost_of_moving(server, place)?, via: None });
    let mut paths: Vec<Option<AugmentingPath>> = (0..problem.places()).map(direct).collect();
    for _ in 0..problem.places() {
        let mut shorter = false;
        for swap in swaps {
            let Some(Some(before)) = paths.get(swap.from) else { continue };
            let cost = before.cost.plus(&swap.cost);
            let Some(known) = paths.get_mut(swap.to) else { continue };
            if known.as_ref().is_none_or(|known| cost.less_than(&known.cost)) {
                *known = Some(AugmentingPath { cost, via: Some((swap.from, swap.server)) });
                shorter = true;
            }
        }
        if !shorter {
            break;
        }
    }
    paths
}
