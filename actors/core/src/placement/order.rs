//! Orders a dependency graph, dependencies first, and finds its cycles.

#[derive(Debug)]
pub(super) struct DependencyOrder {
    /// Every node, after the nodes that it points to, except within a cycle.
    pub(super) nodes: Vec<usize>,
    /// Each node's strongly connected component.
    pub(super) cycle: Vec<usize>,
}

const UNSEEN: usize = usize::MAX;

impl DependencyOrder {
    /// Tarjan's algorithm, iterative because a dependency chain can be as long as the configuration.
    pub(super) fn of(edges: &[Vec<usize>]) -> Self {
        let count = edges.len();
        let mut seen = vec![UNSEEN; count];
        let mut low = vec![0; count];
        let mut cycle = vec![UNSEEN; count];
        let (mut nodes, mut open, mut next, mut components) = (Vec::with_capacity(count), Vec::new(), 0, 0);
        let mut path: Vec<(usize, usize)> = Vec::new();
        for root in 0..count {
            if seen[root] != UNSEEN {
                continue;
            }
            path.push((root, 0));
            while let Some((node, edge)) = path.pop() {
                if edge == 0 {
                    (seen[node], low[node]) = (next, next);
                    next += 1;
                    open.push(node);
                }
                if let Some(&to) = edges[node].get(edge) {
                    path.push((node, edge + 1));
                    if seen[to] == UNSEEN {
                        path.push((to, 0));
                    } else if cycle[to] == UNSEEN {
                        low[node] = low[node].min(seen[to]);
                    }
                    continue;
                }
                nodes.push(node);
                if low[node] == seen[node] {
                    while let Some(member) = open.pop() {
                        cycle[member] = components;
                        if member == node {
                            break;
                        }
                    }
                    components += 1;
                }
                if let Some(&(parent, _)) = path.last() {
                    low[parent] = low[parent].min(low[node]);
                }
            }
        }
        Self { nodes, cycle }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dependencies_come_first_and_cycles_are_detected() {
        let order = DependencyOrder::of(&[vec![2], vec![], vec![1, 3], vec![2], vec![]]);
        assert_eq!(order.nodes, [1, 3, 2, 0, 4]);
        assert_eq!(order.cycle[2], order.cycle[3]);
        assert_ne!(order.cycle[0], order.cycle[2]);
        assert_ne!(order.cycle[1], order.cycle[2]);
    }

    #[test]
    fn a_long_chain_does_not_use_the_stack_up() {
        let edges: Vec<Vec<usize>> =
            (0..200_000).map(|n| if n == 0 { vec![] } else { vec![n - 1] }).collect();
        let turned: Vec<Vec<usize>> =
            (0..200_000).map(|n| if n == 199_999 { vec![] } else { vec![n + 1] }).collect();
        assert_eq!(DependencyOrder::of(&edges).nodes.first(), Some(&0));
        assert_eq!(DependencyOrder::of(&turned).nodes.first(), Some(&199_999));
    }
}
