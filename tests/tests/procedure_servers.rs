//! Types `docs/operate/servers.md` and the replacement of a witness, in a cluster with a mirrored disk.

use tasuki_tests::{
    systemd_container::SystemdContainer,
    tutorial::{HEALTHY, Host, PAIR_AND_WITNESS, Page, Site, THREE_SERVERS},
};

const PAIR: [&str; 2] = ["kiki", "lala"];
const DRIVE_BYTES: u64 = 64 << 20;

/// The cluster of the page's examples, with `web` on kiki. `None` after reporting a skip.
fn cluster(hosts: &[Host]) -> Option<Site> {
    let site = Site::boot_with_drives(hosts, &["/etc/nginx"], &["dev/sdb"], DRIVE_BYTES);
    let site = site.inspect_err(|why| println!("skipped, because {why}")).ok()?;
    let kiki = site.on("kiki");
    let sample = kiki.sh("cat /usr/share/doc/tasuki/examples/proxy.toml").unwrap();
    let (without_groups, _) = sample.split_once("# Runs on every server").unwrap();
    kiki.write("/etc/tasuki/cluster.toml", &without_groups.replace("\"proxies\"", "\"www\""));
    site.type_section(&Page::read("tutorials/proxy.md").replace("curl --fail", "true"), "## 3. ");
    for server in PAIR {
        site.on(server).sh("mkdir -p /var/lib/nginx /var/log/nginx /var/www/html").unwrap();
    }
    kiki.sh("echo hello >/var/www/html/index.html && systemctl enable --now nginx &&
             tasuki group add web --recipe nginx --virtual-ip 10.1.0.88 \
                 --directory /var/www --data-area /dev/sdb --yes")
        .unwrap();
    kiki.until("the cluster is healthy", || kiki.is(HEALTHY));
    Some(site)
}

fn nginx_pid(site: &Site) -> String {
    site.on("kiki").sh("systemctl show -P MainPID nginx | grep '^[1-9]'").unwrap()
}

fn fetch(site: &Site, url: &str) -> Option<String> {
    site.on_client(&format!("curl -fsm2 {url}")).ok()
}

/// Cuts kiki's power, and waits until lala serves the files.
fn fail_over(site: &mut Site, url: &str) {
    site.power_off("kiki");
    site.on("lala").until("lala serves", || fetch(site, url).is_some_and(|page| page == "hello"));
}

fn assert_all_paths_normal(server: &SystemdContainer) {
    let both_normal = "tasuki status | grep -E '^lala +up .*Normal.*Normal'";
    server.until("both paths are normal", || server.is(both_normal));
}

#[test]
fn a_server_is_added_and_removed() {
    const SECTION: &str = "## Add or remove";
    let Some(mut site) = cluster(&[PAIR_AND_WITNESS.as_slice(), &THREE_SERVERS[2..]].concat()) else {
        return;
    };
    let (page, pid) = (Page::read("operate/servers.md"), nginx_pid(&site));
    let (kiki, momo) = (site.on("kiki"), site.on("momo"));
    site.type_block(&page, SECTION, 0);
    site.type_block(&page, SECTION, 1);
    kiki.until("momo votes", || kiki.is("tasuki status | grep '3 of 3 voters are up'"));

    let group = "[[group]]\nname = \"mail\"\nservers = [\"momo\", \"lala\"]\n\
                 [[group.resource]]\nname = \"mail-ip\"\ntype = \"floating_ip\"\naddress = \"10.1.0.90\"\n";
    kiki.typed("cd /root && { tasuki config show; cat; } >new.toml && tasuki config push new.toml", group)
        .unwrap();
    kiki.sh("tasuki --idempotent group start mail").unwrap();
    momo.until("momo runs a group", || momo.is("ip address | grep -w 10.1.0.90"));

    site.type_block(&page, SECTION, 2);
    site.type_block(&page, SECTION, 3);
    kiki.until("the group has moved", || site.on("lala").is("ip address | grep -w 10.1.0.90"));
    assert!(!momo.is("ip address | grep -w 10.1.0.90 || pgrep -x tasuki || test -e /var/lib/tasuki"));
    assert!(!kiki.is("tasuki server list | grep momo"));
    kiki.until("the cluster is healthy", || kiki.is(HEALTHY));
    assert_eq!(nginx_pid(&site), pid);
    fail_over(&mut site, "http://10.1.0.88/");
}

#[test]
fn both_networks_are_renumbered_under_a_mirrored_service() {
    const SECTION: &str = "## Renumber servers";
    /// Writes rising numbers to the mirrored disk, and records each outside it once it is durable.
    const WRITER: &str = "n=0; until [ -e /run/enough ]; do n=$((n + 1)); \
        echo $n | dd of=/var/www/html/numbers oflag=append conv=notrunc,fsync status=none; \
        echo $n >>/run/written; sleep 0.1; done; touch /run/ended";
    let Some(mut site) = cluster(&PAIR_AND_WITNESS) else { return };
    let (page, pid, kiki) = (Page::read("operate/servers.md"), nginx_pid(&site), site.on("kiki"));
    kiki.sh("tasuki cluster certificate mei --role viewer --out /root/mei").unwrap();
    kiki.write("/root/writer", WRITER);
    kiki.sh("systemd-run sh -e /root/writer").unwrap();
    site.client().ip("address add 10.2.0.1/24 dev public\n").unwrap();

    site.type_block(&page, SECTION, 0);
    site.type_block(&page, SECTION, 1);
    assert_all_paths_normal(kiki);
    site.type_block(&page, SECTION, 2);
    // Otherwise the check warns of a closed port, but only after the next probe.
    kiki.until("the primary listens at its new address", || kiki.is("ss -Htln | grep 192.168.7.1:29051"));
    kiki.until("the cluster is healthy", || kiki.is(HEALTHY));
    kiki.until("the disk replicates to the new address", || kiki.is("ss -Htn | grep 192.168.7.2:29051"));

    site.type_block(&page, SECTION, 3);
    site.type_block(&page, SECTION, 4);
    kiki.until("the new virtual IP answers", || fetch(&site, "http://10.2.0.88/").is_some());
    assert_eq!(fetch(&site, "http://10.1.0.88/"), None);
    site.type_block(&page, SECTION, 5);
    let remote_status = "tasuki --address 10.2.0.85 --identity /root/mei cluster status";
    assert!(!kiki.is(remote_status), "the page need not ask for a rotation any more");
    for block in 6..=8 {
        site.type_block(&page, SECTION, block);
    }
    assert_all_paths_normal(kiki);
    site.type_block(&page, SECTION, 9);
    kiki.sh(remote_status).unwrap();
    kiki.until("the cluster is healthy", || kiki.is(HEALTHY));
    assert_eq!(nginx_pid(&site), pid);

    // The failover needs the witness and the replica, both at their new addresses.
    kiki.sh("touch /run/enough").unwrap();
    kiki.until("the writer has ended without an error", || kiki.is("test -e /run/ended"));
    let written = kiki.sh("cat /run/written").unwrap();
    fail_over(&mut site, "http://10.2.0.88/");
    assert_eq!(fetch(&site, "http://10.2.0.88/numbers"), Some(written));
}

#[test]
fn a_dismantled_cluster_leaves_its_service_running() {
    let Some(site) = cluster(&PAIR_AND_WITNESS) else { return };
    site.on("kiki").write("/var/www/html/new", "only on the mirrored disk");
    let printed = site.type_section(&Page::read("operate/servers.md"), "## Dismantle");
    assert!(printed.contains("UpToDate") && printed.contains("www.registry is whole"), "{printed}");
    assert_eq!(fetch(&site, "http://10.1.0.88/new").as_deref(), Some("only on the mirrored disk"));
    for Host { name, .. } in PAIR_AND_WITNESS {
        let left =
            "pgrep -a tasuki; ls /etc/systemd/system/*.wants | grep tasuki; find /etc /var -name '*.key'";
        assert_eq!(site.on(name).sh(left).unwrap(), "", "on {name}");
    }
    assert!(!site.on("lala").is("ip address | grep -w 10.1.0.88"));
    site.on("kiki")
        .sh("systemctl is-enabled nginx && umount /var/www && mount -a && test -e /var/www/html/new")
        .unwrap();
}

#[test]
fn a_witness_is_replaced() {
    const SECTION: &str = "### Reinstall, replace";
    let Some(mut site) = cluster(&PAIR_AND_WITNESS) else { return };
    let (page, pid) = (Page::read("install/two-nodes.md"), nginx_pid(&site));
    site.type_block(&page, SECTION, 0);
    site.power_off("ruru");
    site.power_on_replacement("ruru");
    site.type_block(&page, SECTION, 1);
    assert_eq!(nginx_pid(&site), pid);
    fail_over(&mut site, "http://10.1.0.88/");
}
