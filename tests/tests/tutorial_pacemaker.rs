//! Types `docs/migrate/from-pacemaker.md`, with real systemd, Corosync, Pacemaker and nginx.

use std::path::Path;

use tasuki_tests::tutorial::{PAIR_AND_WITNESS, Page, Site};

const PAIR: [&str; 2] = ["kiki", "lala"];
const DRY_RUN: &str = "tasuki config push --dry-run /etc/tasuki/cluster.toml";

/// Waits until a client is served, and returns the only server that has the address or runs nginx.
fn await_service(site: &Site) -> &'static str {
    let ask = || site.on_client("curl -fsm1 http://10.1.0.92/");
    site.on("kiki").until("a client is served", || ask().is_ok());
    let is_active =
        |name: &&str| site.on(name).is("ip address | grep -w 10.1.0.92 || systemctl is-active nginx");
    let active: Vec<&str> = PAIR.into_iter().filter(is_active).collect();
    assert_eq!(active, [ask().unwrap().as_str()]);
    active[0]
}

fn nginx_pid(site: &Site, name: &str) -> String {
    site.on(name).sh("systemctl show --value -p MainPID nginx").unwrap()
}

#[test]
fn a_pacemaker_pair_is_taken_over_and_given_back() {
    // Two elections of Pacemaker take too long for every run.
    if !Path::new("/usr/sbin/cibadmin").exists() {
        return println!("skipped, because pacemaker-cli-utils is not installed");
    }
    let site = match Site::boot(&PAIR_AND_WITNESS, &[]) {
        Ok(site) => site,
        Err(why) => return println!("skipped, because {why}"),
    };
    // The host may be busy, and the dry run is meant to be refused.
    let page = Page::read("migrate/from-pacemaker.md")
        .replace(
            "\ncat /etc/tasuki/cluster.toml",
            "\nsed -i '/^\\[cluster\\]/a detect = \"3s\"' /etc/tasuki/cluster.toml",
        )
        .replace(DRY_RUN, &format!("{DRY_RUN} 2>&1 | grep TSK-1651"));
    for name in PAIR {
        site.on(name).write("/root/resources.xml", &page.block("## The example", "xml"));
        site.on(name).write("/root/node.sh", include_str!("../pacemaker/node.sh"));
        site.on(name).sh("sh /root/node.sh && systemctl enable --now corosync pacemaker").unwrap();
    }
    let first = await_service(&site);
    site.on("kiki")
        .until("both nodes", || site.on("kiki").is("crm_mon --one-shot | grep 'Online:.* kiki lala'"));
    let untouched = nginx_pid(&site, first);

    site.type_section(&page, "## 1. ");
    let printed = site.type_section(&page, "## 2. ");
    let refusal = printed.lines().find(|line| line.contains("TSK-1651")).unwrap();
    assert!(refusal.contains("TSK-1402") && refusal.matches("TSK-").count() == 2, "{refusal}");
    assert_eq!(nginx_pid(&site, first), untouched);

    site.type_section(&page, "## 3. ");
    let owner = await_service(&site);
    assert!(PAIR.iter().all(|name| !site.on(name).is("pgrep -x pacemakerd || pgrep -x corosync")));
    site.type_section(&page, "## 4. ");
    assert_ne!(await_service(&site), owner);

    site.type_section(&page, "## The way back");
    await_service(&site);
    site.on("kiki").until("Pacemaker runs both", || {
        site.on("kiki").is("crm_resource --locate -r web-server | grep 'running on'")
    });
    assert!(!site.on("kiki").is("crm_mon --one-shot | grep -E 'Failed|unmanaged|DISABLED'"));
    assert!(PAIR.iter().all(|name| !site.on(name).is("pgrep -x tasuki")));
}
