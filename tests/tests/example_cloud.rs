//! Types `docs/tutorials/cloud.md`.

use tasuki_tests::tutorial::{Host, Page, Site};

const HOSTS: [Host; 4] = [
    Host { name: "kiki", public: 85, interconnect: None },
    Host { name: "lala", public: 86, interconnect: None },
    Host { name: "momo", public: 87, interconnect: None },
    Host { name: "ruru", public: 10, interconnect: None },
];
const INSTALLED: [&str; 5] = ["/etc/haproxy", "/etc/nginx", "/var/lib/nginx", "/var/log/nginx", "/var/www"];

#[test]
fn haproxy_follows_the_group_as_the_page_says() {
    let page = Page::read("tutorials/cloud.md");
    let sample = include_str!("../../deploy/samples/load-balancer.toml");
    assert!(sample.contains(page.block("## 2. ", "toml").trim()), "the page shows the sample's group");
    let mut site = match Site::boot(&HOSTS, &INSTALLED) {
        Ok(site) => site,
        Err(why) => return println!("skipped, because {why}"),
    };
    site.type_section(&page, "## 1. ");
    site.type_section(&page, "## 2. ");
    let printed = site.type_section(&page, "## 3. ");
    assert!(printed.ends_with("active\nstandby\nkiki\n"), "{printed}");
    let printed = site.type_section(&page, "## 4. ");
    assert!(printed.ends_with("\nlala\n"), "{printed}");
    let kiki = site.on("kiki");
    kiki.until("three voters", || kiki.is("tasuki cluster status | grep -q '3 of 3 voters'"));
    site.power_off("lala");
    let failover = "until curl -sf -m 1 http://10.1.0.10/ | grep -e kiki -e momo; do sleep 0.2; done";
    site.on_client(&format!("timeout 120 sh -c '{failover}'")).unwrap();
}
