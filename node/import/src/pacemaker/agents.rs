//! The keys of one resource: its type, parameters, operations and failure handling.

use std::{
    net::{IpAddr, Ipv4Addr},
    time::Duration,
};

use toml::{Table, Value};

use super::{
    cib::{Cib, Pairs},
    resources::{Form, Operation, Primitive},
    values::{self, Role},
};
use crate::{Model, Section, duration, is_secret};

const DAY: Duration = Duration::from_secs(86_400);
/// Tasuki retries a failed start as often as a failed check, so a higher `migration-threshold` would delay a failover.
const MAX_THRESHOLD: i32 = 10;
const ADDRESS_PARAMETERS: [&str; 6] = ["ip", "ipv6addr", "cidr_netmask", "nic", "iflabel", "broadcast"];
const MAX_INTERFACE_NAME_LEN: usize = 15;

/// Adds the keys of a primitive. `routed`: another member of its group routes its addresses to the server.
pub(super) fn describe(
    cib: &Cib<'_>,
    primitive: &Primitive<'_>,
    routed: bool,
    section: &mut Section,
    model: &mut Model,
) {
    let at = cib.at(primitive.element);
    let is_native = match primitive.class {
        "ocf" if primitive.form == Form::Member && floating_ip(primitive, routed, section, model) => true,
        "ocf" if primitive.is_health_port() => {
            health_port(cib, primitive, section, model);
            true
        }
        "ocf" => {
            section.set("type", primitive.ocf_type());
            if !primitive.parameters.is_empty() {
                section.set("parameters", parameters(cib, primitive, &primitive.parameters, model));
            }
            let own = |(server, pairs): (&String, &Pairs<'_>)| {
                (
                    server.clone(),
                    Value::from(Table::from_iter([(
                        "parameters".to_owned(),
                        parameters(cib, primitive, pairs, model).into(),
                    )])),
                )
            };
            if !primitive.per_server.is_empty() {
                section.set("per_server", primitive.per_server.iter().map(own).collect::<Table>());
            }
            false
        }
        "lsb" => {
            section.set("type", format!("lsb:{}", primitive.agent));
            false
        }
        class => {
            let name = primitive.agent.strip_suffix(".service").unwrap_or(primitive.agent);
            section.set("type", "systemd");
            section.set("unit", format!("{name}.service"));
            if class == "service" {
                model.note(
                    at.clone(),
                    format!("service:{name} is taken for a systemd unit; an init script is `lsb:{name}`"),
                );
            }
            true
        }
    };
    if primitive.class != "ocf" && !(primitive.parameters.is_empty() && primitive.per_server.is_empty()) {
        model.note(
            at.clone(),
            format!("the parameters of {} are not copied: only OCF agents get any", primitive.id),
        );
    }
    if is_native {
        report_native(cib, primitive, model);
    } else {
        operations(cib, primitive, section, model);
    }
    match primitive.migration_threshold {
        Some(threshold @ 1..=MAX_THRESHOLD) => {
            section.set("on_start_failure.retries", i64::from(threshold - 1))
        }
        Some(_) => {
            let text = format!(
                "a migration-threshold of 0 or above {MAX_THRESHOLD} is not copied: `on_start_failure` keeps its default"
            );
            model.note(cib.whole(), text);
        }
        None => {}
    }
    if let Some(timeout) = primitive.failure_timeout.filter(|timeout| !timeout.is_zero()) {
        section.set("uptime_threshold", duration(timeout.min(DAY)));
    }
    if let Some(description) = primitive.element.attribute("description") {
        section.set("comment", description);
    }
}

/// Adds the keys of the `promoted` resource of `of`.
pub(super) fn describe_role(primitive: &Primitive<'_>, of: &str, section: &mut Section) {
    section.set("type", "promoted");
    section.set("of", of);
    set_times(primitive, ["promote", "demote"], monitor(primitive, Role::Promoted), section);
    if primitive.agent == "pgsqlms" {
        // PAF refuses a promotion while another server has more data.
        section.set("on_start_failure.retries", 0_i64);
        section.set("on_start_failure.failovers", 2_i64);
    }
}

/// Reports the operations of a primitive that becomes one of Tasuki's own types.
pub(super) fn report_native(cib: &Cib<'_>, primitive: &Primitive<'_>, model: &mut Model) {
    if !primitive.operations.is_empty() {
        let text = "the intervals and timeouts of addresses, DRBD, its file systems and systemd units are not \
                    copied: Tasuki's own types for them have their own";
        model.note(cib.whole(), text);
    }
    primitive.operations.iter().for_each(|operation| report_attributes(cib, primitive, operation, model));
}

/// Agents compare `node_list` with the servers' names. Elsewhere a node's name may be meant for DNS, so it stays.
fn parameters(cib: &Cib<'_>, primitive: &Primitive<'_>, pairs: &Pairs<'_>, model: &mut Model) -> Table {
    let renamed = |word: &str| {
        cib.servers
            .iter()
            .find(|one| one.uname.eq_ignore_ascii_case(word) && one.name != one.uname && one.name != word)
    };
    let is_separator = |c: char| !c.is_alphanumeric() && !"-_.".contains(c);
    let mut table = Table::new();
    for (key, pair) in pairs {
        let mut value = pair.value.to_owned();
        if let Some(server) = pair.value.split(is_separator).find_map(renamed).filter(|_| !is_secret(key)) {
            let mut task = "change it if the agent compares it with the server's name";
            if key == "node_list" {
                task = "the list has the new names";
                let rename = |piece: &str| {
                    let (word, end) = piece.split_at(piece.trim_end_matches(is_separator).len());
                    renamed(word).map_or(word, |server| &server.name).to_owned() + end
                };
                value = pair.value.split_inclusive(is_separator).map(rename).collect();
            }
            let text = format!(
                "`{key}` of {} names {}, which becomes {}: {task}",
                primitive.id, server.uname, server.name
            );
            model.note(cib.at(pair.element), text);
        }
        table.insert(key.clone(), value.into());
    }
    table
}

/// `false` if it is no address, or has parameters that only its agent understands.
fn floating_ip(primitive: &Primitive<'_>, routed: bool, section: &mut Section, model: &mut Model) -> bool {
    let is_plain = primitive.per_server.is_empty()
        && primitive.parameters.keys().all(|name| ADDRESS_PARAMETERS.contains(&name.as_str()));
    let address = primitive
        .parameter("ip")
        .or(primitive.parameter("ipv6addr"))
        .and_then(|text| text.parse::<IpAddr>().ok());
    let (true, Some(address)) = (primitive.is_address() && is_plain, address) else { return false };
    let width = if address.is_ipv4() { 32 } else { 128 };
    let prefix = match primitive.parameter("cidr_netmask").map(prefix_length) {
        Some(Some(prefix)) if (1..=width).contains(&prefix) => Some(prefix),
        Some(_) => return false,
        None => None,
    };
    let usual_broadcast = match (address, prefix) {
        (IpAddr::V4(address), Some(prefix @ ..32)) => {
            Some((address | Ipv4Addr::from(u32::MAX >> prefix)).to_string())
        }
        _ => None,
    };
    let nic = primitive.parameter("nic");
    let device = match (nic, primitive.parameter("iflabel")) {
        (Some(nic), Some(label)) if address.is_ipv4() => Some(format!("{nic}:{label}")),
        (_, Some(_)) => return false,
        (nic, None) => nic.map(str::to_owned),
    };
    if primitive.parameter("broadcast").is_some_and(|given| Some(given) != usual_broadcast.as_deref())
        || device.as_ref().is_some_and(|device| device.len() > MAX_INTERFACE_NAME_LEN)
    {
        return false;
    }
    let routed = (routed || nic == Some("lo")) && prefix.is_none_or(|prefix| prefix == width);
    section.set("type", "floating_ip");
    section.set("address", address.to_string());
    if routed {
        section.set("routed", true);
    } else {
        model.network(address, prefix, &["public"]);
        // Without a device, the prefix selects the interface.
        if let Some(prefix) = prefix.filter(|prefix| *prefix < width || device.is_some()) {
            section.set("prefix", i64::from(prefix));
        }
    }
    if let Some(device) = device.filter(|device| !routed || device != "lo") {
        section.set("device", device);
    }
    true
}

/// `24`, or `255.255.255.0`.
fn prefix_length(text: &str) -> Option<u8> {
    match text.parse::<Ipv4Addr>().map(u32::from) {
        Ok(mask) if mask.leading_ones() == mask.count_ones() => u8::try_from(mask.count_ones()).ok(),
        _ => text.parse().ok(),
    }
}

fn health_port(cib: &Cib<'_>, primitive: &Primitive<'_>, section: &mut Section, model: &mut Model) {
    let default = if primitive.agent == "azure-lb" { 61_000 } else { 60_000 };
    section.set("type", "health_port");
    match primitive.parameter("port") {
        Some(text) => {
            section.set("port", text.parse::<i64>().map_or_else(|_| Value::from(text), Value::from))
        }
        None => section.set("port", i64::from(default)),
    }
    let text = format!(
        "{} is a `health_port`, which opens last in its group and takes only the `port`",
        primitive.id
    );
    model.note(cib.at(primitive.element), text);
}

/// The most frequent health check for this role, or else for any.
fn monitor<'p, 'a>(primitive: &'p Primitive<'a>, role: Role) -> Option<&'p Operation<'a>> {
    let recurring =
        primitive.operations.iter().filter(|one| one.name == "monitor" && !one.interval.is_zero());
    let fitting = recurring.filter(|one| one.role == role || one.role == Role::Started);
    fitting.min_by_key(|one| (one.role != role, one.interval))
}

fn set_times(
    primitive: &Primitive<'_>,
    actions: [&str; 2],
    check: Option<&Operation<'_>>,
    section: &mut Section,
) {
    if let Some(check) = check {
        section.set("check_interval", duration(check.interval.clamp(Duration::from_secs(1), DAY)));
    }
    let [start, stop] = actions.map(|name| primitive.operations.iter().find(|one| one.name == name));
    for (key, operation) in [("check_timeout", check), ("start_timeout", start), ("stop_timeout", stop)] {
        if let Some(timeout) = operation.and_then(|operation| operation.timeout).or(primitive.default_timeout)
        {
            section.set(key, duration(timeout.clamp(Duration::from_millis(100), DAY)));
        }
    }
}

fn operations(cib: &Cib<'_>, primitive: &Primitive<'_>, section: &mut Section, model: &mut Model) {
    let is_promotable = matches!(primitive.form, Form::Promotable { .. });
    let check = monitor(primitive, Role::Unpromoted);
    let checks = [check, monitor(primitive, Role::Promoted).filter(|_| is_promotable)];
    set_times(primitive, ["start", "stop"], check, section);
    match check {
        Some(Operation { check_level: Some(level @ 1..=1000), .. }) if primitive.class == "ocf" => {
            section.set("check_level", i64::from(*level));
        }
        Some(_) => {}
        None => {
            let text = format!(
                "Pacemaker does not monitor {}; Tasuki checks it every 10 s, and recovers it",
                primitive.id
            );
            model.note(cib.at(primitive.element), text);
        }
    }
    for operation in &primitive.operations {
        let is_check = checks.iter().flatten().any(|check| check.element == operation.element);
        match operation.name {
            "monitor" if !is_check && !operation.interval.is_zero() => {
                let text =
                    format!("a further monitor of {} is left out: a resource has one check", primitive.id);
                model.unsupported(cib.at(operation.element), text);
                continue;
            }
            "start" | "stop" | "promote" | "demote" => {}
            "monitor" if is_check => {}
            _ => model
                .note(cib.whole(), "the timeouts of probes, notify, reload and migrations are not copied"),
        }
        report_attributes(cib, primitive, operation, model);
    }
}

fn report_attributes(cib: &Cib<'_>, primitive: &Primitive<'_>, operation: &Operation<'_>, model: &mut Model) {
    let (at, what) = (cib.at(operation.element), format!("{} of {}", operation.name, primitive.id));
    for (name, pair) in &operation.rest {
        match (name.as_str(), pair.value) {
            ("on-fail", "restart") => {}
            ("on-fail", "fence") if operation.name == "stop" => {}
            ("on-fail", action) => {
                let instead = match operation.name {
                    "stop" => "its server stops everything (`on_stop_failure`)",
                    _ => "it is restarted, then fails over (`on_start_failure`, `failover`)",
                };
                model.unsupported(
                    at.clone(),
                    format!("on-fail={action} for the {what}: after a failure {instead}"),
                );
            }
            ("start-delay", delay) if values::time(delay) == Some(Duration::ZERO) => {}
            _ => model.unsupported(at.clone(), format!("`{name}` for the {what} is left out")),
        }
    }
}
