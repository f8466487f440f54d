//! Split brain after an operator forces a replica: the status shows each side's changes down to the files,
//! and nothing is overwritten until the operator picks the loser, which is first saved as an image. Also
//! tests verification (stop, detect an injected difference, repair) and a resync that is paused, resumed and
//! stopped.

use std::{
    fs::{self, File},
    io,
    os::unix::fs::FileExt as _,
    path::Path,
    process::Command,
    time::Duration,
};

use serde_json::Value;
use tasuki_tests::hosts::{
    NAMES, await_some, await_true,
    mirrored::{DISK, MirroredCluster},
    witness::Witness,
};

/// Long enough for a loaded host; timing is not under test.
const DETECT: Duration = Duration::from_secs(4);
const MEBIBYTES: u32 = 48;
/// Near the end of the disk, where its small file system has no data.
const CORRUPTION_OFFSET: u64 = 46 << 20;

/// Unwraps, printing multi-line errors verbatim.
fn done<T>(outcome: io::Result<T>) -> T {
    outcome.unwrap_or_else(|error| panic!("{error}"))
}

/// Runs a test on a pair with manual resync.
fn on_a_pair(keys: &str, mebibytes: u32, story: impl FnOnce(&MirroredCluster, usize)) {
    if let Some(why) = MirroredCluster::impossible() {
        println!("skipped, because {why}");
        return;
    }
    let ledger = tasuki_tests::ledger::program();
    let keys = format!("automatic = false\n{keys}");
    let service = |mount: &Path| Ok(format!("{ledger} {}", mount.join("ledger").display()));
    let stage = done(MirroredCluster::form_with(DETECT, mebibytes, &keys, |_| Ok(()), service));
    let _witness = Witness::join(&stage.cluster).unwrap();
    // The group runs on the first server before the second one has started.
    done(stage.told(stage.cluster.await_servers()));
    done(stage.await_disk("both copies", |disk| (0..2).all(|copy| !disk["copies"][copy]["here"].is_null())));
    let active = done(stage.active());
    let (ok, text) = done(stage.said(active, &["mirror", "rebuild", DISK]));
    assert!(ok, "the first copy waits for a word too: {text}");
    done(stage.await_whole());
    story(&stage, active);
}

#[test]
fn split_brain_is_shown_and_the_loser_is_saved_before_it_is_overwritten() {
    on_a_pair("", 24, |stage, _| go_apart(stage));
}

#[test]
#[ignore = "a minute of slow checks and rebuilds: just mirror-apart"]
fn checks_find_and_repair_and_rebuilds_pause_and_end() {
    on_a_pair("resync = { floor = \"8 MiB\", ceiling = \"8 MiB\" }", MEBIBYTES, |stage, active| {
        verify(stage, active, 1 - active);
        rest_and_stop(stage, active, 1 - active);
    });
}

/// One verification is stopped, one finds the injected difference, and one repairs it.
fn verify(stage: &MirroredCluster, active: usize, other: usize) {
    let mirror = |args: &[&str]| done(stage.said(active, &[&["mirror"], args].concat()));
    let (ok, text) = mirror(&["stop", DISK]);
    assert!(!ok && text.contains("TSK-1863"), "nothing is under way: {text}");
    assert!(mirror(&["verify", DISK, "--no-wait"]).0);
    let far = |disk: &Value| {
        let done = &disk["copies"][other]["progress"]["done"];
        done.as_u64().is_some_and(|done| done > 0)
    };
    done(stage.await_disk("progress of the check", far));
    let (ok, text) = mirror(&["stop", DISK]);
    assert!(ok, "{text}");
    let stopped = |disk: &Value| {
        let verified = &disk["copies"][active]["here"]["verified"];
        verified["problem"].as_str().is_some_and(|problem| problem.contains("stopped"))
    };
    done(stage.await_disk("the end of the check", stopped));

    let area = File::options().read(true).write(true).open(stage.place(other, "data")).unwrap();
    area.write_all_at(&[0x5a; 8192], CORRUPTION_OFFSET).unwrap();
    area.sync_all().unwrap();
    let (ok, text) = mirror(&["verify", DISK]);
    assert!(!ok && text.contains("8.0 KiB differ, in 1 range"), "{text}");
    let (ok, text) = mirror(&["verify", DISK, "--repair", "--from", NAMES[active]]);
    assert!(ok && text.contains("8.0 KiB"), "{text}");
    println!("verify --repair: {text}");
    let mut there = [1; 8192];
    done(stage.told(await_true("what was mended", || {
        area.read_exact_at(&mut there, CORRUPTION_OFFSET)?;
        Ok(there == [0; 8192])
    })));
    done(stage.await_good(2));
    let (ok, text) = mirror(&["verify", DISK]);
    assert!(ok && text.contains("no difference"), "what was planted is gone: {text}");
}

/// Pauses, resumes and stops a resync.
fn rest_and_stop(stage: &MirroredCluster, active: usize, other: usize) {
    let mirror = |args: &[&str]| done(stage.said(active, &[&["mirror"], args].concat()));
    let link = |wanted: &'static str| move |disk: &Value| disk["copies"][other]["link"] == wanted;
    assert!(mirror(&["rebuild", DISK, "--full", "--no-wait"]).0);
    done(stage.await_disk("a rebuild", link("sync_target")));
    assert!(mirror(&["pause", DISK]).0);
    done(stage.await_disk("a rebuild that rests", link("paused")));
    let progress = || done(stage.disk())["copies"][other]["progress"]["done"].clone();
    let rests_at = done(await_some("a progress that stays", || {
        let before = progress();
        std::thread::sleep(Duration::from_millis(200));
        Ok((before == progress()).then_some(before))
    }));
    println!("it rests at {rests_at} bytes");
    assert!(mirror(&["resume", DISK]).0);
    done(stage.await_disk("a rebuild that goes on", link("sync_target")));
    assert!(mirror(&["stop", DISK]).0);
    done(stage.await_disk("the end of the rebuild", |disk| disk["copies"][other]["progress"].is_null()));
    let dirty = done(stage.disk())["copies"][other]["dirty"].as_u64();
    assert!(dirty.is_some_and(|dirty| dirty > 0), "what it did not copy is remembered: {dirty:?}");
    let (ok, text) = mirror(&["rebuild", DISK]);
    assert!(ok, "{text}");
    done(stage.await_whole());
}

fn go_apart(stage: &MirroredCluster) {
    let (kiki, lala) = (done(stage.active()), 1 - done(stage.active()));
    let (loser, winner) = (NAMES[kiki], NAMES[lala]);
    // The peer stays outdated, so only one side gets the next writes.
    done(stage.cluster.power_off(lala));
    done(stage.await_good(1));
    done(stage.on_disk(kiki, "mountpoint .; mkdir sub; echo \"kiki's\" >sub/only-kiki; sync -f ."));
    done(stage.cluster.power_on(lala));
    done(stage.told(stage.cluster.await_servers()));
    done(stage.cluster.power_off(kiki));
    let force = |args: &[&str]| {
        let all = [&["mirror", "force", DISK, "--server", winner], args].concat();
        done(stage.said(lala, &all))
    };
    done(stage.told(await_true("a quorum", || Ok(force(&[]).1.contains("TSK-1816")))));
    // The lost server remains the owner until it is declared dead.
    let forced = || Ok(force(&["--confirm", "may lose data"]).0);
    done(stage.told(await_true("an operator's word", forced)));
    done(stage.told(await_true("the group where it was forced", || Ok(done(stage.active()) == lala))));
    is_recorded(stage, lala, winner, loser);
    let there = done(stage.on_disk(lala, "ls; echo \"lala's\" >only-lala; sync -f ."));
    assert!(!there.contains("sub"), "it is the older copy: {there}");
    done(stage.cluster.power_on(kiki));
    let apart = |disk: &Value| disk["copies"][kiki]["link"] == "diverged";
    done(stage.await_disk("copies that went apart", apart));
    done(stage.told(stage.cluster.await_servers()));

    let (_, status) = done(stage.said(lala, &["mirror", "status"]));
    let names = [format!("--discard {loser}"), "TSK-1805".to_owned(), "Diverged".to_owned()];
    assert!(names.iter().all(|text| status.contains(text)), "{status}");
    let (ok, found) = done(stage.said(lala, &["mirror", "differences", DISK]));
    println!("{status}\n{found}");
    let parts = found.split(&format!("{winner} has")).collect::<Vec<_>>();
    assert!(ok && parts.len() == 2, "{found}");
    let (of_loser, of_winner) =
        if found.starts_with(winner) { (parts[1], parts[1]) } else { (parts[0], parts[1]) };
    assert!(of_loser.contains("/sub/only-kiki"), "{found}");
    assert!(of_winner.contains("/only-lala"), "{found}");
    let (ok, refused) = done(stage.said(lala, &["mirror", "rebuild", DISK]));
    assert!(!ok && refused.contains("TSK-1805") && refused.contains("--discard"), "{refused}");

    let (ok, text) = done(stage.said(lala, &["mirror", "rebuild", DISK, "--discard", loser]));
    assert!(ok, "{text}");
    done(stage.await_whole());
    let there = done(stage.on_disk(lala, "cat only-lala; ls"));
    assert!(there.contains("lala's") && !there.contains("sub"), "{there}");
    let image = saved(stage, kiki);
    assert_eq!(file_in(&image, "/sub/only-kiki"), "kiki's\n", "the loser's file system can be used");
    println!("the loser's file was read from {}", image.display());
    // The overwritten replica is usable again.
    done(stage.told(stage.cluster.move_to(kiki)));
    assert_eq!(done(stage.on_disk(kiki, "cat only-lala")), "lala's\n");
}

/// The history and the disk's status record who forced it, and which replicas were in sync then.
fn is_recorded(stage: &MirroredCluster, on: usize, winner: &str, loser: &str) {
    let (ok, history) = done(stage.said(on, &["history", DISK]));
    let expected = format!("the copy on {winner} is the good one by an operator's word");
    assert!(ok && history.contains(&expected), "{history}");
    let (ok, detail) = done(stage.said(on, &["mirror", "detail", DISK]));
    let forced = detail.lines().find(|line| line.starts_with("forced"));
    let forced = forced.unwrap_or_else(|| panic!("{detail}"));
    assert!(ok && forced.contains(&format!("from the replica on {winner} at ")), "{forced}");
    assert!(forced.ends_with(&format!("instead of {loser}")), "{forced}");
    println!("{forced}\n{history}");
}

/// A copy of the image that the loser saved.
fn saved(stage: &MirroredCluster, server: usize) -> std::path::PathBuf {
    let dir = stage.cluster.data(server).join("saved");
    let names: Vec<_> = fs::read_dir(&dir).unwrap().map(|entry| entry.unwrap().path()).collect();
    let images: Vec<_> = names.iter().filter(|path| path.extension().is_some_and(|it| it == "img")).collect();
    assert_eq!((images.len(), names.len()), (1, 2), "an image and its page: {names:?}");
    let copy = stage.areas.path().join("restored.img");
    fs::copy(images[0], &copy).unwrap();
    copy
}

/// Reads a file from an ext4 image, after replaying its journal.
fn file_in(image: &Path, file: &str) -> String {
    // Exit code 1 means that it repaired something, which includes a journal replay.
    Command::new("e2fsck").arg("-fy").arg(image).output().unwrap();
    let read = Command::new("debugfs").args(["-R", &format!("cat {file}")]).arg(image).output().unwrap();
    String::from_utf8(read.stdout).unwrap()
}
