//! PostgreSQL under the unmodified PAF agent: crashes are recovered in place, and after a server loss the
//! most advanced replica is promoted.

use std::{fs, os::unix::fs::PermissionsExt as _, path::Path, process::Command};

use tasuki_proto::v1 as wire;
use tasuki_tests::{
    hosts::{Cluster, ClusterOptions, SERVERS, await_some, await_true},
    needs::{missing_for_agents, missing_program, skips},
    network::Lab,
};

const ADDRESS: &str = "10.77.0.241";
const POSTGRES: &str = "/usr/lib/postgresql/15/bin";

/// A database on every server, and a group that promotes one of them.
fn config(dir: &Path) -> String {
    let own = |server: &str| {
        let server_dir = dir.join(server).display().to_string();
        format!("pgdata = \"{server_dir}/data\", pghost = \"{server_dir}\"")
    };
    let others =
        SERVERS[1..].iter().map(|server| format!("{server} = {{ parameters = {{ {} }} }}", own(server)));
    format!(
        r#"
[[resource]]
name = "pg"
type = "ocf:heartbeat:pgsqlms"
cardinality = "uniform"
promotable = true
check_interval = "4s"
parameters = {{ bindir = "{POSTGRES}", {} }}
per_server = {{ {} }}

[[group]]
name = "pg-main"
servers = ["kiki", "lala", "mimi"]

[[group.resource]]
name = "pg-ip"
type = "floating_ip"
address = "{ADDRESS}"

[[group.resource]]
name = "pg-promoted"
type = "promoted"
of = "pg"
check_interval = "4s"
on_start_failure = {{ retries = 0, failovers = 2 }}
"#,
        own(SERVERS[0]),
        others.collect::<Vec<_>>().join(", ")
    )
}

struct Databases {
    dir: tempfile::TempDir,
    cluster: Cluster,
}

impl Databases {
    /// Gives the first server a cleanly stopped database, and the others a copy.
    fn new() -> Self {
        let dir = tempfile::Builder::new().prefix("tasuki-paf-").tempdir().unwrap();
        fs::set_permissions(dir.path(), fs::Permissions::from_mode(0o755)).unwrap();
        let root = dir.path().display().to_string();
        let made = shell(
            dir.path(),
            &format!(
                "install -d -o postgres kiki lala mimi
                 su postgres -c '{POSTGRES}/initdb -D kiki/data -A trust -N'
                 cat >> kiki/data/postgresql.conf <<END
listen_addresses = '*'
fsync = off
wal_keep_size = '64MB'
wal_sender_timeout = '15s'
wal_retrieve_retry_interval = '500ms'
include '../own.conf'
END
                 cat > kiki/data/pg_hba.conf <<END
local all all trust
local replication all trust
host replication all {ADDRESS}/32 reject
host all all 10.77.0.0/24 trust
host replication all 10.77.0.0/24 trust
END
                 for server in kiki lala mimi; do cat > $server/own.conf <<END
unix_socket_directories = '{root}/$server'
primary_conninfo = 'host={ADDRESS} user=postgres application_name=$server'
END
                 done
                 su postgres -c '{POSTGRES}/pg_ctl -D kiki/data -w -l kiki/log -o \"-c listen_addresses=\" start'
                 for server in lala mimi; do
                     su postgres -c \"{POSTGRES}/pg_basebackup -h {root}/kiki -c fast -D $server/data\"
                 done
                 su postgres -c '{POSTGRES}/pg_ctl -D kiki/data -w stop'"
            ),
        );
        made.unwrap();
        let cluster = Cluster::prepare(ClusterOptions::new().unwrap()).unwrap().form().unwrap();
        cluster.await_whole().unwrap();
        let file = dir.path().join("cluster.toml");
        fs::write(&file, cluster.config() + &config(dir.path())).unwrap();
        let pushed = cluster.tasuki(0, &["config", "push", &file.display().to_string()]).unwrap();
        assert!(pushed.status.success(), "{}", String::from_utf8_lossy(&pushed.stderr));
        Self { dir, cluster }
    }

    fn sql(&self, server: usize, text: &str) -> Option<String> {
        let server_dir = self.dir.path().join(SERVERS[server]).display().to_string();
        let psql = format!("{POSTGRES}/psql");
        let args = [&psql, "-h", &server_dir, "-U", "postgres", "-Atqc", text];
        let done = self.cluster.lab().run(server, &args).ok()?;
        done.status.success().then(|| String::from_utf8_lossy(&done.stdout).trim().to_owned())
    }

    fn must(&self, server: usize, text: &str) -> String {
        self.sql(server, text).unwrap_or_else(|| panic!("{text}\n{}", self.cluster.last_words(40)))
    }

    fn until(&self, what: &str, server: usize, text: &str, expected: &str) {
        let mut last = None;
        let found = await_true(what, || {
            last = self.sql(server, text);
            Ok(last.as_deref() == Some(expected))
        });
        found.unwrap_or_else(|error| panic!("{error}: {last:?}\n{}", self.cluster.last_words(60)));
    }

    /// Waits until the group is online on the server whose database accepts writes.
    fn promoted(&self) -> usize {
        let found = await_some("a promoted database", || {
            let Ok(status) = self.cluster.status() else { return Ok(None) };
            let main = status.groups.iter().find(|group| group.name == "pg-main");
            let online = main.filter(|group| group.state == i32::from(wire::RunState::Online));
            let server = online.and_then(|group| self.cluster.lab().number(&group.server));
            let writes =
                |server: &usize| self.sql(*server, "select pg_is_in_recovery()").as_deref() == Some("f");
            Ok(server.filter(writes))
        });
        found.unwrap_or_else(|error| panic!("{error}\n{}", self.cluster.last_words(60)))
    }

    /// Waits until `by` replicas follow the primary and its agent has scored them.
    fn followed(&self, promoted: usize, by: usize) {
        let streaming = "select count(*) from pg_stat_replication where state = 'streaming'";
        self.until("databases that follow", promoted, streaming, &by.to_string());
        let scored = await_true("their scores", || {
            let shown = self.cluster.tasuki(promoted, &["registry", "get", "notes/master-pg"])?;
            let shown = String::from_utf8_lossy(&shown.stdout).into_owned();
            let good = ["\"1001\"", "\"1000\"", "\"990\""];
            Ok(good.iter().filter(|score| shown.contains(**score)).count() == by + 1)
        });
        scored.unwrap_or_else(|error| panic!("{error}\n{}", self.cluster.last_words(60)));
    }

    /// Asks for a move, which is refused until the instance there is up, and waits until the group runs again somewhere.
    fn hand_over(&self, to: usize) {
        let online = || {
            let groups = self.cluster.status().ok()?.groups;
            let main = groups.into_iter().find(|group| group.name == "pg-main")?;
            (main.state == i32::from(wire::RunState::Online)).then_some(main.epoch)
        };
        let before = await_some("its epoch", || Ok(online())).unwrap();
        let ask =
            || Ok(self.cluster.calls().move_group(&self.cluster.data(to), "pg-main", SERVERS[to]).is_ok());
        let moved =
            await_true("a move", ask).and_then(|()| await_true("its end", || Ok(online() > Some(before))));
        moved.unwrap_or_else(|error| panic!("{error}\n{}", self.cluster.last_words(60)));
    }

    /// Kills a database's main process.
    fn crash(&self, server: usize) {
        let file = self.dir.path().join(SERVERS[server]).join("data/postmaster.pid");
        let first = fs::read_to_string(file).unwrap().lines().next().unwrap().to_owned();
        self.signal(server, "-KILL", &first);
    }

    fn signal(&self, server: usize, signal: &str, process: &str) {
        assert!(self.cluster.lab().run(server, &["kill", signal, process]).unwrap().status.success());
    }
}

fn shell(dir: &Path, lines: &str) -> Result<(), String> {
    let done = Command::new("sh").args(["-ec", lines]).current_dir(dir).output().unwrap();
    done.status.success().then_some(()).ok_or_else(|| String::from_utf8_lossy(&done.stderr).into_owned())
}

#[test]
fn a_database_under_paf_is_recovered_in_place_moves_and_survives_its_server() {
    let initdb = format!("{POSTGRES}/initdb");
    if skips(
        Lab::impossible()
            .or_else(|| missing_for_agents(&["pgsqlms"]))
            .or_else(|| missing_program(&[&initdb, "su"])),
    ) {
        return;
    }
    let all = Databases::new();
    let sum = "select sum(n) from t";
    // The agent promotes the most advanced instance; the replicas replay slightly more than the first has.
    let first = all.promoted();
    let [second, third] = [(first + 1) % 3, (first + 2) % 3];
    all.followed(first, 2);
    all.must(first, "create table t (n int); insert into t values (1)");
    (0..3).for_each(|server| all.until("the row", server, sum, "1"));

    // Neither kind of crash causes a failover or data loss.
    all.crash(first);
    all.until("its recovery", first, "select pg_is_in_recovery()", "f");
    assert_eq!(all.promoted(), first);
    all.followed(first, 2);
    all.must(first, "insert into t values (10)");
    let outlives = all.must(second, "select pid from pg_stat_activity where backend_type = 'checkpointer'");
    all.signal(second, "-STOP", &outlives);
    all.crash(second);
    all.until("the row", second, sum, "11");
    all.followed(first, 2);

    // The agent refuses a switchover to a lagging replica, and the role returns.
    let receiver = all.must(third, "select pid from pg_stat_wal_receiver");
    all.signal(third, "-STOP", &receiver);
    all.hand_over(third);
    all.signal(third, "-CONT", &receiver);
    assert_eq!(all.promoted(), first);
    all.followed(first, 2);

    // A switchover: the old primary becomes a replica.
    all.hand_over(second);
    assert_eq!(all.promoted(), second);
    all.followed(second, 2);
    all.must(second, "insert into t values (100)");
    (0..3).for_each(|server| all.until("the row", server, sum, "111"));

    // One of the two lags when the server is lost: the other one is promoted.
    let receiver = all.must(first, "select pid from pg_stat_wal_receiver");
    all.signal(first, "-STOP", &receiver);
    all.must(second, "insert into t values (1000)");
    all.until("the row", third, sum, "1111");
    all.cluster.power_off(second).unwrap();
    assert_eq!(all.promoted(), third);
    assert_eq!(all.must(third, sum), "1111");
    all.signal(first, "-CONT", &receiver);
    all.until("the row", first, sum, "1111");
    all.must(third, "insert into t values (10000)");

    // A crashed primary may have diverged, so its agent refuses it until it is rebuilt as a replica.
    all.cluster.power_on(second).unwrap();
    let refused = await_true("its refusal", || {
        let shown = all.cluster.tasuki(third, &["resource", "status", "pg", "--format", "full"])?;
        Ok(String::from_utf8_lossy(&shown.stdout).contains("has probably crashed"))
    });
    refused.unwrap_or_else(|error| panic!("{error}\n{}", all.cluster.last_words(60)));
    all.cluster.await_servers().unwrap();
    let (root, lost, whole) = (all.dir.path().display(), SERVERS[second], SERVERS[third]);
    let copied = shell(
        all.dir.path(),
        &format!(
            "rm -rf {lost}/data
             su postgres -c '{POSTGRES}/pg_basebackup -h {root}/{whole} -c fast -D {lost}/data'"
        ),
    );
    copied.unwrap();
    let instance = format!("pg#{}", second + 1);
    let reset = all.cluster.tasuki(third, &["group", "reset", &instance]).unwrap();
    assert!(reset.status.success(), "{}", String::from_utf8_lossy(&reset.stderr));
    all.followed(third, 2);
    all.until("the row", second, sum, "11111");
}
