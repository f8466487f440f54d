//! `[[group]]`: resources that start in order and fail over together.

use std::{sync::LazyLock, time::Duration};

use tasuki_core::{
    config::{Automatic, Exclusive, GroupConfig, Placement, QuorumLoss, Startup},
    ids::ServerName,
    internal::added_keys::{DailyWindow, GroupKeys},
    membership::lease::takeover::MAX_DELAY,
    registry::Level,
};

use super::table::{
    self, Codec, EXPECTED_SERVERS, FLAG, Key, POOLS, TEXT, TIME, choice, key, number, string_items, text,
};
use crate::{
    draft::{GroupDraft, GroupParts, typed_names},
    form::{Input, SectionKind},
    problem::Code,
    reader::Section,
    section::{
        dependencies, resource,
        rules::{CONDITIONS, MONITORS},
        types::Types,
    },
    units::format_duration,
};

pub(crate) const STARTUP: [(&str, Startup); 3] =
    [("auto", Startup::Always), ("restore", Startup::Restore), ("manual", Startup::Never)];

pub(crate) const AUTOMATIC: [(&str, Automatic); 2] =
    [("auto", Automatic::Auto), ("manual", Automatic::Manual)];

pub(crate) const EXCLUSIVE: [(&str, Exclusive); 3] =
    [("no", Exclusive::No), ("normal", Exclusive::Normal), ("complete", Exclusive::Complete)];

pub(crate) const PLACEMENT: [(&str, Placement); 2] =
    [("ordered", Placement::Ordered), ("balanced", Placement::Balanced)];

pub(crate) const QUORUM_LOSS: [(&str, QuorumLoss); 4] = [
    ("isolate", QuorumLoss::Isolate),
    ("stop", QuorumLoss::Stop),
    ("freeze", QuorumLoss::Freeze),
    ("read_only", QuorumLoss::ReadOnly),
];

pub(crate) const MAX_LOAD: u32 = 1_000_000;
const MAX_PRIORITY: u32 = 1_000_000;

type Row = Key<GroupConfig, GroupParts>;

/// The keys, in the order in which they are written.
#[rustfmt::skip]
pub(crate) static KEYS: LazyLock<Vec<Row>> = LazyLock::new(|| vec![
    Row::name("The group's name.").required("name = \"…\""),
    key!(GroupConfig.comment, TEXT, "Free text.").front(),
    key!(GroupConfig.servers, SERVERS, "The servers that may run the group, its home server first.")
        .required("servers = [\"…\", …]: the servers that may run it, its home server first").offers(&[SectionKind::Server]),
    key!(GroupConfig.startup, choice!(STARTUP), "When the cluster starts, `auto` starts the group, `restore` restores its previous desired state, and `manual` waits for an operator.").front().always_written(),
    key!(GroupConfig.failover, choice!(AUTOMATIC), "Whether the group moves to another server after a failure: `auto` or `manual`.").front().always_written(),
    key!(GroupConfig.failback, choice!(AUTOMATIC), "Whether the group returns to its home server: `auto` or `manual`.").front().always_written(),
    key!(GroupConfig.exclusive, choice!(EXCLUSIVE), "Anti-affinity with other exclusive groups: `no`, `normal` (shares a server only if there is no other choice) or `complete` (never shares)."),
    key!(GroupConfig.placement, choice!(PLACEMENT), "`ordered`: the first available server; `balanced`: the least loaded server."),
    key!(GroupConfig.pools as "server_pools", POOLS, "Restricts the group to servers in these pools.")
        .default("any").offers(&[SectionKind::Pool]),
    key!(GroupConfig.rules.require as "require_attributes", CONDITIONS, "Conditions on [server attributes](services/placement.md#server-attributes-and-rules) that its server must meet, such as `pingd > 0, site != dr`.")
        .since(Level::MAINTENANCE),
    key!(GroupConfig.rules.prefer as "prefer_attributes", CONDITIONS, "Conditions that make a server the better choice at a start, the most important first.")
        .since(Level::MAINTENANCE),
    key!(GroupConfig.rules.healthy as "prefer_healthy", MONITORS, "Monitors that the group [follows](services/placement.md#follow-a-healthy-service), the most important first: it leaves a server where one fails for a server where it passes, and keeps running if there is none.")
        .since(Level::RECIPES).offers(&[SectionKind::Monitor]),
    key!(GroupConfig.load, number::<0, MAX_LOAD>(), "The group's weight in load balancing."),
    key!(GroupConfig.enabled, FLAG, "If `false`, the group is never started."),
    key!(GroupConfig.on_quorum_loss, choice!(QUORUM_LOSS), "The action when the server loses its lease. `isolate` freezes or stops each resource as its type requires, and resumes the group unless another server has taken over; a group with one permitted server and no disk, promoted role or stop dependency keeps running. `stop` kills the resources; `freeze` suspends them all, and resumes them unless another server has taken over; `read_only` keeps only the resources marked `read_only` running. Floating addresses are removed, unless the whole group keeps running."),
    key!(GroupConfig.failover_delay, DELAY, "How long the group waits for a server whose lease has expired before it fails over, from `0s` to `10m`. There is no delay after a reboot, a clean stop or a confirmed fence. If unset, it is `3s` for an `isolate` or `freeze` group with a disk, a promoted role or only one server, and `0s` otherwise.").since(Level::ISOLATION),
    Row::stored("start_dependencies", Input::Any, "Dependencies on resources outside the group; see [dependencies](#start_dependencies-and-stop_dependencies).", dependencies::start, |to, start| to.parts.start = start)
        .with_writer(|group| text(dependency_lines(group).0)),
    Row::stored("stop_dependencies", Input::Any, "Dependencies on resources outside the group; see [dependencies](#start_dependencies-and-stop_dependencies).", dependencies::stop, |to, stop| to.parts.stop = stop)
        .with_writer(|group| text(dependency_lines(group).1)),
    // By `read`, which has the resource types.
    Row::read_elsewhere("resource", Input::Any, "The group's members, as `[[group.resource]]` sections.")
        .required("a section [[group.resource]] after this [[group]]"),
]);

/// The keys that [`GroupConfig`] has no field for. They follow the others.
#[rustfmt::skip]
pub(crate) static ADDED_KEYS: LazyLock<Vec<Key<GroupKeys>>> = LazyLock::new(|| vec![
    key!(GroupKeys.priority, number::<0, MAX_PRIORITY>(), "Groups with a higher [priority](services/placement.md#priorities-and-concurrent-starts) are placed and started first. It never stops a running group.")
        .since(Level::POLICIES),
    key!(GroupKeys.failback_delay, TIME, "With `failback = \"auto\"`: how long a server must have been ready for the group before the group [fails back](services/placement.md#delay-a-failback) to it.")
        .since(Level::POLICIES),
    key!(GroupKeys.failback_window, WINDOW, "With `failback = \"auto\"`: the time of day during which a failback may begin, in `UTC` or with an offset, such as `22:00-04:00 +09:00`.")
        .since(Level::POLICIES).default("any time"),
]);

const SERVERS: Codec<Vec<ServerName>> =
    Codec { input: Input::Names(Vec::new()), read: servers, write: |servers| string_items(servers) };
const DELAY: Codec<Duration> = Codec { input: Input::Time, read: failover_delay, write: TIME.write };
const WINDOW: Codec<DailyWindow> =
    Codec { input: Input::Text, read: failback_window, write: |window| (TEXT.write)(&window.to_string()) };

pub(crate) fn defaults() -> GroupConfig {
    GroupConfig { on_quorum_loss: QuorumLoss::Isolate, ..GroupConfig::default() }
}

fn dependency_lines(group: &GroupConfig) -> (String, String) {
    let implicit = group.resources.values().filter_map(|resource| resource.kind.brings());
    crate::write::dependency_lines(&group.start, &group.stop, implicit)
}

pub(crate) fn read<'a>(section: Section<'a>, types: &Types<'a>) -> GroupDraft {
    let mut draft = table::read(&section, KEYS.iter(), defaults());
    let GroupParts { added, start, stop, resources } = &mut draft.parts;
    *added = table::read(&section, ADDED_KEYS.iter(), GroupKeys::default()).config;
    let members = section.tables("resource", "[[group.resource]]");
    resources.extend(members.into_iter().map(|member| resource::read(member, types)));
    dependencies::add_implicit(start, stop, &*resources);
    section.finish();
    draft
}

fn failover_delay(section: &Section<'_>, key: &str) -> Option<Duration> {
    let delay = section.duration(key)?;
    if *delay.get_ref() <= MAX_DELAY {
        return Some(delay.into_inner());
    }
    let longest = format_duration(MAX_DELAY);
    section
        .report_value(Code::BadDuration, key, "is too long")
        .found(format!("`{}`", format_duration(*delay.get_ref())))
        .expected(format!("a duration from 0s to {longest}"))
        .remedy(format!("use at most \"{longest}\", or set failover = \"manual\" to wait for an operator"));
    None
}

fn failback_window(section: &Section<'_>, key: &str) -> Option<DailyWindow> {
    let text = section.string(key)?.into_inner();
    let window = text.parse::<DailyWindow>().map_err(|error| {
        section
            .report_value(Code::BadValue, key, "is not a daily window")
            .found(format!("{text:?}"))
            .expected("two times and a time zone, such as \"02:00-04:00 UTC\" or \"22:00-04:00 +09:00\"")
            .remedy(error.to_string());
    });
    window.ok()
}

fn servers(section: &Section<'_>, key: &str) -> Option<Vec<ServerName>> {
    let servers = section.list(key, EXPECTED_SERVERS)?;
    if servers.is_empty() {
        let message = format!("{} cannot run anywhere: its list of servers is empty", section.what);
        section
            .report(Code::Missing, &section.key_span(key), message)
            .found("an empty list")
            .expected("at least one server name, the group's home server first")
            .remedy("list the servers that may run it");
    }
    Some(typed_names(&servers))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use tasuki_core::{
        config::ClusterConfig,
        internal::added_keys::{AddedKeys as _, GroupKeys},
    };

    use crate::{form::FormDocument, parse, to_toml};

    fn file(line: &str) -> String {
        include_str!("../../tests/base.toml").replace("[[group]]", &format!("[[group]]\n{line}"))
    }

    fn config(text: &str) -> ClusterConfig {
        parse(text, "file").unwrap().config
    }

    #[test]
    fn an_added_key_is_read_and_written_back_in_its_group() {
        let read = config(&file("priority = 7"));
        assert_eq!(GroupKeys::of(&read, "web"), GroupKeys { priority: 7, ..GroupKeys::default() });
        let written = to_toml(&read);
        assert!(written.contains("\npriority = 7\n") && !written.contains("[[type]]"), "{written}");
        assert_eq!(config(&written), read);
    }

    #[test]
    fn an_added_key_at_its_default_is_neither_stored_nor_written() {
        let read = config(&file("priority = 0"));
        assert_eq!(read, config(&file("")));
        assert!(!to_toml(&read).contains("priority"));
    }

    #[test]
    fn an_added_key_is_validated() {
        let errors = parse(&file("priority = 1000001"), "file").unwrap_err().to_string();
        assert!(errors.contains("`priority` of [[group]] web is out of range"), "{errors}");
    }

    /// `tasuki group rename` renames the group in the operator's text, and in the configuration as it is done here.
    #[test]
    fn an_added_key_survives_a_rename_of_its_group() {
        let text = file("priority = 7");
        let renamed = config(&FormDocument::read(&text).unwrap().with_group_renamed("web", "site").unwrap());
        assert_eq!(["web", "site"].map(|name| GroupKeys::of(&renamed, name).priority), [0, 7]);

        let mut stored = config(&text);
        let group = stored.groups.remove(&"web".into()).unwrap();
        stored.groups.insert("site".into(), group);
        GroupKeys::of(&stored, "web").store(&mut stored.types, "site");
        assert_eq!(config(&to_toml(&stored)), renamed);
    }
}
