//! Strays and unconfined resources, with all actors of the resource services. This server is kiki.

use std::{collections::BTreeSet, sync::MutexGuard, time::Duration};

use async_trait::async_trait;
use tasuki_core::{
    config::{CheckConfig, OnStray},
    ids::{Epoch, Incarnation},
    registry::{
        Command,
        drift::{Drift, DriftUpdate},
        level::{KNOWN, SupportedVersion},
        state::StartEvent,
    },
};
use tokio::{sync::oneshot, time::sleep};

use super::{drift::MAX_PROBE_WAIT, *};
use crate::{
    mock::{self, Machine},
    ohas::{
        crs::{self, Parts},
        mirrors::{Mirrors, MirrorsHandle},
    },
    ports::{AgentError, ResourceAgent, ResourceRequest, RunStatus},
    supervise::Supervisor,
};

const SECOND: Duration = Duration::from_secs(1);
const NOTHING: [&str; 0] = [];

/// The machine's agent, and an instance that it did not start.
struct Host {
    machine: Arc<Machine>,
    outside: Mutex<Outside>,
}

#[derive(Default)]
struct Outside {
    runs: bool,
    /// The check succeeds whatever runs.
    is_everywhere: bool,
    probes_hang: bool,
    stop_takes: Duration,
}

impl Host {
    fn outside(&self) -> MutexGuard<'_, Outside> {
        self.outside.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[async_trait]
impl ResourceAgent for Host {
    async fn start(
        &self,
        request: &ResourceRequest,
    ) -> Result<Option<oneshot::Receiver<String>>, AgentError> {
        self.machine.start(request).await.map(|_| None)
    }

    async fn stop(&self, request: &ResourceRequest) -> Result<(), AgentError> {
        let time = self.outside().stop_takes;
        sleep(time).await;
        self.outside().runs = false;
        self.machine.stop(request).await
    }

    async fn probe(&self, request: &ResourceRequest) -> Result<RunStatus, AgentError> {
        self.machine.probe(request).await
    }

    async fn is_running_unmanaged(&self, _: &ResourceRequest) -> Result<bool, AgentError> {
        if self.outside().probes_hang {
            std::future::pending::<()>().await;
        }
        let outside = self.outside();
        Ok(outside.runs || outside.is_everywhere)
    }

    fn has_processes(&self, _: &ResourceRequest) -> Option<bool> {
        Some(!self.machine.inner().running.is_empty())
    }

    async fn running(&self) -> Result<BTreeSet<ResourceKey>, AgentError> {
        self.machine.running().await
    }

    async fn clean(&self, group: &GroupName, resource: &ResourceName) -> Result<(), AgentError> {
        self.machine.clean(group, resource).await
    }
}

/// Both servers are up, and nothing places `web`, whose program is a daemon with a check.
async fn kiki(on_stray: Option<OnStray>, outside: Outside) -> (Arc<Context>, Arc<Host>) {
    let mut config = mock::with_a_group();
    for service in config.groups.values_mut().flat_map(|group| group.resources.values_mut()) {
        service.on_stray = on_stray;
        let ResourceKind::Exec(exec) = &mut service.kind else { continue };
        let check = CheckConfig { command: vec!["check".into()], interval: SECOND * 60, timeout: SECOND };
        (exec.wait, exec.stop, exec.check) = (true, Some(vec!["stop".into()]), Some(check));
    }
    let host = Arc::new(Host { machine: Machine::new(), outside: Mutex::new(outside) });
    let context = mock::node_with(config, &host.machine, |ports| ports.agent = host.clone());
    mock::found(&context).await;
    for server in ["kiki", "lala"] {
        mock::up(&context, server).await;
        let (server, incarnation) = (server.into(), Incarnation(1));
        let announce = Command::Announce { server, incarnation, speaks: SupportedVersion::here("1") };
        mock::tell(&context, announce).await.expect("it is up");
    }
    if context.state().level() < KNOWN {
        mock::tell(&context, Command::RaiseLevel { level: KNOWN }).await.expect("both support it");
    }
    context.set_lease(Some(context.ports.clock.now() + SECOND * 3600));
    let parts = Parts::new(MirrorsHandle::new(&context, &Arc::new(Mirrors::default())));
    mock::start(Supervisor, crs::children(&context, &parts)).await;
    sleep(SECOND).await;
    (context, host)
}

async fn assign(context: &Arc<Context>, event: StartEvent) {
    let command = Command::Assign { group: "web".into(), server: "kiki".into(), epoch: Epoch(1), event };
    mock::tell(context, command).await.expect("it is unowned");
    sleep(SECOND).await;
}

async fn lala_finds(context: &Arc<Context>, drift: Option<Drift>) {
    let changes = vec![("web".into(), "service".into(), drift)];
    let update = DriftUpdate { probed: context.state().revision, unprobed: BTreeSet::new(), changes };
    mock::tell(context, Command::ReportDrift { server: "lala".into(), update }).await.expect("it has joined");
    sleep(SECOND).await;
}

fn found(context: &Context) -> Vec<Drift> {
    context.state().drift_of(&"web".into()).map(|found| found.drift).collect()
}

#[tokio::test(start_paused = true)]
async fn a_first_start_waits_for_the_probes_and_for_the_end_of_a_stray() {
    let (context, host) = kiki(None, Outside::default()).await;
    assign(&context, StartEvent::Start).await;
    lala_finds(&context, Some(Drift::Stray)).await;
    sleep(MAX_PROBE_WAIT * 10).await;
    assert_eq!(host.machine.done(), NOTHING);
    lala_finds(&context, None).await;
    assert_eq!(host.machine.done(), ["start service"]);
}

#[tokio::test(start_paused = true)]
async fn the_wait_for_a_silent_server_is_bounded() {
    let (context, host) = kiki(None, Outside::default()).await;
    assign(&context, StartEvent::Start).await;
    assert_eq!(host.machine.done(), NOTHING);
    sleep(MAX_PROBE_WAIT).await;
    assert_eq!(host.machine.done(), ["start service"]);
}

#[tokio::test(start_paused = true)]
async fn a_failover_waits_for_no_probe() {
    let (context, host) = kiki(None, Outside { probes_hang: true, ..Outside::default() }).await;
    assign(&context, StartEvent::Failover).await;
    assert_eq!(host.machine.done(), ["start service"]);
}

#[tokio::test(start_paused = true)]
async fn a_check_that_succeeds_on_every_server_does_not_block_the_start() {
    let (context, host) = kiki(None, Outside { is_everywhere: true, ..Outside::default() }).await;
    lala_finds(&context, Some(Drift::Stray)).await;
    assign(&context, StartEvent::Start).await;
    assert_eq!(host.machine.done(), ["stop service", "start service"]);
}

#[tokio::test(start_paused = true)]
async fn a_stray_is_reported_and_replaced_when_its_server_gets_the_group() {
    let (context, host) = kiki(None, Outside { runs: true, ..Outside::default() }).await;
    assert_eq!((found(&context), host.machine.done().len()), (vec![Drift::Stray], 0));
    assign(&context, StartEvent::Failover).await;
    assert_eq!(host.machine.done(), ["stop service", "start service"]);
    assert!(context.state().alerts.lasting.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_start_does_not_overlap_the_stop_of_a_stray() {
    let outside = Outside { runs: true, stop_takes: SECOND * 30, ..Outside::default() };
    let (context, host) = kiki(Some(OnStray::Stop), outside).await;
    assign(&context, StartEvent::Failover).await;
    sleep(SECOND * 90).await;
    assert_eq!(host.machine.done(), ["stop service", "start service"]);
}

#[tokio::test(start_paused = true)]
async fn a_daemon_outside_its_cgroup_is_restarted_once_and_then_reported() {
    let (context, host) = kiki(None, Outside::default()).await;
    assign(&context, StartEvent::Failover).await;
    lala_finds(&context, None).await;
    assert_eq!(host.machine.done(), ["start service"]);
    let restart_by_hand = async || {
        host.machine.kill("web", "service");
        host.outside().runs = true;
        sleep(SECOND * 30).await;
    };
    restart_by_hand().await;
    assert_eq!(host.machine.done(), ["stop service", "start service"]);
    assert_eq!(found(&context), []);
    assert!(context.state().groups[&"web".into()].failures.value.history.is_empty());
    restart_by_hand().await;
    assert_eq!((found(&context), host.machine.done().len()), (vec![Drift::Unconfined], 0));
}
