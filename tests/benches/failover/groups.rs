//! Measures a mass start: one push adds many groups of three programs to three servers.

use std::{
    env,
    fmt::Write as _,
    fs, io,
    thread::sleep,
    time::{Duration, Instant},
};

use serde_json::Value;
use tasuki_tests::{
    hosts::{Cluster, ClusterOptions, SERVERS, cost},
    numbers::ms,
};

/// Three servers share the machine's cores, which a mass start saturates.
const DETECT: Duration = Duration::from_secs(5);
const LIMIT: Duration = Duration::from_secs(600);

pub fn print() -> io::Result<()> {
    println!("\n### Groups of three programs, pushed at once, detect = {DETECT:?}\n");
    println!(
        "| groups | online after, s | slowest status, ms | leader's CPU time, s | leader's MiB: before, after |"
    );
    println!("|---|---|---|---|---|");
    for count in env::var("TASUKI_GROUPS").unwrap_or_else(|_| "100,1000".to_owned()).split(',') {
        let invalid = |_| io::Error::other(format!("TASUKI_GROUPS: {count:?} is no number"));
        measure(count.parse().map_err(invalid)?)?;
    }
    Ok(())
}

fn measure(count: usize) -> io::Result<()> {
    let cluster = Cluster::start(ClusterOptions::with_detect(DETECT)?)?;
    let (_, leader) = cluster.active_and_leader()?;
    let node = cluster.node(leader)?.pid;
    let file = cluster.lab().folder().join("groups.toml");
    fs::write(&file, cluster.config() + &groups(count))?;
    let tasuki = |args: &[&str]| -> io::Result<Vec<u8>> {
        let output = cluster.tasuki(leader, args)?;
        match output.status.success() {
            true => Ok(output.stdout),
            false => Err(io::Error::other(String::from_utf8_lossy(&output.stderr).into_owned())),
        }
    };
    let (cpu_before, memory_before, began) = (cost::cpu_time(node)?, cost::resident(node)?, Instant::now());
    tasuki(&["config", "push", &file.display().to_string()])?;
    let (mut online, mut slowest) = (0, Duration::ZERO);
    // The cluster had one group already.
    while online <= count {
        if began.elapsed() > LIMIT {
            return Err(io::Error::other(format!("{online} of {count} groups are online after {LIMIT:?}")));
        }
        // Polling is a load too, so it slows down as far as the precision allows.
        sleep((began.elapsed() / 25).max(Duration::from_millis(50)));
        let asked = Instant::now();
        let status = tasuki(&["--json", "cluster", "status"])?;
        slowest = slowest.max(asked.elapsed());
        let status: Value = serde_json::from_slice(&status)?;
        let groups = status["groups"].as_array().into_iter().flatten();
        online = groups.filter(|group| group["state"] == "online").count();
    }
    println!(
        "| {count} | {:.1} | {} | {:.1} | {}, {} |",
        began.elapsed().as_secs_f64(),
        ms(slowest),
        cost::cpu_time(node)?.saturating_sub(cpu_before).as_secs_f64(),
        memory_before / 1024,
        cost::resident(node)? / 1024
    );
    Ok(())
}

/// Their home servers alternate.
fn groups(count: usize) -> String {
    let (mut text, mut servers) = (String::new(), SERVERS.to_vec());
    for group in 0..count {
        servers.rotate_left(1);
        let _infallible = writeln!(text, "[[group]]\nname = \"g{group}\"\nservers = {servers:?}");
        for program in 0..3 {
            let _infallible = writeln!(
                text,
                "[[group.resource]]\nname = \"g{group}-{program}\"\ntype = \"exec\"\nstart = \"sleep 100000\"\nwait = false"
            );
        }
    }
    text
}
