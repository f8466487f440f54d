//! A service on each of three servers, and an address that follows a healthy one: the outage when the service is
//! killed on the address's server, under Tasuki and under keepalived with the same check.

use std::{
    fs, io,
    net::SocketAddr,
    thread,
    time::{Duration, Instant},
};

use nix::sys::signal::Signal;
use tasuki_tests::{
    client::{Client, Pace},
    hosts::{Cluster, ClusterOptions, GROUP, LIMIT, SERVERS, baselines, floating, program},
    network::Lab,
    numbers::Times,
};

/// It runs every second, and the second failure in a row counts.
const CHECK: &str = "/usr/bin/curl -fsm1 -o /dev/null http://127.0.0.1:8080/";
const INTERVAL: Duration = Duration::from_secs(1);

/// Who starts the service.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Starter {
    Tasuki,
    Benchmark,
}

pub fn print(rounds: u64) -> io::Result<()> {
    println!("\n### The service is killed on the server with the address, ms, {rounds} rounds\n");
    println!("| under | min | median | max |\n|---|---|---|---|");
    println!("| Tasuki, which runs the service | {} |", tasuki(Starter::Tasuki, rounds)?);
    println!("| Tasuki, which only checks it | {} |", tasuki(Starter::Benchmark, rounds)?);
    if !baselines::has_keepalived() {
        println!("\nskipped, because keepalived is not installed");
        return Ok(());
    }
    for advert in [1000, 100].map(Duration::from_millis) {
        println!("| keepalived, advert_int {} | {} |", advert.as_secs_f64(), keepalived(advert, rounds)?);
    }
    Ok(())
}

fn tasuki(starter: Starter, rounds: u64) -> io::Result<Times> {
    let cluster = Cluster::prepare(ClusterOptions::automatic()?)?;
    let standard = cluster.config();
    let head = standard.split("[[group]]").next().unwrap_or_default();
    let mut config = format!(
        r#"{head}
[[group]]
name = "{GROUP}"
servers = {SERVERS:?}
prefer_healthy = ["answers"]

[[group.resource]]
name = "address"
type = "floating_ip"
address = "{}"

[[monitor]]
name = "answers"
type = "exec"
command = "{CHECK}"
interval = "1s"
retries = 1
recovery = {{ target = "{GROUP}", failovers = 0 }}
"#,
        floating(0)
    );
    if starter == Starter::Tasuki {
        config += &format!(
            r#"target = "web"
timing = "while_active"

[[resource]]
name = "web"
type = "exec"
cardinality = "uniform"
start = "{} __demo-http --listen 0.0.0.0:8080"
wait = false
on_start_failure = {{ retries = 1000 }}
"#,
            program()?.display()
        );
    }
    fs::write(cluster.lab().folder().join("cluster.toml"), config)?;
    let cluster = cluster.form()?;
    cluster.await_servers()?;
    outages(cluster.lab(), starter, rounds)
}

fn keepalived(advert: Duration, rounds: u64) -> io::Result<Times> {
    let lab = Lab::start(&SERVERS)?;
    let script =
        format!("vrrp_script answers {{\n script \"{CHECK}\"\n interval 1\n fall 2\n weight -20\n}}");
    // With equal priorities the address does not fail back, as under Tasuki.
    let instance = "priority 100\n track_script {\n answers\n }";
    let start = |server| baselines::start_keepalived(&lab, server, advert, &script, instance);
    let mut daemons = (0..SERVERS.len()).map(start).collect::<io::Result<Vec<_>>>()?;
    let times = outages(&lab, Starter::Benchmark, rounds)?;
    daemons.iter_mut().try_for_each(|daemon| daemon.wait().map(drop))?;
    Ok(times)
}

/// Measures, and then powers the machines off.
fn outages(lab: &Lab, starter: Starter, rounds: u64) -> io::Result<Times> {
    let mut services = Vec::new();
    for server in (0..SERVERS.len()).filter(|_| starter == Starter::Benchmark) {
        services.push(baselines::start_service(lab, server)?);
    }
    let client = Client::start(lab.client(), SocketAddr::new(floating(0), 8080), Pace::default())?;
    let silence = || io::Error::other("nobody answers at the address");
    let answer =
        || client.wait_for(LIMIT, |_| true).and_then(|sample| sample.outcome.ok()).ok_or_else(silence);
    answer()?;
    // Every server passes its check first.
    thread::sleep(INTERVAL);
    let mut all = Vec::new();
    for round in 0..rounds {
        // The rounds are spread over the check's interval.
        thread::sleep(INTERVAL + INTERVAL.mul_f64(round as f64 / rounds as f64));
        let old = answer()?;
        let holder = lab.number(&old.server).ok_or_else(silence)?;
        let mut processes = lab.processes(holder, &["__demo-http"])?;
        processes.retain(|process| !process.words.iter().any(|word| word == "__run"));
        let struck = Instant::now();
        processes.iter().try_for_each(|process| process.signal(Signal::SIGKILL))?;
        let back = client.wait_for(LIMIT, |new| *new != old).ok_or_else(silence)?;
        all.push(client.so_far().outage(struck, back.ended).ok_or_else(silence)?.length());
        if starter == Starter::Benchmark {
            services.push(baselines::start_service(lab, holder)?);
        }
    }
    (0..SERVERS.len()).try_for_each(|server| lab.power_off(server))?;
    services.iter_mut().try_for_each(|service| service.wait().map(drop))?;
    Ok(Times::new(all))
}
