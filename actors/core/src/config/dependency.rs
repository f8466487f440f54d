//! Start and stop dependencies between resources, with their modifiers.
//!
//! Names and semantics follow Oracle Clusterware (`hard(intermediate:global:db)`). In this file, R1 is the
//! resource that has the dependency and R2 is the one that it names.

use serde::{Deserialize, Serialize};

use crate::ids::{ResourceName, TypeName};

/// The target of a dependency.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[serde(rename = "Named")]
pub enum DependencyTarget {
    Resource(ResourceName),
    /// Every resource of a type, or of one that inherits from it.
    Type(TypeName),
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct StartDependency {
    /// R2.
    pub on: DependencyTarget,
    pub kind: StartKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(tag = "is", rename_all = "snake_case")]
pub enum StartKind {
    /// R2 must be up before R1 starts.
    Hard {
        /// R2 ONLINE or INTERMEDIATE is enough; otherwise it must be ONLINE.
        intermediate: bool,
        /// R2 on any server is enough; otherwise R1 must be on R2's server.
        global: bool,
    },
    /// R2 is started too, but R1 starts whatever R2's state.
    Weak {
        /// R1 does not wait for R2's start; otherwise it starts after R2 has started.
        concurrent: bool,
        /// R1 need not be on R2's server; otherwise it is placed there.
        global: bool,
        /// R2 is started on every server where it can run; otherwise on R1's server.
        uniform: bool,
    },
    /// R1 tries to start where R2 is.
    Attraction {
        /// Where R2 is ONLINE or INTERMEDIATE; otherwise where it is ONLINE.
        intermediate: bool,
    },
    /// R1 starts automatically once R2 has started.
    Pullup {
        /// Whatever R1's TARGET; otherwise only if it is ONLINE.
        always: bool,
        /// R2 ONLINE or INTERMEDIATE; otherwise ONLINE.
        intermediate: bool,
        /// R2 on any server; otherwise R1 must be on R2's server.
        global: bool,
    },
    /// R1 avoids R2's server.
    Dispersion {
        /// If both share a server, R1 is placed again when a server joins; otherwise it stays.
        active: bool,
        /// Avoids servers where R2 is ONLINE or INTERMEDIATE; otherwise where it is ONLINE.
        intermediate: bool,
    },
}

/// One stop dependency: when R2 stops, R1 stops. `hard` is the only kind.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct StopDependency {
    /// R2.
    pub on: DependencyTarget,
    /// R1 stays up while R2 is ONLINE or INTERMEDIATE; otherwise R2 must be ONLINE.
    pub intermediate: bool,
    /// R1 stays up while R2 runs on any server; otherwise it stops when R2 stops on its server.
    pub global: bool,
    /// Applies only when the stack of a server or of the cluster is stopped; otherwise always.
    pub shutdown: bool,
}
