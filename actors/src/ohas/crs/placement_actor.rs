//! Runs placement and proposes its decisions. Acts only on the Raft leader, once its term is confirmed (R3).
//!
//! Started by `crs`; tracks the groups with a proposal in flight. A restart only starts the failback delays
//! and slot timeouts again: proposals are in the log, and a duplicate decision is refused.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use ractor::{Actor, ActorProcessingErr, ActorRef};
use tasuki_core::{
    ids::Revision,
    internal::placement::{Plan, Timers},
    placement::{
        final_action::WithheldFinalAction,
        plan::{Decision, Input},
        rules, standby, suspension,
    },
    registry::{Author, Command},
    time::Timestamp,
};

use crate::{
    context::{Context, Leadership},
    follow::TaskGuard,
    propose::propose,
    task,
};

#[derive(Debug)]
pub enum PlacementMsg {
    /// The registry, the leadership or the fit servers have changed, or time has passed.
    Look,
    /// A proposal has been answered.
    Done {
        /// The proposal's subject.
        what: String,
        failed: bool,
    },
}

/// Delay before deciding again after a refusal.
const RETRY_DELAY: Duration = Duration::from_millis(10);

pub struct PlacementActor;

pub struct State {
    context: Arc<Context>,
    in_flight: BTreeMap<String, Command>,
    /// Subjects for which a different decision was made while a proposal was in flight.
    superseded: BTreeSet<String>,
    /// The input of the last round, to coalesce bursts of changes.
    last_input: Option<LastInput>,
    /// The withheld final actions already reported.
    withheld: Vec<WithheldFinalAction>,
    timers: Timers,
    _follow: [TaskGuard; 3],
}

impl Actor for PlacementActor {
    type Msg = PlacementMsg;
    type State = State;
    type Arguments = Arc<Context>;

    async fn pre_start(
        &self,
        me: ActorRef<PlacementMsg>,
        context: Arc<Context>,
    ) -> Result<State, ActorProcessingErr> {
        let follow = [
            TaskGuard::changes(context.registry.subscribe(), me.clone(), || PlacementMsg::Look),
            TaskGuard::changes(context.leading.subscribe(), me.clone(), || PlacementMsg::Look),
            TaskGuard::beats(context.born, context.timing().detect, me, || PlacementMsg::Look),
        ];
        Ok(State {
            context,
            in_flight: BTreeMap::new(),
            superseded: BTreeSet::new(),
            last_input: None,
            withheld: Vec::new(),
            timers: Timers::default(),
            _follow: follow,
        })
    }

    async fn handle(
        &self,
        me: ActorRef<PlacementMsg>,
        message: PlacementMsg,
        state: &mut State,
    ) -> Result<(), ActorProcessingErr> {
        if let PlacementMsg::Done { what, failed } = message {
            state.in_flight.remove(&what);
            if !(state.superseded.remove(&what) || failed) {
                return Ok(());
            }
            // A change since the last round brings its own `Look`, which serves all answers until then.
            let revision = state.context.state().revision;
            if state.last_input.as_ref().is_some_and(|seen| seen.revision != revision) {
                return Ok(());
            }
            state.last_input = None;
        }
        let Some(leading) = state.context.leading.borrow().clone() else { return Ok(()) };
        let (registry, now) = (state.context.state(), state.context.ports.clock.now());
        if state.last_input.as_ref().is_some_and(|seen| seen.is_current(registry.revision, &leading, now)) {
            return Ok(());
        }
        let until = now + state.context.timing().detect / 2;
        state.last_input = Some(LastInput { revision: registry.revision, leading: leading.clone(), until });
        let since_start = now.since(leading.since);
        let Leadership { fit, resting, .. } = &leading;
        let (input, wall) = (Input { state: &registry, fit, since_start }, state.context.ports.clock.wall());
        let Plan { decisions, withheld, elapsed, .. } = state.timers.plan(&input, resting, now, wall);
        state.report_withheld(withheld);
        // A decision in flight recurs until it is applied; journal it only once.
        if decisions.iter().any(|decision| !state.in_flight.contains_key(&subject(&decision.command))) {
            state.context.journal.record_round(
                wall,
                &registry,
                fit,
                (resting, elapsed),
                since_start,
                decisions.clone(),
            );
        }
        let over = standby::over(&registry, wall)
            .into_iter()
            .chain(rules::confirmations(&registry, wall))
            .chain(suspension::over(&registry, wall));
        for decision in over.chain(decisions) {
            state.perform(&me, decision);
        }
        Ok(())
    }
}

/// The input of a placement round.
struct LastInput {
    revision: Revision,
    leading: Leadership,
    /// Some decisions wait for time to pass.
    until: Timestamp,
}

impl LastInput {
    fn is_current(&self, revision: Revision, leading: &Leadership, now: Timestamp) -> bool {
        self.revision == revision && self.leading == *leading && now < self.until
    }
}

impl State {
    /// R20: a final action never removes a server that the cluster needs. Each withheld action is reported
    /// once.
    fn report_withheld(&mut self, withheld: Vec<WithheldFinalAction>) {
        for one in withheld.iter().filter(|one| !self.withheld.contains(one)) {
            let object = format!("group/{}", one.group);
            self.context.tell("final-action-withheld", object, one.to_string());
        }
        self.withheld = withheld;
    }

    fn perform(&mut self, me: &ActorRef<PlacementMsg>, decision: Decision) {
        let what = subject(&decision.command);
        if let Some(before) = self.in_flight.get(&what) {
            if *before != decision.command {
                self.superseded.insert(what);
            }
            return;
        }
        self.in_flight.insert(what.clone(), decision.command.clone());
        let (context, me) = (self.context.clone(), me.clone());
        task::spawn(async move {
            let author = Author::Leader(context.me().clone());
            let Decision { command, reason, read } = decision;
            let outcome = propose(&context, author, command, Some(reason), read).await;
            if let Err(error) = &outcome {
                tracing::debug!(%error, "a placement proposal failed; deciding again");
                tokio::time::sleep(RETRY_DELAY).await; // let the conflicting change be applied here first
            }
            let _ = me.cast(PlacementMsg::Done { what, failed: outcome.is_err() });
        });
    }
}

/// One decision at a time for each group; groups do not wait for one another.
fn subject(command: &Command) -> String {
    match command {
        Command::Assign { group, .. } | Command::Release { group, .. } | Command::Finally { group, .. } => {
            group.to_string()
        }
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use tasuki_core::{
        config::Automatic,
        ids::Incarnation,
        internal::added_keys::{AddedKeys as _, GroupKeys},
        registry::{
            level::{KNOWN, SupportedVersion},
            state::{GroupReport, GroupState, Ownership},
        },
        time::WallTime,
    };

    use super::*;
    use crate::mock::{self, Machine};

    #[tokio::test(start_paused = true)]
    async fn r3_only_the_leader_places_groups_and_each_only_once() {
        let context = mock::node(mock::with_a_group(), &Machine::new());
        mock::found(&context).await;
        mock::up(&context, "kiki").await;
        mock::up(&context, "lala").await;
        mock::start(PlacementActor, context.clone()).await;
        let ownership = async || -> Ownership {
            tokio::time::sleep(context.timing().detect * 5).await;
            context.state().groups[&"web".into()].ownership.value.clone()
        };
        assert_eq!(ownership().await.owner, None);
        mock::lead(&context, &["lala"]);
        let first = ownership().await;
        assert_eq!(first.owner, Some("lala".into()), "the lease of its home server is not renewed");
        mock::lead(&context, &["kiki", "lala"]);
        assert_eq!(ownership().await, first, "what runs well stays where it is");
    }

    #[tokio::test(start_paused = true)]
    async fn a_refusal_causes_a_round_only_if_no_change_will() {
        let context = mock::node(mock::with_a_group(), &Machine::new());
        mock::found(&context).await;
        mock::lead(&context, &[]);
        // The test delivers the messages, and the mailbox belongs to an actor that does not lead.
        let me = mock::start(PlacementActor, mock::node(mock::with_a_group(), &Machine::new())).await;
        let mut state = PlacementActor.pre_start(me.clone(), context.clone()).await.expect("it starts");
        let mut last_round = None;
        let mut causes_round = async |message| {
            mock::settle().await;
            PlacementActor.handle(me.clone(), message, &mut state).await.expect("it is handled");
            let round = state.last_input.as_ref().map(|input| input.until);
            std::mem::replace(&mut last_round, round) != round
        };
        let refused = || PlacementMsg::Done { what: "web".to_owned(), failed: true };
        assert!(causes_round(PlacementMsg::Look).await);
        assert!(causes_round(refused()).await);
        mock::up(&context, "kiki").await;
        assert!(!causes_round(refused()).await);
        assert!(causes_round(PlacementMsg::Look).await);
    }

    #[tokio::test(start_paused = true)]
    async fn a_damped_server_is_passed_over_unless_an_operator_moves_the_group_there() {
        let context = mock::node(mock::with_a_group(), &Machine::new());
        mock::found(&context).await;
        mock::up(&context, "kiki").await;
        mock::up(&context, "lala").await;
        mock::start(PlacementActor, context.clone()).await;
        mock::lead(&context, &["kiki", "lala"]);
        context.leading.send_modify(|leading| {
            leading.iter_mut().for_each(|leading| leading.resting = ["kiki".into()].into());
        });
        let owner = async || {
            tokio::time::sleep(context.timing().detect * 5).await;
            context.state().groups[&"web".into()].ownership.value.owner.clone()
        };
        assert_eq!(owner().await, Some("lala".into()), "its home server is damped");
        let (group, to) = ("web".into(), Some("kiki".into()));
        mock::tell(&context, Command::MoveGroup { group, to, force: false }).await.expect("an operator may");
        let epoch = context.state().groups[&"web".into()].ownership.value.epoch;
        let released = Command::Released { group: "web".into(), epoch, server: "lala".into() };
        propose(&context, Author::Server("lala".into()), released, None, Vec::new())
            .await
            .expect("it stopped");
        assert_eq!(owner().await, Some("kiki".into()));
    }

    #[tokio::test(start_paused = true)]
    async fn a_failback_waits_for_its_delay_which_begins_again_with_each_term() {
        let mut config = mock::with_a_group();
        config.groups.values_mut().for_each(|group| group.failback = Automatic::Auto);
        let keys = GroupKeys { failback_delay: Duration::from_secs(100), ..GroupKeys::default() };
        keys.store(&mut config.types, "web");
        let context = mock::node(config, &Machine::new());
        mock::found(&context).await;
        mock::up(&context, "kiki").await;
        mock::up(&context, "lala").await;
        mock::start(PlacementActor, context.clone()).await;
        let after = async |seconds| -> Ownership {
            tokio::time::sleep(Duration::from_secs(seconds)).await;
            context.state().groups[&"web".into()].ownership.value.clone()
        };
        mock::lead(&context, &["lala"]);
        let (epoch, server, state) = (after(20).await.epoch, "lala".into(), GroupState::Online);
        let report = GroupReport { epoch, server, state, resources: BTreeMap::new(), failed: None };
        let online = Command::Report { group: "web".into(), report };
        propose(&context, Author::Server("lala".into()), online, None, Vec::new()).await.expect("it runs");
        for _ in 0..2 {
            mock::lead(&context, &["kiki", "lala"]);
            assert_eq!(after(90).await.release, None);
        }
        assert_eq!(after(20).await.release.and_then(|release| release.to), Some("kiki".into()));
    }

    #[tokio::test(start_paused = true)]
    async fn the_leader_ends_a_standby_that_expired_even_while_there_was_no_leader() {
        let context = mock::node(mock::with_a_group(), &Machine::new());
        mock::found(&context).await;
        mock::up(&context, "kiki").await;
        let (server, incarnation) = (context.me().clone(), Incarnation(1));
        let announce = Command::Announce { server, incarnation, speaks: SupportedVersion::here("1") };
        mock::tell(&context, announce).await.expect("it says what it reads");
        mock::tell(&context, Command::RaiseLevel { level: KNOWN }).await.expect("everybody reads it");
        mock::start(PlacementActor, context.clone()).await;
        let standby = async |seconds: u64| {
            let until = Some(WallTime(context.ports.clock.wall().0 + seconds * 1000));
            let command = Command::ServerStandby { server: "kiki".into(), until, force: false };
            mock::tell(&context, command).await.expect("it is on standby");
        };
        let is_on = || context.state().standby(context.me()).is_some();
        standby(10).await;
        tokio::time::sleep(Duration::from_secs(60)).await;
        assert!(is_on(), "nobody leads");
        mock::lead(&context, &["kiki"]);
        tokio::time::sleep(context.timing().detect * 5).await;
        assert!(!is_on());
        standby(60).await;
        tokio::time::sleep(Duration::from_secs(50)).await;
        assert!(is_on());
        tokio::time::sleep(Duration::from_secs(15)).await;
        assert!(!is_on());
    }
}
