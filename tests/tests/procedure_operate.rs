//! Types the commands for a running cluster, from `docs/operate/`, `docs/observe/` and `docs/automate/`, on three
//! servers with nginx.

use serde_json::Value;
use tasuki_tests::{
    systemd_container::SystemdContainer,
    tutorial::{HEALTHY, Host, Page, Site, THREE_SERVERS},
};

const MAIL: &str = "\n[[group]]\nname = \"mail\"\nservers = [\"momo\", \"lala\"]\n\
                    [[group.resource]]\nname = \"mail-ip\"\ntype = \"floating_ip\"\naddress = \"10.1.0.90\"\n";

/// `None` after reporting a skip.
fn machines() -> Option<Site> {
    let site = Site::boot(&THREE_SERVERS, &["/etc/nginx"]);
    let site = site.inspect_err(|why| println!("skipped, because {why}")).ok()?;
    for Host { name, .. } in THREE_SERVERS {
        install_nginx(site.on(name));
    }
    Some(site)
}

/// The site's page is the server's name.
fn install_nginx(server: &SystemdContainer) {
    server
        .sh("mkdir -p /var/lib/nginx /var/log/nginx /var/www/html && hostname >/var/www/html/index.html")
        .unwrap();
}

/// Forms the cluster of `three-servers.toml`, after `edit`.
fn form(site: &Site, edit: impl Fn(&str) -> String) {
    let kiki = site.on("kiki");
    let sample = kiki.sh("cat /usr/share/doc/tasuki/examples/three-servers.toml").unwrap();
    kiki.write("/root/cluster.toml", &edit(&sample));
    kiki.sh("tasuki cluster init --config /root/cluster.toml --server kiki && systemctl enable --now tasuki")
        .unwrap();
    join_the_others(site);
}

fn join_the_others(site: &Site) {
    let kiki = site.on("kiki");
    kiki.until("kiki leads", || kiki.is("tasuki status | grep 'led by kiki'"));
    for name in ["lala", "momo"] {
        let join =
            kiki.sh(&format!("tasuki cluster token --server {name} | grep -o 'tasuki cluster join.*'"));
        site.on(name).sh(&format!("{} && systemctl enable --now tasuki", join.unwrap())).unwrap();
    }
    kiki.until("the cluster is healthy", || kiki.is(HEALTHY));
}

fn cluster() -> Option<Site> {
    machines().inspect(|site| form(site, |sample| format!("{sample}{MAIL}")))
}

/// The server that answers at the virtual IP.
fn serving(site: &Site) -> Option<String> {
    site.on_client("curl -fsm2 http://10.1.0.88/").ok()
}

fn await_serving(site: &Site, name: &str) {
    site.on(name).until("it serves", || serving(site).is_some_and(|server| server == name));
}

/// The lines of a section's first shell block, for a test that looks at the cluster after each of them.
fn commands<const N: usize>(page: &Page, heading: &str) -> [String; N] {
    let block = page.block(heading, "sh");
    let lines = block.lines().filter(|line| !line.starts_with('#')).map(str::to_owned);
    lines.collect::<Vec<_>>().try_into().unwrap()
}

fn run(server: &SystemdContainer, command: &str) -> String {
    let printed =
        server.sh(&format!("cd /root; {command}")).unwrap_or_else(|error| panic!("{command}\n{error}"));
    println!("{command}\n{printed}");
    printed
}

#[test]
fn the_daily_tasks_do_what_their_pages_say() {
    let Some(site) = cluster() else { return };
    let (page, kiki) = (Page::read("operate/daily-tasks.md"), site.on("kiki"));

    let [stop, start, switch_over, reset] = commands(&page, "## Start, stop");
    run(kiki, &stop);
    assert_eq!(serving(&site), None);
    run(kiki, &start);
    await_serving(&site, "kiki");
    run(kiki, &switch_over);
    await_serving(&site, "lala");
    run(site.on("lala"), "tasuki monitor fail web-http --yes");
    let has_failures = || kiki.is("tasuki status | grep -E '^web-http .*web-nginx +1'");
    kiki.until("the failure is counted", has_failures);
    kiki.until("the cluster is healthy", || kiki.is(HEALTHY));
    run(kiki, &reset);
    kiki.until("the failure is forgotten", || !has_failures());
    run(kiki, "tasuki --idempotent group move web --to kiki");

    let [show, dry_run, push] = commands(&page, "## Change the configuration");
    let has_new_address = || site.on("lala").is("ip address | grep -w 10.1.0.91");
    run(kiki, &show);
    run(kiki, r#"sed -i -e s/10.1.0.90/10.1.0.91/ -e 's/"momo", "lala"/"lala"/' new.toml"#);
    assert!(run(kiki, &dry_run).contains("mail-ip") && !has_new_address());

    let [plan_a_failure, plan_the_push] = commands(&page, "## Simulate a failure");
    let plan = run(kiki, &plan_a_failure);
    assert!(plan.lines().any(|line| line.contains("web") && line.contains("lala")), "{plan}");
    assert!(run(kiki, &plan_the_push).contains("mail is online on lala"));
    assert!(!has_new_address() && site.on("momo").is("ip address | grep -w 10.1.0.90"));
    await_serving(&site, "kiki");

    run(kiki, &push);
    kiki.until("the push has applied", has_new_address);

    locks_and_crews(&site, &Page::read("automate/locks.md"));
}

fn locks_and_crews(site: &Site, page: &Page) {
    let [lock, crew] = commands(page, "## In a shell script");
    let (kiki, lala) = (site.on("kiki"), site.on("lala"));
    for server in [kiki, lala] {
        let job = "#!/bin/sh\ntouch /run/began\nuntil [ -e /run/enough ]; do sleep 0.1; done\n";
        server.write("/usr/local/bin/backup", job);
        server.write("/root/lock", &lock);
        server.write("/root/crew", &crew);
        server.sh("chmod +x /usr/local/bin/backup").unwrap();
    }
    run(kiki, "systemd-run --unit backup sh /root/lock");
    kiki.until("the job runs", || kiki.is("test -e /run/began"));
    lala.sh("touch /run/enough").unwrap();
    assert!(!lala.is(&lock) && !lala.is("test -e /run/began"));
    kiki.sh("touch /run/enough").unwrap();
    lala.until("the job runs here", || lala.is(&lock) && lala.is("test -e /run/began"));

    let join = "systemd-run --unit crew -p StandardOutput=file:/run/crew sh /root/crew";
    let reports = |event: &str| kiki.is(&format!("grep -E '^{event} +lala' /run/crew"));
    run(kiki, join);
    kiki.until("kiki has joined", || kiki.is("grep 10.1.0.7:8080 /run/crew"));
    run(lala, join);
    kiki.until("kiki sees lala join", || reports("came"));
    run(lala, "systemctl stop crew");
    kiki.until("kiki sees lala leave", || reports("went"));
}

#[test]
fn a_drill_is_planned_and_run() {
    let Some(site) = cluster() else { return };
    let [dry_run] = commands(&Page::read("operate/drill.md"), "# Drills");
    let nginx_pid = || site.on("kiki").sh("systemctl show -P MainPID nginx").unwrap();
    let (momo, before) = (site.on("momo"), nginx_pid());
    assert!(run(momo, &dry_run).contains("kiki"));
    assert_eq!(nginx_pid(), before);

    run(momo, &dry_run.replace(" --dry-run", " --yes"));
    let report: Value = serde_json::from_str(&momo.sh("cat /root/drill-web-kill-*.json").unwrap()).unwrap();
    assert!(report["outcome"] == "passed" && report["outage_ms"].is_u64(), "{report}");
    await_serving(&site, "kiki");
    assert_ne!(nginx_pid(), before);
}

#[test]
fn a_user_is_admitted_and_the_keys_are_rotated() {
    let Some(site) = cluster() else { return };
    let (page, kiki) = (Page::read("install/security.md"), site.on("kiki"));
    let [issue, status, revoke] = commands(&page, "### Remote users");
    run(kiki, &issue);
    assert!(run(kiki, &status).contains("Cluster www"));
    run(kiki, "cp -a mei old");
    let with_old_files = format!("cd /root; {}", status.replace("mei", "old"));

    let authority = || kiki.sh("cat /var/lib/tasuki/identity/ca.pem").unwrap();
    let old_authority = authority();
    site.type_block_on("kiki", &page, "## Rotate the keys", 0);
    kiki.until("the rotation waits for mei", || kiki.is("tasuki keys show | grep 'mei must renew'"));
    run(kiki, &status);
    kiki.until("the rotation can be finished", || {
        kiki.is("tasuki keys show | grep 'Next *.tasuki keys finish'")
    });
    run(kiki, "tasuki keys finish --yes");
    kiki.until("the rotation has ended", || kiki.is("tasuki keys show | grep 'no other keys are trusted'"));
    assert!(!authority().contains(&old_authority));
    assert!(!kiki.is(&with_old_files));
    run(kiki, &status);
    assert_eq!(serving(&site).as_deref(), Some("kiki"));

    run(kiki, &revoke);
    let refusal = kiki.sh(&format!("cd /root; {status}")).unwrap_err();
    assert!(refusal.contains("revoked"), "{refusal}");
}

#[test]
fn a_rehearsal_finds_a_program_that_cannot_run() {
    const WEB: &str = "[[group]]\nname = \"web\"\nservers = [\"kiki\", \"lala\"]\n\
                       [[group.resource]]\nname = \"app\"\ntype = \"exec\"\nstart = \"/opt/app/serve\"\nwait = false\n";
    let Some(site) = machines() else { return };
    for name in ["kiki", "lala"] {
        site.on(name).write("/opt/app/serve", "#!/bin/sh\nexec sleep infinity\n");
        site.on(name).sh("chmod 755 /opt/app/serve").unwrap();
    }
    form(&site, |sample| format!("{}{WEB}", sample.split_once("[[group]]").unwrap().0));
    site.on("lala").sh("chmod 644 /opt/app/serve").unwrap();

    let block = Page::read("observe/readiness.md").block("# Will the next", "console");
    let (command, promised) = block.strip_prefix("$ ").unwrap().split_once('\n').unwrap();
    let printed = site.on("kiki").sh(&format!("{command} 2>&1")).unwrap_err();
    // A busy host adds a warning about jitter.
    assert!(
        promised.lines().flat_map(|line| line.split("; ")).all(|part| printed.contains(part)),
        "{printed}"
    );
    site.on("lala").sh(promised.rsplit("; ").next().unwrap()).unwrap();
    let printed = site.on("kiki").sh(command).unwrap_or_else(|warning| warning);
    assert!(!printed.contains("TSK-1990"), "{printed}");
}

#[test]
fn a_cluster_is_rebuilt_from_a_backup() {
    const SECTION: &str = "### Restore when no registry";
    let Some(mut site) = cluster() else { return };
    run(site.on("kiki"), "tasuki group stop mail && tasuki registry backup FILE");
    let backup = site.on("kiki").sh("base64 /root/FILE").unwrap();
    for Host { name, .. } in THREE_SERVERS {
        site.power_off(name);
    }
    site.power_on_replacement("kiki");
    let (page, kiki) = (Page::read("operate/recovery.md"), site.on("kiki"));
    install_nginx(kiki);
    kiki.typed("umask 077; base64 --decode >/root/FILE", &backup).unwrap();

    assert!(site.type_block_on("kiki", &page, SECTION, 0).contains("www"));
    assert!(!kiki.is("test -e /var/lib/tasuki/identity"));
    // `script` gives the command a terminal, on which it asks for the names of the lost servers.
    kiki.write("/root/recover", &page.nth_block(SECTION, "sh", 1));
    println!(
        "{}",
        kiki.typed("cd /root; timeout 120 script -qec 'sh recover' /dev/null", "lala,momo\n").unwrap()
    );
    await_serving(&site, "kiki");
    assert!(kiki.is("tasuki group status mail | grep '^mail *Offline' && systemctl is-enabled tasuki"));

    for name in ["lala", "momo"] {
        site.power_on_replacement(name);
        install_nginx(site.on(name));
    }
    join_the_others(&site);
    site.power_off("kiki");
    await_serving(&site, "lala");
}
