//! Reads the elements of `clp.conf` and remembers which were read, so that all others can be reported.
//!
//! No report shows an element's text, because it may be a password.

use std::{cell::RefCell, collections::HashSet, time::Duration};

use roxmltree::{Node, NodeId};

use crate::{ImportError, Location, Model, Source, duration};

/// Elements that describe the file, not the cluster.
const BOOKKEEPING: [&str; 7] = ["all", "trekking", "dummyconf", "types", "uuid", "gid", "objectnumber"];

/// An unread element with more descendants is reported as a whole.
const MAX_ITEMISED: usize = 12;

const NOTIFICATIONS: &str = "set up [notify]; see docs/observe/notifications.md";

/// What replaces an unread element, by a part of its path. The first match applies.
const HINTS: [(&str, &str); 15] = [
    ("cluster/heartbeat", "all timeouts derive from `detect`, which adapts by itself"),
    ("cluster/mail", NOTIFICATIONS),
    ("cluster/trap", NOTIFICATIONS),
    ("/messages", NOTIFICATIONS),
    ("/alertservice", NOTIFICATIONS),
    ("/forcestop", "configure a [[fence]]; see docs/install/fencing.md"),
    ("/bmc", "configure a [[fence]]; see docs/install/fencing.md"),
    ("/witnesshb", "run Tasuki's own witness, and name it with --witness"),
    ("/networkpartition/", "use a witness or a voting file; see docs/install/two-nodes.md"),
    (
        "/depend/",
        "groups do not wait for each other unless `start_dependencies` or `stop_dependencies` say so",
    ),
    ("/userlog", "`tasuki resource log` shows a script's output"),
    ("/logrotate", "`tasuki resource log` shows a script's output"),
    ("/preaction", "no script runs before a recovery action"),
    ("mddriver/sync", "a mirrored disk is always synchronous, so every write waits for the peer"),
    ("/mddriver", "all mirrored disks share one port; see docs/disks/mirror.md for their settings"),
];

pub(super) struct Reader<'a> {
    source: &'a Source,
    /// Converted or reported, with all their descendants.
    taken: RefCell<HashSet<NodeId>>,
    /// Some of their descendants are taken.
    entered: RefCell<HashSet<NodeId>>,
    /// The first invalid value.
    error: RefCell<Option<ImportError>>,
}

impl<'a> Reader<'a> {
    pub fn new(source: &'a Source) -> Self {
        Self { source, taken: RefCell::default(), entered: RefCell::default(), error: RefCell::default() }
    }

    pub fn element(&'a self, node: Node<'a, 'a>) -> Element<'a> {
        Element { node, reader: self }
    }

    /// Fails if a value was invalid.
    pub fn check(&self) -> Result<(), ImportError> {
        self.error.take().map_or(Ok(()), Err)
    }
}

#[derive(Clone, Copy)]
pub(super) struct Element<'a> {
    node: Node<'a, 'a>,
    reader: &'a Reader<'a>,
}

impl<'a> Element<'a> {
    pub fn at(self) -> Location {
        self.reader.source.at(self.node.range().start)
    }

    pub fn tag(self) -> &'a str {
        self.node.tag_name().name()
    }

    /// Its attribute `name`, or else `id`.
    pub fn name(self) -> &'a str {
        self.node.attribute("name").or_else(|| self.node.attribute("id")).unwrap_or_default()
    }

    /// Its text, without marking it as read.
    pub fn value(self) -> &'a str {
        let texts = self.node.children().filter(Node::is_text).filter_map(|node| node.text());
        texts.map(str::trim).find(|text| !text.is_empty()).unwrap_or_default()
    }

    /// Its path as `clpcfadm.py` writes it, such as `/root/group@web/failback`.
    pub fn path(self) -> String {
        let step = |element: Self| match element.name() {
            "" => format!("/{}", element.tag()),
            name => format!("/{}@{name}", element.tag()),
        };
        let elements = self.node.ancestors().filter(Node::is_element);
        let mut steps: Vec<String> = elements.map(|node| step(Self { node, ..self })).collect();
        steps.reverse();
        steps.concat()
    }

    pub fn children(self) -> impl Iterator<Item = Self> {
        let elements = self.node.children().filter(Node::is_element).map(move |node| Self { node, ..self });
        elements.filter(|element| !BOOKKEEPING.contains(&element.tag()))
    }

    /// Itself and all elements below it.
    pub fn descendants(self) -> impl Iterator<Item = Self> {
        self.node.descendants().filter(Node::is_element).map(move |node| Self { node, ..self })
    }

    /// The elements at a path such as `parameters/list`; all steps but the last take the first match.
    pub fn all(self, path: &'a str) -> impl Iterator<Item = Self> {
        let (parent, tag) = match path.rsplit_once('/') {
            Some((parent, tag)) => (self.find(parent), tag),
            None => (Some(self), path),
        };
        parent.into_iter().flat_map(Self::children).filter(move |element| element.tag() == tag)
    }

    pub fn find(self, path: &str) -> Option<Self> {
        let node = path
            .split('/')
            .try_fold(self.node, |node, tag| node.children().find(|one| one.has_tag_name(tag)))?;
        Some(Self { node, ..self })
    }

    /// Marks it as dealt with.
    pub fn take(self) {
        self.reader.taken.borrow_mut().insert(self.node.id());
        self.reader.entered.borrow_mut().extend(self.node.ancestors().map(|node| node.id()));
    }

    /// Marks the element at `path` as dealt with.
    pub fn skip(self, path: &str) {
        if let Some(element) = self.find(path) {
            element.take();
        }
    }

    /// Reads a text that is not empty.
    pub fn text(self, path: &str) -> Option<&'a str> {
        let element = self.find(path)?;
        element.take();
        Some(element.value()).filter(|text| !text.is_empty())
    }

    pub fn number(self, path: &str) -> Option<u32> {
        let number = self.text(path)?.parse().ok();
        if number.is_none() {
            self.find(path)?.invalid("is not a whole number");
        }
        number
    }

    /// Reads a number of seconds as a duration.
    pub fn seconds(self, path: &str) -> Option<String> {
        self.number(path).map(|seconds| duration(Duration::from_secs(seconds.into())))
    }

    /// Reads one of `choices`. Any other text stays unread.
    pub fn choice<T: Copy>(self, path: &str, choices: &[(&str, T)]) -> Option<T> {
        let element = self.find(path)?;
        let (_, chosen) = choices.iter().find(|(text, _)| *text == element.value())?;
        element.take();
        Some(*chosen)
    }

    /// Reads 0 or 1.
    pub fn flag(self, path: &str) -> Option<bool> {
        self.choice(path, &[("0", false), ("1", true)])
    }

    /// Makes the import fail.
    pub fn invalid(self, why: &str) {
        let error = || ImportError::malformed(self.at(), format!("{} {why}", self.path()));
        self.reader.error.borrow_mut().get_or_insert_with(error);
    }

    /// Reports it as a whole.
    pub fn leave_out(self, model: &mut Model, text: String) {
        self.take();
        model.unsupported(self.at(), text);
    }

    /// Reports everything below it that has not been read.
    pub fn report_unread(self, model: &mut Model) {
        for child in self.children() {
            let id = child.node.id();
            if self.reader.taken.borrow().contains(&id) || child.is_blank() {
                continue;
            }
            let is_small = || child.name().is_empty() && child.descendants().nth(MAX_ITEMISED).is_none();
            let is_entered = self.reader.entered.borrow().contains(&id);
            if is_entered || (child.children().next().is_some() && is_small()) {
                child.report_unread(model);
                continue;
            }
            let path = child.path();
            let hint = HINTS.iter().find(|(part, _)| path.contains(part));
            let hint = hint.map(|(_, hint)| format!(": {hint}")).unwrap_or_default();
            model.unsupported(child.at(), format!("{path} is not converted{hint}"));
        }
    }

    fn is_blank(self) -> bool {
        self.value().is_empty()
            && self.node.attributes().next().is_none()
            && self.children().all(Self::is_blank)
    }
}

/// Sorts elements by the number at `path`.
pub(super) fn ordered<'a>(elements: impl Iterator<Item = Element<'a>>, path: &str) -> Vec<Element<'a>> {
    let mut elements: Vec<_> =
        elements.map(|element| (element.number(path).unwrap_or(u32::MAX), element)).collect();
    elements.sort_by_key(|(position, _)| *position);
    elements.into_iter().map(|(_, element)| element).collect()
}
