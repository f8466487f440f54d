//! Measures a mirrored disk as applications use it: through the block device, on real servers in the lab. Every
//! figure is the median of interleaved rounds. Both replicas share this host's disk and processors.

mod contenders;
mod costs;
mod ext4;
mod fio;
mod floor;
mod latency;
mod loop_device;
mod pgbench;
mod rounds;
mod threads;
mod three_replicas;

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

use self::{
    contenders::Contenders,
    floor::Floor,
    loop_device::LoopDevice,
    rounds::{ROUNDS, interleaved},
};
use crate::{Bench, SIZE, has, names, table::forget};

/// Long enough that a saturated host loses no lease.
const DETECT: Duration = Duration::from_secs(5);
const SPARSE_SIZE: u64 = 2 << 40;

impl Bench {
    pub fn device(&self) -> io::Result<()> {
        if let Some(why) = impossible() {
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
        let (flush, threaded) =
            (RawDisk::new(&cluster, "flush", dir), RawDisk::new(&cluster, "threads", dir));
        let groups = dense.section(&dense_keys)
            + &sparse.section("known_equal = true")
            + &flush.section(&format!("{dense_keys}\nacknowledge = \"flush\""));
        cluster.await_newest_level()?;
        cluster.push(0, &(cluster.config() + &groups))?;
        let primary = dense.await_in_sync()?;
        let (device, sparse_device) = (dense.device(primary)?, sparse.device(sparse.await_in_sync()?)?);
        let lab = cluster.lab();
        println!("Tasuki's device is {}", device.display());

        let [raw, backing, standby] = ["raw", "loop", "standby"].map(|name| dir.join(name));
        [&raw, &backing, &standby, &device].into_iter().try_for_each(|target| fio::fill(target))?;
        let filled = |disk: &RawDisk<'_>| {
            let device = disk.device(disk.await_in_sync()?)?;
            fio::fill(&device).map(|()| device)
        };
        let flush_device = filled(&flush)?;
        // So that it has its rings before they are denied.
        fio::touch(&sparse_device)?;
        let pids = [cluster.mirror_process(primary)?.pid, cluster.mirror_process(1 - primary)?.pid];
        threads::without_io_uring(pids, || {
            cluster.push(0, &(cluster.config() + &groups + &threaded.section(&dense_keys)))?;
            fio::touch(&threaded.device(threaded.await_in_sync()?)?)
        })?;
        let threaded_device = filled(&threaded)?;
        let (plain, floor) = (LoopDevice::attach(&backing)?, Floor::start(lab, primary, dir)?);
        let contenders = Contenders {
            bench: self,
            dir,
            raw: &raw,
            plain: &plain.path,
            mirrored: &device,
            floor: floor.as_ref(),
            flush: Some(&flush_device),
            threads: Some(&threaded_device),
        };
        let print_heading = || -> io::Result<()> {
            let micros = latency::round_trip(lab, primary, 1 - primary)?.as_micros();
            println!(
                "\n### With a round trip of {micros} µs: the median of {ROUNDS} rounds, ± half their range\n"
            );
            println!("{}", contenders::HEADER);
            Ok(())
        };
        let print_pgbench = || match postgres::programs() {
            _ if !names(&self.lines, "pgbench") => Ok(()),
            Some(bin) => {
                let (sender, standby) = (LoopDevice::attach(&raw)?, LoopDevice::attach(&standby)?);
                let devices = pgbench::Devices {
                    plain: &plain.path,
                    mirrored: &device,
                    sender: &sender.path,
                    standby: &standby.path,
                };
                pgbench::print(lab, primary, &bin, &devices, self.time)
            }
            None => {
                println!("\npgbench: skipped, because PostgreSQL is not installed");
                Ok(())
            }
        };

        while_in_sync(&[&dense, &sparse, &flush, &threaded], || {
            print_heading()?;
            contenders.print_rates(&fio::DENSE, self.time / 3)?;
            self.print_sparse(dir, &sparse_device)?;
            contenders.print_costs(pids)?;
            print_pgbench()
        })?;
        if names(&self.lines, "resync") {
            print_resync(&cluster, &dense, primary, dir)?;
        }
        let _delay = latency::add(lab, primary)?;
        while_in_sync(&[&dense, &flush, &threaded], || {
            print_heading()?;
            contenders.print_rates(&[fio::COMMIT, fio::APPEND, fio::READ_BESIDE_COMMITS], self.time / 3)?;
            print_pgbench()
        })?;
        println!();
        run(Command::new("cmp").arg(dense.data_area(0)).arg(dense.data_area(1))).map(drop)
    }

    fn print_sparse(&self, dir: &Path, mirrored: &Path) -> io::Result<()> {
        let [raw, backing] = ["sparse-raw", "sparse-loop"].map(|name| dir.join(name));
        sparse_file(&raw)?;
        sparse_file(&backing)?;
        let plain = LoopDevice::attach(&backing)?;
        Contenders {
            bench: self,
            dir,
            raw: &raw,
            plain: &plain.path,
            mirrored,
            floor: None,
            flush: None,
            threads: None,
        }
        .print_rates(&fio::SPARSE, self.time)
    }
}

fn impossible() -> Option<String> {
    let missing =
        || ["fio", "strace"].into_iter().find(|it| !has(it)).map(|it| format!("{it} is not installed"));
    MirroredCluster::impossible().or_else(missing)
}

/// A mirror that has dropped its secondary is faster, and must not be reported.
fn while_in_sync(disks: &[&RawDisk<'_>], measure: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
    let generations = || -> io::Result<Vec<_>> {
        disks
            .iter()
            .map(|disk| disk.await_in_sync().and_then(|_| Ok(disk.status()?["generation"].take())))
            .collect()
    };
    let before = generations()?;
    measure()?;
    match generations()? == before {
        true => Ok(()),
        false => Err(io::Error::other("a replica fell out of sync, so the figures above are void")),
    }
}

fn print_resync(cluster: &Cluster, disk: &RawDisk<'_>, primary: usize, dir: &Path) -> io::Result<()> {
    // Without zeroes, which a resync need not send.
    fio::fill(&disk.device(primary)?)?;
    let contenders: [&dyn Fn() -> io::Result<Duration>; 2] =
        [&|| time_copy(&disk.data_area(primary), &dir.join("cp")), &|| {
            time_resync(cluster, disk, 1 - primary)
        }];
    let rates = interleaved(&contenders, |time| {
        forget(dir);
        Ok((SIZE >> 20) as f64 / time()?.as_secs_f64())
    })?;
    let ratio = rates[1].median / rates[0].median;
    println!(
        "\nMiB/s of a full resync: {}, which is {ratio:.2} of `cp` with `sync` ({})",
        rates[1], rates[0]
    );
    Ok(())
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
