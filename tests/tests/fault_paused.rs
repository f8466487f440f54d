//! Lab servers that are starved of CPU, or frozen for longer than their lease and thawed after a takeover.

use std::{
    collections::BTreeMap,
    fs,
    io::{BufRead, BufReader, Write},
    net::{SocketAddr, TcpStream},
    os::unix::net::{UnixListener, UnixStream},
    path::Path,
    process::{Child, Command},
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use tasuki_tests::{
    failure::LOST_WRITES,
    hosts::{Cluster, ClusterOptions, GROUP, Groups, await_some, await_true},
    network::{Lab, Network, presence::Activity},
};

fn possible(tools: &[&str]) -> bool {
    let missing = tools.iter().find(|tool| Command::new(tool).arg("--version").output().is_err());
    let why = Lab::impossible().or_else(|| missing.map(|tool| format!("`{tool}` is missing")));
    if let Some(why) = &why {
        println!("skipped, because {why}");
    }
    why.is_none()
}

/// A service that forwards each request, with its ownership epoch, to the shared store and returns the reply.
const SERVICE: &str = r#"
import os, socket, sys
shared, address = sys.argv[1], sys.argv[2]
epoch = int(os.environ["TASUKI_EPOCH"])
listener = socket.create_server((address, 8080), reuse_port=False)
while True:
    client, _ = listener.accept()
    with client, socket.socket(socket.AF_UNIX) as resource:
        number = client.makefile("rb").readline().strip()
        if not number:
            continue
        resource.connect(shared)
        resource.sendall(number + b" %d\n" % epoch)
        answer = resource.makefile("rb").readline()
        try:
            client.sendall(answer)
        except OSError:
            pass
"#;

/// A shared store that records each number with its epoch. With `checks` it rejects older epochs, like a
/// resource with fencing tokens. It runs outside the servers, because a frozen server would keep a file lock.
#[derive(Clone)]
struct Shared {
    lines: Arc<Mutex<Vec<(u64, u64)>>>,
    checks: bool,
}

impl Shared {
    /// Serves this socket until the test ends, with one thread per caller: a frozen one may have sent half a
    /// line.
    fn start(socket: &Path, checks: bool) -> Self {
        let shared = Self { lines: Arc::default(), checks };
        let (listener, it) = (UnixListener::bind(socket).unwrap(), shared.clone());
        std::thread::spawn(move || {
            for stream in listener.incoming().map_while(Result::ok) {
                let it = it.clone();
                std::thread::spawn(move || it.serve(&stream));
            }
        });
        shared
    }

    fn serve(&self, stream: &UnixStream) -> Option<()> {
        let mut line = String::new();
        BufReader::new(stream).read_line(&mut line).ok()?;
        let (number, epoch) = line.strip_suffix('\n')?.split_once(' ')?;
        let taken = self.take(number.parse().ok()?, epoch.parse().ok()?);
        writeln!(&mut &*stream, "{}", if taken { "done" } else { "refused" }).ok()
    }

    fn take(&self, number: u64, epoch: u64) -> bool {
        let mut lines = self.lines.lock().unwrap();
        let old = lines.last().is_some_and(|(_, last)| *last > epoch);
        if !(self.checks && old) {
            lines.push((number, epoch));
        }
        !(self.checks && old)
    }

    fn lines(&self) -> Vec<(u64, u64)> {
        self.lines.lock().unwrap().clone()
    }

    fn len(&self) -> usize {
        self.lines.lock().unwrap().len()
    }

    /// The epoch of the last line.
    fn last(&self) -> Option<u64> {
        self.lines.lock().unwrap().last().map(|(_, epoch)| *epoch)
    }
}

/// A client that sends each number only after the previous one was answered.
fn count(target: SocketAddr, stop: &AtomicBool) -> u64 {
    let timeout = Duration::from_millis(250);
    let ask = |number: u64| {
        let mut stream = TcpStream::connect_timeout(&target, timeout)?;
        stream.set_read_timeout(Some(timeout))?;
        writeln!(stream, "{number}")?;
        let mut line = String::new();
        BufReader::new(stream).read_line(&mut line)?;
        Ok::<bool, std::io::Error>(line == "done\n")
    };
    let mut number = 1;
    while !stop.load(Ordering::Relaxed) {
        match ask(number) {
            Ok(true) => number += 1,
            Ok(false) | Err(_) => std::thread::sleep(Duration::from_millis(2)),
        }
    }
    number - 1
}

/// Counts lines of an older epoch that follow a line of a newer one.
fn interleaved(lines: &[(u64, u64)]) -> usize {
    let mut newest = 0;
    let late = lines.iter().filter(|(_, epoch)| {
        newest = newest.max(*epoch);
        *epoch < newest
    });
    late.count()
}

/// With `silent`, the frozen server's kernel is silent too, as in a paused virtual machine. Otherwise it
/// still answers for the address and accepts connections that are never served.
fn frozen_and_thawed(checks: bool, silent: bool) -> Vec<(u64, u64)> {
    let dir = tempfile::tempdir().unwrap();
    let (script, socket) = (dir.path().join("service.py"), dir.path().join("shared"));
    fs::write(&script, SERVICE).unwrap();
    let shared = Shared::start(&socket, checks);
    let service = format!("python3 {} {}", script.display(), socket.display());
    let make = ClusterOptions::new().unwrap();
    let cluster = Cluster::start(ClusterOptions { service: Some(service), ..make }).unwrap();
    let (active, _) = await_some("an active server", || Ok(cluster.active_and_leader().ok())).unwrap();
    let pause = cluster.lab().can_pause(active).unwrap();
    let stop = Arc::new(AtomicBool::new(false));
    let (until, target) = (Arc::clone(&stop), cluster.target());
    let inside = cluster.lab().client().on_network(|| std::thread::spawn(move || count(target, &until)));
    let counting = inside.unwrap();
    await_true("some lines", || Ok(shared.len() > 100)).unwrap();
    let before = shared.last().unwrap();
    if silent {
        cluster.lab().black_hole(active, &Network::ALL).unwrap();
    }
    pause.freeze().unwrap();
    let frozen = Instant::now();
    let other =
        await_true("lines of another ownership", || Ok(shared.last().is_some_and(|epoch| epoch > before)));
    if let Err(error) = other {
        for server in 0..3 {
            let log = fs::read_to_string(cluster.log(server)).unwrap_or_default();
            let lines: Vec<&str> = log.lines().collect();
            eprintln!("log of {server}:\n{}", lines[lines.len().saturating_sub(60)..].join("\n"));
        }
        panic!("{error}");
    }
    let taken = frozen.elapsed();
    let length = shared.len();
    await_true("more of them", || Ok(shared.len() > length + 100)).unwrap();
    if silent {
        cluster.lab().heal(active, &Network::ALL).unwrap();
    }
    pause.thaw().unwrap();
    await_true("the old owner's end", || Ok(cluster.service_activity(active) == Activity::Absent)).unwrap();
    let length = shared.len();
    await_true("more lines after that", || Ok(shared.len() > length + 100)).unwrap();
    stop.store(true, Ordering::Relaxed);
    let answered = counting.join().unwrap();
    let lines = shared.lines();
    let written: BTreeMap<u64, u64> = lines.iter().copied().collect();
    assert!(
        (1..=answered).all(|number| written.contains_key(&number)),
        "{LOST_WRITES}: an answered number is missing"
    );
    println!(
        "{GROUP} with a service whose resource {}: taken over {taken:?} after the freeze, {} lines, {answered} \
         answered, {} of the old owner after the new one's first",
        if checks { "checks" } else { "trusts" },
        lines.len(),
        interleaved(&lines)
    );
    lines
}

/// R36: a shared resource that checks fencing tokens accepts nothing more from the old owner.
#[test]
fn r36_operations_of_a_frozen_owner_do_not_interfere_after_its_thaw() {
    if possible(&["python3"]) {
        assert_eq!(interleaved(&frozen_and_thawed(true, true)), 0);
        assert_eq!(interleaved(&frozen_and_thawed(true, false)), 0);
    }
}

/// Without fencing tokens or fencing, R36 makes no promise: measured, not asserted.
#[test]
#[ignore = "a measurement: just partitions"]
fn a_frozen_owner_still_writes_where_nothing_checks() {
    if possible(&["python3"]) {
        frozen_and_thawed(false, true);
    }
}

/// Loops that run until dropped, each of which would keep a core busy.
struct Busy(Vec<Child>);

impl Busy {
    fn start(loops: usize) -> Self {
        let busy = || Command::new("sh").args(["-c", "while :; do :; done"]).spawn().unwrap();
        Self((0..loops).map(|_| busy()).collect())
    }
}

impl Drop for Busy {
    fn drop(&mut self) {
        for child in &mut self.0 {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

fn cores() -> usize {
    std::thread::available_parallelism().unwrap().get()
}

/// A group on every server, with Tasuki started at the lowest CPU priority.
fn unimportant(detect: Duration) -> Cluster {
    let make = ClusterOptions::with_detect(detect).unwrap();
    Cluster::start(ClusterOptions { groups: Groups::OnEveryServer, nice: 19, ..make }).unwrap()
}

/// Whether every lease survives this many seconds next to busy loops, and the number of Raft terms.
fn lives_beside(
    loops: usize,
    cluster: &Cluster,
    seconds: u64,
    prepare: impl FnOnce(),
) -> std::io::Result<(bool, u64)> {
    let lives = || {
        let status = cluster.status()?;
        let lives: Vec<u64> = status.servers.iter().map(|server| server.incarnation).collect();
        Ok::<_, std::io::Error>(((lives, cluster.ride_throughs(0)?), status.term))
    };
    let (before, term) = lives()?;
    prepare();
    let busy = Busy::start(loops);
    std::thread::sleep(Duration::from_secs(seconds));
    drop(busy);
    cluster.await_whole()?;
    let (after, last) = lives()?;
    Ok((before == after, last - term))
}

/// With the default `detect`, the priority that Tasuki requests is enough, however low it was started.
#[test]
fn servers_that_were_started_as_unimportant_are_not_taken_for_lost_on_busy_cores() {
    if !possible(&["nice"]) {
        return;
    }
    let seconds = std::env::var("TASUKI_STARVE").map_or(10, |text| text.parse().unwrap());
    let cluster = unimportant(Duration::from_secs(1));
    let loops = 2 * cores() + 1;
    let (lived, terms) = lives_beside(loops, &cluster, seconds, || {}).unwrap();
    println!("{seconds} s beside {loops} busy loops, started at nice 19: {terms} terms");
    assert!(lived, "a server was taken for lost\n{}", cluster.last_words(40));
}

/// Forces normal scheduling and the lowest priority on every Tasuki thread of a server.
fn starve(cluster: &Cluster, server: usize) {
    for process in cluster.lab().processes(server, &["tasuki"]).unwrap() {
        let pid = process.pid.to_string();
        let done =
            Command::new("chrt").args(["--all-tasks", "--other", "--pid", "0", &pid]).output().unwrap();
        assert!(done.status.success(), "{}", String::from_utf8_lossy(&done.stderr));
        for thread in fs::read_dir(format!("/proc/{pid}/task")).unwrap() {
            let thread = thread.unwrap().file_name().to_string_lossy().into_owned();
            // A thread may have ended.
            Command::new("renice").args(["-n", "19", "-p", &thread]).output().unwrap();
        }
    }
}

/// Finds the shortest safe `detect` when the kernel grants no priority.
#[test]
#[ignore = "a measurement of minutes: just partitions"]
fn the_shortest_detect_that_survives_the_least_share_of_busy_cores() {
    if !possible(&["nice", "chrt", "renice"]) {
        return;
    }
    let seconds = std::env::var("TASUKI_STARVE").map_or(30, |text| text.parse().unwrap());
    let survives = |detect: Duration| {
        let cluster = unimportant(detect);
        let starve = || (0..cluster.size()).for_each(|server| starve(&cluster, server));
        let lived = lives_beside(cores(), &cluster, seconds, starve);
        println!("detect {detect:?}, {seconds} s beside a busy loop a core: {lived:?} (all live, terms)");
        lived.is_ok_and(|(lived, _)| lived)
    };
    let shortest =
        [1, 2, 5, 10, 20, 40].map(Duration::from_secs).into_iter().find(|detect| survives(*detect));
    println!("the shortest of these that survived: {shortest:?}");
    assert!(shortest.is_some(), "not even the longest survived");
}
