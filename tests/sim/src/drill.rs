//! Drills, with the product's plan, progress and conductor. This module stands in for the command that conducts one,
//! and for the part of the node that injects its fault (`node/src/drill.rs`).

use std::{collections::BTreeSet, time::Duration};

use tasuki_actors::NodeHandle;
use tasuki_core::{
    drill::{
        conductor::{Conductor, DrillAction, DrillProblem, Observation},
        plan::{DrillPlan, DrillRequest, plan},
        progress::progress,
        record::{Drill, DrillFault, DrillStep},
    },
    ids::{GroupName, Revision},
    placement::forecast::ClusterSnapshot,
    registry::{Author, Command, State as Registry},
};
use tasuki_system::guard::decide::Event as GuardEvent;
use tokio::sync::oneshot;

use super::{
    driver::Driver,
    faults::{pair, tell},
    machine::MachineState,
    operations::owner,
    rng::SeededRng,
    world::World,
};

/// The drill's `--timeout`: short, so that one that cannot finish makes room for another within the run.
const TIMEOUT: Duration = Duration::from_secs(10);
const POLL_MS: u64 = 50;
/// The owner's pause before it asks to inject the fault.
const LEAD_TIME: Duration = Duration::from_millis(200);
const FAULTS: [DrillFault; 4] = [DrillFault::Move, DrillFault::Service, DrillFault::Kill, DrillFault::Cut];

/// How a drill ended.
#[derive(Debug)]
pub(super) enum DrillOutcome {
    /// Its plan or its first command was refused.
    NotBegun,
    /// The command lost its node, and left the record to expire.
    Abandoned,
    Ended(Option<DrillProblem>),
}

type OnEnd = Box<dyn FnOnce(&mut Driver, DrillOutcome)>;

/// The command that conducts a drill.
struct Client {
    at: usize,
    incarnation: u64,
    group: GroupName,
    ended: OnEnd,
}

/// Begins a drill with a random fault, through a server that does not own the group.
pub(super) fn begin(
    driver: &mut Driver,
    dice: &mut SeededRng,
    group: GroupName,
    ended: impl FnOnce(&mut Driver, DrillOutcome) + 'static,
) {
    let (one, other) = pair(driver, dice);
    let at = if owner(driver, &group) == Some(one) { other } else { one };
    let fault = dice.pick(&FAULTS).copied().unwrap_or(DrillFault::Move);
    let (Some(node), Some(host)) = (driver.node(at), &driver.hosts[at]) else {
        return ended(driver, DrillOutcome::NotBegun);
    };
    let (status, now) = (node.status(), driver.world.state().wall(at));
    let snapshot = ClusterSnapshot {
        at: now,
        voters: status.raft.voters.into_iter().collect(),
        ..ClusterSnapshot::of(Registry::clone(&node.state()))
    };
    let request = DrillRequest { group: group.clone(), fault, client: status.server, timeout: TIMEOUT };
    // No link counts as broken, so a drill may begin in a fault that the registry does not show yet.
    let plan = match plan(&snapshot, &BTreeSet::new(), &request) {
        Ok(plan) => plan,
        Err(refusal) => {
            driver.world.state().say(&format!("operator: no {fault} drill of {group}: {refusal}"));
            return ended(driver, DrillOutcome::NotBegun);
        }
    };
    let command = plan.command(now, TIMEOUT);
    driver.world.state().say(&format!("operator: {command}"));
    let (reply, id) = oneshot::channel();
    host.spawn(async move {
        if let Ok(accepted) = node.propose(Author::Operator("sim".into()), command, None, Vec::new()).await {
            let _ = reply.send(accepted.revision);
        }
    });
    let incarnation = driver.world.state().machines[at].incarnation;
    await_record(driver, Client { at, incarnation, group, ended: Box::new(ended) }, plan, id);
}

fn await_record(driver: &mut Driver, client: Client, plan: DrillPlan, mut id: oneshot::Receiver<Revision>) {
    match id.try_recv() {
        Ok(id) => conduct(driver, client, id, Conductor::new(&plan, TIMEOUT, driver.now() / 1_000_000)),
        Err(oneshot::error::TryRecvError::Empty) => {
            driver.later(POLL_MS, move |driver| await_record(driver, client, plan, id));
        }
        Err(oneshot::error::TryRecvError::Closed) => (client.ended)(driver, DrillOutcome::NotBegun),
    }
}

fn conduct(driver: &mut Driver, client: Client, id: Revision, mut conductor: Conductor) {
    let is_same = driver.world.state().machines[client.at].incarnation == client.incarnation;
    let Some(registry) = driver.node(client.at).filter(|_| is_same).map(|node| node.state()) else {
        return (client.ended)(driver, DrillOutcome::Abandoned);
    };
    let step = |step| Command::Drill { group: client.group.clone(), step };
    if let Some(drill) = registry.drill.as_ref().filter(|drill| drill.id == id) {
        let (progress, now_ms) = (progress(&registry, drill, &BTreeSet::new()), driver.now() / 1_000_000);
        match conductor.on(Observation { now_ms, progress: &progress, answered_ms: now_ms, interrupts: 0 }) {
            DrillAction::Wait => {}
            DrillAction::Abort => tell(driver, client.at, step(DrillStep::Abort { id })),
            DrillAction::MoveBack(groups) => {
                if let Some(one) = progress.groups.into_iter().find(|one| groups.contains(&one.group)) {
                    let command = Command::MoveGroup { group: one.group, to: Some(one.home), force: false };
                    tell(driver, client.at, command);
                }
            }
            DrillAction::End { restore } => {
                driver.world.state().say(&format!("operator: the drill's problem: {:?}", conductor.problem));
                tell(driver, client.at, step(DrillStep::End { id, restore }));
                return (client.ended)(driver, DrillOutcome::Ended(conductor.problem));
            }
        }
    } else if registry.revision >= id {
        return (client.ended)(driver, DrillOutcome::Abandoned);
    }
    driver.later(POLL_MS, move |driver| conduct(driver, client, id, conductor));
}

/// Follows a node's registry, and injects the faults that are meant for its server. A `service` fault needs no end:
/// every simulated resource is supervised.
pub(super) async fn inject_faults(node: NodeHandle, world: World, at: usize) {
    let server = world.state().machines[at].name.clone();
    let (mut registry, mut handled) = (node.watch(), Revision(0));
    loop {
        let is_due = |drill: &Drill| {
            drill.id != handled && drill.server == server && drill.awaits_injection(world.state().wall(at))
        };
        let due = registry.wait_for(|state| state.drill.as_ref().is_some_and(is_due));
        let Some(drill) = due.await.ok().and_then(|state| state.drill.clone()) else { return };
        handled = drill.id;
        tokio::time::sleep(LEAD_TIME).await;
        let group = node.state().original_name(&drill.group).clone();
        let mut services: Vec<_> = world.state().machines[at].running.keys().cloned().collect();
        services.retain(|(of, _)| *of == group && drill.fault == DrillFault::Service);
        let killed = services.iter().map(|(_, resource)| resource.clone()).collect();
        let command = Command::Drill { group: drill.group, step: DrillStep::Inject { id: drill.id, killed } };
        if node.propose(Author::Server(server.clone()), command, None, Vec::new()).await.is_err() {
            continue;
        }
        let mut state = world.state();
        state.say(&format!("FAULT {server} injects the drill's fault: {}", drill.fault));
        services.iter().for_each(|which| state.kill_service(at, which));
        let machine = &mut state.machines[at];
        if drill.fault.loses_server() {
            machine.silent_until = machine.now() + Duration::from_millis(drill.lasts_ms);
        }
        if let Some(guard) = machine.guard.as_mut().filter(|_| drill.fault == DrillFault::Kill) {
            guard.inbox.push_back(GuardEvent::AskedToStandDown { why: "a drill".into() });
        }
    }
}

impl MachineState {
    /// Whether a drill keeps it from the other members, a witness included. No node starts meanwhile.
    #[must_use]
    pub fn is_silenced(&self) -> bool {
        self.now() < self.silent_until
    }
}
