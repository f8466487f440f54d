//! Power-loss tests of one volume, with two replicas in one process, or one on each of two or three machines. `tests/vm` runs
//! it in virtual machines, and its checks outside them.
//!
//! ```text
//!  pair write DIR SEED WRITES RULE    writes through the data path to DIR/{meta1,data1,meta2,data2}, and records
//!                                     flushes in DIR/ledger; RULE is `all`, or a safety rule to disable
//!  pair write … RULE flush            the same with `acknowledge = "flush"`
//!  pair check IMAGE SEED FLUSHED      checks a disk after a power loss
//!  pair replay LOG SEED               simulates a power loss at each flush that dm-log-writes recorded
//!  pair table                         prints the five areas of the disk, for dmsetup
//!
//!  pair sizes                         prints the sizes of a management area and a data area
//!  pair server META DATA ME TIMEOUT RATE PEER=ADDRESS…
//!                                     runs one replica, with commands on standard input (`apart.rs`), a peer
//!                                     timeout in seconds, and a resync rate in bytes per second
//!  pair device BACKEND META DATA EPOCH
//!                                     serves the volume through ublk or nbd, with a peer (`device.rs`)
//!  pair compare SEED OTHER META1 DATA1 META2 DATA2 FIRST LAST …
//!                                     checks that the replicas of kiki and OTHER are consistent and equal, and have these writes
//!  pair state META ME                 prints a replica's state
//! ```
#![allow(clippy::unwrap_used)]

mod apart;
mod check;
mod device;
mod load;
mod recording;
mod watched;
mod write;

use std::path::Path;

use apart::ReplicaPaths;
use tasuki_core::config::Acknowledge;

fn main() {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    let number = |arg: &str| arg.parse::<u64>().unwrap();
    match args.as_slice() {
        ["write", dir, seed, writes, rule] => {
            write::run(
                Path::new(dir),
                number(seed),
                number(writes),
                write::without(rule),
                Acknowledge::Write,
            );
        }
        ["write", dir, seed, writes, rule, "flush"] => {
            write::run(
                Path::new(dir),
                number(seed),
                number(writes),
                write::without(rule),
                Acknowledge::Flush,
            );
        }
        ["check", image, seed, flushed] => check::image(Path::new(image), number(seed), number(flushed)),
        ["replay", log, seed] => check::replay(Path::new(log), number(seed)),
        ["table"] => load::table(),
        ["sizes"] => println!("{} {}", load::places()[0].size, load::VOLUME),
        ["server", meta, data, server, timeout_secs, rate, peers @ ..] => {
            let here = ReplicaPaths { meta: Path::new(meta), data: Path::new(data), server };
            let peers = peers.iter().map(|peer| peer.split_once('=').unwrap());
            let peers = peers.map(|(name, address)| (name.into(), address.parse().unwrap())).collect();
            apart::run(&here, peers, apart::options(number(timeout_secs), number(rate)));
        }
        ["device", backend, meta, data, epoch] => {
            device::run(backend, (Path::new(meta), Path::new(data)), number(epoch));
        }
        ["compare", seed, other, meta1, data1, meta2, data2, spans @ ..] => {
            let copy =
                |meta, data, server| ReplicaPaths { meta: Path::new(meta), data: Path::new(data), server };
            let copies = [copy(*meta1, *data1, "kiki"), copy(*meta2, *data2, *other)];
            let spans: Vec<(u64, u64)> =
                spans.chunks(2).map(|span| (number(span[0]), number(span[1]))).collect();
            match apart::compare(number(seed), [&copies[0], &copies[1]], &spans) {
                Ok(summary) => println!("{summary}"),
                Err(why) => check::fail(&why),
            }
        }
        ["state", meta, server] => println!("{:?}", apart::state(Path::new(meta), server)),
        _ => {
            eprintln!("usage: pair write|check|replay|table|sizes|server|device|compare|state …");
            std::process::exit(2);
        }
    }
}
