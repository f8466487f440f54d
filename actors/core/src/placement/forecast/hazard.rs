//! The consequences of a command that an operator has to accept explicitly.

use std::fmt;

use crate::{
    ids::{GroupName, ServerName},
    placement::constraint::Rejection,
};

/// One reason to refuse a command that is not forced.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Hazard {
    LosesQuorum {
        voters: u32,
        left: u32,
        needed: u32,
    },
    /// A running group ends offline, although the command does not ask for that.
    Stops {
        group: GroupName,
        server: ServerName,
    },
    /// A group is interrupted without moving, although the command does not ask for that.
    Restarts {
        group: GroupName,
        server: ServerName,
    },
    /// A group ends on another server than the requested one.
    StartsElsewhere {
        group: GroupName,
        server: ServerName,
    },
    DoesNotStart {
        group: GroupName,
    },
    DoesNotStop {
        group: GroupName,
        server: ServerName,
    },
    /// A server's shutdown waits, because the server keeps a group.
    ShutdownWaits {
        server: ServerName,
    },
    /// The cause of the hazard before it: a destination rejects the group.
    Rejected {
        group: GroupName,
        server: ServerName,
        rejection: Rejection,
    },
}

impl fmt::Display for Hazard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::LosesQuorum { voters, left, needed } => {
                write!(
                    f,
                    "the cluster would lose its quorum ({left} of {voters} voters left, {needed} needed)"
                )
            }
            Self::Stops { group, server } => write!(f, "{group} would stop on {server} and stay offline"),
            Self::Restarts { group, server } => write!(f, "{group} would stop and start again on {server}"),
            Self::StartsElsewhere { group, server } => write!(f, "{group} would start on {server} instead"),
            Self::DoesNotStart { group } => write!(f, "{group} would not start"),
            Self::DoesNotStop { group, server } => write!(f, "{group} would still run on {server}"),
            Self::ShutdownWaits { server } => {
                write!(f, "the shutdown of {server} would wait for groups that do not stop")
            }
            Self::Rejected { group, server, rejection } => {
                write!(f, "{server} cannot take {group}: {rejection}")
            }
        }
    }
}
