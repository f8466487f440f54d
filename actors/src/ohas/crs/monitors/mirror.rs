//! The probes of the mirrored disk monitors: the local replica (`mdw`) and the replication link (`mdnw`).
//! They read the registry and the volume's local state.

use std::time::Duration;

use tasuki_core::{
    config::{MonitorConfig, ResourceKind},
    ids::{GroupName, Revision, ServerName, VolumeName},
    internal::min_replicas,
    mirror::{DiskState, LinkState, Role},
    registry::{State, mirror::Volume},
};
use tokio::time::{Instant, sleep, timeout};

use super::probe::ProbeOutcome;
use crate::{
    context::Context,
    ohas::mirrors::MirrorsHandle,
    ports::volumes::{PeerView, VolumeView},
};

/// How long a fault must last to count. The registry records a move, a new mirror or a rebuild a moment before
/// the replicas connect.
const FAULT_GRACE: Duration = Duration::from_secs(3);
const RECHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Repeats a probe that finds a fault, until that has cleared or has outlasted the grace period.
pub async fn confirmed(config: &MonitorConfig, probe: impl Fn() -> ProbeOutcome) -> ProbeOutcome {
    let deadline = Instant::now() + FAULT_GRACE.min(config.timeout);
    loop {
        match probe() {
            ProbeOutcome::Judged(Err(_)) if Instant::now() < deadline => {}
            outcome => return outcome,
        }
        sleep(RECHECK_INTERVAL).await;
    }
}

/// Waits while the replica is being opened, as at node start. Its state is unknown until then, and a result
/// would stand until the next probe.
pub async fn settled(mirrors: &MirrorsHandle, config: &MonitorConfig) -> Result<(), ProbeOutcome> {
    let Some(name) = volume(config) else { return Ok(()) };
    let opening = || ProbeOutcome::Doubtful("the local replica is still being opened".to_owned());
    timeout(config.timeout, mirrors.settled(&name)).await.map_err(|_| opening())
}

/// The revision of the volume's last change in the registry.
pub fn facts_of(registry: &State, config: &MonitorConfig) -> Option<Revision> {
    let name = volume(config).filter(|_| config.kind.is_of_mirror())?;
    registry.volumes.get(&name).map(|item| item.modified)
}

/// Probes the local replica.
pub fn copy(context: &Context, mirrors: &MirrorsHandle, config: &MonitorConfig) -> ProbeOutcome {
    let Some(name) = volume(config) else { return healthy() };
    let registry = context.state();
    let facts = registry.volumes.get(&name).map(|item| &item.value);
    let automatic = resyncs_automatically(&registry, config);
    let outcome = check_replica(facts, view(mirrors, &name).as_ref(), context.me(), automatic);
    let report = mirrors.report(&name).unwrap_or_default();
    if let Some(why) = report.refusal() {
        return about(&name, unhealthy(why));
    }
    let warning = mirrors.min_replicas_problem(&registry, &name).or_else(|| report.warning());
    about(&name, warning.filter(|_| outcome == healthy()).map_or(outcome, ProbeOutcome::Doubtful))
}

/// Names the disk in a finding, because an alert otherwise has only a monitor's name, such as `mdw1`.
fn about(disk: &VolumeName, outcome: ProbeOutcome) -> ProbeOutcome {
    match outcome {
        ProbeOutcome::Judged(Err(why)) => unhealthy(format!("mirrored disk {disk}: {why}")),
        ProbeOutcome::Doubtful(why) => ProbeOutcome::Doubtful(format!("mirrored disk {disk}: {why}")),
        other => other,
    }
}

fn resyncs_automatically(registry: &State, config: &MonitorConfig) -> bool {
    let groups = registry.groups.values().filter_map(|group| group.config.as_ref());
    let mut targets = groups.filter_map(|group| group.value.resources.get(config.target.as_ref()?));
    targets.any(|target| matches!(&target.kind, ResourceKind::MirrorDisk(disk) if disk.automatic))
}

/// Probes the replication link from this side.
pub fn link(context: &Context, mirrors: &MirrorsHandle, config: &MonitorConfig) -> ProbeOutcome {
    let Some(name) = volume(config) else { return healthy() };
    let registry = context.state();
    let facts = registry.volumes.get(&name).map(|item| &item.value);
    let owner = facts.filter(|facts| registry.is_open(facts)).and_then(|facts| facts.owner.as_ref());
    let view = view(mirrors, &name);
    let is_primary = view.as_ref().is_some_and(|view| view.role == Role::Primary);
    if let Some(facts) = facts.filter(|_| !is_primary)
        && let Some(fault) = check_waiting_start(&registry, &facts.group, context.me())
    {
        return about(&name, fault);
    }
    about(&name, check_link(owner, view.as_ref(), context.me()))
}

fn view(mirrors: &MirrorsHandle, name: &VolumeName) -> Option<VolumeView> {
    mirrors.view(name)?.path
}

fn volume(config: &MonitorConfig) -> Option<VolumeName> {
    config.target.as_ref().map(|resource| VolumeName::new(resource.as_str()))
}

fn healthy() -> ProbeOutcome {
    ProbeOutcome::Judged(Ok(()))
}

fn unhealthy(why: impl Into<String>) -> ProbeOutcome {
    ProbeOutcome::Judged(Err(why.into()))
}

fn check_replica(
    facts: Option<&Volume>,
    view: Option<&VolumeView>,
    me: &ServerName,
    automatic: bool,
) -> ProbeOutcome {
    let Some(facts) = facts else {
        return ProbeOutcome::Doubtful("never opened yet: it has no data".to_owned());
    };
    let Some(view) = view else { return unhealthy("the local replica could not be opened") };
    let target = |one: &&PeerView| matches!(one.link, LinkState::SyncTarget | LinkState::Paused);
    if let Some(source) = view.peers.iter().find(target).filter(|_| view.role == Role::Secondary) {
        let paused = if source.link == LinkState::Paused { ", paused" } else { "" };
        return ProbeOutcome::Doubtful(format!("resyncing from {}{paused}", source.server));
    }
    let is_connected =
        view.role == Role::Secondary && view.peers.iter().any(|one| one.link == LinkState::Connected);
    match DiskState::of(view.disk, Some(facts.good.contains(me))) {
        DiskState::UpToDate => healthy(),
        // Its resync is about to start, or has ended and is not committed yet.
        DiskState::Outdated | DiskState::Inconsistent if is_connected && automatic => {
            ProbeOutcome::Doubtful("connected, but not resynced yet".to_owned())
        }
        other => unhealthy(format!("the local replica is {other}")),
    }
}

/// A start that waits for `min_replicas` is not the primary yet, but it misses its link all the same.
fn check_waiting_start(registry: &State, group: &GroupName, me: &ServerName) -> Option<ProbeOutcome> {
    let owner = registry.groups.get(group)?.ownership.value.owner.as_ref();
    let awaited = min_replicas::awaited_servers(registry, group);
    (owner == Some(me)).then(|| check_lost_peers(awaited.into_iter())).filter(|it| *it != healthy())
}

fn check_link(owner: Option<&ServerName>, view: Option<&VolumeView>, me: &ServerName) -> ProbeOutcome {
    // Only the primary connects to its peers, so without one there is no link to lose.
    let Some(owner) = owner else { return healthy() };
    let Some(view) = view else { return unhealthy("the local replica could not be opened") };
    if view.peers.is_empty() && owner != me {
        return unhealthy(format!("the primary, {owner}, is not connected"));
    }
    let lost = |link| matches!(link, LinkState::Disconnected | LinkState::Handshaking | LinkState::Diverged);
    check_lost_peers(view.peers.iter().filter(|one| lost(one.link)).map(|one| &one.server))
}

fn check_lost_peers<'a>(lost: impl Iterator<Item = &'a ServerName>) -> ProbeOutcome {
    let mut gone: Vec<&str> = lost.map(ServerName::as_str).collect();
    gone.sort_unstable();
    if gone.is_empty() {
        healthy()
    } else {
        unhealthy(format!("no mirror connection with {}", gone.join(", ")))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use tasuki_core::{
        config::MonitorKind,
        ids::{Epoch, Generation},
        mirror::state::PeerMode,
    };

    use super::*;
    use crate::ports::volumes::VolumeCounters;

    fn facts(owner: Option<&str>, good: &[&str]) -> Volume {
        Volume {
            group: "db".into(),
            size: 1 << 30,
            epoch: Epoch(1),
            owner: owner.map(ServerName::new),
            good: good.iter().map(|name| ServerName::new(*name)).collect::<BTreeSet<_>>(),
            generation: Generation(1),
            forced: None,
            verified: None,
            opened_by: None,
            compare: BTreeSet::new(),
        }
    }

    fn seen(role: Role, disk: DiskState, peer: Option<LinkState>) -> VolumeView {
        let mode = PeerMode::Required;
        let peer = peer.map(|link| PeerView { server: "kiki".into(), link, mode, dirty: 0, progress: None });
        VolumeView {
            role,
            disk,
            failed: None,
            size: 1 << 30,
            epoch: Epoch(1),
            generation: Generation(1),
            device: None,
            export: None,
            frozen: false,
            peers: peer.into_iter().collect(),
            counters: VolumeCounters::default(),
        }
    }

    #[test]
    fn a_replica_is_normal_or_caution_in_resync_or_error_when_outdated_or_failed() {
        let lala = ServerName::new("lala");
        let both = facts(Some("kiki"), &["kiki", "lala"]);
        let one = facts(Some("kiki"), &["kiki"]);
        let fine = seen(Role::Secondary, DiskState::Consistent, Some(LinkState::Connected));
        assert_eq!(check_replica(Some(&both), Some(&fine), &lala, true), healthy());
        let copied = seen(Role::Secondary, DiskState::Inconsistent, Some(LinkState::SyncTarget));
        assert!(matches!(check_replica(Some(&one), Some(&copied), &lala, true), ProbeOutcome::Doubtful(_)));
        let old = seen(Role::Secondary, DiskState::Consistent, None);
        assert_eq!(
            check_replica(Some(&one), Some(&old), &lala, true),
            unhealthy("the local replica is Outdated")
        );
        let failed = seen(Role::Secondary, DiskState::Failed, None);
        assert_eq!(
            check_replica(Some(&one), Some(&failed), &lala, true),
            unhealthy("the local replica is Failed")
        );
        assert!(matches!(check_replica(None, Some(&old), &lala, true), ProbeOutcome::Doubtful(_)));
    }

    #[test]
    fn a_connected_replica_is_caution_only_if_its_resync_will_follow() {
        let (lala, one) = (ServerName::new("lala"), facts(Some("kiki"), &["kiki"]));
        let check = |role, disk, automatic| {
            check_replica(Some(&one), Some(&seen(role, disk, Some(LinkState::Connected))), &lala, automatic)
        };
        for disk in [DiskState::Consistent, DiskState::Inconsistent] {
            assert!(matches!(check(Role::Secondary, disk, true), ProbeOutcome::Doubtful(_)));
            assert!(matches!(check(Role::Secondary, disk, false), ProbeOutcome::Judged(Err(_))));
            assert!(matches!(check(Role::Primary, disk, true), ProbeOutcome::Judged(Err(_))));
        }
        assert_eq!(check(Role::Secondary, DiskState::Failed, true), unhealthy("the local replica is Failed"));
    }

    #[tokio::test(start_paused = true)]
    async fn a_fault_counts_only_if_it_outlasts_the_grace_period() {
        let usual = MonitorConfig::of_mirror(MonitorKind::MirrorLink, &"data".into(), &[]);
        let short = MonitorConfig { timeout: Duration::from_secs(1), ..usual.clone() };
        for (config, seconds, expected) in
            [(&usual, 2, healthy()), (&usual, 4, unhealthy("cut")), (&short, 2, unhealthy("cut"))]
        {
            let clears = Instant::now() + Duration::from_secs(seconds);
            let probe = || if Instant::now() < clears { unhealthy("cut") } else { healthy() };
            assert_eq!(confirmed(config, probe).await, expected, "a fault of {seconds} s");
        }
    }

    #[test]
    fn a_link_can_be_lost_only_while_the_volume_is_open() {
        let lala = ServerName::new("lala");
        let kiki = ServerName::new("kiki");
        let alone = seen(Role::Secondary, DiskState::Consistent, None);
        assert!(matches!(check_link(Some(&kiki), Some(&alone), &lala), ProbeOutcome::Judged(Err(_))));
        assert_eq!(check_link(None, Some(&alone), &lala), healthy());
        let linked = seen(Role::Secondary, DiskState::Consistent, Some(LinkState::Connected));
        assert_eq!(check_link(Some(&kiki), Some(&linked), &lala), healthy());
        let cut = seen(Role::Primary, DiskState::UpToDate, Some(LinkState::Disconnected));
        assert_eq!(check_link(Some(&kiki), Some(&cut), &kiki), unhealthy("no mirror connection with kiki"));
    }
}
