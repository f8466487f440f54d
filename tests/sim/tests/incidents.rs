//! Incidents. Real actors and Raft, fake machines and links.

use std::time::Duration;

use tasuki_actors::ports::Clock;
use tasuki_core::{
    ids::ServerName,
    incidents::{Cause, Incident, Status},
    internal::added_commands::IncidentUpdate,
    registry::{Command, Level, state::AfterStop},
    time::WallTime,
};
use tasuki_sim::fake::{MachineEvent, TestCluster, config, servers, until};
use tokio::time::sleep;

const DETECT: Duration = Duration::from_secs(2);
const ALL: [&str; 3] = ["kiki", "lala", "mimi"];
/// Longer than the report of a gap takes.
const QUIET: Duration = Duration::from_secs(5);

async fn three() -> TestCluster {
    let cluster = TestCluster::form(config(3, DETECT)).await;
    cluster.until_whole().await;
    cluster.until("the level is raised", |state| state.level() >= Level::INCIDENTS).await;
    cluster.until_online("web", &servers(&["kiki"])).await;
    sleep(QUIET).await;
    cluster
}

/// Waits until everything runs again, and returns the incidents.
async fn settled(cluster: &TestCluster) -> Vec<Incident> {
    cluster.until_whole().await;
    cluster.until_online("web", &servers(&ALL)).await;
    sleep(QUIET).await;
    cluster.newest().incidents.all().cloned().collect()
}

#[tokio::test(start_paused = true)]
async fn the_outage_of_a_failover_counts_from_the_crash_also_of_the_leader() {
    for is_leader in [true, false] {
        let cluster = three().await;
        let leader = cluster.leader().unwrap();
        let victim = if is_leader { leader } else { cluster.others(&leader)[0].clone() };
        if cluster.online("web").as_ref() != Some(&victim) {
            cluster.move_to("web", &victim).await;
        }
        let crashed = cluster.machine(&victim).wall();
        cluster.kill_machine(&victim).await;
        cluster.until_online("web", &cluster.others(&victim)).await;
        assert_eq!(cluster.newest().incidents.get(1).unwrap().status(), Status::Degraded);
        cluster.boot(&victim).await;
        let [incident] = &settled(&cluster).await[..] else { panic!("{:#?}", cluster.newest().incidents) };
        let beat = config(3, DETECT).settings.timing.beat;
        assert!(
            Duration::from_millis(incident.since.0.abs_diff(crashed.0)) <= beat * 2,
            "{crashed:?}: {incident:?}"
        );
        assert_eq!((incident.status(), incident.failovers), (Status::Resolved, 1));
    }
}

#[tokio::test(start_paused = true)]
async fn a_server_knows_that_it_has_no_quorum_and_the_outage_is_on_record_afterwards() {
    let cluster = three().await;
    let kiki = ServerName::from("kiki");
    for server in cluster.others(&kiki) {
        cluster.kill_machine(&server).await;
    }
    sleep(Duration::from_secs(20)).await;
    let local = cluster.node(&kiki).unwrap().local_incident().unwrap();
    assert_eq!((local.status(), local.affected), (Status::Down, 1));
    for server in cluster.others(&kiki) {
        cluster.boot(&server).await;
    }
    let [incident] = &settled(&cluster).await[..] else { panic!("{:#?}", cluster.newest().incidents) };
    assert_eq!((&incident.cause, incident.status()), (&Cause::QuorumLost, Status::Resolved));
    assert_eq!(incident.servers[&kiki].gap, Some(local.since));
    assert!((18..30).contains(&incident.outage(WallTime(0)).as_secs()), "{incident:?}");
    assert_eq!(cluster.node(&kiki).unwrap().local_incident(), None);
}

#[tokio::test(start_paused = true)]
async fn planned_work_raises_nothing() {
    let cluster = three().await;
    let (kiki, lala) = (ServerName::from("kiki"), ServerName::from("lala"));
    cluster.move_to("web", &lala).await;
    for command in [
        Command::Restart { group: "web".into(), member: None, force: false },
        Command::Restart { group: "web".into(), member: Some("service".into()), force: false },
        Command::ServerStandby { server: lala.clone(), until: None, force: false },
        Command::ServerLeave { server: kiki.clone(), after: AfterStop::Nothing },
    ] {
        cluster.command(&lala, command).await;
        sleep(QUIET).await;
    }
    until("kiki leaves", || cluster.machine(&kiki).log().iter().any(|(_, what)| *what == MachineEvent::Left))
        .await;
    assert_eq!(cluster.node(&kiki).and_then(|node| node.local_incident()), None);
    cluster.kill_node(&kiki).await;
    cluster.boot(&kiki).await;
    sleep(QUIET).await;
    let state = cluster.newest();
    assert_eq!((state.incidents.all().next(), state.alerts.kept.front()), (None, None));
    assert!(state.incidents.ended.len() >= 4, "the timeline has them");
}

/// Two faults in a row, so that the second meets the incident of the first.
#[tokio::test(start_paused = true)]
async fn every_fault_leaves_an_outage_in_an_incident_that_is_resolved_with_it() {
    for faults in [[0, 1], [1, 2], [2, 0]] {
        let cluster = three().await;
        for fault in faults {
            let (owner, before) = (cluster.online("web").unwrap(), cluster.newest().incidents.last_outage);
            match fault {
                0 => cluster.machine(&owner).kill_service("web", "service"),
                1 => cluster.isolate(std::slice::from_ref(&owner)),
                _ => cluster.kill_machine(&owner).await,
            }
            sleep(DETECT * 3).await;
            cluster.heal();
            if fault > 0 {
                // Stands in for the guard, which restarts the node of a server that was declared dead.
                cluster.kill_machine(&owner).await;
                cluster.boot(&owner).await;
            }
            let incidents = settled(&cluster).await;
            assert!(
                incidents.iter().all(|incident| incident.status() == Status::Resolved),
                "{faults:?}: {incidents:#?}"
            );
            let state = cluster.newest();
            let new: Vec<_> = state.incidents.outages().filter(|outage| outage.number > before).collect();
            assert!(matches!(new[..], [outage] if outage.incident.is_some()), "{faults:?}: {new:#?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_dies_before_it_has_committed_an_incident_neither_loses_nor_doubles_it() {
    let cluster = three().await;
    let leader = cluster.leader().unwrap();
    let owner = cluster.others(&leader)[0].clone();
    if cluster.online("web").as_ref() != Some(&owner) {
        cluster.move_to("web", &owner).await;
    }
    sleep(QUIET).await;
    cluster.machine(&owner).kill_service("web", "service");
    cluster.until("the failure is in the draft", |state| state.incidents.last == 1).await;
    assert!(IncidentUpdate::is_due(&cluster.newest()));
    cluster.kill_machine(&leader).await;
    sleep(DETECT * 3).await;
    cluster.boot(&leader).await;

    let incidents = settled(&cluster).await;
    let failures = incidents.iter().filter(|it| matches!(it.cause, Cause::ResourceFailed { .. }));
    assert_eq!(failures.map(|it| (it.id, it.restarts)).collect::<Vec<_>>(), [(1, 1)], "{incidents:#?}");
    let newest = cluster.newest();
    assert_eq!(newest.alerts.kept.iter().filter(|alert| alert.kind == "resource-failed").count(), 1);
    for server in servers(&ALL) {
        let state = cluster.node(&server).unwrap().context().state();
        assert!(!IncidentUpdate::is_due(&state), "{server} still has a draft");
        assert_eq!((&state.incidents, &state.alerts), (&newest.incidents, &newest.alerts));
    }
}
