//! PostgreSQL with two synchronous standbys on lab machines, under Tasuki's agent and under Patroni with etcd.

use std::{
    fs, io,
    net::IpAddr,
    os::unix::fs::PermissionsExt as _,
    path::PathBuf,
    process::{Child, Command, Output, Stdio},
};

use super::{Cluster, ClusterOptions, SERVERS, await_some, floating, pgbench::succeeded, postgres};
use crate::network::{Lab, Network};

/// Three servers, of which one accepts writes.
pub trait ReplicatedDatabase {
    fn lab(&self) -> &Lab;
    /// The directory of a server's socket.
    fn directory(&self, server: usize) -> PathBuf;
    /// The primary, if the manager counts both other servers as its synchronous standbys.
    fn settled_primary(&self) -> io::Result<Option<usize>>;
    /// Returns whether the request was accepted.
    fn switch_over(&self, from: usize, to: usize) -> io::Result<bool>;
    fn power_off(&mut self, server: usize) -> io::Result<()>;
    fn power_on(&mut self, server: usize) -> io::Result<()>;

    fn sql(&self, server: usize, text: &str) -> io::Result<()> {
        let mut psql = self.lab().command(server, "setpriv")?;
        psql.args(["--reuid=postgres", "--regid=postgres", "--init-groups"]).arg(bindir()?.join("psql"));
        succeeded(text, &psql.arg("-h").arg(self.directory(server)).args(["-Xqc", text]).output()?)
    }
}

/// With the settings of the sample `postgres-replication.toml`.
pub struct UnderTasuki {
    cluster: Cluster,
    dir: tempfile::TempDir,
}

impl UnderTasuki {
    /// The virtual IP.
    #[must_use]
    pub fn address() -> IpAddr {
        floating(SERVERS.len())
    }

    /// Clients need no password.
    pub fn start() -> io::Result<Self> {
        let all = Self::form(ClusterOptions::automatic()?)?;
        all.configure("", |_| String::new())?;
        await_some("synchronous standbys", || all.settled_primary())?;
        all.cluster.await_least_detect()?;
        Ok(all)
    }

    /// A cluster that has no database yet.
    pub fn form(options: ClusterOptions) -> io::Result<Self> {
        let all = Self { cluster: Cluster::prepare(options)?.form()?, dir: shared_directory()? };
        all.cluster.await_whole()?;
        let password = all.dir.path().join("password");
        fs::write(&password, "unused")?;
        fs::set_permissions(&password, fs::Permissions::from_mode(0o600))?;
        Ok(all)
    }

    #[must_use]
    pub fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// Pushes the configuration, with more keys for the resource and for each server's table.
    pub fn configure(&self, keys: &str, own_keys: impl Fn(usize) -> String) -> io::Result<()> {
        let resource = format!(
            "type = \"postgresql\"\n{}\npg_hba = \"host all all 10.77.0.0/24 trust\"\n{}\n{keys}",
            self.common_keys()?.join("\n"),
            self.per_server(|server, paths| format!("{} {paths}", own_keys(server))),
        );
        self.push(&resource)
    }

    /// Pushes the configuration in the form that every release understands.
    pub fn configure_as_ocf(&self) -> io::Result<()> {
        self.push(&format!(
            "type = \"ocf:tasuki:postgresql\"\npromotable = true\ncheck_interval = \"1s\"\nparameters = {{ {} }}\n{}",
            self.common_keys()?.join(", "),
            self.per_server(|_, paths| format!("parameters = {{ {paths} }}")),
        ))
    }

    fn common_keys(&self) -> io::Result<[String; 4]> {
        Ok([
            format!("bindir = \"{}\"", bindir()?.display()),
            format!("password_file = \"{}\"", self.dir.path().join("password").display()),
            "network = \"interconnect\"".to_owned(),
            "require_standby = true".to_owned(),
        ])
    }

    /// `keys` gets each server, and the keys for its paths.
    fn per_server(&self, keys: impl Fn(usize, String) -> String) -> String {
        let tables = SERVERS.iter().enumerate().map(|(server, name)| {
            let own = self.directory(server).display().to_string();
            format!(
                "{name} = {{ {} }}",
                keys(server, format!("directory = \"{own}\", socket_directory = \"{own}\""))
            )
        });
        format!("per_server = {{ {} }}", tables.collect::<Vec<_>>().join(", "))
    }

    fn push(&self, resource: &str) -> io::Result<()> {
        let sections = format!(
            r#"
[[resource]]
name = "pg"
cardinality = "uniform"
{resource}

[[group]]
name = "db"
servers = {SERVERS:?}
failover_delay = "1s"

[[group.resource]]
name = "db-primary"
type = "promoted"
of = "pg"
on_start_failure = {{ retries = 0, failovers = 2 }}

[[group.resource]]
name = "db-ip"
type = "floating_ip"
address = "{}"
depends_on = ["db-primary"]

[[group.resource]]
name = "db-health"
type = "health_port"
port = 8008
protocol = "http"
"#,
            Self::address()
        );
        self.cluster.push(0, &(self.cluster.config() + &sections))
    }
}

impl ReplicatedDatabase for UnderTasuki {
    fn lab(&self) -> &Lab {
        self.cluster.lab()
    }

    fn directory(&self, server: usize) -> PathBuf {
        self.dir.path().join(SERVERS[server])
    }

    fn settled_primary(&self) -> io::Result<Option<usize>> {
        let Ok(status) = self.cluster.status() else { return Ok(None) };
        let Some(role) = status.groups.iter().find(|group| group.name == "db") else { return Ok(None) };
        let standby = format!("synchronous standby of {}", role.server);
        let standbys = status.groups.iter().filter(|group| group.reason.starts_with(&standby));
        Ok(self.lab().number(&role.server).filter(|_| standbys.count() == 2))
    }

    fn switch_over(&self, _from: usize, to: usize) -> io::Result<bool> {
        Ok(self.cluster.tasuki(to, &["group", "move", "db", "--to", SERVERS[to]])?.status.success())
    }

    fn power_off(&mut self, server: usize) -> io::Result<()> {
        self.cluster.power_off(server)
    }

    fn power_on(&mut self, server: usize) -> io::Result<()> {
        self.cluster.power_on(server)
    }
}

/// Each server runs Patroni and a member of etcd. There is no virtual IP.
pub struct UnderPatroni {
    lab: Lab,
    children: Vec<Child>,
    times: &'static str,
    dir: tempfile::TempDir,
}

impl UnderPatroni {
    pub const DEFAULT_TIMES: &str = "ttl: 30, loop_wait: 10, retry_timeout: 10";
    /// The lowest values that Patroni's manual allows.
    pub const LOWEST_TIMES: &str = "ttl: 20, loop_wait: 1, retry_timeout: 3";

    #[must_use]
    pub fn is_installed() -> bool {
        ["patroni", "etcd"].into_iter().all(|program| Command::new(program).arg("--version").output().is_ok())
    }

    pub fn start(times: &'static str) -> io::Result<Self> {
        let mut all =
            Self { lab: Lab::start(&SERVERS)?, children: Vec::new(), times, dir: shared_directory()? };
        (0..SERVERS.len()).try_for_each(|server| all.run(server))?;
        Ok(all)
    }

    fn run(&mut self, server: usize) -> io::Result<()> {
        let address = |server| Network::Interconnect.address(server);
        let peers = SERVERS.iter().enumerate().map(|(n, name)| format!("{name}=http://{}:2380", address(n)));
        let mut command = self.lab.command(server, "sh")?;
        command
            .args(["-c", include_str!("patroni.sh")])
            .env("SERVER", SERVERS[server])
            .env("TIMES", self.times);
        command.env("ADDRESS", address(server).to_string()).env("PEERS", peers.collect::<Vec<_>>().join(","));
        command.env("BINDIR", bindir()?).env("DIRECTORY", self.directory(server));
        self.children.push(command.stdin(Stdio::null()).stdout(Stdio::null()).spawn()?);
        Ok(())
    }

    /// Calls a server's REST API.
    fn call(&self, server: usize, path: &str, arguments: &[&str]) -> io::Result<Output> {
        let mut curl = self.lab.command(server, "curl")?;
        curl.args(["--silent", "--fail", "--noproxy", "*", &format!("http://127.0.0.1:8008/{path}")]);
        curl.args(arguments).output()
    }
}

impl ReplicatedDatabase for UnderPatroni {
    fn lab(&self) -> &Lab {
        &self.lab
    }

    fn directory(&self, server: usize) -> PathBuf {
        self.dir.path().join(SERVERS[server])
    }

    fn settled_primary(&self) -> io::Result<Option<usize>> {
        let (mut primary, mut standbys) = (None, 0);
        for server in 0..SERVERS.len() {
            if self.call(server, "primary", &[])?.status.success() {
                primary = Some(server);
            } else if self.call(server, "synchronous", &[])?.status.success() {
                standbys += 1;
            }
        }
        Ok(primary.filter(|_| standbys == 2))
    }

    fn switch_over(&self, from: usize, to: usize) -> io::Result<bool> {
        let request = format!(r#"{{"leader": "{}", "candidate": "{}"}}"#, SERVERS[from], SERVERS[to]);
        Ok(self.call(from, "switchover", &["--data", &request])?.status.success())
    }

    fn power_off(&mut self, server: usize) -> io::Result<()> {
        self.lab.power_off(server)
    }

    fn power_on(&mut self, server: usize) -> io::Result<()> {
        self.lab.power_on(server)?;
        self.run(server)
    }
}

impl Drop for UnderPatroni {
    fn drop(&mut self) {
        if (0..SERVERS.len()).try_for_each(|server| self.lab.power_off(server)).is_ok() {
            for child in &mut self.children {
                let _ended_with_its_machine = child.wait();
            }
        }
    }
}

fn bindir() -> io::Result<PathBuf> {
    postgres::programs().ok_or_else(|| io::Error::other("PostgreSQL is not installed"))
}

/// A directory that the user `postgres` may enter.
fn shared_directory() -> io::Result<tempfile::TempDir> {
    let dir = tempfile::Builder::new().prefix("tasuki-replicated-").tempdir()?;
    fs::set_permissions(dir.path(), fs::Permissions::from_mode(0o755))?;
    Ok(dir)
}
