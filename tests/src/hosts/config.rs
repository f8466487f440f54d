//! Generates the configuration of a lab cluster.

use tasuki_core::membership::adaptive_detect::LEAST;

use super::{Cluster, GROUP, Groups, NAMES, floating};
use crate::network::Network;

impl Cluster {
    #[must_use]
    pub fn config(&self) -> String {
        let servers: String = (0..self.make.servers)
            .map(|server| {
                format!(
                    "[[server]]\nname = \"{}\"\naddresses = {{ public = \"{}\", interconnect = \"{}\" }}\n\n",
                    NAMES[server],
                    Network::Public.address(server),
                    Network::Interconnect.address(server),
                )
            })
            .collect();
        let groups: String = match self.make.groups {
            Groups::One => self.group_section(GROUP, "", 0, "manual"),
            Groups::OnEveryServer => (0..self.make.servers)
                .map(|home| {
                    self.group_section(&Self::group_of(home), &format!("-{}", NAMES[home]), home, "auto")
                })
                .collect(),
        };
        format!(
            r#"[cluster]
name = "hosts"
detect = "{detect}"
{least}{cluster}
[[network]]
name = "public"
subnet = "10.77.0.0/24"
use = "public"

[[network]]
name = "interconnect"
subnet = "192.168.77.0/24"
use = "interconnect"

{servers}[[heartbeat]]
kind = "lan"
network = "interconnect"
[[heartbeat]]
kind = "lan"
network = "public"

{groups}"#,
            detect = match self.make.automatic {
                true => "auto".to_owned(),
                false => format!("{}ms", self.make.detect.as_millis()),
            },
            least = match self.make.least {
                LEAST => String::new(),
                least => format!("least_detect = \"{}ms\"\n", least.as_millis()),
            },
            cluster = self.make.cluster,
        )
    }

    /// A change that affects no resource.
    #[must_use]
    pub fn config_with_comment(&self, comment: &str) -> String {
        self.config().replacen("[cluster]\n", &format!("[cluster]\ncomment = \"{comment}\"\n"), 1)
    }

    /// A group with its home server's floating IP address and a service; both resource names end in `suffix`.
    fn group_section(&self, name: &str, suffix: &str, home: usize, failback: &str) -> String {
        let servers: Vec<String> = (0..self.make.servers.min(self.make.group_size))
            .map(|n| format!("\"{}\"", NAMES[(home + n) % self.make.servers]))
            .collect();
        let address = floating(home);
        format!(
            r#"[[group]]
name = "{name}"
servers = [{servers}]
failback = "{failback}"
{group}
[[group.resource]]
name = "address{suffix}"
type = "floating_ip"
address = "{address}"

[[group.resource]]
name = "web{suffix}"
type = "exec"
start = "{service}"
wait = false
on_start_failure = {{ retries = 1000, failovers = 1, final = "none" }}

"#,
            servers = servers.join(", "),
            group = self.make.group,
            service = match &self.make.service {
                Some(service) => format!("{service} {address}"),
                None => format!("{} __demo-http --listen {address}:8080", self.make.program.display()),
            },
        )
    }
}
