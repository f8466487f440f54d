//! `tasuki group add` takes over real services, on two servers and a witness with systemd (`docs/services/recipes.md`).

mod shop;

use std::thread;

use serde_json::{Value, json};
use tasuki_tests::{
    systemd_container::SystemdContainer,
    tutorial::{HEALTHY, Page},
};

use self::shop::{MARIADB, PAIR, Shop, add};

#[test]
fn r61_mariadb_is_taken_over_without_a_lost_row_or_an_overwritten_drive() {
    let Some(mut shop) = Shop::open(&["/etc/mysql"]) else { return };
    shop.install_mariadb();
    let (kiki, lala) = (shop.kiki(), shop.site.on("lala"));
    let sql = |statements: &str| kiki.sh(&format!("mariadb -e \"{statements}\"")).unwrap();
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
    kiki.sh("systemd-run --unit orders -p Requires=mariadb.service sleep 1000").unwrap();
    shop.refuses(&format!("{command} --yes"), "orders.service would stop together with mariadb.service");
    kiki.sh("systemctl stop orders").unwrap();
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
    let killed =
        kiki.sh(&format!("chmod +x /opt/slow/cp; PATH=/opt/slow:$PATH {command} --yes")).unwrap_err();
    assert!(kiki.is("find /var/lib/tasuki-staging/shop -name half-copied | grep ."), "{killed}");
    kiki.sh("systemctl start mariadb").unwrap();
    sql("INSERT INTO shop.t VALUES (1000002)");

    // An operator who goes on by hand puts live data on the disk, beside the traces of the unfinished copy.
    let live = "/var/lib/tasuki-staging/shop/live";
    kiki.write(live, "newer than the old directory");
    shop.refuses(&format!("{command} --yes"), "so it is not overwritten");
    kiki.sh(&format!("rm {live} && systemctl is-active mariadb")).unwrap();

    // The unit is started on the other server while the command checks the disk.
    kiki.write(
        "/opt/late/rm",
        "#!/bin/sh\n/bin/rm \"$@\" && touch /run/waits && until [ -e /run/go ]; do sleep 0.1; done",
    );
    thread::scope(|scope| {
        scope.spawn(|| {
            kiki.until("the command waits", || kiki.is("test -e /run/waits"));
            lala.sh("systemctl start mariadb").unwrap();
            kiki.sh("touch /run/go").unwrap();
        });
        let late = format!("chmod +x /opt/late/rm; PATH=/opt/late:$PATH {command} --yes");
        shop.refuses(&late, "a further step: stop and disable mariadb.service on lala");
    });
    assert!(kiki.is("systemctl is-active mariadb"));

    let page = Page::read("services/recipes.md").replace("/dev/sdb\n", "/dev/sdb --yes 2>&1\n");
    let printed = shop.site.type_section(&page, "## Take over");
    assert!(printed.contains("shop runs on kiki"), "{printed}");
    assert!(kiki.is("test -e /var/lib/mysql.before-tasuki/shop/t.ibd"));
    assert!(
        lala.is("test -e /var/lib/mysql/shop/t.ibd && ! ls -A /var/lib/mysql | grep -E 'half-copied|tasuki'")
    );
    let root_of =
        |machine: &SystemdContainer, path| machine.sh(&format!("stat -c '%U:%G %a' {path}")).unwrap();
    assert_eq!(root_of(lala, "/var/lib/mysql"), root_of(kiki, "/var/lib/mysql.before-tasuki"));
    shop.on_both("! systemctl is-enabled mariadb");

    // A further run must not put the old data over the new.
    lala.sh("mariadb -e 'INSERT INTO shop.t VALUES (1000003)'").unwrap();
    kiki.sh(&format!("{command} --yes && tasuki group stop shop")).unwrap();
    shop.refuses(&format!("{command} --yes"), "has the service already, but is stopped");
    kiki.sh("tasuki group start shop --on kiki").unwrap();
    let log = lala.sh("tasuki resource log shop-mariadb -n 1000").unwrap();
    for server in PAIR {
        assert!(
            log.lines().any(|line| line.contains(server) && line.contains("ready for connections")),
            "{log}"
        );
    }

    let mut rows = shop.fail_over_under(|number| format!("{MARIADB} 'INSERT INTO t VALUES ({number})'"));
    rows.extend(1_000_001..=1_000_003);
    shop.assert_has(&format!("{MARIADB} 'SELECT n FROM t'"), &rows);
}

#[test]
fn recipe_warns_of_a_database_that_clients_cannot_reach_and_leaves_it_running() {
    let Some(shop) = Shop::open(&["/etc/mysql"]) else { return };
    shop.install_mariadb();
    let (kiki, lala) = (shop.kiki(), shop.site.on("lala"));
    // With name resolution, MariaDB blocks a host after this many interrupted handshakes.
    shop.on_both(
        "sed -i 's/skip-name-resolve/max_connect_errors = 1/' /etc/mysql/mariadb.conf.d/90-cluster.cnf",
    );
    kiki.sh(&add("mariadb", "--data-area /dev/sdb --yes")).unwrap();
    kiki.sh(
        "cd /root; tasuki config show | sed 's/\"20s\"/\"1s\"/' >new.toml && tasuki config push new.toml",
    )
    .unwrap();
    kiki.sh("tasuki group restart shop").unwrap();
    let probes =
        "tasuki resource log shop-mariadb -n 1000 | grep -c \"denied for user 'tasuki'@'10.1.0.85'\"";
    kiki.until("it is probed often", || kiki.is(&format!("test $({probes}) -ge 5")));
    kiki.sh(&format!("{MARIADB} 'SELECT 1'")).unwrap();

    lala.sh("sed -i /bind-address/d /etc/mysql/mariadb.conf.d/90-cluster.cnf").unwrap();
    kiki.sh("tasuki group move shop --to lala").unwrap();
    let pid = lala.sh("systemctl show -P MainPID mariadb").unwrap();
    kiki.until("the check warns", || {
        kiki.is("tasuki check | grep 'shop-reachable is .* on lala: .*refused'")
    });
    println!("{}", kiki.sh("tasuki check; tasuki status").unwrap());
    assert!(kiki.is("tasuki group status shop | grep -E '^shop +Online +lala'"));
    assert_eq!(lala.sh("systemctl show -P MainPID mariadb").unwrap(), pid);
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
         systemctl enable --now smbd",
    );
    shop.kiki().write("/srv/files/1000001", "old");
    let command = add("samba", "--data-area /dev/sdb --directory /srv/files/");
    let warns = || shop.kiki().sh(&format!("{command} --dry-run")).unwrap().contains("the share files;");
    assert!(warns());
    shop.on_both("echo 'sync always = yes' >>/etc/samba/smb.conf");
    assert!(!warns());
    shop.kiki().sh(&format!("{command} --yes")).unwrap();

    // The standby gives the owner of the files another id, as a replaced server may.
    let (kiki, lala) = (shop.kiki(), shop.site.on("lala"));
    lala.sh("sed -i.right '/^nobody:/s/:x:[0-9]*:/:x:4321:/' /etc/passwd").unwrap();
    kiki.until("the rehearsal warns", || {
        kiki.is("tasuki check --now | grep 'user nobody has the ids 4321:'")
    });
    lala.sh("mv /etc/passwd.right /etc/passwd").unwrap();
    kiki.until("the warning ends", || !kiki.is("tasuki check --now | grep TSK-1990"));

    // A rollback to the staging configuration must not let a further run empty the disk.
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

#[test]
fn recipe_container_keeps_the_files_of_its_volume() {
    let Some(mut shop) = Shop::open(&["/etc/containers"]) else { return };
    let run = "podman --storage-driver vfs run --rm --replace --name files --runtime runc --network host \
               --pids-limit 0 --ulimit nofile=1024 --ulimit nproc=4096 -v /usr:/usr:ro -v /srv/files:/data --rootfs /srv/image";
    shop.on_both(
        "mkdir -p /srv/files /srv/image/usr /srv/image/data
         for link in bin lib lib64; do ln -s usr/$link /srv/image/$link; done",
    );
    if let Err(why) = shop.kiki().sh(&format!("{run} true")) {
        return println!("skipped, because podman does not run here: {why}");
    }
    let redis = "redis-server --dir /data --protected-mode no --appendonly yes --appendfsync always";
    for server in PAIR {
        let unit = format!(
            "[Service]\nExecStart={run} {redis}\nExecStop=podman --storage-driver vfs stop files\n\
             [Install]\nWantedBy=multi-user.target\n"
        );
        shop.site.on(server).write("/etc/systemd/system/files.service", &unit);
    }
    let kiki = shop.kiki();
    kiki.sh("systemctl enable --now files").unwrap();
    kiki.until("the container answers", || kiki.is("redis-cli -e rpush t 1000001"));
    kiki.sh(&add("container", "--unit files --port 6379 --directory /srv/files --data-area /dev/sdb --yes"))
        .unwrap();
    let mut rows = shop.fail_over_under(|number| format!("redis-cli -e -h 10.1.0.89 rpush t {number}"));
    rows.push(1_000_001);
    shop.assert_has("redis-cli -e -h 10.1.0.89 lrange t 0 -1", &rows);
}

#[test]
fn recipe_postgresql_replication_keeps_its_rows() {
    let Some(mut shop) = Shop::open(&["/etc/postgresql-common"]) else { return };
    shop.on_both(
        "install -d -o postgres -g postgres /var/lib/postgresql /var/log/postgresql /run/postgresql
         install -m 600 /dev/null /etc/tasuki/replication.password
         echo secret >/etc/tasuki/replication.password",
    );
    let kiki = shop.kiki();
    shop.push(&kiki.sh(&add("postgresql-replication", "--print")).unwrap());
    let is_synchronous = |name| kiki.is(&format!("tasuki status | grep 'synchronous: {name}'"));
    kiki.until("the standby is synchronous", || PAIR.into_iter().any(is_synchronous));
    kiki.until("kiki is the primary", || kiki.is("tasuki --idempotent group move shop --to kiki"));
    kiki.until("lala is synchronous", || is_synchronous("lala"));
    kiki.sh("su - postgres -c \"psql -c \\\"CREATE USER shop PASSWORD 'secret'\\\" -c 'CREATE DATABASE shop OWNER shop'\"")
        .unwrap();
    let client = "psql -XAt 'host=10.1.0.89 user=shop password=secret connect_timeout=2' -c";
    shop.site.on_client(&format!("{client} 'CREATE TABLE t (n int)'")).unwrap();
    let rows = shop.fail_over_under(|number| format!("{client} 'INSERT INTO t VALUES ({number})'"));
    shop.assert_has(&format!("{client} 'SELECT n FROM t'"), &rows);
}

#[test]
fn recipe_mariadb_by_hand_keeps_its_rows() {
    let Some(mut shop) = Shop::open(&["/etc/mysql"]) else { return };
    shop.install_mariadb();
    let page = Page::read("services/recipes.md");
    let printed = shop.site.type_section(&page, "## MariaDB by hand");
    assert!(printed.contains(page.block("## MariaDB by hand", "toml").trim()), "{printed}");
    shop.push(&page.block("## MariaDB by hand", "toml"));
    let kiki = shop.kiki();
    kiki.until("the failover is safe", || kiki.is(HEALTHY));
    let mut rows = shop.fail_over_under(|number| format!("{MARIADB} 'INSERT INTO t VALUES ({number})'"));
    rows.push(1_000_001);
    shop.assert_has(&format!("{MARIADB} 'SELECT n FROM t'"), &rows);
}
