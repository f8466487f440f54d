//! Verification, repair, and a disk that hangs.

use std::{fs, time::Duration};

use tasuki_storage::volume::Area;
use tasuki_volume::path::{Limits, VerifyReport, VolumeEvent};

use crate::path_common::{EXTENT, Pair, SIZE, block, flush, name, read, run, write};

/// The report of the verification that `start` begins on the primary.
async fn report_of(pair: &mut Pair, start: impl FnOnce(&tasuki_volume::path::Volume)) -> VerifyReport {
    let reports = |events: &[VolumeEvent]| -> Vec<VerifyReport> {
        let report = |event: &VolumeEvent| match event {
            VolumeEvent::Verified(report) => Some(report.clone()),
            _ => None,
        };
        events.iter().filter_map(report).collect()
    };
    let mut events = pair.up(0).said.subscribe();
    let before = reports(&events.borrow()).len();
    start(&pair.up(0).volume);
    let events = events.wait_for(|events| reports(events).len() > before).await.unwrap();
    reports(&events).remove(before)
}

#[test]
fn a_repair_copies_from_the_named_replica_and_saves_what_it_overwrites() {
    for (rotten, right) in [(0, 1), (1, 0)] {
        run(async {
            let mut pair = Pair::new(None);
            let handle = pair.promote(0).await;
            pair.both_good().await;
            write(&handle, 5 * EXTENT, block(3)).await.unwrap();
            flush(&handle).await.unwrap();
            pair.hosts[rotten].data.write_at(&block(9), 5 * EXTENT).unwrap();

            let found = report_of(&mut pair, |volume| volume.verify(&name(1), false)).await;
            assert_eq!(
                (found.different, found.compared, found.repaired),
                (vec![(5 * EXTENT, EXTENT)], SIZE, false)
            );
            assert!(!pair.equal());

            let repaired = report_of(&mut pair, |volume| volume.repair(&name(1), &name(right))).await;
            assert_eq!((repaired.repaired, repaired.problem), (true, None));
            assert!(pair.equal() && read(&handle, 5 * EXTENT, EXTENT as u32).await.unwrap() == block(3));
            assert!(fs::read(repaired.saved.unwrap()).unwrap()[5 * EXTENT as usize..] == block(9));
        });
    }
}

#[test]
fn a_repair_that_cannot_save_overwrites_nothing() {
    run(async {
        let mut pair = Pair::new(None);
        let _handle = pair.promote(0).await;
        pair.both_good().await;
        pair.hosts[1].data.write_at(&block(9), 0).unwrap();
        fs::remove_dir_all(pair.saved()).unwrap();
        fs::write(pair.saved(), "not a directory").unwrap();
        let report = report_of(&mut pair, |volume| volume.repair(&name(1), &name(0))).await;
        assert!(report.problem.unwrap().contains("TSK-1860") && !report.repaired && !pair.equal());
    });
}

#[test]
fn r27_a_disk_that_hangs_has_failed_and_the_peer_serves() {
    run(async {
        let mut pair = Pair::new(None);
        let handle = pair.promote(0).await;
        pair.both_good().await;
        let disk_timeout = Duration::from_millis(250);
        pair.up(0).volume.set_limits(Limits { resync_floor: 1, resync_ceiling: 0, disk_timeout });
        let (release, hang) = std::sync::mpsc::channel::<()>();
        let hang = std::sync::Mutex::new(hang);
        pair.hosts[0].data.watch(move |_| {
            let _released = hang.lock().unwrap().recv();
            Ok(())
        });

        write(&handle, 0, block(7)).await.unwrap();
        flush(&handle).await.unwrap();
        assert!(read(&handle, 0, EXTENT as u32).await.unwrap() == block(7));
        assert!(pair.up(0).volume.view().failed.unwrap().contains("disk_timeout"));
        drop(release);
    });
}
