//! Benchmarks a mirrored volume against a raw file, two files, plain TCP and QEMU's user-space mirror, in one
//! run on this host. Prints a table of ratios.
//!
//! - `MIRROR_BENCH_DIR`: a directory on the disk to measure (`/var/tmp`).
//! - `MIRROR_BENCH_SECONDS`: the duration of each measurement (3); a third of it for most of those in `device`.
//! - `MIRROR_BENCH_ONLY`: selects parts by words in their titles (`depth 1,reads`). Arguments after `--` replace
//!   it, as in `-- device`.
//! - `MIRROR_BENCH_LINES`: selects the lines of a part in the same way.
//! - `MIRROR_BENCH_CPU=1`: adds CPU microseconds per operation by thread, which are comparable even on a busy
//!   host.
//! - `MIRROR_BENCH_FLOOR`: the C source of a minimal mirror, which `device` compares with.
//! - `MIRROR_BENCH_RESYNC_GIB=20`: the size of a sparse volume that gets a 1% resync and then a full one.
//!
//! The part `device` runs real servers, and needs root, fio, strace, 14 GiB and about 18 minutes. `TASUKI_PROGRAM` names
//! its binary. So does the part `three`, for about four minutes. In the other parts, both servers are threads of this process. They use gRPC with mutual TLS over
//! loopback, as a cluster does; a separate line shows plain TCP.
#![allow(clippy::unwrap_used)]

mod device;
mod nbd;
mod pair;
mod qemu;
mod resync;
mod stream;
mod table;

use std::{
    fs::{File, OpenOptions},
    io::Write as _,
    path::PathBuf,
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use self::table::Table;

const SIZE: u64 = 1 << 30;
const BLOCK: usize = 4096;
const DEVICE: &str = "device";
const THREE_REPLICAS: &str = "three replicas";
const STREAM_LEVEL: &str = "4 KiB write and flush, one after the other";
const RESYNC: &str = "resync";
const PACKED: &str = "compression of a resync, half of the data random";

fn main() {
    let dir = std::env::var("MIRROR_BENCH_DIR").unwrap_or_else(|_| "/var/tmp".to_owned());
    let dir = tempfile::tempdir_in(dir).unwrap();
    // Cargo passes `--bench`.
    let words: Vec<String> = std::env::args().skip(1).filter(|word| !word.starts_with("--")).collect();
    let bench = Bench {
        time: Duration::from_secs(
            std::env::var("MIRROR_BENCH_SECONDS").ok().and_then(|it| it.parse().ok()).unwrap_or(3),
        ),
        dir: dir.path().to_owned(),
        only: if words.is_empty() { env_list("MIRROR_BENCH_ONLY") } else { words },
        lines: env_list("MIRROR_BENCH_LINES"),
    };
    println!(
        "files in {}, {} s each; ratios are to the first line of a part\n",
        bench.dir.display(),
        bench.time.as_secs()
    );
    if bench.wants(DEVICE) {
        bench.device().unwrap_or_else(|error| panic!("{error}"));
    }
    if bench.wants(THREE_REPLICAS) {
        bench.three_replicas().unwrap_or_else(|error| panic!("{error}"));
    }
    if bench.wants(STREAM_LEVEL) {
        bench.stream_level();
    }
    if has("fio") {
        bench.over_nbd();
    } else {
        println!("over NBD: skipped, because fio is not installed");
    }
    if bench.wants(RESYNC) {
        bench.resync();
    }
    if bench.wants(PACKED) {
        bench.packed();
    }
    if let Some(size) = std::env::var("MIRROR_BENCH_RESYNC_GIB").ok().and_then(|it| it.parse::<u64>().ok()) {
        bench.one_in_a_hundred(size << 30);
    }
}

/// The list in an environment variable.
fn env_list(variable: &str) -> Vec<String> {
    std::env::var(variable).map(|it| it.split(',').map(str::to_owned).collect()).unwrap_or_default()
}

/// Whether a filter selects this title. An empty filter selects everything.
fn names(list: &[String], title: &str) -> bool {
    list.is_empty() || list.iter().any(|pattern| title.contains(pattern.as_str()))
}

fn has(program: &str) -> bool {
    Command::new(program).arg("--version").stdout(Stdio::null()).stderr(Stdio::null()).status().is_ok()
}

struct Bench {
    time: Duration,
    dir: PathBuf,
    only: Vec<String>,
    lines: Vec<String>,
}

impl Bench {
    fn table(&self, title: &str, unit: &str) -> Table {
        Table::new(title, unit, &self.lines)
    }

    fn wants(&self, title: &str) -> bool {
        names(&self.only, title)
    }

    fn file(&self, name: &str) -> PathBuf {
        let path = self.dir.join(name);
        if !path.exists() {
            let mut file = OpenOptions::new().write(true).create_new(true).open(&path).unwrap();
            // Written, not only allocated: the first write to a block would cost more than later ones.
            let zeroes = vec![0; 1 << 20];
            for _ in 0..SIZE >> 20 {
                file.write_all(&zeroes).unwrap();
            }
            file.sync_all().unwrap();
        }
        path
    }

    fn open(&self, name: &str) -> File {
        OpenOptions::new().read(true).write(true).open(self.file(name)).unwrap()
    }

    /// Operations per second.
    fn count(&self, mut once: impl FnMut(u64)) -> f64 {
        let began = Instant::now();
        let mut count = 0;
        while began.elapsed() < self.time {
            once(count);
            count += 1;
        }
        count as f64 / began.elapsed().as_secs_f64()
    }
}

/// Offsets spread over the first half, never the same twice in a row.
fn scattered_offset(at: u64) -> u64 {
    at.wrapping_mul(0x9E37_79B9_7F4A_7C15) % (SIZE / 2 / BLOCK as u64) * BLOCK as u64
}
