//! The compatibility commands, invoked through links to the binary, against the real gRPC server and a fake
//! registry.

use std::{
    fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::Arc,
};

use tasuki_app::Node as _;
use tasuki_core::{
    ids::Lineage,
    reason::Reason,
    registry::{Author, Command as Registered, State, state::MonitorState},
};

use crate::support::{
    FakeNode, Registry, app,
    engine::{engine, found},
    golden,
    program::{Done, served, willing},
};

/// The example from CLUSTERPRO's manual, as far as it is printed there.
pub const EXAMPLE: &str = r#"
[cluster]
name = "ml-cluster"

[[network]]
name = "interconnect"
subnet = "192.168.102.0/24"
use = "interconnect"
[[network]]
name = "public"
subnet = "10.1.0.0/24"
use = "public"

[[server]]
name = "kiki"
addresses = { interconnect = "192.168.102.1", public = "10.1.0.85" }
[[server]]
name = "lala"
addresses = { interconnect = "192.168.102.2", public = "10.1.0.86" }

[[heartbeat]]
kind = "lan"
network = "interconnect"
[[heartbeat]]
kind = "lan"
network = "public"

[[group]]
name = "WebManager"
comment = "WebManager group"
servers = ["kiki", "lala"]
[[group.resource]]
name = "WebManagerFIP1"
comment = "floating ip resource"
type = "floating_ip"
address = "10.1.0.87"

[[group]]
name = "failover"
servers = ["kiki", "lala"]
[[group.resource]]
name = "exec1"
type = "exec"
start = "/bin/true"

[[monitor]]
name = "mdnw1"
comment = "mirror disk connect monitor"
type = "ip"
addresses = ["192.168.102.2"]
recovery = { target = "failover", restarts = 0, failovers = 1, final = "none" }
"#;

/// A registry with this configuration, both servers up and nothing running yet.
pub fn made(text: &str) -> Registry {
    let mut registry = Registry::default();
    let config = tasuki_config::parse(text, "example.toml").unwrap().config;
    let (lineage, founder) = (Lineage::new("l1"), "kiki".into());
    let made = Registered::Initialise { lineage, config, founder, text: None };
    registry.must(Author::Operator("root".into()), None, made);
    registry.start("kiki", 1);
    registry.join("lala");
    registry.start("lala", 1);
    registry.at_newest_level()
}

/// A cluster with the compatibility commands installed.
pub struct Cluster {
    pub node: Arc<FakeNode>,
    dir: tempfile::TempDir,
    _stop: tokio_util::sync::CancellationToken,
}

impl Cluster {
    pub async fn of(registry: Registry) -> Self {
        let node = FakeNode::new(registry, true);
        let (dir, stop) = served(app(node.clone(), willing())).await;
        Self { node, dir, _stop: stop }
    }

    async fn example() -> Self {
        let mut registry = made(EXAMPLE);
        registry.own("WebManager", "kiki", Reason::ClusterStarted);
        registry.own("failover", "kiki", Reason::ClusterStarted);
        for server in ["kiki", "lala"] {
            found(&mut registry, "mdnw1", server, MonitorState::Normal, "");
        }
        Self::of(registry).await
    }

    /// Runs a command line through the links.
    pub async fn typed(&self, line: &str) -> Done {
        // Text in double quotes is one argument.
        let parts = line.split('"').enumerate();
        let args = parts.flat_map(|(at, part)| match at % 2 {
            0 => part.split(' ').filter(|arg| !arg.is_empty()).map(str::to_owned).collect::<Vec<_>>(),
            _ => vec![part.to_owned()],
        });
        let args: Vec<String> = args.collect();
        let mut command = Command::new(self.link(&args[0]));
        command.args(&args[1..]).env_clear().env("TASUKI_DATA", self.dir.path()).stdin(Stdio::null());
        let output = tokio::task::spawn_blocking(move || command.output().unwrap()).await.unwrap();
        Done {
            code: output.status.code(),
            out: String::from_utf8_lossy(&output.stdout).into_owned(),
            err: String::from_utf8_lossy(&output.stderr).into_owned(),
        }
    }

    fn link(&self, name: &str) -> PathBuf {
        let link = self.dir.path().join(name);
        if !link.exists() {
            symlink(env!("CARGO_BIN_EXE_tasuki"), &link).unwrap();
        }
        link
    }

    pub async fn ok(&self, line: &str) -> String {
        let done = self.typed(line).await;
        assert_eq!(done.code, Some(0), "{line}: {done:?}");
        done.out
    }

    /// Asserts that the command names its replacement and changes nothing.
    pub async fn instead(&self, line: &str, remedy: &str) {
        let before = self.state().revision;
        let done = self.typed(line).await;
        assert!(
            done.code == Some(2) && done.err.contains("TSK-1661") && done.err.contains(remedy),
            "{line}: {done:?}"
        );
        assert_eq!(self.state().revision, before, "{line} changed something");
    }

    pub fn state(&self) -> Arc<State> {
        self.node.watch().borrow().clone()
    }

    pub fn owner(&self, unit: &str) -> Option<String> {
        self.state().groups[&unit.into()].ownership.value.owner.as_ref().map(ToString::to_string)
    }
}

/// The words of a line, ignoring the dots and spaces that a scanned manual garbles.
fn words(line: &str) -> Vec<String> {
    line.replace(['*', '='], " ").split_whitespace().map(|word| word.trim_matches('.').to_owned()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn clpstat_prints_what_the_reference_prints() {
    let cluster = Cluster::example().await;
    let whole = cluster.ok("clpstat").await;
    let reference = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden/compat/reference-clpstat.txt");
    let reference = fs::read_to_string(reference).unwrap();
    // The manual prints a server state that its own table lacks. This cluster has no serial link, and no
    // watchdog for `userw`.
    let expected =
        reference.lines().filter(|line| !line.contains("comhb1") && line.trim() != "...").map(|line| {
            let server = line.contains(".....: Normal") || line.contains("userw");
            let state = if line.contains("userw") { "Caution" } else { "Online" };
            words(&if server { line.replace("Normal", state) } else { line.to_owned() })
        });
    let mut ours = whole.lines().map(words);
    for line in expected {
        assert!(ours.any(|one| one == line), "{line:?} is not where it should be: {whole}");
    }
    golden("compat/clpstat.txt", &whole);
    assert_eq!(cluster.ok("clpstat -s").await, whole);
    assert_eq!(cluster.ok("clpstat --local").await, whole);
    for part in ["g", "m", "n", "i"] {
        golden(&format!("compat/clpstat-{part}.txt"), &cluster.ok(&format!("clpstat -{part}")).await);
    }
    golden("compat/clpstat-long.txt", &cluster.ok("clpstat --long").await);
    let both = cluster.ok("clpstat -gn").await;
    assert_eq!(both, cluster.ok("clpstat -g").await + &cluster.ok("clpstat -n").await);
    // Parse it as users' scripts do.
    let healthy = |line: &&str| line.contains("[on server");
    let heartbeats = cluster.ok("clpstat -n").await;
    assert!(heartbeats.lines().filter(healthy).all(|line| line.contains("Online")), "{heartbeats}");
    let json: serde_json::Value = serde_json::from_str(&cluster.ok("clpstat --json").await).unwrap();
    assert_eq!(json["cluster"], "ml-cluster");
    cluster.instead("clpstat --rsc exec1", "tasuki resource status").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn groups_start_stop_and_move_with_clpgrp() {
    let cluster = Cluster::example().await;
    assert_eq!(cluster.ok("clpgrp -m failover").await, "Command succeeded.\n");
    assert_eq!(cluster.owner("failover").as_deref(), Some("lala"));
    assert_eq!(cluster.ok("clpgrp -n failover").await, "lala\n");
    cluster.ok("clpgrp -m failover -a kiki").await;
    assert_eq!(cluster.owner("failover").as_deref(), Some("kiki"));
    cluster.ok("clpgrp -t failover").await;
    assert_eq!((cluster.owner("failover"), cluster.owner("WebManager").as_deref()), (None, Some("kiki")));
    assert_eq!(cluster.ok("clpgrp -n failover").await, "None\n");
    cluster.ok("clpgrp -t").await;
    assert_eq!(cluster.owner("WebManager"), None);
    cluster.ok("clpgrp -s -h lala").await;
    assert_eq!(cluster.owner("failover").as_deref(), Some("lala"));
    assert_eq!(cluster.owner("WebManager").as_deref(), Some("lala"));
    let unnamed = cluster.typed("clpgrp -m").await;
    assert!(unnamed.code == Some(2) && unnamed.err.contains("needs the name of a group"), "{unnamed:?}");
    let unknown = cluster.typed("clpgrp -s web").await;
    assert!(unknown.code == Some(3) && unknown.err.contains("TSK-1603"), "{unknown:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_cluster_is_suspended_resumed_stopped_and_started_with_clpcl() {
    let cluster = Cluster::example().await;
    cluster.ok("clpcl --suspend").await;
    assert!(cluster.ok("clpstat").await.contains("   *kiki ............: Suspend"));
    cluster.ok("clpcl --resume").await;
    // Shutting down one server moves its groups to the other.
    cluster.ok("clpcl -t").await;
    assert_eq!(cluster.owner("failover").as_deref(), Some("lala"));
    assert!(cluster.ok("clpstat").await.contains("   *kiki ............: Offline"));
    cluster.ok("clpcl -s").await;
    assert!(cluster.ok("clpstat").await.contains("   *kiki ............: Online"));
    // Shutting down all servers stops everything and moves nothing.
    cluster.ok("clpcl -t -a").await;
    assert_eq!((cluster.owner("failover"), cluster.owner("WebManager")), (None, None));
    let off = cluster.ok("clpstat -s").await;
    assert!(off.contains("    lala ............: Offline") && off.contains(": None"), "{off}");
    cluster.ok("clpcl -sa").await;
    assert!(cluster.ok("clpstat").await.contains("    lala ............: Online"));
    let both = cluster.typed("clpcl -s -t").await;
    assert!(both.code == Some(2) && both.err.contains("takes one of -s, -t"), "{both:?}");
    let unreachable = cluster.typed("clpcl -t -h mimi").await;
    assert!(unreachable.code == Some(3) && unreachable.err.contains("TSK-1602"), "{unreachable:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn resources_and_monitors_have_their_commands() {
    let mut registry = engine().at_newest_level();
    for server in ["kiki", "lala"] {
        found(&mut registry, "ping", server, MonitorState::Normal, "");
    }
    let cluster = Cluster::of(registry).await;
    assert_eq!(cluster.ok("clprsc -n app").await, "kiki\n");
    cluster.ok("clprsc -t db").await;
    assert_eq!(
        (cluster.owner("db#1"), cluster.ok("clprsc -v db").await),
        (None, "Offline\nOffline\n".to_owned())
    );
    cluster.ok("clprsc -s db -h lala").await;
    assert_eq!(cluster.owner("db#1").as_deref(), Some("lala"));
    cluster.ok("clpmonctrl -s -m ping").await;
    let monitors = cluster.ok("clpstat -m").await;
    assert!(monitors.contains("Monitor1 : [ping : Suspend]"), "{monitors}");
    cluster.ok("clpmonctrl -s").await;
    assert!(!cluster.ok("clpstat -m").await.contains("app-watch : Unknown"));
    cluster.ok("clpmonctrl -r").await;
    assert!(!cluster.ok("clpstat -m").await.contains("Suspend"));
    cluster.instead("clpmonctrl -s -h kiki", "on all servers").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn clpcfctrl_pushes_a_directory_and_a_bad_file_changes_nothing() {
    let cluster = Cluster::example().await;
    let dir = cluster.dir.path().join("conf");
    fs::create_dir(&dir).unwrap();
    let push = format!("clpcfctrl --push -l -x {}", dir.display());
    let refused = |done: Done, expected: &str| {
        assert!(done.code != Some(0) && done.out.is_empty() && done.err.contains(expected), "{done:?}");
    };
    let before = cluster.state().revision;
    refused(cluster.typed(&push).await, "has no clp.conf");
    fs::write(dir.join("clp.conf"), "<?xml version=\"1.0\"?>\n<root></root>\n").unwrap();
    refused(cluster.typed(&push).await, "migrate/from-clusterpro.md");
    fs::write(dir.join("clp.conf"), EXAMPLE.replace("address = \"10.1.0.87\"", "adress = 1")).unwrap();
    refused(cluster.typed(&push).await, "TSK-1650");
    refused(cluster.typed("clpcfctrl --push -l").await, "-x DIR");
    assert_eq!(cluster.state().revision, before);

    let changed = EXAMPLE.replace("WebManager group", "for operators");
    fs::write(dir.join("clp.conf"), changed).unwrap();
    golden("compat/clpcfctrl.txt", &cluster.ok(&push).await);
    assert!(cluster.ok("clpstat").await.contains("Online           for operators"));
    let pull = push.replace("--push", "--pull");
    refused(cluster.typed(&pull).await, "TSK-1670");
    cluster.ok(&format!("{pull} --force")).await;
    assert!(fs::read_to_string(dir.join("clp.conf")).unwrap().contains("for operators"));
}

#[tokio::test(flavor = "multi_thread")]
async fn unsupported_commands_name_the_alternative() {
    let cluster = Cluster::example().await;
    assert!(cluster.ok("clplcnsc -i key -p LE30").await.contains("no licence is needed"));
    assert!(cluster.ok("clplcnc -i key -p LE30").await.contains("no licence is needed"));
    assert!(cluster.ok("clpgrp --help").await.contains("migrate/from-clusterpro.md"));
    cluster.instead("clplogcc -h lala", "--address SERVER").await;
    cluster.instead("clpmdctrl -a md1", "clpgrp -s GROUP").await;
    cluster.instead("clpcl -s --web", "systemctl restart tasuki").await;
    cluster.instead("clpstdn -h lala", "omit it").await;
    assert_eq!(cluster.ok("clpmdstat -l").await, "\n");
    let unknown = cluster.typed("clpdown -x").await;
    assert!(unknown.code == Some(2) && unknown.err.contains("it knows -r, -h"), "{unknown:?}");
}
