//! Spreads the addresses that start together with their `network` resource. That resource comes up on one server
//! first, which would get every address, and nothing moves them afterwards.

use crate::{
    config::DependencyTarget,
    placement::{
        board::Board,
        candidate::Rule,
        snapshot::{Member, MemberState, ServerId, UnitId},
    },
    types::NETWORK,
};

impl Board<'_> {
    /// The network that a unit waits for, because it is about to be up on one of the `unready` servers, and that server
    /// is better than `best` by the unit's dispersion.
    pub(in crate::placement) fn network_awaited_to_spread(
        &self,
        unit: UnitId,
        best: (ServerId, usize),
        unready: &[(ServerId, usize)],
    ) -> Option<DependencyTarget> {
        unready.iter().find_map(|other| {
            let network = self.starting_network(unit, other.0)?;
            let [(first, server), (second, _)] = self.rank(unit, &[best, *other], None)[..] else {
                return None;
            };
            (server == other.0 && first.better_by(&second) == Some(Rule::Dispersion)).then_some(network)
        })
    }

    /// The first hard dependency that is not up for a server, if all such dependencies are networks that start there.
    fn starting_network(&self, unit: UnitId, server: ServerId) -> Option<DependencyTarget> {
        let mut awaited = None;
        for (target, intermediate, global) in self.hard_dependencies(unit) {
            if self.is_up(target, unit, (!global).then_some(server), intermediate) {
                continue;
            }
            self.members(target, unit, Some(server)).find(|member| self.is_starting_network(member))?;
            awaited = awaited.or(Some(self.snapshot.targets[target].named));
        }
        awaited.cloned()
    }

    /// A network either starts at once or reports that its link is missing, which bounds the wait.
    fn is_starting_network(&self, member: &Member) -> bool {
        let of = &self.snapshot.units[member.unit];
        let is_network = of
            .config
            .is_some_and(|config| config.resources.values().all(|one| one.kind.typed(NETWORK).is_some()));
        is_network
            && member.state == MemberState::Pending
            && !self.in_maintenance(member.unit)
            && !self.snapshot.state.lacking.contains_key(of.name)
    }
}
