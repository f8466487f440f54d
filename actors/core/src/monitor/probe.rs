//! Probe requests and results. A request names its kind and carries its values, so only the code that runs
//! probes needs to know the kinds.

use std::{collections::BTreeMap, net::IpAddr, path::PathBuf, time::Duration};

use serde::{Deserialize, Serialize};

use crate::{
    config::{MonitorConfig, MonitorKind, ResourceKind, TypedConfig, Value},
    ids::{MonitorName, ServerName},
    registry::State,
    time::millis,
    types::FLOATING_IP,
};

/// A request for one probe.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProbeRequest {
    /// The kind of probe, such as `ip`, with its values.
    pub what: TypedConfig,
    /// The program of an `exec` probe.
    pub program: Option<Program>,
    /// The timeout.
    #[serde(with = "millis")]
    pub limit: Duration,
    /// The lease depends on this probe, so the process that renews the lease runs it itself.
    pub for_lease: bool,
}

/// The result of a successful probe, or of a program that ran to its end.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProbeOutput {
    /// 0 on success; otherwise the program's exit code.
    pub code: i32,
    /// The first line that it printed.
    pub first_line: String,
}

/// Why a probe did not succeed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum ProbeError {
    /// The target is unhealthy, or timed out.
    #[error("{0}")]
    Failed(String),
    /// The target answers, but does not serve this probe: it is at a limit, refuses the login, or has a
    /// certificate that is not accepted. A restart would not help.
    #[error("{0}")]
    Degraded(String),
    /// The probe lacks something that it needs, such as a file, a name server or an authentication method.
    #[error("{0}")]
    NotRun(String),
    /// The probe could not run just now. This says nothing about the target.
    #[error("the probe could not run: {0}")]
    Late(String),
}

impl ProbeError {
    /// Prefixes the message with the step that failed.
    #[must_use]
    pub fn in_step(mut self, step: &str) -> Self {
        let (Self::Failed(why) | Self::Degraded(why) | Self::NotRun(why) | Self::Late(why)) = &mut self;
        *why = format!("{step}: {why}");
        self
    }
}

/// An error that was not classified otherwise is a failure of the target.
impl From<String> for ProbeError {
    fn from(why: String) -> Self {
        Self::Failed(why)
    }
}

/// The program of a monitor or of a resource's check.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Program {
    /// Program and arguments.
    pub command: Vec<String>,
    /// By default Tasuki's own user.
    pub user: Option<String>,
    pub directory: Option<PathBuf>,
    pub nice: i8,
    pub environment: BTreeMap<String, String>,
}

impl ProbeRequest {
    /// Whether addresses answer an ICMP echo: all of them, or any.
    #[must_use]
    pub fn ip(addresses: &[IpAddr], any: bool, limit: Duration) -> Self {
        let addresses: Vec<String> = addresses.iter().map(ToString::to_string).collect();
        let values = [
            ("addresses".to_owned(), Value::String(addresses.join(" "))),
            ("any".to_owned(), Value::Boolean(any)),
        ];
        let what = TypedConfig { name: "ip".into(), values: values.into(), per_server: BTreeMap::new() };
        Self { what, program: None, limit, for_lease: false }
    }

    /// Runs a program.
    #[must_use]
    pub fn exec(program: Program, limit: Duration) -> Self {
        let what = TypedConfig { name: "exec".into(), values: BTreeMap::new(), per_server: BTreeMap::new() };
        Self { what, program: Some(program), limit, for_lease: false }
    }

    #[must_use]
    pub fn kind(&self) -> &str {
        self.what.name.as_str()
    }
}

/// The probe that `server` runs for this monitor; `None` if the node needs none, as for a process exit or the
/// state of a mirrored disk.
#[must_use]
pub fn order(
    state: &State,
    name: &MonitorName,
    config: &MonitorConfig,
    server: &ServerName,
) -> Option<ProbeRequest> {
    let limit = config.timeout;
    match &config.kind {
        MonitorKind::Pid | MonitorKind::Mirror | MonitorKind::MirrorLink => None,
        MonitorKind::Ip { addresses } => Some(ProbeRequest::ip(addresses, false, limit)),
        MonitorKind::IpAny { addresses } => Some(ProbeRequest::ip(addresses, true, limit)),
        MonitorKind::Exec { command, user, directory } => {
            let program = Program {
                command: command.clone(),
                user: user.clone(),
                directory: directory.clone(),
                nice: config.nice,
                environment: BTreeMap::from([
                    ("TASUKI_SERVER".to_owned(), server.to_string()),
                    ("TASUKI_MONITOR".to_owned(), name.to_string()),
                ]),
            };
            Some(ProbeRequest::exec(program, limit))
        }
        MonitorKind::Look(what) => {
            let mut what = what.on(server);
            if what.name.as_str() == FLOATING_IP && what.text("address").is_empty() {
                let address = address_of_target(state, config, server);
                what.values.extend(
                    address.map(|address| ("address".to_owned(), Value::String(address.to_string()))),
                );
            }
            Some(ProbeRequest { what, program: None, limit, for_lease: false })
        }
    }
}

/// The monitor's target floating IP address on a server.
fn address_of_target(state: &State, config: &MonitorConfig, server: &ServerName) -> Option<IpAddr> {
    let target = config.target.as_ref()?;
    let groups = state.groups.values().filter_map(|group| group.config.as_ref());
    groups.filter_map(|group| group.value.resources.get(target)).find_map(|resource| match &resource.kind {
        ResourceKind::FloatingIp(floating) => Some(floating.on(server)),
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::{
        config::{
            FinalAction, FloatingIpConfig, MonitorTiming, RecoveryConfig, RecoveryTarget, ResourceConfig,
        },
        leaving::tests::{Story, config},
        registry::Command,
    };

    #[test]
    fn a_floating_address_is_probed_with_the_settings_of_each_server() {
        let mut story = Story::begin();
        let mut config = config();
        let floating = FloatingIpConfig {
            address: [10, 1, 0, 88].into(),
            prefix: 24,
            device: None,
            per_server: [("lala".into(), [10, 2, 0, 88].into())].into(),
            extras: Default::default(),
        };
        let web = config.groups.get_mut(&"web".into()).unwrap();
        web.resources.insert("web-ip".into(), ResourceConfig::of(ResourceKind::FloatingIp(floating)));
        story.operator(Command::SetConfig { config });
        let mut monitor = MonitorConfig {
            comment: String::new(),
            kind: MonitorKind::Look(TypedConfig {
                name: FLOATING_IP.into(),
                values: BTreeMap::new(),
                per_server: BTreeMap::new(),
            }),
            interval: Duration::from_secs(5),
            timeout: Duration::from_secs(2),
            retries: 0,
            start_delay: Duration::ZERO,
            timing: MonitorTiming::WhileActive,
            target: Some("web-ip".into()),
            nice: 0,
            servers: Vec::new(),
            recovery: RecoveryConfig {
                target: RecoveryTarget::Group("web".into()),
                restarts: 0,
                failovers: 1,
                last: FinalAction::None,
            },
        };
        let address = |monitor: &MonitorConfig, server: &str| {
            let request = order(&story.0, &"address".into(), monitor, &server.into()).unwrap();
            request.what.text("address").to_owned()
        };
        assert_eq!(["kiki", "lala"].map(|server| address(&monitor, server)), ["10.1.0.88", "10.2.0.88"]);
        let MonitorKind::Look(what) = &mut monitor.kind else { panic!() };
        what.values.insert("address".to_owned(), Value::String("10.3.0.88".to_owned()));
        assert_eq!(address(&monitor, "kiki"), "10.3.0.88");
    }
}
