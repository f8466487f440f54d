//! Checks the syntax and uniqueness of names.

use std::collections::BTreeMap;

use super::MOST_SERVERS;
use crate::{
    draft::{Draft, Name},
    problem::Code,
    source::Reading,
};

const MAX_NAME_LEN: usize = 63;

/// Servers, networks and the cluster appear in certificates and in DNS. Groups and resources
/// appear in paths and in the scripts' environment only, so they keep the names people know
/// from older configurations (`WebManager`, `ping_to_gw`).
#[derive(Clone, Copy, PartialEq, Eq)]
enum Rule {
    HostName,
    Word,
    /// Allows Oracle Clusterware names such as `ora.listener.type`.
    Dotted,
}

impl Rule {
    fn allows(self, c: char) -> bool {
        c.is_ascii_lowercase()
            || c.is_ascii_digit()
            || c == '-'
            || (self != Self::HostName && (c.is_ascii_uppercase() || c == '_'))
            || (self == Self::Dotted && c == '.')
    }

    fn expected(self) -> &'static str {
        match self {
            Self::HostName => "1 to 63 characters from a-z, 0-9 and `-`, with no `-` at either end",
            Self::Word => "1 to 63 characters from a-z, A-Z, 0-9, `-` and `_`, with no `-` at either end",
            Self::Dotted => {
                "1 to 63 characters from a-z, A-Z, 0-9, `-`, `_` and `.`, with no `-` or `.` at either end"
            }
        }
    }
}

pub(crate) fn check(reading: &Reading, draft: &Draft) {
    let cluster = draft.cluster.as_ref().and_then(|cluster| cluster.name.as_ref());
    check_names(reading, "cluster", Rule::HostName, cluster);
    check_names(reading, "network", Rule::HostName, draft.networks.iter().filter_map(|n| n.name.as_ref()));
    let witnesses = draft.witnesses.iter().filter_map(|witness| witness.name.as_ref());
    let servers = draft.servers.iter().filter_map(|s| s.name.as_ref()).chain(witnesses);
    check_names(reading, "server", Rule::HostName, servers);
    check_names(reading, "group", Rule::Word, draft.groups.iter().filter_map(|g| g.name.as_ref()));
    let members = draft.groups.iter().flat_map(|group| &group.parts.resources);
    let members = members.filter_map(|member| {
        // The name of a disk is also that of its volume, device and snapshots.
        let is_disk = member.parts.root_type.is_some_and(|of| of.facts.only_in_groups);
        Some((if is_disk { Rule::Word } else { Rule::Dotted }, member.name.as_ref()?))
    });
    let alone = draft.definitions.iter();
    let alone = alone.filter_map(|alone| Some((Rule::Dotted, alone.name.as_ref()?)));
    check_names_with_rules(reading, "resource", members.chain(alone));
    check_names(reading, "type", Rule::Dotted, draft.types.iter().filter_map(|t| t.name.as_ref()));
    check_names(reading, "server pool", Rule::Word, draft.pools.iter().filter_map(|p| p.name.as_ref()));
    check_names(reading, "fencing device", Rule::Word, draft.fences.iter().filter_map(|f| f.name.as_ref()));
    check_names(reading, "monitor", Rule::Word, draft.monitors.iter().filter_map(|m| m.name.as_ref()));
    for group in &draft.groups {
        check_no_repeats(reading, group.names("servers"), &format!("group {} names server", group.label()));
        check_no_repeats(
            reading,
            group.names("server_pools"),
            &format!("group {} names server pool", group.label()),
        );
        for resource in &group.parts.resources {
            let name = resource.label();
            let others = resource.names("depends_on");
            check_no_repeats(reading, others, &format!("`depends_on` of {name} names resource"));
        }
    }
    for definition in &draft.definitions {
        let name = definition.label();
        check_no_repeats(
            reading,
            definition.hosting_members(),
            &format!("`hosting_members` of {name} names server"),
        );
        check_no_repeats(
            reading,
            definition.names("server_pools"),
            &format!("`server_pools` of {name} names server pool"),
        );
    }
    for pool in &draft.pools {
        check_no_repeats(reading, pool.names("servers"), &format!("pool {} names server", pool.label()));
    }
    for monitor in &draft.monitors {
        check_no_repeats(
            reading,
            monitor.names("servers"),
            &format!("monitor {} names server", monitor.label()),
        );
    }
    let networks = draft.heartbeats.iter().filter_map(|heartbeat| heartbeat.text("network"));
    check_no_repeats(reading, networks, "a heartbeat is configured on network");
    check_server_numbers(reading, draft);
    if let Some(server) = draft.servers.get(MOST_SERVERS) {
        let count = draft.servers.len();
        reading
            .report(
                Code::TooManyServers,
                &server.span,
                format!("{count} servers are too many for one cluster"),
            )
            .found(format!("{count} servers; this is number {}", MOST_SERVERS + 1))
            .expected(format!("at most {MOST_SERVERS} servers"))
            .remedy("split them into two clusters");
    }
}

/// Server numbers must be unique: they index the blocks of voting files and the instances of resources.
fn check_server_numbers(reading: &Reading, draft: &Draft) {
    let mut seen: BTreeMap<u32, &str> = BTreeMap::new();
    let numbers = draft.server_numbers();
    let highest = numbers.iter().max().copied().unwrap_or_default();
    for (number, server) in numbers.into_iter().zip(&draft.servers) {
        let name = server.label();
        let Some(first) = seen.insert(number, name) else { continue };
        let span = server.value_span("number");
        reading
            .report(
                Code::DuplicateName,
                &span,
                format!("server {name} has the same number as server {first}"),
            )
            .found(format!("`{number}`"))
            .expected("a unique number")
            .remedy(format!("set `number = {}`, and do not renumber the other servers", highest + 1));
    }
}

fn check_names<'a>(reading: &Reading, kind: &str, rule: Rule, names: impl IntoIterator<Item = &'a Name>) {
    check_names_with_rules(reading, kind, names.into_iter().map(|name| (rule, name)));
}

fn check_names_with_rules<'a>(
    reading: &Reading,
    kind: &str,
    names: impl IntoIterator<Item = (Rule, &'a Name)>,
) {
    let mut seen: BTreeMap<String, &Name> = BTreeMap::new();
    for (rule, name) in names {
        let text = name.get_ref();
        let lower = text.to_lowercase();
        if let Some(first) = seen.get(&lower) {
            let same = first.get_ref() == text;
            let how = if same { "" } else { ", ignoring case," };
            reading
                .report(
                    Code::DuplicateName,
                    &name.span(),
                    format!("the name `{text}` is already used{how} by another {kind}"),
                )
                .found(format!(
                    "`{text}`, and `{}`{}",
                    first.get_ref(),
                    reading.source.line_suffix(&first.span())
                ))
                .expected("a unique name")
                .remedy("rename one of the two");
            continue;
        }
        seen.insert(lower, name);
        let ends = text.starts_with(['-', '.']) || text.ends_with(['-', '.']);
        if text.is_empty() || text.len() > MAX_NAME_LEN || ends || !text.chars().all(|c| rule.allows(c)) {
            reading
                .report(Code::BadName, &name.span(), format!("invalid name for a {kind}"))
                .found(describe_invalid(text, rule))
                .expected(rule.expected())
                .remedy(suggestion(text, rule));
        }
    }
}

fn describe_invalid(name: &str, rule: Rule) -> String {
    match name.chars().find(|c| !rule.allows(*c)) {
        _ if name.is_empty() => "nothing".to_owned(),
        Some(c) => format!("`{name}`, which contains {c:?}"),
        None if name.len() > MAX_NAME_LEN => format!("{} characters", name.len()),
        None => format!("`{name}`"),
    }
}

/// Suggests the nearest valid name.
fn suggestion(name: &str, rule: Rule) -> String {
    let host = name.split('.').next().unwrap_or_default();
    let name = if rule == Rule::HostName { host.to_lowercase() } else { name.to_owned() };
    let plain: String =
        name.chars().map(|c| if rule.allows(c) { c } else { '-' }).take(MAX_NAME_LEN).collect();
    let plain = plain.trim_matches(['-', '.']);
    if plain.is_empty() { "give it a name".to_owned() } else { format!("use \"{plain}\"") }
}

/// Reports names that a list repeats.
fn check_no_repeats<'a>(reading: &Reading, names: impl IntoIterator<Item = &'a Name>, what: &str) {
    let mut seen: Vec<&Name> = Vec::new();
    for name in names {
        let text = name.get_ref();
        let Some(first) = seen.iter().find(|first| first.get_ref() == text) else {
            seen.push(name);
            continue;
        };
        reading
            .report(Code::DuplicateName, &name.span(), format!("{what} `{text}` twice"))
            .found(format!("`{text}`, first{}", reading.source.line_suffix(&first.span())))
            .expected("each name once")
            .remedy("remove one of the two");
    }
}
