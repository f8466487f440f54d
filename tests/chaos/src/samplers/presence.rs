//! Finds each service's addresses, mounts and processes through the host's `/proc`, without asking Tasuki.

use std::{
    io::{self, Read as _, Write as _},
    os::{fd::AsRawFd as _, unix::net::UnixStream},
    path::Path,
    time::Duration,
};

use nix::sys::socket::{self, AddressFamily, SockFlag, SockType, UnixAddr};

use crate::{
    cluster::Cluster,
    history::{Event, Millis, Sighting},
    layout::{Layout, Part, Protocol},
    machine::Machine,
    run::Stop,
};

const INTERVAL: Duration = Duration::from_millis(150);
/// Short, because the agent pauses a demoted Redis for seconds, and the next sample waits for this one.
const ROLE_TIMEOUT: Duration = Duration::from_millis(40);
/// A sleep that ends this late shows a stall that can cost a lease.
const STALL: Millis = 1_000;

pub fn run(cluster: &Cluster, stop: &Stop) {
    let (mut last, mut confirmed) = (Vec::new(), true);
    loop {
        let sightings: Vec<Sighting> =
            cluster.servers().flat_map(|server| sample(server, &cluster.layout)).collect();
        let unchanged = sightings == last;
        if !(unchanged && confirmed) {
            cluster.history.record(Event::Presence(sightings.clone()));
        }
        (last, confirmed) = (sightings, unchanged);
        let before = cluster.history.now();
        if stop.wait(INTERVAL) {
            return;
        }
        let slept = cluster.history.now() - before;
        if slept > STALL {
            cluster.history.record(Event::HostStalled(slept));
        }
    }
}

fn sample(server: &Machine, layout: &Layout) -> Vec<Sighting> {
    let (routes, mounts) = (server.proc_file("net/fib_trie"), server.proc_file("mountinfo"));
    let processes = server.processes();
    let process = |text: &str| {
        let found = processes.iter().find(|process| process.command_line.contains(text))?;
        Some((found.started, found.is_frozen()))
    };
    let mut sightings = Vec::new();
    for service in &layout.services {
        for part in &service.parts {
            let found = match part {
                Part::Address(address) => routes.contains(&format!("-- {address}\n")).then_some((0, false)),
                Part::Mount(_) if layout.shared_mount().is_some() => {
                    has_superblock(server).then_some((0, false))
                }
                Part::Mount(path) => mounts.contains(&format!(" {path} ")).then_some((0, false)),
                Part::HealthPort(port) => process(&format!("__health-port {port} ")),
                Part::Process(text) | Part::Instance(text) => process(text),
                Part::Primary { process: text, .. } if service.protocol == Protocol::Redis => {
                    // Every Redis is a primary until its agent's `start` has demoted it (docs/services/ocf.md).
                    let has_started = process("/heartbeat/redis start ").is_none();
                    process(text).filter(|(_, frozen)| {
                        has_started && !frozen && is_redis_primary(server).unwrap_or(false)
                    })
                }
                Part::Primary { process: text, standby_file } => {
                    process(text).filter(|_| is_absent(server, standby_file))
                }
            };
            sightings.extend(found.map(|(started, frozen)| Sighting {
                group: service.group.clone(),
                part: part.clone(),
                server: server.name().to_owned(),
                started,
                frozen: frozen || server.is_paused(),
            }));
        }
    }
    // A machine that lost power meanwhile was sampled in part.
    if server.init().is_some() { sightings } else { Vec::new() }
}

/// Whether the kernel has a file system on the server's drive, with or without a mount.
fn has_superblock(server: &Machine) -> bool {
    server.disks[0].device.file_name().is_some_and(|name| Path::new("/sys/fs/ext4").join(name).exists())
}

fn is_redis_primary(server: &Machine) -> io::Result<bool> {
    const PRIMARY: &[u8] = b"*3\r\n$6\r\nmaster";
    // A blocking `connect` would wait without a timeout once a hung Redis has a full backlog.
    let flags = SockFlag::SOCK_NONBLOCK | SockFlag::SOCK_CLOEXEC;
    let mut stream = UnixStream::from(socket::socket(AddressFamily::Unix, SockType::Stream, flags, None)?);
    socket::connect(stream.as_raw_fd(), &UnixAddr::new(&server.path("/run/redis/redis.sock"))?)?;
    stream.set_nonblocking(false)?;
    stream.set_read_timeout(Some(ROLE_TIMEOUT))?;
    stream.write_all(b"ROLE\r\n")?;
    let mut reply = [0; PRIMARY.len()];
    stream.read_exact(&mut reply)?;
    Ok(reply == PRIMARY)
}

/// Whether a file is missing from a directory that exists. A disk that fails proves nothing.
fn is_absent(server: &Machine, file: &str) -> bool {
    let path = server.path(file);
    matches!(path.try_exists(), Ok(false)) && path.parent().is_some_and(|directory| directory.is_dir())
}
