//! Measures a mirrored disk as applications use it: through the block device, on real servers in the lab. Every
//! figure is the median of interleaved rounds. Both replicas share this host's disk and processors.

mod fio;
mod loop_device;
mod pgbench;

use std::{
    fs::{self, File},
    io,
    path::Path,
    process::Command,
    time::{Duration, Instant},
};

use tasuki_tests::hosts::{
    Cluster, ClusterOptions, await_true, build_for_benchmark, mirrored::MirroredCluster, pgbench::succeeded,
    postgres, raw_disk::RawDisk,
};

use self::loop_device::LoopDevice;
use crate::{Bench, SIZE, has, table::forget};

const ROUNDS: usize = 3;
/// Long enough that a saturated host loses no lease.
const DETECT: Duration = Duration::from_secs(5);
const SPARSE_SIZE: u64 = 100 << 30;

impl Bench {
    pub fn device(&self) -> io::Result<()> {
        let no_fio = || (!has("fio")).then(|| "fio is not installed".to_owned());
        if let Some(why) = MirroredCluster::impossible().or_else(no_fio) {
            println!("through the block device: skipped, because {why}\n");
            return Ok(());
        }
        build_for_benchmark()?;
        let dir = tempfile::tempdir_in(&self.dir)?;
        let dir = dir.path();
        let cluster = Cluster::start(ClusterOptions::with_detect(DETECT)?)?;
        let (dense, sparse) = (RawDisk::new(&cluster, "dense", dir), RawDisk::new(&cluster, "sparse", dir));
        for server in 0..2 {
            sparse_file(&sparse.data_area(server))?;
        }
        let dense_keys = format!("known_equal = true\nsize = \"{} MiB\"", SIZE >> 20);
        let groups = dense.section(&dense_keys) + &sparse.section("known_equal = true");
        cluster.push(0, &(cluster.config() + &groups))?;
        let primary = dense.await_in_sync()?;
        let (device, sparse_device) = (dense.device(primary)?, sparse.device(sparse.await_in_sync()?)?);
        let generations = || -> io::Result<_> {
            Ok([dense.status()?["generation"].clone(), sparse.status()?["generation"].clone()])
        };
        let before = generations()?;

        let [raw, backing, standby] = ["raw", "loop", "standby"].map(|name| dir.join(name));
        for target in [&raw, &backing, &device] {
            fio::fill(target)?;
        }
        let plain = LoopDevice::attach(&backing)?;
        println!("### Through the block device, median of {ROUNDS} rounds\n");
        println!("| requests per second | raw file | loop device | Tasuki | loop / raw | Tasuki / raw |");
        println!("|---|--:|--:|--:|--:|--:|");
        for workload in &fio::DENSE {
            workload.print_row(dir, [&raw, &plain.path, &device], self.time / 2)?;
        }
        let [sparse_raw, sparse_backing] = ["sparse-raw", "sparse-loop"].map(|name| dir.join(name));
        sparse_file(&sparse_raw)?;
        sparse_file(&sparse_backing)?;
        let sparse_plain = LoopDevice::attach(&sparse_backing)?;
        fio::SPARSE.print_row(dir, [&sparse_raw, &sparse_plain.path, &sparse_device], self.time)?;

        match postgres::programs() {
            Some(bin) => {
                fio::fill(&standby)?;
                let replicated = [LoopDevice::attach(&raw)?, LoopDevice::attach(&standby)?];
                let devices = pgbench::Devices {
                    plain: &plain.path,
                    mirrored: &device,
                    sender: &replicated[0].path,
                    standby: &replicated[1].path,
                };
                pgbench::print(cluster.lab(), primary, &bin, &devices, self.time)?;
            }
            None => println!("\npgbench: skipped, because PostgreSQL is not installed"),
        }
        if generations()? != before {
            return Err(io::Error::other("a replica fell out of sync, so the figures above are void"));
        }

        // Without zeroes, which a resync need not send.
        fio::fill(&device)?;
        let rates = medians(|contender| {
            forget(dir);
            let took = match contender {
                0 => time_copy(&dense.data_area(primary), &dir.join("cp"))?,
                _ => time_resync(&cluster, &dense, 1 - primary)?,
            };
            Ok((SIZE >> 20) as f64 / took.as_secs_f64())
        })?;
        print_ratios(&format!("{} MiB", SIZE >> 20), "MiB/s", ["cp and sync", "full resync"], rates);
        println!();
        run(Command::new("cmp").arg(dense.data_area(0)).arg(dense.data_area(1))).map(drop)
    }
}

/// Measures `N` contenders in turn, [`ROUNDS`] times, so that a slow phase of the host affects them all.
fn medians<const N: usize>(mut measure: impl FnMut(usize) -> io::Result<f64>) -> io::Result<[f64; N]> {
    let mut samples: [Vec<f64>; N] = std::array::from_fn(|_| Vec::new());
    for _ in 0..ROUNDS {
        for (contender, rates) in samples.iter_mut().enumerate() {
            rates.push(measure(contender)?);
        }
    }
    Ok(samples.map(|mut rates| {
        rates.sort_by(f64::total_cmp);
        rates[ROUNDS / 2]
    }))
}

/// Prints a table of rates, with their ratios to the first.
fn print_ratios<const N: usize>(title: &str, unit: &str, names: [&str; N], rates: [f64; N]) {
    println!("\n| {title} | {unit} | ratio |\n|---|--:|--:|");
    for (name, rate) in names.into_iter().zip(rates) {
        println!("| {name} | {rate:.0} | {:.2} |", rate / rates[0]);
    }
}

/// The standard output of a command, or an error if it fails.
fn run(command: &mut Command) -> io::Result<String> {
    let output = command.output()?;
    succeeded(&format!("{command:?}"), &output)?;
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

fn sparse_file(path: &Path) -> io::Result<()> {
    File::create(path)?.set_len(SPARSE_SIZE)
}

fn time_copy(from: &Path, to: &Path) -> io::Result<Duration> {
    let began = Instant::now();
    run(Command::new("cp").args(["--reflink=never", "--sparse=never"]).args([from, to]))?;
    File::open(to)?.sync_all()?;
    let took = began.elapsed();
    fs::remove_file(to)?;
    Ok(took)
}

/// Wipes the secondary's data area first, because a resync skips equal blocks.
fn time_resync(cluster: &Cluster, disk: &RawDisk<'_>, secondary: usize) -> io::Result<Duration> {
    let area = disk.data_area(secondary);
    run(Command::new("fallocate").args(["--zero-range", "--length", &SIZE.to_string()]).arg(&area))?;
    File::open(&area)?.sync_all()?;
    // Polling with the command line would take processor time from the resync.
    let recent = || cluster.calls().history(&cluster.data(0), 20);
    let known = recent()?.iter().map(|change| change.revision).max().unwrap_or_default();
    let began = Instant::now();
    disk.command("rebuild", &["--full", "--no-wait"])?;
    await_true("end of the resync", || {
        Ok(recent()?.iter().any(|change| change.revision > known && change.what.contains("is up to date")))
    })?;
    let took = began.elapsed();
    disk.await_in_sync()?;
    Ok(took)
}
