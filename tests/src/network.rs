//! The lab: servers with their own network, processes and boots, on two switches (interconnect and public),
//! and a client on the public one. Tests can take links down, drop frames and cut power.
//!
//! Everything lives in anonymous namespaces, so labs can run concurrently and the kernel cleans up however
//! the test ends. Needs root and iproute2.

pub mod holders;
pub mod line;
pub mod machine;
pub mod partition;
pub mod pause;
pub mod presence;

use std::{
    fs, io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    process::{Command, Output},
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicI32, Ordering},
    },
    time::{Duration, Instant},
};

pub use self::{
    machine::{Machine, Process},
    partition::{DropRule, Frames},
};

/// One of the two switches. Its name is also the interface's name in every server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Network {
    /// Between servers: 192.168.77.0/24.
    Interconnect,
    /// With the client: 10.77.0.0/24 and fd77::/64.
    Public,
}

impl Network {
    pub const ALL: [Self; 2] = [Self::Interconnect, Self::Public];

    #[must_use]
    pub fn interface(self) -> &'static str {
        match self {
            Self::Interconnect => "interconnect",
            Self::Public => "public",
        }
    }

    /// The address of server number `server` (from 0).
    #[must_use]
    pub fn address(self, server: usize) -> IpAddr {
        let server = server as u8;
        match self {
            Self::Interconnect => Ipv4Addr::new(192, 168, 77, 1 + server).into(),
            Self::Public => Ipv4Addr::new(10, 77, 0, 11 + server).into(),
        }
    }
}

/// A free address of the public network, for a group: `n` from 0.
#[must_use]
pub fn floating_v4(n: u8) -> Ipv4Addr {
    Ipv4Addr::new(10, 77, 0, 100 + n)
}

/// The same for IPv6; its prefix is 64.
#[must_use]
pub fn floating_v6(n: u8) -> Ipv6Addr {
    Ipv6Addr::new(0xfd77, 0, 0, 0, 0, 0, 1, u16::from(n))
}

/// The machines and switches of one test.
#[derive(Debug)]
pub struct Lab {
    // Field order is drop order: servers first, the directory last.
    servers: Vec<Server>,
    client: Machine,
    hub: Machine,
    dir: tempfile::TempDir,
}

#[derive(Debug)]
struct Server {
    name: String,
    /// The pid of the machine's init; 0 while it is off.
    init: AtomicI32,
    state: Mutex<Power>,
}

#[derive(Debug)]
struct Power {
    /// `None`: switched off.
    machine: Option<Machine>,
    boots: u32,
}

impl Lab {
    /// Why this host cannot run a lab, if it cannot.
    #[must_use]
    pub fn impossible() -> Option<String> {
        if !nix::unistd::geteuid().is_root() {
            return Some("network namespaces need root".to_owned());
        }
        if !Path::new("/proc/sys/net/ipv6").exists() {
            return Some("this machine's kernel has no IPv6".to_owned());
        }
        for tool in ["ip", "unshare", "nsenter"] {
            if Command::new(tool).arg("-V").output().is_err() {
                return Some(format!("`{tool}` is missing (iproute2, util-linux)"));
            }
        }
        let bridge = |machine: Machine| {
            machine.ip("link add br0 type bridge\nlink add port0 type veth peer name port1\n")
        };
        match Machine::switch_on(None).and_then(bridge) {
            Ok(()) => None,
            Err(error) => {
                Some(format!("this machine does not permit network namespaces with bridges: {error}"))
            }
        }
    }

    /// Creates the networks and powers all servers on, without starting Tasuki.
    pub fn start(names: &[&str]) -> io::Result<Self> {
        let dir = tempfile::Builder::new().prefix("tasuki-lab-").tempdir()?;
        let hub = Machine::switch_on(None)?;
        for network in Network::ALL {
            let name = network.interface();
            hub.ip(&format!("link add {name} type bridge mcast_snooping 0\nlink set {name} up\n"))?;
        }
        let client = Machine::switch_on(None)?;
        hub.ip(&format!(
            "link add client type veth peer name eth0 netns {}\nlink set client master public up\n",
            client.init()
        ))?;
        client
            .ip("addr add 10.77.0.1/24 dev eth0\naddr add fd77::1/64 dev eth0 nodad\nlink set eth0 up\n")?;
        let server = |name: &&str| Server {
            name: (*name).to_owned(),
            init: AtomicI32::new(0),
            state: Mutex::new(Power { machine: None, boots: 0 }),
        };
        let lab = Self { servers: names.iter().map(server).collect(), client, hub, dir };
        for server in 0..names.len() {
            fs::create_dir_all(lab.data_dir(server))?;
            lab.power_on(server)?;
        }
        await_true("the client's carrier", || lab.client.has_carrier("eth0"))?;
        Ok(lab)
    }

    #[must_use]
    pub fn size(&self) -> usize {
        self.servers.len()
    }

    /// The name of server number `server` (from 0).
    #[must_use]
    pub fn name(&self, server: usize) -> &str {
        &self.servers[server].name
    }

    /// The number of the server of that name.
    #[must_use]
    pub fn number(&self, name: &str) -> Option<usize> {
        self.servers.iter().position(|server| server.name == name)
    }

    /// The lab's directory, which is removed with it.
    #[must_use]
    pub fn folder(&self) -> &Path {
        self.dir.path()
    }

    /// A server's persistent data directory.
    #[must_use]
    pub fn data_dir(&self, server: usize) -> PathBuf {
        self.dir.path().join(self.name(server)).join("data")
    }

    /// A server's runtime directory, which is emptied at each boot.
    #[must_use]
    pub fn run_dir(&self, server: usize) -> PathBuf {
        self.dir.path().join(self.name(server)).join("run")
    }

    #[must_use]
    pub fn client(&self) -> &Machine {
        &self.client
    }

    /// Boots a server with all links up and its disk unchanged. Fails if it is already on.
    pub fn power_on(&self, server: usize) -> io::Result<()> {
        let mut power = self.power(server);
        if power.machine.is_some() {
            return Err(io::Error::other(format!("{} is on already", self.name(server))));
        }
        power.boots += 1;
        let boot_id = self.boot_id(server, power.boots)?;
        let machine = Machine::switch_on(Some(&boot_id))?;
        for network in Network::ALL {
            let (interface, port) = (network.interface(), port(server, network, power.boots));
            // The MAC address survives a reboot, as on real hardware.
            self.hub.ip(&format!(
                "link add {port} type veth peer name {interface} address {} netns {}\n\
                 link set {port} master {interface} up\n",
                partition::hardware_address(server, network),
                machine.init(),
            ))?;
            machine.ip(&format!(
                "addr add {}/24 dev {interface}\nlink set {interface} up\n",
                network.address(server)
            ))?;
        }
        machine.ip(&format!("addr add fd77::{:x}/64 dev public nodad\n", 11 + server))?;
        for network in Network::ALL {
            await_true("a server's carrier", || machine.has_carrier(network.interface()))?;
        }
        self.servers[server].init.store(machine.init(), Ordering::Release);
        power.machine = Some(machine);
        Ok(())
    }

    /// Simulates a power loss: the server falls silent first, then everything but its disk is destroyed.
    /// Idempotent.
    pub fn power_off(&self, server: usize) -> io::Result<()> {
        let mut power = self.power(server);
        if power.machine.is_none() {
            return Ok(());
        }
        // A dead machine's network stack survives for some milliseconds and would still answer.
        let lines =
            Network::ALL.map(|network| format!("link set {} down\n", port(server, network, power.boots)));
        self.hub.ip(&lines.concat())?;
        self.servers[server].init.store(0, Ordering::Release);
        power.machine = None;
        Ok(())
    }

    #[must_use]
    pub fn is_on(&self, server: usize) -> bool {
        self.power(server).machine.is_some()
    }

    /// Takes links down; both ends lose the carrier.
    pub fn cut(&self, server: usize, networks: &[Network]) -> io::Result<()> {
        self.ports(server, networks, |port, _| format!("link set {port} down\n"))
    }

    /// Makes the switch drop all frames from and to the server; the link stays up.
    pub fn black_hole(&self, server: usize, networks: &[Network]) -> io::Result<()> {
        self.ports(server, networks, |port, _| format!("link set {port} nomaster\n"))
    }

    /// Undoes `cut` and `black_hole`.
    pub fn heal(&self, server: usize, networks: &[Network]) -> io::Result<()> {
        self.ports(server, networks, |port, switch| format!("link set {port} master {switch} up\n"))
    }

    /// A command that runs on a server; see [`Machine::command`]. Fails if the server is off.
    pub fn command(&self, server: usize, program: impl AsRef<std::ffi::OsStr>) -> io::Result<Command> {
        self.with_machine(server, |machine| machine.command(program))
    }

    /// Runs a command on a server until it has exited and its output is closed.
    pub fn run(&self, server: usize, argv: &[&str]) -> io::Result<Output> {
        let (program, arguments) = argv.split_first().ok_or_else(|| io::Error::other("no program given"))?;
        self.command(server, program)?.args(arguments).output()
    }

    /// The processes on a server whose command line contains all `args`, each as a whole argument or as the
    /// last component of a path.
    pub fn processes(&self, server: usize, args: &[&str]) -> io::Result<Vec<Process>> {
        let mut all = self.with_machine(server, Machine::processes)??;
        let is = |had: &String, wanted: &str| had == wanted || had.ends_with(&format!("/{wanted}"));
        all.retain(|process| {
            !process.ended && args.iter().all(|wanted| process.words.iter().any(|had| is(had, wanted)))
        });
        Ok(all)
    }

    pub fn with_machine<T>(&self, server: usize, work: impl FnOnce(&Machine) -> T) -> io::Result<T> {
        match &self.power(server).machine {
            Some(machine) => Ok(work(machine)),
            None => Err(self.is_off(server)),
        }
    }

    fn ports(
        &self,
        server: usize,
        networks: &[Network],
        line: impl Fn(&str, &str) -> String,
    ) -> io::Result<()> {
        let power = self.power(server);
        if power.machine.is_none() {
            return Err(self.is_off(server));
        }
        let lines: String = networks
            .iter()
            .map(|network| line(&port(server, *network, power.boots), network.interface()))
            .collect();
        self.hub.ip(&lines)
    }

    fn power(&self, server: usize) -> MutexGuard<'_, Power> {
        self.servers[server].state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn is_off(&self, server: usize) -> io::Error {
        io::Error::other(format!("{} is switched off", self.name(server)))
    }

    /// Creates the boot ID file and an empty runtime directory.
    fn boot_id(&self, server: usize, boot: u32) -> io::Result<PathBuf> {
        match fs::remove_dir_all(self.run_dir(server)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => fs::create_dir_all(self.run_dir(server))?,
        }
        let path = self.dir.path().join(self.name(server)).join("boot_id");
        let machine = fs::metadata(self.dir.path())?.ino();
        fs::write(&path, format!("{machine:08x}-0000-4000-8000-{server:04x}{boot:08x}\n"))?;
        Ok(path)
    }
}

impl Drop for Lab {
    fn drop(&mut self) {
        for server in 0..self.size() {
            self.power(server).machine = None;
            remove_groups_of(&self.data_dir(server));
        }
    }
}

/// Removes the cgroups of the guard with this data directory, which outlive its processes. First kills
/// whatever a killed guard left in them.
pub(crate) fn remove_groups_of(data: &Path) {
    if let Ok(dir) = fs::metadata(data) {
        let name = format!("tasuki/{:x}-{:x}", dir.dev(), dir.ino());
        for root in ["/sys/fs/cgroup", "/sys/fs/cgroup/unified"] {
            let group = Path::new(root).join(&name);
            let _there_may_be_none = fs::write(group.join("cgroup.kill"), "1");
            let events = || fs::read_to_string(group.join("cgroup.events")).unwrap_or_default();
            let _what_hangs_stays = await_true("end", || Ok(!events().contains("populated 1")));
            remove_groups(&group);
        }
    }
}

/// Removes a cgroup and its descendants, if they exist.
fn remove_groups(group: &Path) {
    if !group.join("cgroup.procs").exists() {
        return;
    }
    for entry in fs::read_dir(group).into_iter().flatten().flatten() {
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            remove_groups(&entry.path());
        }
    }
    let _ = fs::remove_dir(group);
}

/// The switch port of one link in one boot. The kernel removes a dead machine's links with a delay, so each
/// boot uses new names.
fn port(server: usize, network: Network, boot: u32) -> String {
    let network = if network == Network::Public { 'p' } else { 'i' };
    format!("{network}{server}b{boot}")
}

fn await_true(what: &str, mut condition: impl FnMut() -> io::Result<bool>) -> io::Result<()> {
    let start = Instant::now();
    while !condition()? {
        if start.elapsed() > Duration::from_secs(10) {
            return Err(io::Error::other(format!("no {what} within 10 s")));
        }
        std::thread::sleep(Duration::from_millis(1));
    }
    Ok(())
}

// Former names.
#[doc(hidden)]
pub use self::{DropRule as Unheard, partition as parting};
