//! The `systemd` type: a systemd service that runs on its group's owner, or on every server.
//! [`unit`](super::unit) validates the unit on each server.

use super::{
    CLUSTER, Fault, Rank, ResourceType, RunsAs, TypeProperties, ValidationContext,
    attribute::{DAY_MS, DURATION, Preset, STRING, attribute},
};
use crate::{
    config::{Cardinality, PlacementPolicy, ResourceDefinition, ResourceKind},
    ids::ServerName,
};

pub const SYSTEMD: &str = "systemd";
/// The unit that runs Tasuki itself.
pub const OWN_UNIT: &str = "tasuki.service";

const SUFFIX: &str = ".service";
/// systemd's limit for the length of a unit name.
const MAX_UNIT_NAME_LEN: usize = 255;

pub(super) const TYPE: ResourceType = ResourceType {
    name: SYSTEMD,
    base: Some(CLUSTER),
    doc: "a systemd service, running where its group runs or on every server",
    facts: TypeProperties {
        rank: Rank::Program,
        runs_as: RunsAs::Root,
        only_in_groups: false,
        keeps_its_words: false,
        by_table: true,
    },
    check,
    attributes: &[
        attribute("unit", STRING, "The unit of the service, such as `mysqld.service`.")
            .required()
            .per_server(),
        attribute(
            "start_timeout",
            DURATION,
            "The timeout for its start: at least the unit's TimeoutStartSec.",
        )
        .default(Preset::Seconds(1800))
        .range(100, DAY_MS),
        attribute(
            "stop_timeout",
            DURATION,
            "The timeout for its stop, after which its processes are killed: at least the unit's \
             TimeoutStopSec.",
        )
        .default(Preset::Seconds(1800))
        .range(100, DAY_MS),
        super::isolation::key(
            "The action at lease expiry; by default `freeze`, unless the unit has a watchdog or `Delegate=`, \
             controls a container, or runs no daemon. `stop` kills its processes.",
        ),
    ],
};

fn check(given: &ValidationContext<'_>) -> Vec<Fault> {
    check_unit(given, true)
}

/// Unless another resource may name the same unit, the search for conflicts is left out, which reads all resources.
pub(crate) fn check_unit(given: &ValidationContext<'_>, may_be_shared: bool) -> Vec<Fault> {
    let servers = servers_of(given);
    let all = std::iter::once(given.typed.text("unit").to_owned())
        .chain(servers.iter().map(|server| given.typed.on(server).text("unit").to_owned()));
    let mut names: Vec<String> = all.collect();
    names.dedup();
    let misnamed = names.iter().find_map(|unit| check_unit_name(given, unit));
    let conflict = may_be_shared.then(|| check_conflicts(given, &servers)).flatten();
    [misnamed, conflict, check_cardinality(given), check_quorum_loss(given)].into_iter().flatten().collect()
}

/// The servers that may run the resource. The group of a standalone one is that of a single instance.
fn servers_of<'a>(given: &ValidationContext<'a>) -> Vec<&'a ServerName> {
    let Some(definition) = given.config.resources.get(given.name) else {
        return given.group.servers.iter().collect();
    };
    let runners = given.config.runners().into_iter().map(|(name, _)| name);
    runners.filter(|server| may_run_on(definition, server)).collect()
}

fn may_run_on(definition: &ResourceDefinition, server: &ServerName) -> bool {
    definition.placement != PlacementPolicy::Restricted || definition.hosting_members.contains(server)
}

fn check_unit_name(given: &ValidationContext<'_>, unit: &str) -> Option<Fault> {
    let fault = |expected: &str, remedy: String| {
        Some(Fault {
            attribute: "unit",
            message: format!("`unit` of {} is not a systemd service that the cluster can manage", given.name),
            found: format!("`{unit}`"),
            expected: expected.to_owned(),
            remedy,
        })
    };
    let listed = "`systemctl list-unit-files --type=service` lists a server's services";
    let letters = |letter: char| letter.is_ascii_alphanumeric() || ":-_.\\@".contains(letter);
    let Some(name) = unit.strip_suffix(SUFFIX).filter(|name| !name.is_empty()) else {
        let other_kind = unit.rsplit_once('.').is_some_and(|(_, kind)| OTHER_UNIT_TYPES.contains(&kind));
        let remedy =
            match unit.chars().all(letters) && !unit.is_empty() && !unit.starts_with('.') && !other_kind {
                true => format!("write `unit = \"{unit}{SUFFIX}\"`"),
                false => listed.to_owned(),
            };
        return fault("the name of a service, which ends in `.service`", remedy);
    };
    if !name.chars().all(letters) || unit.len() > MAX_UNIT_NAME_LEN {
        return fault("letters, digits and `:-_.\\@`, at most 255 of them", listed.to_owned());
    }
    if name.ends_with('@') {
        let remedy = format!("name one of its instances, as in `{name}main{SUFFIX}`");
        return fault("a service, not a template", remedy);
    }
    if unit == OWN_UNIT {
        return fault("a service other than Tasuki's own", "remove this resource".to_owned());
    }
    None
}

/// The other unit types.
const OTHER_UNIT_TYPES: &[&str] =
    &["automount", "device", "mount", "path", "scope", "slice", "socket", "swap", "target", "timer"];

/// Refuses a unit that another resource manages on the same server. Reported once, on the later name.
fn check_conflicts(given: &ValidationContext<'_>, servers: &[&ServerName]) -> Option<Fault> {
    for server in servers.iter().copied() {
        let own = given.typed.on(server);
        let groups = given.config.groups.values().filter(|group| group.servers.contains(server));
        let standalone = given.config.resources.iter().filter(|(_, other)| may_run_on(other, server));
        let standalone = standalone.map(|(name, other)| (name, &other.resource));
        for (name, other) in groups.flat_map(|group| &group.resources).chain(standalone) {
            let ResourceKind::Typed(other) = &other.kind else { continue };
            let same = other.name.as_str() == SYSTEMD && other.on(server).text("unit") == own.text("unit");
            if same && name < given.name {
                return Some(Fault {
                    attribute: "unit",
                    message: format!("{} and {name} start and stop the same service on {server}", given.name),
                    found: format!("`{}` in both", own.text("unit")),
                    expected: "one resource for each service of a server".to_owned(),
                    remedy: "remove one of the two, or give it another unit".to_owned(),
                });
            }
        }
    }
    None
}

/// Counted instances share a server when there are too few, and stopping one would stop the other.
fn check_cardinality(given: &ValidationContext<'_>) -> Option<Fault> {
    let Cardinality::Number(count @ 2..) = given.config.resources.get(given.name)?.cardinality else {
        return None;
    };
    Some(Fault {
        attribute: "unit",
        message: format!(
            "two instances of {} could share a server, which has the service only once",
            given.name
        ),
        found: format!("cardinality = {count}"),
        expected: "one instance, or one on every server".to_owned(),
        remedy: "write cardinality = \"uniform\", and limit its servers with placement = \"restricted\""
            .to_owned(),
    })
}

/// The guard freezes a unit only while the node runs, and the other policies outlast the node.
fn check_quorum_loss(given: &ValidationContext<'_>) -> Option<Fault> {
    given.group.on_quorum_loss.spares_programs().then(|| Fault {
        attribute: "unit",
        message: format!(
            "{} is a systemd unit, which can only be isolated or stopped at lease expiry",
            given.name
        ),
        found: "`on_quorum_loss` of its group, which asks for something else".to_owned(),
        expected: "on_quorum_loss = \"isolate\", which is the default, or \"stop\"".to_owned(),
        remedy: "remove `on_quorum_loss` from the group, or give the service a group of its own".to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::config::{ClusterConfig, ClusterSettings, GroupConfig, ResourceConfig, TypedConfig, Value};

    fn service(unit: &str) -> ResourceConfig {
        let values = BTreeMap::from([("unit".to_owned(), Value::String(unit.to_owned()))]);
        let per_server = BTreeMap::new();
        ResourceConfig::of(ResourceKind::Typed(TypedConfig { name: SYSTEMD.into(), values, per_server }))
    }

    /// A group for each unit, each with a resource `NAME` of that unit, on these servers.
    fn config(services: &[(&str, &str, &[&str])]) -> ClusterConfig {
        let groups = services.iter().map(|(name, unit, servers)| {
            let group = GroupConfig {
                servers: servers.iter().map(|server| (*server).into()).collect(),
                resources: BTreeMap::from([((*name).into(), service(unit))]),
                ..GroupConfig::default()
            };
            (format!("of-{name}").as_str().into(), group)
        });
        ClusterConfig {
            settings: ClusterSettings {
                startup_wait: std::time::Duration::ZERO,
                ..ClusterSettings::new("test")
            },
            servers: BTreeMap::new(),
            groups: groups.collect(),
            types: BTreeMap::new(),
            pools: BTreeMap::new(),
            resources: BTreeMap::new(),
            monitors: BTreeMap::new(),
        }
    }

    fn faults(config: &ClusterConfig) -> Vec<Fault> {
        let members =
            config.groups.values().flat_map(|group| group.resources.iter().map(move |one| (group, one)));
        let faults = members.flat_map(|(group, (name, resource))| match &resource.kind {
            ResourceKind::Typed(typed) => check(&ValidationContext { config, group, name, typed }),
            _ => Vec::new(),
        });
        faults.collect()
    }

    #[test]
    fn a_name_that_is_no_service_is_refused_with_the_one_that_was_meant() {
        let remedy = |unit: &str| {
            let found = faults(&config(&[("db", unit, &["kiki"])]));
            found.first().map(|fault| fault.remedy.clone())
        };
        let of_a_server =
            Some("`systemctl list-unit-files --type=service` lists a server's services".to_owned());
        for fine in ["mysqld.service", "postgresql@15-main.service", "a\\x2db.service"] {
            assert_eq!(remedy(fine), None, "{fine}");
        }
        assert_eq!(remedy("mysqld"), Some("write `unit = \"mysqld.service\"`".into()));
        assert_eq!(remedy("php8.2-fpm"), Some("write `unit = \"php8.2-fpm.service\"`".into()));
        let instance = "name one of its instances, as in `postgresql@main.service`";
        assert_eq!(remedy("postgresql@.service"), Some(instance.into()));
        assert_eq!(remedy("tasuki.service"), Some("remove this resource".into()));
        for wrong in ["", ".service", "docker.socket", "my sqld.service", "../x.service", "データ.service"]
        {
            assert_eq!(remedy(wrong), of_a_server, "{wrong}");
        }
    }

    #[test]
    fn a_service_of_a_server_is_for_one_resource() {
        let apart = [("a", "x.service", &["kiki"][..]), ("b", "x.service", &["lala"][..])];
        assert_eq!(faults(&config(&apart)), []);
        let both = [("a", "x.service", &["kiki", "lala"][..]), ("b", "x.service", &["lala"][..])];
        let messages: Vec<String> = faults(&config(&both)).into_iter().map(|fault| fault.message).collect();
        assert_eq!(messages, ["b and a start and stop the same service on lala"]);
    }

    #[test]
    fn r10_a_stop_only_unit_is_refused_in_a_group_that_requires_more() {
        let mut config = config(&[("db", "x.service", &["kiki"])]);
        config.groups.values_mut().for_each(|group| group.on_quorum_loss = crate::config::QuorumLoss::Freeze);
        let found: Vec<String> = faults(&config).into_iter().map(|fault| fault.found).collect();
        assert_eq!(found, ["`on_quorum_loss` of its group, which asks for something else"]);
    }
}
