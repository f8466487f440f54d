//! The data that earlier versions left on disk (`tests/released`) opens without loss: members, groups, history and
//! the files on the mirrored disk. Programs that read `--json` find the fields that they found then.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::Path,
    process::{Child, Command, Output, Stdio},
    sync::{Mutex, MutexGuard, PoisonError},
    time::{Duration, SystemTime},
};

use serde_json::{Value, json};
use tasuki_tests::{
    diagnosis::Registration,
    hosts::{await_true, mirrored::MirroredCluster, program},
    network::machine::Machine,
    process::succeeded,
};
use tempfile::TempDir;

/// The path in the archives' configuration.
const RELEASED_DIR: &str = "/tmp/tasuki-released";
const SERVERS: [&str; 3] = ["kiki", "lala", "mimi"];
/// When the viewer's certificate in the 0.1.0 archive expires, in seconds since 1970.
const CERTIFICATE_ENDS: u64 = 1_828_828_800;
/// Shortly before the servers of the later archives begin to renew their certificates, in the last third of their year.
const SERVERS_RENEW: u64 = 1_819_000_000;
/// The same for their clients' certificates, which last 3,000 days.
const CLIENTS_RENEW: u64 = 1_970_000_000;

/// One archive at a time: removing [`RELEASED_DIR`] would detach the other test's mount on it.
static PLACE_IN_USE: Mutex<()> = Mutex::new(());

fn before(seconds_since_1970: u64) -> bool {
    SystemTime::now() < SystemTime::UNIX_EPOCH + Duration::from_secs(seconds_since_1970)
}

/// The cluster, on a machine of its own: its addresses are those of the loopback interface.
struct Opened {
    machine: Machine,
    guards: Vec<Child>,
    /// For the diagnosis of a wait that times out.
    _registrations: [Registration; 3],
    dir: TempDir,
    _dir_lock: MutexGuard<'static, ()>,
}

impl Opened {
    /// Starts the servers of an archive and waits for their groups. `None` if the test has to be skipped.
    fn start(release: &str) -> Option<Self> {
        Self::start_with_maintenance(release, None)
    }

    /// The same for an archive that has a group in maintenance. That group starts only once the maintenance is ended.
    fn start_with_maintenance(release: &str, group: Option<&str>) -> Option<Self> {
        let unpacks = Command::new("zstd").arg("--version").output().is_ok();
        if let Some(why) =
            MirroredCluster::impossible().or((!unpacks).then(|| "zstd is not installed".to_owned()))
        {
            println!("skipped, because {why}");
            return None;
        }
        let dir_lock = PLACE_IN_USE.lock().unwrap_or_else(PoisonError::into_inner);
        let dir = tempfile::tempdir().unwrap();
        let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("released/{release}/data.tar.zst"));
        let mut unpack = Command::new("tar");
        unpack.arg("--directory").arg(dir.path()).args(["--strip-components=1", "--zstd", "--extract"]);
        succeeded(&unpack.arg("--file").arg(archive).output().unwrap()).unwrap();
        fs::create_dir_all(dir.path().join("mnt")).unwrap();
        fs::create_dir_all(RELEASED_DIR).unwrap();
        let machine = Machine::switch_on(None).unwrap();
        let mount = machine.command("mount").arg("--bind").arg(dir.path()).arg(RELEASED_DIR).output();
        succeeded(&mount.unwrap()).unwrap();
        let _registrations = SERVERS.map(|server| {
            Registration::new(server, dir.path().join(server), dir.path().join(format!("{server}.log")))
        });
        let mut opened = Self { machine, guards: Vec::new(), _registrations, dir, _dir_lock: dir_lock };
        for server in SERVERS {
            let log = fs::File::create(opened.dir.path().join(format!("{server}.log"))).unwrap();
            let mut guard = opened.command(server);
            guard
                .args(["guard", "--no-power", "--run"])
                .arg(Path::new(RELEASED_DIR).join(format!("run-{server}")));
            guard.stdin(Stdio::null()).stdout(log.try_clone().unwrap()).stderr(log);
            opened.guards.push(guard.spawn().unwrap());
        }
        if let Some(group) = group {
            let status = || succeeded(&opened.ask(&["group", "status", group])).unwrap_or_default();
            await_true("stored maintenance", || Ok(status().to_lowercase().contains("maintenance"))).unwrap();
            let end = || opened.ask(&["group", "maintenance", group, "--end"]);
            await_true("quorum to end the maintenance", || Ok(end().status.success())).unwrap();
        }
        opened.await_whole();
        Some(opened)
    }

    /// Reads a file that is stored next to the data in the archive.
    fn kept(&self, name: &str) -> String {
        fs::read_to_string(self.dir.path().join(name)).unwrap()
    }

    fn command(&self, server: &str) -> Command {
        let mut command = self.machine.command(program().unwrap());
        command.arg("--data").arg(Path::new(RELEASED_DIR).join(server));
        command
    }

    fn ask(&self, args: &[&str]) -> Output {
        self.command("kiki").args(args).stdin(Stdio::null()).output().unwrap()
    }

    fn stdout_of(&self, args: &[&str]) -> String {
        succeeded(&self.ask(args)).unwrap_or_else(|error| panic!("{args:?}: {error}"))
    }

    fn json(&self, args: &[&str]) -> Value {
        serde_json::from_str(&self.stdout_of(&[&["--json"], args].concat())).unwrap()
    }

    fn kept_json(&self, name: &str) -> Value {
        serde_json::from_str(&self.kept(name)).unwrap()
    }

    /// Asks over TLS with a client certificate from the archive.
    fn status_as(&self, identity: &str) -> Output {
        self.ask(&[
            "--address",
            "127.88.1.1",
            "--identity",
            &format!("{RELEASED_DIR}/{identity}"),
            "cluster",
            "status",
        ])
    }

    /// Asserts that both replicas are in sync and hold `count` files with their recorded checksums.
    fn assert_files(&self, count: usize) {
        await_true("good copies", || {
            let volumes = self.json(&["mirror", "status"]);
            let copies = volumes[0]["copies"].as_array().cloned().unwrap_or_default();
            Ok(copies.len() == 2 && copies.iter().all(|copy| copy["here"]["disk"] == "up_to_date"))
        })
        .unwrap();
        let mut check = self.machine.command("sh");
        check.args(["-c", "cd \"$1/mnt\" && sha256sum --check --strict \"$1/sums.txt\"", "sh", RELEASED_DIR]);
        let checked = succeeded(&check.output().unwrap()).unwrap();
        assert_eq!(checked.matches(": OK").count(), count, "{checked}");
    }

    fn await_whole(&self) {
        let whole = || {
            let output = self.ask(&["--json", "cluster", "status"]);
            let status: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
            let groups = status["groups"].as_array().into_iter().flatten();
            let rests = groups.filter(|group| group["state"] != "online").map(|group| &group["name"]);
            Ok(status["survival"]["survives"] == true && rests.eq(["batch"]))
        };
        await_true("whole cluster", whole).unwrap_or_else(|error| {
            let logs: Vec<String> = SERVERS.iter().map(|name| self.kept(&format!("{name}.log"))).collect();
            panic!("{error}\n{}", logs.join("\n"));
        });
    }
}

impl Drop for Opened {
    fn drop(&mut self) {
        let _it_may_have_ended = self.ask(&["cluster", "shutdown", "--yes"]);
        for guard in &mut self.guards {
            let _it_was_there = guard.wait();
        }
        // Another run may have it.
        let _ = fs::remove_dir(RELEASED_DIR);
    }
}

/// Lines without the widths of their columns.
fn lines(text: &str) -> Vec<String> {
    text.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect()
}

/// The first line that does not follow the ones before it in `all`.
fn missing<'a>(wanted: &'a [String], all: &[String]) -> Option<&'a String> {
    let mut rest = all.iter();
    wanted.iter().find(|line| !rest.any(|one| one == *line))
}

fn kind(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(_) => "number",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    }
}

/// The JSON types at each path, over all elements of lists.
fn shape(value: &Value, path: &str, found: &mut BTreeMap<String, BTreeSet<&'static str>>) {
    found.entry(path.to_owned()).or_default().insert(kind(value));
    match value {
        Value::Array(values) => values.iter().for_each(|one| shape(one, &format!("{path}[]"), found)),
        Value::Object(fields) => fields.iter().for_each(|(name, one)| {
            shape(one, &format!("{path}.{name}"), found);
        }),
        _ => {}
    }
}

/// The fields that a client written for 0.1.0 would miss today. Nulls and empty lists are inconclusive.
fn missed(cluster: &Opened) -> (usize, Vec<String>) {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("released/0.1.0/json.txt");
    let promised = fs::read_to_string(file).unwrap();
    let mut answers: BTreeMap<&str, BTreeMap<String, BTreeSet<&str>>> = BTreeMap::new();
    let (mut seen, mut missed) = (0, Vec::new());
    for line in promised.lines() {
        let (command, rest) = line.split_once(": ").unwrap();
        let (path, kinds) = rest.rsplit_once(' ').unwrap();
        let found = answers.entry(command).or_insert_with(|| {
            let mut found = BTreeMap::new();
            shape(&cluster.json(&command.split(' ').collect::<Vec<_>>()), "", &mut found);
            found
        });
        let path = if path == "." { "" } else { path };
        let now = found.get(path);
        let parent = path.rsplit_once('.').map(|(parent, _)| parent.to_owned());
        match now {
            Some(now) => {
                seen += 1;
                let known: BTreeSet<&str> = kinds.split('|').collect();
                if !known.contains("null") && now.iter().all(|kind| !known.contains(kind) && *kind != "null")
                {
                    missed.push(format!("{line}, which is {now:?} now"));
                }
            }
            None if parent.is_some_and(|parent| found.contains_key(&parent)) => missed.push(line.to_owned()),
            None => {}
        }
    }
    (seen, missed)
}

#[test]
fn data_of_0_1_0_opens_completely() {
    let Some(cluster) = Opened::start("0.1.0") else { return };

    // All changes with their authors and reasons, in their order.
    let history = lines(&cluster.kept("history.txt"));
    assert!(history.len() > 100, "{history:?}");
    let now = lines(&cluster.stdout_of(&["history", "-n", "2000"]));
    assert_eq!(missing(&history[1..], &now), None, "a change is gone from the history");

    // The configuration keeps its meaning. This key has a new default, so it is printed in other places now.
    let mut shown = lines(&cluster.kept("shown.toml"));
    shown.retain(|line| !line.starts_with("on_start_failure"));
    let now = lines(&cluster.stdout_of(&["config", "show"]));
    assert_eq!(missing(&shown, &now), None, "gone from the configuration:\n{}", now.join("\n"));
    let first = history.iter().find(|line| line.contains("set configuration")).unwrap();
    let first: u64 = first.split(' ').next().unwrap().parse().unwrap();
    let difference = cluster.stdout_of(&["config", "diff", &(first - 1).to_string()]);
    assert!(difference.contains("interval"), "{difference}");

    cluster.assert_files(3);

    // Each server's own store, the signed profile, the voting file, the journal of decisions, a saved state.
    assert!(cluster.stdout_of(&["registry", "local", "check"]).contains("is whole"));
    assert_eq!(cluster.stdout_of(&["profile", "verify"]).matches("valid").count(), 2);
    assert!(cluster.stdout_of(&["vote", "list"]).contains("ONLINE"));
    let replay = lines(&cluster.kept("replay.txt"));
    let last = replay.last().unwrap().split(' ').next().unwrap();
    cluster.stdout_of(&["replay", last]);
    let state = format!("{RELEASED_DIR}/state.json");
    cluster.stdout_of(&["plan", "--state", &state, "--server-down", "kiki"]);

    if before(CERTIFICATE_ENDS) {
        succeeded(&cluster.status_as("mei")).unwrap();
    }

    let (seen, missed) = missed(&cluster);
    assert!(missed.is_empty(), "programs rely on what is gone from --json:\n{}", missed.join("\n"));
    assert!(seen > 500, "only {seen} of what is promised could be seen");

    cluster.stdout_of(&["group", "move", "web", "--to", "mimi"]);
}

/// Whether every field and every list item of `old` is still in `new`.
fn contained(old: &Value, new: &Value) -> bool {
    match (old, new) {
        (Value::Object(old), Value::Object(new)) => {
            old.iter().all(|(key, old)| new.get(key).is_some_and(|new| contained(old, new)))
        }
        (Value::Array(old), Value::Array(new)) => {
            old.iter().all(|old| new.iter().any(|new| contained(old, new)))
        }
        _ => old == new,
    }
}

#[test]
fn json_may_grow_but_not_lose_or_change_anything() {
    let old = json!([{"id": 1, "tags": ["a"]}]);
    assert!(contained(&old, &json!([{"id": 2}, {"id": 1, "tags": ["b", "a"], "more": null}])));
    for new in
        [json!([]), json!([{"id": 1}]), json!([{"id": 2, "tags": ["a"]}]), json!([{"id": 1, "tags": []}])]
    {
        assert!(!contained(&old, &new), "{new}");
    }
}

#[test]
fn data_of_registry_level_10_opens_without_loss() {
    let Some(cluster) = Opened::start("level-10") else { return };
    assert_groups(&cluster, &[]);
    assert_nothing_is_lost(&cluster);
}

#[test]
fn data_of_0_2_0_opens_without_loss() {
    let Some(cluster) = Opened::start_with_maintenance("0.2.0", Some("pinned")) else { return };
    assert_groups(&cluster, &["pinned", "store"]);
    let (old, new) = (cluster.kept_json("incidents.json"), cluster.json(&["incident", "list"]));
    assert!(contained(&old, &new), "an incident is lost or has changed:\n{old}\nnow:\n{new}");
    assert_nothing_is_lost(&cluster);
}

/// `further` are the groups that the level-10 archive does not have.
fn assert_groups(cluster: &Opened, further: &[&str]) {
    let status = cluster.json(&["cluster", "status"]);
    let groups = status["groups"].as_array().unwrap().iter().map(|group| group["name"].as_str().unwrap());
    let expected = ["batch", "dummy#1", "ledger", "queue#1", "queue#2", "report#1", "web"];
    assert_eq!(groups.collect::<BTreeSet<_>>(), expected.iter().chain(further).copied().collect());
    assert!(contained(&json!([{"name": "batch", "state": "offline"}]), &status["groups"]), "{status:#}");
}

/// Checks all that the archives from level 10 on have in common, and then changes the cluster.
fn assert_nothing_is_lost(cluster: &Opened) {
    cluster.assert_files(2);

    let mut certificates = cluster.kept_json("certificates.json");
    certificates["certificates"].as_array_mut().unwrap().retain(|certificate| {
        before(if certificate["role"] == "server" { SERVERS_RENEW } else { CLIENTS_RENEW })
    });
    for (old, command) in [
        (cluster.kept_json("history.json"), &["history", "-n", "4000"][..]),
        (cluster.kept_json("alerts.json"), &["alert", "list"]),
        (certificates, &["cluster", "certificate", "list"]),
    ] {
        let new = cluster.json(command);
        assert!(contained(&old, &new), "{command:?} has lost or changed something:\n{old}\nnow:\n{new}");
    }
    assert_eq!(cluster.stdout_of(&["config", "show"]).trim_end(), cluster.kept("shown.toml").trim_end());

    let servers = cluster.json(&["server", "list"]);
    let on_standby = servers.as_array().unwrap().iter().filter(|server| server["standby"] == true);
    assert_eq!(on_standby.map(|server| &server["name"]).collect::<Vec<_>>(), ["mimi"], "{servers:#}");
    let monitor = cluster.stdout_of(&["monitor", "status", "port"]);
    assert!(monitor.to_lowercase().contains("suspended"), "{monitor}");

    let old_token: u64 = cluster.kept("token.txt").trim().split_once('=').unwrap().1.parse().unwrap();
    let token = cluster.stdout_of(&["lock", "nightly", "--", "sh", "-c", "echo $TASUKI_LOCK_TOKEN"]);
    assert!(token.trim().parse::<u64>().unwrap() > old_token, "{token}");

    if before(CLIENTS_RENEW) {
        succeeded(&cluster.status_as("mei")).unwrap();
    }
    assert!(!cluster.status_as("gone").status.success(), "a revoked certificate was accepted");

    cluster.stdout_of(&["plan", "--state", &format!("{RELEASED_DIR}/state.json"), "--server-down", "kiki"]);
    cluster.stdout_of(&["registry", "restore", &format!("{RELEASED_DIR}/registry.backup"), "--yes"]);
    cluster.stdout_of(&["group", "move", "web"]);
}
