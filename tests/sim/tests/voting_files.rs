//! Voting files as an out-of-band path: liveness evidence, the kill block, and file failures. Rules R18 and
//! R21.

use std::{path::PathBuf, time::Duration};

use tasuki_actors::handle::Event;
use tasuki_core::ids::ServerName;
use tasuki_sim::fake::{MachineEvent, TestCluster, config, in_time, until};
use tokio::{sync::broadcast::Receiver, time::Instant};

const DETECT: Duration = Duration::from_secs(3);
const SOON: Duration = Duration::from_secs(20);

async fn three(files: &[&str], disk_timeout: Duration) -> TestCluster {
    let mut config = config(3, DETECT);
    config.settings.votes.files = files.iter().map(PathBuf::from).collect();
    config.settings.votes.disk_timeout = disk_timeout;
    let cluster = TestCluster::form(config).await;
    cluster.until_whole().await;
    cluster
}

fn stood_down((_, what): &(Duration, MachineEvent)) -> Option<&str> {
    if let MachineEvent::StoodDown(why) = what { Some(why) } else { None }
}

async fn event(events: &mut Receiver<Event>, kind: &str) -> Event {
    let found = async {
        loop {
            match events.recv().await {
                Ok(event) if event.kind == kind => return event,
                Ok(_) | Err(tokio::sync::broadcast::error::RecvError::Lagged(_)) => {}
                Err(error) => panic!("{kind}: {error}"),
            }
        }
    };
    in_time(&format!("the event {kind}"), found).await
}

#[tokio::test(start_paused = true)]
async fn r21_a_server_that_only_the_disk_reaches_reads_its_eviction_before_its_lease_ends() {
    let cluster = three(&["/shared/vote"], SOON).await;
    let leader = cluster.leader().unwrap();
    let victim = cluster.others(&leader).pop().unwrap();
    let disk = "disk:/shared/vote".into();
    let node = cluster.node(&victim).unwrap();
    until("the file is evidence", || {
        node.view().peers[&leader].paths.get(&disk).is_some_and(|path| path.is_heard())
    })
    .await;
    cluster.isolate(std::slice::from_ref(&victim));
    let cut = Instant::now();
    let why = || cluster.machine(&victim).log().iter().find_map(stood_down).map(str::to_owned);
    until("it stands down", || why().is_some()).await;
    let why = why().unwrap();
    println!("stood down {:?} after the cut: {why}", cut.elapsed());
    assert!(why.contains("has evicted this server"), "{why}");
    // Its next incarnation reports over the disk that nothing runs, so the takeover need not wait for the
    // lease.
    cluster.kill_node(&victim).await;
    cluster.boot(&victim).await;
    cluster.until("the victim is gone", |state| state.presence(&victim).is_some_and(|p| !p.up)).await;
    println!("gone {:?} after the cut", cut.elapsed());
    cluster.heal();
    cluster.until_whole().await;
    cluster.assert_one_owner_at_a_time();
}

#[tokio::test(start_paused = true)]
async fn a_server_that_is_heard_on_a_network_is_not_evicted() {
    let cluster = three(&["/shared/vote"], SOON).await;
    cluster.cut_network("inter");
    tokio::time::sleep(DETECT * 2).await; // nothing must happen, and that takes time to see
    for server in ["kiki", "lala", "mimi"] {
        let log = cluster.machine(&server.into()).log();
        assert!(log.iter().find_map(stood_down).is_none(), "nobody is evicted: {server}: {log:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn files_that_fail_are_lost_after_the_disk_timeout_and_come_back() {
    let files = ["/shared/a", "/shared/b", "/shared/c"];
    let cluster = three(&files, Duration::from_millis(400)).await;
    let kiki = cluster.node(&ServerName::from("kiki")).unwrap();
    let views = || kiki.voting_files();
    until("all files answer", || views().len() == 3 && views().iter().all(|file| file.is_online())).await;
    let mut events = kiki.events();
    cluster.break_file("/shared/a", true);
    let began = Instant::now();
    assert!(event(&mut events, "voting-file-failed").await.object.contains("/shared/a"));
    assert!(event(&mut events, "voting-file-lost").await.text.contains("/shared/a"));
    assert!(began.elapsed() >= Duration::from_millis(300), "the disk time-out is a patience of its own");
    cluster.break_file("/shared/b", true);
    let lost = event(&mut events, "voting-files-lost").await;
    assert!(lost.text.starts_with("TSK-1746: ") && lost.text.contains("/shared/b"), "{}", lost.text);
    let states: Vec<bool> = views().iter().map(|file| file.lost).collect();
    assert_eq!(states, [true, true, false]);
    cluster.break_file("/shared/a", false);
    event(&mut events, "voting-files-back").await;
    // Three servers decide by majority. The files are only evidence, so their failure stops no server.
    for server in ["kiki", "lala", "mimi"] {
        let log = cluster.machine(&server.into()).log();
        assert!(log.iter().find_map(stood_down).is_none(), "{server}: {log:?}");
    }
}
