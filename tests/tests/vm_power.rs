//! Power loss under two replicas on a real kernel's block devices, through the real data path: during writes,
//! a resync, an eviction from a full activity log, and a bitmap write. Flushed data is on both, every
//! difference is in the activity log or a dirty map (R29, R32), and a resync makes them equal (R30).
//! `vm_mirror.rs` puts each replica on its own machine.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    sync::OnceLock,
};

use tasuki_tests::vm::{Kit, Machine, VmExit, VmRecording};

use crate::pair;

/// Almost two passes over all regions, so that most writes of the second half evict one from the log.
const RECORDED_WRITES: u64 = 2200;

/// The kit, and the program that writes and checks. `None` after reporting a skip.
fn parts() -> Option<&'static (Kit, PathBuf, PathBuf)> {
    static PARTS: OnceLock<Result<(Kit, PathBuf, PathBuf), String>> = OnceLock::new();
    let make = || {
        let dmsetup = ["/usr/sbin/dmsetup", "/sbin/dmsetup", "/usr/bin/dmsetup"].map(PathBuf::from);
        let dmsetup = dmsetup.into_iter().find(|path| path.exists()).ok_or("dmsetup is missing")?;
        let kit = Kit::new(Path::new(env!("CARGO_TARGET_TMPDIR")))?;
        Ok((kit, pair::program(), dmsetup))
    };
    match PARTS.get_or_init(make) {
        Ok(parts) => Some(parts),
        Err(why) => {
            eprintln!("skipped, because {why}");
            None
        }
    }
}

/// As many machines as there are threads for tests: nothing here is timed.
fn run(
    disks: &[&Path],
    rule: &str,
    seed: u64,
    writes: u64,
    cut: Option<(&str, usize)>,
) -> Option<VmRecording> {
    let (kit, pair, dmsetup) = parts()?;
    let machine = Machine {
        scenario: "power".to_owned(),
        programs: vec![pair.clone(), dmsetup.clone()],
        files: vec![("words".to_owned(), format!("{seed} {writes} {rule}"))],
        disks: disks.iter().map(|disk| (*disk).to_owned()).collect(),
        cut: cut.map(|(mark, count)| (mark.to_owned(), count)),
    };
    Some(kit.run_machine(&machine).unwrap())
}

fn sparse(path: &Path, size: u64) {
    fs::File::create(path).unwrap().set_len(size).unwrap();
}

/// The disk size that the program needs.
fn size(pair: &Path) -> u64 {
    let table = Command::new(pair).arg("table").output().unwrap();
    let table = String::from_utf8(table.stdout).unwrap();
    let last: Vec<u64> =
        table.lines().last().unwrap().split(' ').skip(1).map(|field| field.parse().unwrap()).collect();
    last.iter().sum::<u64>() * 512
}

/// The checker's verdict.
fn check(args: &[&str]) -> Result<String, String> {
    let (_, pair, _) = parts().unwrap();
    let done = Command::new(pair).args(args).output().unwrap();
    let verdict = String::from_utf8_lossy(&done.stdout).trim().replace('\n', "; ");
    let wrong = String::from_utf8_lossy(&done.stderr).trim().to_owned();
    // A panic is not a verdict.
    assert!(done.status.code().is_some_and(|code| code < 2), "{args:?}: {verdict} {wrong}");
    if done.status.success() { Ok(verdict) } else { Err(wrong) }
}

/// Resets a machine at the `count`th console line with the prefix `at`; returns the console and the replicas'
/// state.
fn reset(seed: u64, at: &str, count: usize) -> Option<(VmRecording, String)> {
    let (_, pair, _) = parts()?;
    let work = tempfile::tempdir().unwrap();
    let disk = work.path().join("disk");
    sparse(&disk, size(pair));
    let seen = run(&[&disk], "all", seed, u64::MAX, Some((at, count))).unwrap();
    assert_eq!(seen.ended, VmExit::Cut, "{}", seen.console());
    let flushed = last(&seen, "MARK flushed ").map_or(0, |(_, rest)| rest.parse::<u64>().unwrap());
    let verdict = check(&["check", disk.to_str().unwrap(), &seed.to_string(), &flushed.to_string()]).unwrap();
    println!("reset at {at:?}, after {flushed} flushed writes: {verdict}");
    Some((seen, verdict))
}

/// The last line with this prefix: its number, and the text after the prefix.
fn last<'a>(seen: &'a VmRecording, begin: &str) -> Option<(usize, &'a str)> {
    let lines = seen.lines.iter().enumerate();
    lines.filter_map(|(at, (_, line))| Some((at, line.strip_prefix(begin)?))).next_back()
}

/// The number of regions in the first replica's activity log.
fn regions(verdict: &str) -> u64 {
    let (_, rest) = verdict.split_once("the log names ").unwrap();
    rest.split(' ').next().unwrap().parse().unwrap()
}

#[test]
fn r29_r30_flushed_data_survives_a_reset_during_a_resync_with_writes() {
    let Some((seen, verdict)) = reset(1, "MARK amid", 2) else { return };
    let [resync, back, flushed] =
        ["MARK resync", "MARK back", "MARK flushed"].map(|mark| last(&seen, mark).map(|(at, _)| at));
    assert!(flushed.is_some() && resync > back, "{}", seen.console());
    println!("{verdict}");
}

#[test]
#[ignore = "one more machine: just vm-mirror"]
fn r29_r32_flushed_data_survives_a_reset_while_regions_leave_a_full_activity_log() {
    let Some((seen, verdict)) = reset(2, "MARK evicted", 3) else { return };
    assert!(last(&seen, "MARK round").is_some(), "{}", seen.console());
    assert!(regions(&verdict) > 900, "{verdict}");
}

#[test]
fn r29_flushed_data_survives_a_reset_while_a_full_log_forces_a_map_write() {
    let Some((seen, verdict)) = reset(0, "MARK map full", 2) else { return };
    assert!(last(&seen, "MARK out") > last(&seen, "MARK back"), "{}", seen.console());
    // The log has wrapped by then. Whether regions were evicted first depends on the machine's speed.
    assert!(last(&seen, "MARK round").is_some(), "{}", seen.console());
    assert!(regions(&verdict) > 900, "{verdict}");
}

#[test]
#[ignore = "a dozen machines: just vm-mirror"]
fn r29_r32_flushed_data_survives_a_reset_at_any_moment_and_differences_are_named() {
    for seed in 10..14 {
        let few = usize::try_from(seed).unwrap() - 8;
        for (at, count) in
            [("MARK flushed", 30 * few), ("MARK amid", few), ("MARK evicted", few), ("MARK map full", few)]
        {
            if reset(seed, at, count).is_none() {
                return;
            }
        }
    }
}

/// Records every write and flush, then simulates a power loss at each flush. Any subset of the unflushed
/// sectors survives, in any order.
fn replay(rule: &str, writes: u64) -> Option<Result<String, String>> {
    let (_, pair, _) = parts()?;
    let work = tempfile::tempdir().unwrap();
    let (disk, log) = (work.path().join("disk"), work.path().join("log"));
    sparse(&disk, size(pair));
    sparse(&log, 2 << 30);
    let seen = run(&[&disk, &log], rule, 5, writes, None)?;
    assert_eq!(seen.ended, VmExit::InOrder, "{}", seen.console());
    assert!(seen.mark("MARK written").is_some(), "{}", seen.console());
    Some(check(&["replay", log.to_str().unwrap(), "5"]))
}

/// How often the replay reports a case.
fn met(verdict: &str, what: &str) -> u64 {
    let (before, _) = verdict.split_once(what).unwrap_or_else(|| panic!("no {what:?} in {verdict}"));
    before.trim_end().rsplit(' ').next().unwrap().parse().unwrap()
}

#[test]
fn r29_r32_what_was_flushed_survives_torn_and_reordered_writes_and_what_differs_is_named() {
    let Some(verdict) = replay("all", RECORDED_WRITES) else { return };
    let verdict = verdict.unwrap();
    println!("{verdict}");
    for what in [
        "with the second copy out",
        "amid a resync",
        "amid an eviction",
        "amid a map page beside a full log",
        "blocks differed",
        "resyncs",
    ] {
        assert!(met(&verdict, what) > 0, "{what}: {verdict}");
    }
    assert!(met(&verdict, "log blocks") > 64, "the log did not go round its ring: {verdict}");
}

#[test]
fn r33_with_acknowledge_flush_both_replicas_keep_what_was_flushed_at_every_power_loss() {
    let Some(verdict) = replay("all flush", 600) else { return };
    let verdict = verdict.unwrap();
    println!("{verdict}");
    for what in ["with the second copy out", "blocks differed", "resyncs"] {
        assert!(met(&verdict, what) > 0, "{what}: {verdict}");
    }
}

/// Asserts that the check above detects an injected bug.
fn is_noticed(rule: &str) {
    match replay(rule, 300) {
        Some(Err(why)) => println!("without {rule}: {why}"),
        Some(Ok(verdict)) => panic!("{rule} was taken out, and nothing noticed: {verdict}"),
        None => {}
    }
}

#[test]
fn r29_a_write_before_its_log_is_noticed_on_a_real_disk() {
    is_noticed("R29NoLog");
}
