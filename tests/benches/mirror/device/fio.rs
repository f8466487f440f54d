//! The fio workloads. All use direct I/O, and the final flush of a write workload counts towards its time.

use std::{io, path::Path, process::Command, time::Duration};

use serde_json::Value;

use super::{medians, run};
use crate::{SIZE, table::forget};

pub struct Workload {
    title: &'static str,
    /// Options of fio, separated by spaces.
    options: &'static str,
}

/// For targets that were [filled](fill).
pub const DENSE: [Workload; 6] = [
    Workload {
        title: "4 KiB write + fsync, QD1",
        options: "--time_based --rw=randwrite --bs=4k --ioengine=psync --fsync=1",
    },
    Workload {
        title: "32 writers, each fsync",
        options: "--time_based --rw=randwrite --bs=4k --ioengine=psync --fsync=1 --numjobs=32",
    },
    Workload {
        title: "4 KiB random write, QD32",
        options: "--time_based --rw=randwrite --bs=4k --ioengine=libaio --iodepth=32",
    },
    Workload {
        title: "1 MiB sequential write, QD4",
        options: "--time_based --rw=write --bs=1m --ioengine=libaio --iodepth=4",
    },
    Workload {
        title: "4 KiB cold random read, QD1",
        options: "--time_based --rw=randread --bs=4k --ioengine=psync",
    },
    Workload {
        title: "4 KiB cold random read, QD32",
        options: "--time_based --rw=randread --bs=4k --ioengine=libaio --iodepth=32",
    },
];

/// Shows misses of the activity log. Every round writes the same blocks, so only the first one allocates them,
/// and the four files that it writes to take at most 768 MiB.
pub const SPARSE: Workload = Workload {
    title: "4 KiB random write, QD32, over 16 GiB of a sparse 100 GiB",
    options: "--size=16g --io_size=192m --randrepeat=1 --rw=randwrite --bs=4k --ioengine=libaio --iodepth=32",
};

impl Workload {
    /// `targets` are the raw file, the loop device and the mirrored disk, whose files are all in `dir`.
    pub fn print_row(&self, dir: &Path, targets: [&Path; 3], time: Duration) -> io::Result<()> {
        let [raw, plain, mirrored] = medians::<3>(|target| {
            forget(dir);
            self.requests_per_second(targets[target], time)
        })?;
        let ratios = format!("{:.2} | {:.2}", plain / raw, mirrored / raw);
        println!("| {} | {raw:.0} | {plain:.0} | {mirrored:.0} | {ratios} |", self.title);
        Ok(())
    }

    fn requests_per_second(&self, target: &Path, time: Duration) -> io::Result<f64> {
        let mut command = fio(target);
        command.args(["--thread", "--group_reporting", "--norandommap", "--randrepeat=0"]);
        command.args(["--output-format=json", &format!("--runtime={}ms", time.as_millis())]);
        let output = run(command.args(self.options.split(' ')))?;
        // Notes may precede the report.
        let report: Value = serde_json::from_str(&output[output.find('{').unwrap_or_default()..])?;
        let rates = ["read", "write"].map(|direction| report["jobs"][0][direction]["iops"].as_f64());
        let rate: f64 = rates.into_iter().flatten().sum();
        if rate > 0.0 { Ok(rate) } else { Err(io::Error::other(format!("{}: {output}", self.title))) }
    }
}

/// Writes random data to every block, because the first write to a block costs more than later ones.
pub fn fill(target: &Path) -> io::Result<()> {
    let options = ["--rw=write", "--bs=1m", "--refill_buffers"];
    run(fio(target).arg(format!("--size={SIZE}")).args(options)).map(drop)
}

fn fio(target: &Path) -> Command {
    let mut command = Command::new("fio");
    command.args(["--name=mirror", "--direct=1", "--end_fsync=1"]);
    command.arg(format!("--filename={}", target.display()));
    command
}
