//! Pacemaker and keepalived on lab machines, with the same services as Tasuki's stateless group.

use std::{
    fs, io,
    path::Path,
    process::{Child, Command, Stdio},
    time::Duration,
};

use tasuki_tests::{
    hosts::{SERVERS, baselines, floating, program, session::EchoService, stores::StallableStores},
    network::Lab,
};

/// keepalived's default.
const ADVERT: Duration = Duration::from_secs(1);
/// Corosync's settings for the tuned Pacemaker.
pub const TUNED_TOTEM: &str = "token: 300\ntoken_coefficient: 0";

pub fn has_pacemaker() -> bool {
    let runs = |program: &str, flag: &str| Command::new(program).arg(flag).output().is_ok();
    runs("pacemakerd", "--version")
        && runs("corosync", "-v")
        && Path::new("/usr/lib/ocf/resource.d/heartbeat/IPaddr2").exists()
}

/// Three machines that lose power on drop.
pub struct PeerCluster {
    pub lab: Lab,
    children: Vec<Child>,
}

impl PeerCluster {
    /// The services run on every server all the time.
    pub fn keepalived(echo: &EchoService) -> io::Result<Self> {
        let mut cluster = Self { lab: Lab::start(&SERVERS)?, children: Vec::new() };
        for server in 0..SERVERS.len() {
            cluster.children.extend(baselines::serve(&cluster.lab, server, ADVERT)?);
            cluster.shell(server, &echo.command(EchoService::PORT), &[])?;
        }
        Ok(cluster)
    }

    pub fn pacemaker(echo: &EchoService, totem: &str, stores: Option<&StallableStores>) -> io::Result<Self> {
        let mut cluster = Self { lab: Lab::start(&SERVERS)?, children: Vec::new() };
        for (server, name) in SERVERS.into_iter().enumerate() {
            let store =
                stores.map_or_else(|| cluster.lab.data_dir(server), |stores| stores.directory(server));
            let environment = [
                ("SERVER", name.to_owned()),
                ("STORE", store.display().to_string()),
                ("TOTEM", totem.to_owned()),
                ("ADDRESS", floating(0).to_string()),
                (
                    "WEB",
                    format!("{} __demo-http --listen 0.0.0.0:8080", fs::canonicalize(program()?)?.display()),
                ),
                ("SESSION", echo.command(EchoService::PORT)),
            ];
            cluster.shell(server, include_str!("pacemaker.sh"), &environment)?;
        }
        Ok(cluster)
    }

    fn shell(&mut self, server: usize, script: &str, environment: &[(&str, String)]) -> io::Result<()> {
        let mut command = self.lab.command(server, "sh")?;
        command.args(["-c", script]).envs(environment.iter().cloned());
        self.children.push(command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?);
        Ok(())
    }
}

impl Drop for PeerCluster {
    fn drop(&mut self) {
        if (0..SERVERS.len()).try_for_each(|server| self.lab.power_off(server)).is_ok() {
            for child in &mut self.children {
                let _ended_with_its_machine = child.wait();
            }
        }
    }
}
