//! What an OCF or fence agent declares about itself. `tasuki_system::agent_metadata` parses it.

use std::collections::BTreeSet;

/// An agent's metadata.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AgentMetadata {
    pub name: String,
    /// The short description.
    pub about: String,
    pub parameters: Vec<AgentParameter>,
    pub actions: BTreeSet<String>,
    /// A fence agent that cuts a server off from its storage or network, and leaves it running.
    pub fabric: bool,
    /// A fence agent that each server must run for itself, with `on`, before it uses its disks.
    pub registers: bool,
}

/// An agent's parameter.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AgentParameter {
    pub name: String,
    pub required: bool,
    /// It can be changed while the resource runs.
    pub reloadable: bool,
    /// The older name of this parameter, which the agent still accepts.
    pub obsoletes: Option<String>,
    /// `string`, `integer`, `boolean`, or a type of the agent's own.
    pub kind: String,
    pub default: String,
    /// The short description.
    pub about: String,
}

impl AgentMetadata {
    #[must_use]
    pub fn has_parameter(&self, name: &str) -> bool {
        self.parameters.iter().any(|parameter| parameter.name == name)
    }
}
