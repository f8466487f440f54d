//! The test environment: private network and mount namespaces, and a server's directories.

use std::{
    collections::BTreeMap,
    fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::Command,
};

use nix::{
    mount::{MsFlags, mount},
    sched::{CloneFlags, unshare},
};
use tasuki_actors::ports::{AgentError, Reload, ResourceAgent as _, ResourceRequest, RunStatus};
use tasuki_agents::SystemAgent;
use tasuki_app::{internal::rehearsal::Scope, ports::ResourceCheck};
use tasuki_core::{
    config::{AtLeaseEnd, ClusterConfig, GroupConfig, ResourceKind, TypedConfig, Value},
    ids::{BootId, Epoch, GroupName, Revision},
    internal::rehearsal::Rehearsal,
    registry::{Item, State},
    time::WallTime,
    types,
};
use tasuki_system::{confinement::Confinement, layout::Layout};

/// The OCF root. The tests add a provider that only they can see.
const AGENTS: &str = "/usr/lib/ocf/resource.d";

/// Enters private network and mount namespaces. Must be called before a second thread exists.
pub fn leave_the_machine() -> Result<(), String> {
    if !nix::unistd::getuid().is_root() {
        return Err("namespaces and agents need root".to_owned());
    }
    unshare(CloneFlags::CLONE_NEWNET | CloneFlags::CLONE_NEWNS)
        .map_err(|error| format!("no namespaces can be made here: {error}"))?;
    let nothing = None::<&str>;
    mount(nothing, "/", nothing, MsFlags::MS_REC | MsFlags::MS_PRIVATE, nothing).unwrap();
    run("ip", "link set lo up");
    run("ip", "link add d0 type veth peer name d1");
    run("ip", "addr add 10.77.0.1/24 dev d0");
    run("ip", "link set d1 up");
    run("ip", "link set d0 up");
    Ok(())
}

/// Whether this agent from Debian and these programs are installed; reports any that are missing.
pub fn has(agent: &str, programs: &[&str]) -> bool {
    let agent = format!("{AGENTS}/heartbeat/{agent}");
    let missing = std::iter::once(agent.as_str())
        .chain(programs.iter().copied())
        .find(|path| !Path::new(path).exists());
    if let Some(missing) = missing {
        println!("skipped, because {missing} is not installed");
    }
    missing.is_none()
}

pub fn run(program: &str, arguments: &str) -> String {
    let ended = Command::new(program).args(arguments.split(' ')).output().unwrap();
    assert!(ended.status.success(), "{program} {arguments}: {ended:?}");
    String::from_utf8(ended.stdout).unwrap()
}

/// A server: its directories, and the code that starts and stops its resources.
pub struct Server {
    dir: tempfile::TempDir,
    runtime: tokio::runtime::Runtime,
    agent: Option<SystemAgent>,
}

impl Server {
    pub fn new() -> Self {
        let dir = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap();
        fs::set_permissions(dir.path(), fs::Permissions::from_mode(0o755)).unwrap();
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let mut server = Self { dir, runtime, agent: None };
        server.restart();
        server
    }

    /// Simulates a node restart, after which running resources are adopted.
    pub fn restart(&mut self) {
        let _inside = self.runtime.enter();
        self.agent =
            Some(SystemAgent::new(self.layout(), BootId::new("this"), std::time::Duration::from_secs(1)));
    }

    /// Begins a start, and restarts the node as soon as a condition holds.
    pub fn restart_during_start(&mut self, request: &ResourceRequest, is_time: impl Fn() -> bool) {
        self.runtime.block_on(async {
            let mut start = self.ours().start(request);
            while !is_time() {
                let ended = tokio::time::timeout(std::time::Duration::from_millis(10), &mut start).await;
                assert!(ended.is_err(), "the start has ended: {ended:?}");
            }
        });
        self.restart();
    }

    pub fn layout(&self) -> Layout {
        Layout::open(&self.path("data"), &self.path("run")).unwrap()
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    pub fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap_or_default()
    }

    pub fn script(&self, name: &str, text: &str) -> PathBuf {
        let path = self.path(name);
        fs::write(&path, format!("#!/bin/sh\n{text}\n")).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
        path
    }

    /// Creates an agent `ocf:test:NAME`, which only this process and its children can see.
    pub fn agent(&self, name: &str, text: &str) {
        if !Path::new(AGENTS).join("test").exists() {
            let all = self.path("agents");
            fs::create_dir_all(all.join("test")).unwrap();
            let theirs = Path::new(AGENTS).join("heartbeat");
            if theirs.exists() {
                fs::create_dir_all(all.join("heartbeat")).unwrap();
                bind(&theirs, &all.join("heartbeat"));
            }
            bind(&all, Path::new(AGENTS));
        }
        let script = self.script("agent", text);
        fs::copy(script, Path::new(AGENTS).join("test").join(name)).unwrap();
    }

    fn ours(&self) -> &SystemAgent {
        self.agent.as_ref().unwrap()
    }

    pub fn start(&self, request: &ResourceRequest) -> Result<(), AgentError> {
        self.runtime.block_on(self.ours().start(request)).map(drop)
    }

    pub fn stop(&self, request: &ResourceRequest) -> Result<(), AgentError> {
        self.runtime.block_on(self.ours().stop(request))
    }

    pub fn reload(&self, request: &ResourceRequest) -> Result<Reload, AgentError> {
        self.runtime.block_on(self.ours().reload(request))
    }

    pub fn recover(&self, request: &ResourceRequest) -> bool {
        self.runtime.block_on(self.ours().recover(request)).unwrap()
    }

    pub fn runs(&self, request: &ResourceRequest) -> bool {
        match self.runtime.block_on(self.ours().probe(request)).unwrap() {
            RunStatus::Running(None) => true,
            RunStatus::Running(Some(mut ended)) => ended.try_recv().is_err(),
            RunStatus::Stopped => false,
        }
    }

    /// The validation errors of a configuration.
    pub fn unfit(&self, groups: &BTreeMap<GroupName, GroupConfig>) -> Vec<String> {
        self.runtime.block_on(ResourceCheck::unfit(self.ours(), groups))
    }

    /// One round on the server `kiki`.
    pub fn rehearse(&self, config: &ClusterConfig) -> Rehearsal {
        let (revision, mut state) = (Revision::default(), State::default());
        for (name, value) in config.types.clone() {
            state
                .types
                .insert(name, Item { value, created: revision, modified: revision, at: WallTime::default() });
        }
        let scope = Scope { state: &state, server: &"kiki".into(), groups: &config.groups };
        self.runtime.block_on(self.ours().rehearse(scope))
    }

    pub fn running(&self) -> usize {
        self.runtime.block_on(self.ours().running()).unwrap().len()
    }

    pub fn clean(&self, request: &ResourceRequest) -> Result<(), AgentError> {
        self.runtime.block_on(self.ours().clean(&request.group, &request.resource))
    }

    pub fn remarks(&self, request: &ResourceRequest) -> Vec<String> {
        self.ours().remarks(&request.group, &request.resource)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let confinement = Confinement::inherited(&self.layout());
        for cell in confinement.cells().unwrap_or_default() {
            let _ = cell.kill_and_wait(tasuki_system::clock::now() + std::time::Duration::from_secs(5));
            let _ = cell.remove();
        }
        confinement.remove();
        if Path::new(AGENTS).join("test").exists() {
            let _ = nix::mount::umount2(AGENTS, nix::mount::MntFlags::MNT_DETACH);
            let _ = nix::mount::umount2(&self.path("agents/heartbeat"), nix::mount::MntFlags::MNT_DETACH);
        }
    }
}

/// Polls until a condition holds.
pub fn await_true(what: &str, is_so: impl Fn() -> bool) {
    let began = std::time::Instant::now();
    while !is_so() {
        assert!(began.elapsed() < std::time::Duration::from_secs(30), "{what} does not come");
        std::thread::sleep(std::time::Duration::from_millis(10));
    }
}

fn bind(from: &Path, to: &Path) {
    let nothing = None::<&str>;
    mount(Some(from), to, nothing, MsFlags::MS_BIND | MsFlags::MS_REC, nothing).unwrap();
}

/// A request for a resource of a table-defined type, with these values over its defaults.
pub fn order(type_name: &str, given: &[(&str, &str)]) -> ResourceRequest {
    let rows = types::find(type_name).unwrap().attributes.iter();
    let mut values: BTreeMap<String, Value> =
        rows.filter_map(|row| Some((row.name.to_owned(), row.default.value()?))).collect();
    for (name, value) in given {
        let value = match value.strip_suffix(" ms") {
            Some(millis) => Value::Duration(millis.parse().unwrap()),
            None if *value == "yes" => Value::Boolean(true),
            None => Value::String((*value).to_owned()),
        };
        values.insert((*name).to_owned(), value);
    }
    ResourceRequest {
        group: "web".into(),
        resource: "thing".into(),
        epoch: Epoch(1),
        kind: ResourceKind::Typed(TypedConfig {
            name: type_name.into(),
            values,
            per_server: BTreeMap::new(),
        }),
        environment: BTreeMap::from([("_CRS_NAME".to_owned(), "thing".to_owned())]),
        at_lease_end: AtLeaseEnd::Stop,
        after_loss: false,
    }
}
