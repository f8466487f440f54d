//! The time that servers get to return after an outage of the network, and after a cold start.

use tasuki_sim::fake::Line;

use super::*;

async fn with_default_startup_wait() -> TestCluster {
    let mut config = with_fences(&[&["ipmi"]]);
    config.settings.startup_wait = Duration::from_secs(30);
    formed(config).await
}

/// No server reaches another for 15 s. Then all but kiki do.
async fn restart_switches(cluster: &TestCluster) {
    cluster.lead_over(&"lala".into(), Line { away: Duration::from_secs(3600), bytes_a_second: 1 << 30 });
    cluster.isolate(&[kiki()]);
    tokio::time::sleep(Duration::from_secs(15)).await;
    cluster.heal();
    cluster.isolate(&[kiki()]);
}

#[tokio::test(start_paused = true)]
async fn a_port_that_forwards_late_gets_no_server_fenced_but_a_crash_right_after_it_does() {
    let cluster = with_default_startup_wait().await;
    restart_switches(&cluster).await;
    tokio::time::sleep(Duration::from_secs(15)).await;
    cluster.heal();
    cluster.until_whole().await;
    assert_eq!(cluster.power().tries(), []);
    cluster.kill_machine(&kiki()).await;
    tokio::time::sleep(DETECT * 3).await;
    assert_eq!(cluster.power().tries(), [("ipmi".into(), kiki(), true)]);
}

#[tokio::test(start_paused = true)]
async fn a_slow_machine_may_finish_booting_but_one_that_stays_away_is_fenced() {
    let cluster = with_default_startup_wait().await;
    for server in servers(&["kiki", "lala", "mimi"]) {
        cluster.kill_machine(&server).await;
    }
    for server in cluster.others(&kiki()) {
        cluster.boot(&server).await;
    }
    tokio::time::sleep(Duration::from_secs(110)).await;
    assert_eq!(cluster.power().tries(), []);
    cluster.until("it is confirmed", |state| is(state, &by(&["ipmi"]))).await;
    cluster.until_online("web", &cluster.others(&kiki())).await;
    cluster.assert_one_owner_at_a_time();
}
