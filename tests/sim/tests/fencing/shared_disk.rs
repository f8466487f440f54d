//! Shared disks, above all one that its server's kernel does not release (R37).

use tasuki_core::{
    config::{FinalAction, ResourceConfig, ResourceKind, TypedConfig, Value},
    registry::Level,
};
use tasuki_sim::fake::Machine;

use super::*;

/// The disk is mounted on kiki. `fence` replaces the power switch.
async fn with_disk(fence: Option<FenceKind>) -> TestCluster {
    formed(config_with_disk(fence)).await
}

fn config_with_disk(fence: Option<FenceKind>) -> ClusterConfig {
    let mut config = with_fences(&[&["fence"]]);
    let kind = &mut config.settings.fences.get_mut(&"fence".into()).unwrap().kind;
    *kind = fence.unwrap_or(kind.clone());
    let values = [("device", "/dev/sdb"), ("mount", "/srv")]
        .map(|(key, path)| (key.into(), Value::String(path.into())));
    let typed = TypedConfig { name: "disk".into(), values: values.into(), per_server: BTreeMap::new() };
    let mut disk = ResourceConfig::of(ResourceKind::Typed(typed));
    disk.on_stop_failure.last = FinalAction::Stop;
    config.groups.get_mut(&"web".into()).unwrap().resources.insert("disk".into(), disk);
    config
}

fn reasons_to_stop() -> [Command; 2] {
    [
        Command::MoveGroup { group: "web".into(), to: None, force: false },
        Command::ServerLeave { server: kiki(), after: AfterStop::Nothing },
    ]
}

#[tokio::test(start_paused = true)]
async fn r37_a_server_is_fenced_only_if_it_cannot_release_its_disk() {
    for is_held in [true, false] {
        for command in reasons_to_stop() {
            let cluster = with_disk(None).await;
            cluster.machine(&kiki()).hold_disks(is_held);
            propose(&cluster, command).await;
            cluster.until_online("web", &cluster.others(&kiki())).await;
            // A needless or second fencing would follow within a takeover wait.
            tokio::time::sleep(long_wait() * 2).await;
            cluster.assert_one_owner_at_a_time();
            assert_eq!(cluster.power().tries().len(), usize::from(is_held));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn r37_without_a_fence_the_group_waits_for_its_disk_across_a_restart() {
    for command in reasons_to_stop() {
        let cluster = with_disk(None).await;
        cluster.power().break_device("fence");
        cluster.machine(&kiki()).hold_disks(true);
        propose(&cluster, command).await;
        cluster.until("the fencing has failed", |state| is(state, &FencingState::Failed)).await;
        cluster.kill_node(&kiki()).await;
        cluster.boot(&kiki()).await;
        cluster.until("kiki reports the disk", |state| state.has_leftover(&kiki(), &"web".into())).await;
        // No timeout may start the group, so outlast the takeover wait.
        tokio::time::sleep(long_wait() * 2).await;
        assert_eq!(cluster.online("web"), None);
        cluster.machine(&kiki()).hold_disks(false);
        cluster.until("the group runs again", |state| online_on(state, "web").is_some()).await;
        cluster.assert_one_owner_at_a_time();
    }
}

#[tokio::test(start_paused = true)]
async fn r37_a_server_regains_its_reservation_only_after_it_has_released_the_disk() {
    let cluster = with_disk(Some(FenceKind::Reservation { devices: vec!["/dev/sdb".into()] })).await;
    cluster.machine(&kiki()).hold_disks(true);
    cluster.isolate(&[kiki()]);
    cluster.until_online("web", &cluster.others(&kiki())).await;
    cluster.heal();
    cluster.kill_node(&kiki()).await;
    cluster.boot(&kiki()).await;
    cluster.until("kiki is back", |state| state.presence(&kiki()).is_some_and(|it| it.up)).await;
    // Time in which the fencing must not be lifted.
    tokio::time::sleep(long_wait()).await;
    assert!(is(&cluster.newest(), &by(&["fence"])));
    cluster.machine(&kiki()).hold_disks(false);
    cluster.until("kiki is let in again", |state| is(state, &FencingState::Lifted)).await;
}

#[tokio::test(start_paused = true)]
async fn after_a_maintenance_a_disk_restarts_its_group_only_if_it_is_still_down() {
    let cluster = with_disk(None).await;
    cluster.until("the level is raised", |state| state.level() >= Level::MAINTENANCE).await;
    let machine = cluster.machine(&kiki());
    for (disturb, starts) in
        [(Machine::fail_self_check as fn(&Machine, &str, &str), 2), (Machine::kill_service, 4)]
    {
        propose(&cluster, Command::BeginMaintenance { group: "web".into(), until: None }).await;
        // The group's actor does not report that it has seen the maintenance.
        tokio::time::sleep(DETECT).await;
        disturb(&machine, "web", "disk");
        // The fault must reach that actor before the maintenance ends.
        tokio::time::sleep(DETECT).await;
        propose(&cluster, Command::EndMaintenance { group: "web".into() }).await;
        // The count is also an upper bound, so leave time for a needless restart.
        tokio::time::sleep(long_wait()).await;
        assert_eq!(machine.starts(), starts);
    }
}

#[tokio::test(start_paused = true)]
async fn r37_an_added_watchdog_confirms_only_an_owner_that_knows_of_it() {
    let is_reported = |state: &State| state.presence(&kiki()).is_some_and(|it| it.watchdog.is_some());
    for is_cut_off_before in [true, false] {
        let cluster = with_disk(None).await;
        cluster.power().break_device("fence");
        cluster.machine(&kiki()).arm_watchdog(DETECT);
        cluster
            .until("the watchdog is known", |state| {
                is_reported(state) && state.level() >= Level::SHARED_DISKS
            })
            .await;
        if is_cut_off_before {
            cluster.isolate(&[kiki()]);
            cluster.until("the fencing has failed", |state| is(state, &FencingState::Failed)).await;
        }
        let before = cluster.newest().config_revision();
        propose(&cluster, Command::SetConfig { config: config_with_disk(Some(FenceKind::Watchdog)) }).await;
        if is_cut_off_before {
            let is_refused = |state: &State| {
                let errors = fencing(state).into_iter().flat_map(|it| &it.tries);
                errors.filter_map(|it| it.error.as_ref()).any(|why| why.contains("reported no watchdog"))
            };
            cluster
                .until("the watchdog is tried", |state| is_refused(state) || is(state, &by(&["fence"])))
                .await;
            assert_eq!(cluster.newest().groups[&"web".into()].ownership.value.owner, Some(kiki()));
        } else {
            cluster
                .until("kiki reports it again", |state| {
                    state.config_revision() > before && is_reported(state)
                })
                .await;
            cluster.isolate(&[kiki()]);
            cluster.until_online("web", &cluster.others(&kiki())).await;
        }
    }
}
