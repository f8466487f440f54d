//! Finds dependency cycles.
//!
//! Nodes whose dependencies are met are removed repeatedly, as in Kahn's algorithm. A start dependency on a
//! type is met by *any* resource of that type, so a loop is a cycle only if it has no other exit. A stop
//! dependency is met only when *all* of them have been removed. Every remaining node is in a cycle or depends
//! on one, and following its edges leads to that cycle.

use std::collections::{BTreeMap, VecDeque};

use super::{DependencyLocation, Graph, GraphFault, GraphProblem, Instances};
use crate::config::{DependencyTarget, StartKind, dependency_syntax::Side};

pub(super) fn check(graph: &Graph<'_>, problems: &mut Vec<GraphProblem>) {
    for side in [Side::Start, Side::Stop] {
        let mut peel = Peel::new(graph, side);
        peel.drain_ready();
        while let Some(begin) = peel.removed.iter().position(|gone| !gone) {
            let cycle = peel.find_cycle(begin);
            problems.extend(report(graph, side, &cycle));
            // Remove the cycle, so that it is reported once and its dependants are not.
            for (node, _) in cycle {
                peel.remove_node(node);
            }
            peel.drain_ready();
        }
    }
}

/// Every node, dependencies first; cycles and their dependants come last.
pub(super) fn order(graph: &Graph<'_>) -> Vec<usize> {
    let mut peel = Peel::new(graph, Side::Start);
    peel.drain_ready();
    let rest = (0..peel.removed.len()).filter(|node| !peel.removed[*node]);
    peel.order.iter().copied().chain(rest).collect()
}

/// A dependency, with its index in the node's list.
struct Edge {
    index: usize,
    target: usize,
    /// Another instance of the same node can satisfy it.
    sibling_satisfies: bool,
}

/// Repeatedly removes the nodes that have no unmet dependency.
struct Peel {
    side: Side,
    edges: Vec<Vec<Edge>>,
    /// For each target, the nodes that it matches, and those that depend on it.
    members: Vec<Vec<usize>>,
    dependents: Vec<Vec<usize>>,
    /// The targets of which a node is a member.
    member_of: Vec<Vec<usize>>,
    /// For each target, the number of members not yet removed.
    remaining: Vec<usize>,
    /// For each node, the number of unmet dependencies.
    unmet: Vec<usize>,
    met: Vec<bool>,
    removed: Vec<bool>,
    ready: VecDeque<usize>,
    order: Vec<usize>,
}

impl Peel {
    fn new(graph: &Graph<'_>, side: Side) -> Self {
        let count = graph.nodes.len();
        let mut peel = Self {
            side,
            edges: Vec::new(),
            members: Vec::new(),
            dependents: Vec::new(),
            member_of: vec![Vec::new(); count],
            remaining: Vec::new(),
            unmet: vec![0; count],
            met: Vec::new(),
            removed: vec![false; count],
            ready: VecDeque::new(),
            order: Vec::new(),
        };
        let mut known: BTreeMap<&DependencyTarget, usize> = BTreeMap::new();
        for at in 0..count {
            let mut edges = Vec::new();
            for (index, on, own_counts) in blocking_dependencies(graph, at, side) {
                let target = *known.entry(on).or_insert_with(|| peel.add_target(graph, on));
                let members = &peel.members[target];
                let own = members.binary_search(&at).is_ok() && !own_counts;
                let others = members.len() - usize::from(own);
                if others > 0 {
                    edges.push(Edge { index, target, sibling_satisfies: own_counts });
                    peel.dependents[target].push(at);
                }
            }
            peel.unmet[at] = edges.len();
            peel.edges.push(edges);
        }
        peel.ready = (0..count).filter(|at| peel.unmet[*at] == 0).collect();
        peel
    }

    fn add_target(&mut self, graph: &Graph<'_>, on: &DependencyTarget) -> usize {
        let members = graph.members_of(on).to_vec();
        let target = self.members.len();
        for member in &members {
            self.member_of[*member].push(target);
        }
        self.remaining.push(members.len());
        self.members.push(members);
        self.dependents.push(Vec::new());
        self.met.push(false);
        target
    }

    fn drain_ready(&mut self) {
        while let Some(node) = self.ready.pop_front() {
            self.remove_node(node);
        }
    }

    fn remove_node(&mut self, node: usize) {
        if std::mem::replace(&mut self.removed[node], true) {
            return;
        }
        self.order.push(node);
        for target in std::mem::take(&mut self.member_of[node]) {
            self.remaining[target] -= 1;
            let enough = self.side == Side::Start || self.remaining[target] == 0;
            if enough && !std::mem::replace(&mut self.met[target], true) {
                for dependent in self.dependents[target].clone() {
                    self.mark_met(dependent, target);
                }
            } else if self.side == Side::Stop && self.remaining[target] == 1 {
                // The last remaining member does not wait for itself.
                let last = self.members[target].iter().copied().find(|member| !self.removed[*member]);
                let alone = |edge: &&Edge| edge.target == target && !edge.sibling_satisfies;
                if let Some(last) = last {
                    let count = self.edges[last].iter().filter(alone).count();
                    self.edges[last].retain(|edge| edge.target != target || edge.sibling_satisfies);
                    self.unmet[last] -= count;
                    if self.unmet[last] == 0 {
                        self.ready.push_back(last);
                    }
                }
            }
        }
    }

    /// Marks a node's dependency on a target as met.
    fn mark_met(&mut self, node: usize, target: usize) {
        let Some(at) = self.edges[node].iter().position(|edge| edge.target == target) else { return };
        self.edges[node].remove(at);
        self.unmet[node] -= 1;
        if self.unmet[node] == 0 {
            self.ready.push_back(node);
        }
    }

    /// Follows the remaining edges until a node repeats. Returns the nodes of the cycle, each with the index
    /// of its dependency.
    fn find_cycle(&self, begin: usize) -> Vec<(usize, usize)> {
        let mut path: Vec<(usize, usize)> = Vec::new();
        let mut seen: BTreeMap<usize, usize> = BTreeMap::new();
        let mut at = begin;
        while !seen.contains_key(&at) {
            let next = self.edges[at].iter().find_map(|edge| {
                let mut members = self.members[edge.target].iter().copied();
                let next = members.find(|to| !self.removed[*to] && (*to != at || edge.sibling_satisfies))?;
                Some((edge.index, next))
            });
            let Some((index, to)) = next else { return vec![(at, 0)] };
            seen.insert(at, path.len());
            path.push((at, index));
            at = to;
        }
        path.split_off(seen[&at])
    }
}

/// The dependencies that make a node wait: index, target, and whether another instance of the node can
/// satisfy it.
fn blocking_dependencies<'a>(
    graph: &'a Graph<'_>,
    at: usize,
    side: Side,
) -> Vec<(usize, &'a DependencyTarget, bool)> {
    let node = &graph.nodes[at];
    if side == Side::Stop {
        // An instance bound to a server matches its siblings only through a `global` dependency.
        let meets = |global: bool| match node.instances {
            Instances::One => false,
            Instances::Many => true,
            Instances::EachServer => global,
        };
        return node.stop.iter().enumerate().map(|(index, d)| (index, &d.on, meets(d.global))).collect();
    }
    let waits = |kind| match kind {
        StartKind::Hard { .. } | StartKind::Pullup { .. } => true,
        StartKind::Weak { concurrent, .. } => !concurrent,
        StartKind::Attraction { .. } | StartKind::Dispersion { .. } => false,
    };
    let own_counts = node.instances != Instances::One;
    let waiting = node.start.iter().enumerate().filter(|(_, dependency)| waits(dependency.kind));
    waiting.map(|(index, dependency)| (index, &dependency.on, own_counts)).collect()
}

fn report(graph: &Graph<'_>, side: Side, cycle: &[(usize, usize)]) -> Option<GraphProblem> {
    let location = |(node, index): &(usize, usize)| DependencyLocation {
        owner: graph.nodes[*node].owner.clone(),
        side,
        index: *index,
    };
    let mut path: Vec<DependencyLocation> = cycle.iter().map(location).collect();
    // Rotate to a canonical start, so that a cycle is always reported at the same place.
    let first = path.iter().enumerate().min_by(|(_, a), (_, b)| a.cmp(b)).map_or(0, |(at, _)| at);
    path.rotate_left(first);
    let begin = path.first().cloned()?;
    path.push(begin.clone());
    Some(GraphProblem { place: begin, fault: GraphFault::Circle { path } })
}
