//! Reconciles Raft's membership with the joined servers, and the two-node tie-break record with the
//! membership. Acts only on the leader.
//!
//! Started by the registry's supervisor. A restart loses nothing.

use std::{sync::Arc, time::Duration};

use ractor::{Actor, ActorProcessingErr, ActorRef};
use tasuki_core::{
    ids::{Revision, Term},
    internal::alerting::TieBreakReports,
    membership::{
        roster::{self, RecordReading, TieBreakProblem},
        voters::Absences,
    },
    registry::{Author, Command, Key, level::next_level},
    time::Timestamp,
};
use tokio::task::JoinHandle;

use super::{
    desired_voters::{joined, wanted},
    members_step::{Step, StepResult},
    raft_actor::member_of,
    raft_node::RaftNode,
    record::Reading,
    register,
};
use crate::{
    context::Context,
    follow::{Alarm, TaskGuard, until_beat},
    propose::propose,
    task,
};

#[derive(Debug)]
pub enum MembersMsg {
    /// Reconciles, making at most one change.
    Look,
    Done(Box<StepResult>),
}

pub struct MembersActor;

pub struct State {
    context: Arc<Context>,
    /// The change in progress. It is aborted with this actor, because it may wait for a lost quorum while it
    /// holds Raft and the store.
    step: Option<JoinHandle<()>>,
    absences: Absences,
    /// The last read of the tie-break record, and its time.
    reading: Option<(Reading, Timestamp)>,
    record_reports: TieBreakReports,
    /// Armed while this server leads.
    retry: Alarm,
    _follow: [TaskGuard; 3],
}

impl Drop for State {
    fn drop(&mut self) {
        if let Some(step) = &self.step {
            step.abort();
        }
    }
}

/// Interval between reads of a healthy record, in multiples of `detect`.
const REREAD_INTERVAL_DETECTS: u32 = 10;

impl Actor for MembersActor {
    type Msg = MembersMsg;
    type State = State;
    type Arguments = Arc<Context>;

    async fn pre_start(
        &self,
        me: ActorRef<MembersMsg>,
        context: Arc<Context>,
    ) -> Result<State, ActorProcessingErr> {
        let follow = [
            TaskGuard::changes(context.registry.subscribe(), me.clone(), || MembersMsg::Look),
            TaskGuard::changes(context.leading.subscribe(), me.clone(), || MembersMsg::Look),
            TaskGuard::changes(context.raft_status.subscribe(), me.clone(), || MembersMsg::Look),
        ];
        let again = Alarm::of(me, || MembersMsg::Look);
        again.set(Some(Duration::ZERO));
        Ok(State {
            context,
            step: None,
            absences: Absences::default(),
            reading: None,
            record_reports: TieBreakReports::default(),
            retry: again,
            _follow: follow,
        })
    }

    async fn handle(
        &self,
        me: ActorRef<MembersMsg>,
        message: MembersMsg,
        state: &mut State,
    ) -> Result<(), ActorProcessingErr> {
        if let MembersMsg::Done(done) = message {
            state.on_step_done(*done);
            return Ok(());
        }
        let leading = state.context.leading.borrow().as_ref().map(|leading| leading.term);
        let raft = state.context.raft.borrow().clone();
        let Some(term) = leading else {
            // These are valid for one leadership only.
            (state.absences, state.reading, state.record_reports) = Default::default();
            return Ok(());
        };
        // Aligned with every second round, to avoid an extra wake-up.
        state.retry.set(Some(until_beat(state.context.born, state.context.timing().beat * 4)));
        if let Some(raft) = raft.filter(|_| state.step.is_none())
            && let Some(step) = state.next_step(&me, &raft, term)
        {
            if let Some(text) = step.text() {
                state.context.tell("raft-members", "cluster", text);
            }
            let (context, reading) = (state.context.clone(), state.reading.clone());
            state.step = Some(task::spawn(async move {
                let done = step.perform(&context, &raft, reading, term).await;
                let _ = me.cast(MembersMsg::Done(Box::new(done)));
            }));
        }
        Ok(())
    }
}

impl State {
    fn on_step_done(&mut self, on_step_done: StepResult) {
        self.step = None;
        if let Some(reading) = on_step_done.reading {
            self.reading = Some((reading, self.context.ports.clock.now()));
        }
        if let Err(error) = on_step_done.outcome {
            tracing::debug!(error, "Raft membership change failed; retrying");
            self.reading = None;
        }
    }

    /// The cached read of the record. It expires, so that a lost record is noticed.
    fn cached_record(&self, location: Option<&str>, now: Timestamp, term: Term) -> RecordReading {
        let detect = self.context.timing().detect;
        let has_rejoined = roster::abandonment(&self.context.state()).is_some();
        let known = self.reading.as_ref().filter(|(reading, at)| {
            let unknown = matches!(reading.found, RecordReading::Unknown(_));
            let max_age = if unknown || has_rejoined { detect } else { detect * REREAD_INTERVAL_DETECTS };
            Some(reading.place.as_str()) == location && reading.term == term && now.since(*at) < max_age
        });
        known.map_or(RecordReading::NotRead, |(reading, _)| reading.found.clone())
    }

    /// Commits [`roster::abandonment`] as the step in progress, unless the note has changed since `noted`.
    fn abandon_record(&mut self, me: &ActorRef<MembersMsg>, command: Command, noted: Revision) {
        let (context, me) = (self.context.clone(), me.clone());
        self.step = Some(task::spawn(async move {
            let (author, read) = (Author::Leader(context.me().clone()), vec![(Key::TieBreak, noted)]);
            let outcome = propose(&context, author, command, None, read).await;
            let outcome = outcome.map(drop).map_err(|error| error.to_string());
            let _ = me.cast(MembersMsg::Done(Box::new(StepResult { outcome, reading: None })));
        }));
    }

    fn next_step(&mut self, me: &ActorRef<MembersMsg>, raft: &RaftNode, term: Term) -> Option<Step> {
        let (context, registry) = (self.context.clone(), self.context.state());
        let members = raft.members();
        let joined = joined(&registry);
        for (id, name) in &joined {
            if !members.iter().any(|(known, ..)| known == id) {
                return Some(Step::Listen(*id, member_of(&registry.config()?, name)));
            }
        }
        let wanted = wanted(&context, &registry, raft, &members, &mut self.absences);
        let now = context.ports.clock.now();
        let location = register::place(&context, &registry);
        let name = location.as_ref().map(|(name, _)| name.as_str());
        let (last, found) = (raft.voters()?, self.cached_record(name, now, term));
        let step = roster::next_step(&roster::Input {
            me: context.options.raft_id,
            lineage: registry.lineage.as_ref()?,
            configs: &last.configs,
            number: last.number,
            committed: last.committed,
            wanted: &wanted,
            place: name,
            found: &found,
            note: registry.tie_break.as_ref().map(|note| &note.value),
        });
        if let (Err(TieBreakProblem::Lost(_)), Some(command)) = (&step, roster::abandonment(&registry)) {
            self.abandon_record(me, command, registry.revision_of(&Key::TieBreak));
            return None;
        }
        let problem = step.as_ref().err().filter(|_| location.is_some());
        if (found != RecordReading::NotRead || location.is_none())
            && let Some(health) = self.record_reports.on_read(&registry, problem, now)
        {
            match health {
                Ok(()) => context.tell("tie-break-fine", "cluster", "the tie-break record is healthy again"),
                Err(text) => context.tell("tie-break-trouble", "cluster", format!("TSK-1781: {text}")),
            }
        }
        if let Ok(Some(step)) = step {
            return Some(Step::Roster(step, location, last.number));
        }
        let gone = members.iter().find(|(id, _, votes)| !votes && !joined.contains_key(id));
        match gone {
            Some((id, member, _)) => Some(Step::Forget(*id, member.server.clone())),
            None => next_level(&registry).map(|(level, read)| Step::Raise(level, read)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mock::{self, Machine};

    #[tokio::test(start_paused = true)]
    async fn a_server_that_joins_receives_the_registry_and_votes_once_it_has_it() {
        let context = mock::node(mock::with_a_group(), &Machine::new());
        mock::found(&context).await;
        mock::start(MembersActor, context.clone()).await;
        mock::up(&context, "lala").await;
        let members = async || {
            tokio::time::sleep(context.timing().detect * 5).await;
            let status = context.raft_status.borrow().clone();
            (status.voters, status.learners)
        };
        assert_eq!(members().await, (vec!["kiki".into()], Vec::new()), "this server does not lead yet");
        mock::lead(&context, &["kiki"]);
        assert_eq!(members().await, (vec!["kiki".into()], vec!["lala".into()]), "it does not answer");
    }
}
