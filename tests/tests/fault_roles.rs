//! Promotable agents, with one promoted instance or all.

use std::{
    fs,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    process::Command,
    thread,
    time::Duration,
};

use tasuki_proto::v1 as wire;
use tasuki_tests::{
    hosts::{Cluster, ClusterOptions, SERVERS, await_some, await_true},
    needs::{missing_for_agents, missing_program, skips},
    network::{Lab, Network},
};

const ADDRESS: &str = "10.77.0.240";

/// A hosts file with the servers' names.
fn names(dir: &Path) -> PathBuf {
    let address = |(number, server)| format!("{} {server}\n", Network::Interconnect.address(number));
    let servers: String = SERVERS.iter().enumerate().map(address).collect();
    let names = dir.join("hosts");
    fs::write(&names, format!("127.0.0.1 localhost\n{servers}")).unwrap();
    names
}

/// Mounts `what` at `at` on one server only.
fn show(cluster: &Cluster, server: usize, what: &Path, at: &str) {
    let bound = cluster.lab().run(server, &["mount", "--bind", &what.display().to_string(), at]).unwrap();
    assert!(bound.status.success(), "{}", String::from_utf8_lossy(&bound.stderr));
}

fn know(cluster: &Cluster, server: usize, names: &Path) {
    show(cluster, server, names, "/etc/hosts");
}

/// Redis on every server, and a group that promotes one instance.
fn replicated(dir: &Path) -> String {
    let own = |server: &str| {
        let server_dir = dir.join(server).display().to_string();
        format!("parameters = {{ config = \"{server_dir}/redis.conf\", rundir = \"{server_dir}\" }}")
    };
    let others = SERVERS[1..].iter().map(|server| format!("{server} = {{ {} }}", own(server)));
    format!(
        r#"
[[resource]]
name = "cache"
type = "ocf:heartbeat:redis"
cardinality = "uniform"
promotable = true
check_interval = "3s"
{}
per_server = {{ {} }}

[[group]]
name = "cache-main"
servers = ["kiki", "lala", "mimi"]

[[group.resource]]
name = "cache-promoted"
type = "promoted"
of = "cache"
check_interval = "3s"
"#,
        own(SERVERS[0]),
        others.collect::<Vec<_>>().join(", ")
    )
}

#[test]
fn a_redis_is_promoted_on_the_chosen_server_and_the_others_follow_it() {
    if skips(Lab::impossible().or_else(|| missing_for_agents(&["redis"]))) {
        return;
    }
    let directory = tempfile::Builder::new().prefix("tasuki-redis-").tempdir().unwrap();
    fs::set_permissions(directory.path(), fs::Permissions::from_mode(0o755)).unwrap();
    for server in SERVERS {
        let own = directory.path().join(server);
        fs::create_dir(&own).unwrap();
        let dir = own.display();
        let config = format!("bind 0.0.0.0\nprotected-mode no\nsave \"\"\ndir {dir}\nlogfile {dir}/log\n");
        fs::write(own.join("redis.conf"), config).unwrap();
    }
    // A replica finds the promoted one by the name of its server.
    let names = names(directory.path());
    let cluster = Cluster::prepare(ClusterOptions::new().unwrap()).unwrap().form().unwrap();
    (0..SERVERS.len()).for_each(|server| know(&cluster, server, &names));
    cluster.await_whole().unwrap();
    let config = directory.path().join("cluster.toml");
    fs::write(&config, cluster.config() + &replicated(directory.path())).unwrap();
    let must = |server: usize, args: &[&str]| {
        let done = cluster.tasuki(server, args).unwrap();
        assert!(done.status.success(), "{args:?}: {}", String::from_utf8_lossy(&done.stderr));
    };
    must(0, &["config", "push", &config.display().to_string()]);

    let redis = |server: usize, args: &[&str]| {
        let done = cluster.lab().run(server, &[&["redis-cli"][..], args].concat()).ok()?;
        done.status.success().then(|| String::from_utf8_lossy(&done.stdout).trim().to_owned())
    };
    let promoted = |not: Option<usize>| {
        await_some("a promoted redis", || {
            let Ok(status) = cluster.status() else { return Ok(None) };
            let main = status.groups.iter().find(|group| group.name == "cache-main");
            let online = main.filter(|group| group.state == i32::from(wire::RunState::Online));
            let server = online.and_then(|group| cluster.lab().number(&group.server));
            let is_master =
                |server: &usize| redis(*server, &["role"]).is_some_and(|role| role.starts_with("master"));
            Ok(server.filter(|server| Some(*server) != not).filter(is_master))
        })
        .unwrap_or_else(|error| panic!("{error}\n{}", cluster.last_words(40)))
    };
    let await_value = |servers: &[usize], value: &str| {
        for server in servers {
            let has = await_some(value, || Ok(redis(*server, &["get", "k"]).filter(|found| found == value)));
            has.unwrap_or_else(|error| panic!("{}: {error}\n{}", SERVERS[*server], cluster.last_words(40)));
        }
    };

    let first = promoted(None);
    assert_eq!(redis(first, &["set", "k", "one"]).as_deref(), Some("OK"));
    await_value(&[0, 1, 2], "one");

    // The agent disconnects a replica's clients when it has handled the notification of the promotion.
    await_true("the end of the notifications", || {
        let notes = cluster.tasuki(first, &["registry", "list", "notes"])?;
        Ok(notes.status.success() && !String::from_utf8_lossy(&notes.stdout).contains("heard-cache"))
    })
    .unwrap();

    // A replica that someone promotes by hand is restarted, and follows the primary again.
    let replica = (first + 1) % 3;
    assert_eq!(redis(replica, &["replicaof", "no", "one"]).as_deref(), Some("OK"));
    assert_eq!(redis(first, &["set", "k", "later"]).as_deref(), Some("OK"));
    await_value(&[0, 1, 2], "later");
    assert_eq!(redis(first, &["set", "k", "one"]).as_deref(), Some("OK"));
    await_value(&[0, 1, 2], "one");
    let is_online = |group: &wire::GroupStatus| group.state == i32::from(wire::RunState::Online);
    await_true("its restart", || {
        Ok(cluster.status().is_ok_and(|status| status.groups.iter().all(is_online)))
    })
    .unwrap();

    cluster.power_off(first).unwrap();
    let second = promoted(Some(first));
    println!("from {} to {}", SERVERS[first], SERVERS[second]);
    assert_eq!(redis(second, &["get", "k"]).as_deref(), Some("one"));
    assert_eq!(redis(second, &["set", "k", "two"]).as_deref(), Some("OK"));
    await_value(&[3 - first - second], "two");

    // It returns as a replica, and is promoted on request, but not before it is ready.
    cluster.power_on(first).unwrap();
    know(&cluster, first, &names);
    await_value(&[first], "two");
    let moved = await_some("a move", || {
        let done = cluster.tasuki(second, &["group", "move", "cache-main", "--to", SERVERS[first]])?;
        let stderr = String::from_utf8_lossy(&done.stderr).into_owned();
        assert!(done.status.success() || stderr.contains("TSK-1638"), "{stderr}");
        Ok(done.status.success().then_some(()))
    });
    moved.unwrap_or_else(|error| panic!("{error}\n{}", cluster.last_words(40)));
    assert_eq!(promoted(Some(second)), first);
    assert_eq!(redis(first, &["set", "k", "three"]).as_deref(), Some("OK"));
    await_value(&[0, 1, 2], "three");

    // The guard knows the role only by its record, which it copies twice a second.
    thread::sleep(Duration::from_secs(2));
    let run = cluster.lab().run_dir(first);
    fs::rename(&run, run.with_extension("deleted")).unwrap();
    await_true("the guard has restored the directory", || Ok(run.exists())).unwrap();
    cluster.lab().black_hole(first, &Network::ALL).unwrap();
    let takes_writes = |server| {
        let done = cluster.lab().run(server, &["timeout", "2", "redis-cli", "set", "k", "four"]).unwrap();
        done.stdout.starts_with(b"OK")
    };
    await_true("a new primary", || Ok((0..3).filter(|server| *server != first).any(takes_writes))).unwrap();
    assert!(!takes_writes(first), "two primaries after the run directory was deleted");
}

const POSTGRES: &str = "/usr/lib/postgresql/15/bin";

/// PostgreSQL on two servers with the same initial data, and a group that promotes one instance.
fn databases(dir: &Path) -> String {
    let own = |server: &str| {
        let server_dir = dir.join(server).display().to_string();
        format!(
            "pgdata = \"{server_dir}/data\", config = \"{server_dir}/data/postgresql.conf\", tmpdir = \"{server_dir}/tmp\", \
             socketdir = \"{server_dir}\", logfile = \"{server_dir}/tmp/log\""
        )
    };
    format!(
        r#"
[[resource]]
name = "pg"
type = "ocf:heartbeat:pgsql"
cardinality = "uniform"
placement = "restricted"
hosting_members = ["kiki", "lala"]
promotable = true
check_interval = "3s"
per_server = {{ lala = {{ parameters = {{ {} }} }} }}

[resource.parameters]
pgctl = "{POSTGRES}/pg_ctl"
psql = "{POSTGRES}/psql"
rep_mode = "async"
node_list = "kiki lala"
master_ip = "{ADDRESS}"
repuser = "postgres"
restore_command = "true"
{}

[[group]]
name = "pg-main"
servers = ["kiki", "lala"]

[[group.resource]]
name = "pg-promoted"
type = "promoted"
of = "pg"
check_interval = "3s"

[[group.resource]]
name = "pg-ip"
type = "floating_ip"
address = "{ADDRESS}"
"#,
        own("lala"),
        own("kiki").replace(", ", "\n")
    )
}

/// The same empty database for both.
fn new_databases(dir: &Path) {
    let run = |line: &str| {
        let done = Command::new("sh").args(["-c", line]).current_dir(dir).output().unwrap();
        assert!(done.status.success(), "{line}: {}", String::from_utf8_lossy(&done.stderr));
    };
    run("mkdir -p kiki/tmp lala/tmp && chown -R postgres kiki lala");
    run(&format!("su postgres -c '{POSTGRES}/initdb -D kiki/data -A trust -N'"));
    let settings = "listen_addresses = '*'\nwal_level = replica\nhot_standby = on\nfsync = off\n";
    let text = fs::read_to_string(dir.join("kiki/data/postgresql.conf")).unwrap() + settings;
    let access = "host all all 10.77.0.0/24 trust\nhost replication all 10.77.0.0/24 trust\n";
    let known = fs::read_to_string(dir.join("kiki/data/pg_hba.conf")).unwrap();
    fs::write(dir.join("kiki/data/pg_hba.conf"), known + access).unwrap();
    run("cp -a kiki/data lala/");
    for server in ["kiki", "lala"] {
        let socket = format!("unix_socket_directories = '{}'\n", dir.join(server).display());
        fs::write(dir.join(server).join("data/postgresql.conf"), text.clone() + &socket).unwrap();
    }
}

#[test]
fn a_replica_of_a_database_is_promoted_when_the_server_with_the_first_is_lost() {
    let initdb = format!("{POSTGRES}/initdb");
    if skips(
        Lab::impossible().or_else(|| missing_for_agents(&["pgsql"])).or_else(|| missing_program(&[&initdb])),
    ) {
        return;
    }
    let dir = tempfile::Builder::new().prefix("tasuki-pg-").tempdir().unwrap();
    fs::set_permissions(dir.path(), fs::Permissions::from_mode(0o755)).unwrap();
    new_databases(dir.path());
    let cluster = Cluster::prepare(ClusterOptions::new().unwrap()).unwrap().form().unwrap();
    cluster.await_whole().unwrap();
    let config = dir.path().join("cluster.toml");
    fs::write(&config, cluster.config() + &databases(dir.path())).unwrap();
    let pushed = cluster.tasuki(0, &["config", "push", &config.display().to_string()]).unwrap();
    assert!(pushed.status.success(), "{}", String::from_utf8_lossy(&pushed.stderr));

    let sql = |server: usize, text: &str| {
        let server_dir = dir.path().join(SERVERS[server]).display().to_string();
        let psql = format!("{POSTGRES}/psql");
        let done =
            cluster.lab().run(server, &[&psql, "-h", &server_dir, "-U", "postgres", "-Atqc", text]).ok()?;
        done.status.success().then(|| String::from_utf8_lossy(&done.stdout).trim().to_owned())
    };
    let await_answer = |server: usize, text: &str, expected: &str| {
        let found = await_some(text, || Ok(sql(server, text).filter(|found| found == expected)));
        found.unwrap_or_else(|error| panic!("{error}\n{}", cluster.last_words(40)));
    };
    let promoted = |servers: &[usize]| {
        let takes_writes =
            |server: &&usize| sql(**server, "select pg_is_in_recovery()").as_deref() == Some("f");
        let found = await_some("a promoted database", || Ok(servers.iter().find(takes_writes).copied()));
        found.unwrap_or_else(|error| panic!("{error}\n{}", cluster.last_words(40)))
    };
    let first = promoted(&[0, 1]);
    let second = 1 - first;
    await_answer(first, "select state from pg_stat_replication", "streaming");
    assert!(sql(first, "create table t (n int); insert into t values (7)").is_some());
    await_answer(second, "select n from t", "7");
    // By now the agent has scored the replica as promotable.
    let noted = await_some("the replica's score", || {
        let shown = cluster.tasuki(2, &["registry", "get", "notes/master-pg"])?;
        let shown = String::from_utf8_lossy(&shown.stdout).into_owned();
        Ok(shown.contains("\"100\"").then_some(()))
    });
    noted.unwrap_or_else(|error| panic!("{error}\n{}", cluster.last_words(40)));
    cluster.power_off(first).unwrap();
    assert_eq!(promoted(&[second]), second);
    assert_eq!(sql(second, "insert into t values (8); select sum(n) from t").as_deref(), Some("15"));
}

const GALERA: &str = "/usr/lib/galera/libgalera_smm.so";

/// A writable MariaDB on every server, with all instances promoted.
fn galera(dir: &Path) -> String {
    let own = |server: &str| {
        let server_dir = dir.join(server).display().to_string();
        format!(
            "config = \"{server_dir}/my.cnf\", datadir = \"{server_dir}/data\", pid = \"{server_dir}/pid\", log = \"{server_dir}/log\""
        )
    };
    let others =
        SERVERS[1..].iter().map(|server| format!("{server} = {{ parameters = {{ {} }} }}", own(server)));
    format!(
        r#"
[[resource]]
name = "db"
type = "ocf:heartbeat:galera"
cardinality = "uniform"
promotable = true
check_interval = "3s"
per_server = {{ {} }}

[resource.parameters]
wsrep_cluster_address = "gcomm://{}"
{}

[[resource]]
name = "db-writes"
type = "promoted"
of = "db"
cardinality = "uniform"
check_interval = "3s"
"#,
        others.collect::<Vec<_>>().join(", "),
        SERVERS.join(","),
        own(SERVERS[0]).replace(", ", "\n"),
    )
}

#[test]
fn every_instance_of_a_galera_is_promoted_and_a_lost_one_comes_back_with_what_the_others_wrote() {
    if skips(
        Lab::impossible()
            .or_else(|| missing_for_agents(&["galera"]))
            .or_else(|| missing_program(&[GALERA, "mysql_install_db"])),
    ) {
        return;
    }
    let dir = tempfile::Builder::new().prefix("tasuki-galera-").tempdir().unwrap();
    fs::set_permissions(dir.path(), fs::Permissions::from_mode(0o755)).unwrap();
    for (number, server) in SERVERS.iter().enumerate() {
        let own = dir.path().join(server);
        fs::create_dir(&own).unwrap();
        let address = Network::Interconnect.address(number);
        let config = format!(
            "[mysqld]\nbind-address=0.0.0.0\nbinlog_format=ROW\ninnodb_autoinc_lock_mode=2\n\
             innodb_log_file_size=8M\ninnodb_flush_log_at_trx_commit=0\nwsrep_on=ON\nwsrep_provider={GALERA}\n\
             wsrep_provider_options=\"gcache.size=8M\"\nwsrep_node_address={address}\nwsrep_node_name={server}\n\
             wsrep_sst_method=rsync\nwsrep_cluster_address=gcomm://{}\n",
            SERVERS.join(",")
        );
        fs::write(own.join("my.cnf"), config).unwrap();
    }
    let run = |line: &str| {
        let done = Command::new("sh").args(["-c", line]).current_dir(dir.path()).output().unwrap();
        assert!(done.status.success(), "{line}: {}", String::from_utf8_lossy(&done.stderr));
    };
    run("mysql_install_db --no-defaults --user=mysql --skip-test-db --datadir=$PWD/kiki/data");
    run("cp -a kiki/data lala/ && cp -a kiki/data mimi/ && chown mysql kiki lala mimi");
    run("install -d -o mysql /run/mysqld kiki/run lala/run mimi/run");
    let names = names(dir.path());
    let cluster = Cluster::prepare(ClusterOptions::new().unwrap()).unwrap().form().unwrap();
    // The agent looks for the database where its client program does.
    let prepare = |server: usize| {
        know(&cluster, server, &names);
        show(&cluster, server, &dir.path().join(SERVERS[server]).join("run"), "/run/mysqld");
    };
    (0..SERVERS.len()).for_each(&prepare);
    cluster.await_whole().unwrap();
    let config = dir.path().join("cluster.toml");
    fs::write(&config, cluster.config() + &galera(dir.path())).unwrap();
    let pushed = cluster.tasuki(0, &["config", "push", &config.display().to_string()]).unwrap();
    assert!(pushed.status.success(), "{}", String::from_utf8_lossy(&pushed.stderr));

    let sql = |server: usize, text: &str| {
        let done = cluster.lab().run(server, &["mysql", "-N", "-e", text]).ok()?;
        done.status.success().then(|| String::from_utf8_lossy(&done.stdout).trim().to_owned())
    };
    let answers = |server: usize, text: &str, expected: &str| {
        await_true(text, || Ok(sql(server, text).as_deref() == Some(expected)))
            .unwrap_or_else(|error| panic!("{}: {error}\n{}", SERVERS[server], cluster.last_words(40)));
    };
    let together = |servers: &[usize]| {
        let many = format!("wsrep_cluster_size\t{}", servers.len());
        servers.iter().for_each(|server| {
            answers(*server, "show status like 'wsrep_cluster_size'", &many);
            answers(*server, "show status like 'wsrep_ready'", "wsrep_ready\tON");
        });
    };
    together(&[0, 1, 2]);
    assert!(
        sql(0, "create database d; create table d.t (n int primary key); insert into d.t values (1)")
            .is_some()
    );
    answers(2, "select sum(n) from d.t", "1");
    assert!(sql(2, "insert into d.t values (2)").is_some());
    answers(1, "select sum(n) from d.t", "3");

    cluster.power_off(0).unwrap();
    together(&[1, 2]);
    assert!(sql(1, "insert into d.t values (4)").is_some());
    cluster.power_on(0).unwrap();
    prepare(0);
    together(&[0, 1, 2]);
    answers(0, "select sum(n) from d.t", "7");
    assert!(sql(0, "insert into d.t values (8)").is_some());
    answers(2, "select sum(n) from d.t", "15");
}
