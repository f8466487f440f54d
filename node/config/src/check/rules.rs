//! Checks placement rules against the attributes of the servers, and against the monitors.

use std::collections::BTreeSet;

use tasuki_core::{
    config::{
        Cardinality, FinalAction, MonitorTiming, PlacementPolicy,
        rules::{self, Condition, PlacementRules},
    },
    types::OcfAgent,
};

use super::references::DefinedNames;
use crate::{
    assemble::CLUSTER_TARGET,
    draft::{Draft, GroupDraft, KindDraft, MonitorDraft, Name, SectionDraft, ServerDraft, label},
    problem::Code,
    source::{Reading, Span},
    spell::{did_you_mean, nearest},
};

pub(super) fn check(reading: &Reading, draft: &Draft) {
    let checker = Checker {
        reading,
        servers: &draft.servers,
        configured: draft.servers.iter().flat_map(|server| server.config.attributes.keys()).map(String::as_str).collect(),
        has_agents: draft.resources().any(|(_, resource)| {
            matches!(&resource.parts.kind, Some(KindDraft::Typed(typed)) if OcfAgent::of(typed.config.name.as_str()).is_some())
        }),
    };
    for group in &draft.groups {
        checker.check(group, &group.config.rules, Some(group.names("servers")));
        check_healthy(reading, draft, group);
    }
    for alone in &draft.definitions {
        let listed =
            (alone.config.placement == PlacementPolicy::Restricted).then_some(alone.hosting_members());
        checker.check(alone, &alone.config.rules, listed);
    }
}

/// The monitors of `prefer_healthy` must give a result on servers that do not run the group, and leave it to placement.
fn check_healthy(reading: &Reading, draft: &Draft, group: &GroupDraft) {
    let known = match draft.monitors.is_empty() {
        true => DefinedNames::new_complete("monitor", std::iter::empty()),
        false => DefinedNames::new("monitor", draft.monitors.iter().map(|monitor| monitor.name.as_ref())),
    };
    for name in group.names("prefer_healthy") {
        let user = format!("`prefer_healthy` of group {} names", group.label());
        known.check_defined(reading, name, &user);
        let monitor = draft.monitors.iter().find(|monitor| monitor.label() == name.get_ref());
        let (why, expected, remedy) = match monitor {
            Some(monitor) if !checks_every_server(draft, monitor) => (
                "which runs only on the server of its target",
                "a monitor with timing = \"always\", or with a target that runs on every server",
                "remove its `timing`, or make its target a [[resource]] with cardinality = \"uniform\""
                    .to_owned(),
            ),
            Some(monitor) if recovers(monitor, group) => (
                "whose recovery would restart the group or give it up",
                "a monitor that only reports, or that recovers something else",
                format!("give it recovery = {{ target = \"{}\", failovers = 0 }}", group.label()),
            ),
            _ => continue,
        };
        reading
            .report(Code::BadMonitor, &name.span(), format!("{user} {}, {why}", name.get_ref()))
            .found(format!("`{}`", name.get_ref()))
            .expected(expected)
            .remedy(remedy);
    }
}

fn checks_every_server(draft: &Draft, monitor: &MonitorDraft) -> bool {
    let mut everywhere = draft
        .definitions
        .iter()
        .filter(|one| matches!(one.config.cardinality, Cardinality::Uniform | Cardinality::Local));
    monitor.config.timing == MonitorTiming::Always
        || everywhere.any(|one| one.label() == label(monitor.text("target")))
}

fn recovers(monitor: &MonitorDraft, group: &GroupDraft) -> bool {
    let recovery = &monitor.config.recovery;
    monitor.parts.recovery_target.as_ref().is_some_and(|target| {
        let members = group.parts.resources.iter().map(|member| member.label());
        let acts = recovery.restarts > 0 || recovery.failovers > 0 || recovery.last != FinalAction::None;
        acts && members.chain([group.label(), CLUSTER_TARGET]).any(|name| name == target.get_ref())
    })
}

struct Checker<'a> {
    reading: &'a Reading,
    servers: &'a [ServerDraft],
    /// The names of the attributes that any server has.
    configured: BTreeSet<&'a str>,
    has_agents: bool,
}

impl Checker<'_> {
    /// `listed`: the servers that may run it, unless all may.
    fn check<T, P>(&self, section: &SectionDraft<T, P>, own: &PlacementRules, listed: Option<&[Name]>) {
        let (owner, require_span) = (section.label(), section.value_span("require_attributes"));
        self.check_names(owner, &own.require, &require_span);
        self.check_names(owner, &own.prefer, &section.value_span("prefer_attributes"));
        let is_configured = |one: &&Condition| self.configured.contains(one.attribute.as_str());
        let fixed: Vec<Condition> = own.require.iter().filter(is_configured).cloned().collect();
        if fixed.is_empty() {
            return;
        }
        let is_listed = |server: &&ServerDraft| {
            listed.is_none_or(|listed| listed.iter().any(|name| name.get_ref() == server.label()))
        };
        let mut found = Vec::new();
        for server in self.servers.iter().filter(is_listed) {
            let value = |one: &Condition| server.config.attributes.get(&one.attribute).map(String::as_str);
            let Some(unmet) = fixed.iter().find(|one| !one.holds(value(one))) else { return };
            let name = server.label();
            found.push(format!("{} is {} on {name}", unmet.attribute, value(unmet).unwrap_or("not set")));
        }
        // A list without a known server is reported elsewhere.
        if !found.is_empty() {
            let message =
                format!("{owner} could never start: none of its servers has the attributes that it requires");
            self.reading
                .report(Code::RuleNeverMet, &require_span, message)
                .found(found.join(", "))
                .expected(format!("a server with `{}`", rules::format(&fixed)))
                .remedy("correct the rule, or the `attributes` of a [[server]]");
        }
    }

    /// Only an agent knows which attributes it sets, so any name is possible if there is one.
    fn check_names(&self, owner: &str, conditions: &[Condition], span: &Span) {
        let names: BTreeSet<&str> = conditions.iter().map(|one| one.attribute.as_str()).collect();
        for name in names.into_iter().filter(|name| !self.has_agents && !self.configured.contains(name)) {
            let message = format!("a rule of {owner} tests the attribute `{name}`, which nothing sets");
            let near = nearest(name, self.configured.iter().copied());
            self.reading
                .report(Code::UnsetAttribute, span, message)
                .found(format!("`{name}`"))
                .expected("a name from the `attributes` of a [[server]], or an OCF agent that sets it")
                .remedy(did_you_mean(near, "add it to the `attributes` of a [[server]], or add the agent"));
        }
    }
}
