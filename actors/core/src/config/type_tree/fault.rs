//! The errors in user-defined types and in the attributes of resources.

use super::super::ValueKind;
use crate::{
    ids::TypeName,
    types::{AttributeKind, CLUSTER, LOCAL},
};

/// An error in a user-defined type.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{fault}")]
pub struct TypeError {
    pub type_name: TypeName,
    /// The attribute concerned, if any.
    pub attribute: Option<String>,
    pub fault: TypeFault,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TypeFault {
    /// The name of a built-in type.
    #[error("a built-in type has this name")]
    BuiltIn,
    /// A name that differs from another only in case.
    #[error("the name differs from type `{0}` only in case")]
    Case(TypeName),
    /// No such base.
    #[error("no type is called `{base}`")]
    NoBase {
        base: TypeName,
        /// The closest valid name.
        near: Option<TypeName>,
    },
    /// It inherits from itself.
    #[error("the type inherits from itself: {}", path.iter().map(|t| format!("`{t}`")).collect::<Vec<_>>().join(" from "))]
    Circle {
        /// The cycle, with the type at both ends.
        path: Vec<TypeName>,
    },
    #[error("`{0}` cannot be the name of an attribute")]
    AttributeName(String),
    /// The name of one of a resource's state fields.
    #[error("`{0}` is reserved for the state of a resource")]
    StateWord(String),
    /// `name` and `type` cannot be overridden.
    #[error("`{0}` cannot be changed by a type")]
    Fixed(String),
    /// A reserved attribute of a type that is not an ancestor.
    #[error("`{name}` exists on `{on}`, from which this type does not inherit")]
    Elsewhere {
        name: String,
        /// The type that has it.
        on: TypeName,
    },
    /// An override that changes an attribute's kind.
    #[error("`{name}` of `{by}` is {}, not {}", .inherited.expected(), .kind.expected())]
    OtherKind {
        name: String,
        /// The type that defines it.
        by: TypeName,
        /// Its kind there.
        inherited: AttributeKind,
        /// Its kind here.
        kind: ValueKind,
    },
    /// A range on an attribute that is not numeric.
    #[error("only whole numbers and durations can have a range")]
    RangeOfKind,
    #[error("no value lies between {} and {}", number(*.kind, .range.0), number(*.kind, .range.1))]
    EmptyRange { kind: ValueKind, range: (i64, i64) },
    /// An invalid default.
    #[error("the default {0}")]
    Default(ValueFault),
}

impl TypeFault {
    #[must_use]
    pub fn remedy(&self) -> String {
        match self {
            Self::BuiltIn | Self::Case(_) | Self::StateWord(_) => "choose another name".to_owned(),
            Self::NoBase { near: Some(near), .. } => format!("did you mean `{near}`?"),
            Self::NoBase { near: None, .. } => {
                format!("inherit from `{LOCAL}`, `{CLUSTER}`, or add that type too")
            }
            Self::Circle { .. } => format!("have one of them inherit from `{LOCAL}` or `{CLUSTER}`"),
            Self::AttributeName(_) => {
                "use lower-case letters, digits and `_`, beginning with a letter".to_owned()
            }
            Self::Fixed(_) => "remove it from the type".to_owned(),
            Self::Elsewhere { on, .. } => {
                format!("remove it, or have the type inherit from `{on}`")
            }
            Self::OtherKind { .. } => {
                "keep the kind that it has, or give the new attribute another name".to_owned()
            }
            Self::RangeOfKind => "remove `min` and `max`".to_owned(),
            Self::EmptyRange { .. } => "make `min` the smaller one".to_owned(),
            Self::Default(_) => "give another default, or none".to_owned(),
        }
    }
}

/// An error in a resource's attribute.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{fault}")]
pub struct AttributeError {
    pub name: String,
    pub fault: AttributeFault,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AttributeFault {
    /// No type has it.
    #[error("type `{type_name}` has no attribute `{name}`")]
    Unknown {
        /// The resource's type.
        type_name: TypeName,
        name: String,
        /// The closest valid name.
        near: Option<String>,
    },
    /// Another type has it.
    #[error("`{name}` exists on `{on}`, not on `{type_name}`{}", why(.type_name, .local))]
    Elsewhere {
        /// The resource's type.
        type_name: TypeName,
        name: String,
        /// The type that has it.
        on: TypeName,
        /// The resource's type is, or inherits from, `local_resource`.
        local: bool,
    },
    #[error("`{name}` {fault}")]
    Value { name: String, fault: ValueFault },
    #[error("`{name}` is missing: type `{by}` requires it")]
    Required {
        name: String,
        /// The type that defines it.
        by: TypeName,
        kind: AttributeKind,
    },
}

fn why(type_name: &TypeName, local: &bool) -> String {
    if *local {
        format!(
            ": a resource of type `{type_name}` has one instance on every server, so there is nothing to place"
        )
    } else {
        String::new()
    }
}

impl AttributeFault {
    /// A description of the valid input.
    #[must_use]
    pub fn expected(&self) -> String {
        match self {
            Self::Unknown { type_name, .. } => format!("an attribute of type `{type_name}`"),
            Self::Elsewhere { on, .. } => format!("a type that inherits from `{on}`"),
            Self::Value { fault, .. } => fault.expected(),
            Self::Required { kind, .. } => kind.expected(),
        }
    }

    #[must_use]
    pub fn remedy(&self) -> String {
        match self {
            Self::Unknown { near: Some(near), .. } => format!("did you mean `{near}`?"),
            Self::Unknown { near: None, type_name, .. } => {
                format!("remove it, or add it to type `{type_name}`")
            }
            Self::Elsewhere { on, .. } => format!("remove it, or use a type that inherits from `{on}`"),
            Self::Value { .. } => "correct the value".to_owned(),
            Self::Required { name, .. } => format!("give `{name}`"),
        }
    }
}

/// An invalid value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ValueFault {
    #[error("is {}, not {}", .found.expected(), .kind.expected())]
    Kind {
        /// The expected kind.
        kind: AttributeKind,
        found: ValueKind,
    },
    /// Not one of the allowed words.
    #[error("is `{found}`")]
    Word {
        /// The expected kind.
        kind: AttributeKind,
        found: String,
    },
    #[error("is {}", number(*.kind, *.found))]
    Range { kind: ValueKind, range: (i64, i64), found: i64 },
    /// A syntax error in dependencies.
    #[error("cannot be read: {0}")]
    Dependencies(String),
}

impl ValueFault {
    /// A description of the valid input.
    #[must_use]
    pub fn expected(&self) -> String {
        match self {
            Self::Kind { kind, .. } | Self::Word { kind, .. } => kind.expected(),
            Self::Range { kind, range: (least, greatest), .. } => match (*least, *greatest) {
                (i64::MIN, greatest) => format!("at most {}", number(*kind, greatest)),
                (least, i64::MAX) => format!("at least {}", number(*kind, least)),
                (least, greatest) => format!("{} to {}", number(*kind, least), number(*kind, greatest)),
            },
            Self::Dependencies(_) => "dependencies as in `hard(db) pullup(db)`".to_owned(),
        }
    }
}

/// Formats a number, or a duration in the largest unit that divides it.
fn number(kind: ValueKind, value: i64) -> String {
    if kind != ValueKind::Duration {
        return value.to_string();
    }
    let units = [(86_400_000, "d"), (3_600_000, "h"), (60_000, "m"), (1000, "s"), (1, "ms")];
    let unit = units.into_iter().find(|(size, _)| value % size == 0 && value >= *size);
    unit.map_or_else(|| format!("{}s", value / 1000), |(size, unit)| format!("{}{unit}", value / size))
}
