//! Resource types, as the front ends show them.

mod attribute;

use serde::{Deserialize, Serialize};
use tasuki_core::{
    config::{
        TypeConfig, Value, ValueKind,
        type_tree::{Attribute, TypeTree},
    },
    ids::{ResourceName, TypeName},
    registry::State,
    types::{AttributeKind, OcfAgent},
};

pub use self::attribute::AttributeView;
use super::{
    App, AppError, Caller, Role,
    resources::{ResourceError, nearest},
};

/// One type.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TypeView {
    pub name: TypeName,
    /// The type that it inherits from; the root has none.
    pub base: Option<TypeName>,
    pub comment: String,
    pub built_in: bool,
    /// Its attributes by name, inherited ones too; none in a list of types.
    pub attributes: Vec<AttributeView>,
    /// The resources of this type by name; none in a list of types.
    pub resources: Vec<ResourceName>,
}

impl App {
    /// Every type with its base, as applied on this server.
    ///
    /// # Errors
    /// Not allowed.
    pub fn type_list(&self, by: &Caller) -> Result<Vec<TypeView>, AppError> {
        by.must_be(Role::Viewer)?;
        let tree = build_type_tree(&self.applied())?;
        let bare = |name: TypeName| TypeView {
            attributes: Vec::new(),
            resources: Vec::new(),
            ..base_view(&tree, &name)
        };
        Ok(tree.list().into_iter().map(|(name, _)| bare(name)).collect())
    }

    /// One type with everything that it inherits.
    ///
    /// # Errors
    /// Not allowed, or no such type.
    pub async fn type_show(&self, by: &Caller, name: &TypeName) -> Result<TypeView, AppError> {
        by.must_be(Role::Viewer)?;
        let state = self.applied();
        let tree = build_type_tree(&state)?;
        if !tree.contains(name) {
            return Err(no_such_type(&tree, name).into());
        }
        let of_this = |given: Option<&TypeName>| given == Some(name);
        let definitions = state.definitions.iter().filter(|(_, item)| of_this(Some(&item.value.type_name)));
        let members = state
            .groups
            .values()
            .filter_map(|entry| Some(&entry.config.as_ref()?.value))
            .filter(|config| config.instance.is_none())
            .flat_map(|config| &config.resources)
            .filter(|(_, resource)| match &resource.type_name {
                Some(given) => given == name,
                None => resource.kind.type_name() == name.as_str(),
            });
        let mut resources: Vec<ResourceName> = definitions
            .map(|(resource, _)| resource)
            .chain(members.map(|(resource, _)| resource))
            .cloned()
            .collect();
        resources.sort();
        let mut view = TypeView {
            attributes: tree.attributes(name).into_iter().map(attribute_view).collect(),
            resources,
            ..base_view(&tree, name)
        };
        if let (Some(agents), Some(_)) = (&self.resources, OcfAgent::of(name.as_str())) {
            let (about, parameters) = agents.describe(name).await.map_err(AppError::Invalid)?;
            view.comment = about;
            view.attributes.retain(|one| one.name != "parameters");
            view.attributes.splice(0..0, parameters);
        }
        Ok(view)
    }
}

fn base_view(tree: &TypeTree, name: &TypeName) -> TypeView {
    TypeView {
        name: name.clone(),
        base: tree.ancestors(name).into_iter().next(),
        comment: tree.comment(name).unwrap_or_default().to_owned(),
        built_in: tree.is_built_in(name),
        attributes: Vec::new(),
        resources: Vec::new(),
    }
}

/// The tree of the types that the registry has. They were checked when they were pushed.
pub(super) fn build_type_tree(state: &State) -> Result<TypeTree, AppError> {
    let user =
        state.types.iter().map(|(name, item)| (name.clone(), TypeConfig::clone(&item.value))).collect();
    let with_meanings = |tree| state.config().iter().fold(tree, TypeTree::with_meanings_of);
    TypeTree::new(&user).map(with_meanings).map_err(|errors| {
        let first = errors.first().map_or_else(String::new, ToString::to_string);
        AppError::Failed(format!("the registry's types are inconsistent: {first}"))
    })
}

pub(super) fn no_such_type(tree: &TypeTree, name: &TypeName) -> ResourceError {
    let known = tree.list();
    ResourceError::NoSuchType {
        name: name.to_string(),
        nearest: nearest(name.as_str(), known.iter().map(|(known, _)| known.as_str())),
    }
}

fn attribute_view(attribute_view: Attribute) -> AttributeView {
    let bound = |limit: i64, none: i64| (limit != none).then(|| format_number(attribute_view.kind, limit));
    AttributeView {
        min: attribute_view.range.and_then(|(min, _)| bound(min, i64::MIN)),
        max: attribute_view.range.and_then(|(_, max)| bound(max, i64::MAX)),
        name: attribute_view.name,
        kind: match attribute_view.kind {
            AttributeKind::Value(kind) => kind.to_string(),
            other => other.expected(),
        },
        default: attribute_view.default.as_ref().map(format_value),
        required: attribute_view.required,
        from: attribute_view.changed_by.unwrap_or(attribute_view.defined_by),
        comment: attribute_view.doc,
    }
}

fn format_number(kind: AttributeKind, format_number: i64) -> String {
    match kind.as_value() {
        ValueKind::Duration => format_duration(format_number.unsigned_abs()),
        _ => format_number.to_string(),
    }
}

/// A value as the configuration file has it, without quotes.
fn format_value(format_value: &Value) -> String {
    match format_value {
        Value::String(text) => text.clone(),
        Value::Integer(number) => number.to_string(),
        Value::Boolean(yes) => yes.to_string(),
        Value::Duration(millis) => format_duration(*millis),
    }
}

/// Formats a duration in the largest unit that divides it evenly.
fn format_duration(millis: u64) -> String {
    let units = [(86_400_000, "d"), (3_600_000, "h"), (60_000, "m"), (1000, "s")];
    match units.into_iter().find(|(size, _)| millis > 0 && millis.is_multiple_of(*size)) {
        Some((size, unit)) => format!("{}{unit}", millis / size),
        None if millis == 0 => "0s".to_owned(),
        None => format!("{millis}ms"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spans_are_written_as_the_file_has_them() {
        for (millis, text) in [
            (0, "0s"),
            (500, "500ms"),
            (1500, "1500ms"),
            (60_000, "1m"),
            (90_000, "90s"),
            (604_800_000, "7d"),
        ] {
            assert_eq!(format_duration(millis), text);
        }
    }
}
