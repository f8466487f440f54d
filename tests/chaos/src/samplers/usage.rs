//! Measures what Tasuki's processes hold, at a quiet moment.

use std::{fs, process::Command, time::Duration};

use crate::{
    cluster::{Cluster, own_loop_devices},
    history::{Event, Measure, Usage},
    machine::{Machine, Process},
};

const PROCESSES: [&str; 4] = ["guard", "node", "__mirror", "witness"];
/// Tasuki's own logs: the output of resources, and the journal of decisions.
const LOGS: &str =
    "du -sck /run/tasuki/log /var/lib/tasuki/log /var/lib/tasuki/journal 2>/dev/null | tail -n 1";

pub fn record(cluster: &Cluster) {
    for machine in cluster.machines.iter().filter(|machine| machine.is_running()) {
        let record = |holder: &str, measure, amount: Option<u64>| {
            let (server, holder) = (machine.name().to_owned(), holder.to_owned());
            if let Some(amount) = amount {
                cluster.history.record(Event::Usage(Usage { server, holder, measure, amount }));
            }
        };
        for name in PROCESSES {
            let Some(process) = machine.process(&format!("tasuki {name} ")) else { continue };
            let holder = format!("{name}@{}", process.started);
            // Without the program's own pages, which are read as they are first needed.
            record(&holder, Measure::MemoryKib, status(&process, "RssAnon:"));
            record(&holder, Measure::Threads, status(&process, "Threads:"));
            let descriptors = fs::read_dir(process.directory.join("fd")).ok();
            record(&holder, Measure::Descriptors, descriptors.map(|all| all.count() as u64));
        }
        record("machine", Measure::LoopDevices, Some(abandoned_loop_devices(machine)));
        record("machine", Measure::LogKib, first_number(&machine.sh(LOGS, Duration::from_secs(5)).text));
    }
}

/// The loop devices whose backing file has no server any more.
fn abandoned_loop_devices(machine: &Machine) -> u64 {
    let is_abandoned = |device: &std::path::PathBuf| {
        let listed =
            Command::new("losetup").args(["--noheadings", "--output", "BACK-INO"]).arg(device).output();
        listed.is_ok_and(|listed| first_number(&String::from_utf8_lossy(&listed.stdout)).is_none())
    };
    own_loop_devices(machine).into_iter().filter(is_abandoned).count() as u64
}

fn status(process: &Process, key: &str) -> Option<u64> {
    first_number(fs::read_to_string(process.directory.join("status")).ok()?.split_once(key)?.1)
}

fn first_number(text: &str) -> Option<u64> {
    text.split_whitespace().next()?.parse().ok()
}
