//! The cluster's names over DNS, asked by `dig` and by the system's own resolver, in a network of their own.

use std::{fs, process::Command, sync::Arc};

use nix::{
    mount::{MsFlags, mount},
    sched::{CloneFlags, unshare},
};
use tasuki_core::{
    ids::Lineage,
    registry::{Author, Command as Change},
};
use tasuki_net::names::{NameSettings, serve};
use tokio::{runtime::Builder, sync::watch, task::spawn_blocking};

use crate::support::Registry;

const CONFIG: &str = r#"
[cluster]
name = "orders"

[[network]]
name = "public"
subnet = "10.53.0.0/24"
use = "public"

[[network]]
name = "inter"
subnet = "10.54.0.0/24"
use = "interconnect"

[[heartbeat]]
kind = "lan"
network = "inter"

[[server]]
name = "kiki"
addresses = { public = "10.53.0.1", inter = "10.54.0.1" }
[[server]]
name = "lala"
addresses = { public = "10.53.0.2", inter = "10.54.0.2" }

[[group]]
name = "WebShop"
servers = ["kiki", "lala"]
[[group.resource]]
name = "address"
type = "floating_ip"
address = "10.53.0.80"

[[group]]
name = "batch"
servers = ["kiki", "lala"]
[[group.resource]]
name = "job"
type = "exec"
start = "/bin/true"

[[resource]]
name = "net"
type = "network"
subnet = "10.53.0.0/24"
"#;

/// The registry of a cluster with names of every kind.
pub fn registry() -> Registry {
    let scans: String = (91..94)
        .map(|n| {
            format!("[[resource]]\nname = \"scan{n}\"\ntype = \"scan_vip\"\naddress = \"10.53.0.{n}\"\nnetwork = \"net\"\n")
        })
        .collect();
    let config = tasuki_config::parse(&format!("{CONFIG}{scans}"), "names.toml");
    let config = config.unwrap_or_else(|errors| panic!("{errors}")).config;
    let mut registry = Registry::default();
    let first =
        Change::Initialise { lineage: Lineage::new("l1"), config, founder: "kiki".into(), text: None };
    registry.must(Author::Operator("root".into()), None, first);
    registry
}

/// Its command line, if it can be run.
fn answers(program: &str) -> bool {
    Command::new(program).arg("-v").output().is_ok()
}

/// A program's joined output lines and exit status.
fn output_of(line: &str) -> String {
    let args: Vec<&str> = line.split(' ').collect();
    let output = Command::new(args[0]).args(&args[1..]).output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

fn dig(question: &str) -> String {
    output_of(&format!("dig +time=20 +tries=1 @10.53.0.53 {question}"))
}

/// Gives this thread and its children a private network and resolver configuration.
fn apart(resolver: &std::path::Path) {
    unshare(CloneFlags::CLONE_NEWNET | CloneFlags::CLONE_NEWNS).unwrap();
    let nothing = None::<&str>;
    mount(nothing, "/", nothing, MsFlags::MS_REC | MsFlags::MS_PRIVATE, nothing).unwrap();
    mount(Some(resolver), "/etc/resolv.conf", nothing, MsFlags::MS_BIND, nothing).unwrap();
    for line in ["link set lo up", "addr add 10.53.0.53/24 dev lo"] {
        assert!(Command::new("ip").args(line.split(' ')).status().unwrap().success());
    }
}

fn ask() {
    // The client knows no other name server.
    for (question, answer) in [
        ("+short kiki.ha.example", "10.53.0.1"),
        ("+short webshop.HA.example", "10.53.0.80"),
        ("+short +tcp webshop.ha.example", "10.53.0.80"),
        ("+short ns.ha.example", "10.53.0.53"),
        ("+short ha.example NS", "ns.ha.example."),
        ("+short kiki.ha.example AAAA", ""),
        ("+short nobody.ha.example", ""),
    ] {
        assert_eq!(dig(question), answer, "{question}");
    }
    for (question, parts) in [
        ("kiki.ha.example", &["status: NOERROR", "flags: qr aa", "kiki.ha.example. 10 IN A 10.53.0.1"][..]),
        // A name without records of a type differs from a missing name.
        ("kiki.ha.example AAAA", &["status: NOERROR", "ANSWER: 0", "ha.example. 10 IN SOA ns.ha.example."]),
        ("nobody.ha.example", &["status: NXDOMAIN", "ha.example. 10 IN SOA ns.ha.example."]),
        ("batch.ha.example", &["status: NXDOMAIN"]),
        ("kiki.other.example", &["status: REFUSED"]),
        ("+edns=1 +noednsnegotiation kiki.ha.example", &["status: BADVERS", "ANSWER: 0"]),
        ("+dnssec kiki.ha.example", &["status: NOERROR", "flags: do"]),
        ("version.bind TXT CH", &["status: REFUSED", "QUERY: 1"]),
        ("ha.example SOA", &["status: NOERROR", "ANSWER: 1"]),
    ] {
        let answer = dig(question);
        assert!(parts.iter().all(|part| answer.contains(part)), "{question}: {answer}");
    }
    // Every reply has all addresses, in rotating order.
    let answers: Vec<String> = (0..3).map(|_| dig("+short orders-scan.ha.example")).collect();
    let firsts: std::collections::BTreeSet<&str> =
        answers.iter().map(|turn| turn.split(' ').next().unwrap()).collect();
    assert!(firsts.len() == 3 && answers.iter().all(|turn| turn.split(' ').count() == 3), "{answers:?}");
    assert_eq!(output_of("getent ahostsv4 webshop.ha.example").split(' ').next(), Some("10.53.0.80"));
    assert_eq!(output_of("getent hosts lala"), "10.53.0.2 lala.ha.example", "in the domain that is searched");
}

#[test]
fn servers_groups_and_the_cluster_have_names_that_programs_find() {
    if !nix::unistd::geteuid().is_root() || !answers("dig") {
        println!("skipped, because this needs root and `dig` (Debian: bind9-dnsutils)");
        return;
    }
    let registry = registry();
    let dir = tempfile::tempdir().unwrap();
    let resolver = dir.path().join("resolv.conf");
    fs::write(&resolver, "nameserver 10.53.0.53\nsearch ha.example\n").unwrap();
    // Network namespaces are per thread.
    let asked = std::thread::spawn(move || {
        apart(&resolver);
        let runtime = Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let settings = NameSettings::parse("ha.example 10.53.0.53").unwrap().unwrap();
            let (_keeps, registry) = watch::channel(Arc::new(registry.0));
            tokio::select! {
                biased; // it listens before the first query
                () = serve(settings, registry) => unreachable!(),
                asked = async { spawn_blocking(ask).await } => asked.unwrap(),
            }
        });
    });
    asked.join().unwrap();
}
