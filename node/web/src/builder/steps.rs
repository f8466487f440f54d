//! The steps of the builder, in order.

use tasuki_config::form::Part;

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

    pub fn of(word: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|step| step.word() == word)
    }

    pub fn title(self) -> &'static str {
        match self {
            Self::Cluster => "Cluster",
            Self::Networks => "Networks",
            Self::Servers => "Servers",
            Self::Heartbeats => "Heartbeats",
            Self::Votes => "Quorum and fencing",
            Self::Web => "Web manager",
            Self::Groups => "Groups",
            Self::Resources => "Resources",
            Self::Monitors => "Monitors",
            Self::Finish => "Finish",
        }
    }

    /// The step's introduction.
    pub fn about(self) -> &'static str {
        match self {
            Self::Cluster => "The cluster's name, and how quickly it detects a failed server.",
            Self::Networks => {
                "The subnets that the servers share. A dedicated interconnect besides the clients' network is recommended."
            }
            Self::Servers => "The machines, with their address on each network.",
            Self::Heartbeats => {
                "The heartbeat paths between the servers, in order of preference. Use at least two if you can."
            }
            Self::Votes => {
                "The tie-break decides which side continues after a network partition. Two servers need one; three do not."
            }
            Self::Web => {
                concat!(
                    "An unused address on the clients' network, as the web manager's floating IP. It gets its own group. ",
                    "Without one, each server that sets `TASUKI_WEB` listens on its own address."
                )
            }
            Self::Groups => "A group is the unit of failover. You add its resources in the next step.",
            Self::Resources => {
                "The addresses, disks and programs of each group, and any standalone resources."
            }
            Self::Monitors => "Health checks, and the recovery action when one fails.",
            Self::Finish => "",
        }
    }

    /// The sections that this step edits.
    pub fn parts(self) -> &'static [Part] {
        match self {
            Self::Cluster => &[Part::Cluster],
            Self::Networks => &[Part::Network],
            Self::Servers => &[Part::Server],
            Self::Heartbeats => &[Part::Heartbeat],
            Self::Votes => &[Part::Votes, Part::Witness, Part::Fence],
            Self::Web => &[Part::Web],
            Self::Groups => &[Part::Group, Part::Pool],
            Self::Resources => &[Part::Member, Part::Resource],
            Self::Monitors => &[Part::Monitor],
            Self::Finish => &[],
        }
    }

    /// The step that edits a section.
    pub fn with(part: Part) -> Self {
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
pub fn noun(part: Part) -> &'static str {
    match part {
        Part::Cluster => "cluster",
        Part::Network => "network",
        Part::Server => "server",
        Part::Heartbeat => "heartbeat path",
        Part::Witness => "witness",
        Part::Votes => "votes",
        Part::Web => "web manager",
        Part::Fence => "fencing device",
        Part::Pool => "server pool",
        Part::Group => "group",
        Part::Member => "resource",
        Part::Resource => "standalone resource",
        Part::Monitor => "monitor",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_section_has_its_step_and_steps_lead_on() {
        for part in Part::ALL {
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
