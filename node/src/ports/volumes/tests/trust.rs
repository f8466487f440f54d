//! Replicas that were restored, changed or replaced (R50).

use tasuki_core::{
    config::InitialCopy,
    mirror::{
        handshake::{LocalCopy, Welcome},
        history::HistoryRelation,
    },
};

use super::*;

/// Makes a host the primary, without connecting to its peer.
async fn lone_primary(host: &Host, peer: &Host, epoch: u64) -> Result<Arc<SystemPath>, VolumeError> {
    let (path, _) = host.volumes.open_path(host.spec(&peer.name, epoch == 1)).await?;
    path.store_epoch(Epoch(epoch)).await?;
    path.store_step(Generation(1), &host.name).await?;
    path.become_primary(Epoch(epoch)).await?;
    Ok(path)
}

async fn write_and_close(path: Arc<SystemPath>, block: u64) {
    write(&path.volume.door(), block * 4096, Bytes::from(vec![7; 4096])).await;
    path.become_secondary().await.unwrap();
    path.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn r50_a_blank_or_older_data_area_is_refused_and_a_faithful_copy_is_not() {
    let dir = TempDir::new().unwrap();
    let (kiki, lala) = two(&dir);
    write_and_close(lone_primary(&kiki, &lala, 1).await.unwrap(), 1001).await;
    let older = fs::read(kiki.data()).unwrap();
    write_and_close(lone_primary(&kiki, &lala, 2).await.unwrap(), 1003).await;
    let current = fs::read(kiki.data()).unwrap();
    let refusal = async || lone_primary(&kiki, &lala, 3).await.err().unwrap().to_string();

    fs::write(kiki.data(), &older).unwrap();
    assert!(refusal().await.contains("describes: 1 of"), "a restored snapshot");
    fs::remove_file(kiki.data()).unwrap();
    assert!(refusal().await.contains("it is another device"), "a file system that is not mounted");
    fs::remove_file(kiki.data()).unwrap();
    fs::write(kiki.data(), current).unwrap();
    write_and_close(lone_primary(&kiki, &lala, 3).await.unwrap(), 1005).await;

    // Once it is outdated, it is resynced.
    fs::write(kiki.data(), older).unwrap();
    let outdated = kiki.volumes.open(kiki.spec(&lala.name, true)).await.unwrap();
    assert_eq!(
        (outdated.copy.disk, outdated.copy.history.generation()),
        (DiskState::Inconsistent, Generation(1))
    );
    outdated.path.close().await;
    drop(outdated);
    opened(&lala, lala.spec(&kiki.name, true)).await;
    let Welcome { differing, copy, .. } = Meeting::of(&lala, &kiki, 4).await.welcome;
    assert_eq!(differing, copy.geometry.extents());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn r50_a_replica_that_is_restored_with_its_metadata_is_not_promoted() {
    let dir = TempDir::new().unwrap();
    let (kiki, lala) = two(&dir);
    write_and_close(lone_primary(&kiki, &lala, 1).await.unwrap(), 1001).await;
    let areas = [kiki.data(), kiki.dir.join("meta.img")];
    let snapshot = areas.each_ref().map(|area| fs::read(area).unwrap());
    let restore = || areas.iter().zip(&snapshot).for_each(|(area, old)| fs::write(area, old).unwrap());
    write_and_close(lone_primary(&kiki, &lala, 2).await.unwrap(), 1003).await;

    restore();
    let refusal = lone_primary(&kiki, &lala, 3).await.err().unwrap().to_string();
    assert!(refusal.contains("was restored"), "{refusal}");
    opened(&kiki, VolumeSpec { start_over: true, ..kiki.spec(&lala.name, false) }).await;
    write_and_close(lone_primary(&kiki, &lala, 3).await.unwrap(), 1005).await;

    // Once it is outdated, it is resynced, and can then be relied on again.
    restore();
    let outdated = kiki.volumes.open(kiki.spec(&lala.name, true)).await.unwrap();
    assert_eq!(outdated.copy.disk, DiskState::Inconsistent);
    outdated.path.close().await;
    drop(outdated);
    kiki.volumes.open(kiki.spec(&lala.name, false)).await.unwrap();
}

/// Opens a replica, and closes it again.
async fn opened(host: &Host, spec: VolumeSpec) -> LocalCopy {
    let opened = host.volumes.open(spec).await.unwrap();
    opened.path.close().await;
    opened.copy
}

/// Puts a new file at the path of the data area, and keeps the old one as `former`.
fn swap_data_area(host: &Host, content: &[u8]) {
    fs::rename(host.data(), host.dir.join("former")).and_then(|()| fs::write(host.data(), content)).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn r50_another_device_is_overwritten_only_if_it_is_blank_or_an_operator_says_so() {
    use DiskState::{Failed, Inconsistent};
    let dir = TempDir::new().unwrap();
    let (kiki, lala) = two(&dir);
    write_and_close(lone_primary(&kiki, &lala, 1).await.unwrap(), 1001).await;
    let (outdated, blank) = (kiki.spec(&lala.name, true), vec![0; SIZE as usize]);
    let (raw, xfs) = ([&blank[1..], &[1]].concat(), [b"XFSB", &blank[4..]].concat());
    let state = async |spec: &VolumeSpec| opened(&kiki, spec.clone()).await.disk;

    swap_data_area(&kiki, &raw);
    assert_eq!([state(&outdated).await, state(&outdated).await], [Failed; 2]);
    fs::rename(kiki.dir.join("former"), kiki.data()).unwrap();
    assert_eq!(state(&outdated).await, Inconsistent, "its own device is back");
    swap_data_area(&kiki, &blank);
    assert_eq!(state(&outdated).await, Inconsistent);
    swap_data_area(&kiki, &xfs);
    assert_eq!(state(&outdated).await, Failed);
    assert_eq!(state(&VolumeSpec { start_over: true, ..outdated.clone() }).await, Inconsistent);

    for (name, content, expected) in [("raw", raw, Inconsistent), ("xfs", xfs, Failed)] {
        let mut pushed = outdated.clone();
        pushed.config.data = kiki.dir.join(name);
        fs::write(&pushed.config.data, content).unwrap();
        assert_eq!(state(&pushed).await, expected, "{name}");
    }
}

async fn as_newcomer(host: &Host, spec: &VolumeSpec) -> DiskState {
    let opened = host.volumes.open_as_newcomer(spec.clone()).await.unwrap();
    opened.path.close().await;
    opened.copy.disk
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn r52_a_server_that_rejoins_keeps_a_drive_that_was_reused() {
    let dir = TempDir::new().unwrap();
    let (kiki, lala) = two(&dir);
    write_and_close(lone_primary(&kiki, &lala, 1).await.unwrap(), 1001).await;
    let spec = kiki.spec(&lala.name, true);
    assert_eq!(as_newcomer(&kiki, &spec).await, DiskState::Consistent, "its old replica is intact");
    fs::write(kiki.data(), vec![9; SIZE as usize]).unwrap();
    assert_eq!([as_newcomer(&kiki, &spec).await, as_newcomer(&kiki, &spec).await], [DiskState::Failed; 2]);
    let rebuilt = VolumeSpec { start_over: true, ..spec.clone() };
    assert_eq!(as_newcomer(&kiki, &rebuilt).await, DiskState::Inconsistent);
    assert_eq!(opened(&kiki, spec).await.history.generation(), Generation(1));
    opened(&lala, lala.spec(&kiki.name, true)).await;
    let Welcome { differing, copy, .. } = Meeting::of(&lala, &kiki, 2).await.welcome;
    assert_eq!(differing, copy.geometry.extents());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn r52_a_replaced_server_keeps_a_drive_with_a_signature_until_an_operator_says_so() {
    use DiskState::{Consistent, Failed, Inconsistent};
    let dir = TempDir::new().unwrap();
    let (kiki, lala) = two(&dir);
    let state = async |host: &Host, spec: &VolumeSpec| opened(host, spec.clone()).await.disk;
    let used = vec![9; SIZE as usize];
    fs::write(kiki.data(), &used).unwrap();
    assert_eq!(
        state(&kiki, &kiki.spec(&lala.name, true)).await,
        Consistent,
        "a wiped drive needs no operator"
    );

    let spec = lala.spec(&kiki.name, true);
    fs::write(lala.data(), [b"XFSB", &used[4..]].concat()).unwrap();
    assert_eq!([state(&lala, &spec).await, state(&lala, &spec).await], [Failed; 2]);
    assert_eq!(state(&lala, &VolumeSpec { start_over: true, ..spec.clone() }).await, Inconsistent);
    assert_eq!(state(&lala, &spec).await, Inconsistent, "the operator's word outlasts a restart");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn r52_a_newcomers_data_is_overwritten_only_if_an_operator_says_so() {
    use DiskState::{Consistent, Failed, Inconsistent};
    let dir = TempDir::new().unwrap();
    let (kiki, lala) = two(&dir);
    let blank = vec![0; SIZE as usize];
    let (raw, xfs) = ([&blank[1..], &[1]].concat(), [b"XFSB", &blank[4..]].concat());
    let mut spec = lala.spec(&kiki.name, true);
    fs::write(lala.data(), &blank).unwrap();
    assert_eq!(as_newcomer(&lala, &spec).await, Consistent);
    fs::write(lala.data(), &raw).unwrap();
    assert_eq!([as_newcomer(&lala, &spec).await, as_newcomer(&lala, &spec).await], [Failed; 2]);
    spec.config.data = lala.dir.join("wrong-too");
    fs::write(&spec.config.data, &raw).unwrap();
    assert_eq!(as_newcomer(&lala, &spec).await, Failed);
    (spec.config.data, spec.config.size) = (lala.dir.join("right"), None);
    fs::write(&spec.config.data, &blank[..blank.len() / 2]).unwrap();
    assert_eq!(as_newcomer(&lala, &spec).await, Inconsistent, "the path was corrected, to a smaller drive");
    spec.config.data = lala.dir.join("wrong-too");
    assert_eq!(as_newcomer(&lala, &spec).await, Failed);

    let spec = kiki.spec(&lala.name, true);
    fs::write(kiki.data(), &xfs).unwrap();
    let new_disk = kiki.volumes.open_with_standing(spec.clone(), Standing::Unregistered).await.unwrap();
    new_disk.path.close().await;
    assert_eq!(new_disk.copy.disk, Consistent, "a new disk may be prepared by hand");
    drop(new_disk);
    assert_eq!([as_newcomer(&kiki, &spec).await, as_newcomer(&kiki, &spec).await], [Failed; 2]);
    assert_eq!(as_newcomer(&kiki, &VolumeSpec { start_over: true, ..spec.clone() }).await, Inconsistent);
    assert_eq!(as_newcomer(&kiki, &spec).await, Inconsistent, "the operator's word outlasts a restart");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn r50_a_force_opens_a_changed_replica_and_leaves_an_intact_one_alone() {
    let dir = TempDir::new().unwrap();
    let (kiki, lala) = two(&dir);
    write_and_close(lone_primary(&kiki, &lala, 1).await.unwrap(), 1001).await;
    let (relied_on, intact) =
        (kiki.spec(&lala.name, false), opened(&kiki, kiki.spec(&lala.name, false)).await);
    let forced = VolumeSpec { start_over: true, ..relied_on.clone() };
    assert_eq!(opened(&kiki, forced.clone()).await, intact);

    swap_data_area(&kiki, &vec![9; SIZE as usize]);
    assert!(kiki.volumes.open(forced.clone()).await.is_err(), "it is proven to be another drive");
    fs::rename(kiki.dir.join("former"), kiki.data()).unwrap();

    for (epoch, area) in [(2, kiki.data()), (3, kiki.dir.join("meta.img"))] {
        fs::write(area, vec![0; SIZE as usize]).unwrap();
        assert!(kiki.volumes.open(relied_on.clone()).await.is_err());
        assert_eq!(opened(&kiki, forced.clone()).await.history.0, [], "so it has diverged from every peer");
        write_and_close(lone_primary(&kiki, &lala, epoch).await.unwrap(), 1001).await;
        assert_eq!(opened(&kiki, relied_on.clone()).await.disk, DiskState::Consistent);
    }
}

/// A primary and its secondary after their handshake.
struct Meeting {
    paths: [Arc<SystemPath>; 2],
    events: mpsc::UnboundedReceiver<VolumeEvent>,
    welcome: Welcome,
}

impl Meeting {
    async fn of(primary: &Host, secondary: &Host, epoch: u64) -> Self {
        let (there, _) =
            secondary.volumes.open_path(secondary.spec(&primary.name, epoch == 1)).await.unwrap();
        let (here, mut events) =
            primary.volumes.open_path(primary.spec(&secondary.name, epoch == 1)).await.unwrap();
        here.store_step(Generation(1), &primary.name).await.unwrap();
        here.store_epoch(Epoch(epoch)).await.unwrap();
        here.connect(&secondary.name, &[secondary.at], Epoch(epoch));
        loop {
            if let VolumeEvent::PeerMet { welcome, .. } = next(&mut events).await {
                return Self { paths: [here, there], events, welcome };
            }
        }
    }

    /// Resyncs what the dirty maps name, and then writes these blocks.
    async fn serve(&mut self, blocks: std::ops::Range<u64>) {
        let (here, peer) = (&self.paths[0], &self.welcome.server);
        assert!(here.set_peer(peer, PeerMode::Syncing).await);
        here.become_primary(self.welcome.copy.epoch).await.unwrap();
        here.start_resync(peer, false, false);
        while !matches!(next(&mut self.events).await, VolumeEvent::Synced { .. }) {}
        assert!(here.set_peer(peer, PeerMode::Required).await);
        for block in blocks {
            write(&here.volume.door(), block * 4096, Bytes::from(vec![7; 4096])).await;
        }
    }

    async fn end(self) {
        self.paths[0].become_secondary().await.unwrap();
        for path in self.paths {
            path.close().await;
        }
    }
}

/// Waits until a superblock has this text.
async fn await_superblock(host: &Host, text: &str) {
    let has_it =
        || String::from_utf8_lossy(&fs::read(host.dir.join("meta.img")).unwrap()[..1 << 19]).contains(text);
    let began = Instant::now();
    while !has_it() {
        assert!(began.elapsed() < PATIENT, "no {text}");
        // A polling interval: no event reports that a superblock was written.
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn r50_the_write_counters_show_which_server_was_restored_as_a_whole() {
    let dir = TempDir::new().unwrap();
    let (kiki, lala) = two(&dir);
    let mut first = Meeting::of(&kiki, &lala, 1).await;
    first.serve(0..0).await;
    first.end().await;
    let files = ["data.img", "meta.img", "replicas/data.checkpoint"].map(|name| kiki.dir.join(name));
    let snapshot = files.each_ref().map(|file| fs::read(file).unwrap());
    let mut second = Meeting::of(&kiki, &lala, 2).await;
    assert_eq!(second.welcome.differing, 0);
    second.serve(1000..1100).await;
    await_superblock(&kiki, r#"{"lala":3}"#).await;
    second.end().await;
    files.iter().zip(snapshot).for_each(|(file, content)| fs::write(file, content).unwrap());

    let restored = Meeting::of(&kiki, &lala, 3).await;
    assert_eq!(
        restored.paths[0].copy().history.compare(&restored.welcome.copy.history),
        HistoryRelation::Behind
    );
    restored.end().await;
    let mut intact = Meeting::of(&lala, &kiki, 4).await;
    intact.serve(0..0).await;
    intact.end().await;
    let data = fs::read(kiki.data()).unwrap();
    assert!(data[1050 * 4096] == 7 && data == fs::read(lala.data()).unwrap());
    assert_eq!(
        Meeting::of(&kiki, &lala, 5).await.welcome.differing,
        0,
        "the resync has levelled the counters"
    );
}

/// Replicates one block between two hosts, and copies the data areas of some. lala's copy gets a wrong block.
async fn copy_data_areas(kiki: &Host, lala: &Host, copied: &[&Host]) {
    let mut first = Meeting::of(kiki, lala, 1).await;
    first.serve(1000..1001).await;
    first.end().await;
    for host in copied {
        let mut content = fs::read(host.data()).unwrap();
        content[3001 * 4096] = u8::from(host.name == lala.name);
        swap_data_area(host, &content);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn r50_a_copied_secondary_is_resynced_in_full_and_once_although_its_samples_match() {
    let dir = TempDir::new().unwrap();
    let (kiki, lala) = two(&dir);
    copy_data_areas(&kiki, &lala, &[&lala]).await;
    let mut second = Meeting::of(&kiki, &lala, 2).await;
    assert_eq!(second.welcome.differing, second.welcome.copy.geometry.extents());
    assert!(second.paths[1].report().unwrap().problem().unwrap().contains("another device"));
    second.serve(0..0).await;
    assert_eq!(second.paths[1].report().unwrap().problem(), None);
    second.end().await;
    assert!(fs::read(kiki.data()).unwrap() == fs::read(lala.data()).unwrap());
    assert_eq!(Meeting::of(&kiki, &lala, 3).await.welcome.differing, 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn r50_two_copied_replicas_are_verified_and_neither_is_overwritten() {
    let dir = TempDir::new().unwrap();
    let (kiki, lala) = two(&dir);
    copy_data_areas(&kiki, &lala, &[&kiki, &lala]).await;
    let mut second = Meeting::of(&kiki, &lala, 2).await;
    let report = second.paths[0].report().unwrap();
    assert!(report.is_on_changed_device && report.peers_on_changed_devices.contains(&lala.name));
    second.serve(0..0).await;
    let VolumeEvent::Verified(report) = next(&mut second.events).await else { panic!("no verification") };
    assert_eq!((report.compared, report.different), (SIZE, vec![(3001 * 4096, 4096)]));
    assert!(fs::read(kiki.data()).unwrap() != fs::read(lala.data()).unwrap());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn r58_a_new_replica_with_a_file_system_stays_closed_until_that_is_wiped_or_given_up() {
    use InitialCopy::{Copy, Mkfs, MkfsAnyway};
    use Standing::{AwaitsFirstResync, Member, Unregistered};
    let dir = TempDir::new().unwrap();
    let (kiki, lala) = two(&dir);
    let blank = vec![0; SIZE as usize];
    let xfs = [b"XFSB", &blank[4..]].concat();
    let opens = async |initial, standing| {
        let mut spec = kiki.spec(&lala.name, true);
        (spec.config.initial, spec.config.mount) = (initial, Some("/srv".into()));
        spec.config.filesystem = "xfs".to_owned();
        match kiki.volumes.open_with_standing(spec, standing).await {
            Ok(opened) => {
                opened.path.close().await;
                assert_eq!(opened.copy.disk, DiskState::Consistent, "it can become the first primary");
                true
            }
            Err(error) => {
                assert!(error.to_string().starts_with("TSK-1811"), "{error}");
                false
            }
        }
    };

    fs::write(kiki.data(), &xfs).unwrap();
    assert!(!opens(Mkfs, Unregistered).await);
    assert!(opens(Copy, Unregistered).await);

    assert!(!opens(Mkfs, AwaitsFirstResync).await);
    assert!(!opens(Copy, AwaitsFirstResync).await && !opens(Copy, Member).await);
    assert!(opens(MkfsAnyway, AwaitsFirstResync).await);

    assert!(!opens(Mkfs, AwaitsFirstResync).await);
    fs::write(kiki.data(), &blank).unwrap();
    assert!(opens(Mkfs, AwaitsFirstResync).await);

    fs::write(kiki.data(), &xfs).unwrap();
    assert!(opens(Copy, AwaitsFirstResync).await, "it may be an older copy of the data that is kept");
    fs::write(kiki.data(), [b"LABELONE", &blank[8..]].concat()).unwrap();
    assert!(!opens(Copy, AwaitsFirstResync).await, "a physical volume of LVM is not");
}
