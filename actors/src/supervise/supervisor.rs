//! The supervisor actor. ractor provides supervision events, but no restart strategies.

use std::{sync::Arc, time::Duration};

use ractor::{Actor, ActorCell, ActorProcessingErr, ActorRef, RpcReplyPort, SpawnErr, SupervisionEvent};

use super::{Child, Intensity, Slot, StartStats, Started, Window};
use crate::ports::Clock;

/// Which children are restarted when one ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Strategy {
    /// Only that child.
    OneForOne,
    /// That child and all later ones.
    RestForOne,
}

pub struct SupervisorSpec {
    /// For logs.
    pub name: String,
    pub strategy: Strategy,
    pub limit: Intensity,
    /// The children, in order of start.
    pub children: Vec<Child>,
    /// For the restart limit.
    pub clock: Arc<dyn Clock>,
    /// Receives the supervisor's address, if children are added and removed dynamically.
    pub slot: Option<Slot<SupervisorMsg>>,
}

pub enum SupervisorMsg {
    /// Adds a child, unless one of that name exists.
    Add(Child),
    /// Stops and removes a child.
    Remove(String),
    /// Retries a failed start.
    Retry(String),
    /// Requests the live subtree.
    Tree(RpcReplyPort<TreeNode>),
}

/// One actor in the live tree.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TreeNode {
    pub name: String,
    pub running: bool,
    pub life: StartStats,
    pub children: Vec<TreeNode>,
}

impl TreeNode {
    /// The tree as indented text.
    #[must_use]
    pub fn render(&self) -> String {
        fn walk(node: &TreeNode, depth: usize, out: &mut String) {
            let mark = if node.running { "" } else { " (not running)" };
            out.push_str(&format!("{}{}{mark}\n", "  ".repeat(depth), node.name));
            for child in &node.children {
                walk(child, depth + 1, out);
            }
        }
        let mut out = String::new();
        walk(self, 0, &mut out);
        out
    }
}

pub struct Supervisor;

pub struct State {
    name: String,
    strategy: Strategy,
    limit: Intensity,
    window: Window,
    clock: Arc<dyn Clock>,
    stats: StartStats,
    children: Vec<Row>,
}

/// A child's specification and current state.
struct Row {
    child: Child,
    started: Option<Started>,
    stats: StartStats,
}

impl Row {
    fn new(child: Child) -> Self {
        Self { child, started: None, stats: StartStats::default() }
    }

    async fn start(&mut self, parent: ActorCell, clock: &dyn Clock) -> Result<(), SpawnErr> {
        let began = clock.now();
        self.started = Some((self.child.start)(parent).await?);
        self.stats.record_start(began, clock);
        Ok(())
    }
}

/// Retry delay after a failed start.
const RETRY_DELAY: Duration = Duration::from_millis(200);

impl Actor for Supervisor {
    type Msg = SupervisorMsg;
    type State = State;
    type Arguments = SupervisorSpec;

    async fn pre_start(
        &self,
        me: ActorRef<SupervisorMsg>,
        spec: SupervisorSpec,
    ) -> Result<State, ActorProcessingErr> {
        // Set before the children start, so that an `Add` sent meanwhile is queued and not lost.
        if let Some(slot) = &spec.slot {
            slot.set(me.clone());
        }
        let began = spec.clock.now();
        let (mut children, mut stats) = (Vec::new(), StartStats::default());
        for child in spec.children {
            let mut row = Row::new(child);
            row.start(me.get_cell(), &*spec.clock).await?;
            children.push(row);
        }
        stats.record_start(began, &*spec.clock);
        Ok(State {
            name: spec.name,
            strategy: spec.strategy,
            limit: spec.limit,
            window: Window::default(),
            clock: spec.clock,
            stats,
            children,
        })
    }

    async fn handle(
        &self,
        me: ActorRef<SupervisorMsg>,
        message: SupervisorMsg,
        state: &mut State,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            SupervisorMsg::Add(child) => {
                if !state.children.iter().any(|row| row.child.name == child.name) {
                    state.children.push(Row::new(child));
                    let last = state.children.len() - 1;
                    state.start(&me, last).await?;
                }
            }
            SupervisorMsg::Remove(name) => {
                if let Some(at) = state.children.iter().position(|row| row.child.name == name)
                    && let Some(started) = state.children.remove(at).started
                {
                    started.cell.stop(None);
                }
            }
            SupervisorMsg::Retry(name) => {
                let waiting = |row: &Row| row.child.name == name && row.started.is_none();
                if let Some(at) = state.children.iter().position(waiting) {
                    state.start(&me, at).await?;
                }
            }
            SupervisorMsg::Tree(reply) => {
                let mut nodes = Vec::new();
                for row in &state.children {
                    nodes.push(node_of(row).await);
                }
                let (name, stats) = (state.name.clone(), state.stats.clone());
                let node = TreeNode { name, running: true, life: stats, children: nodes };
                let _ = reply.send(node); // the caller may be gone
            }
        }
        Ok(())
    }

    async fn handle_supervisor_evt(
        &self,
        me: ActorRef<SupervisorMsg>,
        event: SupervisionEvent,
        state: &mut State,
    ) -> Result<(), ActorProcessingErr> {
        let (who, why) = match event {
            SupervisionEvent::ActorTerminated(who, _, why) => (who, why.unwrap_or_else(|| "ended".into())),
            SupervisionEvent::ActorFailed(who, why) => (who, why.to_string()),
            _ => return Ok(()),
        };
        state.child_ended(&me, &who, &why).await
    }
}

impl State {
    async fn child_ended(
        &mut self,
        me: &ActorRef<SupervisorMsg>,
        who: &ActorCell,
        why: &str,
    ) -> Result<(), ActorProcessingErr> {
        let is =
            |started: &Option<Started>| started.as_ref().is_some_and(|s| s.cell.get_id() == who.get_id());
        // Ignore a child that was removed, or that this supervisor stopped itself.
        let Some(at) = self.children.iter().position(|row| is(&row.started)) else { return Ok(()) };
        self.children[at].started = None;
        self.children[at].stats.record_stop(&*self.clock);
        tracing::warn!(supervisor = %self.name, child = %self.children[at].child.name, why, "restarting a child");
        if !self.window.allows(self.limit, self.clock.now()) {
            let (restarts, within) = (self.limit.restarts, self.limit.within);
            return Err(format!("{}: more than {restarts} restarts within {within:?}", self.name).into());
        }
        let range = match self.strategy {
            Strategy::OneForOne => at..at + 1,
            Strategy::RestForOne => at..self.children.len(),
        };
        for index in range.clone().rev() {
            if let Some(started) = self.children[index].started.take() {
                let _ = started.cell.stop_and_wait(None, Some(Duration::from_secs(2))).await;
            }
        }
        for index in range {
            self.start(me, index).await?;
        }
        Ok(())
    }

    async fn start(&mut self, me: &ActorRef<SupervisorMsg>, index: usize) -> Result<(), ActorProcessingErr> {
        let row = &mut self.children[index];
        match row.start(me.get_cell(), &*self.clock).await {
            Ok(()) => {}
            Err(error) => {
                let child = &row.child;
                tracing::warn!(supervisor = %self.name, child = %child.name, %error, "a child did not start");
                if !self.window.allows(self.limit, self.clock.now()) {
                    return Err(error.into());
                }
                let name = child.name.clone();
                drop(me.send_after(RETRY_DELAY, move || SupervisorMsg::Retry(name)));
            }
        }
        Ok(())
    }
}

async fn node_of(row: &Row) -> TreeNode {
    let Row { child, started, stats } = row;
    let (name, stats) = (child.name.clone(), stats.clone());
    let leaf = TreeNode { name, running: started.is_some(), life: stats, children: Vec::new() };
    let Some(supervisor) = started.as_ref().and_then(|started| started.supervisor.as_ref()) else {
        return leaf;
    };
    let asked = supervisor.call(SupervisorMsg::Tree, Some(Duration::from_secs(1))).await;
    match asked {
        Ok(ractor::rpc::CallResult::Success(node)) => TreeNode { name: leaf.name, life: leaf.life, ..node },
        _ => TreeNode { running: false, ..leaf },
    }
}
