//! `[[group]]`: resources that start in order and fail over together.
//!
//! | key | meaning | default |
//! |---|---|---|
//! | `name` | The group's name | required |
//! | `comment` | Free text | empty |
//! | `servers` | The servers that may run the group, its home server first | required |
//! | `startup` | When the cluster starts, `auto` starts the group, `restore` restores its previous desired state, and `manual` waits for an operator | `auto` |
//! | `failover` | Whether the group moves to another server after a failure: `auto` or `manual` | `auto` |
//! | `failback` | Whether the group returns to its home server: `auto` or `manual` | `manual` |
//! | `exclusive` | Anti-affinity with other exclusive groups: `no`, `normal` (shares a server only if there is no other choice) or `complete` (never shares) | `no` |
//! | `placement` | `ordered`: the first available server; `balanced`: the least loaded server | `ordered` |
//! | `server_pools` | Restricts the group to servers in these pools | any |
//! | `require_attributes` | Conditions on [server attributes](placement.md#server-attributes-and-rules) that its server must meet, such as `pingd > 0, site != dr`. Needs feature level 14 | none |
//! | `prefer_attributes` | Conditions that make a server the better choice at a start, the most important first. Needs feature level 14 | none |
//! | `prefer_healthy` | Monitors that the group [follows](placement.md#follow-a-healthy-service), the most important first: it leaves a server where one fails for a server where it passes, and keeps running if there is none. Needs feature level 16 | none |
//! | `load` | The group's weight in load balancing | 1 |
//! | `enabled` | If `false`, the group is never started | `true` |
//! | `on_quorum_loss` | The action when the server loses its lease. `isolate` freezes or stops each resource as its type requires, and resumes the group unless another server has taken over; a group with one permitted server and no disk, promoted role or stop dependency keeps running. `stop` kills the resources; `freeze` suspends them all, and resumes them unless another server has taken over; `read_only` keeps only the resources marked `read_only` running. Floating addresses are removed, unless the whole group keeps running. Below feature level 12, `isolate` acts as `stop` | `isolate` |
//! | `failover_delay` | How long the group waits for a server whose lease has expired before it fails over, from `0s` to `10m`. There is no delay after a reboot, a clean stop or a confirmed fence. If unset, it is `3s` for an `isolate` or `freeze` group with a disk, a promoted role or only one server, and `0s` otherwise. Needs feature level 12 | none |
//! | `start_dependencies`, `stop_dependencies` | Dependencies on resources outside the group; see `dependencies` | none |
//! | `resource` | The group's members, as `[[group.resource]]` sections | required |

use std::time::Duration;

use tasuki_core::{
    config::{Automatic, Exclusive, Placement, QuorumLoss, Startup},
    membership::lease::takeover::MAX_DELAY,
};
use toml::Spanned;

use crate::{
    draft::GroupDraft,
    problem::Code,
    reader::Section,
    section::{dependencies, resource, types::Types},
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

pub(crate) const EXPECTED_POOLS: &str = "a list of pool names, such as [\"online\"]";

pub(crate) fn read<'a>(section: Section<'a>, types: &Types<'a>) -> GroupDraft {
    section.require("name", "name = \"…\"");
    section.require("servers", "servers = [\"…\", …]: the servers that may run it, its home server first");
    section.require("resource", "a section [[group.resource]] after this [[group]]");
    let automatic = |key, default| section.choice(key, &AUTOMATIC).map_or(default, Spanned::into_inner);
    let mut draft = GroupDraft {
        name: section.string("name"),
        comment: section.comment(),
        servers: servers(&section),
        startup: section.choice("startup", &STARTUP).map_or(Startup::Always, Spanned::into_inner),
        failover: automatic("failover", Automatic::Auto),
        failback: automatic("failback", Automatic::Manual),
        exclusive: section.choice("exclusive", &EXCLUSIVE).map_or(Exclusive::No, Spanned::into_inner),
        placement: section.choice("placement", &PLACEMENT).map_or(Placement::Ordered, Spanned::into_inner),
        pools: section.names("server_pools", EXPECTED_POOLS).unwrap_or_default(),
        rules: super::rules::read_of_group(&section),
        load: section.integer("load", 0..=MAX_LOAD).map_or(1, Spanned::into_inner),
        enabled: section.boolean("enabled").is_none_or(Spanned::into_inner),
        on_quorum_loss: section.choice("on_quorum_loss", &QUORUM_LOSS),
        failover_delay: failover_delay(&section),
        start: dependencies::start(&section),
        stop: dependencies::stop(&section),
        resources: section
            .tables("resource", "[[group.resource]]")
            .into_iter()
            .map(|member| resource::read(member, types))
            .collect(),
    };
    dependencies::add_implicit(&mut draft.start, &mut draft.stop, &draft.resources);
    section.finish();
    draft
}

fn failover_delay(section: &Section<'_>) -> Option<Duration> {
    let delay = section.duration("failover_delay")?;
    if *delay.get_ref() <= MAX_DELAY {
        return Some(delay.into_inner());
    }
    let longest = format_duration(MAX_DELAY);
    let problem = section
        .reading
        .problem(Code::BadDuration, &delay.span(), format!("{} is too long", section.label("failover_delay")))
        .found(format!("`{}`", format_duration(*delay.get_ref())))
        .expected(format!("a duration from 0s to {longest}"))
        .remedy(format!("use at most \"{longest}\", or set failover = \"manual\" to wait for an operator"));
    section.reading.add(problem);
    None
}

fn servers(section: &Section<'_>) -> Vec<Spanned<String>> {
    let Some(servers) = section.list("servers", "a list of server names, such as [\"kiki\", \"lala\"]")
    else {
        return Vec::new();
    };
    if servers.is_empty() {
        let message = format!("{} cannot run anywhere: its list of servers is empty", section.what);
        let problem = section
            .reading
            .problem(Code::Missing, &section.key_span("servers"), message)
            .found("an empty list")
            .expected("at least one server name, the group's home server first")
            .remedy("list the servers that may run it");
        section.reading.add(problem);
    }
    servers
}
