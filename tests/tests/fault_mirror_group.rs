//! A group with two mirrored disks, of which one runs diskless, meets a second fault (R51).

use std::{fs::File, io, os::unix::fs::symlink, path::Path, time::Duration};

use serde_json::{Value, json};
use tasuki_tests::{
    failure::LOST_WRITES,
    hosts::{
        GROUP, NAMES, await_true,
        mirrored::{DISK, MirroredCluster},
        stores::StallableStores,
        witness::Witness,
    },
    ledger::{self, Writer},
    network::Network,
};

const MEBIBYTES: u32 = 32;
/// The second disk, which has no mount.
const LOG: &str = "log";
const LINK: &[Network] = &[Network::Interconnect];

struct Fixture<'a> {
    stage: &'a MirroredCluster,
    /// Under the first server's `LOG`, and the second server's `DISK`.
    drives: &'a StallableStores,
    writer: Writer,
}

impl Fixture<'_> {
    fn await_status(&self, disk: &str, what: &str, is_so: impl Fn(&Value) -> bool) -> io::Result<()> {
        self.stage.told(await_true(&format!("{disk} {what}"), || {
            let output = self.stage.cluster.tasuki(0, &["mirror", "status", disk, "--json"])?;
            Ok(serde_json::from_slice::<Value>(&output.stdout).is_ok_and(|all| is_so(&all[0])))
        }))
    }

    fn await_good(&self, disk: &str, servers: &[&str]) -> io::Result<()> {
        self.await_status(disk, &format!("up to date on {servers:?}"), |status| {
            status["good"] == json!(servers)
        })
    }

    fn await_log_closed(&self) -> io::Result<()> {
        self.await_status(LOG, "closed", |status| status["copies"][0]["here"]["role"] == "secondary")
    }
}

/// Fails the drive under the primary's `LOG`. After `fault`, the other server must run the group with every write.
fn takes_over_after(fault: impl FnOnce(&Fixture<'_>) -> io::Result<()>) {
    if let Some(why) = MirroredCluster::impossible() {
        return println!("skipped, because {why}");
    }
    match StallableStores::mount(2) {
        Ok(drives) => run(&drives, fault).unwrap_or_else(|error| panic!("{error}")),
        Err(why) => println!("skipped, because {why}"),
    }
}

fn run(drives: &StallableStores, fault: impl FnOnce(&Fixture<'_>) -> io::Result<()>) -> io::Result<()> {
    let prepare = |areas: &Path| {
        [LOG, "data"].into_iter().enumerate().try_for_each(|(server, name)| {
            let area = drives.directory(server).join("area");
            File::create(&area)?.set_len(u64::from(MEBIBYTES) << 20)?;
            symlink(area, areas.join(NAMES[server]).join(name))
        })
    };
    let service = |mount: &Path| Ok(format!("{} {}", ledger::program(), mount.join("ledger").display()));
    let stage = MirroredCluster::form_with(Duration::from_secs(4), MEBIBYTES, "", prepare, service)?;
    let _witness = Witness::join(&stage.cluster)?;
    stage.await_whole()?;
    stage.cluster.move_to(0)?;
    stage.cluster.push(0, &config_with_log(&stage))?;
    let writer = Writer::start(stage.cluster.lab().clone(), stage.cluster.target());
    let fixture = Fixture { stage: &stage, drives, writer };
    fixture.await_good(LOG, &NAMES[..2])?;
    fixture.await_status(LOG, "attached", |status| status["copies"][0]["here"]["device"].is_string())?;
    stage.await_whole()?;

    let stall = drives.stall(&[0])?;
    stage.on_disk(0, &format!("printf kept | dd of=/dev/tasuki/{LOG} conv=fsync,nocreat,notrunc"))?;
    fixture.await_good(LOG, &NAMES[1..2])?;
    drop(stall);
    stage.await_lines(&fixture.writer, 10)?;

    fault(&fixture)?;
    for disk in [DISK, LOG] {
        fixture.await_status(disk, "on the other server", |status| {
            status["copies"][1]["here"]["device"].is_string()
        })?;
    }
    stage.await_lines(&fixture.writer, 10)?;
    assert_eq!(stage.on_disk(1, &format!("head -c4 /dev/tasuki/{LOG}"))?, "kept", "{LOST_WRITES}");
    stage.check_ledger(&fixture.writer)
}

/// Also gives `DISK` the default recovery.
fn config_with_log(stage: &MirroredCluster) -> String {
    let areas = |server: usize, separator: &str| {
        format!(
            "data = {:?}{separator}metadata = {:?}",
            stage.place(server, LOG),
            stage.place(server, "log-meta")
        )
    };
    let (first, other, second) = (areas(0, "\n"), NAMES[1], areas(1, ", "));
    let log = format!(
        r#"
[[group.resource]]
name = "{LOG}"
type = "mirror_disk"
{first}
per_server = {{ {other} = {{ {second} }} }}
size = "{MEBIBYTES} MiB"
disk_timeout = "4s"
"#
    );
    let recovery = "\n\non_start_failure = { retries = 1000, failovers = 1, final = \"none\" }";
    stage.cluster.config().replace(recovery, &log)
}

#[test]
fn r51_a_partly_diskless_group_moves_when_its_link_is_cut() {
    takes_over_after(|fixture| fixture.stage.cluster.lab().black_hole(1, LINK));
}

#[test]
fn r51_a_group_with_a_faulty_drive_on_each_server_serves_and_is_resynced_also_while_it_is_down() {
    takes_over_after(|fixture| {
        let Fixture { stage, drives, writer } = fixture;
        let epoch = stage.disk()?["epoch"].clone();
        let split = || {
            let stall = drives.stall(&[1])?;
            fixture.await_good(DISK, &NAMES[..1])?;
            stage.await_lines(writer, 10).map(|()| stall)
        };
        drop(split()?);
        fixture.await_good(DISK, &NAMES[..2])?;
        let stall = split()?;
        assert_eq!(stage.disk()?["epoch"], epoch, "the disk was reopened");

        stage.cluster.lab().black_hole(1, LINK)?;
        fixture.await_log_closed()?;
        drop(stall);
        stage.cluster.lab().heal(1, LINK)
    });
}

#[test]
fn r51_a_failed_drive_of_a_split_group_is_rebuilt_while_the_group_is_stopped() {
    takes_over_after(|fixture| {
        let Fixture { stage, drives, writer } = fixture;
        let stall = drives.stall(&[1])?;
        fixture.await_good(DISK, &NAMES[..1])?;
        stage.must(0, &["group", "stop", GROUP])?;
        fixture
            .await_status(LOG, "open offline", |status| status["copies"][1]["here"]["role"] == "primary")?;
        stage.must(1, &["mirror", "rebuild", LOG, "--server", NAMES[0]])?;
        fixture.await_good(LOG, &NAMES[..2])?;
        stage.must(0, &["group", "start", GROUP])?;
        stage.await_lines(writer, 10)?;
        assert_eq!(stage.on_disk(0, &format!("head -c4 /dev/tasuki/{LOG}"))?, "kept", "{LOST_WRITES}");
        drop(stall);
        stage.await_whole()?;
        fixture.await_good(LOG, &NAMES[..2])?;
        stage.cluster.move_to(1)
    });
}

#[test]
fn r51_a_new_data_path_on_the_last_complete_server_stops_nothing() {
    takes_over_after(|fixture| {
        let Fixture { stage, writer, .. } = fixture;
        let before = stage.disk()?;
        let [old, new] = ["data", "new"].map(|name| format!("{:?}", stage.place(1, name)));
        stage.cluster.push(0, &config_with_log(stage).replace(&old, &new))?;
        fixture.await_status(DISK, "outdated", |status| status["generation"] != before["generation"])?;
        fixture.await_good(DISK, &NAMES[..2])?;
        stage.await_lines(writer, 10)?;
        assert_eq!(stage.disk()?["epoch"], before["epoch"], "the disk was reopened");
        stage.cluster.lab().black_hole(1, LINK)
    });
}

#[test]
fn r27_a_new_port_does_not_stop_a_diskless_primary() {
    takes_over_after(|fixture| {
        let Fixture { stage, writer, .. } = fixture;
        let before = stage.disk()?;
        stage.cluster.push(0, &config_with_log(stage).replace("per_server", "port = 29052\nper_server"))?;
        await_true("a stream to the new port", || {
            Ok(!stage.cluster.lab().run(0, &["ss", "-Htn", "dport", "29052"])?.stdout.is_empty())
        })?;
        stage.await_lines(writer, 10)?;
        fixture.await_good(DISK, &NAMES[..2])?;
        stage.on_disk(0, &format!("printf kept | dd of=/dev/tasuki/{LOG} conv=fsync,nocreat,notrunc"))?;
        assert_eq!(stage.disk()?["epoch"], before["epoch"], "the group was restarted");
        stage.cluster.move_to(1)
    });
}

#[test]
fn r51_the_last_complete_server_returns_with_a_blank_drive_and_is_rebuilt() {
    takes_over_after(|fixture| {
        let stage = fixture.stage;
        let rebuild = |disk| ["mirror", "rebuild", disk, "--server", NAMES[1]];
        stage.must(0, &["group", "stop", GROUP])?;
        assert!(!stage.said(0, &rebuild(DISK))?.0, "a working replica was given up");
        stage.cluster.power_off(1)?;
        assert!(!stage.said(0, &rebuild(DISK))?.0, "an unreachable replica was given up");
        std::fs::remove_file(stage.place(1, "data"))?;
        std::fs::remove_file(stage.place(1, "meta"))?;
        stage.cluster.power_on(1)?;
        fixture.await_status(DISK, "found blank", |status| {
            status["copies"][1]["here"]["problem"].as_str().is_some_and(|problem| !problem.is_empty())
        })?;
        assert_eq!(stage.disk()?["good"], json!(NAMES[..2]));
        assert!(!stage.said(0, &rebuild(DISK)[..3])?.0, "a replica was given up without its name");
        stage.must(0, &rebuild(DISK))?;
        stage.must(0, &["group", "start", GROUP]).map(drop)
    });
}
