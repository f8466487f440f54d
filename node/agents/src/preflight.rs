//! Checks at `config push` for anything in a configuration that can never work on this server, so that it is
//! not first discovered during a failover. Transient problems, such as a link that is down, are awaited at
//! the start instead. A rehearsal repeats the checks of users and addresses.

use std::{collections::BTreeMap, net::IpAddr, path::Path};

use nix::unistd::User;
use tasuki_app::ports::NewRequirements;
use tasuki_core::{
    config::{FloatingIpConfig, ResourceKind},
    internal::rehearsal::{Account, Outcome, Part},
};
use tasuki_system::address::{self, AddressError, DeviceState};

use super::{floating_ip::spec, rehearsal::Objection};

/// One message per problem. `ours` are the floating addresses that this server holds.
pub(super) fn missing_requirements(brought: &NewRequirements, ours: &[IpAddr]) -> Vec<String> {
    let mut found: Vec<String> =
        brought.addresses.iter().filter_map(|own| missing_own_address(*own)).collect();
    found.extend(brought.lines.iter().filter_map(|line| missing_serial_line(line)));
    let mut users = BTreeMap::new();
    for (group, unit) in &brought.groups {
        for (name, resource) in &unit.resources {
            let problem = match &resource.kind {
                ResourceKind::FloatingIp(config) if !ours.contains(&config.address) => {
                    address::plan(&spec(config)).err().filter(is_permanent).map(|error| error.with_remedy())
                }
                kind => kind.program_user().flatten().and_then(|user| {
                    let objection = users.entry(user).or_insert_with(|| account(user)).as_ref().err()?;
                    (objection.outcome == Outcome::Failed).then(|| {
                        format!("there is no user {user} (TSK-1016); create it here too, or correct `user`")
                    })
                }),
            };
            found.extend(problem.map(|why| format!("resource {name} (group {group}): {why}")));
        }
    }
    found
}

/// Sends the probe that a start would send. Only an answer counts, not a probe that cannot be sent.
pub(super) async fn address_conflict(config: &FloatingIpConfig) -> Option<String> {
    let planned = address::plan(&spec(config)).ok()?;
    let error = address::probe_duplicate(&planned).await.err()?;
    matches!(error, AddressError::Duplicate { .. }).then(|| error.with_remedy())
}

/// Whether the error is permanent on this server as it is configured.
fn is_permanent(error: &AddressError) -> bool {
    match error {
        AddressError::NoInterface { .. }
        | AddressError::AlreadyConfigured { .. }
        | AddressError::Unsuitable { .. } => true,
        AddressError::DeviceUnusable { state, .. } => *state == DeviceState::Missing,
        AddressError::Duplicate { .. } | AddressError::NotPermitted { .. } | AddressError::Kernel { .. } => {
            false
        }
    }
}

/// The error as a rehearsal reports it.
pub(super) fn address_objection(error: &AddressError) -> Objection {
    let what = match error {
        // The error also lists the server's addresses, which change with every move.
        AddressError::NoInterface { address, prefix, .. } => {
            format!("no interface is in the subnet of {address}/{prefix}")
        }
        AddressError::AlreadyConfigured { address, device } => {
            format!("{address} is configured on {device}, but not by Tasuki")
        }
        other => other.to_string(),
    };
    let text = format!("{what}; {}", error.remedy());
    if is_permanent(error) {
        Objection::failed(Part::Server, text)
    } else {
        Objection::unknown(Part::Server, text)
    }
}

fn missing_own_address(own: IpAddr) -> Option<String> {
    matches!(address::interface_of(own), Ok(None)).then(|| {
        format!(
            "no interface has {own}, which is configured as this server's own address (TSK-1116); add it there first, or \
             correct it"
        )
    })
}

fn missing_serial_line(line: &Path) -> Option<String> {
    (!line.exists()).then(|| {
        format!(
            "there is no {}, which is configured for heartbeats (TSK-1117); correct `device`",
            line.display()
        )
    })
}

/// A failed lookup does not count as a missing user. May block on a directory service.
pub(super) fn account(user: &str) -> Result<Account, Objection> {
    match User::from_name(user) {
        Ok(Some(found)) => {
            Ok(Account { user: user.to_owned(), uid: found.uid.as_raw(), gid: found.gid.as_raw() })
        }
        Ok(None) => Err(Objection::failed(
            Part::Program,
            format!("there is no user {user}; create it, with the ids that it has on the other servers"),
        )),
        Err(error) => Err(Objection::unknown(
            Part::Program,
            format!("the user {user} cannot be looked up: {error}; check the directory service"),
        )),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use tasuki_core::config::{ExecConfig, GroupConfig, ResourceConfig};

    use super::*;

    fn brought(kind: ResourceKind) -> NewRequirements {
        let resources = [("it".into(), ResourceConfig::of(kind))].into();
        let group = GroupConfig { resources, ..GroupConfig::default() };
        NewRequirements { groups: [("web".into(), group)].into(), ..NewRequirements::default() }
    }

    fn program(user: &str) -> ResourceKind {
        ResourceKind::Exec(ExecConfig { user: Some(user.to_owned()), ..ExecConfig::of(vec!["x".to_owned()]) })
    }

    fn floating(address: &str, device: Option<&str>) -> ResourceKind {
        ResourceKind::FloatingIp(FloatingIpConfig {
            address: address.parse().unwrap(),
            prefix: 24,
            device: device.map(str::to_owned),
            per_server: BTreeMap::new(),
            extras: Default::default(),
        })
    }

    #[test]
    fn available_prerequisites_are_accepted() {
        for kind in [program("root"), floating("127.0.0.77", None)] {
            assert_eq!(missing_requirements(&brought(kind), &[]), [""; 0]);
        }
        let own = NewRequirements {
            addresses: vec!["127.0.0.1".parse().unwrap()],
            lines: vec!["/dev/null".into()],
            ..NewRequirements::default()
        };
        assert_eq!(missing_requirements(&own, &[]), [""; 0]);
    }

    #[test]
    fn missing_prerequisites_are_named_with_a_remedy() {
        let problems = missing_requirements(&brought(program("nobody-of-that-name")), &[]);
        assert_eq!(
            problems,
            [
                "resource it (group web): there is no user nobody-of-that-name (TSK-1016); create it here too, or \
              correct `user`"
            ]
        );
        // TEST-NET-3: no machine has it.
        let away = floating("203.0.113.77", Some("no-such-if"));
        let problems = missing_requirements(&brought(away.clone()), &[]);
        assert!(
            problems[0].contains("TSK-1404") && problems[0].contains("no-such-if does not exist"),
            "{problems:?}"
        );
        assert_eq!(
            missing_requirements(&brought(away), &["203.0.113.77".parse().unwrap()]),
            [""; 0],
            "it is held here"
        );
        let own = NewRequirements {
            addresses: vec!["203.0.113.1".parse().unwrap()],
            lines: vec!["/dev/ttyNone".into()],
            ..NewRequirements::default()
        };
        let problems = missing_requirements(&own, &[]).join("\n");
        assert!(
            problems.contains("no interface has 203.0.113.1") && problems.contains("no /dev/ttyNone"),
            "{problems}"
        );
    }
}
