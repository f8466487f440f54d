//! The type tree during parsing: the valid keys and the defaults of each resource type.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};

use tasuki_core::{
    config::{
        ClusterConfig, TypeConfig, Value, ValueKind,
        type_tree::{Attribute, AttributeFault, Scope, TypeFault, TypeTree},
    },
    ids::TypeName,
    types::{self, ALL_TYPES, AttributeKind, EXEC, FLOATING_IP, MIRROR_DISK, ROOT, ResourceType},
};
use toml::{
    Spanned,
    de::{DeTable, DeValue},
};

use crate::{
    draft::{Name, TypeDraft},
    problem::{Code, Problem},
    section::{keys, resource_type::Defaults},
    source::Reading,
    spell::one_of,
};

/// The types that resources can have.
pub(crate) struct Types<'a> {
    tree: TypeTree,
    /// All type names, including those of invalid types.
    names: Vec<String>,
    invalid_types: Vec<TypeName>,
    defaults: &'a Defaults<'a>,
    /// Resolving a type takes far longer than reading a resource.
    resolved: RefCell<BTreeMap<String, Option<ResolvedType<'a>>>>,
}

/// One type with all that it inherits.
#[derive(Clone)]
pub(crate) struct ResolvedType<'a> {
    pub(crate) name: Name,
    /// The nearest built-in type in its chain of bases.
    pub(crate) built_in: &'static ResourceType,
    /// It has one instance on every server.
    pub(crate) local: bool,
    /// The additions of user types to the built-in type.
    pub(crate) attributes: Vec<AddedAttribute>,
    /// The defaults of absent keys.
    pub(crate) defaults: BTreeMap<String, &'a Spanned<DeValue<'a>>>,
    /// Keys that other types have.
    pub(crate) foreign: Rc<[(&'static str, AttributeFault)]>,
    /// The set of valid keys is unknown, because a type failed to parse.
    pub(crate) keys_unknown: bool,
}

/// An attribute that a user type adds.
#[derive(Clone)]
pub(crate) struct AddedAttribute {
    pub(crate) name: String,
    pub(crate) kind: ValueKind,
    pub(crate) range: Option<(i64, i64)>,
    pub(crate) required: bool,
    pub(crate) doc: String,
}

impl<'a> Types<'a> {
    /// Puts the tree together, and reports what is wrong with it.
    pub(crate) fn new(
        reading: &Reading,
        drafts: &[TypeDraft],
        defaults: &'a Defaults<'a>,
        stored: Option<&ClusterConfig>,
        file: &DeTable<'_>,
    ) -> Self {
        // The most common types come first; no resource has the root type itself.
        let built_in = ALL_TYPES.iter().map(|of| of.name).filter(|name| *name != ROOT);
        let mut names: Vec<String> = built_in.map(ToOwned::to_owned).collect();
        let by_table = |name: &str| types::find(name).is_some_and(|of| of.facts.by_table);
        names.sort_by_key(|name| (name != EXEC, name != FLOATING_IP, name != MIRROR_DISK, !by_table(name)));
        let own = drafts.iter().filter_map(|draft| Some(draft.name.as_ref()?.get_ref().clone()));
        for name in own {
            if !names.contains(&name) {
                names.push(name);
            }
        }
        let tree = TypeTree::new(&configs(drafts)).unwrap_or_else(|errors| {
            for error in errors {
                let Some(draft) = drafts.iter().find(|draft| draft.is_named(error.type_name.as_str())) else {
                    continue;
                };
                report(reading, draft, error.attribute.as_deref(), &error.fault, &names);
            }
            TypeTree::built_in()
        });
        let mut tree = stored.into_iter().fold(tree, TypeTree::with_meanings_of);
        note_values(&mut tree, file);
        drafts.iter().for_each(|draft| warn_of_shadowing(reading, &tree, draft));
        let invalid_types = drafts.iter().filter(|draft| draft.parts.has_invalid_attributes);
        let invalid_types =
            invalid_types.filter_map(|draft| Some(draft.name.as_ref()?.get_ref().as_str().into()));
        Self { tree, names, invalid_types: invalid_types.collect(), defaults, resolved: RefCell::default() }
    }

    pub(crate) fn names(&self) -> &[String] {
        &self.names
    }

    /// `None` if the type is undefined or invalid, which is reported elsewhere.
    pub(crate) fn find(&self, name: &Name) -> Option<ResolvedType<'a>> {
        let mut resolved = self.resolved.borrow_mut();
        let known = resolved.entry(name.get_ref().clone()).or_insert_with(|| self.resolve(name)).clone()?;
        Some(ResolvedType { name: name.clone(), ..known }) // with the span of this use
    }

    fn resolve(&self, name: &Name) -> Option<ResolvedType<'a>> {
        let of = TypeName::from(name.get_ref().as_str());
        let local = self.tree.scope(&of)? == Scope::Local;
        let root = self.tree.root_of(&of)?;
        let has = self.tree.attributes(&of);
        let added = |attribute: &Attribute| {
            let AttributeKind::Value(kind) = attribute.kind else { return None };
            is_passed_by_name(&self.tree, attribute).then(|| AddedAttribute {
                name: attribute.name.clone(),
                kind,
                range: attribute.range,
                required: attribute.required,
                doc: attribute.doc.clone(),
            })
        };
        let mut defaults = BTreeMap::new();
        let mut keys_unknown = false;
        for ancestor in std::iter::once(of.clone()).chain(self.tree.ancestors(&of)) {
            keys_unknown |= self.invalid_types.contains(&ancestor);
            let own = self.defaults.iter().filter(|((type_name, _), _)| type_name == ancestor.as_str());
            for ((_, key), default) in own {
                defaults.entry(key.clone()).or_insert(*default);
            }
        }
        let all: BTreeSet<&'static str> = types::attributes().map(|(_, attribute)| attribute.name).collect();
        // `per_server` is not an attribute, but is valid if any attribute can be overridden.
        let per_server = root.attributes.iter().any(|row| row.per_server).then_some("per_server");
        let foreign = all
            .into_iter()
            .filter(|name| Some(*name) != per_server && !keys::is_extra(name))
            .filter(|name| has.iter().all(|own| own.name != *name))
            .map(|name| (name, self.tree.missing(&of, name)))
            .collect();
        let attributes = has.iter().filter_map(added).collect();
        Some(ResolvedType {
            name: name.clone(),
            built_in: root,
            local,
            attributes,
            defaults,
            foreign,
            keys_unknown,
        })
    }
}

/// Whether an attribute is passed to programs by name: those of user types, and a few built-in ones.
pub(crate) fn is_passed_by_name(tree: &TypeTree, attribute: &Attribute) -> bool {
    let of = types::find(attribute.defined_by.as_str());
    !tree.is_built_in(&attribute.defined_by) || of.is_some_and(ResourceType::tells_programs)
}

/// Converts the drafts, and skips those without a name or base.
pub(crate) fn configs(drafts: &[TypeDraft]) -> BTreeMap<TypeName, TypeConfig> {
    let valid = drafts.iter().filter(|draft| draft.has("base"));
    valid
        .filter_map(|draft| Some((draft.name.as_ref()?.get_ref().as_str().into(), draft.config.clone())))
        .collect()
}

/// Shows the tree the values of all resources of user types, before any of them is read.
fn note_values(tree: &mut TypeTree, file: &DeTable<'_>) {
    fn tables<'a, 'i>(parent: &'a DeTable<'i>, key: &str) -> Vec<&'a DeTable<'i>> {
        let array = parent.get(key).and_then(|value| value.get_ref().as_array());
        array
            .into_iter()
            .flat_map(|array| array.iter())
            .filter_map(|item| item.get_ref().as_table())
            .collect()
    }
    for resource in
        tables(file, "group").into_iter().chain([file]).flat_map(|parent| tables(parent, "resource"))
    {
        let type_name = resource.get("type").and_then(|name| name.get_ref().as_str()).map(TypeName::from);
        let Some(type_name) = type_name.filter(|name| !tree.is_built_in(name)) else { continue };
        for (key, value) in resource {
            let kind = tree.attribute(&type_name, key.get_ref()).map(|attribute| attribute.kind.as_value());
            if let Some(value) = kind.and_then(|kind| plain_value(kind, value.get_ref())) {
                tree.note_value(&type_name, key.get_ref(), value);
            }
        }
    }
}

fn plain_value(kind: ValueKind, value: &DeValue<'_>) -> Option<Value> {
    Some(match (kind, value) {
        (ValueKind::String, DeValue::String(text)) => Value::String(text.to_string()),
        (ValueKind::Duration, DeValue::String(text)) => {
            Value::Duration(crate::duration_of(text)?.as_millis().try_into().ok()?)
        }
        (ValueKind::Integer, DeValue::Integer(number)) => {
            Value::Integer(i64::from_str_radix(number.as_str(), number.radix()).ok()?)
        }
        _ => return None,
    })
}

/// The author of such an attribute may have meant the built-in key, and some of those are safety settings.
fn warn_of_shadowing(reading: &Reading, tree: &TypeTree, draft: &TypeDraft) {
    let type_name = TypeName::from(draft.label());
    let names = draft.parts.attributes.iter().filter_map(|attribute| attribute.name.as_ref());
    for name in names.filter(|name| tree.shadows_ambiguously(&type_name, name.get_ref())) {
        let key = name.get_ref();
        let message = format!(
            "attribute `{key}` of [[type]] {type_name} shadows the built-in key, which keeps its default"
        );
        let remedy = "if you meant the built-in key, check the values for a typing error, or remove the attribute from the type";
        let problem = reading.problem(Code::BadType, &name.span(), message).remedy(remedy);
        reading.add(Problem { is_tolerated: true, ..problem });
    }
}

fn report(
    reading: &Reading,
    draft: &TypeDraft,
    attribute: Option<&str>,
    fault: &TypeFault,
    names: &[String],
) {
    let name = draft.label();
    let own = draft.parts.attributes.iter().find(|one| Some(one.label()) == attribute);
    let names = one_of(names.iter().map(String::as_str));
    let (span, expected) = match fault {
        // Duplicate names are reported by `check::names`.
        TypeFault::Case(other) if types::find(other.as_str()).is_none() => return,
        TypeFault::BuiltIn | TypeFault::Case(_) => {
            (draft.name.as_ref().map(Spanned::span), "a unique name".to_owned())
        }
        TypeFault::NoBase { .. } => (draft.text("base").map(Spanned::span), names),
        TypeFault::Circle { .. } => (
            draft.text("base").map(Spanned::span),
            "a chain of base types that ends at a built-in type".to_owned(),
        ),
        TypeFault::Default(fault) => {
            (own.filter(|own| own.has("default")).map(|own| own.value_span("default")), fault.expected())
        }
        _ => (
            own.map(|own| own.span.clone()),
            "an attribute compatible with those of its base type".to_owned(),
        ),
    };
    let Some(span) = span else { return };
    let subject = match attribute {
        Some(attribute) => format!("attribute `{attribute}` of [[type]] {name}"),
        None => format!("[[type]] {name}"),
    };
    let found = reading.source.slice(&span).unwrap_or_default().trim_matches('"');
    reading
        .report(Code::BadType, &span, format!("{subject}: {fault}"))
        .found(format!("`{found}`"))
        .expected(expected)
        .remedy(fault.remedy());
}
