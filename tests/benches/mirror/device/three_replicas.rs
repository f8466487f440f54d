//! Compares a disk of three replicas with a pair, on the same servers.

use std::{io, path::Path};

use serde_json::Value;
use tasuki_tests::hosts::{Cluster, ClusterOptions, build_for_benchmark, raw_disk::RawDisk};

use super::{
    DETECT, fio, impossible,
    rounds::{ROUNDS, interleaved},
};
use crate::{Bench, SIZE};

const WORKLOADS: [fio::Workload; 3] = [fio::COMMIT, fio::CONCURRENT_COMMITS, fio::READ];

impl Bench {
    pub fn three_replicas(&self) -> io::Result<()> {
        if let Some(why) = impossible() {
            println!("three replicas: skipped, because {why}\n");
            return Ok(());
        }
        build_for_benchmark()?;
        let dir = tempfile::tempdir_in(&self.dir)?;
        let cluster = Cluster::start(ClusterOptions::with_detect(DETECT)?)?;
        cluster.await_newest_level()?;
        let disks = [("pair", 2, 1), ("three", 3, 1), ("minimum", 3, 2)]
            .map(|(name, replicas, minimum)| (RawDisk::new(&cluster, name, dir.path()), replicas, minimum));
        let sections = disks.iter().map(|(disk, replicas, minimum)| {
            let keys = format!("known_equal = true\nsize = \"{} MiB\"\nmin_replicas = {minimum}", SIZE >> 20);
            disk.section_on(&[0, 1, 2][..*replicas], &keys)
        });
        cluster.push(0, &(cluster.config() + &sections.collect::<String>()))?;

        // A disk that has dropped a replica is faster, and has begun a new generation.
        let generations = || -> io::Result<Vec<Value>> {
            let in_sync = disks.iter().map(|(disk, replicas, _)| {
                disk.await_status("all replicas", |it| it["good"].as_array().map(Vec::len) == Some(*replicas))
            });
            in_sync.map(|status| Ok(status?["generation"].take())).collect()
        };
        let devices = disks.iter().map(|(disk, ..)| disk.device(0)).collect::<io::Result<Vec<_>>>()?;
        devices.iter().try_for_each(|device| fio::fill(device))?;
        let before = generations()?;
        println!("\n### Three replicas: the median of {ROUNDS} rounds, ± half their range\n");
        println!(
            "| requests per second | pair | three | three / pair | with `min_replicas = 2` / three |\n|---|--:|--:|--:|--:|"
        );
        for workload in &WORKLOADS {
            let measure = |device: &Path| fio::Report::of(&mut workload.command(device, self.time));
            let rates = interleaved(&devices, |device| Ok(measure(device)?.per_second))?;
            let [pair, three, minimum] = [0, 1, 2].map(|at| &rates[at]);
            let ratios = [three.median / pair.median, minimum.median / three.median];
            println!("| {} | {pair} | {three} | {:.2} | {:.2} |", workload.title, ratios[0], ratios[1]);
        }
        println!();
        match generations()? == before {
            true => Ok(()),
            false => Err(io::Error::other("a replica fell out of sync, so the figures above are void")),
        }
    }
}
