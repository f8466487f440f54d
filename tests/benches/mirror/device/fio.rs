//! The fio workloads. The final flush of a write workload counts towards its time.

use std::{io, path::Path, process::Command, time::Duration};

use serde_json::Value;

use super::run;
use crate::SIZE;

#[derive(PartialEq)]
pub struct Workload {
    pub title: &'static str,
    /// Options of fio, separated by spaces. The defaults are direct, synchronous requests of 4 KiB.
    options: &'static str,
}

pub const COMMIT: Workload =
    Workload { title: "4 KiB write + fsync", options: "--time_based --rw=randwrite --fsync=1" };
pub const CONCURRENT_COMMITS: Workload = Workload {
    title: "32 writers, each with fsync",
    options: "--time_based --rw=randwrite --fsync=1 --numjobs=32",
};
pub const READ: Workload = Workload { title: "4 KiB cold read", options: "--time_based --rw=randread" };
pub const READ_BESIDE_COMMITS: Workload = Workload {
    title: "4 KiB cold read beside a committing writer",
    options: "--time_based --rw=randread --name=writer --time_based --rw=randwrite --fsync=1",
};
/// For a new file. Each append is a journal commit.
pub const APPEND: Workload = Workload {
    title: "4 KiB append + fsync on ext4",
    options: "--direct=0 --rw=write --fsync=1 --size=512m --fallocate=none --create_on_open=1 --unlink=1",
};

/// For targets that were [filled](fill).
pub const DENSE: [Workload; 8] = [
    COMMIT,
    APPEND,
    CONCURRENT_COMMITS,
    Workload {
        title: "4 KiB write, depth 32",
        options: "--time_based --rw=randwrite --ioengine=libaio --iodepth=32",
    },
    Workload {
        title: "1 MiB sequential write, depth 4",
        options: "--time_based --rw=write --bs=1m --ioengine=libaio --iodepth=4",
    },
    READ,
    READ_BESIDE_COMMITS,
    Workload {
        title: "4 KiB cold read, depth 32",
        options: "--time_based --rw=randread --ioengine=libaio --iodepth=32",
    },
];

/// They show misses of the activity log. Every round writes the same blocks, so only the first one allocates them.
pub const SPARSE: [Workload; 3] = [
    Workload {
        title: "4 KiB write, depth 32, over 2 GiB of a sparse 2 TiB",
        options: "--runtime=0 --size=2g --io_size=96m --randrepeat=1 --rw=randwrite --ioengine=libaio --iodepth=32",
    },
    Workload {
        title: "4 KiB write, depth 32, over 100 GiB of a sparse 2 TiB",
        options: "--runtime=0 --size=100g --io_size=96m --randrepeat=1 --rw=randwrite --ioengine=libaio --iodepth=32",
    },
    Workload {
        title: "4 KiB write, depth 32, over all of a sparse 2 TiB",
        options: "--runtime=0 --size=2t --io_size=96m --randrepeat=1 --rw=randwrite --ioengine=libaio --iodepth=32",
    },
];

impl Workload {
    pub fn command(&self, target: &Path, time: Duration) -> Command {
        let mut command = fio(target);
        command.args(["--thread", "--group_reporting", "--norandommap", "--randrepeat=0", "--bs=4k"]);
        command.args(["--output-format=json", &format!("--runtime={}ms", time.as_millis())]);
        command.arg("--name=mirror").args(self.options.split(' '));
        command
    }
}

/// The reads of a run or, if it had none, the writes.
pub struct Report {
    pub requests: f64,
    pub per_second: f64,
}

impl Report {
    pub fn of(command: &mut Command) -> io::Result<Self> {
        let output = run(command)?;
        // Notes may precede the report.
        let report: Value = serde_json::from_str(&output[output.find('{').unwrap_or_default()..])?;
        let found = ["read", "write"].into_iter().find_map(|direction| {
            let figure = |key| report["jobs"][0][direction][key].as_f64().filter(|figure| *figure > 0.0);
            Some(Self { requests: figure("total_ios")?, per_second: figure("iops")? })
        });
        found.ok_or_else(|| io::Error::other(format!("{command:?} has made no request: {output}")))
    }
}

/// Writes random data to every block, because the first write to a block costs more than later ones.
pub fn fill(target: &Path) -> io::Result<()> {
    let options = ["--name=fill", "--rw=write", "--bs=1m", "--refill_buffers"];
    run(fio(target).arg(format!("--size={SIZE}")).args(options)).map(drop)
}

/// Writes the first block.
pub fn touch(target: &Path) -> io::Result<()> {
    run(fio(target).args(["--name=touch", "--rw=write", "--size=4k"])).map(drop)
}

fn fio(target: &Path) -> Command {
    let mut command = Command::new("fio");
    command.args(["--direct=1", "--end_fsync=1"]);
    command.arg(format!("--filename={}", target.display()));
    command
}
