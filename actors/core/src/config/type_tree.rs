//! The inheritance tree of resource types, built-in and user-defined.
//!
//! A type inherits every attribute of its base. It may add attributes, and give an inherited one another
//! default or a narrower range. It may not change an attribute's kind, so code that reads a base type's
//! attribute can rely on that.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use super::{
    AttributeConfig, TypeConfig, Value, ValueKind,
    dependency_syntax::{Side, parse_start, parse_stop},
    spelling::nearest,
};
use crate::{
    ids::TypeName,
    internal::added_keys::user_types,
    types::{self, ALL_TYPES, AttributeKind, BuiltIn, CLUSTER, LOCAL, ResourceType, STATE_WORDS},
};

mod fault;
mod shadowing;

pub use fault::{AttributeError, AttributeFault, TypeError, TypeFault, ValueFault};

/// Every type, with its base.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TypeTree {
    types: BTreeMap<TypeName, Node>,
    /// Whether resources hold an ambiguous attribute as the user's, by the type that first declares it.
    known_as_users: BTreeMap<(TypeName, &'static str), bool>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Node {
    base: Option<TypeName>,
    comment: String,
    built_in: bool,
    /// The attributes that a user-defined type adds or overrides.
    own: BTreeMap<String, AttributeConfig>,
}

/// An attribute of one type, with inheritance resolved.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Attribute {
    /// Its name in the configuration file.
    pub name: String,
    /// Its name in Oracle Clusterware and in scripts.
    pub reference: String,
    pub kind: AttributeKind,
    pub default: Option<Value>,
    /// The inclusive bounds; in milliseconds for durations.
    pub range: Option<(i64, i64)>,
    pub required: bool,
    /// The description for users.
    pub doc: String,
    pub defined_by: TypeName,
    /// The last type that overrode it.
    pub changed_by: Option<TypeName>,
}

/// How many instances a type's resources have, and where.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// One on every server.
    Local,
    /// A number of instances, on servers that placement chooses.
    Cluster,
}

impl Value {
    #[must_use]
    pub fn kind(&self) -> ValueKind {
        match self {
            Self::String(_) => ValueKind::String,
            Self::Integer(_) => ValueKind::Integer,
            Self::Boolean(_) => ValueKind::Boolean,
            Self::Duration(_) => ValueKind::Duration,
        }
    }

    fn number(&self) -> Option<i64> {
        match self {
            Self::Integer(number) => Some(*number),
            Self::Duration(millis) => Some(i64::try_from(*millis).unwrap_or(i64::MAX)),
            Self::String(_) | Self::Boolean(_) => None,
        }
    }
}

impl fmt::Display for ValueKind {
    /// As a type definition writes it.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::String => "string",
            Self::Integer => "integer",
            Self::Boolean => "boolean",
            Self::Duration => "duration",
        })
    }
}

impl TypeTree {
    /// The built-in types alone.
    #[must_use]
    pub fn built_in() -> Self {
        let node = |of: &ResourceType| {
            let base = of.base.map(TypeName::from);
            let comment = of.doc.to_owned();
            (TypeName::from(of.name), Node { base, comment, built_in: true, own: BTreeMap::new() })
        };
        Self { types: ALL_TYPES.iter().copied().map(node).collect(), known_as_users: BTreeMap::new() }
    }

    /// The built-in types together with the user-defined ones.
    ///
    /// # Errors
    /// Every problem with the user-defined types.
    pub fn new(user: &BTreeMap<TypeName, TypeConfig>) -> Result<Self, Vec<TypeError>> {
        let mut tree = Self::built_in();
        let mut errors = Vec::new();
        let mut wrong = |type_name: &TypeName, fault| {
            errors.push(TypeError { type_name: type_name.clone(), attribute: None, fault });
        };
        // A user-defined type shadows a built-in one that was added in a later version.
        let gives_way = |name: &TypeName| types::find(name.as_str()).is_some_and(ResourceType::gives_way);
        for (name, config) in user_types(user) {
            if tree.types.contains_key(name) && !gives_way(name) {
                wrong(name, TypeFault::BuiltIn);
                continue;
            }
            let alike = |known: &&TypeName| known.as_str().eq_ignore_ascii_case(name.as_str());
            if let Some(other) = tree.types.keys().filter(|other| !gives_way(other)).find(alike) {
                wrong(name, TypeFault::Case(other.clone()));
            }
            let node = Node {
                base: Some(config.base.clone()),
                comment: config.comment.clone(),
                built_in: false,
                own: config.attributes.clone(),
            };
            tree.types.insert(name.clone(), node);
        }
        for (name, node) in tree.types.iter().filter(|(_, node)| !node.built_in) {
            let Some(base) = &node.base else { continue };
            if !tree.types.contains_key(base) {
                let others = tree.types.keys().filter(|other| *other != name).map(TypeName::as_str);
                let near = nearest(base.as_str(), others).map(TypeName::from);
                wrong(name, TypeFault::NoBase { base: base.clone(), near });
            } else if let Some(path) = tree.inheritance_cycle(name) {
                wrong(name, TypeFault::Circle { path });
            }
        }
        // Inheritance can be resolved only if every type leads to the root.
        for (name, config) in user.iter().filter(|_| errors.is_empty()).collect::<Vec<_>>() {
            tree.check_attributes(name, config, &mut errors);
        }
        if errors.is_empty() { Ok(tree) } else { Err(errors) }
    }

    /// The inheritance cycle through a type. Reported once, for its first name in sort order.
    fn inheritance_cycle(&self, name: &TypeName) -> Option<Vec<TypeName>> {
        let mut path = vec![name.clone()];
        loop {
            let base = self.types.get(path.last()?)?.base.clone()?;
            if base == *name {
                path.push(base);
                return (path.iter().min() == Some(name)).then_some(path);
            }
            if path.contains(&base) {
                return None; // a cycle further up
            }
            path.push(base);
        }
    }

    fn check_attributes(&self, name: &TypeName, config: &TypeConfig, errors: &mut Vec<TypeError>) {
        let ancestry = self.ancestry(name);
        for (attribute, given) in &config.attributes {
            let fault = self.attribute_fault(&config.base, &ancestry, attribute, given);
            errors.extend(fault.map(|fault| TypeError {
                type_name: name.clone(),
                attribute: Some(attribute.clone()),
                fault,
            }));
        }
    }

    fn attribute_fault(
        &self,
        base: &TypeName,
        ancestry: &[&str],
        name: &str,
        given: &AttributeConfig,
    ) -> Option<TypeFault> {
        let plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_';
        if !name.starts_with(|c: char| c.is_ascii_lowercase()) || !name.chars().all(plain) {
            return Some(TypeFault::AttributeName(name.to_owned()));
        }
        if STATE_WORDS.contains(&name) {
            return Some(TypeFault::StateWord(name.to_owned()));
        }
        if name == "name" || name == "type" {
            return Some(TypeFault::Fixed(name.to_owned()));
        }
        // Some built-in names, such as `port`, `size` and `data`, are too common to reserve.
        let reserved = types::attributes().find(|(of, one)| {
            one.name == name && of.facts.keeps_its_words && shadowing::is_original(of, one)
        });
        let overrides = self.built_in_attribute(ancestry, name).is_some();
        if let Some((of, _)) = reserved.filter(|_| !overrides) {
            return Some(TypeFault::Elsewhere { name: name.to_owned(), on: of.home().into() });
        }
        let inherited =
            self.attribute(base, name).filter(|one| overrides || !self.is_built_in(&one.defined_by));
        override_fault(inherited, given)
    }

    /// Every type with its base, in the order of their names: the root has none.
    #[must_use]
    pub fn list(&self) -> Vec<(TypeName, Option<TypeName>)> {
        self.types.iter().map(|(name, node)| (name.clone(), node.base.clone())).collect()
    }

    #[must_use]
    pub fn contains(&self, name: &TypeName) -> bool {
        self.types.contains_key(name) || types::class_of(name.as_str()).is_some()
    }

    #[must_use]
    pub fn is_built_in(&self, name: &TypeName) -> bool {
        self.types.get(name).is_some_and(|node| node.built_in)
    }

    /// A type's description.
    #[must_use]
    pub fn comment(&self, name: &TypeName) -> Option<&str> {
        self.types.get(name).map(|node| node.comment.as_str())
    }

    /// The closest type name.
    #[must_use]
    pub fn nearest(&self, name: &str) -> Option<TypeName> {
        nearest(name, self.types.keys().map(TypeName::as_str)).map(TypeName::from)
    }

    /// The types from which a type inherits, its base first, the root last.
    #[must_use]
    pub fn ancestors(&self, name: &TypeName) -> Vec<TypeName> {
        let own = usize::from(self.types.contains_key(name));
        self.ancestry(name).into_iter().skip(own).map(TypeName::from).collect()
    }

    /// Whether a type is another, or inherits from it.
    #[must_use]
    pub fn is_a(&self, name: &TypeName, base: &TypeName) -> bool {
        self.ancestry(name).contains(&base.as_str())
    }

    /// The scope of a type's resources; `None` for the root type, which has no resources.
    #[must_use]
    pub fn scope(&self, name: &TypeName) -> Option<Scope> {
        let ancestry = self.ancestry(name);
        if ancestry.contains(&LOCAL) {
            Some(Scope::Local)
        } else {
            ancestry.contains(&CLUSTER).then_some(Scope::Cluster)
        }
    }

    /// The type itself first, the root last; empty for an unknown type. For an OCF agent or an init script
    /// it begins with its class.
    fn ancestry(&self, name: &TypeName) -> Vec<&str> {
        let mut path: Vec<&str> = Vec::new();
        let agents = || {
            types::class_of(name.as_str()).and_then(|class| self.types.get_key_value(&TypeName::from(class)))
        };
        let mut next = self.types.get_key_value(name).or_else(agents);
        while let Some((name, node)) = next {
            if path.contains(&name.as_str()) {
                break;
            }
            path.push(name.as_str());
            next = node.base.as_ref().and_then(|base| self.types.get_key_value(base));
        }
        path
    }

    /// The built-in types among these.
    fn built_in_ancestors(&self, ancestry: &[&str]) -> Vec<&'static ResourceType> {
        let built_in = |name: &&&str| self.is_built_in(&TypeName::from(**name));
        ancestry.iter().filter(built_in).filter_map(|name| types::find(name)).collect()
    }

    /// The type itself if it is built in, or else its nearest built-in ancestor.
    #[must_use]
    pub fn root_of(&self, name: &TypeName) -> Option<&'static ResourceType> {
        self.built_in_ancestors(&self.ancestry(name)).first().copied()
    }

    /// Every attribute of a type, inherited ones too, in the order of their names.
    #[must_use]
    pub fn attributes(&self, type_name: &TypeName) -> Vec<Attribute> {
        let ancestry = self.ancestry(type_name);
        let built_in = types::attributes().map(|(_, attribute)| attribute.name);
        let names: BTreeSet<&str> = built_in.chain(self.own_names(&ancestry)).collect();
        names.into_iter().filter_map(|name| self.inherited(&ancestry, name)).collect()
    }

    /// One attribute of a type.
    #[must_use]
    pub fn attribute(&self, type_name: &TypeName, name: &str) -> Option<Attribute> {
        self.inherited(&self.ancestry(type_name), name)
    }

    /// The names of the attributes that user-defined types in an ancestry add or override.
    fn own_names<'a>(&'a self, ancestry: &'a [&str]) -> impl Iterator<Item = &'a str> {
        let nodes = ancestry.iter().filter_map(|name| self.types.get(&TypeName::from(*name)));
        nodes.flat_map(|node| node.own.keys().map(String::as_str))
    }

    /// The built-in attribute of this name in an ancestry, unless a user type shadows it.
    fn built_in_attribute(
        &self,
        ancestry: &[&str],
        name: &str,
    ) -> Option<(&'static ResourceType, &'static BuiltIn)> {
        types::attribute_of(&self.built_in_ancestors(ancestry), name)
            .filter(|(of, key)| !self.shadows(ancestry, of, key))
    }

    /// Resolves an attribute, applying the overrides from the root down.
    fn inherited(&self, ancestry: &[&str], name: &str) -> Option<Attribute> {
        let mut found =
            self.built_in_attribute(ancestry, name).map(|(of, attribute)| Attribute::of(of, attribute));
        for type_name in ancestry.iter().rev().map(|name| TypeName::from(*name)) {
            let Some(config) = self.types.get(&type_name).and_then(|node| node.own.get(name)) else {
                continue;
            };
            match &mut found {
                Some(inherited) => inherited.change(&type_name, config),
                None => found = Some(Attribute::added(name, &type_name, config)),
            }
        }
        found
    }

    /// The defaults that user-defined types give to built-in attributes.
    #[must_use]
    pub fn presets(&self, type_name: &TypeName) -> BTreeMap<String, Value> {
        let ancestry = self.ancestry(type_name);
        let changed =
            self.own_names(&ancestry).filter(|name| self.built_in_attribute(&ancestry, name).is_some());
        let attributes = changed.filter_map(|name| self.inherited(&ancestry, name));
        attributes.filter_map(|attribute| Some((attribute.name, attribute.default?))).collect()
    }

    /// Validates a value for any attribute of a type.
    ///
    /// # Errors
    /// When the attribute is unknown or the value is invalid.
    pub fn check_value(&self, type_name: &TypeName, name: &str, value: &Value) -> Result<(), AttributeError> {
        let wrong = |fault| AttributeError { name: name.to_owned(), fault };
        let Some(attribute) = self.attribute(type_name, name) else {
            return Err(wrong(self.missing(type_name, name)));
        };
        match value_fault(attribute.kind, attribute.range, value) {
            None => Ok(()),
            Some(fault) => Err(wrong(AttributeFault::Value { name: name.to_owned(), fault })),
        }
    }

    /// Validates a resource's values. Returns those of the user-defined attributes, with their defaults
    /// filled in.
    ///
    /// # Errors
    /// Every problem found.
    pub fn check(
        &self,
        type_name: &TypeName,
        given: &BTreeMap<String, Value>,
    ) -> Result<BTreeMap<String, Value>, Vec<AttributeError>> {
        let mut errors: Vec<AttributeError> =
            given.iter().filter_map(|(name, value)| self.check_value(type_name, name, value).err()).collect();
        let mut values = BTreeMap::new();
        let ancestry = self.ancestry(type_name);
        let own = self.own_names(&ancestry).filter(|name| self.built_in_attribute(&ancestry, name).is_none());
        let own: BTreeSet<&str> = own.collect();
        for attribute in own.into_iter().filter_map(|name| self.inherited(&ancestry, name)) {
            match given.get(&attribute.name).or(attribute.default.as_ref()) {
                Some(value) => {
                    values.insert(attribute.name, value.clone());
                }
                None if attribute.required => errors.push(AttributeError {
                    name: attribute.name.clone(),
                    fault: AttributeFault::Required {
                        name: attribute.name,
                        by: attribute.defined_by,
                        kind: attribute.kind,
                    },
                }),
                None => {}
            }
        }
        if errors.is_empty() { Ok(values) } else { Err(errors) }
    }

    /// Why a type does not have an attribute.
    #[must_use]
    pub fn missing(&self, type_name: &TypeName, name: &str) -> AttributeFault {
        let (type_name, name) = (type_name.clone(), name.to_owned());
        if let Some((of, _)) = types::attribute(&name) {
            let local = self.scope(&type_name) == Some(Scope::Local) && of.name == CLUSTER;
            return AttributeFault::Elsewhere { type_name, name, on: of.home().into(), local };
        }
        let known = self.attributes(&type_name);
        let near = nearest(&name, known.iter().map(|attribute| attribute.name.as_str())).map(str::to_owned);
        AttributeFault::Unknown { type_name, name, near }
    }
}

impl Attribute {
    fn of(of: &ResourceType, row: &BuiltIn) -> Self {
        Self {
            name: row.name.to_owned(),
            reference: row.reference(),
            kind: row.kind,
            default: row.default.value(),
            range: row.range,
            required: row.required,
            doc: row.doc.to_owned(),
            defined_by: of.name.into(),
            changed_by: None,
        }
    }

    fn added(name: &str, by: &TypeName, config: &AttributeConfig) -> Self {
        Self {
            name: name.to_owned(),
            reference: name.to_uppercase(),
            kind: AttributeKind::Value(config.kind),
            default: config.default.clone(),
            range: config.range,
            required: config.required,
            doc: config.comment.clone(),
            defined_by: by.clone(),
            changed_by: None,
        }
    }

    fn change(&mut self, by: &TypeName, config: &AttributeConfig) {
        if config.default.is_some() {
            self.default.clone_from(&config.default);
        }
        self.range = narrower(self.range, config.range);
        self.required |= config.required;
        if !config.comment.is_empty() {
            self.doc.clone_from(&config.comment);
        }
        self.changed_by = Some(by.clone());
    }
}

/// Validates the declaration of an attribute against the one that it inherits, if any.
fn override_fault(inherited: Option<Attribute>, given: &AttributeConfig) -> Option<TypeFault> {
    let kind = inherited.as_ref().map_or(AttributeKind::Value(given.kind), |inherited| inherited.kind);
    let number = matches!(kind, AttributeKind::NumberOr(_)) && given.kind == ValueKind::Integer;
    if let Some(inherited) = inherited.as_ref().filter(|_| kind.as_value() != given.kind && !number) {
        return Some(TypeFault::OtherKind {
            name: inherited.name.clone(),
            by: inherited.defined_by.clone(),
            inherited: kind,
            kind: given.kind,
        });
    }
    if let Some(range) = given.range {
        if !matches!(given.kind, ValueKind::Integer | ValueKind::Duration) {
            return Some(TypeFault::RangeOfKind);
        }
        if range.0 > range.1 {
            return Some(TypeFault::EmptyRange { kind: given.kind, range });
        }
    }
    let range = narrower(inherited.and_then(|inherited| inherited.range), given.range);
    let default = given.default.as_ref()?;
    value_fault(kind, range, default).map(TypeFault::Default)
}

/// The intersection of two ranges.
fn narrower(inherited: Option<(i64, i64)>, own: Option<(i64, i64)>) -> Option<(i64, i64)> {
    match (inherited, own) {
        (Some((a, b)), Some((c, d))) => Some((a.max(c), b.min(d))),
        (range, None) | (None, range) => range,
    }
}

fn value_fault(kind: AttributeKind, range: Option<(i64, i64)>, value: &Value) -> Option<ValueFault> {
    match (kind, value) {
        (AttributeKind::Word(words), Value::String(text)) if !words.contains(&text.as_str()) => {
            return Some(ValueFault::Word { kind, found: text.clone() });
        }
        (AttributeKind::NumberOr(word), Value::String(text)) if text != word => {
            return Some(ValueFault::Word { kind, found: text.clone() });
        }
        (AttributeKind::NumberOr(_), Value::Integer(_)) => {}
        (AttributeKind::Dependencies(Side::Start), Value::String(text)) => {
            return parse_start(text).err().map(|error| ValueFault::Dependencies(error.to_string()));
        }
        (AttributeKind::Dependencies(Side::Stop), Value::String(text)) => {
            return parse_stop(text).err().map(|error| ValueFault::Dependencies(error.to_string()));
        }
        _ if kind.as_value() != value.kind() => return Some(ValueFault::Kind { kind, found: value.kind() }),
        _ => {}
    }
    let (found, range) = (value.number()?, range?);
    let outside = found < range.0 || found > range.1;
    outside.then_some(ValueFault::Range { kind: value.kind(), range, found })
}

#[cfg(test)]
mod tests;
