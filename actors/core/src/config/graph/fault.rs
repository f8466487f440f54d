//! The errors and warnings of dependency validation. R1 is the resource that has the dependency, and R2 is
//! the one that it names.

use super::{DependencyLocation, quoted_list};
use crate::{
    config::{DependencyTarget, dependency_syntax::Side, spelling::one_of},
    ids::{ResourceName, ServerName, TypeName},
};

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum GraphFault {
    #[error("it depends on `{name}`, which does not exist")]
    NoResource {
        name: ResourceName,
        /// The closest valid name.
        near: Option<ResourceName>,
        /// The members, if the name is that of a group.
        members: Option<Vec<ResourceName>>,
    },
    #[error("it depends on type `{name}`, which does not exist")]
    NoType {
        name: TypeName,
        /// The closest valid name.
        near: Option<TypeName>,
    },
    /// R1 names itself.
    #[error("it depends on `{name}`, which is part of itself")]
    Itself { name: ResourceName },
    /// R1 waits for R2, which waits for R1.
    #[error("dependency cycle: {}", path.iter().map(|step| step.owner.to_string()).collect::<Vec<_>>().join(" -> "))]
    Circle {
        /// The dependencies in the cycle, with the first repeated at the end.
        path: Vec<DependencyLocation>,
    },
    /// R1 and R2 should share a server, and never can.
    #[error("{}", never_together(on, *every, never, why))]
    NeverTogether {
        /// R2.
        on: DependencyTarget,
        /// Whether R1 can start nowhere; otherwise only some of its instances are affected.
        every: bool,
        /// The servers on which it cannot start.
        never: Vec<ServerName>,
        why: String,
    },
    /// Both colocation and dispersion with the same target.
    #[error("`{this}` and `{other}` contradict each other")]
    Contradiction {
        this: String,
        /// An earlier one.
        other: String,
    },
    /// A duplicate dependency.
    #[error("`{this}` duplicates `{other}`")]
    Twice {
        this: String,
        /// An earlier one.
        other: String,
    },
    /// Warning: R2 is disabled, so R1 does not start.
    #[error("it does not start while `{on}` is disabled")]
    Disabled {
        /// R2.
        on: DependencyTarget,
    },
    /// Warning: nothing else is of this type.
    #[error("it depends on type `{name}`, and there is no other resource of this type")]
    NoneOfType { name: TypeName },
    /// Warning: R1 stops with R2, and does not restart automatically.
    #[error("when `{on}` stops it stops too, and it does not restart automatically")]
    NoReturn {
        /// R2.
        on: DependencyTarget,
    },
}

fn never_together(on: &DependencyTarget, every: bool, never: &[ServerName], why: &str) -> String {
    if every {
        return format!("it can never start: it must be on the same server as `{on}`, but {why}");
    }
    let servers = quoted_list(never.iter().map(ServerName::as_str));
    format!(
        "its instances on {servers} can never start: they must be on the same server as `{on}`, but {why}"
    )
}

impl GraphFault {
    #[must_use]
    pub fn is_warning(&self) -> bool {
        matches!(self, Self::Disabled { .. } | Self::NoneOfType { .. } | Self::NoReturn { .. })
    }

    /// A description of the valid input.
    #[must_use]
    pub fn expected(&self) -> String {
        match self {
            Self::NoResource { members: Some(members), .. } if !members.is_empty() => {
                format!("a resource: {}", one_of(members.iter().map(ResourceName::as_str)))
            }
            Self::NoResource { .. } => "the name of a resource".to_owned(),
            Self::NoType { .. } => "the name of a type".to_owned(),
            Self::Itself { .. } => "a resource outside it".to_owned(),
            Self::Circle { path } if path.first().is_some_and(|step| step.side == Side::Stop) => {
                "an order in which they can stop".to_owned()
            }
            Self::Circle { .. } => "an order in which they can start".to_owned(),
            Self::NeverTogether { .. } => "at least one server on which both can run".to_owned(),
            Self::Contradiction { .. } => "one or the other".to_owned(),
            Self::Twice { .. } => "each dependency once".to_owned(),
            Self::Disabled { .. } => "something that can start".to_owned(),
            Self::NoneOfType { .. } => "a type that some resource has".to_owned(),
            Self::NoReturn { on } => format!("`pullup({on})` among its start dependencies"),
        }
    }

    #[must_use]
    pub fn remedy(&self) -> String {
        match self {
            Self::NoResource { members: Some(_), name, .. } => {
                format!("`{name}` is a group: name one of its resources")
            }
            Self::NoResource { near: Some(near), .. } => format!("did you mean `{near}`?"),
            Self::NoType { near: Some(near), .. } => format!("did you mean `{near}`?"),
            Self::NoResource { .. } => "add that resource, or remove the dependency".to_owned(),
            Self::NoType { .. } => "add that type, or remove the dependency".to_owned(),
            Self::Itself { .. } => "remove it; use `depends_on` for the order within a group".to_owned(),
            Self::Circle { .. } => "remove one of these dependencies".to_owned(),
            Self::NeverTogether { every: true, .. } => {
                "let both run on one server, or write `global:` if any server will do".to_owned()
            }
            Self::NeverTogether { .. } => {
                "let it run on these servers too, or write `global:` if any server will do".to_owned()
            }
            Self::Contradiction { .. } | Self::Twice { .. } => "remove one of the two".to_owned(),
            Self::Disabled { on } => format!("enable `{on}` when it should start"),
            Self::NoneOfType { .. } => "add a resource of this type, or remove the dependency".to_owned(),
            Self::NoReturn { on } => format!("add `pullup({on})` to its start dependencies if it should"),
        }
    }
}
