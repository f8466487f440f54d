//! Reads the elements of a CIB: references by `id-ref`, and sets of name-value pairs.

use std::{cell::Cell, cmp::Reverse, collections::BTreeMap, time::Duration};

use super::{rules, values};
use crate::{ImportError, Location, Model, Source};

pub(super) type Element<'a> = roxmltree::Node<'a, 'a>;

/// References and inheritance multiply the input. This bounds the result, in bytes.
const MAX_EXPANDED: usize = 32 << 20;
/// What a copied pair counts for besides its text.
const PAIR_BYTES: usize = 200;

#[derive(Clone, Copy, Debug)]
pub(super) struct Pair<'a> {
    pub(super) value: &'a str,
    pub(super) element: Element<'a>,
}

/// By name. A reader removes the pairs that it converts, and reports the rest.
pub(super) type Pairs<'a> = BTreeMap<String, Pair<'a>>;

/// A cluster node.
pub(super) struct Server<'a> {
    /// Its name in the result.
    pub(super) name: String,
    pub(super) uname: &'a str,
    pub(super) id: &'a str,
    pub(super) attributes: Pairs<'a>,
}

pub(super) struct Cib<'a> {
    source: &'a Source,
    pub(super) configuration: Element<'a>,
    /// Sorted by name.
    pub(super) servers: Vec<Server<'a>>,
    ids: BTreeMap<&'a str, Element<'a>>,
    expanded: Cell<usize>,
}

/// The child elements with this tag.
pub(super) fn children<'a>(parent: Element<'a>, tag: &'static str) -> impl Iterator<Item = Element<'a>> {
    parent.children().filter(move |child| child.has_tag_name(tag))
}

/// Removes a pair, and tells whether it was true.
pub(super) fn take_flag(pairs: &mut Pairs<'_>, name: &str) -> Option<bool> {
    pairs.remove(name).map(|pair| values::is_true(pair.value))
}

/// Removes all spellings of a pair, and returns the first that was there.
pub(super) fn take_any<'a>(pairs: &mut Pairs<'a>, names: &[&str]) -> Option<Pair<'a>> {
    names.iter().fold(None, |found, name| found.or(pairs.remove(*name)))
}

impl<'a> Cib<'a> {
    pub(super) fn new(source: &'a Source, root: Element<'a>) -> Result<Self, ImportError> {
        let Some(configuration) = root.descendants().find(|node| node.has_tag_name("configuration")) else {
            let remedy = "import the whole output of `cibadmin --query`";
            return Err(ImportError::refused(
                source.at(root.range().start),
                "the CIB has no <configuration>",
                remedy,
            ));
        };
        let mut ids = BTreeMap::new();
        // These elements' `id` is a reference.
        let defines = |node: &Element<'a>| !matches!(node.tag_name().name(), "resource_ref" | "obj_ref");
        for element in configuration.descendants().filter(defines) {
            if let Some(id) = element.attribute("id") {
                ids.entry(id).or_insert(element);
            }
        }
        Ok(Self { source, configuration, servers: Vec::new(), ids, expanded: Cell::new(0) })
    }

    pub(super) fn at(&self, element: Element<'_>) -> Location {
        self.source.at(element.range().start)
    }

    pub(super) fn whole(&self) -> Location {
        self.source.line(0)
    }

    /// The elements in a section of the configuration, such as `nodes`.
    pub(super) fn section(&self, tag: &'static str) -> Vec<Element<'a>> {
        children(self.configuration, tag)
            .flat_map(|section| section.children())
            .filter(Element::is_element)
            .collect()
    }

    pub(super) fn server(&self, name: &str) -> Option<usize> {
        let exact = self.servers.iter().position(|server| server.uname.eq_ignore_ascii_case(name));
        exact.or_else(|| self.servers.iter().position(|server| server.name.eq_ignore_ascii_case(name)))
    }

    /// Accounts for a copy of this many bytes.
    pub(super) fn expand(&self, element: Element<'_>, bytes: usize) -> Result<(), ImportError> {
        self.expanded.set(self.expanded.get().saturating_add(bytes));
        if self.expanded.get() <= MAX_EXPANDED {
            return Ok(());
        }
        let message = format!("with its references and defaults, the CIB exceeds {} MiB", MAX_EXPANDED >> 20);
        Err(ImportError::too_large(self.at(element), message))
    }

    pub(super) fn required(&self, element: Element<'a>, name: &str) -> Result<&'a str, ImportError> {
        element.attribute(name).filter(|value| !value.is_empty()).ok_or_else(|| {
            ImportError::malformed(
                self.at(element),
                format!("<{}> has no `{name}`", element.tag_name().name()),
            )
        })
    }

    /// The element that an attribute such as `id-ref` names, or `None` without that attribute.
    pub(super) fn referenced(
        &self,
        element: Element<'a>,
        name: &str,
    ) -> Result<Option<Element<'a>>, ImportError> {
        let Some(id) = element.attribute(name) else { return Ok(None) };
        let missing = || {
            ImportError::malformed(self.at(element), format!("`{name}` names `{id}`, which is not defined"))
        };
        let found = *self.ids.get(id).ok_or_else(missing)?;
        self.expand(element, found.range().len())?;
        Ok(Some(found))
    }

    pub(super) fn resolve(&self, element: Element<'a>) -> Result<Element<'a>, ImportError> {
        Ok(self.referenced(element, "id-ref")?.unwrap_or(element))
    }

    pub(super) fn score(&self, element: Element<'_>, text: &str) -> Result<i32, ImportError> {
        values::score(text).ok_or_else(|| {
            ImportError::malformed(
                self.at(element),
                format!("`{text}` is neither a whole number nor INFINITY"),
            )
        })
    }

    pub(super) fn take_score(
        &self,
        pairs: &mut Pairs<'a>,
        names: &[&str],
    ) -> Result<Option<i32>, ImportError> {
        take_any(pairs, names).map(|pair| self.score(pair.element, pair.value)).transpose()
    }

    pub(super) fn take_time(
        &self,
        pairs: &mut Pairs<'a>,
        names: &[&str],
    ) -> Result<Option<Duration>, ImportError> {
        let invalid = |pair: Pair<'a>| {
            ImportError::malformed(
                self.at(pair.element),
                format!("`{}` is not a time, such as 20s", pair.value),
            )
        };
        take_any(pairs, names).map(|pair| values::time(pair.value).ok_or_else(|| invalid(pair))).transpose()
    }

    /// Adds the pairs of `from` that `pairs` lacks.
    pub(super) fn inherit(&self, pairs: &mut Pairs<'a>, from: &Pairs<'a>) -> Result<(), ImportError> {
        for (name, pair) in from {
            self.expand(pair.element, PAIR_BYTES + name.len() + pair.value.len())?;
            pairs.entry(name.clone()).or_insert(*pair);
        }
        Ok(())
    }

    /// The pairs of the sets with this tag. Sets with a rule are reported.
    pub(super) fn pairs(
        &self,
        parent: Element<'a>,
        tag: &'static str,
        model: &mut Model,
    ) -> Result<Pairs<'a>, ImportError> {
        self.pairs_where(parent, tag, |rule| {
            model.unsupported(self.at(rule), format!("<{tag}> with a rule are left out"));
            false
        })
    }

    /// A resource's parameters on one server, or without one those that no rule selects.
    pub(super) fn parameters(
        &self,
        parent: Element<'a>,
        server: Option<&Server<'a>>,
        model: &mut Model,
    ) -> Result<Pairs<'a>, ImportError> {
        self.pairs_where(parent, "instance_attributes", |rule| {
            server.is_some_and(|server| {
                rules::holds(rule, server, &self.servers).unwrap_or_else(|| {
                    let text = "these parameters are left out: their rule tests more than a node's permanent attributes";
                    model.unsupported(self.at(rule), text);
                    false
                })
            })
        })
    }

    fn pairs_where(
        &self,
        parent: Element<'a>,
        tag: &'static str,
        mut applies: impl FnMut(Element<'a>) -> bool,
    ) -> Result<Pairs<'a>, ImportError> {
        let mut sets = children(parent, tag).map(|set| self.resolve(set)).collect::<Result<Vec<_>, _>>()?;
        let rank = |set: &Element<'a>| {
            let is_first = set.attribute("id") == Some("cib-bootstrap-options");
            Reverse((is_first, set.attribute("score").and_then(values::score).unwrap_or(0)))
        };
        sets.sort_by_key(rank);
        let mut pairs = Pairs::new();
        for set in sets {
            self.expand(set, set.range().len())?;
            if let Some(rule) = children(set, "rule").next()
                && !applies(self.resolve(rule)?)
            {
                continue;
            }
            for element in set.descendants().filter(|node| node.has_tag_name("nvpair")) {
                let original = self.resolve(element)?;
                let name = element.attribute("name").map_or_else(|| self.required(original, "name"), Ok)?;
                let value = original.attribute("value").unwrap_or_default();
                // Old versions spelled their own options with underscores.
                let name =
                    if tag == "instance_attributes" { name.to_owned() } else { name.replace('_', "-") };
                if value != "#default" {
                    pairs.entry(name).or_insert(Pair { value, element });
                }
            }
        }
        Ok(pairs)
    }
}
