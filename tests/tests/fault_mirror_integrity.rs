//! Faults of the disk under a replica. Verification finds corruption below the page cache, on request and on a
//! schedule; the difference is reported until a repair that was told which replica is right; and a hung disk
//! counts as failed.

use std::{
    fs::{self, File},
    io,
    os::unix::fs::{FileExt as _, symlink},
    path::Path,
    time::Duration,
};

use serde_json::Value;
use tasuki_proto::v1::MirrorOrderRequest;
use tasuki_tests::{
    hosts::{
        NAMES, await_true,
        mirrored::{DISK, MirroredCluster},
        stores::StallableStores,
        witness::Witness,
    },
    ledger::{self, Writer},
};

/// Long enough for a loaded host; timing is not under test.
const DETECT: Duration = Duration::from_secs(4);
const MEBIBYTES: u32 = 32;
/// Enough lines to show that the service runs.
const SOME: usize = 20;
/// Short, because the test waits it out.
const DISK_TIMEOUT: &str = "disk_timeout = \"4s\"\n";
/// In bytes. A file's content starts at a sector in every image that holds it.
const SECTOR: usize = 512;

/// Unwraps, printing multi-line errors verbatim.
#[track_caller]
fn done<T>(outcome: io::Result<T>) -> T {
    match outcome {
        Ok(value) => value,
        Err(error) => panic!("{error}"),
    }
}

/// The offsets of the sectors that start with `text`.
fn find(image: &Path, text: &str) -> Vec<u64> {
    let bytes = fs::read(image).unwrap();
    let sectors = bytes.chunks(SECTOR).enumerate();
    sectors
        .filter(|(_, sector)| sector.starts_with(text.as_bytes()))
        .map(|(n, _)| (n * SECTOR) as u64)
        .collect()
}

fn intact(file: &str) -> String {
    format!("intact content of {file}")
}

fn rotten(file: &str) -> String {
    format!("rotten content of {file}")
}

/// A pair whose data areas are each on a file system of their own. The image of that file system is the medium.
struct Fixture<'a> {
    stage: &'a MirroredCluster,
    media: &'a StallableStores,
}

#[test]
fn corruption_is_reported_until_it_is_repaired_from_a_named_replica_and_a_hung_disk_fails() {
    if let Some(why) = MirroredCluster::impossible() {
        println!("skipped, because {why}");
        return;
    }
    let media = match StallableStores::mount(2) {
        Ok(media) => media,
        Err(why) => return println!("skipped, because {why}"),
    };
    let prepare = |areas: &Path| {
        for (server, name) in NAMES.iter().enumerate().take(2) {
            let area = media.directory(server).join("area");
            File::create(&area)?.set_len(u64::from(MEBIBYTES) << 20)?;
            symlink(area, areas.join(name).join("data"))?;
        }
        Ok(())
    };
    let program = ledger::program();
    let service = |mount: &Path| Ok(format!("{program} {}", mount.join("ledger").display()));
    let stage = done(MirroredCluster::form_with(DETECT, MEBIBYTES, "", prepare, service));
    let _witness = Witness::join(&stage.cluster).unwrap();
    done(stage.await_whole());
    done(stage.cluster.await_newest_level());
    done(stage.push_keys(DISK_TIMEOUT));
    let writer = Writer::start(stage.cluster.lab().clone(), stage.cluster.target());
    let fixture = Fixture { stage: &stage, media: &media };
    let first = done(stage.active());
    let second = 1 - first;
    fixture.await_healthy();

    fixture.corrupt(first, "alpha");
    fixture.verify_finds("alpha");
    fixture.repair_needs_a_source(first, "alpha");
    let (is_moved, text) = done(stage.said(0, &["server", "standby", NAMES[first]]));
    assert!(!is_moved && text.contains("would read different data") && text.contains("--force"), "{text}");
    done(stage.told(stage.cluster.move_to(second)));
    done(stage.await_good(2));
    fixture.await_reported("alpha");
    // The secondary from the primary, then the primary from the secondary.
    fixture.repair_from(second, "alpha");
    fixture.corrupt(second, "beta");
    fixture.verify_finds("beta");
    fixture.repair_from(first, "beta");
    let verdict = done(stage.must(second, &["mirror", "verify", DISK]));
    assert!(verdict.contains("no difference"), "{verdict}");

    fixture.hang_disk(second, &writer);
    done(stage.push_keys(&format!("{DISK_TIMEOUT}verify_every = \"2s\"\n")));
    done(stage.told(stage.cluster.move_to(first)));
    done(stage.must(first, &["mirror", "rebuild", DISK, "--server", NAMES[second]]));
    done(stage.await_whole());
    done(stage.check_ledger(&writer));

    // Only the schedule can find this one.
    fixture.corrupt(second, "gamma");
    fixture.await_reported("gamma");
}

impl Fixture<'_> {
    /// Writes a file, and corrupts it on one server's medium, while the page cache of that data area keeps the
    /// intact block.
    fn corrupt(&self, server: usize, file: &str) {
        let write = format!("echo {} >{file}; sync -f .", intact(file));
        done(self.stage.on_disk(done(self.stage.active()), &write));
        let cached = find(&self.stage.place(server, "data"), &intact(file));
        assert_eq!(cached.len(), 1, "{file} is not on the replica of {}", NAMES[server]);
        let image = self.media.image(server);
        let offsets = find(&image, &intact(file));
        assert_eq!(offsets.len(), 1, "{file} has not reached the medium of {}", NAMES[server]);
        let medium = File::options().write(true).open(image).unwrap();
        medium.write_all_at(rotten(file).as_bytes(), offsets[0]).unwrap();
        medium.sync_all().unwrap();
    }

    fn is_intact(&self, server: usize, file: &str) -> bool {
        !find(&self.media.image(server), &intact(file)).is_empty()
    }

    /// Waits until the output of a command contains `wanted`.
    fn await_output(&self, args: &[&str], wanted: &str) {
        let mut output = String::new();
        let found = await_true(wanted, || {
            output = self.stage.said(0, args)?.1;
            Ok(output.contains(wanted))
        });
        done(self.stage.told(found.map_err(|error| io::Error::other(format!("{error}:\n{output}")))));
    }

    fn await_colour(&self, colour: &str) {
        let has_it = |disk: &Value| (0..2).all(|server| disk["copies"][server]["colour"] == colour);
        done(self.stage.await_disk(&format!("{colour} replicas"), has_it));
    }

    /// Waits until the latest alert about differences is raised, or until there is none that is not resolved.
    fn await_alert(&self, raised: bool) {
        let is_raised = || -> io::Result<bool> {
            let listed = self.stage.cluster.tasuki(0, &["--json", "alert", "list", "--text", "TSK-1911"])?;
            let alerts: Vec<Value> = serde_json::from_slice(&listed.stdout)?;
            Ok(alerts.last().is_some_and(|alert| alert["over"] != true))
        };
        let waited =
            await_true("expected state of the alert", || Ok(is_raised().is_ok_and(|is| is == raised)));
        done(self.stage.told(waited));
    }

    fn await_healthy(&self) {
        self.await_colour("green");
        self.await_alert(false);
        self.stage.cluster.await_check(0).unwrap();
    }

    fn await_reported(&self, file: &str) {
        self.await_colour("yellow");
        self.await_output(&["mirror", "status"], "differ");
        self.await_output(&["mirror", "differences", DISK], &format!("/{file}"));
        self.await_alert(true);
        self.await_output(&["check"], "TSK-1911");
        let warns = || Ok(self.stage.cluster.tasuki(0, &["check"])?.status.code() == Some(1));
        done(self.stage.told(await_true("warning of the check", warns)));
    }

    fn verify_finds(&self, file: &str) {
        let (ok, verdict) = done(self.stage.said(0, &["mirror", "verify", DISK]));
        assert!(!ok && verdict.contains("TSK-1809") && verdict.contains("4.0 KiB differ"), "{verdict}");
        self.await_reported(file);
    }

    fn repair_needs_a_source(&self, corrupt: usize, file: &str) {
        let (ok, text) = done(self.stage.said(0, &["mirror", "verify", DISK, "--repair"]));
        assert!(!ok && text.contains("--from"), "{text}");
        let (cluster, volume, order) = (&self.stage.cluster, DISK.to_owned(), "verify".to_owned());
        let request = MirrorOrderRequest { volume, order, repair: true, ..Default::default() };
        let error = cluster.calls().mirror_order(&cluster.data(0), request).unwrap_err().to_string();
        assert!(error.contains("does not name the replica"), "{error}");
        for rebuild in [&["mirror", "rebuild", DISK][..], &["mirror", "rebuild", DISK, "--full"]] {
            let (ok, text) = done(self.stage.said(0, rebuild));
            assert!(!ok && text.contains("TSK-1911") && text.contains("--from"), "{text}");
        }
        assert!(self.is_intact(1 - corrupt, file), "the intact block was overwritten");
        assert!(!self.is_intact(corrupt, file), "it was repaired without a source");
    }

    fn repair_from(&self, source: usize, file: &str) {
        let primary = done(self.stage.active());
        // A new primary may be verifying the known differences.
        let is_idle = |disk: &Value| (0..2).all(|server| disk["copies"][server]["progress"].is_null());
        done(self.stage.await_disk("idle replicas", is_idle));
        let before = done(self.stage.disk());
        done(self.stage.must(0, &["mirror", "verify", DISK, "--repair", "--from", NAMES[source]]));
        assert!((0..2).all(|server| self.is_intact(server, file)), "the repair is not on both media");
        self.await_healthy();
        let after = done(self.stage.disk());
        for key in ["generation", "good"] {
            assert_eq!(after[key], before[key], "{key}");
        }
        let saved = fs::read_dir(self.stage.cluster.data(primary).join("saved")).unwrap();
        let saved: Vec<_> = saved.map(|entry| entry.unwrap().path()).collect();
        let has_block = saved.iter().any(|image| !find(image, &rotten(file)).is_empty());
        assert!(has_block, "the overwritten block is in none of {saved:?}");
    }

    fn hang_disk(&self, primary: usize, writer: &Writer) {
        let mirror = done(self.stage.cluster.mirror_process(primary));
        let epoch = done(self.stage.disk())["epoch"].clone();
        let stall = done(self.media.stall(&[primary]));
        done(self.stage.await_disk("failed replica", |disk| {
            let here = &disk["copies"][primary]["here"];
            let has_code = here["problem"].as_str().is_some_and(|problem| problem.starts_with("TSK-1807"));
            here["disk"] == "failed" && has_code
        }));
        done(self.stage.await_good(1));
        done(self.stage.await_lines(writer, SOME));
        assert!(!mirror.has_ended(), "{}", self.stage.cluster.last_words(60));
        assert_eq!(done(self.stage.disk())["epoch"], epoch, "the disk was reopened");
        drop(stall);
    }
}
