//! Errors of operations on resources, types and pools, other than the registry's refusals: the codes from
//! `TSK-1700` on.

use tasuki_core::ids::{GroupName, ResourceName, ServerName};

use crate::error::Exit;

/// The error of an operation on a resource, a type or a pool.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ResourceError {
    #[error("there is no resource named {name}{}", did_you_mean(.nearest))]
    NoSuchResource {
        name: String,
        /// The closest known name.
        nearest: Option<String>,
    },
    #[error("there is no resource type named {name}{}", did_you_mean(.nearest))]
    NoSuchType {
        name: String,
        /// The closest known name.
        nearest: Option<String>,
    },
    #[error("there is no server pool named {name}{}", did_you_mean(.nearest))]
    NoSuchPool {
        name: String,
        /// The closest known name.
        nearest: Option<String>,
    },
    /// The resource is not standalone.
    #[error("resource {resource} is a member of group {group}, which starts, stops and moves as one")]
    MemberOf {
        resource: ResourceName,
        /// The group to act on.
        group: GroupName,
    },
    /// Every matching instance is running.
    #[error("every matching instance of {0} is already running")]
    NothingToStart(ResourceName),
    /// No matching instance is running.
    #[error("no matching instance of {0} is running or set to run")]
    NothingToStop(ResourceName),
    /// More than one instance could be moved.
    #[error("{resource} runs on {}; one instance moves at a time", join_names(.servers))]
    WhichInstance {
        resource: ResourceName,
        /// Where it runs.
        servers: Vec<ServerName>,
    },
    /// No instance is on that server, or bound to it.
    #[error("no instance of {resource} is on {server}, or belongs there")]
    NotOn { resource: ResourceName, server: ServerName },
    /// It is on every server, or bound to its servers.
    #[error("{0} has one instance bound to each of its servers, and none of them can move")]
    Bound(ResourceName),
    /// Types and pools that are part of Tasuki.
    #[error("{0} is built in: it cannot be changed or deleted")]
    BuiltIn(String),
    /// The request succeeded for only some instances.
    #[error("{} of {resource} accepted, then {unit} was not: {because}", instance_count(*.done))]
    Partly {
        resource: ResourceName,
        /// How many instances were accepted.
        done: usize,
        /// The instance that was refused.
        unit: GroupName,
        because: String,
    },
}

fn did_you_mean(nearest: &Option<String>) -> String {
    nearest.as_ref().map_or_else(String::new, |name| format!("; did you mean {name}?"))
}

fn join_names(servers: &[ServerName]) -> String {
    servers.iter().map(ServerName::as_str).collect::<Vec<_>>().join(", ")
}

fn instance_count(n: usize) -> String {
    if n == 1 { "1 instance".to_owned() } else { format!("{n} instances") }
}

impl ResourceError {
    /// The stable code.
    #[must_use]
    pub fn code(&self) -> &'static str {
        match self {
            Self::NoSuchResource { .. } => "TSK-1700",
            Self::NoSuchType { .. } => "TSK-1701",
            Self::NoSuchPool { .. } => "TSK-1702",
            Self::MemberOf { .. } => "TSK-1703",
            Self::NothingToStart(_) => "TSK-1704",
            Self::NothingToStop(_) => "TSK-1705",
            Self::WhichInstance { .. } => "TSK-1706",
            Self::NotOn { .. } => "TSK-1707",
            Self::Bound(_) => "TSK-1708",
            Self::BuiltIn(_) => "TSK-1709",
            Self::Partly { .. } => "TSK-1710",
        }
    }

    #[must_use]
    pub fn exit(&self) -> Exit {
        match self {
            Self::NoSuchResource { .. } | Self::NoSuchType { .. } | Self::NoSuchPool { .. } => Exit::NotFound,
            Self::WhichInstance { .. } => Exit::Usage,
            Self::MemberOf { .. }
            | Self::NothingToStart(_)
            | Self::NothingToStop(_)
            | Self::NotOn { .. }
            | Self::Bound(_)
            | Self::BuiltIn(_) => Exit::Refused,
            Self::Partly { .. } => Exit::Failed,
        }
    }

    #[must_use]
    pub fn remedy(&self) -> &'static str {
        match self {
            Self::NoSuchResource { .. } => "`tasuki resource status` shows the resources",
            Self::NoSuchType { .. } => "`tasuki type list` shows the types",
            Self::NoSuchPool { .. } => "`tasuki pool status` shows the server pools",
            Self::MemberOf { .. } => {
                "act on the group with `tasuki group`; `tasuki resource restart` and `modify` also work on a member, and `start` and `stop` on one with `critical = false`"
            }
            Self::NothingToStart(_) => "nothing to do; `tasuki resource status` shows where it runs",
            Self::NothingToStop(_) => "nothing to do; `tasuki resource status` shows its instances",
            Self::WhichInstance { .. } => "specify --from SERVER",
            Self::NotOn { .. } => "`tasuki resource status NAME` shows where its instances are",
            Self::Bound(_) => "stop it there with `tasuki resource stop NAME --on SERVER`",
            Self::BuiltIn(_) => "define your own under another name",
            Self::Partly { .. } => {
                "`tasuki resource status NAME` shows the state of each instance; fix the reported problem and try again"
            }
        }
    }
}
