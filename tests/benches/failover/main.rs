//! Benchmarks a three-server lab cluster and prints Markdown tables: each fault's outage for an external
//! client, the phases of a failover, and the cost of idling and writing.
//!
//! Run `cargo bench -p tasuki-tests --bench failover`, with:
//!
//! - `TASUKI_ROUNDS`: repetitions of each fault (10).
//! - `TASUKI_BUSY_SECONDS`: how long each setting is watched for false alarms (60).
//! - `TASUKI_FAULTS`: the faults, by fragments of their names.
//! - `TASUKI_PARTS`: any of `formation`, `costs`, `monitors`, `default`, `tight` and `ride-through`, and the
//!   optional `least` (an automatic `detect` down to 200 ms), `balancer`, `proxy`, `postgres`,
//!   `joins`, `sizes`, `memory` and `groups`.
//! - `TASUKI_SIZES`: the cluster sizes for `sizes` (3,8,16).
//! - `TASUKI_GROUPS`: the numbers of groups for `groups` (100,1000).
//!
//! Arguments after `--` replace `TASUKI_PARTS`: first the parts, then the rows and columns of `ride-through`, as in
//! `-- ride-through switches lost tasuki keepalived`.

mod groups;
mod peers;
mod postgres;
mod proxy;
mod ride_through;

use std::{
    collections::BTreeMap,
    env,
    fs::OpenOptions,
    io::{self, Write as _},
    thread::available_parallelism,
    time::Duration,
};

use tasuki_tests::{
    hosts::{
        Cluster, ClusterOptions, NAMES, SERVERS, baselines,
        budget::{self, PARTS},
        build_for_benchmark,
        cost::{self, Alarms, Busy},
        fault::Fault,
        probe_target::ProbeTarget,
        sizes::{self, Idle, Size},
    },
    network::Lab,
    numbers::{Times, ms},
};

/// The length of the idle measurement.
const IDLE: Duration = Duration::from_secs(30);
/// The monitors' interval.
const INTERVAL: Duration = Duration::from_secs(5);
/// Values of `detect`, starting at the smallest valid one.
const TIGHT: [u64; 6] = [200, 250, 300, 400, 500, 700];

fn main() -> std::process::ExitCode {
    match run() {
        Ok(()) => std::process::ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error}");
            std::process::ExitCode::FAILURE
        }
    }
}

fn run() -> io::Result<()> {
    if let Some(why) = Lab::impossible() {
        println!("skipped, because {why}");
        return Ok(());
    }
    build_for_benchmark()?;
    let rounds = number("TASUKI_ROUNDS", 10);
    let busy = Duration::from_secs(number("TASUKI_BUSY_SECONDS", 60));
    // Cargo passes `--bench`.
    let mut words = env::args().skip(1).filter(|word| !word.starts_with("--"));
    let parts = words.next().or_else(|| env::var("TASUKI_PARTS").ok());
    let parts = parts.unwrap_or_else(|| "formation,costs,monitors,default,tight,ride-through".to_owned());
    let selection: Vec<String> = words.collect();
    for part in parts.split(',') {
        match part {
            "formation" => formation(rounds)?,
            "costs" => costs()?,
            "ride-through" => ride_through::print(&selection)?,
            "monitors" => monitors()?,
            "proxy" => proxy::print(rounds)?,
            "balancer" => tasuki_tests::hosts::balancer::benchmark(rounds)?,
            "sizes" => by_size(rounds)?,
            "memory" => memory()?,
            "groups" => groups::print()?,
            "postgres" => postgres::print_replicated(&selection, rounds)?,
            "joins" => joins(rounds)?,
            "default" => by_itself(ClusterOptions::automatic()?, rounds, busy, Duration::from_secs(1))?,
            "least" => {
                let least =
                    ClusterOptions { least: Duration::from_millis(TIGHT[0]), ..ClusterOptions::automatic()? };
                by_itself(least, rounds, busy, Duration::from_millis(100))?;
            }
            "tight" => match tightest(busy)? {
                Some(tightest) => {
                    faults(&tightest, rounds)?;
                    drop(tightest);
                    keepalived(Duration::from_millis(100), rounds)?;
                }
                None => println!("\nNo tight setting is free of false alarms on this machine."),
            },
            other => return Err(io::Error::other(format!("there is no part {other:?}"))),
        }
    }
    Ok(())
}

fn number(variable: &str, default: u64) -> u64 {
    env::var(variable).ok().and_then(|text| text.parse().ok()).unwrap_or(default)
}

fn formation(rounds: u64) -> io::Result<()> {
    let mut all = Vec::new();
    for _ in 0..rounds {
        all.push(Cluster::start(ClusterOptions::automatic()?)?.formation().all);
    }
    println!("\n### Three servers formed from nothing, ms\n\n| min | median | max |\n|---|---|---|");
    println!("| {} |", Times::new(all));
    Ok(())
}

fn costs() -> io::Result<()> {
    let cluster = Cluster::start(ClusterOptions::automatic()?)?;
    let detect = cluster.await_least_detect()?;
    let idle = cost::idle(&cluster, IDLE)?;
    let (_, leader) = cluster.active_and_leader()?;
    println!("\n### Idle for {IDLE:?}, detect = {detect:?}\n");
    println!(
        "| server | node, % of a core | node, MiB resident | guard, % of a core | guard, MiB resident |"
    );
    println!("|---|---|---|---|---|");
    for (server, (guard, node)) in idle.iter().enumerate() {
        println!(
            "| {}{} | {:.2} | {} | {:.2} | {} |",
            SERVERS[server],
            if server == leader { " (leader)" } else { "" },
            node.cpu,
            node.resident / 1024,
            guard.cpu,
            guard.resident / 1024
        );
    }
    println!("\n### Registry write on three servers, one disk for all, ms\n");
    println!("| what | p50 | p99 |\n|---|---|---|");
    let cell = |times: &Times, share| times.quantile(share).map_or_else(String::new, ms);
    for server in [leader, (leader + 1) % SERVERS.len()] {
        let (registry, append) = cost::writes(&cluster, server, 1000)
            .map_err(|error| io::Error::other(format!("{error}\n{}", cluster.last_words(40))))?;
        let who = if server == leader { "the leader" } else { "a follower" };
        println!("| through {who} | {} | {} |", cell(&registry, 0.5), cell(&registry, 0.99));
        println!("| append + fdatasync, right after | {} | {} |", cell(&append, 0.5), cell(&append, 0.99));
    }
    Ok(())
}

/// Follows the nodes' memory through several snapshots of the registry.
fn memory() -> io::Result<()> {
    const MOVES_PER_ROW: usize = 200;
    let cluster = Cluster::start(ClusterOptions::automatic()?)?;
    let (_, leader) = cluster.active_and_leader()?;
    let mib = |server: usize| cost::resident(cluster.node(server % SERVERS.len())?.pid).map(|kib| kib / 1024);
    println!("\n### Resident memory, MiB\n\n| revision | leader | follower |\n|---|---|---|");
    for moves in 0..=MOVES_PER_ROW * 5 {
        if moves % MOVES_PER_ROW == 0 {
            println!("| {} | {} | {} |", cluster.status()?.revision, mib(leader)?, mib(leader + 1)?);
        }
        cluster.move_to((moves + 1) % SERVERS.len())?;
    }
    Ok(())
}

fn monitors() -> io::Result<()> {
    println!("\n### Monitors that ask a web server on their own machine every {INTERVAL:?}\n");
    println!(
        "| monitors | all of Tasuki there, % of a core, five times | looked | late, ms: min, median, max |\n|---|---|---|---|"
    );
    for count in [0, 1000] {
        let cluster = Cluster::prepare(ClusterOptions::automatic()?)?;
        let watched = ProbeTarget::on(&cluster, 1)?;
        let mut config = OpenOptions::new().append(true).open(cluster.lab().folder().join("cluster.toml"))?;
        config.write_all(watched.monitors(count, INTERVAL, 1).as_bytes())?;
        let cluster = cluster.form()?;
        cluster.await_whole()?;
        cluster.await_least_detect()?;
        settled(&cluster, 1)?;
        watched.forget();
        let used =
            (0..5).map(|_| cost::processor(&cluster, 1, INTERVAL * 2).map(|used| format!("{used:.2}")));
        let used = used.collect::<io::Result<Vec<_>>>()?.join(", ");
        let (probed, late) = watched.late(INTERVAL);
        println!("| {count} | {used} | {probed} | {late} |");
    }
    Ok(())
}

/// Measures cost by cluster size.
fn by_size(rounds: u64) -> io::Result<()> {
    let wanted = env::var("TASUKI_SIZES").unwrap_or_else(|_| "3,8,16".to_owned());
    println!("\n### By size, {rounds} losses of a server that runs the service\n");
    println!(
        "| servers | detect | joined after, s | longest gap meanwhile, ms | idle leader: % of a core, MiB, packets a second \
         | any other, likewise | bare beats, % of a core | outage, ms: min, median, max |\n|---|---|---|---|---|---|---|---|"
    );
    for size in wanted.split(',') {
        let servers =
            size.parse().map_err(|_| io::Error::other(format!("TASUKI_SIZES: {size:?} is no number")))?;
        let Size { detect, joined, gap, leader, other, bare, lost } = sizes::measure(servers, rounds)?;
        let cell =
            |Idle { usage, packets }| format!("{:.2}, {}, {packets}", usage.cpu, usage.resident / 1024);
        let lost = lost.to_string().replace(" |", ",");
        let (joined, gap) = (joined.as_secs_f64(), ms(gap));
        println!(
            "| {servers} | {detect:?} | {joined:.1} | {gap} | {} | {} | {bare:.2} | {lost} |",
            cell(leader),
            cell(other)
        );
    }
    Ok(())
}

/// Waits until a server's load stops falling: the first probes all run at once, and each is reported.
fn settled(cluster: &Cluster, server: usize) -> io::Result<()> {
    let mut before = f64::INFINITY;
    loop {
        let now = cost::processor(cluster, server, INTERVAL)?;
        if now > before - 1.0 {
            return Ok(());
        }
        before = now;
    }
}

/// Joins the maximum number of servers under a running service. A false alarm is an error.
fn joins(rounds: u64) -> io::Result<()> {
    println!("\n### {} servers join one after another, ms, {rounds} rounds\n", NAMES.len());
    println!("| busy cores | min | median | max |\n|---|---|---|---|");
    for cores in [0, available_parallelism()?.get()] {
        let _busy = Busy::start(cores)?;
        let all = (0..rounds).map(|_| sizes::form(NAMES.len()).map(|(_, joined, _)| joined));
        println!("| {cores} | {} |", Times::new(all.collect::<io::Result<_>>()?));
    }
    Ok(())
}

/// Measures a cluster whose automatic `detect` has settled, then keepalived with this interval.
fn by_itself(make: ClusterOptions, rounds: u64, busy: Duration, advert: Duration) -> io::Result<()> {
    let cluster = Cluster::start(make)?;
    cluster.await_least_detect()?;
    faults(&cluster, rounds)?;
    head_of_alarms(busy);
    is_calm_when_busy(&cluster, busy)?;
    drop(cluster);
    keepalived(advert, rounds)
}

fn keepalived(advert: Duration, rounds: u64) -> io::Result<()> {
    println!("\n### Power lost under keepalived, advert_int = {advert:?}, ms, {rounds} rounds\n");
    if !baselines::has_keepalived() {
        println!("skipped, because keepalived is not installed");
        return Ok(());
    }
    let all = (0..rounds).map(|_| baselines::keepalived(advert)).collect::<io::Result<_>>()?;
    println!("| min | median | max |\n|---|---|---|\n| {} |", Times::new(all));
    Ok(())
}

fn faults(cluster: &Cluster, rounds: u64) -> io::Result<()> {
    let detect = cluster.detect()?;
    let events = cluster.calls().events((0..SERVERS.len()).map(|server| cluster.data(server)));
    let mut split: BTreeMap<Fault, Vec<[f64; PARTS.len()]>> = BTreeMap::new();
    let mut begun = Vec::new();
    println!("\n### Outage as a client sees it, detect = {detect:?}, ms, {rounds} rounds\n");
    println!(
        "| fault | min | median | max | overlap of holders, max | address given up, max | whole again, max |"
    );
    println!("|---|---|---|---|---|---|---|");
    for fault in Fault::wanted() {
        let (mut all, mut overlap, mut broken) = (Vec::new(), Duration::ZERO, 0);
        let (mut held, mut healed) = (None, Duration::ZERO);
        for _ in 0..rounds {
            cluster.await_settled_times();
            events.clear();
            match cluster.suffer(fault) {
                Ok(round) => {
                    eprintln!("{round}");
                    let events = events.so_far();
                    split.entry(fault).or_default().extend(budget::split(&round, &events));
                    begun.extend(budget::begun(&round, &events).filter(|_| fault == Fault::ServiceKilled));
                    overlap = overlap.max(round.overlap);
                    held = held.max(round.held);
                    healed = healed.max(round.healed);
                    all.push(round.outage);
                }
                Err(error) => {
                    broken += 1;
                    eprintln!("BROKEN: {error}");
                }
            }
        }
        let broken = if broken > 0 { format!(" ({broken} rounds broken)") } else { String::new() };
        let now = cluster.detect()?;
        let remark = if now == detect { broken } else { format!("{broken} (detect is {now:?} now)") };
        let held = held.map_or_else(|| "-".to_owned(), ms);
        println!("| {fault}{remark} | {} | {} | {held} | {} |", Times::new(all), ms(overlap), ms(healed));
    }
    if !begun.is_empty() {
        println!("\n### From the end of a process until it is being started again, ms\n");
        println!("| min | median | max |\n|---|---|---|\n| {} |", Times::new(begun));
    }
    if split.is_empty() {
        return Ok(());
    }
    println!("\n### Where the time of a failover goes, detect = {detect:?}, median ms\n");
    let lost = [Fault::PowerLost { leads: false }, Fault::PowerLost { leads: true }];
    println!("| part | {} | {} |\n|---|---|---|", lost[0], lost[1]);
    for (part, name) in PARTS.iter().enumerate() {
        let median = |fault| {
            let mut times: Vec<f64> =
                split.get(&fault).into_iter().flatten().map(|parts| parts[part]).collect();
            times.sort_by(f64::total_cmp);
            times.get(times.len() / 2).map_or_else(|| "-".to_owned(), |time| format!("{time:.1}"))
        };
        println!("| {name} | {} | {} |", median(lost[0]), median(lost[1]));
    }
    Ok(())
}

/// A cluster with the tightest setting that raises no false alarm while all cores are busy.
fn tightest(span: Duration) -> io::Result<Option<Cluster>> {
    head_of_alarms(span);
    for detect in TIGHT.map(Duration::from_millis) {
        let cluster = Cluster::start(ClusterOptions::with_detect(detect)?)?;
        if is_calm_when_busy(&cluster, span)? {
            return Ok(Some(cluster));
        }
    }
    Ok(None)
}

fn head_of_alarms(span: Duration) {
    println!("\n### False alarms while all cores are busy for {span:?}, and the registry is backed up\n");
    println!(
        "| detect | failovers | servers called gone | leases lost | elections | paths lost | longest gap, ms |"
    );
    println!("|---|---|---|---|---|---|---|");
}

fn is_calm_when_busy(cluster: &Cluster, span: Duration) -> io::Result<bool> {
    let (detect, _busy) = (cluster.detect()?, Busy::start(available_parallelism()?.get())?);
    let alarms = cost::false_alarms(cluster, span)?;
    let Alarms { failovers, judged, leases, elections, paths, longest } = alarms;
    println!("| {detect:?} | {failovers} | {judged} | {leases} | {elections} | {paths} | {} |", ms(longest));
    Ok(alarms.none())
}
