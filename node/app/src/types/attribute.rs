//! One attribute of a resource type, as front ends show it.

use serde::{Deserialize, Serialize};
use tasuki_core::ids::TypeName;

/// One attribute of a type.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AttributeView {
    pub name: String,
    /// The name or a description of its value type.
    pub kind: String,
    /// Its value where a resource gives none.
    pub default: Option<String>,
    /// A resource must give it.
    pub required: bool,
    pub min: Option<String>,
    pub max: Option<String>,
    /// The type that defined it, or set its current default.
    pub from: TypeName,
    pub comment: String,
}
