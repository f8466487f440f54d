//! Groups of a small web service on three servers, each with another mix of Tasuki's features.

use std::net::Ipv4Addr;

use tasuki_tests::tutorial::THREE_SERVERS;

use super::{Features, TRIO, Workload, append, form_cluster, mount_own_disk};
use crate::{
    cluster::Cluster,
    layout::{DiskUse, Layout, Part, Protocol, RunLog, Service},
};

pub const WORKLOAD: Workload = Workload {
    name: "generated",
    hosts: &THREE_SERVERS,
    programs: &["/usr/bin/python3"],
    copied: &[],
    features: &[
        // These add a group.
        "clone",
        "container",
        "dependency",
        "exempt",
        "init-script",
        "manual-failover",
        "ocf",
        // These change the group `web`.
        "failover-delay",
        "only-configures",
        "quorum-freeze",
        "quorum-stop",
        "slow-start",
        // These change every group, or the servers.
        "health-ports",
        "store-disk",
    ],
    second_instance: concat!(
        "cat >service.py <<'END'\n",
        include_str!("service.py"),
        "END\nregister instance; exec /usr/bin/python3 -IS service.py second 8199"
    ),
    describe,
    install,
};

const PASSWORD: &str = "marmalade-4711";
const AGENT: &str = "/usr/lib/ocf/resource.d/chaos/daemon";
/// An address that a script sets, as an imported `notify_master` of keepalived does.
const SETTING: Ipv4Addr = Ipv4Addr::new(10, 1, 0, 150);
/// Does what `podman run` does in the foreground: the client stays, and a detached monitor process starts the payload
/// in a cgroup of its own. The client passes SIGTERM on, and exits with the payload.
const CONTAINER: &str = r#"pkill -f "service.py $1 "; mkdir -p /sys/fs/cgroup/machine.slice/$1
setsid -f env -i /bin/sh -c 'echo 0 >/sys/fs/cgroup/machine.slice/$0/cgroup.procs; flock /run/$0.lock /usr/bin/python3 -IS /opt/service.py $0 $1' $1 $2 >/dev/null 2>&1
trap 'pkill -KILL -f "service.py $1 "; echo stopped >>/var/log/$1.runs; exit' TERM
sleep 0.5; flock /run/$1.lock true & wait"#;

/// A service, with the lines of its configuration.
struct Group {
    service: Service,
    port: u16,
    /// Keys of the `[[group]]`.
    keys: String,
    /// The sections that follow its address.
    sections: String,
}

impl Group {
    /// Each number has its own address and ports.
    fn new(name: &str, number: u8, servers: &[&str]) -> Self {
        let (address, port) = (Ipv4Addr::new(10, 1, 0, 100 + number), 8100 + u16::from(number));
        let log = RunLog::new(&format!("cat /var/log/{name}.runs"), "started", "stopped");
        let service = Service {
            rides_through: true,
            log,
            ..Service::new(name, servers, address, Protocol::Http { port })
        };
        Self { service, port, keys: String::new(), sections: String::new() }
    }

    fn command(&self) -> String {
        format!("/usr/bin/python3 -IS /opt/service.py {} {}", self.service.group, self.port)
    }

    /// Adds the resource that runs the service.
    fn runs(mut self, keys: &str) -> Self {
        self.service.parts.push(Part::Process(format!("/opt/service.py {} ", self.service.group)));
        self.member("app", keys)
    }

    fn supervised(self, delay: u8) -> Self {
        let start = format!("{} {delay}", self.command());
        self.runs(&format!(
            "type = \"exec\"\nstart = \"{start}\"\nwait = false\nenvironment = {{ DB_PASSWORD = \"{PASSWORD}\" }}"
        ))
    }

    fn member(mut self, suffix: &str, keys: &str) -> Self {
        self.sections += &format!("[[group.resource]]\nname = \"{}-{suffix}\"\n{keys}\n", self.service.group);
        self
    }

    fn key(mut self, line: &str) -> Self {
        self.keys += &format!("{line}\n");
        self
    }

    /// A health check, which needs a start delay unless the feature `slow-start` is to show what happens without.
    fn checked(mut self, target: &str, start_delay: u8, failovers: u8) -> Self {
        let name = format!("{}-answers", self.service.group);
        self.sections += &format!(
            "[[monitor]]\nname = \"{name}\"\ntype = \"http\"\nurl = \"http://127.0.0.1:{}/\"\ntarget = \"{target}\"\n\
             timing = \"while_active\"\ninterval = \"2s\"\ntimeout = \"1s\"\nretries = 2\nstart_delay = \"{start_delay}s\"\n\
             recovery = {{ target = \"{target}\", restarts = 1, failovers = {failovers} }}\n",
            self.port
        );
        (self.service.monitor, self.service.notices_hang) = (Some(name), Some(10_000));
        self.service.check_interval = Some(2_000);
        self
    }

    fn toml(&self) -> String {
        let Service { group, servers, address, .. } = &self.service;
        format!(
            "[[group]]\nname = \"{group}\"\nservers = {servers:?}\n{}\
             [[group.resource]]\nname = \"{group}-ip\"\ntype = \"floating_ip\"\naddress = \"{address}\"\n{}",
            self.keys, self.sections
        )
    }
}

fn groups(features: &Features<'_>) -> Vec<Group> {
    let start = |name: &str, number: u8, servers: &[&str]| {
        let mut group = Group::new(name, number, servers);
        if !features.has("health-ports") {
            return group;
        }
        let port = 62_000 + u16::from(number);
        group.service.parts.push(Part::HealthPort(port));
        group.member("health", &format!("type = \"health_port\"\nport = {port}"))
    };
    let mut groups = vec![web(start("web", 0, &TRIO), features)];
    let mut add = |feature: &str, group: Group| groups.extend(features.has(feature).then_some(group));

    let mut cache = start("cache", 1, &["lala", "momo", "kiki"]).key("prefer_healthy = [\"cache-answers\"]");
    cache.sections += &format!(
        "[[resource]]\nname = \"caches\"\ntype = \"exec\"\nstart = \"{}\"\nwait = false\ncardinality = \"uniform\"\n",
        cache.command()
    );
    cache.service.parts.push(Part::Instance("/opt/service.py cache ".to_owned()));
    cache.service.instances = Some("caches".to_owned());
    add("clone", cache.checked("caches", 1, 0));

    let container = "type = \"exec\"\nstart = \"/bin/sh /opt/container.sh pod 8102\"\nwait = false";
    add("container", start("pod", 2, &TRIO).runs(container));

    let needs =
        "start_dependencies = \"hard(web-app) pullup(web-app)\"\nstop_dependencies = \"hard(web-app)\"";
    let mut shop = start("shop", 3, &TRIO).key(needs).supervised(0);
    shop.service.needs = Some("web".to_owned());
    shop.service.rides_through = !features.has("quorum-stop");
    add("dependency", shop);

    add("exempt", start("jobs", 4, &["momo"]).supervised(0));

    let [up, down, status] = ["start", "stop", "status"].map(|verb| format!("{AGENT} {verb} legacy 8105"));
    let keys = format!(
        "type = \"exec\"\nstart = \"{up}\"\nstop = \"{down}\"\ncheck = \"{status}\"\ncheck_interval = \"1s\""
    );
    let mut legacy = start("legacy", 5, &["lala", "kiki", "momo"]).runs(&keys);
    legacy.service.restart_by_hand = Some(format!("{down}; {up}"));
    add("init-script", legacy);

    let mut erp = start("erp", 6, &TRIO).key("failover = \"manual\"").supervised(0);
    erp.service.manual_failover = true;
    add("manual-failover", erp);

    let agent =
        "type = \"ocf:chaos:daemon\"\nparameters = { name = \"mail\", port = 8107 }\ncheck_interval = \"1s\"";
    let mut mail = start("mail", 7, &TRIO).runs(agent);
    mail.service.rides_through = false;
    add("ocf", mail);
    groups
}

fn web(mut group: Group, features: &Features<'_>) -> Group {
    if features.has("failover-delay") {
        group = group.key("failover_delay = \"20s\"");
    }
    if features.has("quorum-stop") {
        group.service.rides_through = false;
        group = group.key("on_quorum_loss = \"stop\"");
    } else if features.has("quorum-freeze") {
        group = group.key("on_quorum_loss = \"freeze\"");
    }
    let slow = features.has("slow-start");
    group = group.supervised(if slow { 5 } else { 0 });
    if features.has("only-configures") {
        group.service.parts.push(Part::Address(SETTING));
        let keys = format!(
            "type = \"exec\"\nonly_configures = true\nstart = \"ip address replace {SETTING}/32 dev public\"\n\
             stop = \"ip address flush dev public to {SETTING}/32\""
        );
        group = group.member("setting", &keys);
    }
    group.checked("web-app", u8::from(!slow), 1)
}

fn describe(layout: &mut Layout, features: &Features<'_>) {
    layout.disk = features.has("store-disk").then_some(DiskUse::Store);
    layout.secrets.push(PASSWORD.to_owned());
    layout.services = groups(features).into_iter().map(|group| group.service).collect();
}

fn install(cluster: &Cluster, features: &Features<'_>) -> Result<(), String> {
    cluster.prepare_servers(&append("/opt/service.py", include_str!("service.py")))?;
    cluster.prepare_servers(&append("/opt/container.sh", CONTAINER))?;
    let agent = append(AGENT, include_str!("daemon.sh"));
    cluster.prepare_servers(&format!(
        "mkdir -p $(dirname {AGENT})\n{agent}sed -i 1d {AGENT}; chmod +x {AGENT}"
    ))?;
    if features.has("store-disk") {
        cluster.prepare_servers(&mount_own_disk("/var/lib/tasuki", "root"))?;
    }
    form_cluster(cluster, features, &groups(features).iter().map(Group::toml).collect::<String>())
}
