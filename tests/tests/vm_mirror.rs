//! Two or three linked virtual machines each hold one replica. The primary or a secondary loses power, during writes
//! or during a resync. The test acts as the registry and records the acknowledgements and flushes on the
//! primary's console. The survivor has every acknowledged write, the failed machine has every flushed one
//! (R29, R32), and the replicas are equal after the resync (R30).

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use tasuki_tests::vm::{Kit, Machine, RunningVm, Switch, VmImage};
use tempfile::TempDir;

use crate::pair;

/// A seed whose writes stay within a few regions.
const SEED: u64 = 1003;
/// The gap between the write numbers of two openings.
const APART: u64 = 10_000;
/// The servers, in the order of their machines.
const NAMES: [&str; 3] = ["kiki", "lala", "mimi"];

/// The machines, their disks, and the program.
struct Bench {
    kit: Kit,
    program: PathBuf,
    dir: TempDir,
    switch: Switch,
    packed: Vec<VmImage>,
}

impl Bench {
    /// `peer_timeout` is the peer timeout in seconds (zero: none), and `rate` the resync rate in bytes per
    /// second. `None` after reporting a skip.
    fn new(machines: usize, peer_timeout: u64, rate: u64) -> Option<Self> {
        let kit = match Kit::new(Path::new(env!("CARGO_TARGET_TMPDIR"))) {
            Ok(kit) => kit,
            Err(why) => {
                eprintln!("skipped, because {why}");
                return None;
            }
        };
        let program = pair::program();
        let dir = tempfile::tempdir().unwrap();
        let sizes = run_program(&program, &["sizes"]).unwrap();
        let sizes: Vec<u64> = sizes.split(' ').map(|size| size.parse().unwrap()).collect();
        for number in 0..machines {
            for (disk, size) in disks(&dir, number).iter().zip(&sizes) {
                fs::File::create(disk).unwrap().set_len(*size).unwrap();
            }
        }
        let switch = Switch::new(dir.path(), machines).unwrap();
        let mut bench = Self { kit, program, dir, switch, packed: Vec::new() };
        bench.packed = (0..machines).map(|number| bench.pack(number, machines, peer_timeout, rate)).collect();
        Some(bench)
    }

    fn pack(&self, number: usize, machines: usize, peer_timeout: u64, rate: u64) -> VmImage {
        let peers = (0..machines).filter(|peer| *peer != number);
        let peers: String = peers.map(|peer| format!(" {}=10.7.0.{}:29051", NAMES[peer], peer + 1)).collect();
        let machine = Machine {
            scenario: "mirror".to_owned(),
            programs: vec![self.program.clone()],
            files: vec![("words".to_owned(), format!("{} {peer_timeout} {rate}{peers}", NAMES[number]))],
            disks: disks(&self.dir, number).to_vec(),
            cut: None,
        };
        self.kit.packed_on(&machine, number, &self.switch).unwrap()
    }

    /// Removes this machine's resync rate limit from its next boot.
    fn quick(&mut self, number: usize) {
        self.packed[number] = self.pack(number, self.packed.len(), 3, 1 << 30);
    }

    fn boot(&self, number: usize) -> RunningVm {
        let live = self.packed[number].boot(NAMES[number]).unwrap();
        live.until(0, "MARK up", 1).unwrap();
        live
    }

    /// A replica's state, according to its own metadata.
    fn state(&self, number: usize) -> String {
        let meta = area(&self.dir, "meta", number);
        run_program(&self.program, &["state", meta.to_str().unwrap(), NAMES[number]]).unwrap()
    }

    /// Stops the writes and cuts the power of all machines. Their replicas must be intact and equal, with all earlier
    /// writes and those of this opening.
    fn all_have<const N: usize>(
        &self,
        mut primary: RunningVm,
        others: [RunningVm; N],
        before: &[(u64, u64)],
        from: u64,
    ) {
        primary.order("stop").unwrap();
        let (_, last) = primary.until(0, "MARK stopped", 1).unwrap();
        drop((primary, others));
        for (other, name) in NAMES.iter().enumerate().take(self.packed.len()).skip(1) {
            let spans = before.iter().copied().chain([(from, last.parse().unwrap())]);
            let mut args = vec!["compare".to_owned(), SEED.to_string(), (*name).to_owned()];
            for number in [0, other] {
                args.extend(disks(&self.dir, number).map(|disk| disk.to_str().unwrap().to_owned()));
            }
            args.extend(spans.flat_map(|(first, last)| [first.to_string(), last.to_string()]));
            let args: Vec<&str> = args.iter().map(String::as_str).collect();
            println!("{}", run_program(&self.program, &args).unwrap());
        }
    }
}

fn disks(dir: &TempDir, number: usize) -> [PathBuf; 2] {
    ["meta", "data"].map(|name| area(dir, name, number))
}

fn area(dir: &TempDir, name: &str, number: usize) -> PathBuf {
    dir.path().join(format!("{name}-{number}"))
}

/// The program's output, as an error if it finds a fault.
fn run_program(program: &Path, args: &[&str]) -> Result<String, String> {
    let done = Command::new(program).args(args).output().unwrap();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
    if done.status.success() { Ok(text(&done.stdout)) } else { Err(text(&done.stderr)) }
}

/// The number on the last line with this prefix.
fn last(lines: &[String], begin: &str) -> u64 {
    lines.iter().rev().find_map(|line| line.strip_prefix(begin)?.trim().parse().ok()).unwrap()
}

/// Boots kiki and lala, and starts writing on kiki.
fn begun(bench: &Bench) -> (RunningVm, RunningVm) {
    let lala = bench.boot(1);
    let mut kiki = bench.boot(0);
    kiki.order(&format!("open 1 1 {SEED} both")).unwrap();
    kiki.until(0, "MARK flushed", 8).unwrap();
    (kiki, lala)
}

/// Cuts the peer's power; returns the console line from which the primary writes alone.
fn left_alone(kiki: &RunningVm, lala: RunningVm) -> usize {
    let (cut, _) = kiki.until(0, "MARK flushed", 8).unwrap();
    drop(lala);
    // On a busy host the peer may have been dropped earlier for being slow; only continued writes matter.
    let (out, _) = kiki.until(0, "MARK out", 1).unwrap();
    let (alone, _) = kiki.until(out.max(cut), "MARK flushed", 20).unwrap();
    alone
}

#[test]
fn r29_r30_a_secondary_that_loses_its_power_amid_writes_and_amid_a_resync_has_all_in_the_end() {
    // The resync is slow enough to be still in progress when its line is read.
    let Some(bench) = Bench::new(2, 5, 384 * 1024) else { return };
    let (kiki, lala) = begun(&bench);
    let alone = left_alone(&kiki, lala);
    let lala = bench.boot(1);
    let (resync, _) = kiki.until(alone, "MARK resync", 1).unwrap();
    let (beside, _) = kiki.until(resync, "MARK amid", 1).unwrap();
    drop(lala);
    assert_eq!(bench.state(1), "Inconsistent", "it was not cut amid a resync");
    kiki.until(beside, "MARK flushed", 4).unwrap();
    let lala = bench.boot(1);
    let (back, _) = kiki.until(beside, "MARK back", 1).unwrap();
    kiki.until(back, "MARK flushed", 2).unwrap();
    bench.all_have(kiki, [lala], &[], 1);
}

/// The primary loses power. The secondary has every acknowledged write and takes over; the old primary
/// returns.
#[test]
fn r29_r30_acked_writes_survive_on_the_secondary_and_the_reset_primary_returns() {
    let Some(bench) = Bench::new(2, 0, 1 << 30) else { return };
    let (kiki, mut lala) = begun(&bench);
    let console = kiki.cut();
    assert!(!console.iter().any(|line| line.starts_with("MARK out")), "{}", console.join("\n"));
    let answered = last(&console, "MARK answered ");
    let from = answered + APART;
    lala.order(&format!("open 2 {from} {SEED} alone {answered}")).unwrap();
    let (found, _) = lala.until(0, "MARK found", 1).unwrap();
    lala.until(found, "MARK flushed", 5).unwrap();
    let kiki = bench.boot(0);
    let (back, _) = lala.until(found, "MARK back", 1).unwrap();
    lala.until(back, "MARK flushed", 2).unwrap();
    println!("{answered} were answered before");
    bench.all_have(lala, [kiki], &[(1, answered)], from);
}

/// The primary loses power during a resync, while only its replica is in sync. It keeps every flushed write
/// and completes the resync.
#[test]
#[ignore = "more of two machines: just vm-mirror"]
fn r29_r30_a_primary_that_loses_its_power_amid_a_resync_has_what_was_flushed_and_ends_the_resync() {
    let Some(mut bench) = Bench::new(2, 5, 384 * 1024) else { return };
    let (kiki, lala) = begun(&bench);
    let alone = left_alone(&kiki, lala);
    let lala = bench.boot(1);
    let (resync, _) = kiki.until(alone, "MARK resync", 1).unwrap();
    kiki.until(resync, "MARK amid", 1).unwrap();
    let console = kiki.cut();
    let at = |begin: &str| console.iter().rposition(|line| line.starts_with(begin));
    assert!(at("MARK resync") > at("MARK back"), "{}", console.join("\n"));
    assert_eq!(bench.state(1), "Inconsistent", "it was not cut amid a resync");
    let flushed = last(&console, "MARK flushed ");
    let from = flushed + APART;
    bench.quick(0);
    let mut kiki = bench.boot(0);
    kiki.order(&format!("open 2 {from} {SEED} alone {flushed}")).unwrap();
    let (found, _) = kiki.until(0, "MARK found", 1).unwrap();
    // The rest of the resync may end before the old blocks have been read.
    let (back, _) = kiki.until(0, "MARK back", 1).unwrap();
    kiki.until(back.max(found), "MARK flushed", 2).unwrap();
    bench.all_have(kiki, [lala], &[(1, flushed)], from);
}

/// Both lose power during writes, one after the other, and the former secondary is opened.
#[test]
#[ignore = "more of two machines: just vm-mirror"]
fn r29_r32_flushed_data_is_on_both_replicas_after_both_lose_power() {
    let Some(bench) = Bench::new(2, 0, 1 << 30) else { return };
    let (kiki, lala) = begun(&bench);
    let console = kiki.cut();
    drop(lala);
    let flushed = last(&console, "MARK flushed ");
    let from = flushed + APART;
    let mut lala = bench.boot(1);
    lala.order(&format!("open 2 {from} {SEED} alone {flushed}")).unwrap();
    let (found, _) = lala.until(0, "MARK found", 1).unwrap();
    lala.until(found, "MARK flushed", 5).unwrap();
    let kiki = bench.boot(0);
    let (back, _) = lala.until(found, "MARK back", 1).unwrap();
    lala.until(back, "MARK flushed", 2).unwrap();
    bench.all_have(lala, [kiki], &[(1, flushed)], from);
}

/// The primary loses power, and later the secondary that has not taken over. Only the dirty maps tell the new primary
/// where the others differ from it.
#[test]
fn r62_the_survivors_of_a_primary_become_equal_and_the_others_return() {
    let Some(bench) = Bench::new(3, 10, 1 << 30) else { return };
    let mimi = bench.boot(2);
    let (kiki, mut lala) = begun(&bench);
    let console = kiki.cut();
    assert!(!console.iter().any(|line| line.starts_with("MARK out")), "{}", console.join("\n"));
    let answered = last(&console, "MARK answered ");
    let from = answered + APART;
    lala.order(&format!("open 2 {from} {SEED} alone {answered}")).unwrap();
    lala.until(0, "MARK found", 1).unwrap();
    let (back, _) = lala.until(0, "MARK back", 1).unwrap();
    let (cut, _) = lala.until(back, "MARK flushed", 4).unwrap();
    drop(mimi);
    let (out, _) = lala.until(cut, "MARK out", 1).unwrap();
    let others = [bench.boot(0), bench.boot(2)];
    let (back, _) = lala.until(out, "MARK back", 2).unwrap();
    lala.until(back, "MARK flushed", 2).unwrap();
    bench.all_have(lala, others, &[(1, answered)], from);
}

/// All three lose power during writes, and the last secondary is opened.
#[test]
fn r62_flushed_data_is_on_every_replica_after_all_three_lose_power() {
    let Some(bench) = Bench::new(3, 0, 1 << 30) else { return };
    let mimi = bench.boot(2);
    let (kiki, lala) = begun(&bench);
    let console = kiki.cut();
    drop((lala, mimi));
    let flushed = last(&console, "MARK flushed ");
    let from = flushed + APART;
    let mut mimi = bench.boot(2);
    mimi.order(&format!("open 2 {from} {SEED} alone {flushed}")).unwrap();
    let (found, _) = mimi.until(0, "MARK found", 1).unwrap();
    let others = [bench.boot(0), bench.boot(1)];
    let (back, _) = mimi.until(found, "MARK back", 2).unwrap();
    mimi.until(back, "MARK flushed", 2).unwrap();
    bench.all_have(mimi, others, &[(1, flushed)], from);
}
