//! A server loses the carrier of all its links, but still reaches the fencing device or the voting files.

use tasuki_core::config::{FloatingIpConfig, ResourceConfig, ResourceKind};

use super::{survivor::until_serving, *};

const ALLOWANCE: Duration = Duration::from_secs(30);

/// The server that runs less gives the other a head start, as the manual advises.
fn pair(tie_break: TieBreak) -> ClusterConfig {
    let mut config = with(2, tie_break);
    config.settings.startup_wait = ALLOWANCE;
    config.settings.fences.values_mut().for_each(|device| device.delay = DETECT * 2);
    config
}

fn with_virtual_ip(mut config: ClusterConfig) -> ClusterConfig {
    let address = FloatingIpConfig {
        address: [127, 9, 2, 50].into(),
        prefix: 24,
        device: None,
        per_server: BTreeMap::new(),
        extras: Default::default(),
    };
    let web = config.groups.get_mut(&"web".into()).unwrap();
    web.resources.insert("address".into(), ResourceConfig::of(ResourceKind::FloatingIp(address)));
    config
}

fn unplug(cluster: &TestCluster, server: &ServerName) {
    cluster.machine(server).set_carrier(false);
    cluster.isolate(std::slice::from_ref(server));
}

fn fenced(cluster: &TestCluster) -> Vec<ServerName> {
    cluster.power().tries().into_iter().map(|(_, target, _)| target).collect()
}

#[tokio::test(start_paused = true)]
async fn an_unplugged_owner_does_not_fence_the_server_that_clients_can_reach() {
    for config in [with_virtual_ip(pair(TieBreak::Fence)), pair(TieBreak::Fence)] {
        let cluster = two_of(config).await;
        unplug(&cluster, &kiki());
        until("one is fenced", || !fenced(&cluster).is_empty()).await;
        assert_eq!(fenced(&cluster), [kiki()]);
        until_serving(&cluster, &lala()).await;
        cluster.assert_one_owner_at_a_time();
    }
}

#[tokio::test(start_paused = true)]
async fn an_unplugged_owner_leaves_the_voting_files_to_the_other_server() {
    let cluster = two_of(with_virtual_ip(pair(TieBreak::VotingFiles))).await;
    unplug(&cluster, &kiki());
    let sole = || [kiki(), lala()].into_iter().find(|server| voters(&cluster, server).len() == 1);
    until("one continues alone", || sole().is_some()).await;
    assert_eq!(sole(), Some(lala()));
    until_serving(&cluster, &lala()).await;
    cluster.assert_one_owner_at_a_time();
}

#[tokio::test(start_paused = true)]
async fn a_switch_that_restarts_gets_no_server_fenced() {
    let cluster = two_of(with_virtual_ip(pair(TieBreak::Fence))).await;
    [kiki(), lala()].iter().for_each(|server| unplug(&cluster, server));
    tokio::time::sleep(ALLOWANCE * 2).await;
    [kiki(), lala()].iter().for_each(|server| cluster.machine(server).set_carrier(true));
    tokio::time::sleep(ALLOWANCE - DETECT * 3).await; // the ports do not forward yet
    cluster.heal();
    tokio::time::sleep(ALLOWANCE).await;
    assert_eq!(fenced(&cluster), []);
    cluster.until_whole().await;
    cluster.until_online("web", &[kiki(), lala()]).await;

    // The allowance is over: the next failure is handled at once.
    cluster.kill_machine(&lala()).await;
    tokio::time::sleep(DETECT * 5).await;
    assert_eq!(fenced(&cluster), [lala()]);
}

#[tokio::test(start_paused = true)]
async fn a_server_that_has_died_during_an_outage_is_fenced_after_the_allowance() {
    let cluster = two_of(with_virtual_ip(pair(TieBreak::Fence))).await;
    unplug(&cluster, &lala());
    cluster.kill_machine(&kiki()).await;
    tokio::time::sleep(DETECT * 5).await;
    cluster.machine(&lala()).set_carrier(true);
    cluster.heal();
    tokio::time::sleep(ALLOWANCE).await;
    until_serving(&cluster, &lala()).await;
    assert_eq!(fenced(&cluster), [kiki()]);
}

/// A direct cable loses its carrier when the other server loses its power.
#[tokio::test(start_paused = true)]
async fn the_survivor_at_the_end_of_a_direct_cable_takes_over() {
    let mut private = with_virtual_ip(pair(TieBreak::Fence));
    private.settings.heartbeats.truncate(1);
    private.servers.values_mut().for_each(|server| {
        server.addresses.retain(|network, _| network.as_str() == "inter" || server.number == 100);
    });
    let declared_public = pair(TieBreak::Fence);
    for (config, wait) in [(private, Duration::ZERO), (declared_public, ALLOWANCE)] {
        let cluster = two_of(config).await;
        cluster.machine(&lala()).set_carrier(false);
        cluster.kill_machine(&kiki()).await;
        tokio::time::sleep(wait + DETECT * 5).await;
        assert_eq!(fenced(&cluster), [kiki()]);
        until_serving(&cluster, &lala()).await;
    }
}
