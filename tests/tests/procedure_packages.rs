//! Types the procedures that begin with Tasuki's Debian package: the Ansible play, the upgrade and the firewall.

use std::{
    fs,
    os::unix::fs::{PermissionsExt as _, symlink},
    path::{Path, PathBuf},
    process::Command,
};

use tasuki_tests::{
    hosts::program,
    systemd_container::SystemdContainer,
    tutorial::{HEALTHY, Host, PAIR_AND_WITNESS, Page, Provided, Site, THREE_SERVERS},
};

/// With these, `apt-get` in a machine knows the host's packages, and has no source of further ones.
const PACKAGE_DATABASE: [&str; 2] = ["/etc/dpkg", "/var/lib/dpkg/status"];

fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// Machines with nginx, whose page is the machine's name. `None` after reporting a skip.
fn machines(hosts: &[Host], copied: &[&str], provided: Vec<Provided>) -> Option<Site> {
    let site = Site::boot_with(hosts, &[copied, &["/etc/nginx"]].concat(), provided);
    let site = site.inspect_err(|why| println!("skipped, because {why}")).ok()?;
    let install =
        "mkdir -p /var/lib/nginx /var/log/nginx /var/www/html && hostname >/var/www/html/index.html";
    for host in hosts {
        site.on(host.name).sh(install).unwrap();
    }
    Some(site)
}

/// `None` after reporting a skip.
fn host_has(paths: &[&str]) -> Option<()> {
    let missing = paths.iter().find(|path| !Path::new(path).exists());
    missing.inspect(|path| println!("skipped, because {path} is missing")).is_none().then_some(())
}

/// Packages the program under test. `None` after reporting a skip.
fn build_package(directory: &Path) -> Option<PathBuf> {
    host_has(&["/usr/bin/dpkg-deb"])?;
    let mut build = Command::new(repository().join("deploy/debian/build.sh"));
    let built =
        build.arg("--program").arg(program().unwrap()).args(["--fast", "--to"]).arg(directory).output();
    let built = built.unwrap();
    assert!(built.status.success(), "{built:?}");
    Some(String::from_utf8(built.stdout).unwrap().trim().into())
}

/// Removes the programs that every machine is booted with, and prepares it for the package.
fn make_room_for_the_package(machine: &SystemdContainer) {
    let script =
        "set -e; for file in /usr/bin/tasuki /usr/bin/tasuki-guard; do umount -l $file; rm $file; done
                  mkdir -p /var/lib/dpkg/info /var/lib/dpkg/updates /var/lib/apt/lists/partial /var/log/apt \
                      /var/cache/apt/archives/partial /etc/apt/apt.conf.d /etc/apt/preferences.d
                  echo 1 >/var/lib/dpkg/info/format";
    machine.sh(script).unwrap();
}

/// Forms the cluster of `three-servers.toml` from kiki and these other servers.
fn form(site: &Site, others: &[&str]) {
    let kiki = site.on("kiki");
    kiki.sh("tasuki cluster init --config /usr/share/doc/tasuki/examples/three-servers.toml --server kiki &&
             systemctl enable --now tasuki")
        .unwrap();
    for name in others {
        let join =
            kiki.sh(&format!("tasuki cluster token --server {name} | grep -o 'tasuki cluster join.*'"));
        site.on(name).sh(&format!("{} && systemctl enable --now tasuki", join.unwrap())).unwrap();
    }
}

fn await_serving(site: &Site, name: &str) {
    let serving = || site.on_client("curl -fsm2 http://10.1.0.88/");
    site.on(name).until("it serves", || serving().is_ok_and(|server| server == name));
}

#[test]
fn a_server_is_upgraded_from_the_package() {
    let directory = tempfile::tempdir().unwrap();
    let Some(package) = build_package(directory.path()) else { return };
    let inside = format!("root/{}", package.file_name().unwrap().display());
    let provided = vec![Provided { machine: "lala", inside, outside: package }];
    let Some(site) = machines(&THREE_SERVERS, &PACKAGE_DATABASE, provided) else { return };
    let (page, kiki, lala) = (Page::read("operate/upgrade.md"), site.on("kiki"), site.on("lala"));
    form(&site, &["lala", "momo"]);
    kiki.until("the cluster is healthy", || kiki.is(HEALTHY));
    kiki.sh("tasuki group move web --to lala").unwrap();
    make_room_for_the_package(lala);

    // The page holds the level after the installation, and before the new version starts.
    let upgrade = page.block("## Upgrade", "sh");
    let (install, restart) = upgrade.split_once('\n').unwrap();
    let hold = page.block("## Downgrade", "sh");
    println!("{}", lala.sh(&format!("cd /root; {install}\n{} &&\n{restart}", hold.trim())).unwrap());
    await_serving(&site, "kiki");
    kiki.until("the cluster is healthy", || kiki.is(HEALTHY));
    let programs =
        lala.sh("for pid in $(pgrep '^tasuki'); do readlink /proc/$pid/exe; done | sort -u").unwrap();
    assert_eq!(programs, "/usr/bin/tasuki\n/usr/lib/tasuki/tasuki-guard");
    assert!(lala.is("test -e /var/lib/tasuki/hold-level"));
    lala.sh("tasuki registry hold-level --release && test ! -e /var/lib/tasuki/hold-level").unwrap();
    kiki.sh("tasuki group move web --to lala").unwrap();
    await_serving(&site, "lala");
}

#[test]
fn the_play_forms_a_cluster_from_the_inventory_of_its_page() {
    const SECTION: &str = "## Run the role";
    let Some(()) = host_has(&["/usr/bin/ansible-playbook", "/usr/lib/python3/dist-packages/apt"]) else {
        return;
    };
    let directory = tempfile::tempdir().unwrap();
    let control = directory.path();
    let Some(package) = build_package(control) else { return };
    let Some(site) = machines(&PAIR_AND_WITNESS, &PACKAGE_DATABASE, Vec::new()) else { return };
    let (page, kiki) = (Page::read("install/ansible.md"), site.on("kiki"));
    let sample = |name| kiki.sh(&format!("cat /usr/share/doc/tasuki/examples/{name}.toml")).unwrap();
    let (pair, web) = (sample("two-servers-and-witness"), sample("three-servers").replace(", \"momo\"", ""));
    let config =
        format!("{}{}\n", &pair[..pair.find("[[group]]").unwrap()], &web[web.find("[[group]]").unwrap()..]);
    fs::write(control.join("cluster.toml"), config).unwrap();
    fs::write(control.join("inventory.yml"), page.block(SECTION, "yaml")).unwrap();
    fs::rename(package, control.join("tasuki.deb")).unwrap();
    symlink(repository().join("deploy"), control.join("deploy")).unwrap();

    // The machines have no sshd, and its stand-in takes a pid for a host name.
    let mut ssh = "#!/bin/sh\nshift $(($# - 2))\ncase $1 in\n".to_owned();
    for Host { name, .. } in PAIR_AND_WITNESS {
        make_room_for_the_package(site.on(name));
        ssh += &format!("{name}) pid={} ;;\n", site.on(name).first());
    }
    ssh += &format!("esac\nexec {} \"$pid\" \"$2\"\n", repository().join("tests/systemd/ssh.sh").display());
    fs::write(control.join("ssh"), ssh).unwrap();
    fs::set_permissions(control.join("ssh"), fs::Permissions::from_mode(0o755)).unwrap();
    let played = Command::new("timeout")
        .args(["240", "sh", "-c", &page.block(SECTION, "sh")])
        .current_dir(control)
        .env("ANSIBLE_HOME", control)
        .env("ANSIBLE_SSH_EXECUTABLE", control.join("ssh"))
        .envs([("ANSIBLE_SSH_TRANSFER_METHOD", "piped"), ("ANSIBLE_PIPELINING", "1")])
        .envs([("ANSIBLE_REMOTE_USER", "root"), ("LC_ALL", "C.UTF-8")])
        .output()
        .unwrap();
    assert!(played.status.success(), "{}", String::from_utf8_lossy(&[played.stdout, played.stderr].concat()));
    kiki.until("the cluster is healthy", || kiki.is(HEALTHY));
    await_serving(&site, "kiki");
}

#[test]
fn the_firewalld_service_opens_the_ports_of_a_server() {
    let Some(()) = host_has(&["/usr/sbin/firewalld"]) else { return };
    let Some(site) = machines(&THREE_SERVERS[..2], &["/etc/firewalld"], Vec::new()) else { return };
    let (kiki, lala) = (site.on("kiki"), site.on("lala"));
    kiki.sh("systemctl start firewalld").unwrap();
    kiki.until("firewalld runs", || kiki.is("firewall-cmd --state"));
    // The package arrives after firewalld has started.
    let definition = fs::read_to_string(repository().join("deploy/firewalld/tasuki.xml")).unwrap();
    kiki.write("/usr/lib/firewalld/services/tasuki.xml", &definition);
    form(&site, &[]);
    let is_open = || lala.is("timeout 5 bash -c '</dev/tcp/10.1.0.85/29001'");
    assert!(kiki.is("ss -Htln | grep 10.1.0.85:29001") && !is_open());

    site.type_block_on("kiki", &Page::read("install/rhel.md"), "## firewalld", 0);
    assert!(is_open());
    kiki.sh("firewall-cmd --reload").unwrap();
    let join = kiki.sh("tasuki cluster token --server lala | grep -o 'tasuki cluster join.*'").unwrap();
    lala.sh(&format!("{join} && systemctl enable --now tasuki")).unwrap();
    kiki.until("heartbeats pass", || kiki.is("tasuki status | grep -E '^lala +up .*Normal.*Normal'"));
}
