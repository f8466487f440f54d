//! `tasuki check` finds a blocked port before a failover needs it.

use tasuki_tests::{
    hosts::{Cluster, ClusterOptions, SERVERS, await_some},
    needs::{missing_program, skips},
    network::Lab,
};

#[test]
fn a_firewall_that_spares_only_established_connections_is_reported_and_stops_nothing() {
    if skips(Lab::impossible().or_else(|| missing_program(&["nft"]))) {
        return;
    }
    let cluster = Cluster::start(ClusterOptions::new().unwrap()).unwrap();
    cluster.await_check(0).unwrap();
    let (owner, _) = cluster.active_and_leader().unwrap();
    let epochs = || cluster.status().unwrap().groups.iter().map(|group| group.epoch).collect::<Vec<_>>();
    let before = epochs();
    let nft = |rules: &str| {
        for server in 0..3 {
            assert!(cluster.lab().run(server, &["nft", rules]).unwrap().status.success());
        }
    };
    let output = |args: &[&str]| String::from_utf8(cluster.tasuki(owner, args).unwrap().stdout).unwrap();

    let rule = "tcp dport 29001 tcp flags & (syn | ack) == syn drop";
    nft(&format!("table inet reload {{ chain input {{ type filter hook input priority 0; {rule}; }}; }}"));
    let warning =
        format!("TSK-1794: {} cannot open a connection to {} at 29001/tcp on ", SERVERS[1], SERVERS[0]);
    let check = await_some("the warning", || Ok(Some(output(&["check"])).filter(|it| it.contains(&warning))))
        .unwrap();
    assert!(check.starts_with("WARNING") && check.contains("cannot lose one more server"), "{check}");
    let status = output(&["status"]);
    assert!(
        status.contains("server? no: 3 of 3 voters are up, but a port between them is blocked"),
        "{status}"
    );
    assert!(status.contains("is degraded: the cluster cannot lose one more server"), "{status}");

    nft("delete table inet reload");
    cluster.await_check(owner).unwrap();
    assert_eq!(epochs(), before);
}
