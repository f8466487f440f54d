//! Types `docs/services/names.md` and `docs/services/ride-through.md`, on machines with systemd.

use tasuki_tests::{
    needs::{missing_program, skips},
    tutorial::{HEALTHY, PAIR_AND_WITNESS, Page, Site},
};

const PAIR: [&str; 2] = ["kiki", "lala"];

/// A pair and a witness, with a group for each name and virtual IP. `None` after reporting a skip.
fn form(groups: &[(&str, &str)]) -> Option<Site> {
    let site =
        Site::boot(&PAIR_AND_WITNESS, &[]).inspect_err(|why| println!("skipped, because {why}")).ok()?;
    let sample = site.on("kiki").sh("cat /usr/share/doc/tasuki/examples/proxy.toml").unwrap();
    let mut config = sample.split_once("# Runs on every server").unwrap().0.to_owned();
    for (name, address) in groups {
        config += &format!(
            "[[group]]\nname = \"{name}\"\nservers = {PAIR:?}\n\
             [[group.resource]]\nname = \"{name}-ip\"\ntype = \"floating_ip\"\naddress = \"{address}\"\n"
        );
    }
    site.on("kiki").write("/etc/tasuki/cluster.toml", &config);
    site.type_section(&Page::read("tutorials/proxy.md").replace("curl --fail", "true"), "## 3. ");
    Some(site)
}

fn await_success(site: &Site, server: &str, command: &str) {
    site.on(server).until(command, || site.on(server).is(command));
}

#[test]
fn the_cluster_answers_dns_queries_on_either_server() {
    if skips(missing_program(&["dig"])) {
        return;
    }
    let Some(site) = form(&[("names", "10.1.0.53"), ("webshop", "10.1.0.88")]) else { return };
    let setting = Page::read("services/names.md").block("## Enable DNS", "sh");
    for server in PAIR {
        site.on(server).write("/etc/default/tasuki", &setting);
        site.on(server).sh("systemctl restart tasuki").unwrap();
        await_success(&site, server, HEALTHY);
    }
    for server in PAIR {
        site.on(server).sh(&format!("tasuki --idempotent group move names --to {server}")).unwrap();
        for (query, answer) in [
            ("webshop.ha.example.com", "10.1.0.88"),
            ("+tcp lala.ha.example.com", "10.1.0.86"),
            ("ns.ha.example.com", "10.1.0.53"),
        ] {
            let dig = || site.on_client(&format!("dig +short {query} @10.1.0.53"));
            site.on(server).until(query, || dig().is_ok_and(|printed| printed == answer));
        }
    }
}

#[test]
fn no_group_is_taken_from_a_server_during_its_announced_pause() {
    let Some(site) = form(&[("webshop", "10.1.0.88")]) else { return };
    let hooks = Page::read("services/ride-through.md").block("## Announce a pause", "sh");
    let (before, after) = hooks.split_once('\n').unwrap();
    let (kiki, lala) = (site.on("kiki"), site.on("lala"));
    let has_address = "ip address | grep -w 10.1.0.88";
    await_success(&site, "kiki", has_address);

    kiki.sh(before).unwrap();
    // The switch drops kiki's traffic, and its links stay up.
    site.client().ip("link set p85 nomaster\nlink set i1 nomaster\n").unwrap();
    // Without the pause, lala would have had the group for several seconds by then.
    await_success(&site, "lala", "tasuki status | grep -E 'silent for (1[2-9]|2[0-9])s'");
    assert!(!lala.is(has_address));
    site.client().ip("link set p85 master public\nlink set i1 master interconnect\n").unwrap();
    await_success(&site, "kiki", "journalctl -u tasuki | grep 'has resumed its groups'");
    await_success(&site, "kiki", has_address);

    kiki.sh(after).unwrap();
    assert!(!kiki.sh("tasuki status").unwrap().contains("pause"));
    assert!(!lala.is(has_address));
}
