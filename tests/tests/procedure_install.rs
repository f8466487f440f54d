//! Types the commands that set a machine up, from `docs/install/deploy.md`, `docs/automate/automation.md` and
//! `docs/observe/notifications.md`.

use serde_json::Value;
use tasuki_tests::tutorial::{HEALTHY, Host, Page, Site, THREE_SERVERS};

const SAMPLE: &str = "/usr/share/doc/tasuki/examples/three-servers.toml";

/// Machines with nginx, whose page is the machine's name. `None` after reporting a skip.
fn machines(hosts: &[Host]) -> Option<Site> {
    let site =
        Site::boot(hosts, &["/etc/nginx"]).inspect_err(|why| println!("skipped, because {why}")).ok()?;
    let install =
        "mkdir -p /var/lib/nginx /var/log/nginx /var/www/html && hostname >/var/www/html/index.html";
    for host in hosts {
        site.on(host.name).sh(install).unwrap();
    }
    Some(site)
}

fn await_serving(site: &Site, address: &str, name: &str) {
    let fetch = format!("curl -fsm2 http://{address}/");
    site.on(name).until("it serves", || site.on_client(&fetch).is_ok_and(|server| server == name));
}

/// Runs the `join` command that a command on kiki prints, and starts Tasuki.
fn join(site: &Site, name: &str, invitation: &str) {
    let join = site.on("kiki").sh(&format!("{invitation} | grep -o 'tasuki cluster join.*'")).unwrap();
    site.on(name).sh(&format!("{join} && systemctl enable --now tasuki")).unwrap();
}

#[test]
fn three_servers_form_a_cluster() {
    let Some(mut site) = machines(&THREE_SERVERS) else { return };
    let (page, kiki) = (Page::read("install/deploy.md"), site.on("kiki"));
    kiki.sh(&format!("cp {SAMPLE} /etc/tasuki/cluster.toml")).unwrap();
    let printed = site.type_block_on("kiki", &page, "## Form the cluster", 0);
    let token = printed.split_whitespace().find(|word| word.starts_with("tasuki1.")).unwrap();
    site.type_block_on("lala", &page.replace("tasuki1.…", token), "## Form the cluster", 1);
    join(&site, "momo", "tasuki cluster token --server momo");
    kiki.until("the cluster is healthy", || kiki.is(HEALTHY));
    await_serving(&site, "10.1.0.88", "kiki");
    site.power_off("kiki");
    await_serving(&site, "10.1.0.88", "lala");
}

#[test]
fn a_single_server_is_installed_without_a_package_and_opened() {
    /// Turns the machine's Tasuki into a checkout in `/root` that has been built.
    const CHECK_OUT: &str = "set -e; cd /root; mkdir -p target/release deploy/systemd
        for name in tasuki tasuki-guard; do
            touch target/release/$name; mount --bind /usr/bin/$name target/release/$name
            umount /usr/bin/$name; rm /usr/bin/$name
        done
        mv /usr/lib/systemd/system/tasuki* deploy/systemd
        rm -r /usr/lib/tmpfiles.d/tasuki.conf /etc/tasuki /var/lib/tasuki; systemctl daemon-reload";
    const SERVICES: &str = "[[group]]\nname = \"web\"\n\
                            [[group.resource]]\nname = \"web-nginx\"\ntype = \"systemd\"\nunit = \"nginx.service\"\n";
    let Some(site) = machines(&THREE_SERVERS[..2]) else { return };
    let (page, kiki) = (Page::read("install/deploy.md"), site.on("kiki"));
    kiki.sh(CHECK_OUT).unwrap();
    site.type_block_on("kiki", &page, "## Install", 1);

    kiki.write("/root/services.toml", SERVICES);
    let block = page.block("## A single server", "sh");
    let (at_first, later) = block.trim_end().rsplit_once('\n').unwrap();
    kiki.sh(&format!("set -e; cd /root; {at_first}")).unwrap();
    await_serving(&site, "10.1.0.85", "kiki");
    assert_eq!(kiki.sh("ss -Htulnp | grep tasuki | grep -vF 127.0.0.1: || true").unwrap(), "");

    let nginx_pid = || kiki.sh("systemctl show -P MainPID nginx").unwrap();
    let before = nginx_pid();
    println!("{}", kiki.sh(later).unwrap());
    join(&site, "lala", "tasuki server add lala --at public=10.1.0.86 --at interconnect=192.168.0.2");
    kiki.until("lala is up", || kiki.is("tasuki status | grep -E '^lala +up'"));
    assert_eq!(nginx_pid(), before);
}

#[test]
fn a_script_founds_a_cluster_and_can_be_repeated() {
    let Some(site) = machines(&THREE_SERVERS[..1]) else { return };
    let (page, kiki) = (Page::read("automate/automation.md"), site.on("kiki"));
    kiki.sh(&format!("cp {SAMPLE} /root/cluster.toml")).unwrap();
    let has_changed = || {
        let printed = site.type_block_on("kiki", &page, "# Automation", 0);
        let push: Value = serde_json::from_str(&printed[printed.find('{').unwrap()..]).unwrap();
        push["changed"].as_bool().unwrap()
    };
    has_changed();
    await_serving(&site, "10.1.0.88", "kiki");
    assert!(!has_changed());
    kiki.sh("sed -i 's/the web site/the shop/' /root/cluster.toml").unwrap();
    assert!(has_changed() && kiki.is("tasuki config show | grep 'the shop'"));

    kiki.sh("sed -i '/^\\[\\[group\\]\\]/,$d' /root/cluster.toml").unwrap();
    let refusal = kiki.sh(&format!("set -e; cd /root; {}", page.block("# Automation", "sh"))).unwrap_err();
    assert!(refusal.contains("TSK-1983"), "{refusal}");
    await_serving(&site, "10.1.0.88", "kiki");
}

#[test]
fn the_mail_token_is_renewed_and_removed_before_it_expires() {
    const SECTION: &str = "/etc/tasuki/mail-token.curl";
    let Some(site) = machines(&THREE_SERVERS[..1]) else { return };
    let (page, kiki) = (Page::read("observe/notifications.md"), site.on("kiki"));
    // nginx stands in for the provider.
    let request =
        page.block(SECTION, "text").replace("https://login.microsoftonline.com", "http://127.0.0.1:8080");
    kiki.write("/etc/tasuki/mail-token.curl", &request);
    kiki.write("/usr/local/sbin/tasuki-mail-token", &page.block(SECTION, "sh"));
    let renews_with = |answer: &str| {
        kiki.write(
            "/etc/nginx/conf.d/provider.conf",
            &format!("server {{ listen 127.0.0.1:8080; return {answer}; }}"),
        );
        kiki.sh("systemctl reset-failed && systemctl restart nginx").unwrap();
        kiki.is("chmod +x /usr/local/sbin/tasuki-mail-token && /usr/local/sbin/tasuki-mail-token")
    };
    let token = || kiki.sh("stat -c %a /etc/tasuki/mail.token && cat /etc/tasuki/mail.token").ok();

    for name in ["first", "second"] {
        assert!(renews_with(&format!("200 '{{\"access_token\": \"{name}\"}}'")));
        assert_eq!(token(), Some(format!("600\nBearer {name}")));
    }
    for failure in ["401", "200 '{\"error\": \"invalid_client\"}'", "200 ''"] {
        assert!(!renews_with(failure), "{failure}");
        assert_eq!(token().as_deref(), Some("600\nBearer second"), "{failure}");
    }
    kiki.sh("touch -d '50 minutes ago' /etc/tasuki/mail.token").unwrap();
    assert!(!renews_with("401"));
    assert_eq!(token(), None);
}
