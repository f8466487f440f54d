//! A full disk gives a clear error and loses no acknowledged write. Once there is space, the store works
//! again after reopening: Raft is `Fatal` after its first storage error.

use std::{fs, path::Path};

use tasuki_storage::{OpenOptions, RegistryStore, StoreError, open};

use crate::common::{Acknowledged, Mount, append, expect_all_in};

fn small_disk() -> Option<Mount> {
    Mount::new(&["-t", "tmpfs", "-o", "size=12m", "tmpfs"])
        .inspect_err(|why| println!("skipped, because no small file system can be mounted: {why}"))
        .ok()
}

/// Appends until an error; returns the acknowledged writes and the error.
async fn fill(store: &RegistryStore, mut next: u64) -> (Acknowledged, String) {
    let mut log = store.log.clone();
    loop {
        match append(&mut log, next..next + 8).await {
            Ok(()) => next += 8,
            Err(why) => return (Acknowledged { index: next.checked_sub(1), term: 0 }, why),
        }
    }
}

/// Fills the remaining space to the last byte.
fn fill_up(file: &Path) {
    let mut filler = fs::File::create(file).unwrap();
    while std::io::Write::write_all(&mut filler, &[0; 4096]).is_ok() {}
}

async fn recovers_from_full_disk(reserve: u64) {
    let Some(disk) = small_disk() else { return };
    let (dir, filler) = (disk.path().join("store"), disk.path().join("filler"));
    let options = OpenOptions { reserve, ..Default::default() };

    // Another file fills the disk while the store is writing.
    let store = open(&dir, &options).unwrap();
    append(&mut store.log.clone(), 0..8).await.unwrap();
    fs::write(&filler, vec![0; 2 << 20]).unwrap();
    let (acknowledged, why) = fill(&store, 8).await;
    println!("reserve {reserve}: {acknowledged:?}, then: {why}");
    assert!(why.contains("TSK-1206"), "{why}");
    assert!(append(&mut store.log.clone(), 9000..9001).await.is_err(), "refuses as long as it is full");
    let closing = store.closing();
    drop(store);
    closing.await;

    // Without space, opening may fail, but with a clear error and no damage.
    fill_up(&filler);
    for _ in 0..3 {
        match open(&dir, &options) {
            Ok(store) => {
                expect_all_in(&store, acknowledged).await;
                let closing = store.closing();
                drop(store);
                closing.await;
            }
            Err(why) => assert!(matches!(why, StoreError::DiskFull { .. }), "{why}"),
        }
    }

    // Removing it would free nothing while a child that another test is starting still has its descriptor.
    fs::write(&filler, []).unwrap();
    let store = open(&dir, &options).unwrap();
    expect_all_in(&store, acknowledged).await;
    let state = openraft::storage::RaftLogStorage::get_log_state(&mut store.log.clone()).await.unwrap();
    let next = state.last_log_id.unwrap().index + 1;
    append(&mut store.log.clone(), next..next + 8).await.unwrap();
    expect_all_in(&store, Acknowledged { index: Some(next + 7), term: 0 }).await;
}

#[tokio::test]
async fn a_full_disk_is_refused_before_anything_is_written() {
    recovers_from_full_disk(OpenOptions::default().reserve).await;
}

#[tokio::test]
async fn a_disk_that_is_full_to_the_last_byte_loses_nothing_acknowledged() {
    recovers_from_full_disk(0).await;
}
