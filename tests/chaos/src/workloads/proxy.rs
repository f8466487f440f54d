//! `docs/tutorials/proxy.md`: HAProxy on two servers, and a virtual IP that follows a healthy one.

use tasuki_tests::tutorial::{PAIR_AND_WITNESS, Page};

use super::{ADDRESS, Features, PAIR, Workload, start_cluster};
use crate::{
    cluster::Cluster,
    layout::{Layout, Part, Protocol, RunLog, Service},
};

pub const WORKLOAD: Workload = Workload {
    name: "proxy",
    hosts: &PAIR_AND_WITNESS,
    programs: &["/usr/sbin/haproxy"],
    copied: &["/etc/haproxy", "/var/lib/haproxy"],
    features: &[],
    second_instance: r"printf 'global\nnbthread 1\nfrontend second\nbind 127.0.0.1:8199\n' >haproxy.cfg
        register instance; exec haproxy -db -n 10 -f haproxy.cfg",
    describe,
    install,
};

pub fn page() -> Page {
    let page = Page::read("tutorials/proxy.md");
    page.replace(
        "until tasuki check; do sleep 1; done\n# a client\ncurl --fail --retry 3 http://10.1.0.88/\n",
        "",
    )
}

fn describe(layout: &mut Layout, _: &Features<'_>) {
    layout.services.push(Service {
        instances: Some("haproxy".to_owned()),
        monitor: Some("haproxy-answers".to_owned()),
        notices_hang: Some(4_000),
        check_interval: Some(1_000),
        rides_through: true,
        restart_by_hand: Some("systemctl restart haproxy".to_owned()),
        reload_by_hand: Some("systemctl reload haproxy".to_owned()),
        log: RunLog::new("journalctl --merge --unit haproxy", "Started haproxy", "Deactivated successfully"),
        ..Service::new("front", &PAIR, ADDRESS, Protocol::Http { port: 80 })
            .with(Part::Instance("/usr/sbin/haproxy -Ws ".to_owned()))
    });
}

fn install(cluster: &Cluster, features: &Features<'_>) -> Result<(), String> {
    cluster.on_switch("ip address add 10.1.0.21/24 dev public; ip address add 10.1.0.22/24 dev public");
    let page = page();
    cluster.type_section(&page, "## 1. ")?;
    cluster.type_section(&page, "## 2. ")?;
    start_cluster(cluster, features, &page)
}
