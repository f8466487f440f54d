//! The primitives of a CIB, each with what it inherits from its template, group, clone and the defaults.

use std::{collections::BTreeMap, ops::Range, time::Duration};

use tasuki_core::types::OcfAgent;

use super::{
    cib::{Cib, Element, Pair, Pairs, children, take_any, take_flag},
    cluster::Options,
    values::{Role, is_true},
};
use crate::{ImportError, Model};

const MAX_PRIMITIVES: usize = 2000;
/// These work only with Pacemaker's or Corosync's own daemons.
const NEED_PACEMAKER: [&str; 10] = [
    "azure-events",
    "azure-events-az",
    "clvm",
    "clvmd",
    "ClusterMon",
    "controld",
    "lvmlockd",
    "o2cb",
    "rabbitmq-cluster",
    "remote",
];
const OTHER_UNITS: [&str; 8] = ["automount", "device", "mount", "path", "socket", "swap", "target", "timer"];
/// Meta-attributes with the value that describes what Tasuki does anyway.
const USUAL_META: [(&str, &str); 7] = [
    ("clone-node-max", "1"),
    ("master-node-max", "1"),
    ("promoted-node-max", "1"),
    ("clone-min", "0"),
    ("multiple-active", "stop_start"),
    ("requires", "quorum"),
    ("requires", "fencing"),
];

/// What a primitive becomes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Form {
    /// A member of a group.
    Member,
    /// A standalone resource with an instance on each server.
    Clone,
    /// The same, with a `promoted` resource. If `all` instances are promoted, that is standalone too.
    Promotable {
        all: bool,
    },
    /// The mirrored disks of a group.
    Drbd,
    Fence,
    LeftOut,
}

/// A primitive, or its promoted role. Two indices for each primitive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Item(pub(super) usize);

impl Item {
    pub(super) fn of(primitive: usize) -> Self {
        Self(2 * primitive)
    }

    pub(super) fn role_of(primitive: usize) -> Self {
        Self(2 * primitive + 1)
    }

    pub(super) fn primitive(self) -> usize {
        self.0 / 2
    }

    pub(super) fn is_role(self) -> bool {
        self.0 % 2 == 1
    }
}

pub(super) struct Operation<'a> {
    pub(super) name: &'a str,
    pub(super) element: Element<'a>,
    pub(super) role: Role,
    pub(super) interval: Duration,
    pub(super) timeout: Option<Duration>,
    pub(super) check_level: Option<i32>,
    /// Its other attributes.
    pub(super) rest: Pairs<'a>,
}

pub(super) struct Primitive<'a> {
    pub(super) id: &'a str,
    pub(super) element: Element<'a>,
    pub(super) class: &'a str,
    pub(super) provider: &'a str,
    pub(super) agent: &'a str,
    pub(super) form: Form,
    pub(super) parameters: Pairs<'a>,
    /// The parameters that rules set differently, by server.
    pub(super) per_server: BTreeMap<String, Pairs<'a>>,
    pub(super) operations: Vec<Operation<'a>>,
    pub(super) default_timeout: Option<Duration>,
    pub(super) target_role: Role,
    pub(super) stickiness: i32,
    pub(super) priority: i32,
    pub(super) migration_threshold: Option<i32>,
    pub(super) failure_timeout: Option<Duration>,
    pub(super) clone_max: Option<i32>,
    pub(super) critical: bool,
    /// A fencing device that cuts I/O instead of power.
    pub(super) unfences: bool,
}

impl<'a> Primitive<'a> {
    pub(super) fn parameter(&self, name: &str) -> Option<&'a str> {
        self.parameters.get(name).map(|pair| pair.value).filter(|value| !value.is_empty())
    }

    pub(super) fn is_ocf(&self, agents: &[&str]) -> bool {
        self.class == "ocf" && agents.contains(&self.agent)
    }

    pub(super) fn is_address(&self) -> bool {
        self.is_ocf(&["IPaddr2", "IPaddr", "IPv6addr"])
    }

    pub(super) fn is_health_port(&self) -> bool {
        self.form == Form::Member && self.is_ocf(&["azure-lb", "gcp-ilb"])
    }

    pub(super) fn ocf_type(&self) -> String {
        format!("ocf:{}:{}", self.provider, self.agent)
    }
}

pub(super) struct Group<'a> {
    pub(super) id: &'a str,
    pub(super) element: Element<'a>,
    pub(super) members: Range<usize>,
    pub(super) ordered: bool,
    pub(super) colocated: bool,
}

#[derive(Default)]
pub(super) struct Resources<'a> {
    pub(super) primitives: Vec<Primitive<'a>>,
    pub(super) groups: Vec<Group<'a>>,
    /// The primitives behind each id that a constraint can name: also groups, clones, templates and tags.
    ids: BTreeMap<&'a str, Vec<usize>>,
}

impl<'a> Resources<'a> {
    pub(super) fn read(cib: &Cib<'a>, options: &Options<'a>, model: &mut Model) -> Result<Self, ImportError> {
        let mut resources = Self::default();
        for element in cib.section("resources") {
            resources.add(cib, options, element, &options.meta, Form::Member, model)?;
        }
        for tag in cib.section("tags") {
            let mut members = Vec::new();
            for id in children(tag, "obj_ref").filter_map(|reference| reference.attribute("id")) {
                let tagged = resources.named(id).unwrap_or_default();
                cib.expand(tag, size_of_val(tagged))?;
                members.extend_from_slice(tagged);
            }
            resources.ids.entry(cib.required(tag, "id")?).or_insert(members);
        }
        Ok(resources)
    }

    pub(super) fn named(&self, id: &str) -> Option<&[usize]> {
        self.ids.get(id).map(Vec::as_slice)
    }

    pub(super) fn get(&self, item: Item) -> &Primitive<'a> {
        &self.primitives[item.primitive()]
    }

    /// A mirrored disk exists only where DRBD was promoted, so it has one item for both roles.
    pub(super) fn item(&self, primitive: usize, role: Role) -> Item {
        match (self.primitives[primitive].form, role) {
            (Form::Promotable { .. }, Role::Promoted) => Item::role_of(primitive),
            _ => Item::of(primitive),
        }
    }

    /// All that can run.
    pub(super) fn items(&self) -> Vec<Item> {
        let of = |(index, primitive): (usize, &Primitive<'a>)| match primitive.form {
            Form::Fence | Form::LeftOut => Vec::new(),
            Form::Promotable { .. } => vec![Item::of(index), Item::role_of(index)],
            _ => vec![Item::of(index)],
        };
        self.primitives.iter().enumerate().flat_map(of).collect()
    }

    /// Whether it runs on one server, as a member of a group.
    pub(super) fn is_member(&self, item: Item) -> bool {
        match self.get(item).form {
            Form::Member | Form::Drbd => true,
            Form::Promotable { all } => item.is_role() && !all,
            Form::Clone | Form::Fence | Form::LeftOut => false,
        }
    }

    /// For remarks.
    pub(super) fn label(&self, item: Item) -> String {
        let id = self.get(item).id;
        if item.is_role() { format!("promoted {id}") } else { id.to_owned() }
    }

    /// `form` is that of the enclosing clone, and `Member` outside any.
    fn add(
        &mut self,
        cib: &Cib<'a>,
        options: &Options<'a>,
        element: Element<'a>,
        inherited: &Pairs<'a>,
        form: Form,
        model: &mut Model,
    ) -> Result<(), ImportError> {
        let tag = element.tag_name().name();
        if !matches!(tag, "primitive" | "bundle" | "group" | "clone" | "master" | "master_slave") {
            return Ok(());
        }
        let (id, first) = (cib.required(element, "id")?, self.primitives.len());
        if first >= MAX_PRIMITIVES {
            return Err(ImportError::too_large(
                cib.at(element),
                format!("more than {MAX_PRIMITIVES} resources"),
            ));
        }
        if matches!(tag, "primitive" | "bundle") {
            self.primitives.push(primitive(cib, options, element, inherited, form, model)?);
            if let Some(template) = element.attribute("template") {
                self.ids.entry(template).or_default().push(first);
            }
            for inner in children(element, "primitive").filter_map(|inner| inner.attribute("id")) {
                self.ids.entry(inner).or_insert_with(|| vec![first]);
            }
        } else {
            let mut meta = cib.pairs(element, "meta_attributes", model)?;

            // Before Pacemaker 1.0, meta-attributes were written as parameters.
            for (name, pair) in cib.pairs(element, "instance_attributes", model)? {
                meta.entry(name.replace('_', "-")).or_insert(pair);
            }
            let (mut ordered, mut colocated, mut form) = (true, true, form);
            if tag == "group" {
                ordered = take_flag(&mut meta, "ordered").unwrap_or(true);
                colocated = take_flag(&mut meta, "collocated").unwrap_or(true);
            } else if take_flag(&mut meta, "promotable").unwrap_or(tag != "clone") {
                let most = cib.take_score(&mut meta, &["promoted-max", "master-max"])?;
                form = Form::Promotable { all: most.is_some_and(|most| most > 1) };
            } else {
                form = Form::Clone;
            }
            if let Some(pair) = meta.remove("ordered").filter(|pair| is_true(pair.value)) {
                model.unsupported(
                    cib.at(pair.element),
                    format!("`ordered`: the instances of {id} start in parallel"),
                );
            }
            cib.inherit(&mut meta, inherited)?;
            for child in element.children() {
                self.add(cib, options, child, &meta, form, model)?;
            }
            if tag == "group" {
                self.groups.push(Group {
                    id,
                    element,
                    members: first..self.primitives.len(),
                    ordered,
                    colocated,
                });
            }
        }
        if self.ids.contains_key(id) {
            model.note(
                cib.at(element),
                format!("the id {id} is used twice; constraints apply to its first use"),
            );
        } else {
            self.ids.insert(id, (first..self.primitives.len()).collect());
        }
        Ok(())
    }
}

fn primitive<'a>(
    cib: &Cib<'a>,
    options: &Options<'a>,
    element: Element<'a>,
    inherited: &Pairs<'a>,
    form: Form,
    model: &mut Model,
) -> Result<Primitive<'a>, ImportError> {
    let id = cib.required(element, "id")?;
    let mut primitive = Primitive {
        id,
        element,
        class: "",
        provider: "",
        agent: "",
        form: Form::LeftOut,
        parameters: Pairs::new(),
        per_server: BTreeMap::new(),
        operations: Vec::new(),
        default_timeout: options.timeout,
        target_role: Role::Started,
        stickiness: 0,
        priority: 0,
        migration_threshold: None,
        failure_timeout: None,
        clone_max: None,
        critical: true,
        unfences: false,
    };
    if element.has_tag_name("bundle") {
        let text =
            format!("bundle {id} is left out with its constraints; ocf:heartbeat:podman can run a container");
        model.unsupported(cib.at(element), text);
        return Ok(primitive);
    }
    let template = cib.referenced(element, "template")?;
    let typed = template.unwrap_or(element);
    primitive.class = cib.required(typed, "class")?;
    primitive.agent = cib.required(typed, "type")?;
    primitive.provider = typed.attribute("provider").unwrap_or_default();
    let mut meta = Pairs::new();
    let mut on_servers = vec![Pairs::new(); cib.servers.len()];
    for source in std::iter::once(element).chain(template) {
        cib.inherit(&mut meta, &cib.pairs(source, "meta_attributes", model)?)?;
        cib.inherit(&mut primitive.parameters, &cib.parameters(source, None, model)?)?;
        if source.descendants().any(|node| node.has_tag_name("rule") || node.has_attribute("id-ref"))
            || template.is_some()
        {
            for (server, own) in cib.servers.iter().zip(&mut on_servers) {
                cib.inherit(own, &cib.parameters(source, Some(server), model)?)?;
            }
        }
        add_operations(cib, source, &mut primitive.operations, model)?;
        for set in children(source, "utilization").filter(|set| set.first_element_child().is_some()) {
            model.unsupported(cib.at(set), "utilization is left out: servers have no limit of load");
        }
    }
    for (server, mut own) in cib.servers.iter().zip(on_servers) {
        own.retain(|name, pair| primitive.parameters.get(name).is_none_or(|usual| usual.value != pair.value));
        if !own.is_empty() {
            primitive.per_server.insert(server.name.clone(), own);
        }
    }
    for old in ["target_role", "target-role", "is_managed", "resource_stickiness"] {
        if let Some(pair) = primitive.parameters.remove(old) {
            meta.entry(old.replace('_', "-")).or_insert(pair);
        }
    }
    cib.inherit(&mut meta, inherited)?;
    match classify(&primitive, &meta, form) {
        Ok(form) => primitive.form = form,
        Err(why) => {
            model.unsupported(cib.at(element), format!("{id} is left out with its constraints: {why}"));
            return Ok(primitive);
        }
    }
    read_meta(cib, &mut primitive, meta, model)?;
    if primitive.is_ocf(&["Filesystem"])
        && matches!(primitive.parameter("fstype"), Some("gfs2" | "gfs" | "ocfs2"))
    {
        let text = format!(
            "{id} is a cluster file system, whose lock manager (DLM) needs Corosync. Its agent is kept, so that \
             nothing starts without the mount. Consider ext4 or xfs on a `disk` or `mirror_disk`, or NFS"
        );
        model.unsupported(cib.at(element), text);
    }
    Ok(primitive)
}

/// The form, or why there is none.
fn classify(primitive: &Primitive<'_>, meta: &Pairs<'_>, form: Form) -> Result<Form, &'static str> {
    let is_unique = meta.get("globally-unique").is_some_and(|pair| is_true(pair.value));
    let unit_type = primitive.agent.rsplit_once('.').map_or("", |(_, suffix)| suffix);
    match primitive.class {
        "stonith" => Ok(Form::Fence),
        "systemd" | "service" if OTHER_UNITS.contains(&unit_type) => {
            Err("only systemd's services can be resources")
        }
        "systemd" | "service" | "lsb" => Ok(if form == Form::Member { form } else { Form::Clone }),
        "ocf" if OcfAgent::of(&primitive.ocf_type()).is_none() => {
            Err("its provider or type is not a valid name")
        }
        "ocf" if primitive.is_ocf(&NEED_PACEMAKER) => Err("its agent needs Pacemaker or Corosync"),
        "ocf" if primitive.agent == "drbd" => match form {
            Form::Promotable { all: false } if primitive.parameter("drbd_resource").is_some() => {
                Ok(Form::Drbd)
            }
            Form::Promotable { all: true } => Err("DRBD has two primaries, and a mirrored disk has one"),
            _ => Err("DRBD must be a promotable clone with a `drbd_resource`"),
        },
        "ocf" if primitive.is_address() && is_unique => Err("several servers cannot share an address"),
        "ocf" => Ok(form),
        _ => Err("only the classes ocf, lsb, systemd and service have an equivalent"),
    }
}

fn read_meta<'a>(
    cib: &Cib<'a>,
    primitive: &mut Primitive<'a>,
    mut meta: Pairs<'a>,
    model: &mut Model,
) -> Result<(), ImportError> {
    primitive.target_role = Role::of(meta.remove("target-role").map(|pair| pair.value));
    if primitive.form == Form::Fence {
        primitive.unfences = meta.get("provides").is_some_and(|pair| pair.value == "unfencing");
        return Ok(());
    }
    primitive.stickiness = cib.take_score(&mut meta, &["resource-stickiness"])?.unwrap_or(0);
    primitive.priority = cib.take_score(&mut meta, &["priority"])?.unwrap_or(0);
    primitive.migration_threshold = cib.take_score(&mut meta, &["migration-threshold"])?;
    primitive.failure_timeout = cib.take_time(&mut meta, &["failure-timeout"])?;
    primitive.clone_max = cib.take_score(&mut meta, &["clone-max"])?;
    primitive.critical = take_flag(&mut meta, "critical").unwrap_or(true);
    let unmanaged = meta.remove("is-managed").filter(|pair| !is_true(pair.value));
    if let Some(pair) = unmanaged.or(meta.remove("maintenance").filter(|pair| is_true(pair.value))) {
        let text =
            "what Pacemaker leaves unmanaged here, Tasuki starts and manages; see `tasuki group maintenance`";
        model.note(cib.at(pair.element), text);
    }
    // Dependencies between clones are always local, and only promotable resources are notified.
    take_any(&mut meta, &["interleave", "description", "comment"]);
    if primitive.form != Form::Clone {
        meta.remove("notify");
    }
    for (name, pair) in meta {
        let text = match name.as_str() {
            name if USUAL_META.contains(&(name, pair.value)) => continue,
            "notify" | "globally-unique" | "allow-migrate" if !is_true(pair.value) => continue,
            "notify" => "`notify`: only promotable resources get notifications".to_owned(),
            "globally-unique" | "clone-node-max" => {
                format!("`{name}`: a server runs one instance, and all are alike")
            }
            "allow-migrate" => {
                "`allow-migrate`: a move is a stop and a start, never a live migration".to_owned()
            }
            "remote-node" => "`remote-node`: there are no guest nodes".to_owned(),
            _ => format!("the meta-attribute `{name}` is left out"),
        };
        model.unsupported(cib.at(pair.element), text);
    }
    Ok(())
}

/// Adds the enabled operations of a primitive or of its template. The primitive's own come first, and win.
fn add_operations<'a>(
    cib: &Cib<'a>,
    source: Element<'a>,
    operations: &mut Vec<Operation<'a>>,
    model: &mut Model,
) -> Result<(), ImportError> {
    let own: Vec<(&str, Role)> =
        operations.iter().map(|operation| (operation.name, operation.role)).collect();
    for list in children(source, "operations") {
        for element in children(cib.resolve(list)?, "op") {
            let name = cib.required(element, "name")?;
            let mut rest = cib.pairs(element, "meta_attributes", model)?;
            rest.extend(cib.pairs(element, "instance_attributes", model)?);
            let attributes =
                element.attributes().filter(|one| !matches!(one.name(), "id" | "name" | "description"));
            rest.extend(
                attributes.map(|one| (one.name().replace('_', "-"), Pair { value: one.value(), element })),
            );
            rest.remove("record-pending");
            let role = Role::of(rest.remove("role").map(|pair| pair.value));
            cib.expand(element, own.len())?;
            if take_flag(&mut rest, "enabled") == Some(false) || own.contains(&(name, role)) {
                continue;
            }
            operations.push(Operation {
                name,
                element,
                role,
                interval: cib.take_time(&mut rest, &["interval"])?.unwrap_or_default(),
                timeout: cib.take_time(&mut rest, &["timeout"])?.filter(|timeout| !timeout.is_zero()),
                check_level: cib.take_score(&mut rest, &["OCF_CHECK_LEVEL", "OCF-CHECK-LEVEL"])?,
                rest,
            });
        }
    }
    Ok(())
}
