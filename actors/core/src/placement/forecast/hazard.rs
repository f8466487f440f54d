//! The consequences of a command that an operator has to accept explicitly.

use crate::{
    ids::{GroupName, ResourceName, ServerName, VolumeName},
    internal::rehearsal::ServerFinding,
    placement::constraint::Rejection,
    wording::{Worded, Wording, display_stable, sentence},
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
    /// A group would change to another replica of a disk whose replicas are known to differ.
    ReplicasDiffer {
        group: GroupName,
        server: ServerName,
        volume: VolumeName,
    },
    /// A running group would stop, and then start on a server that is not ready for it.
    #[doc(hidden)]
    NotReady(ServerFinding),
    /// A group would have to stop, although the stop of a non-critical member keeps failing.
    #[doc(hidden)]
    MemberDoesNotStop {
        group: GroupName,
        member: ResourceName,
        server: ServerName,
    },
    /// A database would be promoted on a server that has no copy of a logical slot.
    #[doc(hidden)]
    LosesSlot {
        group: GroupName,
        server: ServerName,
        database: ResourceName,
        slot: String,
    },
    /// The cause of the hazard before it: a group would have fewer up-to-date replicas than `min_replicas`.
    #[doc(hidden)]
    TooFewReplicas {
        group: GroupName,
    },
    /// A running group would be stopped while `min_replicas` blocks its writes, so its file system could not write its cache.
    #[doc(hidden)]
    LosesCachedWrites {
        group: GroupName,
    },
}

display_stable!(Hazard);

impl Worded for Hazard {
    fn worded(&self, wording: Wording) -> String {
        match self {
            Self::LosesQuorum { voters, left, needed } => {
                sentence!(
                    wording,
                    "the cluster would lose its quorum ({left} of {voters} voters left, {needed} needed)",
                    left,
                    voters,
                    needed
                )
            }
            Self::Stops { group, server } => {
                sentence!(wording, "{group} would stop on {server} and stay offline", group, server)
            }
            Self::Restarts { group, server } => {
                sentence!(wording, "{group} would stop and start again on {server}", group, server)
            }
            Self::StartsElsewhere { group, server } => {
                sentence!(wording, "{group} would start on {server} instead", group, server)
            }
            Self::DoesNotStart { group } => sentence!(wording, "{group} would not start", group),
            Self::DoesNotStop { group, server } => {
                sentence!(wording, "{group} would still run on {server}", group, server)
            }
            Self::ShutdownWaits { server } => {
                sentence!(wording, "the shutdown of {server} would wait for groups that do not stop", server)
            }
            Self::ReplicasDiffer { group, server, volume } => {
                sentence!(
                    wording,
                    "{group} would read different data on {server}, because the replicas of {volume} differ (TSK-1911)",
                    group,
                    server,
                    volume
                )
            }
            Self::NotReady(finding) => format!("{} (TSK-1990)", finding.worded(wording)),
            Self::MemberDoesNotStop { group, member, server } => {
                sentence!(
                    wording,
                    "{member} does not stop on {server}, so stopping {group} there would trigger its on_stop_failure",
                    member,
                    server,
                    group
                )
            }
            Self::LosesSlot { server, database, slot, .. } => {
                sentence!(
                    wording,
                    "{database} would lose its logical slot {slot}, because {server} has no usable copy of it (TSK-1972)",
                    database,
                    slot,
                    server
                )
            }
            Self::LosesCachedWrites { group } => sentence!(
                wording,
                "stopping {group} would discard the writes that are only in its cache, unless you lower min_replicas first (TSK-1873)",
                group
            ),
            Self::TooFewReplicas { group } => {
                sentence!(wording, "{group} would have fewer replicas than min_replicas (TSK-1873)", group)
            }
            Self::Rejected { group, server, rejection } => {
                sentence!(
                    wording,
                    "{server} cannot take {group}: {rejection}",
                    server,
                    group,
                    rejection = rejection.worded(wording)
                )
            }
        }
    }
}
