//! The steps of the builder, in order.

use tasuki_config::form::SectionKind;

use crate::language::t;

/// One page of the builder.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Step {
    #[default]
    Cluster,
    Networks,
    Servers,
    Heartbeats,
    Votes,
    Web,
    Groups,
    Resources,
    Monitors,
    Finish,
}

impl Step {
    pub const ALL: [Self; 10] = [
        Self::Cluster,
        Self::Networks,
        Self::Servers,
        Self::Heartbeats,
        Self::Votes,
        Self::Web,
        Self::Groups,
        Self::Resources,
        Self::Monitors,
        Self::Finish,
    ];

    /// The step's value in the form.
    pub fn word(self) -> &'static str {
        match self {
            Self::Cluster => "cluster",
            Self::Networks => "networks",
            Self::Servers => "servers",
            Self::Heartbeats => "heartbeats",
            Self::Votes => "votes",
            Self::Web => "web",
            Self::Groups => "groups",
            Self::Resources => "resources",
            Self::Monitors => "monitors",
            Self::Finish => "finish",
        }
    }

    pub fn of(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|step| step.word() == name)
    }

    pub fn title(self) -> &'static str {
        match self {
            Self::Cluster => t!("Cluster"),
            Self::Networks => t!("Networks"),
            Self::Servers => t!("Servers"),
            Self::Heartbeats => t!("Heartbeats"),
            Self::Votes => t!("Quorum and fencing"),
            Self::Web => t!("Web manager"),
            Self::Groups => t!("Groups"),
            Self::Resources => t!("Resources"),
            Self::Monitors => t!("Monitors"),
            Self::Finish => t!("Finish"),
        }
    }

    /// The step's introduction.
    pub fn about(self) -> &'static str {
        match self {
            Self::Cluster => t!("The cluster's name, and how quickly it detects a failed server."),
            Self::Networks => {
                t!(
                    "The subnets that the servers share. A dedicated interconnect besides the clients' network is recommended."
                )
            }
            Self::Servers => t!("The machines, with their address on each network."),
            Self::Heartbeats => {
                t!(
                    "The heartbeat paths between the servers, in order of preference. Use at least two if you can."
                )
            }
            Self::Votes => {
                t!(
                    "The tie-break decides which side continues after a network partition. Two servers need one; three do not."
                )
            }
            Self::Web => {
                t!(
                    "An unused address on the clients' network, as the web manager's floating IP. It gets its own group. \
                 Without one, each server that sets `TASUKI_WEB` listens on its own address."
                )
            }
            Self::Groups => t!("A group is the unit of failover. You add its resources in the next step."),
            Self::Resources => {
                t!("The addresses, disks and programs of each group, and any standalone resources.")
            }
            Self::Monitors => t!("Health checks, and the recovery action when one fails."),
            Self::Finish => "",
        }
    }

    /// The sections that this step edits.
    pub fn parts(self) -> &'static [SectionKind] {
        match self {
            Self::Cluster => &[SectionKind::Cluster],
            Self::Networks => &[SectionKind::Network],
            Self::Servers => &[SectionKind::Server],
            Self::Heartbeats => &[SectionKind::Heartbeat],
            Self::Votes => &[SectionKind::Votes, SectionKind::Witness, SectionKind::Fence],
            Self::Web => &[SectionKind::Web],
            Self::Groups => &[SectionKind::Group, SectionKind::Pool],
            Self::Resources => &[SectionKind::Member, SectionKind::Resource],
            Self::Monitors => &[SectionKind::Monitor],
            Self::Finish => &[],
        }
    }

    /// The step that edits a section.
    pub fn with(part: SectionKind) -> Self {
        Self::ALL.into_iter().find(|step| step.parts().contains(&part)).unwrap_or_default()
    }

    pub fn next(self) -> Self {
        Self::ALL.into_iter().find(|step| *step > self).unwrap_or(self)
    }

    pub fn back(self) -> Self {
        Self::ALL.into_iter().rev().find(|step| *step < self).unwrap_or(self)
    }
}

/// The display name of a kind of section.
pub fn noun(part: SectionKind) -> &'static str {
    match part {
        SectionKind::Cluster => t!("cluster"),
        SectionKind::Network => t!("network"),
        SectionKind::Server => t!("server"),
        SectionKind::Heartbeat => t!("heartbeat path"),
        SectionKind::Witness => t!("witness"),
        SectionKind::Votes => t!("votes"),
        SectionKind::Web => t!("web manager"),
        SectionKind::Fence => t!("fencing device"),
        SectionKind::Pool => t!("server pool"),
        SectionKind::Group => t!("group"),
        SectionKind::Member => t!("resource"),
        SectionKind::Resource => t!("standalone resource"),
        SectionKind::Monitor => t!("monitor"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_section_has_its_step_and_steps_lead_on() {
        for part in SectionKind::ALL {
            assert!(Step::with(part).parts().contains(&part), "{part:?}");
        }
        let mut step = Step::Cluster;
        for next in &Step::ALL[1..] {
            assert_eq!((step.next(), next.back(), Step::of(next.word())), (*next, step, Some(*next)));
            step = *next;
        }
        assert_eq!((step.next(), Step::Cluster.back()), (Step::Finish, Step::Cluster));
    }
}
