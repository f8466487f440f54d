//! Containment (R47) on machines with real systemd, logind and `pam_systemd`.

use std::path::Path;

use tasuki_tests::tutorial::{PAIR_AND_WITNESS, Page, Site};

const SERVER: &str = "/usr/bin/python3 -m http.server 8090";
const GROUPS: &str = r#"
[[group]]
name = "session"
servers = ["kiki", "lala"]
failover_delay = "0s"

[[group.resource]]
name = "late-su"
type = "exec"
wait = false
start = ["/bin/sh", "-c", "sleep 2; su -s /bin/sh -c 'cat /proc/self/cgroup >/tmp/cgroup; exec sleep 4711' daemon"]

[[group]]
name = "web"
servers = ["kiki", "lala"]

[[group.resource]]
name = "server"
type = "exec"
wait = false
start = "SERVER"
"#;

fn has_pam_systemd() -> bool {
    std::fs::read_to_string("/etc/pam.d/common-session").is_ok_and(|it| it.contains("pam_systemd"))
        && Path::new("/usr/bin/dbus-daemon").exists()
}

#[test]
fn r47_a_login_session_is_contained_and_an_instance_under_systemd_is_reported() {
    if !has_pam_systemd() {
        println!("skipped, because libpam-systemd and dbus are not installed");
        return;
    }
    let site = Site::boot(&PAIR_AND_WITNESS, &[]);
    let Ok(site) = site.inspect_err(|why| println!("skipped, because {why}")) else { return };
    let (kiki, lala) = (site.on("kiki"), site.on("lala"));
    kiki.sh("systemctl unmask systemd-logind && systemctl start dbus systemd-logind").unwrap();
    let sample = kiki.sh("cat /usr/share/doc/tasuki/examples/proxy.toml").unwrap();
    let (servers, _) = sample.split_once("[[resource]]").unwrap();
    kiki.write("/etc/tasuki/cluster.toml", &(servers.to_owned() + &GROUPS.replace("SERVER", SERVER)));
    site.type_section(&Page::read("tutorials/proxy.md").replace("curl --fail", "true"), "## 3. ");

    let cgroup = "cat /proc/$(pgrep -fx 'sleep 4711')/cgroup";
    kiki.until("pam_systemd has moved the child", || kiki.is("grep 'session-.*scope' /tmp/cgroup"));
    kiki.until("the child is moved back", || kiki.is(&format!("{cgroup} | grep late-su")));

    kiki.until("the server listens", || kiki.is("curl -fsm1 http://127.0.0.1:8090/"));
    kiki.sh("tasuki group maintenance web").unwrap();
    kiki.sh(&format!(
        "kill $(pgrep -fx '{SERVER}'); systemd-run -p Restart=on-failure --unit by-hand {SERVER}"
    ))
    .unwrap();
    kiki.until("the check is critical", || kiki.is("tasuki check | grep 'CRITICAL.*server'"));
    kiki.sh("systemctl stop by-hand").unwrap();

    kiki.sh("ip link set public down; ip link set interconnect down").unwrap();
    lala.until("lala takes over", || lala.is("pgrep -fx 'sleep 4711'"));
    let is_frozen = format!("grep 'frozen 1' /sys/fs/cgroup$({cgroup} | sed -n 's/^0:://p')/cgroup.events");
    assert!(!kiki.is("pgrep -fx 'sleep 4711'") || kiki.is(&is_frozen), "{:?}", kiki.sh(cgroup));
}
