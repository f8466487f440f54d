//! Counts what a request costs the two processes of a mirror. Replies and system calls are alike on any machine.

use std::{fs, io, path::Path, process::Command, time::Duration};

use super::fio::{Report, Workload};

pub const HEADER: &str =
    "| one request, primary + secondary (one round) | mirror | replies | system calls | context switches | CPU, µs |
|---|---|--:|--:|--:|--:|";
/// The events of perf, with the factors from its units to ours.
const EVENTS: [(&str, f64); 3] =
    [("raw_syscalls:sys_enter", 1.0), ("context-switches", 1.0), ("task-clock", 1000.0)];

/// The figures of a row. `pids` are the primary's and the secondary's.
pub fn measure(workload: &Workload, target: &Path, pids: [i32; 2], time: Duration) -> io::Result<String> {
    let dir = tempfile::tempdir()?;
    let report_of = |pid: i32| dir.path().join(pid.to_string());
    let mut command = pids.into_iter().fold(workload.command(target, time), |inner, pid| {
        let mut perf = Command::new("perf");
        perf.args(["stat", "-x,", "-e", &EVENTS.map(|(name, _)| name).join(","), "-p", &pid.to_string()]);
        perf.arg("-o").arg(report_of(pid)).arg("--").arg(inner.get_program()).args(inner.get_args());
        perf
    });
    let before = segments_sent(pids[1])?;
    let requests = Report::of(command.env("LC_ALL", "C"))?.requests;
    let mut cells = vec![format!("{:.1}", (segments_sent(pids[1])? - before) / requests)];
    for (event, factor) in EVENTS {
        let each = |pid| count(&report_of(pid), event).map(|count| count * factor / requests);
        cells.push(format!("{:.1} + {:.1}", each(pids[0])?, each(pids[1])?));
    }
    Ok(cells.join(" | "))
}

fn count(report: &Path, event: &str) -> io::Result<f64> {
    let report = fs::read_to_string(report)?;
    match report.lines().find(|line| line.contains(event)).and_then(|line| line.split(',').next()) {
        Some("<not counted>") => Some(0.0), // The process has not run.
        count => count.and_then(|count| count.parse().ok()),
    }
    .ok_or_else(|| io::Error::other(format!("perf has not counted {event}: {report}")))
}

/// The TCP segments with data that a process's server has sent. On the secondary, each is a reply that ends a round trip,
/// apart from a few of Raft.
fn segments_sent(pid: i32) -> io::Result<f64> {
    let text = fs::read_to_string(format!("/proc/{pid}/net/netstat"))?;
    let fields = |line| text.lines().nth(line).unwrap_or_default().split(' ');
    let found = fields(0).zip(fields(1)).find(|(name, _)| *name == "TCPOrigDataSent");
    found
        .and_then(|(_, count)| count.parse().ok())
        .ok_or_else(|| io::Error::other("the kernel has no TCPOrigDataSent"))
}
