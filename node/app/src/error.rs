//! Maps each error to its code, gRPC status, exit code and remedy.
//!
//! `docs/errors` has a page for each code, which a test checks.

use serde::{Deserialize, Serialize};
use tasuki_actors::handle::RegistryError;
use tasuki_core::registry::{Refusal, claims::ClaimRefusal};
use tasuki_identity::IdentityError;

use super::{caller::Role, resources::ResourceError};

/// The error of a service-layer operation.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AppError {
    #[error("{0}")]
    Invalid(String),
    #[error("there is no {kind} named {name}")]
    NotFound {
        /// Server, group, registry key.
        kind: Kind,
        name: String,
    },
    /// The registry refused.
    #[error("{0}")]
    Refused(Refusal),
    /// There is no leader with a quorum.
    #[error("the cluster has no quorum: {0}")]
    NoQuorum(String),
    /// The change may or may not have been applied.
    #[error("the outcome is unknown: {0}")]
    Unclear(String),
    /// The caller's role is insufficient.
    #[error("{}; this needs {}", describe_caller(who, *has), needs.word())]
    PermissionDenied { who: String, has: Role, needs: Role },
    /// The caller has no valid credentials.
    #[error("{0}")]
    Unauthenticated(String),
    /// The configuration is invalid.
    #[error("the configuration has {} error{}", count_errors(.0), if count_errors(.0) == 1 { "" } else { "s" })]
    Config(Vec<Problem>),
    /// The configuration failed validation on a server.
    #[error("{0}")]
    ConfigElsewhere(String),
    /// An operation that stops every service was not confirmed.
    #[error("{0} stops every service of the cluster")]
    NotAcknowledged(&'static str),
    /// The node is unreachable. Raised only by clients.
    #[error("{0}")]
    Unreachable(String),
    /// A file that could not be read or written.
    #[error("{0}")]
    File(String),
    /// Timed out waiting for the outcome.
    #[error("{0}")]
    TookTooLong(String),
    /// The operation was accepted but failed.
    #[error("{0}")]
    Failed(String),
    /// About a resource, a type or a server pool.
    #[error("{0}")]
    Resource(#[from] ResourceError),
    /// An error with a code of its own, from below (identity, store) or from another node.
    #[error("{message}")]
    Coded { code: String, message: String, remedy: String, exit: Exit },
}

/// The kind of object that was not found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Server,
    Group,
    Key,
}

impl std::fmt::Display for Kind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Server => "server",
            Self::Group => "group",
            Self::Key => "registry key",
        })
    }
}

/// An error or a warning in a configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Problem {
    /// `TSK-10nn`.
    pub code: String,
    /// The file as the caller named it.
    pub file: String,
    /// From 1; 0 when about the whole file.
    pub line: u32,
    /// From 1; 0 when about the whole line.
    pub column: u32,
    pub message: String,
    pub remedy: String,
    /// A warning does not prevent a push.
    pub warning: bool,
    /// For a terminal, with the line and a caret.
    pub rendered: String,
}

/// Describes a caller and its role.
fn describe_caller(who: &str, has: Role) -> String {
    let who = if who.starts_with("server ") { who.to_owned() } else { format!("user {who}") };
    match has {
        Role::Nobody => format!("{who} has no role here"),
        has => format!("{who} has role {}", has.word()),
    }
}

fn count_errors(problems: &[Problem]) -> usize {
    problems.iter().filter(|problem| !problem.warning).count()
}

/// The exit code of the command line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
    Failed = 1,
    /// Invalid command line or argument.
    Usage = 2,
    /// No such server, group or key.
    NotFound = 3,
    /// Refused, or conflicts with the current state.
    Refused = 4,
    /// No quorum, or the node cannot be reached.
    Unreachable = 5,
    PermissionDenied = 6,
}

impl AppError {
    /// The stable code.
    #[must_use]
    pub fn code(&self) -> &str {
        match self {
            Self::Invalid(_) => "TSK-1601",
            Self::NotFound { kind: Kind::Server, .. } => "TSK-1602",
            Self::NotFound { kind: Kind::Group, .. } => "TSK-1603",
            Self::NotFound { kind: Kind::Key, .. } => "TSK-1604",
            Self::Refused(refusal) => refusal_code(refusal),
            Self::NoQuorum(_) => "TSK-1620",
            Self::Unclear(_) => "TSK-1621",
            Self::Unreachable(_) => "TSK-1622",
            Self::TookTooLong(_) => "TSK-1623",
            Self::Failed(_) => "TSK-1624",
            Self::PermissionDenied { .. } => "TSK-1630",
            Self::Unauthenticated(_) => "TSK-1631",
            Self::Config(_) => "TSK-1650",
            Self::ConfigElsewhere(_) => "TSK-1651",
            Self::NotAcknowledged(_) => "TSK-1660",
            Self::File(_) => "TSK-1670",
            Self::Resource(error) => error.code(),
            Self::Coded { code, .. } => code,
        }
    }

    #[must_use]
    pub fn exit(&self) -> Exit {
        match self {
            Self::Invalid(_) | Self::NotAcknowledged(_) => Exit::Usage,
            Self::NotFound { .. } => Exit::NotFound,
            Self::Refused(
                Refusal::NoSuchServer(_)
                | Refusal::NoSuchGroup(_)
                | Refusal::NoSuchMonitor(_)
                | Refusal::NoSuchPool(_)
                | Refusal::NoSuchVolume(_),
            ) => Exit::NotFound,
            Self::Refused(Refusal::Claim(ClaimRefusal::Name(_) | ClaimRefusal::Said)) => Exit::Usage,
            Self::Refused(Refusal::Token(_)) | Self::PermissionDenied { .. } | Self::Unauthenticated(_) => {
                Exit::PermissionDenied
            }
            Self::Refused(_) | Self::ConfigElsewhere(_) => Exit::Refused,
            Self::NoQuorum(_) | Self::Unclear(_) | Self::Unreachable(_) => Exit::Unreachable,
            Self::Config(_) | Self::File(_) | Self::TookTooLong(_) | Self::Failed(_) => Exit::Failed,
            Self::Resource(error) => error.exit(),
            Self::Coded { exit, .. } => *exit,
        }
    }

    /// The gRPC status.
    #[must_use]
    pub fn grpc(&self) -> tonic::Code {
        match self {
            Self::Invalid(_) | Self::Config(_) | Self::NotAcknowledged(_) => tonic::Code::InvalidArgument,
            Self::Unauthenticated(_) => tonic::Code::Unauthenticated,
            Self::Unclear(_) => tonic::Code::Unknown,
            Self::TookTooLong(_) => tonic::Code::DeadlineExceeded,
            Self::Refused(Refusal::MovedOn { .. }) => tonic::Code::Aborted,
            other => match other.exit() {
                Exit::Failed => tonic::Code::Internal,
                Exit::Usage => tonic::Code::InvalidArgument,
                Exit::NotFound => tonic::Code::NotFound,
                Exit::Refused => tonic::Code::FailedPrecondition,
                Exit::Unreachable => tonic::Code::Unavailable,
                Exit::PermissionDenied => tonic::Code::PermissionDenied,
            },
        }
    }

    #[must_use]
    pub fn remedy(&self) -> &str {
        match self {
            Self::Invalid(_) => "correct the argument; --help shows what is expected",
            Self::NotFound { kind: Kind::Server, .. } => "`tasuki server list` shows the servers",
            Self::NotFound { kind: Kind::Group, .. } => "`tasuki group status` shows the groups",
            Self::NotFound { kind: Kind::Key, .. } => "`tasuki registry list` shows the keys",
            Self::Refused(refusal) => refusal_remedy(refusal),
            Self::NoQuorum(_) => {
                "`tasuki cluster status` shows which servers are up; start enough of them for a quorum"
            }
            Self::Unclear(_) => {
                "check `tasuki cluster status` before retrying: the change may have been applied"
            }
            Self::Unreachable(_) => {
                "check that the node is running (`systemctl status tasuki`) and that --data or --address is correct; \
                 on a witness, use `tasuki witness list`"
            }
            Self::TookTooLong(_) => {
                "the operation continues; `tasuki explain GROUP` shows what it is waiting for"
            }
            Self::Failed(_) => {
                "`tasuki explain GROUP` shows the reason, `tasuki resource log NAME` the resource's output"
            }
            Self::PermissionDenied { .. } => "ask an administrator, or use a certificate with that role",
            Self::Unauthenticated(_) => {
                "give --identity DIR with a certificate of this cluster, or use the local socket as root"
            }
            Self::Config(_) => {
                "correct the file; `tasuki config check FILE` shows the location of each error"
            }
            Self::ConfigElsewhere(_) => {
                "fix the problems that the servers report, then push again; nothing was changed"
            }
            Self::NotAcknowledged(_) => "add --yes to confirm",
            Self::File(_) => "check the path, its permissions and the free space",
            Self::Resource(error) => error.remedy(),
            Self::Coded { remedy, .. } => remedy,
        }
    }
}

fn refusal_code(refusal: &Refusal) -> &'static str {
    match refusal {
        Refusal::NoSuchServer(_) => "TSK-1602",
        Refusal::NoSuchGroup(_) => "TSK-1603",
        Refusal::AlreadyRuns { .. } => "TSK-1605",
        Refusal::NotRunning(_) => "TSK-1606",
        Refusal::Busy(_) => "TSK-1607",
        Refusal::NotAllowed { .. } => "TSK-1608",
        Refusal::NowhereToGo(_) => "TSK-1609",
        Refusal::ServerDown(_) | Refusal::NotJoined(_) => "TSK-1610",
        Refusal::WrongMode(_) => "TSK-1611",
        Refusal::MovedOn { .. }
        | Refusal::NotWhole
        | Refusal::OtherIncarnation { .. }
        | Refusal::StillOwned { .. }
        | Refusal::OtherEpoch { .. }
        | Refusal::NotOwner { .. }
        | Refusal::OtherVolumeEpoch { .. }
        | Refusal::OlderRecord { .. } => "TSK-1612",
        Refusal::ServerInUse(_) => "TSK-1613",
        Refusal::OtherLineage(_) | Refusal::AlreadyInitialised => "TSK-1614",
        Refusal::Token(_) => "TSK-1640",
        Refusal::NoSuchMonitor(_) => "TSK-1615",
        Refusal::StopsOthers { .. } => "TSK-1616",
        Refusal::Disabled(_) => "TSK-1617",
        Refusal::Exclusive { .. } => "TSK-1618",
        Refusal::NotInPool { .. } => "TSK-1619",
        Refusal::OnStandby(_) => "TSK-1628",
        Refusal::NotFit { .. } => "TSK-1638",
        Refusal::RuleUnmet { .. } => "TSK-1044",
        Refusal::NotOnStandby(_) => "TSK-1629",
        Refusal::InMaintenance(_) => "TSK-1530",
        Refusal::NotInMaintenance(_) => "TSK-1531",
        Refusal::CannotRestart(_) => "TSK-1532",
        Refusal::GroupExists(_) => "TSK-1533",
        Refusal::NameReserved { .. } => "TSK-1534",
        Refusal::NotSettled(_) => "TSK-1535",
        Refusal::MonitorSuspended(_) => "TSK-1635",
        Refusal::MonitorNotSuspended(_) => "TSK-1636",
        Refusal::DoesNotLook { .. } => "TSK-1637",
        Refusal::NoSuchPool(_) => "TSK-1625",
        Refusal::PoolFull { .. } => "TSK-1626",
        Refusal::NotForPool { .. } => "TSK-1627",
        Refusal::FencingUnderWay(_) => "TSK-1730",
        Refusal::AlreadyFenced(_) => "TSK-1731",
        Refusal::NotFenced(_) => "TSK-1732",
        Refusal::StillUp(_) => "TSK-1733",
        Refusal::FenceFirst(_) => "TSK-1734",
        Refusal::StillFenced(_) => "TSK-1735",
        Refusal::Leftover { .. } => "TSK-1506",
        Refusal::RunsNoGroups(_) => "TSK-1750",
        Refusal::OtherKey(_) => "TSK-1646",
        Refusal::OtherKeys | Refusal::KeysNotTaken(_) | Refusal::KeysChangeOver(_) => "TSK-1648",
        Refusal::KeyOfMember(_) => "TSK-1647",
        Refusal::Claim(ClaimRefusal::Name(_) | ClaimRefusal::Said) => "TSK-1850",
        Refusal::Claim(ClaimRefusal::Full) => "TSK-1851",
        Refusal::Claim(ClaimRefusal::Over) => "TSK-1852",
        Refusal::NotYet { .. } => "TSK-1840",
        Refusal::TooOld { .. } => "TSK-1841",
        Refusal::NoSuchVolume(_) => "TSK-1800",
        Refusal::VolumeKnown(_) => "TSK-1801",
        Refusal::NotGood { .. } => "TSK-1802",
        Refusal::LastGood(_) => "TSK-1803",
        Refusal::VolumeOpen { .. } => "TSK-1804",
    }
}

fn refusal_remedy(refusal: &Refusal) -> &'static str {
    match refusal {
        Refusal::NoSuchServer(_) => "`tasuki server list` shows the servers; `tasuki server add` adds one",
        Refusal::NoSuchGroup(_) => "`tasuki group status` shows the groups",
        Refusal::AlreadyRuns { .. } => {
            "`tasuki group status` shows whether its start has finished; `tasuki group move` moves it to another server"
        }
        Refusal::NotRunning(_) => "`tasuki group start` starts it",
        Refusal::Busy(_) => "wait until it has stopped; `tasuki group status` shows it",
        Refusal::NotAllowed { .. } => "name a server from the group's list, or add this one and push",
        Refusal::NowhereToGo(_) => "`tasuki explain GROUP` says why no other server can take it",
        Refusal::ServerDown(_) => "start the server, or name another one",
        Refusal::NotJoined(_) => "join it first: `tasuki cluster token`, then `tasuki cluster join` there",
        Refusal::WrongMode(_) => "`tasuki cluster resume` resumes the cluster",
        Refusal::MovedOn { .. }
        | Refusal::NotWhole
        | Refusal::OtherIncarnation { .. }
        | Refusal::StillOwned { .. }
        | Refusal::OtherEpoch { .. }
        | Refusal::NotOwner { .. }
        | Refusal::OtherVolumeEpoch { .. }
        | Refusal::OlderRecord { .. } => "the state changed concurrently; check it and try again",
        Refusal::ServerInUse(_) => {
            "keep the server in the file, or remove it with `tasuki server remove SERVER`"
        }
        Refusal::OtherLineage(_) | Refusal::AlreadyInitialised => {
            "this is a different cluster; check --data or --address"
        }
        Refusal::NoSuchVolume(_) => {
            "`tasuki mirror status` shows the volumes; start its group once to create it"
        }
        Refusal::VolumeKnown(_) => "nothing to do; `tasuki mirror status` shows it",
        Refusal::NotGood { .. } => {
            "`tasuki mirror status` shows which replicas are up to date; wait for a resync to finish, or rebuild a failed replica"
        }
        Refusal::LastGood(_) => "bring another replica up to date first",
        Refusal::VolumeOpen { .. } => {
            "stop its group first: `tasuki group stop`; if it is stopped, wait for its resync"
        }
        Refusal::NoSuchMonitor(_) => "`tasuki monitor status` shows the monitors",
        Refusal::StopsOthers { .. } => "stop those first, or add --force to stop them too",
        Refusal::Disabled(_) => "`tasuki resource enable` allows it to run again",
        Refusal::Exclusive { .. } => "move the other exclusive group away first",
        Refusal::NoSuchPool(_) => "`tasuki pool status` shows the pools",
        Refusal::PoolFull { .. } | Refusal::NotForPool { .. } => {
            "nothing to do: servers are reassigned to pools under the current configuration"
        }
        Refusal::NotInPool { .. } => "name a server of its pools; `tasuki pool status` shows them",
        Refusal::OnStandby(_) => {
            "name another server, or `tasuki server resume SERVER` lets it take groups again"
        }
        Refusal::RuleUnmet { .. } => {
            "name a server that meets the rule; `tasuki explain GROUP` shows what each one lacks"
        }
        Refusal::NotFit { .. } => {
            "`tasuki explain GROUP` shows each server's promotion score; wait until that server has caught up"
        }
        Refusal::NotOnStandby(_) => "nothing to do; `tasuki server list` shows the servers on standby",
        Refusal::InMaintenance(_) => "`tasuki group maintenance GROUP --end` ends it",
        Refusal::NotInMaintenance(_) => {
            "nothing to do; `tasuki group status` shows the groups in maintenance"
        }
        Refusal::CannotRestart(_) => {
            "start its dependencies, or move the exclusive group beside it; `tasuki resource restart` restarts a member"
        }
        Refusal::GroupExists(_) => "choose another name; `tasuki group status` shows the groups",
        Refusal::NameReserved { .. } => {
            "use the group's current name, or give it its original name again with `tasuki group rename`"
        }
        Refusal::NotSettled(_) => {
            "wait until it is online, or stop it; `tasuki explain GROUP` shows its state"
        }
        Refusal::MonitorSuspended(_) => "`tasuki monitor resume MONITOR` resumes it",
        Refusal::MonitorNotSuspended(_) => "nothing to do; `tasuki monitor status` shows what is suspended",
        Refusal::DoesNotLook { .. } => {
            "name a server on which the monitor is active; `tasuki monitor status` shows them"
        }
        Refusal::FencingUnderWay(_) => "wait for its outcome; `tasuki fence status` shows it",
        Refusal::AlreadyFenced(_) => "nothing to do; start the server to bring it back",
        Refusal::NotFenced(_) => "`tasuki fence status` shows what was fenced",
        Refusal::StillUp(_) => {
            "`tasuki server shutdown SERVER` shuts it down cleanly; if it is powered off, run `tasuki fence confirm SERVER --yes`"
        }
        Refusal::FenceFirst(_) => "`tasuki fence status` shows the progress of its fencing",
        Refusal::Leftover { .. } => {
            "`tasuki alert list` names the resource and the reason; the server retries its stop by itself"
        }
        Refusal::StillFenced(_) => {
            "it is readmitted automatically once it runs; `tasuki fence status` shows what is missing"
        }
        Refusal::NotYet { .. } => {
            "upgrade every server and witness to this version; `tasuki cluster status` shows the remaining ones"
        }
        Refusal::TooOld { .. } => "start the newer version there again",
        Refusal::Claim(ClaimRefusal::Name(_) | ClaimRefusal::Said) => "correct it and try again",
        Refusal::Claim(ClaimRefusal::Full) => {
            "`tasuki lock list` and `tasuki crew list` show them; stop the programs that are no longer needed"
        }
        Refusal::Claim(ClaimRefusal::Over) => "nothing to do: it is free, or held by another program by now",
        Refusal::OtherKey(_) => {
            "join it again with an empty data directory and a token from `tasuki cluster token`"
        }
        Refusal::OtherKeys => "`tasuki keys show` lists the current keys",
        Refusal::KeysNotTaken(_) | Refusal::KeysChangeOver(_) => {
            "start them, or remove them with `tasuki server remove`; `tasuki keys show` lists the missing members"
        }
        Refusal::KeyOfMember(_) => {
            "`tasuki server remove SERVER` removes the member and revokes its certificate"
        }
        Refusal::RunsNoGroups(_) => "stop its node, and run `tasuki witness` there instead",
        Refusal::Token(_) => "create a new token with `tasuki cluster token` on a member",
    }
}

impl From<RegistryError> for AppError {
    fn from(error: RegistryError) -> Self {
        match error {
            RegistryError::Refused(refusal) => Self::Refused(refusal),
            RegistryError::NoQuorum(why) => Self::NoQuorum(why),
            RegistryError::Unclear(why) => Self::Unclear(why),
        }
    }
}

impl From<IdentityError> for AppError {
    fn from(error: IdentityError) -> Self {
        let exit = match &error {
            IdentityError::Exists { .. }
            | IdentityError::Another { .. }
            | IdentityError::NoAuthority
            | IdentityError::NotEmpty { .. } => Exit::Refused,
            IdentityError::Missing { .. } => Exit::NotFound,
            IdentityError::TokenForm(_) | IdentityError::Name { .. } => Exit::Usage,
            IdentityError::NoAnswer { .. } => Exit::Unreachable,
            IdentityError::WrongCluster { .. }
            | IdentityError::NoCertificate
            | IdentityError::ForeignCertificate(_)
            | IdentityError::GivenUp(_)
            | IdentityError::Revoked(_)
            | IdentityError::Ended(_)
            | IdentityError::NotAMember(_)
            | IdentityError::NotAServer(_) => Exit::PermissionDenied,
            _ => Exit::Failed,
        };
        Self::Coded {
            code: error.code().to_owned(),
            message: error.to_string(),
            remedy: error.remedy(),
            exit,
        }
    }
}

impl From<Refusal> for AppError {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal)
    }
}
