//! The entry point for registry writes and linearizable reads: finds the leader and forwards to it.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use futures::future::BoxFuture;
use tasuki_core::{
    ids::{Lineage, ProposalId, RaftId, Revision, ServerName, Term},
    planted::{self, Planted},
    reason::Reason,
    registry::{Author, Command, Key, Proposal, Reply, State, level},
};

use crate::{
    context::Context,
    ohas::registry::raft_node::{FromLeader, LIMIT, RaftNode, ToLeader},
    ports::{PeerError, PeerMethod},
    status::{Accepted, RegistryError},
};

/// Retry interval while there is no leader, as during an election.
const RETRY_INTERVAL: Duration = Duration::from_millis(10);
/// The longest pause between repetitions of a proposal, each of which may add an entry to the log.
const MAX_REPEAT_INTERVAL: Duration = Duration::from_millis(200);

/// Proposes a command and waits until it is applied on the leader.
///
/// # Errors
/// When it is refused, there is no quorum, or the outcome is unknown. In the last case it may still be
/// applied, so the caller must read before retrying (R13).
pub fn propose(
    context: &Arc<Context>,
    author: Author,
    command: Command,
    reason: Option<Reason>,
    read: Vec<(Key, Revision)>,
) -> BoxFuture<'_, Result<Accepted, RegistryError>> {
    Box::pin(async move {
        let _turn = context.turns.take(&command).await;
        // A leader's decision is bound to its term and must not be forwarded to the next leader (R3, R4).
        let term = match &author {
            Author::Leader(_) if !planted::is(Planted::OldDecisions) => Some(leading_term(context)?),
            _ => None,
        };
        let lineage = match command {
            Command::Initialise { .. } => None,
            _ => Some(lineage(context).await?),
        };
        // Check the feature level here too, so that an older leader is not sent a command that it cannot read.
        let (needs, state) = (level::needs(&command, reason.as_ref()), context.state());
        if needs > state.level() {
            return Err(RegistryError::Refused(state.not_yet(needs)));
        }
        drop(state); // while it is held, applying a change must clone the registry
        let at = context.ports.clock.wall();
        let proposal = Proposal { id: None, author, at, lineage, read, reason, command };
        // Boxed, because thousands of proposals may be waiting for their turn.
        let answer = match term {
            Some(term) => {
                let raft = context.raft.borrow().clone();
                let raft = raft.ok_or_else(|| RegistryError::NoQuorum("the registry is starting".into()))?;
                Box::pin(raft.propose_in_term(term, proposal, LIMIT)).await
            }
            None => {
                // The request's id deduplicates on one leader, the proposal's id across leaders.
                let id = rand::random();
                let proposal = Proposal { id: Some(ProposalId(id)), ..proposal };
                let request = ToLeader::Propose { id, proposal: Box::new(proposal) };
                Box::pin(ask_leader(context, request)).await?
            }
        };
        match answer {
            FromLeader::Reply(reply) => match *reply {
                Reply::Applied { revision, raft_id } => Ok(Accepted { revision, raft_id }),
                Reply::Refused(refusal) => Err(RegistryError::Refused(refusal)),
            },
            FromLeader::Failed(why) => Err(RegistryError::NoQuorum(why)),
            FromLeader::Unclear(why) => Err(RegistryError::Unclear(why)),
            other => Err(RegistryError::Unclear(format!("the leader answered {other:?}"))),
        }
    })
}

/// Repeats an idempotent proposal while its outcome is unknown, as after a broken connection, for up to [`LIMIT`].
pub async fn repeat_if_unclear<T, F>(mut attempt: impl FnMut() -> F) -> Result<T, RegistryError>
where
    F: Future<Output = Result<T, RegistryError>>,
{
    let (began, mut pause) = (tokio::time::Instant::now(), RETRY_INTERVAL);
    loop {
        match attempt().await {
            Err(RegistryError::Unclear(_)) if began.elapsed() < LIMIT => {}
            outcome => return outcome,
        }
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(MAX_REPEAT_INTERVAL);
    }
}

/// The term in which this server currently leads.
fn leading_term(context: &Context) -> Result<Term, RegistryError> {
    let leading = context.leading.borrow();
    let term = leading.as_ref().map(|leading| leading.term);
    term.ok_or_else(|| RegistryError::NoQuorum("this server is not the leader".into()))
}

/// The cluster ID, which every command carries (R24). A newly started node waits until it has read it.
async fn lineage(context: &Context) -> Result<Lineage, RegistryError> {
    let mut registry = context.registry.subscribe();
    let known = registry.wait_for(|state| state.lineage.is_some());
    let state = tokio::time::timeout(LIMIT, known).await;
    let lineage = state.ok().and_then(Result::ok).and_then(|state| state.lineage.clone());
    lineage.ok_or_else(|| RegistryError::NoQuorum("the registry has not been read here yet".into()))
}

/// A linearizable read of the registry (ReadIndex, R11).
///
/// # Errors
/// When no quorum answers in time. The outcome is never unknown, because a read changes nothing.
pub fn read(context: &Arc<Context>) -> BoxFuture<'_, Result<Arc<State>, RegistryError>> {
    Box::pin(async move {
        let index = match ask_leader(context, ToLeader::ReadIndex).await {
            Ok(FromLeader::Index(index)) => index,
            Ok(FromLeader::Failed(why) | FromLeader::Unclear(why)) => return Err(read_error(&why)),
            Ok(other) => return Err(read_error(&format!("the leader answered {other:?}"))),
            Err(error) => return Err(into_read_error(error)),
        };
        let mut applied = context.applied.subscribe();
        let reached = tokio::time::timeout(LIMIT, applied.wait_for(|applied| *applied >= index)).await;
        match reached {
            Ok(Ok(_)) => Ok(context.state()),
            _ => Err(read_error("this server is lagging behind the leader")),
        }
    })
}

/// Like [`read`], for a client. It tries again for up to [`LIMIT`] in all, because a broken connection to a lost leader,
/// or one unanswered round of heartbeats, does not show that the cluster has no quorum.
pub(crate) async fn read_patiently(context: &Arc<Context>) -> Result<Arc<State>, RegistryError> {
    let deadline = tokio::time::Instant::now() + LIMIT;
    let mut outcome = read(context).await;
    while outcome.is_err() {
        let again = async {
            tokio::time::sleep(MAX_REPEAT_INTERVAL).await;
            read(context).await
        };
        let Ok(later) = tokio::time::timeout_at(deadline, again).await else { break };
        outcome = later;
    }
    outcome
}

fn read_error(why: &str) -> RegistryError {
    RegistryError::NoQuorum(format!("this cannot be read now ({why})"))
}

/// Maps an error for a read, which cannot have an unknown outcome.
fn into_read_error(error: RegistryError) -> RegistryError {
    match error {
        RegistryError::NoQuorum(why) | RegistryError::Unclear(why) => read_error(&why),
        refused @ RegistryError::Refused(_) => refused,
    }
}

async fn ask_leader(context: &Arc<Context>, request: ToLeader) -> Result<FromLeader, RegistryError> {
    // A request is outstanding, and may still take effect.
    let asked = AtomicBool::new(false);
    // So may a request that was abandoned for the next leader.
    let given_up = AtomicBool::new(false);
    let asking = async {
        let mut hint: Option<RaftId> = None;
        loop {
            let answer = ask_once(context, &request, &mut hint, (&asked, &given_up)).await?;
            asked.store(given_up.load(Ordering::Relaxed), Ordering::Relaxed);
            match answer {
                Some(FromLeader::Failed(why)) if given_up.load(Ordering::Relaxed) => {
                    return Ok(FromLeader::Unclear(why));
                }
                Some(answer) => return Ok(answer),
                None => {}
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    };
    // A large request's longer timeout applies only once a leader has received it.
    let unsent_timeout = async {
        tokio::time::sleep(LIMIT).await;
        if asked.load(Ordering::Relaxed) {
            std::future::pending().await
        }
    };
    tokio::select! {
        biased;
        answer = asking => answer,
        () = unsent_timeout => Err(RegistryError::NoQuorum("no leader was found in time".into())),
        () = tokio::time::sleep(request.patience()) => {
            Err(RegistryError::Unclear("the leader did not answer in time".into()))
        }
    }
}

/// Sends the request to the presumed leader. `None` means retry: it definitely failed, or that server was
/// deposed and does not answer. Retrying at the next leader is safe, because proposals are deduplicated by
/// id.
async fn ask_once(
    context: &Arc<Context>,
    request: &ToLeader,
    hint: &mut Option<RaftId>,
    (asked, given_up): (&AtomicBool, &AtomicBool),
) -> Result<Option<FromLeader>, RegistryError> {
    let Some(raft) = context.raft.borrow().clone() else { return Ok(None) };
    let me = context.options.raft_id;
    let to = match hint.take() {
        Some(hint) => Some(hint),
        None => leader(context, &raft),
    };
    let answer = match to {
        None => return Ok(None),
        Some(id) if id == me => {
            asked.store(true, Ordering::Relaxed);
            raft.serve(request.clone(), LIMIT).await
        }
        Some(id) => {
            let Some(address) = raft.member(id) else { return Ok(None) };
            let body =
                serde_json::to_vec(request).map_err(|error| RegistryError::NoQuorum(error.to_string()))?;
            asked.store(true, Ordering::Relaxed);
            let limit = request.patience();
            let call = context.ports.peers.call(&address, PeerMethod::Propose, Bytes::from(body), limit);
            let answered = tokio::select! {
                biased;
                answered = call => answered,
                () = wait_for_other_leader(context, &address.server) => {
                    given_up.store(true, Ordering::Relaxed);
                    return Ok(None);
                }
            };
            match answered {
                Ok(body) => serde_json::from_slice(&body)
                    .map_err(|error| RegistryError::Unclear(format!("the leader's answer: {error}")))?,
                // The request was never sent.
                Err(PeerError::Unreachable(_)) => return Ok(None),
                Err(error) => return Err(RegistryError::Unclear(error.to_string())),
            }
        }
    };
    if let FromLeader::Discarded(_) = answer {
        given_up.store(true, Ordering::Relaxed);
    }
    if let FromLeader::NotLeader(other) | FromLeader::Discarded(other) = answer {
        *hint = other.filter(|other| *other != me || to != Some(me));
        return Ok(None);
    }
    Ok(Some(answer))
}

/// Resolves a grace period after another leader becomes known: the old one may have transferred leadership
/// with its reply still in flight.
async fn wait_for_other_leader(context: &Context, asked: &ServerName) {
    let mut status = context.raft_status.subscribe();
    let other = status.wait_for(|status| status.leader.as_ref().is_some_and(|leader| leader != asked));
    if other.await.is_err() {
        return std::future::pending().await;
    }
    tokio::time::sleep(context.timing().path_lost).await;
}

fn leader(context: &Context, raft: &RaftNode) -> Option<RaftId> {
    let leader = context.raft_status.borrow().leader.clone()?;
    raft.members().into_iter().find(|(_, member, _)| member.server == leader).map(|(id, ..)| id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_an_unknown_outcome_is_repeated_and_not_for_ever() {
        let succeeds_after = async |failures: usize, error: fn(String) -> RegistryError| {
            let mut errors = (0..failures).map(|_| error("broken".into()));
            repeat_if_unclear(|| std::future::ready(errors.next().map_or(Ok(()), Err))).await.is_ok()
        };
        assert!(succeeds_after(2, RegistryError::Unclear).await);
        assert!(!succeeds_after(10_000, RegistryError::Unclear).await);
        assert!(!succeeds_after(1, RegistryError::NoQuorum).await);
    }

    #[test]
    fn an_unanswered_query_is_never_indeterminate() {
        for error in [RegistryError::Unclear("late".into()), RegistryError::NoQuorum("late".into())] {
            assert_eq!(into_read_error(error).to_string(), "no quorum: this cannot be read now (late)");
        }
    }
}
