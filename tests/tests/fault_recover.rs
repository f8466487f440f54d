//! `tasuki cluster recover` on the only survivor of two servers (with a mirrored disk), of three and, in `whole`, of five.
//! The cluster is then rebuilt, and a lost server returns after all.

use std::{fs, io, path::Path, time::Instant};

use nix::sys::signal::Signal;
use serde_json::Value;
use tasuki_tests::{
    failure::LOST_WRITES,
    hosts::{
        Cluster, ClusterOptions, DETECT, GROUP, NAMES, await_some, await_true,
        mirrored::{DISK, MirroredCluster},
        witness::Witness,
    },
    ledger::Writer,
    network::{Lab, Network},
    numbers::ci_or_whole,
    process::succeeded,
};

/// Enough lines to show that the service runs.
const SOME: usize = 20;

/// Unwraps, printing multi-line errors verbatim.
fn done<T>(outcome: io::Result<T>) -> T {
    outcome.unwrap_or_else(|error| panic!("{error}"))
}

fn stdout_of(cluster: &Cluster, server: usize, args: &[&str]) -> String {
    done(succeeded(&done(cluster.tasuki(server, args))))
}

#[track_caller]
fn refused(cluster: &Cluster, server: usize, args: &[&str], parts: &[&str]) {
    let output = done(cluster.tasuki(server, args));
    let text = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(!output.status.success(), "{args:?} was not refused");
    for part in parts {
        assert!(text.contains(part), "{part:?} is not in:\n{text}");
    }
}

/// Sends one stop signal, as `systemctl stop tasuki` does.
fn stop(cluster: &Cluster, server: usize) {
    let began = Instant::now();
    cluster.guard(server).unwrap().signal(Signal::SIGTERM).unwrap();
    done(cluster.await_guard_end(server));
    println!("stopped without a quorum within {:.1} s", began.elapsed().as_secs_f64());
}

/// The operator's commands after all servers but `left` are lost for good.
fn recover(cluster: &Cluster, left: usize) {
    let lost: Vec<&str> = (0..cluster.size()).filter(|one| *one != left).map(|one| NAMES[one]).collect();
    let names = lost.join(",");
    await_true("a server without a quorum", || {
        Ok(cluster.calls().status(&cluster.data(left)).is_ok_and(|status| !status.confirmed))
    })
    .unwrap();
    let args = ["cluster", "recover", "--lost-are-off", &names];
    refused(cluster, left, &args, &["TSK-1208", "systemctl stop tasuki"]);
    stop(cluster, left);
    let plan: Value =
        serde_json::from_str(&stdout_of(cluster, left, &["--json", "cluster", "recover", "--dry-run"]))
            .unwrap();
    assert_eq!(plan["given_up"], serde_json::json!(lost));
    assert_eq!(plan["groups"][0]["outcome"], "starts", "{plan}");
    refused(cluster, left, &["cluster", "recover"], &["TSK-1210", &names]);
    refused(cluster, left, &["cluster", "recover", "--lost-are-off", NAMES[left]], &["TSK-1210", &names]);
    println!("{}", stdout_of(cluster, left, &args));
    done(cluster.start_guard(left));
    let online = await_true("the group on the server that is left", || {
        Ok(cluster.active_and_leader().is_ok_and(|(active, _)| active == left))
    });
    online.unwrap_or_else(|error| panic!("{error}\n{}", cluster.last_words(60)));
}

/// An abandoned server boots again and reports what the operator must do.
fn wakes_up(cluster: &Cluster, server: usize) {
    done(cluster.power_on(server));
    let logged = await_true("word that it was given up", || {
        Ok(fs::read_to_string(cluster.log(server))?.contains("TSK-1121"))
    });
    logged.unwrap_or_else(|error| panic!("{error}\n{}", cluster.last_words(60)));
    done(cluster.power_off(server));
}

/// Rejoins a server after erasing its data directory.
fn erase_and_rejoin(cluster: &Cluster, left: usize, server: usize) {
    fs::remove_dir_all(cluster.data(server)).unwrap();
    done(cluster.lab().power_on(server));
    let token =
        done(await_some("a token", || Ok(cluster.calls().token(&cluster.data(left), NAMES[server]).ok())));
    let member = Network::Interconnect.address(left).to_string();
    let join = ["cluster", "join", &member, "--token", &token, "--server", NAMES[server]];
    println!("{}", stdout_of(cluster, server, &join));
    done(cluster.start_guard(server));
}

#[test]
fn the_only_survivor_goes_on_and_becomes_a_full_cluster_again() {
    if let Some(why) = Lab::impossible() {
        println!("skipped, because {why}");
        return;
    }
    for servers in ci_or_whole(vec![3], vec![3, 5]) {
        let cluster =
            done(Cluster::start(ClusterOptions { servers, ..ClusterOptions::with_detect(DETECT).unwrap() }));
        let left = servers - 1;
        let config = |text: String| text.lines().skip(1).map(str::to_owned).collect::<Vec<_>>();
        let before = config(stdout_of(&cluster, left, &["config", "show"]));
        for lost in 0..left {
            done(cluster.power_off(lost));
        }
        recover(&cluster, left);
        assert_eq!(config(stdout_of(&cluster, left, &["config", "show"])), before);
        assert!(stdout_of(&cluster, left, &["history"]).contains("recovered on"));
        wakes_up(&cluster, 0);
        for lost in 0..left {
            erase_and_rejoin(&cluster, left, lost);
        }
        let whole = cluster.await_whole();
        whole.unwrap_or_else(|error| panic!("{error}\n{}", cluster.last_words(60)));
        let moved = succeeded(&done(cluster.tasuki(left, &["group", "move", GROUP, "--to", NAMES[0]])));
        let explanation = || stdout_of(&cluster, left, &["explain", GROUP]);
        moved.unwrap_or_else(|error| panic!("{error}\n{}\n{}", explanation(), cluster.last_words(60)));
        println!("one of {servers} has become a full cluster");
    }
}

#[test]
fn one_of_two_goes_on_with_everything_that_was_acknowledged() {
    if let Some(why) = MirroredCluster::impossible() {
        println!("skipped, because {why}");
        return;
    }
    let ledger = tasuki_tests::ledger::program();
    let service = |mount: &Path| Ok(format!("{ledger} {}", mount.join("ledger").display()));
    let stage = done(MirroredCluster::form(DETECT, 64, service));
    let mut witness = Witness::join(&stage.cluster).unwrap();
    done(stage.await_whole());
    let writer = Writer::start(stage.cluster.lab().clone(), stage.cluster.target());
    done(stage.await_lines(&writer, SOME));

    // The witness and the active server are both lost, so the survivor cannot continue by itself.
    let lost = done(stage.active());
    let left = 1 - lost;
    witness.kill().unwrap();
    done(stage.cluster.power_off(lost));
    let acknowledged = writer.count();
    recover(&stage.cluster, left);
    done(stage.await_lines(&writer, SOME));
    let nothing_is_missing = |after: &str| {
        let text = done(stage.on_disk(done(stage.active()), "cat ledger"));
        let missing = writer.missing(&text, acknowledged);
        assert!(missing.is_empty(), "{LOST_WRITES}: {after}: {missing:?}");
        println!("{after}: {acknowledged} lines that were acknowledged before, none is missing");
    };
    nothing_is_missing("recovered");

    wakes_up(&stage.cluster, lost);
    // As in docs/operate/recovery.md: its replica belongs to the old cluster ID.
    let area = fs::OpenOptions::new().write(true).open(stage.place(lost, "meta")).unwrap();
    io::copy(&mut io::Read::take(io::repeat(0), 10_000_000), &mut &area).unwrap();
    erase_and_rejoin(&stage.cluster, left, lost);
    done(stage.await_disk("the old file system is protected", |disk| disk.to_string().contains("TSK-1832")));
    done(stage.must(left, &["mirror", "rebuild", DISK, "--server", NAMES[lost], "--no-wait"]));
    done(stage.await_good(2));
    done(stage.told(stage.cluster.move_to(lost)));
    nothing_is_missing("moved to the one that joined anew");
}
