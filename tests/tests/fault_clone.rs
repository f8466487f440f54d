//! A clone of a server's disk boots next to the original; and a real reboot, which looks the same at first.

use std::{
    fs,
    process::Command,
    time::{Duration, Instant},
};

use tasuki_tests::{
    hosts::{Cluster, ClusterOptions, GROUP, await_true},
    network::{Lab, Network, presence::Activity},
    numbers::assert_speed,
};

fn three(detect: Duration) -> Option<Cluster> {
    if let Some(why) = Lab::impossible() {
        println!("skipped, because {why}");
        return None;
    }
    Some(Cluster::start(ClusterOptions::with_detect(detect).unwrap()).unwrap())
}

fn alerts(cluster: &Cluster) -> String {
    String::from_utf8_lossy(&cluster.tasuki(1, &["alert", "list"]).unwrap().stdout).into_owned()
}

#[test]
fn r5_a_clone_of_the_active_leader_is_refused_and_named_and_the_service_runs_on() {
    const DETECT: Duration = Duration::from_secs(2);
    let Some(cluster) = three(DETECT) else { return };
    assert_eq!(cluster.active_and_leader().unwrap(), (0, 0));
    let (service, node) = (cluster.service(0).unwrap().pid, cluster.node(0).unwrap().pid);

    // The third machine becomes the clone. The original now needs its own vote and the second server's.
    cluster.power_off(2).unwrap();
    fs::remove_dir_all(cluster.data(2)).unwrap();
    assert!(
        Command::new("cp").arg("-a").args([cluster.data(0), cluster.data(2)]).status().unwrap().success()
    );
    cluster.lab().power_on(2).unwrap();
    for network in Network::ALL {
        let (device, own, copied) = (network.interface(), network.address(2), network.address(0));
        let lines = format!("addr del {own}/24 dev {device}\naddr add {copied}/24 dev {device}\n");
        cluster.lab().with_machine(2, |machine| machine.ip(&lines)).unwrap().unwrap();
    }
    cluster.start_guard(2).unwrap();

    let named = await_true("an alert", || Ok(alerts(&cluster).contains("a clone of kiki was refused")));
    assert!(named.is_ok(), "{}\n{}", alerts(&cluster), cluster.last_words(20));
    std::thread::sleep(DETECT * 3);
    let now = (cluster.service(0).map(|it| it.pid).ok(), cluster.node(0).map(|it| it.pid).ok());
    assert_eq!(now, (Some(service), Some(node)), "{}", cluster.last_words(20));
    assert_ne!(cluster.service_activity(0), Activity::Frozen, "{}", cluster.last_words(20));
    let rides = cluster.ride_throughs(0).unwrap();
    assert!(!rides.iter().any(|change| change.what.contains("kiki")), "{rides:?}");
    assert!(cluster.service(2).is_err());
    assert!(fs::read_to_string(cluster.log(2)).unwrap().contains("TSK-1793: kiki already runs"));
}

#[test]
fn r5_a_server_that_reboots_within_its_lease_rejoins_when_the_lease_has_run_out() {
    const DETECT: Duration = Duration::from_secs(8);
    let Some(cluster) = three(DETECT) else { return };
    // Placement passes over a server until the leader has renewed its first lease.
    await_true("the group on a follower", || {
        let moved = cluster.tasuki(2, &["group", "move", GROUP, "--to", "mimi"])?;
        Ok(moved.status.success() && cluster.service(2).is_ok())
    })
    .unwrap();
    let off = Instant::now();
    cluster.power_off(2).unwrap();
    cluster.power_on(2).unwrap();
    await_true("the service", || Ok((0..3).any(|server| cluster.service(server).is_ok()))).unwrap();
    let took = off.elapsed();
    assert!(took > DETECT * 8 / 10, "{took:?}\n{}", cluster.last_words(20));
    assert_speed("the takeover", took, DETECT * 2);
    cluster.await_whole().unwrap();
    let alerts = alerts(&cluster);
    assert!(!alerts.contains("clone") && !alerts.contains("is lost"), "{alerts}");
}
