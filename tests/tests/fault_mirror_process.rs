//! The mirror process does not outlive its guard's protection (R46), is replaced when it dies or hangs, and
//! follows a key rotation. No acknowledged write is lost throughout.

use std::{io, path::Path, time::Duration};

use nix::sys::signal::Signal;
use serde_json::Value;
use tasuki_tests::{
    hosts::{await_true, mirrored::MirroredCluster, witness::Witness},
    ledger::{self, Writer},
    network::Process,
};

/// Long enough for a loaded host; timing is not under test.
const DETECT: Duration = Duration::from_secs(4);
/// Enough lines to show that the service runs.
const SOME: usize = 20;

/// Unwraps, printing multi-line errors verbatim.
#[track_caller]
fn done<T>(outcome: io::Result<T>) -> T {
    match outcome {
        Ok(value) => value,
        Err(error) => panic!("{error}"),
    }
}

#[test]
fn r46_the_mirror_process_ends_with_self_fencing_and_with_its_guard_and_is_replaced_if_it_fails() {
    if let Some(why) = MirroredCluster::impossible() {
        println!("skipped, because {why}");
        return;
    }
    let program = ledger::program();
    let service = |mount: &Path| Ok(format!("{program} {}", mount.join("ledger").display()));
    let stage = done(MirroredCluster::form(DETECT, 32, service));
    let cluster = &stage.cluster;
    let _witness = Witness::join(cluster).unwrap();
    done(stage.await_whole());
    done(cluster.await_newest_level());
    let writer = Writer::start(cluster.lab().clone(), cluster.target());
    done(stage.await_lines(&writer, SOME));

    assert_eq!(
        thread_heaps(&done(cluster.mirror_process(0))),
        0,
        "each would keep its peak, in locked memory"
    );
    rotate_keys(&stage, &writer);
    restarts_the_service(&stage, &writer, "mirror process killed", |_, mirror| {
        mirror.signal(Signal::SIGKILL)
    });
    restarts_the_service(&stage, &writer, "mirror process hung", |_, mirror| mirror.signal(Signal::SIGSTOP));
    restarts_the_service(&stage, &writer, "self-fencing", |active, _| {
        cluster.node(active)?.signal(Signal::SIGSTOP)
    });
    restarts_the_service(&stage, &writer, "guard killed", |active, mirror| {
        cluster.guard(active)?.signal(Signal::SIGKILL)?;
        // Before the next guard could be the one that ends it.
        await_true("end of the mirror process without a guard", || Ok(mirror.has_ended()))?;
        cluster.await_guard_end(active)?;
        cluster.start_guard(active)
    });
}

/// Counts glibc's further heaps, by the reserved rest of their 64 MiB.
fn thread_heaps(process: &Process) -> usize {
    let maps = done(std::fs::read_to_string(format!("/proc/{}/maps", process.pid)));
    let reserved = maps.lines().filter_map(|line| line.split_once(" ---p ")?.0.split_once('-'));
    let address = |hex: &str| u64::from_str_radix(hex, 16).unwrap();
    reserved.filter(|(start, end)| address(end) - address(start) > 16 << 20).count()
}

/// Asserts that `fault`, which gets the active server and its mirror process, ends that process and the
/// service, and that the cluster recovers.
fn restarts_the_service(
    stage: &MirroredCluster,
    writer: &Writer,
    what: &str,
    fault: impl FnOnce(usize, &Process) -> io::Result<()>,
) {
    println!("{what}");
    let active = done(stage.active());
    let mirror = done(stage.cluster.mirror_process(active));
    let service = done(stage.cluster.lab().processes(active, &[&ledger::program()]));
    assert!(!service.is_empty(), "{what}: the service does not run");
    done(stage.told(fault(active, &mirror)));
    done(stage.told(await_true("end of the mirror process", || Ok(mirror.has_ended()))));
    done(stage.told(await_true("end of the service", || Ok(service.iter().all(Process::has_ended)))));
    done(stage.await_lines(writer, SOME));
    done(stage.await_whole());
    done(stage.check_ledger(writer));
}

/// A mirror process from before a rotation connects to one that has only the new keys, and accepts its
/// connection.
fn rotate_keys(stage: &MirroredCluster, writer: &Writer) {
    let active = done(stage.active());
    let survivor = done(stage.cluster.mirror_process(active));
    let await_stage = |wanted: &str| {
        let has_reached = |server: usize| {
            let shown = stage.cluster.tasuki(server, &["--json", "keys", "show"]).unwrap();
            let keys: Value = serde_json::from_slice(&shown.stdout).unwrap_or_default();
            keys["stage"] == wanted && keys["missing"].as_array().is_some_and(Vec::is_empty)
        };
        done(stage.told(await_true(&format!("keys that are {wanted}"), || Ok((0..2).all(has_reached)))));
    };
    done(stage.must(active, &["keys", "renew"]));
    await_stage("known");
    done(stage.must(active, &["keys", "finish", "--yes"]));
    await_stage("alone");

    done(stage.restart_secondary_process(1 - active));
    done(stage.told(stage.cluster.move_to(1 - active)));
    done(stage.await_lines(writer, SOME));
    done(stage.await_whole());
    assert!(!survivor.has_ended(), "{}", stage.cluster.last_words(60));
    done(stage.check_ledger(writer));
}
