//! Assigns servers to server pools.
//!
//! Pools are filled to their minimum in order of importance, then to their maximum in the same order. The
//! remaining servers are in `Free`. Members stay where the rules allow. A pool below its minimum takes from
//! `Free` first, then from pools above their minimum, then from less important pools. It never takes a pool
//! of equal importance below its minimum, and no pool takes another's server to grow beyond its own minimum.
//!
//! These rules form one lexicographic objective ([`Cost`]). [`matching`] finds its optimum, which may involve
//! a chain of moves between pools.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    config::{
        Cardinality, PoolConfig,
        pool::{FREE, GENERIC},
    },
    ids::{PoolName, ServerName},
    registry::State,
};

mod matching;

use matching::{Cost, Problem};

/// The pool of each available server; servers in `Free` are omitted. Idempotent.
#[must_use]
pub fn fill(state: &State, available: &BTreeSet<ServerName>) -> BTreeMap<ServerName, PoolName> {
    let named = generic_servers(state);
    let mut members: BTreeMap<ServerName, PoolName> = available
        .iter()
        .filter(|server| state.servers.contains_key(*server) && named.contains(server))
        .map(|server| (server.clone(), GENERIC.into()))
        .collect();
    if !state.pools.is_empty() {
        let filling = Filling::new(state, available, &named);
        members.extend(filling.members());
    }
    members
}

/// The servers in `Generic`: those listed by a resource or group that is placed in `Generic`.
#[must_use]
pub fn generic_servers(state: &State) -> BTreeSet<&ServerName> {
    let generic = |pools: &[PoolName]| pools.iter().any(|pool| pool.as_str() == GENERIC);
    let definitions = state.definitions.values().map(|item| &item.value);
    let groups = state.groups.values().filter_map(|group| group.config.as_ref()).map(|item| &item.value);
    let hosting = definitions
        .filter(|definition| {
            definition.cardinality != Cardinality::Local && generic(&definition.server_pools)
        })
        .flat_map(|definition| &definition.hosting_members);
    let listed = groups
        .filter(|group| group.instance.is_none() && generic(&group.pools))
        .flat_map(|group| &group.servers);
    hosting.chain(listed).collect()
}

/// Whether a pool accepts a server. An empty list accepts all.
#[must_use]
pub fn takes(pool: &PoolConfig, server: &ServerName) -> bool {
    pool.servers.is_empty() || pool.servers.contains(server)
}

/// The assignment problem, with servers and pools as indices. The index after the last pool is `Free`.
struct Filling<'a> {
    servers: Vec<&'a ServerName>,
    /// The more important first, then by name.
    pools: Vec<(&'a PoolName, &'a PoolConfig)>,
    /// For each pool, how many different importances are above its own.
    rank: Vec<usize>,
    /// Each server's current pool; `None` for `Free` and for a pool that is no longer configured.
    current_pool: Vec<Option<usize>>,
}

impl<'a> Filling<'a> {
    fn new(state: &'a State, available: &BTreeSet<ServerName>, generic: &BTreeSet<&ServerName>) -> Self {
        let mut servers: Vec<_> = state
            .servers
            .iter()
            .filter(|(name, _)| available.contains(*name) && !generic.contains(name))
            .collect();
        servers.sort_by_key(|(name, entry)| (entry.config.value.number, *name));
        let mut pools: Vec<_> = state.pools.iter().map(|(name, item)| (name, &item.value)).collect();
        pools.sort_by_key(|(name, pool)| (std::cmp::Reverse(pool.importance), *name));
        let mut importances: Vec<u32> = pools.iter().map(|(_, pool)| pool.importance).collect();
        importances.dedup();
        let rank = pools
            .iter()
            .map(|(_, pool)| importances.iter().take_while(|above| **above > pool.importance).count())
            .collect();
        let members = state.pool_members.as_ref().map(|item| &item.value);
        let present = servers
            .iter()
            .map(|(name, _)| {
                let pool = members.and_then(|members| members.get(*name))?;
                pools.iter().position(|(known, _)| *known == pool)
            })
            .collect();
        Self {
            servers: servers.into_iter().map(|(name, _)| name).collect(),
            pools,
            rank,
            current_pool: present,
        }
    }

    fn members(&self) -> Vec<(ServerName, PoolName)> {
        let chosen = matching::solve(self);
        let named = self.servers.iter().zip(chosen).filter_map(|(server, pool)| {
            let (pool, _) = self.pools.get(pool)?; // past the last: Free
            Some(((*server).clone(), (*pool).clone()))
        });
        named.collect()
    }

    // The cost components, most significant first: the total of the minima for each importance, servers taken
    // from a pool, each pool's minimum, each pool's size, servers taken from `Free`.

    fn rank_minima_index(&self, pool: usize) -> usize {
        self.rank.get(pool).copied().unwrap_or_default()
    }

    fn taken_index(&self) -> usize {
        self.rank.iter().max().map_or(0, |last| last + 1)
    }

    fn minimum_index(&self, pool: usize) -> usize {
        self.taken_index() + 1 + pool
    }

    fn size_index(&self, pool: usize) -> usize {
        self.minimum_index(self.pools.len()) + pool
    }

    fn free_pool_index(&self) -> usize {
        self.size_index(self.pools.len())
    }
}

impl Problem for Filling<'_> {
    fn servers(&self) -> usize {
        self.servers.len()
    }

    fn places(&self) -> usize {
        self.pools.len() + 1
    }

    fn cost_of_moving(&self, server: usize, to: usize) -> Option<Cost> {
        let name = self.servers.get(server)?;
        if let Some((_, pool)) = self.pools.get(to)
            && !takes(pool, name)
        {
            return None;
        }
        let free = to == self.pools.len();
        Some(match self.current_pool.get(server).copied().flatten() {
            Some(pool) if pool == to => Cost::zero(),
            Some(_) => Cost::of(&[(self.taken_index(), 1)]),
            None if free => Cost::zero(),
            None => Cost::of(&[(self.free_pool_index(), 1)]),
        })
    }

    fn cost_of_having(&self, pool_index: usize, members: u32) -> Option<Cost> {
        let Some((_, pool)) = self.pools.get(pool_index) else { return Some(Cost::zero()) };
        // A maximum below the minimum is the limit.
        if pool.max.is_some_and(|max| members >= max) {
            return None;
        }
        let size = (self.size_index(pool_index), -1);
        Some(if members < pool.min {
            Cost::of(&[(self.rank_minima_index(pool_index), -1), (self.minimum_index(pool_index), -1), size])
        } else {
            Cost::of(&[size])
        })
    }
}

/// The pool that a server is in.
#[must_use]
pub fn pool_of(state: &State, server: &ServerName) -> PoolName {
    let members = state.pool_members.as_ref();
    members.and_then(|item| item.value.get(server)).cloned().unwrap_or_else(|| FREE.into())
}

#[cfg(test)]
mod tests;
