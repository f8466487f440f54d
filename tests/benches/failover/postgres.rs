//! PostgreSQL as the group's service, and as much of its wire protocol as a client needs to commit a row.
//! Also measures the outages of streaming replication, beside Patroni.

use std::{
    fs,
    io::{self, Read as _, Write as _},
    net::{SocketAddr, TcpStream},
    os::unix::fs::PermissionsExt as _,
    path::Path,
    sync::atomic::{AtomicUsize, Ordering},
    time::{Duration, Instant},
};

use tasuki_tests::{
    client::{Answer, Client, Pace},
    hosts::{
        LIMIT, SERVERS, await_some, await_true,
        cost::cpu_time,
        replicated::{ReplicatedDatabase, UnderPatroni, UnderTasuki},
    },
    network::Network,
    numbers::Times,
};

pub const PORT: u16 = 5432;
/// Each request is a connection and a commit.
const REPLICATED_PACE: Pace = Pace { every: Duration::from_millis(50), patience: Duration::from_millis(250) };

/// Arguments: the directory of PostgreSQL's programs, and the mount point.
const START: &str = r#"#!/bin/sh
set -e
bin=$1 data=$2/pg
as="setpriv --reuid=postgres --regid=postgres --init-groups --"
cd /
if [ ! -e "$data/made" ]; then
    rm -rf "$data"
    install -d -o postgres -g postgres "$data"
    $as "$bin/initdb" -D "$data" -A trust -U postgres >/dev/null
    echo "host all all 10.77.0.0/24 trust" >>"$data/pg_hba.conf"
    echo "CREATE TABLE visits (number serial)" | $as "$bin/postgres" --single -D "$data" postgres >/dev/null
    touch "$data/made"
    sync -f "$data"
fi
rm -f "$data/postmaster.pid"
exec $as "$bin/postgres" -D "$data" -h '*' -k '' -c shared_buffers=16MB -c max_wal_size=48MB \
    -c min_wal_size=32MB -c "cluster_name=$TASUKI_SERVER"
"#;

/// The start time, in milliseconds, stands in for the postmaster's pid.
const COMMIT: &str = "INSERT INTO visits DEFAULT VALUES RETURNING json_build_object('server', \
    current_setting('cluster_name'), 'pid', (extract(epoch FROM pg_postmaster_start_time()) * 1000)::bigint)\0";

/// Writes the start script next to `mount`, and returns its command line.
pub fn service(programs: &Path, mount: &Path) -> io::Result<String> {
    let script = mount.with_file_name("postgres.sh");
    fs::write(&script, START)?;
    fs::set_permissions(&script, fs::Permissions::from_mode(0o755))?;
    Ok(format!("{} {} {}", script.display(), programs.display(), mount.display()))
}

pub fn connect(target: SocketAddr, timeout: Duration) -> io::Result<TcpStream> {
    const PROTOCOL_3: &[u8] = &[0, 3, 0, 0];
    let mut stream = TcpStream::connect_timeout(&target, timeout)?;
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(timeout))?;
    request(&mut stream, b"", &[PROTOCOL_3, b"user\0postgres\0\0".as_slice()].concat())?;
    Ok(stream)
}

pub fn commit(stream: &mut TcpStream) -> io::Result<Answer> {
    let row = request(stream, b"Q", COMMIT.as_bytes())?;
    // The column count and the value's length come first.
    Ok(serde_json::from_slice(row.get(6..).unwrap_or_default())?)
}

/// Sends a message and reads until the server is ready again. Returns the last row.
fn request(stream: &mut TcpStream, tag: &[u8], body: &[u8]) -> io::Result<Vec<u8>> {
    let length = u32::try_from(body.len() + 4).map_err(io::Error::other)?;
    stream.write_all(&[tag, length.to_be_bytes().as_slice(), body].concat())?;
    let mut row = Vec::new();
    loop {
        let mut header = [0; 5];
        stream.read_exact(&mut header)?;
        let [kind, length @ ..] = header;
        let mut reply = vec![0; u32::from_be_bytes(length).saturating_sub(4) as usize];
        stream.read_exact(&mut reply)?;
        match kind {
            b'D' => row = reply,
            b'E' => return Err(io::Error::other(String::from_utf8_lossy(&reply).into_owned())),
            b'Z' => return Ok(row),
            _ => {}
        }
    }
}

/// Measures the selected rows of `tasuki`, `patroni` and `patroni-default`, or all of them.
pub fn print_replicated(selection: &[String], rounds: u64) -> io::Result<()> {
    println!("\n### PostgreSQL with two synchronous standbys: time without a commit, ms, {rounds} rounds\n");
    println!(
        "| | switchover: min | median | max | power lost: min | median | max |\n|---|---|---|---|---|---|---|"
    );
    let is_selected = |name: &str| selection.is_empty() || selection.iter().any(|word| word == name);
    let mut idle = None;
    if is_selected("tasuki") {
        let mut database = UnderTasuki::start()?;
        idle = Some(idle_cost(&database)?);
        println!("| Tasuki | {} |", outages(&mut database, commit_at_virtual_ip, rounds)?);
    }
    for (name, times) in
        [("patroni", UnderPatroni::LOWEST_TIMES), ("patroni-default", UnderPatroni::DEFAULT_TIMES)]
    {
        if is_selected(name) && UnderPatroni::is_installed() {
            println!(
                "| Patroni, {times} | {} |",
                outages(&mut UnderPatroni::start(times)?, commit_anywhere, rounds)?
            );
        } else if is_selected(name) {
            println!("| Patroni | skipped, because patroni or etcd is not installed |");
        }
    }
    if let Some(rows) = idle {
        println!("\n| idle, % of a core | Tasuki's supervisor | PostgreSQL |\n|---|---|---|\n{rows}");
    }
    Ok(())
}

/// A table row for each server. PostgreSQL's share includes the agent's queries and test commits.
fn idle_cost(database: &UnderTasuki) -> io::Result<String> {
    /// Keeps the work that follows a start out of the figure. No event marks its end.
    const SETTLING_TIME: Duration = Duration::from_secs(10);
    /// The interval over which CPU time is measured.
    const SPAN: Duration = Duration::from_secs(30);
    let primary = await_some("synchronous standbys", || database.settled_primary())?;
    let used = |server: usize| -> io::Result<[Duration; 2]> {
        let all = database.lab().processes(server, &[])?;
        let of = |part: &str| {
            let named =
                all.iter().filter(|process| process.words.iter().take(2).any(|word| word.contains(part)));
            named.filter_map(|process| cpu_time(process.pid).ok()).sum::<Duration>()
        };
        let supervisor = of("__postgresql");
        Ok([supervisor, of("postgres").saturating_sub(supervisor)])
    };
    std::thread::sleep(SETTLING_TIME);
    let before = (0..SERVERS.len()).map(used).collect::<io::Result<Vec<_>>>()?;
    std::thread::sleep(SPAN);
    let row = |(server, before): (usize, &[Duration; 2])| {
        let after = used(server)?;
        let share = |part: usize| after[part].saturating_sub(before[part]).div_duration_f64(SPAN) * 100.0;
        Ok(format!(
            "| {} | {:.2} | {:.2} |\n",
            if server == primary { "primary" } else { "standby" },
            share(0),
            share(1)
        ))
    };
    before.iter().enumerate().map(row).collect()
}

fn outages(
    database: &mut impl ReplicatedDatabase,
    request: fn() -> io::Result<Answer>,
    rounds: u64,
) -> io::Result<String> {
    let primary = await_some("synchronous standbys", || database.settled_primary())?;
    database.sql(primary, "CREATE TABLE visits (number serial)")?;
    let client = Client::start_blocking(database.lab().client(), REPLICATED_PACE, request)?;
    let await_commit = |not_by: Option<&Answer>| {
        let sample = client.wait_for(LIMIT, |answer| Some(answer) != not_by);
        sample.and_then(|sample| sample.outcome.ok()).ok_or_else(|| io::Error::other("no commit"))
    };
    let outage = |since: Instant, old: &Answer| {
        await_commit(Some(old))?;
        let gap = client.so_far().outage(since, Instant::now());
        gap.map(|gap| gap.length()).ok_or_else(|| io::Error::other("no outage"))
    };
    let (mut switchovers, mut failovers) = (Vec::new(), Vec::new());
    for round in 1..=rounds {
        let from = await_some("synchronous standbys", || database.settled_primary())?;
        let old = await_commit(None)?;
        let since = Instant::now();
        await_true("a switchover", || database.switch_over(from, (from + 1) % SERVERS.len()))?;
        switchovers.push(outage(since, &old)?);

        let lost = await_some("synchronous standbys", || database.settled_primary())?;
        let old = await_commit(None)?;
        let since = Instant::now();
        database.power_off(lost)?;
        failovers.push(outage(since, &old)?);
        if round < rounds {
            database.power_on(lost)?;
        }
    }
    Ok(format!("{} | {}", Times::new(switchovers), Times::new(failovers)))
}

fn commit_at_virtual_ip() -> io::Result<Answer> {
    commit(&mut connect((UnderTasuki::address(), PORT).into(), REPLICATED_PACE.patience)?)
}

/// Without a virtual IP: tries the next server after each failure.
fn commit_anywhere() -> io::Result<Answer> {
    static ATTEMPT: AtomicUsize = AtomicUsize::new(0);
    let attempt = ATTEMPT.load(Ordering::Relaxed);
    let target = (Network::Public.address(attempt % SERVERS.len()), PORT).into();
    connect(target, REPLICATED_PACE.patience).and_then(|mut stream| commit(&mut stream)).inspect_err(|_| {
        ATTEMPT.fetch_max(attempt + 1, Ordering::Relaxed);
    })
}
