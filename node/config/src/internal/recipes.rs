//! The sections that protect a common service. `tasuki group add`, the web manager's builder and
//! `docs/services/recipes.md` all take them from here.

use crate::write::text::{quoted, string_list};

/// How a service is run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Runs {
    /// As a systemd unit. Distributions name it differently, and a name may be a pattern. No name: the operator gives it.
    Unit(&'static [&'static str]),
    /// In the kernel, under the OCF agents for NFS.
    NfsServer,
    /// On every server, with PostgreSQL's streaming replication.
    Replicated,
}

/// What a service keeps on a mirrored disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Data {
    /// Nothing, unless the operator names a directory.
    Optional,
    /// The files of a directory that the operator names.
    Files,
    /// A database, by default in this directory. The daemon's working directory is in it.
    Database(&'static str),
}

#[derive(Debug, PartialEq, Eq)]
pub struct Recipe {
    /// The value of `--recipe`.
    pub name: &'static str,
    pub title: &'static str,
    /// A name to suggest for the group.
    pub group: &'static str,
    pub runs: Runs,
    pub data: Data,
    /// The port of the health check. `None`: the operator gives it.
    pub port: Option<u16>,
    /// The files and directories that should be the same on every server.
    pub configuration: &'static [&'static str],
    /// The type of the health check.
    pub check: &'static str,
    /// Further lines of the health check, and of the unit's resource.
    check_keys: &'static str,
    unit_keys: &'static str,
}

const USUAL: Recipe = Recipe {
    name: "",
    title: "",
    group: "db",
    runs: Runs::Unit(&[]),
    data: Data::Optional,
    port: None,
    configuration: &[],
    check: "tcp",
    check_keys: "",
    unit_keys: "",
};

pub static RECIPES: [Recipe; 9] = [
    Recipe {
        name: "nginx",
        title: "nginx",
        group: "web",
        runs: Runs::Unit(&["nginx.service"]),
        port: Some(80),
        configuration: &["/etc/nginx"],
        check: "http",
        // A server that refuses `/`, or whose upstream is down, is alive, and would do no better elsewhere.
        check_keys: "status = [\"200-599\"]\n",
        ..USUAL
    },
    Recipe {
        name: "haproxy",
        title: "HAProxy",
        group: "proxy",
        runs: Runs::Unit(&["haproxy.service"]),
        port: Some(80),
        configuration: &["/etc/haproxy"],
        ..USUAL
    },
    Recipe {
        name: "mariadb",
        title: "MariaDB",
        runs: Runs::Unit(&["mariadb.service"]),
        data: Data::Database("/var/lib/mysql"),
        port: Some(3306),
        configuration: &["/etc/mysql", "/etc/my.cnf", "/etc/my.cnf.d"],
        check: "mysql",
        ..USUAL
    },
    Recipe {
        name: "postgresql",
        title: "PostgreSQL",
        // Debian's `postgresql.service` only starts the instances.
        runs: Runs::Unit(&["postgresql@*.service"]),
        data: Data::Database("/var/lib/postgresql"),
        port: Some(5432),
        configuration: &["/etc/postgresql"],
        check: "postgresql",
        unit_keys: "stop_timeout = \"1h\"\n",
        ..USUAL
    },
    Recipe {
        name: "postgresql-replication",
        title: "PostgreSQL (streaming replication)",
        runs: Runs::Replicated,
        port: Some(5432),
        check: "",
        ..USUAL
    },
    Recipe {
        name: "redis",
        title: "Redis",
        group: "cache",
        runs: Runs::Unit(&["redis-server.service", "redis.service"]),
        data: Data::Database("/var/lib/redis"),
        port: Some(6379),
        configuration: &["/etc/redis"],
        // Any reply counts, such as one that asks for the password.
        check_keys: "send = \"PING\\r\\n\"\ncontains = \"\\r\\n\"\n",
        ..USUAL
    },
    Recipe {
        name: "samba",
        title: "Samba",
        group: "files",
        runs: Runs::Unit(&["smbd.service", "smb.service"]),
        data: Data::Files,
        port: Some(445),
        configuration: &["/etc/samba"],
        check: "samba",
        ..USUAL
    },
    Recipe {
        name: "nfs",
        title: "NFS",
        group: "share",
        runs: Runs::NfsServer,
        data: Data::Files,
        port: Some(2049),
        check: "nfs",
        ..USUAL
    },
    Recipe {
        name: "container",
        title: "Docker, Podman",
        group: "app",
        // The container lives outside the unit's cgroup, so freezing the unit would not stop it.
        unit_keys: "isolation = \"stop\"\n",
        ..USUAL
    },
];

/// A recipe's values, as the operator has typed them. The configuration's parser checks them.
#[derive(Clone, Debug, Default)]
pub struct Values {
    pub group: String,
    pub servers: Vec<String>,
    pub address: String,
    pub port: String,
    /// For [`Runs::Unit`].
    pub unit: String,
    /// The clients' subnet, for [`Runs::NfsServer`] and [`Runs::Replicated`].
    pub clients: String,
    /// The directory of PostgreSQL's programs and the network of its replication, for [`Runs::Replicated`].
    pub bindir: String,
    pub network: String,
    pub disk: Option<Disk>,
}

#[derive(Clone, Debug, Default)]
pub struct Disk {
    pub data: String,
    pub metadata: String,
    pub directory: String,
    /// The first server's data area has a file system with the service's data.
    pub is_prepared: bool,
}

impl Values {
    /// The header of the group's section, with its name and servers.
    #[must_use]
    pub fn group_section(&self) -> String {
        let servers = string_list(self.servers.iter().map(String::as_str));
        format!("\n[[group]]\nname = {}\nservers = {servers}\n", quoted(&self.group))
    }

    /// A member of the group, which is named after the group and its `role`.
    #[must_use]
    pub fn member(&self, role: &str, kind: &str, keys: &[(&str, &str)]) -> String {
        format!("\n[[group.resource]]\nname = {}\ntype = \"{kind}\"\n{}", self.name(role), lines(keys))
    }

    #[must_use]
    pub fn address_member(&self) -> String {
        self.member("ip", "floating_ip", &[("address", &self.address)])
    }

    /// Empty without a disk.
    #[must_use]
    pub fn disk_member(&self) -> String {
        let Some(Disk { data, metadata, directory, is_prepared }) = &self.disk else { return String::new() };
        let keys = [("data", data.as_str()), ("metadata", metadata), ("mount", directory)];
        self.member("disk", "mirror_disk", &keys) + if *is_prepared { "initial_mkfs = false\n" } else { "" }
    }

    fn name(&self, role: &str) -> String {
        quoted(&format!("{}-{role}", self.group))
    }

    /// Anything but a number becomes a string, which the parser refuses.
    fn port_line(&self) -> String {
        format!(
            "port = {}\n",
            self.port.parse::<u16>().map_or_else(|_| quoted(&self.port), |port| port.to_string())
        )
    }
}

impl Recipe {
    #[must_use]
    pub fn named(name: &str) -> Option<&'static Self> {
        RECIPES.iter().find(|recipe| recipe.name == name)
    }

    /// The sections to append to a cluster's configuration.
    #[must_use]
    pub fn sections(&self, values: &Values) -> String {
        match self.runs {
            Runs::Unit(_) => [
                values.group_section(),
                values.address_member(),
                values.disk_member(),
                values.member(self.name, "systemd", &[("unit", &values.unit)]) + self.unit_keys,
                self.health_checks(values, self.name, self.name),
            ]
            .concat(),
            Runs::NfsServer => nfs_server(values) + &self.health_checks(values, "server", "ip"),
            Runs::Replicated => replicated(values),
        }
    }

    /// The first monitor recovers the service, and connects through the loopback address. The second connects as a
    /// client does. It only reports, so that an address which was left outdated in a push restarts nothing.
    fn health_checks(&self, values: &Values, service: &str, last_member: &str) -> String {
        self.monitor(values, ("answers", service), "127.0.0.1", "10s", 1)
            + &self.monitor(values, ("reachable", last_member), &values.address, "20s", 0)
    }

    /// `attempts` is the number of restarts, and of failovers.
    fn monitor(
        &self,
        values: &Values,
        (name, target): (&str, &str),
        host: &str,
        interval: &str,
        attempts: u32,
    ) -> String {
        let place = match (self.check, host.contains(':')) {
            ("http", true) => lines(&[("url", &format!("http://[{host}]:{}/", values.port))]),
            ("http", false) => lines(&[("url", &format!("http://{host}:{}/", values.port))]),
            _ => lines(&[("address", host)]) + &values.port_line(),
        };
        let (Self { check, check_keys, .. }, name, target) = (self, values.name(name), values.name(target));
        format!(
            "\n[[monitor]]\nname = {name}\ntype = \"{check}\"\n{place}{check_keys}target = {target}\n\
             timing = \"while_active\"\ninterval = \"{interval}\"\ntimeout = \"10s\"\nretries = 2\n\
             recovery = {{ target = {target}, restarts = {attempts}, failovers = {attempts} }}\n"
        )
    }
}

/// The address comes last, because a client that arrives before the export is refused. The server's state is on the disk,
/// so that locks fail over too. A client reclaims them only from a server with the same scope.
fn nfs_server(values: &Values) -> String {
    let directory = values.disk.as_ref().map_or("", |disk| disk.directory.trim_end_matches('/'));
    let [state, share] = ["state", "share"].map(|name| quoted(&format!("{directory}/{name}")));
    let scope = quoted(&values.address);
    let after = |role| format!("depends_on = [{}]\n", values.name(role));
    let export = format!(
        "directory = {share}, clientspec = {}, options = \"rw,sync\", fsid = 1",
        quoted(&values.clients)
    );
    [
        values.group_section(),
        values.disk_member() + "depends_on = []\n",
        values.member("server", "ocf:heartbeat:nfsserver", &[]),
        format!(
            "parameters = {{ nfs_server_scope = {scope}, nfs_shared_infodir = {state} }}\n{}",
            after("disk")
        ),
        values.member("export", "ocf:heartbeat:exportfs", &[]),
        format!("parameters = {{ {export} }}\n{}", after("server")),
        values.address_member() + &after("export"),
    ]
    .concat()
}

/// The agent checks the database itself, so there is no monitor.
fn replicated(values: &Values) -> String {
    let database = format!("{}-postgresql", values.group);
    let keys = lines(&[
        ("name", &database),
        ("type", "postgresql"),
        ("cardinality", "uniform"),
        ("bindir", &values.bindir),
        ("network", &values.network),
        ("password_file", "/etc/tasuki/replication.password"),
        ("clients", &values.clients),
    ]);
    [
        format!("\n[[resource]]\n{keys}{}", values.port_line()),
        values.group_section(),
        values.member("primary", "promoted", &[("of", &database)]),
        "on_start_failure = { retries = 0, failovers = 2 }\n".to_owned(),
        values.address_member(),
        format!("depends_on = [{}]\n", values.name("primary")),
    ]
    .concat()
}

fn lines(keys: &[(&str, &str)]) -> String {
    keys.iter().flat_map(|(key, value)| [format!("{key} = "), quoted(value), "\n".to_owned()]).collect()
}
