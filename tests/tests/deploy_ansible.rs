//! The Ansible role in `deploy/ansible`: its conditions for a restart, and whole plays on containers with systemd.

use std::{
    env,
    fmt::Write as _,
    fs,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    process::Command,
};

use serde_json::{Value, json};
use tasuki_app::status::ClusterStatus;
use tasuki_tests::{
    network::Machine,
    systemd_container::{SystemdContainer, debian},
};

use crate::deploy_rpm::{missing, output_of, package};

const HOSTS: [&str; 3] = ["kiki", "lala", "ruru"];
/// firewalld needs the last two, and debootstrap does not find that out.
const PACKAGES: [&str; 5] = ["python3-apt", "dnf", "firewalld", "libpam-systemd", "netbase"];

const CLUSTER: &str = r#"
[cluster]
name = "pair"
comment = "{{ not a template }}"
detect = "5s"

[[network]]
name = "public"
subnet = "10.1.0.0/24"
use = "public"

[[server]]
name = "kiki"
addresses = { public = "10.1.0.85" }

[[server]]
name = "lala"
addresses = { public = "10.1.0.86" }

[[witness]]
name = "ruru"
address = "10.1.0.87"

[[heartbeat]]
kind = "lan"
network = "public"
"#;

fn group(name: &str) -> String {
    format!(
        "[[group]]\nname = \"{name}\"\nservers = [\"kiki\", \"lala\"]\n\
         [[group.resource]]\nname = \"{name}-program\"\ntype = \"exec\"\nstart = \"scripts/serve.sh\"\nwait = false\n"
    )
}

fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

fn write_script(path: &Path, lines: &str) {
    fs::write(path, format!("#!/bin/sh\n{lines}\n")).unwrap();
    fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
}

#[test]
fn a_restart_waits_for_whatever_it_would_take_down() {
    let python = || Command::new("/usr/bin/python3");
    if !python().args(["-c", "import ansible"]).output().is_ok_and(|done| done.status.success()) {
        println!("skipped, because ansible-core is not installed");
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    write_script(&dir.path().join("tasuki"), "exec cat status.json");
    let golden = fs::read_to_string(repository().join("node/tests/golden/status/all_up.json")).unwrap();
    let mut healthy: Value = serde_json::from_str(&golden).unwrap();
    healthy["groups"].as_array_mut().unwrap().retain(|group| group["name"] == "web");
    // The reason why the module fails when one key of the status has this value.
    let refusal = |object: &str, key: &str, value: Value, may_stop: &[&str]| {
        let mut status = healthy.clone();
        status.pointer_mut(object).unwrap()[key] = value;
        // Drops a key that the real status does not have.
        let status: ClusterStatus = serde_json::from_value(status).unwrap();
        fs::write(dir.path().join("status.json"), serde_json::to_string(&status).unwrap()).unwrap();
        let arguments = json!({ "timeout": 0, "can_lose": "kiki", "up": ["lala"], "may_stop": may_stop });
        fs::write(dir.path().join("arguments"), json!({ "ANSIBLE_MODULE_ARGS": arguments }).to_string())
            .unwrap();
        let done = python()
            .arg(repository().join("deploy/ansible/roles/tasuki/library/tasuki_wait.py"))
            .arg("arguments")
            .current_dir(dir.path())
            .env("PATH", format!("{}:{}", dir.path().display(), env::var("PATH").unwrap()))
            .output()
            .unwrap();
        let result: Value = serde_json::from_slice(&done.stdout).unwrap_or_else(|_| panic!("{done:?}"));
        result["msg"].as_str().unwrap_or_default().to_owned()
    };
    assert_eq!(refusal("", "term", json!(4), &[]), "");
    assert_eq!(refusal("/survival", "stranded", json!(["web"]), &["web"]), "");
    for (object, key, value, reason) in [
        ("", "confirmed", json!(false), "there is no quorum"),
        ("", "mode", json!("suspended"), "the cluster is suspended"),
        ("", "warnings", json!(["TSK-1545: the list is not known yet"]), "not known yet"),
        ("/survival", "survives", json!(false), "cannot lose one more server"),
        ("/survival", "stranded", json!(["web"]), "no other server could take web"),
        ("/servers/1", "silent", json!(true), "lala is not up"),
        ("/groups/0", "exempt", json!(true), "no other server could take web"),
        ("/groups/0", "maintenance", json!(true), "web is in maintenance"),
        ("/groups/0", "state", json!("online_pending"), "web is starting or stopping"),
    ] {
        let message = refusal(object, key, value, &[]);
        assert!(message.contains(reason), "{object}/{key}: {message:?}");
    }
}

#[test]
fn a_restart_forces_the_shutdown_only_on_versions_that_have_the_flag() {
    if missing(&["ansible-playbook"]).is_some() {
        println!("skipped, because ansible-core is not installed");
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let golden = fs::read_to_string(repository().join("node/tests/golden/status/all_up.json")).unwrap();
    let mut status: Value = serde_json::from_str(&golden).unwrap();
    status["groups"].as_array_mut().unwrap().retain(|group| group["name"] == "web");
    status["survival"]["stranded"] = json!(["web"]);
    fs::write(dir.path().join("status.json"), status.to_string()).unwrap();
    let play = json!([{
        "hosts": "kiki",
        "gather_facts": false,
        "tasks": [{ "import_role": { "name": repository().join("deploy/ansible/roles/tasuki"), "tasks_from": "restart" } }],
    }]);
    fs::write(dir.path().join("play.json"), play.to_string()).unwrap();
    let vars = json!({
        "ansible_connection": "local",
        "ansible_python_interpreter": "/usr/bin/python3",
        "ansible_pipelining": true,
        "tasuki_members": [{ "host": "kiki" }, { "host": "lala" }],
        "tasuki_next": { "host": "kiki", "name": "kiki", "witness": false },
        "tasuki_restart_may_stop": ["web"],
        "tasuki_timeout": 1,
    });
    for flag in ["", " --force"] {
        // The shutdown fails, so the play ends before it restarts a unit.
        let script = format!(
            "cd \"$(dirname \"$0\")\"\ncase $* in\n*status) cat status.json ;;\n*--help) echo --timeout{flag} ;;\n\
             *) echo \"$*\" >asked; exit 1 ;;\nesac"
        );
        write_script(&dir.path().join("tasuki"), &script);
        let done = Command::new("ansible-playbook")
            .args(["--inventory", "kiki,lala", "--extra-vars", &vars.to_string(), "play.json"])
            .current_dir(dir.path())
            .env("PATH", format!("{}:{}", dir.path().display(), env::var("PATH").unwrap()))
            .env("LC_ALL", "C.UTF-8")
            .env("ANSIBLE_HOME", dir.path())
            .output()
            .unwrap();
        let asked = fs::read_to_string(dir.path().join("asked")).unwrap_or_default();
        assert_eq!(asked, format!("server shutdown kiki --timeout 1s{flag}\n"), "{done:?}");
    }
}

/// Two servers and a witness, and the inventory's directory. lala gets the RPM, the others the Debian package.
struct Site {
    hosts: Vec<SystemdContainer>,
    _switch: Machine,
    dir: tempfile::TempDir,
}

impl Site {
    fn boot() -> Result<Self, String> {
        if let Some(tool) = missing(&["ansible-playbook", "rpmbuild", "dpkg-deb"]) {
            return Err(format!("there is no {tool}"));
        }
        let target = Path::new(env!("CARGO_TARGET_TMPDIR"));
        let root = debian(target, "ansible-root", &PACKAGES)?;
        let dir = tempfile::tempdir_in(target).unwrap();
        let switch = Machine::switch_on(None).map_err(|error| error.to_string())?;
        switch.ip("link add public type bridge\nlink set public up\n").unwrap();
        let (deb, rpm) = (package("debian", "0.0.9", dir.path()), package("rpm", "0.0.9", dir.path()));
        let stub = stub_package(dir.path(), &rpm);
        let mut hosts = Vec::new();
        for (name, last) in HOSTS.into_iter().zip(85..) {
            let host = SystemdContainer::boot(&root, &dir.path().join(name), name, &[("stub.rpm", &stub)])?;
            host.cable("public", &format!("10.1.0.{last}"), name, switch.init());
            switch.ip(&format!("link set {name} master public up\n")).unwrap();
            hosts.push(host);
        }
        hosts[1].sh("dnf -y install /stub.rpm").unwrap();
        fs::create_dir(dir.path().join("scripts")).unwrap();
        write_script(
            &dir.path().join("scripts/serve.sh"),
            "echo $CLP_GROUPNAME >>/run/starts; exec sleep 100000",
        );
        let site = Self { hosts, _switch: switch, dir };
        site.offer(&deb, &rpm);
        Ok(site)
    }

    /// Writes the inventory.
    fn offer(&self, deb: &Path, rpm: &Path) {
        let mut hosts = json!({});
        for (name, host) in HOSTS.into_iter().zip(&self.hosts) {
            hosts[name] = json!({
                "ansible_host": host.first().to_string(),
                "tasuki_witness": name == "ruru",
                "tasuki_package": if name == "lala" { rpm } else { deb },
            });
        }
        let vars = json!({
            "ansible_user": "root",
            "ansible_ssh_executable": repository().join("tests/systemd/ssh.sh"),
            "ansible_ssh_transfer_method": "piped",
            "ansible_pipelining": true,
            "ansible_python_interpreter": "/usr/bin/python3",
            "tasuki_config": "{{ lookup('file', inventory_dir + '/cluster.toml') }}",
            "tasuki_scripts": "{{ inventory_dir }}/scripts",
            "tasuki_firewalld_zones": ["public"],
            "tasuki_timeout": 120,
        });
        let inventory = json!({ "tasuki": { "hosts": hosts, "vars": vars } });
        fs::write(self.dir.path().join("inventory.json"), inventory.to_string()).unwrap();
    }

    fn configure(&self, groups: &[&str]) {
        let groups: String = groups.iter().map(|name| group(name)).collect();
        fs::write(self.dir.path().join("cluster.toml"), format!("{CLUSTER}{groups}")).unwrap();
    }

    /// Runs the playbook and returns its output, as an error if it fails.
    fn play(&self, arguments: &[&str]) -> Result<String, String> {
        let done = Command::new("ansible-playbook")
            .args(["-v", "--inventory", "inventory.json"])
            .arg(repository().join("deploy/ansible/site.yml"))
            .args(arguments)
            .current_dir(self.dir.path())
            .envs([("LC_ALL", "C.UTF-8"), ("ANSIBLE_NOCOLOR", "1")])
            .env("ANSIBLE_HOME", self.dir.path())
            .output()
            .unwrap();
        let text = String::from_utf8_lossy(&[done.stdout, done.stderr].concat()).into_owned();
        assert!(!text.contains("tasuki1."), "a token was printed: {text}");
        println!("{arguments:?}: {}", text.rsplit("PLAY RECAP").next().unwrap());
        if done.status.success() { Ok(text) } else { Err(text) }
    }

    fn succeeds(&self, arguments: &[&str]) -> String {
        self.play(arguments).unwrap_or_else(|text| panic!("{text}"))
    }

    fn refuses(&self, arguments: &[&str], reason: &str) {
        let text = self.play(arguments).unwrap_err();
        assert!(text.lines().any(|line| line.starts_with("fatal:") && line.contains(reason)), "{text}");
    }

    fn changes_nothing(&self) {
        let before = (self.lala("tasuki config show | head -n 1"), self.processes());
        let text = self.succeeds(&[]);
        assert_eq!(text.matches(" changed=0 ").count(), HOSTS.len(), "{text}");
        assert_eq!((self.lala("tasuki config show | head -n 1"), self.processes()), before);
    }

    fn lala(&self, line: &str) -> String {
        self.hosts[1].sh(line).unwrap()
    }

    /// The main process of each host's unit.
    fn processes(&self) -> Vec<String> {
        let line = "systemctl show -p MainPID --value tasuki tasuki-witness | grep '^[1-9]'";
        self.hosts.iter().map(|host| host.sh(line).unwrap()).collect()
    }

    /// How often `web` has started on each server.
    fn starts(&self) -> [String; 2] {
        [0, 1].map(|at| self.hosts[at].sh("cat /run/starts | grep -cx web || true").unwrap())
    }

    fn wait_until_healthy(&self) {
        self.hosts[1].until("the cluster is healthy", || self.hosts[1].is(tasuki_tests::tutorial::HEALTHY));
    }
}

/// An RPM that provides what `of` requires, because the RPM database of a Debian is empty.
fn stub_package(dir: &Path, of: &Path) -> PathBuf {
    let mut spec = "Name: stub\nVersion: 12\nRelease: 1\nSummary: stub\nLicense: none\nBuildArch: noarch\n\
                    Provides: system-release\n"
        .to_owned();
    let requires = output_of(Command::new("rpm").args(["-qp", "--requires"]).arg(of));
    for name in requires.lines().filter(|name| !name.contains(' ')) {
        writeln!(spec, "Provides: {name}").unwrap();
    }
    fs::write(dir.join("stub.spec"), spec + "%description\nstub\n%files\n").unwrap();
    let top = format!("_topdir {}", dir.display());
    output_of(Command::new("rpmbuild").args(["-bb", "--define", &top]).arg(dir.join("stub.spec")));
    dir.join("RPMS/noarch/stub-12-1.noarch.rpm")
}

#[test]
#[ignore = "takes minutes: just ansible"]
fn the_role_forms_configures_upgrades_and_repairs_a_cluster() {
    let site = match Site::boot() {
        Ok(site) => site,
        Err(why) => {
            println!("skipped, because {why}");
            return;
        }
    };
    site.configure(&["web"]);
    site.refuses(&["--limit", "kiki"], "one may exist on lala, ruru");
    site.succeeds(&[]);
    site.wait_until_healthy();
    site.changes_nothing();

    site.configure(&["mail"]);
    site.refuses(&["--limit", "lala"], "TSK-1983");
    site.configure(&["web", "mail"]);
    let preview = site.succeeds(&["--check", "--limit", "lala"]);
    assert!(preview.contains("mail-program"), "{preview}");
    assert!(!site.hosts[1].is("tasuki group status mail"));

    // The packages are installed, and the upgrade stops before its first restart.
    let before = site.processes();
    site.lala("tasuki group maintenance web");
    site.offer(&package("debian", "0.0.10", site.dir.path()), &package("rpm", "0.0.10", site.dir.path()));
    site.refuses(&["-e", "tasuki_timeout=5"], "web is in maintenance");
    assert_eq!(site.processes(), before);
    site.lala("tasuki group maintenance web --end");
    assert_eq!(site.starts(), ["1", "0"]);
    site.succeeds(&[]);
    assert!(site.processes().iter().zip(&before).all(|(now, before)| now != before));
    assert_eq!(site.starts(), ["1", "1"], "one switchover");
    site.lala("tasuki group status mail");
    site.wait_until_healthy();
    site.changes_nothing();

    // The founder loses its data, and must join instead of founding another cluster.
    site.hosts[0].sh("systemctl stop tasuki && rm -r /var/lib/tasuki/*").unwrap();
    site.refuses(&["--limit", "kiki,lala"], "tasuki_replace=kiki");
    site.succeeds(&["--limit", "kiki,lala", "-e", "tasuki_replace=kiki"]);
    site.wait_until_healthy();
    let can_lose = "tasuki cluster status | grep -q 'one more server? yes'";
    site.hosts[1].until("kiki votes again", || site.hosts[1].is(can_lose));

    // Removing the RPM hands the groups over, and keeps the server's data.
    site.lala("dnf -y remove tasuki && test -e /var/lib/tasuki/identity/identity.json");
    assert!(!site.hosts[1].is("pidof sleep || ls /etc/systemd/system/*.wants/tasuki.service"));
    site.hosts[0].until("web runs on kiki", || site.starts() == ["2", "1"]);
}
