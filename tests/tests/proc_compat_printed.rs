//! Every cluster command that the two reference texts print, typed on a live cluster that has their examples: NEC's
//! guide to an Oracle cluster on CLUSTERPRO LE 3.1, and Oracle's description of Clusterware 11g R2. PostgreSQL takes
//! Oracle's place. `deploy_example.rs` runs the guide's mirrored disk, which needs root.

use std::{
    fs,
    os::unix::fs::{PermissionsExt as _, chown, symlink},
    path::Path,
    process::{Command, Output, Stdio},
};

use nix::unistd::{User, geteuid};
use tasuki_system::process::stat;
use tasuki_tests::{
    hosts::{await_true, postgres},
    needs::skips,
    process::{Server, Trio, succeeded},
};

use self::Outcome::{Afterwards, Ends, NoMeaning, Prints, Watches};

/// What a line must do. All but `NoMeaning` exit with 0.
enum Outcome {
    Prints(&'static str),
    /// This shell command then succeeds.
    Afterwards(&'static str),
    /// It keeps running, and this shell command soon succeeds.
    Watches(&'static str),
    /// It shuts down so many servers.
    Ends(usize),
    /// It fails if it exists at all, and the manual says why.
    NoMeaning,
}

/// The lines as printed, with values for their placeholders, in an order in which they can work.
#[rustfmt::skip]
const PRINTED: &[(&str, Outcome)] = &[
    // Clusterware.
    ("crsctl status resource -t", Prints("ora.LISTENER_SCAN1.lsnr")),
    ("crsctl status resource –t", Prints("ora.net2.network")),
    ("crsctl status resource apps1", Prints("TYPE=local_resource")),
    ("crsctl status resource apps2", Prints("TYPE=cluster_resource")),
    ("crsctl status resource ora.stvm16.vip", Prints("STATE=ONLINE on kiki")),
    ("crsctl status type", Prints("TYPE_NAME=application\nBASE_TYPE=cluster_resource")),
    ("crsctl get css misscount", Afterwards("[ $(crsctl get css misscount) -gt 0 ]")),
    ("crsctl get css reboottime", Afterwards("[ $(crsctl get css reboottime) -gt 0 ]")),
    ("crsctl get css disktimeout", Afterwards("[ $(crsctl get css disktimeout) -gt 0 ]")),
    ("ocrconfig -local -manualbackup", Prints("backup_")),
    ("ocrconfig -local -showbackup", Prints("backup_")),
    ("ocrdump", Afterwards("grep -q SYSTEM.GPnP.profiles OCRDUMPFILE && ocrdump -local -stdout -keyname SYSTEM.GPnP.profiles | grep -q signed_by")),
    ("srvctl relocate scan -i 1 -n serv1", Afterwards("srvctl status scan_listener -i 1 | grep -q 'node lala'")),
    ("srvctl relocate scan_listener -i 1", Afterwards("! srvctl status scan -i 1 | grep -q 'node lala'")),
    ("srvctl relocate scan_listener -i 1 -n serv1", Afterwards("srvctl status scan -i 1 | grep -q 'node lala'")),
    ("srvctl start listener", Afterwards("srvctl status listener | grep -q kiki,lala,mimi")),
    ("srvctl config listener -l LIS112", Prints("TCP:1525")),
    ("srvctl add database -d orcl -o /opt/oracle/db -n orcl -m world -g pool1 -a DG1", Afterwards("crsctl status resource ora.orcl.db | grep TARGET | grep -vq ONLINE")),
    ("srvctl config database -d orcl | grep spfile", Prints("spfile: \n")),
    ("srvctl start database", Afterwards("[ $(ls /opt/oracle/db/oradata/*/postmaster.pid | wc -l) = 2 ] && sql 1 'SELECT 1' && sql 2 'SELECT 1'")),
    ("crsctl status resource ora.orcl.db -v", Prints("TYPE=ora.database.type")),
    ("srvctl add service -d orcl -s srv1 –g pool1 –k 2", Afterwards("srvctl status service -d orcl | grep -q 'not running'")),
    ("srvctl start service -d orcl -s srv1 -n stvm18", Afterwards("serves 2 && ! serves 1")),
    ("srvctl start service -d orcl -s srv1 -i orcl_1", Afterwards("serves 1")),
    ("srvctl stop service -d orcl", Afterwards("! serves 1 && ! serves 2 && sql 1 'SELECT 1'")),
    ("srvctl start service -d orcl", Afterwards("serves 1 && serves 2")),
    // Not printed: instances that already run are no obstacle.
    ("srvctl start database -d orcl", Afterwards("serves 1 && serves 2")),
    // CLUSTERPRO's monitor, while that database runs.
    ("clp_ora10mon orawatch -d oracle -u system -p miracle", Watches("sql 1 'TABLE watched'")),
    ("clp_ora10mon orawatch --stop", Afterwards("clp_ora10mon orawatch --stop 20 && clp_ora10mon orawatch --stop 2>&1 | grep -q 'no watcher'")),
    // Not printed, but the next line presumes it.
    ("srvctl stop database -d orcl", Afterwards("! sql 1 'SELECT 1' && ! sql 2 'SELECT 1'")),
    ("srvctl remove database -d orcl", Afterwards("! crsctl status resource | grep -q orcl && [ -d /opt/oracle/db/oradata/orcl_1 ]")),
    ("srvctl stop asm", NoMeaning),
    ("srvctl stop asm –f", NoMeaning),
    ("asmcmd spget", NoMeaning),
    ("asmcmd dsget", NoMeaning),
    ("lsnrctl status LISTENER", NoMeaning),
    ("crs_stat", NoMeaning),
    ("./root.sh", NoMeaning),
    // CLUSTERPRO.
    ("/mnt/cdrom/install_cluster.sh", NoMeaning),
    ("service clusterpro start", NoMeaning),
    ("service clusterpro stop", NoMeaning),
    ("service clusterpro_evt start", NoMeaning),
    ("chkconfig --list", NoMeaning),
    ("clpcfctrl --push -l -x /root/cluster/conf", Afterwards("clpstat | grep -q 'pushed again'")),
    ("clplcnc -i /mnt/cdrom/license/20060201_LE30.key -p LE30", Prints("no licence is needed")),
    ("clplcnc -i /mnt/cdrom/license/20060201_FS030.key -p FS030", Prints("no licence is needed")),
    ("clplcnc -i /mnt/cdrom/license/20060201_DBMON30_01.key -p DBMON30", Prints("no licence is needed")),
    ("clplcnc -i /mnt/cdrom/license/20060201_DBMON30_02.key -p DBMON30", Prints("no licence is needed")),
    ("clpstat", Prints("Cluster : ml-cluster")),
    ("clpstat -s", Prints("oracle-failover")),
    ("clpstat -g", Prints("oracle-failover")),
    ("clpstat -m", Prints("MONITOR")),
    ("clpstat -n", Prints("[on server")),
    ("clpstat -i", Prints("ml-cluster")),
    ("clpgrp -t oracle-failover", Afterwards("[ $(clpgrp -n oracle-failover) = None ]")),
    ("clpgrp -s oracle-failover", Afterwards("[ $(clpgrp -n oracle-failover) = kiki ]")),
    ("clpgrp -m oracle-failover", Afterwards("[ $(clpgrp -n oracle-failover) = lala ]")),
    ("clpgrp -m oracle-failover -a kiki -f", Afterwards("[ $(clpgrp -n oracle-failover) = kiki ]")),
    ("clpgrp -t", Afterwards("[ $(clpgrp -n demo) = None ]")),
    ("clpgrp -s", Afterwards("[ $(clpgrp -n demo) != None ]")),
    ("clpcl --suspend", Afterwards("clpstat | grep -q 'kiki.*Suspend'")),
    ("clpcl --resume", Afterwards("clpstat | grep -q 'kiki.*Online'")),
    ("clpcl -t", Afterwards("clpstat | grep -q 'mimi.*Offline' && clpstat | grep -q 'kiki.*Online'")),
    ("clpcl -s", Afterwards("clpstat | grep -q 'mimi.*Online'")),
    ("clpcl -t -a", Afterwards("[ $(clpgrp -n oracle-failover) = None ]")),
    ("clpcl -s -a", Afterwards("clpstat | grep -q 'kiki.*Online'")),
    // Both.
    ("crsctl stop crs", Ends(1)),
    ("crsctl stop cluster", Ends(1)),
    ("clpdown", Ends(1)),
    ("clpdown -r", Ends(1)),
    ("clpstdn -r", Ends(3)),
    ("clpstdn", Ends(3)),
];

/// The shell functions of the checks: a query on an instance, and whether the instance offers `srv1`.
const FUNCTIONS: &str = r#"
sql() { "$ORACLE_HOME/postgresql/psql" -h "$ORACLE_HOME/oradata/orcl_$1" -U oracle -d postgres -XAt -c "$2"; }
serves() { sql "$1" "SELECT name FROM services WHERE active" | grep -q srv1; }
"#;

/// The resources of the texts' examples. `NET` stands for the first two bytes of the test's subnets.
const EXAMPLES: &str = r#"
[[group]]
name = "oracle-failover"
comment = "as installed"
servers = ["kiki", "lala"]
[[group.resource]]
name = "oracle-start"
type = "exec"
start = "/bin/true"

[[pool]]
name = "pool1"
min = 1
servers = ["kiki", "lala"]

[[resource]]
name = "ora.net1.network"
type = "network"
subnet = "NET.2.0/24"
[[resource]]
name = "ora.net2.network"
type = "network"
subnet = "NET.1.0/24"
[[resource]]
name = "ora.DG1.dg"
type = "local_resource"
start = "/bin/true"
[[resource]]
name = "ora.LIS112.lsnr"
type = "listener"
port = 1525
start = "/bin/true"
auto_start = "never"
[[resource]]
name = "apps1"
type = "local_resource"
start = "/bin/true"
[[resource]]
name = "apps2"
type = "cluster_resource"
start = "/bin/true"

[[group]]
name = "scan1"
servers = ["kiki", "lala", "mimi"]
[[group.resource]]
name = "ora.scan1.vip"
type = "scan_vip"
address = "NET.2.95"
network = "ora.net1.network"
[[group.resource]]
name = "ora.LISTENER_SCAN1.lsnr"
type = "scan_listener"
port = 1521
start = "/bin/true"
"#;

/// A cluster with an Oracle home and the compatibility commands.
struct Site {
    trio: Trio,
    dir: tempfile::TempDir,
}

impl Site {
    fn install(postgresql: &Path) -> Self {
        let (mut trio, dir) = (Trio::new().unwrap(), tempfile::tempdir().unwrap());
        let (root, home) = (dir.path(), dir.path().join("db"));
        for directory in ["db/bin", "db/dbs", "db/oradata", "scripts", "conf"] {
            fs::create_dir_all(root.join(directory)).unwrap();
        }
        // The checkout may be unreadable for the database's user.
        let executable = |path: &Path| fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
        executable(root);
        for script in fs::read_dir(repository("deploy/oracle")).unwrap().map(Result::unwrap) {
            fs::copy(script.path(), root.join("scripts").join(script.file_name())).unwrap();
        }
        fs::write(home.join("bin/sqlplus"), include_str!("proc_compat_sqlplus.sh")).unwrap();
        executable(&home.join("bin/sqlplus"));
        symlink(postgresql, home.join("postgresql")).unwrap();
        if geteuid().is_root() {
            let owner = User::from_name("nobody").unwrap().unwrap().uid.as_raw();
            for directory in ["", "dbs", "oradata"] {
                chown(home.join(directory), Some(owner), None).unwrap();
            }
        }
        let vips = ["kiki", "lala", "mimi"].iter().zip(91..).map(|(home, last)| {
            format!(
                "[[resource]]\nname = \"ora.{home}.vip\"\ntype = \"vip\"\naddress = \"NET.2.{last}\"\nhome = \"{home}\"\n\
                 network = \"ora.net1.network\"\n"
            )
        });
        let net = trio.subnet.public(0).to_string();
        let net = net.strip_suffix(".2.0").unwrap();
        let plain = trio.subnet.config("ml-cluster", "");
        let config =
            format!("{plain}{EXAMPLES}{}", vips.collect::<String>()).replace("NET.", &format!("{net}."));
        fs::write(root.join("conf/clf.conf"), config.replace("as installed", "pushed again")).unwrap();
        trio.found_all(&plain).unwrap();
        let (file, links) = (trio.file("examples.toml", &config).unwrap(), root.join("bin"));
        for args in [["config", "push", &file], ["faces", "install", links.to_str().unwrap()]] {
            succeeded(&trio.servers[0].tasuki(&args).unwrap()).unwrap();
        }
        let site = Self { trio, dir };
        site.await_success(
            "[ $(crsctl status resource -w 'TARGET = ONLINE' | grep -c '^STATE=.*OFFLINE') = 0 ]",
        );
        site.await_success("srvctl status vip -n kiki | grep -q 'node kiki'");
        if site.succeeds("srvctl status scan | grep -q 'node lala'") {
            assert!(site.succeeds("srvctl relocate scan -i 1"));
        }
        site
    }

    /// A shell on mimi that runs a line, with this site's paths and servers in place of the texts'.
    fn shell(&self, line: &str) -> Command {
        let (root, home) = (self.dir.path(), self.dir.path().join("db"));
        let line = line
            .replace("/opt/oracle/db", home.to_str().unwrap())
            .replace("/root/cluster/conf", root.join("conf").to_str().unwrap())
            .replace("orawatch", &format!("orawatch-{}", std::process::id()))
            .replace("stvm16", "kiki")
            .replace("stvm18", "lala")
            .replace("serv1", "lala");
        let mut shell = Command::new("sh");
        shell.arg("-c").arg(format!("{FUNCTIONS}{line}")).current_dir(root).stdin(Stdio::null());
        shell.env("PATH", format!("{}:/usr/bin:/bin", root.join("bin").display()));
        shell.env("TASUKI_DATA", self.trio.servers[2].data()).env("ORACLE_HOME", home);
        shell.env("TASUKI_ORACLE_SCRIPTS", root.join("scripts"));
        shell
    }

    fn run(&self, line: &str) -> Output {
        self.shell(line).output().unwrap()
    }

    fn succeeds(&self, line: &str) -> bool {
        self.run(line).status.success()
    }

    fn await_success(&self, line: &str) {
        await_true(line, || Ok(self.succeeds(line))).unwrap();
    }

    fn ok(&self, line: &str) -> String {
        succeeded(&self.run(line)).unwrap_or_else(|error| panic!("{line}: {error}"))
    }

    /// Checks that the last `count` servers have ended and the others have not, and starts them again.
    fn restart(&mut self, count: usize) {
        let has_ended =
            |server: &Server| stat(server.guard().unwrap().as_raw()).is_none_or(|guard| guard.ended);
        let (staying, leaving) = self.trio.servers.split_at_mut(3 - count);
        await_true("the servers have ended", || Ok(leaving.iter().all(has_ended))).unwrap();
        assert!(!staying.iter().any(has_ended));
        for server in leaving {
            server.stop().unwrap();
            server.start().unwrap();
        }
        self.await_success("crsctl check cluster -all");
    }
}

fn repository(path: &str) -> std::path::PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path)
}

#[test]
fn every_printed_command_line_works_or_is_explained() {
    let postgresql = postgres::programs();
    if skips(postgresql.is_none().then(|| "PostgreSQL is not installed".to_owned())) {
        return;
    }
    let mut site = Site::install(&postgresql.unwrap());
    let pages = ["docs/migrate/from-oracle.md", "docs/migrate/from-clusterpro.md"];
    let explained = pages.map(|page| {
        let text = fs::read_to_string(repository(page)).unwrap();
        text.split_once("## Commands without a meaning here").unwrap().1.to_owned()
    });
    let mut watchers = Vec::new();
    for (line, outcome) in PRINTED {
        match outcome {
            Prints(text) => {
                let printed = site.ok(line);
                assert!(printed.contains(text), "{line}: {printed}");
            }
            Afterwards(check) => {
                site.ok(line);
                assert!(
                    site.succeeds(check),
                    "after {line}: {check}\n{}",
                    site.ok("crsctl status resource -t")
                );
            }
            Watches(check) => {
                watchers.push(site.shell(line).spawn().unwrap());
                site.await_success(check);
            }
            Ends(count) => {
                site.ok(line);
                site.restart(*count);
            }
            NoMeaning => {
                let listed = format!("`{}`", line.replace('–', "-"));
                assert!(explained.concat().contains(&listed), "the manual does not explain {line}");
                // The others are the host's or Oracle's own programs.
                let name = line.split(' ').next().unwrap();
                if !name.contains('/') && site.dir.path().join("bin").join(name).exists() {
                    let refused = site.run(line);
                    let error = String::from_utf8_lossy(&refused.stderr);
                    assert!(
                        refused.status.code() == Some(2) && error.contains("TSK-1661"),
                        "{line}: {error}"
                    );
                }
            }
        }
    }
    assert!(watchers.iter_mut().all(|watcher| watcher.wait().unwrap().success()));
}
