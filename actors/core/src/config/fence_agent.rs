//! Checks a fencing device against its agent's metadata.
//!
//! An agent reports on whichever machine its parameters address. Reading the status back therefore proves
//! nothing unless they address the target, and no other server (R36).

use std::{collections::BTreeMap, path::Path};

use super::{AgentMetadata, ClusterConfig, FenceConfig, FenceKind, TieBreak, spelling::nearest};
use crate::ids::{FenceName, ServerName};

/// The parameters that Tasuki itself passes to an agent.
pub const RESERVED_FENCE_PARAMETERS: [&str; 4] = ["action", "nodename", "plug", "port"];
const PORT_AS_IP: &str = "port_as_ip";
const HOST_MAP: &str = "pcmk_host_map";
/// These agents inherit `port_as_ip` from the fencing library, but select the machine by its plug.
const SELECT_BY_PLUG: [&str; 2] = ["fence_powerman", "fence_vmware"];

type Parameters = BTreeMap<String, String>;

/// How serious a [`FenceFinding`] is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FenceSeverity {
    /// The device could confirm a fencing that did not happen, so it is never run.
    Unsafe,
    /// A new configuration is refused; a stored one is still tried.
    Invalid,
    Warning,
}

/// A problem of a fencing device.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FenceFinding {
    pub severity: FenceSeverity,
    pub message: String,
    pub remedy: String,
}

impl FenceFinding {
    #[must_use]
    pub fn code(&self) -> &'static str {
        match self.severity {
            FenceSeverity::Unsafe => "TSK-1033",
            FenceSeverity::Invalid => "TSK-1067",
            FenceSeverity::Warning => "TSK-1034",
        }
    }
}

/// A fencing device of the kind `agent`, in its cluster.
#[derive(Clone, Copy)]
pub struct AgentDevice<'a> {
    cluster: &'a ClusterConfig,
    name: &'a FenceName,
    pub config: &'a FenceConfig,
    pub program: &'a Path,
    pub parameters: &'a Parameters,
    /// `None` if the agent is not installed here, or prints none.
    metadata: Option<&'a AgentMetadata>,
}

impl<'a> AgentDevice<'a> {
    /// The cluster's devices that have an agent.
    pub fn all(cluster: &'a ClusterConfig) -> impl Iterator<Item = Self> {
        cluster.settings.fences.iter().filter_map(move |(name, config)| match &config.kind {
            FenceKind::Agent { program, parameters, .. } => {
                Some(Self { cluster, name, config, program, parameters, metadata: None })
            }
            FenceKind::Script { .. } | FenceKind::Reservation { .. } | FenceKind::Watchdog => None,
        })
    }

    #[must_use]
    pub fn named(cluster: &'a ClusterConfig, name: &FenceName) -> Option<Self> {
        Self::all(cluster).find(|device| device.name == name)
    }

    #[must_use]
    pub fn with_metadata(self, metadata: Option<&'a AgentMetadata>) -> Self {
        Self { metadata, ..self }
    }

    /// The servers that it fences.
    pub fn servers(self) -> impl Iterator<Item = &'a ServerName> {
        let servers = self.cluster.servers.iter();
        servers.filter_map(move |(name, server)| {
            server.fencing.iter().flatten().any(|device| device == self.name).then_some(name)
        })
    }

    /// Whether each server's entry in `ports` is the address of its own management controller.
    #[must_use]
    pub fn ports_are_addresses(self) -> bool {
        let is_true = |value: &str| ["1", "yes", "on", "true"].contains(&value.to_lowercase().as_str());
        self.value(PORT_AS_IP).is_some_and(is_true)
    }

    /// Why a confirmation from this device would not prove that `target` is fenced.
    #[must_use]
    pub fn hazard(self, target: &ServerName) -> Option<FenceFinding> {
        self.unusable_agent().or_else(|| self.ignored_host_map(target)).or_else(|| self.ambiguity(target))
    }

    /// Everything that is wrong with it.
    #[must_use]
    pub fn findings(self) -> Vec<FenceFinding> {
        let mut found = Vec::new();
        found.extend(self.servers().find_map(|server| self.hazard(server)));
        if found.is_empty() {
            found.extend(self.undeclared_fabric(FenceSeverity::Invalid).or_else(|| self.missing_address()));
        }
        let map_is_hazard = self.servers().any(|server| self.ignored_host_map(server).is_some());
        for name in self.parameters.keys().filter(|name| !(map_is_hazard && *name == HOST_MAP)) {
            found.extend(self.pacemaker_option(name).or_else(|| self.unknown_parameter(name)));
        }
        found.extend(self.missing_parameters());
        found
    }

    /// The warning for an installed agent whose metadata could not be read.
    #[must_use]
    pub fn unchecked(self, why: &str) -> FenceFinding {
        let remedy = "run `tasuki fence test`; an agent without metadata must select the server by `plug`";
        self.finding(FenceSeverity::Warning, &format!("its parameters were not checked: {why}"), remedy)
    }

    fn finding(self, severity: FenceSeverity, what: &str, remedy: &str) -> FenceFinding {
        let message = format!("fencing device {} ({}): {what}", self.name, self.program.display());
        FenceFinding { severity, message, remedy: remedy.to_owned() }
    }

    fn value(self, name: &str) -> Option<&'a str> {
        self.parameters.iter().find(|(given, _)| same_name(given, name)).map(|(_, value)| value.as_str())
    }

    /// Whether the agent talks to the management controller of a single machine.
    fn has_one_machine(self) -> bool {
        self.metadata.is_some_and(|metadata| {
            metadata.has_parameter(PORT_AS_IP) && !SELECT_BY_PLUG.contains(&metadata.name.as_str())
        })
    }

    /// What the agent selects this server by; `None` if it acts on the same machine for every server.
    fn selector<'s>(self, server: &'s ServerName) -> Option<&'s str>
    where
        'a: 's,
    {
        let port = self.config.port_of(server);
        let Some(metadata) = self.metadata.filter(|metadata| !metadata.parameters.is_empty()) else {
            return Some(port);
        };
        if self.has_one_machine() {
            self.ports_are_addresses().then_some(port)
        } else if metadata.has_parameter("plug") || metadata.has_parameter("port") {
            Some(port)
        } else {
            metadata.has_parameter("nodename").then_some(server.as_str())
        }
    }

    fn unusable_agent(self) -> Option<FenceFinding> {
        let metadata = self.metadata?;
        let lacks = |action: &&str| !metadata.actions.is_empty() && !metadata.actions.contains(*action);
        if let Some(action) = ["off", "status"].into_iter().find(lacks) {
            let what =
                format!("the agent has no `{action}` action, so it cannot confirm that a server is off");
            let remedy = "use an agent with `off` and `status`, or kind = \"script\" or \"watchdog\"";
            return Some(self.finding(FenceSeverity::Unsafe, &what, remedy));
        }
        if metadata.registers {
            let what = "the agent reports a server as off if its key is not registered, and Tasuki does not \
                        register keys through agents";
            let remedy = "use kind = \"reservation\", with the shared disks in `devices`";
            return Some(self.finding(FenceSeverity::Unsafe, what, remedy));
        }
        let breaks_ties = self.cluster.settings.votes.tie_break == TieBreak::Fence;
        self.undeclared_fabric(FenceSeverity::Unsafe).filter(|_| breaks_ties)
    }

    /// The registry cannot ask an agent, so the configuration has to say that it proves no power-off.
    fn undeclared_fabric(self, severity: FenceSeverity) -> Option<FenceFinding> {
        (self.metadata?.fabric && self.config.kind.proves_off()).then(|| {
            let what = "the agent cuts a server's I/O and leaves it running, so it proves no power-off";
            let remedy =
                "add `fabric = true`; as the tie-break of two servers, use a device that removes the power";
            self.finding(severity, what, remedy)
        })
    }

    /// The agent would get another name than the operator wrote, and that may be another machine's.
    fn ignored_host_map(self, target: &ServerName) -> Option<FenceFinding> {
        let (_, mapped) = host_map(self.value(HOST_MAP)?).find(|(server, _)| *server == target.as_str())?;
        let used = self.selector(target).filter(|used| *used != mapped)?;
        let what =
            format!("no agent reads `{HOST_MAP}`, so {target} would be fenced as `{used}`, not `{mapped}`");
        Some(self.finding(FenceSeverity::Unsafe, &what, &self.ports_remedy()))
    }

    fn ports_remedy(self) -> String {
        let entries = host_map(self.value(HOST_MAP).unwrap_or_default());
        let entries: Vec<String> = entries.map(|(server, port)| format!("{server} = \"{port}\"")).collect();
        format!("replace it with `ports = {{ {} }}` in the [[fence]]", entries.join(", "))
    }

    /// Another server is fenced by the same call, through this device or a copy of it.
    fn ambiguity(self, target: &ServerName) -> Option<FenceFinding> {
        let addressing = |device: Self| {
            device.parameters.iter().filter(|(name, _)| *name != "delay" && !name.starts_with("pcmk_"))
        };
        let selector = self.selector(target);
        let (twin, other) = Self::all(self.cluster)
            .filter(|twin| twin.program == self.program && addressing(*twin).eq(addressing(self)))
            .map(|twin| twin.with_metadata(self.metadata))
            .flat_map(|twin| twin.servers().map(move |server| (twin, server)))
            .find(|(twin, server)| *server != target && twin.selector(server) == selector)?;
        let (why, remedy) = match selector {
            Some(port) => {
                (format!("both have the port `{port}`"), "give each server its own entry in `ports`")
            }
            None if twin.name != self.name => (
                format!("device {} has the same parameters", twin.name),
                "give each device the address of its own server's management controller",
            ),
            None if self.has_one_machine() => (
                format!("without `{PORT_AS_IP}` the agent ignores `ports`"),
                "set `port_as_ip = 1` in `parameters` instead of `ip`, and give each server's management \
                 controller in `ports = { SERVER = \"ADDRESS\", … }`",
            ),
            None => (
                "the agent's metadata has no `plug`, `port` or `nodename`".to_owned(),
                "define a device for each server",
            ),
        };
        let what = format!("fencing {target} and fencing {other} would power off the same machine: {why}");
        Some(self.finding(FenceSeverity::Unsafe, &what, remedy))
    }

    /// The metadata marks neither `ip` nor `plug` as required where one can stand for the other.
    fn missing_address(self) -> Option<FenceFinding> {
        if !self.has_one_machine() {
            return None;
        }
        let is_missing = |server: &&ServerName| match self.ports_are_addresses() {
            true => !self.config.ports.contains_key(*server),
            false => self.value("ip").or(self.value("ipaddr")).is_none(),
        };
        let server = self.servers().find(is_missing)?;
        let what = format!("the address of the management controller of {server} is missing");
        let remedy =
            format!("set `{PORT_AS_IP} = 1` in `parameters`, and `ports = {{ {server} = \"ADDRESS\", … }}`");
        Some(self.finding(FenceSeverity::Invalid, &what, &remedy))
    }

    fn missing_parameters(self) -> Vec<FenceFinding> {
        let Some(metadata) = self.metadata else { return Vec::new() };
        let is_given = |name: &str| RESERVED_FENCE_PARAMETERS.contains(&name) || self.value(name).is_some();
        let is_obsolete =
            |name: &str| metadata.parameters.iter().any(|new| new.obsoletes.as_deref() == Some(name));
        let required = metadata.parameters.iter().filter(|one| one.required && one.default.is_empty());
        required
            .filter(|one| !is_obsolete(&one.name))
            .filter(|one| !is_given(&one.name) && !one.obsoletes.as_deref().is_some_and(is_given))
            .map(|one| {
                let what = format!("parameter `{}` is missing: {}", one.name, one.about);
                self.finding(FenceSeverity::Invalid, &what, "add it to `parameters`")
            })
            .collect()
    }

    /// An option that Pacemaker itself reads from a device's parameters.
    fn pacemaker_option(self, name: &str) -> Option<FenceFinding> {
        let option = name.strip_prefix("pcmk_").or_else(|| name.strip_prefix("stonith-"))?;
        let ports = self.ports_remedy();
        let remedy = match option {
            "host_map" => ports.as_str(),
            "host_list" | "host_check" => {
                "remove it, and name the device in `fence` of each [[server]] that it fences"
            }
            "host_argument" => "remove it: the agent gets a server's entry in `ports` as `plug` and `port`",
            "reboot_action" => "set `action` of the [[fence]] to `off` or `reboot` instead",
            _ if option.starts_with("delay") => "use `delay` of the [[fence]] instead",
            _ if option.ends_with("timeout") => "use `timeout` of the [[fence]] instead",
            _ if option.ends_with("retries") => "use `retries` of the [[fence]] instead",
            _ => "remove it: Tasuki always runs `off`, then `status`",
        };
        let what = format!("`{name}` is an option of Pacemaker, which no agent reads");
        Some(self.finding(FenceSeverity::Invalid, &what, remedy))
    }

    fn unknown_parameter(self, name: &str) -> Option<FenceFinding> {
        let declared = self.metadata?.parameters.iter().map(|one| one.name.as_str());
        if declared.clone().any(|known| same_name(known, name)) {
            return None;
        }
        let remedy = match nearest(name, declared) {
            Some(near) => format!("did you mean `{near}`?"),
            None => format!("remove it; `{} -o metadata` lists the parameters", self.program.display()),
        };
        Some(self.finding(FenceSeverity::Warning, &format!("the agent has no parameter `{name}`"), &remedy))
    }
}

/// Agents accept `-` and `_` alike.
fn same_name(one: &str, other: &str) -> bool {
    one.replace('-', "_") == other.replace('-', "_")
}

/// The servers and ports in Pacemaker's `kiki:1;lala:2,3`.
fn host_map(text: &str) -> impl Iterator<Item = (&str, &str)> {
    text.split([';', ' ', '\t']).filter_map(|entry| entry.split_once([':', '=']))
}

#[cfg(test)]
mod tests;
