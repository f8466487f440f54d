//! A cluster that follows a primary outside it.

use std::path::PathBuf;

use tasuki_tests::{hosts::SERVERS, network::Network};

use super::{
    ALL,
    stage::{Stage, until},
};

/// The machine of the outside servers, which the cluster does not manage. The tests leave it on.
const OUTSIDE: usize = 2;
const FIRST: u16 = 5441;
const SECOND: u16 = 5442;
const PROMOTE: &str = "postgresql promote-cluster pg";

struct Sites {
    stage: Stage,
    directory: PathBuf,
}

impl Sites {
    /// Prepares the outside primary as the manual does. Its table `outside` has one row.
    fn prepare() -> Option<Self> {
        let stage = Stage::form()?;
        let sites = Self { directory: stage.shared_directory("outside"), stage };
        let manual = include_str!("../../../docs/services/postgresql-standby-cluster.md");
        let role = manual.split("```sql").nth(1).and_then(|rest| rest.split("```").next()).unwrap();
        let directory = sites.directory.display();
        sites.sh(&format!(
            "mkdir archive; initdb -k --locale=C.UTF-8 -A trust {FIRST}
             printf 'host %s tasuki_replication all scram-sha-256\\n' postgres replication >>{FIRST}/pg_hba.conf
             printf '%s\\n' \"listen_addresses = '*'\" \"wal_keep_size = '160MB'\" 'archive_mode = on' \\
                 \"archive_command = 'cp %p {directory}/archive/new && mv {directory}/archive/new {directory}/archive/%f'\" \\
                 >>{FIRST}/postgresql.conf"
        ));
        sites.start(FIRST);
        sites.sql(FIRST, &role.replace("a long random password", "unused"));
        sites.sql(FIRST, "CREATE TABLE t (n int); CREATE TABLE outside AS SELECT 1 AS n");
        Some(sites)
    }

    fn sh(&self, script: &str) -> String {
        self.stage.sh(OUTSIDE, &format!("cd {}; export PGHOST=$PWD; {script}", self.directory.display()))
    }

    fn start(&self, port: u16) {
        self.sh(&format!("pg_ctl start -D {port} -l {port}.log -o \"-p {port} -k $PWD\" </dev/null"));
    }

    fn sql(&self, port: u16, sql: &str) -> String {
        self.sh(&format!("psql -XAtq -v ON_ERROR_STOP=1 -p {port} postgres <<'END'\n{sql}\nEND\n"))
    }

    /// The keys of a cluster that streams from the outside servers.
    fn upstream(ports: &[u16]) -> String {
        let hosts: Vec<_> =
            ports.iter().map(|port| format!("{}:{port}", Network::Public.address(OUTSIDE))).collect();
        format!("upstream = \"{}\"\nparameters = {{ archive_mode = \"off\" }}", hosts.join(" "))
    }

    fn await_rows(&self, servers: &[usize], rows: &str) {
        let query = "psql -XAtc 'SELECT string_agg(n::text, $$ $$ ORDER BY n) FROM outside' postgres || true";
        until(rows, || servers.iter().all(|server| self.stage.sh(*server, query) == rows));
    }

    /// Waits for a leader that `followers` other servers follow.
    fn leader(&self, followers: usize) -> usize {
        let mut leader = None;
        until("a leader and its followers", || {
            let all = self.stage.instances();
            leader = all.iter().find(|it| it["role"] == "leader" && it["lag_bytes"] == 0).cloned();
            leader.is_some() && all.iter().filter(|it| it["role"] == "asynchronous").count() == followers
        });
        self.stage.lab().number(leader.unwrap()["server"].as_str().unwrap()).unwrap()
    }

    /// Commits once more, and expects the status to show the time of that commit.
    fn check_last_commit(&self) {
        let now =
            || self.sql(FIRST, "SELECT floor(extract(epoch FROM now()) * 1000)").parse::<u64>().unwrap();
        let before = now();
        self.sql(FIRST, "UPDATE outside SET n = n");
        let times = || self.stage.instances().into_iter().map(|it| it["last_commit_ms"].as_u64());
        until("the time of the commit", || times().all(|time| time >= Some(before)));
        assert!(times().all(|time| time <= Some(now())));
        assert!(
            self.stage
                .tasuki("postgresql status pg")
                .contains("The last replayed commit of the upstream is from 2")
        );
    }

    fn kept(&self, server: usize) -> String {
        self.stage.sh(server, "ls kept 2>/dev/null || true")
    }
}

#[test]
fn a_database_moves_into_the_cluster_without_a_lost_row_or_a_second_copy() {
    let Some(mut sites) = Sites::prepare() else { return };
    sites.stage.configure(&format!("upstream_slot = \"site\"\n{}", Sites::upstream(&[FIRST])));
    let first = sites.leader(2);
    sites.stage.await_status(first, "without the slot site");
    sites.sql(FIRST, "SELECT pg_create_physical_replication_slot('site', true)");
    if first != 0 {
        sites.stage.tasuki(&format!("group move db --to {}", SERVERS[0]));
    }
    sites.sql(FIRST, "INSERT INTO outside VALUES (2)");
    sites.await_rows(&ALL, "1 2");
    sites.check_last_commit();
    let streams = "SELECT application_name || ' ' || slot_name FROM pg_stat_replication \
                   LEFT JOIN pg_replication_slots ON active_pid = pid";
    until("the leader alone", || sites.sql(FIRST, streams) == format!("{}@0 site", SERVERS[0]));

    sites.stage.fails(&format!("{PROMOTE} --accept-loss"), "still accepts writes");
    sites.stage.fails("postgresql promote pg --server kiki --accept-loss", "promote-cluster");
    assert_eq!(sites.stage.http(0, 8008), 200);

    sites.stage.power_off(0);
    sites.sql(FIRST, "INSERT INTO outside VALUES (3)");
    assert_ne!(sites.leader(1), 0);
    sites.await_rows(&[1, 2], "1 2 3");
    sites.stage.power_on(0);
    sites.leader(2);

    // The outside primary shuts down and starts again, but refuses the cluster's connections, as behind a firewall.
    sites
        .sh(&format!("echo \"listen_addresses = ''\" >{FIRST}/postgresql.auto.conf; pg_ctl stop -D {FIRST}"));
    sites.start(FIRST);
    sites.sql(FIRST, "INSERT INTO outside VALUES (4)");
    let stage = &sites.stage;
    stage.fails(PROMOTE, "may have started again");
    sites.sh(&format!(": >{FIRST}/postgresql.auto.conf; pg_ctl stop -D {FIRST}"));
    sites.start(FIRST);
    sites.await_rows(&ALL, "1 2 3 4");

    sites.sql(FIRST, "INSERT INTO outside VALUES (5)");
    sites.sh(&format!("pg_ctl stop -D {FIRST}"));
    until("a warning", || String::from_utf8_lossy(&stage.run("check").stdout).contains("receives no WAL"));
    stage.tasuki(&format!("{PROMOTE} --upstream-stopped"));
    stage.check_rows();
    sites.await_rows(&ALL, "1 2 3 4 5");
    assert_eq!(ALL.map(|server| sites.kept(server)), ["", "", ""]);
    stage.fails(PROMOTE, "is not a standby cluster");
    stage.configure("parameters = { archive_mode = \"off\" }");
    let refusal = stage.try_configure(&Sites::upstream(&[FIRST])).unwrap_err();
    assert!(refusal.contains("cannot become a standby cluster"), "{refusal}");
    stage.switch_over(Stage::others(stage.primary())[0]);
    stage.check_rows();
}

#[test]
fn it_follows_a_failover_of_its_upstream_and_needs_consent_after_a_crash() {
    let Some(sites) = Sites::prepare() else { return };
    let stage = &sites.stage;
    stage.configure(&Sites::upstream(&[FIRST, SECOND]));
    sites.leader(2);
    // The new outside primary lacks a row that the whole cluster has replayed.
    sites.sh(&format!("pg_basebackup -c fast -p {FIRST} -D {SECOND} && touch {SECOND}/standby.signal"));
    sites.sql(FIRST, "INSERT INTO outside VALUES (2)");
    sites.await_rows(&ALL, "1 2");
    sites.sh(&format!("pg_ctl stop -m immediate -D {FIRST}"));
    sites.start(SECOND);
    sites.sql(SECOND, "SELECT pg_promote(); INSERT INTO outside VALUES (3); CHECKPOINT");
    sites.await_rows(&ALL, "1 3");
    for server in ALL {
        assert!(sites.kept(server).ends_with("-rewound"), "{}", sites.kept(server));
    }

    stage.tasuki("resource modify db-health --attr protocol=patroni --force");
    let leader = sites.leader(2);
    let answers = |path| ALL.map(|server| stage.http_path(server, 8008, path) == 200);
    until("the leader's path", || answers("/standby-leader") == ALL.map(|server| server == leader));
    until("the replicas' path", || answers("/replica") == ALL.map(|server| server != leader));
    assert_eq!(answers("/primary"), [false; 3]);

    stage.tasuki(&format!("postgresql rebuild pg --server {}", SERVERS[leader]));
    until("a new copy", || sites.kept(leader).ends_with("-data"));
    sites.sql(SECOND, "INSERT INTO outside VALUES (4)");
    sites.await_rows(&ALL, "1 3 4");

    // The former and the new leader do not hide the lost upstream by streaming from each other.
    sites.sh(&format!("pg_ctl stop -m immediate -D {SECOND}"));
    let (former, leader) = (leader, Stage::others(leader)[0]);
    stage.tasuki(&format!("group move db --to {}", SERVERS[leader]));
    stage.await_status(former, &format!("streaming from {}", SERVERS[leader]));
    until("no stream", || stage.sql(leader, "SELECT count(*) FROM pg_stat_wal_receiver") == "0");

    // Removing the key promotes nothing.
    stage.configure("parameters = { archive_mode = \"off\" }");
    stage.await_status(leader, "the key `upstream` is not set");
    stage.fails(PROMOTE, "without a shutdown");
    assert_eq!(stage.sql(leader, "SELECT pg_is_in_recovery()"), "t");
    stage.tasuki(&format!("{PROMOTE} --accept-loss"));
    stage.check_rows();
    sites.await_rows(&ALL, "1 3 4");
}

#[test]
fn it_reads_an_archive_and_leaves_other_data_alone() {
    let Some(sites) = Sites::prepare() else { return };
    let (stage, directory) = (&sites.stage, sites.directory.display());
    sites.sh(&format!("pg_basebackup -c fast -p {FIRST} -D backup"));
    stage.sh(1, "initdb data && touch data/mine");
    stage.configure(&format!(
        "upstream = \"archive\"\ncreate_standby = \"cp -a {directory}/backup/. $PGDATA\"\n\
         parameters = {{ archive_mode = \"off\", restore_command = \"cp {directory}/archive/%f %p\" }}"
    ));
    sites.sql(FIRST, "INSERT INTO outside VALUES (2); SELECT pg_switch_wal()");
    sites.await_rows(&[0, 2], "1 2");
    stage.await_status(1, "has not copied");
    stage.sh(1, "test -e data/mine -a ! -e data/standby.signal");
    stage.tasuki(&format!("postgresql rebuild pg --server {}", SERVERS[1]));
    sites.await_rows(&ALL, "1 2");
    stage.sh(1, "test -e kept/*/mine");

    sites.leader(2);
    let started = || ALL.map(|server| stage.sql(server, "SELECT pg_postmaster_start_time()"));
    let before = started();
    stage.tasuki("postgresql restart pg");
    assert!(before.iter().zip(started()).all(|(before, after)| *before != after));

    let leader = sites.leader(2);
    sites.sh("chmod 0 archive");
    stage.await_status(leader, "the archive does not return");
    sites.sh("chmod 700 archive");
    sites.sql(FIRST, "INSERT INTO outside VALUES (3); SELECT pg_switch_wal()");
    sites.sh(&format!("pg_ctl stop -D {FIRST}"));
    sites.await_rows(&[leader], "1 2 3");
    stage.fails(PROMOTE, "without a shutdown");
    stage.tasuki(&format!("{PROMOTE} --accept-loss"));
    stage.check_rows();
    sites.await_rows(&ALL, "1 2 3");
}

#[test]
fn it_keeps_its_copies_until_new_ones_replace_those_that_cannot_be_rewound() {
    let Some(sites) = Sites::prepare() else { return };
    let (stage, directory) = (&sites.stage, sites.directory.display());
    sites.sh(&format!("pg_ctl stop -D {FIRST}; pg_checksums --disable {FIRST}"));
    sites.start(FIRST);
    stage.sh(0, "initdb data");
    let archive = format!("restore_command = \"cp {directory}/archive/%f %p\", archive_mode");
    stage.configure(&Sites::upstream(&[FIRST, SECOND]).replace("archive_mode", &archive));
    assert_ne!(sites.leader(1), 0, "the first server has another database");
    stage.tasuki(&format!("postgresql rebuild pg --server {}", SERVERS[0]));
    sites.leader(2);

    // The former primary keeps running, and one server is down while the archive gets the new timeline.
    sites.sh(&format!("pg_basebackup -c fast -p {FIRST} -D {SECOND} && touch {SECOND}/standby.signal"));
    sites.sh(&format!("echo archive_command = true >>{FIRST}/postgresql.conf; pg_ctl reload -D {FIRST}"));
    sites.sql(FIRST, "INSERT INTO outside VALUES (2); CHECKPOINT");
    sites.await_rows(&ALL, "1 2");
    stage.tasuki(&format!("resource stop pg --on {}", SERVERS[2]));
    sites.start(SECOND);
    sites.sql(SECOND, "SELECT pg_promote(); INSERT INTO outside VALUES (3); CHECKPOINT");
    until("the new timeline", || sites.directory.join("archive/00000002.history").exists());
    stage.tasuki("resource start pg");
    sites.await_rows(&ALL, "1 3");
    for server in ALL {
        assert!(sites.kept(server).lines().all(|kept| kept.ends_with("-data")), "{}", sites.kept(server));
    }
}

#[test]
fn it_keeps_the_limits_of_an_upstream_whose_configuration_is_elsewhere() {
    let Some(sites) = Sites::prepare() else { return };
    sites.sh(&format!(
        "pg_ctl stop -D {FIRST}; mv {FIRST} data; mkdir {FIRST}; mv data/postgresql.conf data/pg_*.conf {FIRST}
         printf '%s\\n' \"data_directory = '$PWD/data'\" 'max_connections = 130' >>{FIRST}/postgresql.conf"
    ));
    sites.start(FIRST);
    let (stage, keys) = (&sites.stage, Sites::upstream(&[FIRST]));
    // A wrong `hba_file` keeps no server down once it is corrected.
    stage.configure(&keys.replace("archive_mode", "hba_file = \"/proc/none\", archive_mode"));
    until("the error", || stage.instances().iter().any(|it| it["status"].to_string().contains("/proc/none")));
    stage.configure(&keys);
    sites.leader(2);
    stage.tasuki(&format!("{PROMOTE} --force"));
    assert_eq!(stage.sql(stage.primary(), "SHOW max_connections"), "130");
}
