//! `tasuki group add` takes over real services, on two servers and a witness with systemd (`docs/services/recipes.md`).

use std::{
    process::Command,
    sync::{
        Mutex,
        atomic::{AtomicBool, Ordering},
    },
    thread,
};

use serde_json::{Value, json};
use tasuki_tests::{
    systemd_container::SystemdContainer,
    tutorial::{PAIR_AND_WITNESS, Page, Site},
};

const PAIR: [&str; 2] = ["kiki", "lala"];
const DRIVE_BYTES: u64 = 256 << 20;

/// A formed cluster without groups. Each server has a blank `/dev/sdb`.
struct Shop {
    site: Site,
}

impl Shop {
    /// `None` after reporting a skip. `copied` are the paths that the service's package has outside `/usr`.
    fn open(copied: &[&str]) -> Option<Self> {
        let site = Site::boot_with_drives(&PAIR_AND_WITNESS, copied, &["dev/sdb"], DRIVE_BYTES);
        let site = site.inspect_err(|why| println!("skipped, because {why}")).ok()?;
        let sample = site.on("kiki").sh("cat /usr/share/doc/tasuki/examples/proxy.toml").unwrap();
        site.on("kiki")
            .write("/etc/tasuki/cluster.toml", sample.split_once("# Runs on every server").unwrap().0);
        site.type_section(&Page::read("tutorials/proxy.md").replace("curl --fail", "true"), "## 3. ");
        Some(Self { site })
    }

    fn kiki(&self) -> &SystemdContainer {
        self.site.on("kiki")
    }

    fn on_both(&self, script: &str) {
        for server in PAIR {
            self.site.on(server).sh(&format!("set -e; {script}")).unwrap();
        }
    }

    fn refuses(&self, command: &str, why: &str) {
        let error = self.kiki().sh(command).unwrap_err();
        assert!(error.contains(why), "{error}");
    }

    /// Cuts kiki's power while `write` is called with rising numbers. Returns those that it has acknowledged.
    fn fail_over_under(&mut self, write: impl Fn(usize) -> String + Sync) -> Vec<usize> {
        let (acknowledged, is_done) = (Mutex::new(Vec::new()), AtomicBool::new(false));
        let (client, count) = (self.site.client().init().to_string(), || acknowledged.lock().unwrap().len());
        thread::scope(|scope| {
            scope.spawn(|| {
                for number in (1..).take_while(|_| !is_done.load(Ordering::Relaxed)) {
                    let mut command = Command::new("nsenter");
                    command.args(["--net", "--target", &client, "timeout", "5", "sh", "-c", &write(number)]);
                    if command.output().unwrap().status.success() {
                        acknowledged.lock().unwrap().push(number);
                    }
                }
            });
            let _ends_the_client = EndOnDrop(&is_done);
            self.kiki().until("the client writes", || count() >= 5);
            self.site.power_off("kiki");
            let before = count();
            self.site.on("lala").until("the client writes again", || count() >= before + 5);
        });
        self.site.on("lala").until("the check passes", || {
            self.site.on("lala").is("tasuki monitor status shop-answers | grep 'shop-answers.*Normal'")
        });
        acknowledged.into_inner().unwrap()
    }

    /// Fails unless the output of `list`, on the client, has a line for each number.
    fn assert_has(&self, list: &str, numbers: &[usize]) {
        let listed = self.site.on_client(list).unwrap();
        let lost: Vec<_> =
            numbers.iter().filter(|number| !listed.lines().any(|line| line == number.to_string())).collect();
        assert!(lost.is_empty(), "lost {lost:?} of {} acknowledged writes", numbers.len());
    }
}

struct EndOnDrop<'a>(&'a AtomicBool);

impl Drop for EndOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

fn add(recipe: &str, more: &str) -> String {
    format!("tasuki group add shop --recipe {recipe} --virtual-ip 10.1.0.89 {more}")
}

#[test]
fn r61_mariadb_is_taken_over_without_a_lost_row_or_an_overwritten_drive() {
    let Some(mut shop) = Shop::open(&["/etc/mysql"]) else { return };
    shop.on_both(
        "printf '[mariadbd]\\nbind-address = 0.0.0.0\\nskip-name-resolve\\ninnodb_log_file_size = 8M\\n' \
             >/etc/mysql/mariadb.conf.d/90-cluster.cnf
         install -d -o mysql -g mysql /var/lib/mysql
         mariadb-install-db --user=mysql --skip-test-db
         systemctl enable --now mariadb",
    );
    let (kiki, lala) = (shop.kiki(), shop.site.on("lala"));
    let sql = |statements: &str| kiki.sh(&format!("mariadb -e \"{statements}\"")).unwrap();
    sql("CREATE DATABASE shop; CREATE TABLE shop.t (n INT); INSERT INTO shop.t VALUES (1000001);
         GRANT ALL ON shop.* TO shop IDENTIFIED BY 'secret'");
    let pid = || kiki.sh("systemctl show -P MainPID mariadb").unwrap();
    let (command, first_pid) = (add("mariadb", "--data-area /dev/sdb"), pid());

    lala.sh("mkswap /dev/sdb && sed -i.right '/^mysql:/s/:x:[0-9]*:/:x:4321:/' /etc/passwd").unwrap();
    shop.refuses(&format!("{command} --yes"), "on lala, /dev/sdb holds swap");
    shop.refuses(&format!("{command} --yes"), "has 4321:");
    lala.sh("blkid -p /dev/sdb | grep swap && wipefs --all /dev/sdb && mv /etc/passwd.right /etc/passwd")
        .unwrap();
    shop.refuses(&format!("{command} --yes --directory /var/log"), "the database works in /var/lib/mysql");
    shop.site.client().ip("address add 10.1.0.89/24 dev public\n").unwrap();
    shop.refuses(&format!("{command} --yes"), "10.1.0.89");
    shop.site.client().ip("address del 10.1.0.89/24 dev public\n").unwrap();
    kiki.sh("mount --bind /var/lib/mysql/shop /mnt").unwrap();
    shop.refuses(&format!("{command} --yes"), "also used by the mount at /mnt");
    kiki.sh("umount /mnt").unwrap();
    shop.refuses(&command, "was not confirmed");
    println!("{}", kiki.sh(&format!("{command} --dry-run")).unwrap());
    let planned: Value =
        serde_json::from_str(&kiki.sh(&format!("{command} --dry-run --json")).unwrap()).unwrap();
    assert_eq!(planned["steps"].as_array().map(Vec::len), Some(6));
    let expected = json!({
        "group": "shop", "server": "kiki", "steps": planned["steps"], "warnings": [],
        "set_aside": "/var/lib/mysql.before-tasuki", "dry_run": true,
    });
    assert!(expected.as_object().unwrap().iter().all(|(key, value)| planned[key] == *value), "{planned}");
    assert_eq!(pid(), first_pid);
    assert!(lala.is("systemctl is-active mariadb && ! tasuki group status shop"));

    // The command is killed during its copy. The operator starts the old database again, which takes a further row.
    kiki.write("/opt/slow/cp", "#!/bin/sh\n/bin/cp \"$@\" && touch half-copied && kill -KILL $PPID");
    kiki.sh(&format!(
        "chmod +x /opt/slow/cp; ! PATH=/opt/slow:$PATH {command} --yes && systemctl start mariadb"
    ))
    .unwrap();
    assert!(kiki.is("test -e /var/lib/tasuki-staging/shop/half-copied"));
    sql("INSERT INTO shop.t VALUES (1000002)");

    let page = Page::read("services/recipes.md").replace("/dev/sdb\n", "/dev/sdb --yes 2>&1\n");
    let printed = shop.site.type_section(&page, "## Take over");
    assert!(printed.contains("shop runs on kiki"), "{printed}");
    assert!(kiki.is("test -e /var/lib/mysql.before-tasuki/shop/t.ibd"));
    assert!(lala.is("test -e /var/lib/mysql/shop/t.ibd -a ! -e /var/lib/mysql/half-copied"));
    shop.on_both("! systemctl is-enabled mariadb");

    // A further run must not put the old data over the new.
    lala.sh("mariadb -e 'INSERT INTO shop.t VALUES (1000003)'").unwrap();
    kiki.sh(&format!("{command} --yes && tasuki group move shop --to kiki")).unwrap();
    let log = lala.sh("tasuki resource log shop-mariadb -n 1000").unwrap();
    for server in PAIR {
        assert!(
            log.lines().any(|line| line.contains(server) && line.contains("ready for connections")),
            "{log}"
        );
    }

    let client = "mariadb --no-defaults --connect-timeout=1 -N -h 10.1.0.89 -u shop -psecret shop -e";
    let mut rows = shop.fail_over_under(|number| format!("{client} 'INSERT INTO t VALUES ({number})'"));
    rows.extend(1_000_001..=1_000_003);
    shop.assert_has(&format!("{client} 'SELECT n FROM t'"), &rows);
}

#[test]
fn recipe_postgresql_keeps_its_rows() {
    let Some(mut shop) = Shop::open(&["/etc/postgresql-common"]) else { return };
    shop.on_both(
        "install -d -o postgres -g postgres /var/lib/postgresql /var/log/postgresql /etc/postgresql /run/postgresql
         version=$(ls /usr/lib/postgresql | tail -1)
         pg_createcluster -p 5432 --locale C.UTF-8 -o listen_addresses='*' -o ssl=off $version main
         echo 'host all all 10.1.0.0/24 trust' >>/etc/postgresql/$version/main/pg_hba.conf
         systemctl daemon-reload; systemctl enable --now postgresql",
    );
    shop.kiki().sh("su postgres -c 'psql -c \"CREATE TABLE t AS SELECT 1000001 AS n\"'").unwrap();
    shop.kiki().sh(&add("postgresql", "--data-area /dev/sdb --yes")).unwrap();
    let client = "psql -XAt 'host=10.1.0.89 user=postgres connect_timeout=2' -c";
    let mut rows = shop.fail_over_under(|number| format!("{client} 'INSERT INTO t VALUES ({number})'"));
    rows.push(1_000_001);
    shop.assert_has(&format!("{client} 'SELECT n FROM t'"), &rows);
}

#[test]
fn recipe_redis_keeps_its_writes() {
    let Some(mut shop) = Shop::open(&["/etc/redis"]) else { return };
    shop.on_both(
        "install -d -o redis -g redis /var/lib/redis /var/log/redis
         printf 'bind 0.0.0.0\\nrequirepass secret\\nappendonly yes\\nappendfsync always\\n' >>/etc/redis/redis.conf
         systemctl enable --now redis-server",
    );
    shop.kiki().sh("redis-cli -a secret rpush t 1000001").unwrap();
    // That name is an alias, which `systemctl disable` removes.
    shop.kiki().sh(&add("redis", "--data-area /dev/sdb --yes --unit redis")).unwrap();
    let client = "redis-cli -e -h 10.1.0.89 -a secret";
    let mut rows = shop.fail_over_under(|number| format!("{client} rpush t {number}"));
    rows.push(1_000_001);
    shop.assert_has(&format!("{client} lrange t 0 -1"), &rows);
}

#[test]
fn recipe_samba_keeps_its_files() {
    let Some(mut shop) = Shop::open(&["/etc/samba"]) else { return };
    shop.on_both(
        "install -d -o nobody /srv/files; mkdir -p /var/lib/samba/private /var/log/samba /var/cache/samba
         printf '[global]\\nmap to guest = bad user\\n[files]\\npath = /srv/files\\nguest ok = yes\\nread only = no\\n' \
             >/etc/samba/smb.conf
         echo 'sync always = yes' >>/etc/samba/smb.conf
         systemctl enable --now smbd",
    );
    shop.kiki().write("/srv/files/1000001", "old");
    shop.kiki().sh(&add("samba", "--data-area /dev/sdb --directory /srv/files/ --yes")).unwrap();

    // A rollback to the staging configuration must not let a further run empty the disk.
    let kiki = shop.kiki();
    kiki.sh("tasuki group stop shop && rm -r /srv/files.before-tasuki").unwrap();
    let kept: Value = serde_json::from_str(&kiki.sh("tasuki config history --json").unwrap()).unwrap();
    let [.., staging, _, whole] = &kept.as_array().unwrap()[..] else { panic!("{kept}") };
    kiki.sh(&format!("tasuki config rollback {} --yes", staging["revision"])).unwrap();
    shop.refuses(
        &add("samba", "--data-area /dev/sdb --directory /srv/files --yes"),
        "so it is not overwritten",
    );
    let restore = format!("tasuki config rollback {} --yes", whole["revision"]);
    kiki.sh(&format!("tasuki group stop shop && {restore} && tasuki group start shop --on kiki")).unwrap();

    let client = "smbclient -N -t 2 //10.1.0.89/files -c";
    let mut files = shop.fail_over_under(|number| format!("{client} 'put /etc/os-release {number}'"));
    files.push(1_000_001);
    shop.assert_has(&format!("{client} ls | awk '{{print $1}}'"), &files);
}

#[test]
fn recipe_nginx_answers_after_a_failover() {
    let Some(mut shop) = Shop::open(&["/etc/nginx"]) else { return };
    shop.on_both("mkdir -p /var/lib/nginx /var/log/nginx /var/www/html; hostname >/var/www/html/index.html");
    shop.kiki().sh("systemctl enable --now nginx").unwrap();
    shop.kiki().sh(&add("nginx", "--yes")).unwrap();
    shop.fail_over_under(|_| "curl -fsm1 http://10.1.0.89/".to_owned());
    assert_eq!(shop.site.on_client("curl -fsm5 http://10.1.0.89/").unwrap(), "lala");
}

#[test]
fn recipe_haproxy_answers_after_a_failover() {
    let Some(mut shop) = Shop::open(&["/etc/haproxy", "/var/lib/haproxy"]) else { return };
    shop.on_both(
        "printf 'listen site\\n bind :8080\\n http-request return status 200\\n' >>/etc/haproxy/haproxy.cfg
         systemctl enable --now haproxy",
    );
    shop.refuses(&add("haproxy", "--yes"), "does not listen on port 80 ");
    shop.kiki().sh(&add("haproxy", "--yes --port 8080")).unwrap();
    shop.fail_over_under(|_| "curl -fsm1 http://10.1.0.89:8080/".to_owned());
}
