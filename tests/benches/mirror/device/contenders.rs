//! Runs fio on a mirrored disk and on what it is compared with, and prints the rows.

use std::{
    io,
    path::{Path, PathBuf},
    time::Duration,
};

use super::{
    costs,
    ext4::Ext4,
    fio::{self, Report, Workload},
    floor::Floor,
    rounds::interleaved,
};
use crate::{Bench, has, names, table::forget};

pub const HEADER: &str =
    "| requests per second | raw file | loop device | Tasuki | Tasuki / raw | floor | Tasuki / floor | `flush` / Tasuki | `threads` / Tasuki |
|---|--:|--:|--:|--:|--:|--:|--:|--:|";

/// Their content is overwritten.
pub struct Contenders<'a> {
    pub bench: &'a Bench,
    /// It has the files of all of them.
    pub dir: &'a Path,
    pub raw: &'a Path,
    pub plain: &'a Path,
    pub mirrored: &'a Path,
    pub floor: Option<&'a Floor>,
    /// A mirrored disk with `acknowledge = "flush"`.
    pub flush: Option<&'a Path>,
    /// One without io_uring.
    pub threads: Option<&'a Path>,
}

impl Contenders<'_> {
    pub fn print_rates(&self, workloads: &[Workload], time: Duration) -> io::Result<()> {
        for workload in workloads.iter().filter(|it| names(&self.bench.lines, it.title)) {
            let all = [self.raw, self.plain, self.mirrored]
                .into_iter()
                .chain(self.floor.map(|it| &*it.device.path))
                .chain(self.flush)
                .chain(self.threads);
            let targets: Vec<_> = all.map(|path| self.target(workload, path)).collect::<io::Result<_>>()?;
            let rates = interleaved(&targets, |(target, _)| {
                forget(self.dir);
                Ok(Report::of(&mut workload.command(target, time))?.per_second)
            })?;
            let (raw, plain, ours) = (&rates[0], &rates[1], &rates[2]);
            let mut others = rates[3..].iter();
            let floor = self.floor.and_then(|_| others.next());
            let floor = floor.map_or("|".to_owned(), |it| format!("{it} | {:.2}", ours.median / it.median));
            let [flush, threads] = [self.flush, self.threads].map(|variant| {
                variant
                    .and_then(|_| others.next())
                    .map_or(String::new(), |it| format!("{:.2}", it.median / ours.median))
            });
            println!(
                "| {} | {raw} | {plain} | {ours} | {:.2} | {floor} | {flush} | {threads} |",
                workload.title,
                ours.median / raw.median
            );
        }
        Ok(())
    }

    /// `pids` are the mirror processes of the primary and the secondary.
    pub fn print_costs(&self, pids: [i32; 2]) -> io::Result<()> {
        if !has("perf") {
            println!("\ncosts: skipped, because perf is not installed");
            return Ok(());
        }
        println!("\n{}", costs::HEADER);
        for workload in
            [fio::COMMIT, fio::APPEND, fio::READ].iter().filter(|it| names(&self.bench.lines, it.title))
        {
            let floor = self.floor.map(|it| ("floor", &*it.device.path, it.pids));
            for (name, device, pids) in [("Tasuki", self.mirrored, pids)].into_iter().chain(floor) {
                let (target, _mount) = self.target(workload, device)?;
                println!(
                    "| {} | {name} | {} |",
                    workload.title,
                    costs::measure(workload, &target, pids, self.bench.time)?
                );
            }
        }
        Ok(())
    }

    /// What fio opens for a contender, and the file system that was made for it.
    fn target(&self, workload: &Workload, contender: &Path) -> io::Result<(PathBuf, Option<Ext4>)> {
        match *workload == fio::APPEND {
            false => Ok((contender.to_owned(), None)),
            // On the host's own file system.
            true if contender == self.raw => Ok((self.dir.join("log"), None)),
            true => Ext4::on(contender).map(|mount| (mount.file(), Some(mount))),
        }
    }
}
