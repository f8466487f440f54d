//! Measures a mass start: one push adds many groups of three programs to three servers.

use std::{
    env,
    fmt::Write as _,
    fs, io,
    path::Path,
    thread::{self, sleep},
    time::{Duration, Instant},
};

use serde_json::Value;
use tasuki_system::scheduling;
use tasuki_tests::{
    hosts::{Cluster, ClusterOptions, SERVERS, cost},
    numbers::Times,
};

/// Three servers share the machine's cores, which a mass start saturates.
const DETECT: Duration = Duration::from_secs(5);
const REHEARSALS: u32 = 10;
const LIMIT: Duration = Duration::from_secs(600);

pub fn print() -> io::Result<()> {
    // The nodes would starve an ordinary thread, which would add to every time. The commands do not inherit this.
    let measuring = thread::spawn(|| {
        if !scheduling::watcher_in_time() {
            println!("\nWithout real-time priority, the times include delays of this program.");
        }
        print_table()
    });
    measuring.join().map_err(|_| io::Error::other("the measurement panicked"))?
}

fn print_table() -> io::Result<()> {
    println!("\n### Groups of three programs, pushed at once, detect = {DETECT:?}\n");
    println!(
        "| groups | checks | online after, s | status, ms: fastest | median | slowest | leader's CPU time, s | leader's MiB: before, after | a rehearsal's CPU time, ms |"
    );
    println!("|---|---|---|---|---|---|---|---|---|");
    for count in env::var("TASUKI_GROUPS").unwrap_or_else(|_| "100,1000".to_owned()).split(',') {
        let invalid = |_| io::Error::other(format!("TASUKI_GROUPS: {count:?} is no number"));
        let count = count.parse().map_err(invalid)?;
        measure(count, false)?;
        measure(count, true)?;
    }
    Ok(())
}

fn measure(count: usize, with_checks: bool) -> io::Result<()> {
    let cluster = Cluster::start(ClusterOptions::with_detect(DETECT)?)?;
    let (_, leader) = cluster.active_and_leader()?;
    let node = cluster.node(leader)?.pid;
    let file = cluster.lab().folder().join("groups.toml");
    fs::write(&file, cluster.config() + &groups(count, with_checks.then_some(cluster.lab().folder())))?;
    let tasuki = |args: &[&str]| -> io::Result<Vec<u8>> {
        let output = cluster.tasuki(leader, args)?;
        match output.status.success() {
            true => Ok(output.stdout),
            false => Err(io::Error::other(String::from_utf8_lossy(&output.stderr).into_owned())),
        }
    };
    let (cpu_before, memory_before, began) = (cost::cpu_time(node)?, cost::resident(node)?, Instant::now());
    tasuki(&["config", "push", &file.display().to_string()])?;
    let (mut online, mut times) = (0, Vec::new());
    // The cluster had one group already.
    while online <= count {
        if began.elapsed() > LIMIT {
            return Err(io::Error::other(format!("{online} of {count} groups are online after {LIMIT:?}")));
        }
        // Polling is a load too, so it slows down as far as the precision allows.
        sleep((began.elapsed() / 25).max(Duration::from_millis(50)));
        let asked = Instant::now();
        let status = tasuki(&["--json", "cluster", "status"])?;
        times.push(asked.elapsed());
        let status: Value = serde_json::from_slice(&status)?;
        let groups = status["groups"].as_array().into_iter().flatten();
        online = groups.filter(|group| group["state"] == "online").count();
    }
    print!(
        "| {count} | {with_checks} | {:.1} | {} | {:.1} | {}, {} |",
        began.elapsed().as_secs_f64(),
        Times::new(times),
        cost::cpu_time(node)?.saturating_sub(cpu_before).as_secs_f64(),
        memory_before / 1024,
        cost::resident(node)? / 1024
    );
    // A follower's node, with its idle work and its share of the request and of the check after it.
    let follower = cluster.node((leader + 1) % SERVERS.len())?.pid;
    let before = cost::cpu_time(follower)?;
    for _ in 0..REHEARSALS {
        cluster.tasuki(leader, &["check", "--now"])?;
    }
    println!(" {} |", (cost::cpu_time(follower)?.saturating_sub(before) / REHEARSALS).as_millis());
    Ok(())
}

/// Their home servers alternate. Given the lab's directory, the first program of each has a check that succeeds only
/// on its owner.
fn groups(count: usize, lab: Option<&Path>) -> String {
    let (mut text, mut servers) = (String::new(), SERVERS.to_vec());
    for group in 0..count {
        servers.rotate_left(1);
        let _infallible = writeln!(text, "[[group]]\nname = \"g{group}\"\nservers = {servers:?}");
        for program in 0..3 {
            let _infallible = writeln!(
                text,
                "[[group.resource]]\nname = \"g{group}-{program}\"\ntype = \"exec\"\nstart = \"sleep 100000\"\nwait = false"
            );
            if let Some(lab) = lab.filter(|_| program == 0) {
                let record = lab.join(format!("$TASUKI_SERVER/run/resources/g{group}.g{group}-0.json"));
                let _infallible =
                    writeln!(text, "check = [\"sh\", \"-c\", \"test -e {}\"]", record.display());
            }
        }
    }
    text
}
