//! Types `docs/tutorials/proxy.md` and `docs/migrate/from-keepalived.md`, with real systemd, HAProxy and keepalived.

use std::{path::Path, process::Stdio};

use tasuki_tests::{
    hosts::{baselines::has_keepalived, program},
    tutorial::{PAIR_AND_WITNESS, Page, Site},
};

const PAIR: [&str; 2] = ["kiki", "lala"];

/// The machines, with HAProxy running as its package leaves it.
fn site() -> Option<Site> {
    let site = Site::boot(&PAIR_AND_WITNESS, &["/etc/haproxy", "/var/lib/haproxy"]);
    let site = site.inspect_err(|why| println!("skipped, because {why}")).ok()?;
    for name in PAIR {
        site.on(name).sh("systemctl enable --now haproxy").unwrap();
    }
    Some(site)
}

fn holders(site: &Site) -> Vec<&'static str> {
    PAIR.into_iter().filter(|name| site.on(name).is("ip address | grep -w 10.1.0.88")).collect()
}

fn await_holder(site: &Site, name: &str) {
    site.on(name).until("it alone has the address", || holders(site) == [name]);
}

fn proxy_pid(site: &Site, name: &str) -> String {
    site.on(name).sh("systemctl show --value -p MainPID haproxy").unwrap()
}

#[test]
fn the_address_follows_a_healthy_proxy() {
    let Some(site) = site() else { return };
    site.client().ip("address add 10.1.0.21/24 dev public\naddress add 10.1.0.22/24 dev public\n").unwrap();
    let mut application = site.client().command(program().unwrap());
    application.args(["__demo-http", "--listen", "0.0.0.0:8080"]).stdout(Stdio::null()).stderr(Stdio::null());
    let mut application = application.spawn().unwrap();
    let page = Page::read("tutorials/proxy.md");
    for section in ["## 1. ", "## 2. ", "## 3. "] {
        site.type_section(&page, section);
    }
    let answers = |name: &str| site.on(name).is("curl -fsm1 http://127.0.0.1:8404/healthz");
    site.on("lala").until("both proxies answer", || PAIR.into_iter().all(answers));

    let hung = proxy_pid(&site, "kiki");
    let printed = site.type_section(&page, "## 4. ");
    assert!(printed.contains("`haproxy-answers` to pass, but"), "{printed}");
    site.on("kiki").until("the hung proxy is replaced", || answers("kiki"));
    assert_ne!(proxy_pid(&site, "kiki"), hung);
    site.type_section(&page, "## 5. ");

    // Without any proxy the address stays up, and it goes to the first that returns.
    site.on("kiki").sh("tasuki resource stop haproxy").unwrap();
    site.on("kiki").until("one server has the address", || holders(&site).len() == 1);
    site.on("kiki").sh("tasuki resource start haproxy --on lala").unwrap();
    await_holder(&site, "lala");

    // The guard of a server that is cut off removes the address, and spares the proxy.
    site.on("kiki").sh("tasuki resource start haproxy --on kiki").unwrap();
    let spared = proxy_pid(&site, "lala");
    site.on("lala").sh("ip link set public down; ip link set interconnect down").unwrap();
    await_holder(&site, "kiki");
    site.on("kiki").until("a client is served", || site.on_client("curl -fsm1 http://10.1.0.88/").is_ok());
    assert_eq!(proxy_pid(&site, "lala"), spared);
    drop(site);
    application.wait().unwrap();
}

#[test]
fn a_keepalived_pair_is_taken_over_and_given_back() {
    if !has_keepalived() || !Path::new("/lib/systemd/system/keepalived.service").exists() {
        println!("skipped, because keepalived is not installed");
        return;
    }
    let Some(site) = site() else { return };
    // The host may be busy.
    let page = Page::read("migrate/from-keepalived.md").replace(
        "\ncat /etc/tasuki/cluster.toml",
        "\nsed -i '/^\\[cluster\\]/a detect = \"3s\"' /etc/tasuki/cluster.toml",
    );
    let config = page.block("## The example", "text");
    for (name, priority) in [("kiki", "priority 101"), ("lala", "priority 100")] {
        site.on(name).write("/etc/keepalived/keepalived.conf", &config.replace("priority 101", priority));
        site.on(name).sh("systemctl enable --now keepalived").unwrap();
    }
    let untouched = proxy_pid(&site, "lala");
    site.type_section(&page, "## 1. ");
    site.type_section(&page, "## 2. ");
    await_holder(&site, "kiki");
    assert!(site.on("kiki").is("tasuki group status front | grep '^front *Offline'"));

    site.type_section(&page, "## 3. ");
    site.on("kiki").until("keepalived has ended", || !site.on("kiki").is("pgrep -x keepalived"));
    assert_eq!(holders(&site), ["kiki"]);
    site.type_section(&page, "## 4. ");
    assert_eq!(holders(&site), ["kiki"]);

    site.type_section(&page, "## The way back");
    await_holder(&site, "kiki");
    assert_eq!(proxy_pid(&site, "lala"), untouched);
}
