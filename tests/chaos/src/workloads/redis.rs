//! The promotable Redis of `docs/services/ocf.md`, under the agent of Debian's `resource-agents`.

use std::net::Ipv4Addr;

use tasuki_tests::tutorial::{Page, THREE_SERVERS};

use super::{Features, PAIR, Workload, append, form_cluster};
use crate::{
    cluster::Cluster,
    layout::{Layout, Part, Protocol, RunLog, Service},
};

pub const WORKLOAD: Workload = Workload {
    name: "redis",
    hosts: &THREE_SERVERS,
    programs: &["/usr/bin/redis-server", "/usr/lib/ocf/resource.d/heartbeat/redis"],
    copied: &["/etc/redis"],
    features: &[],
    second_instance: "register instance; exec redis-server --bind 127.0.0.1 --port 6380 --hz 1",
    describe,
    install,
};

const SERVER: &str = "redis-server 0.0.0.0:6379";

fn describe(layout: &mut Layout, _: &Features<'_>) {
    layout.services.push(Service {
        instances: Some("cache".to_owned()),
        // The default `check_interval` and the agent's timeout.
        notices_hang: Some(120_000),
        check_interval: Some(60_000),
        rides_through: true,
        log: RunLog::new("cat /var/log/redis/redis-server.log", "Server initialized", "ready to exit"),
        ..Service::new("cache-main", &PAIR, Ipv4Addr::new(10, 1, 0, 93), Protocol::Redis)
            .with(Part::Instance(SERVER.to_owned()))
            .with(Part::Primary { process: SERVER.to_owned(), standby_file: String::new() })
    });
}

fn install(cluster: &Cluster, features: &Features<'_>) -> Result<(), String> {
    let names = THREE_SERVERS.map(|host| format!("10.1.0.{} {}", host.public, host.name));
    cluster.prepare_servers(&append("/etc/hosts", &names.join("\n")))?;
    cluster.prepare_servers(&append("/etc/redis/redis.conf", "bind 0.0.0.0\nprotected-mode no"))?;
    cluster.prepare_servers("install -d -o redis -g redis /var/lib/redis /var/log/redis")?;
    form_cluster(cluster, features, &Page::read("services/ocf.md").block("## Promotable resources", "toml"))
}
