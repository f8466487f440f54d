//! Tells an agent whose instances have roles what is done to the others: before it and after it. Runs beside the
//! checks of its resource, as long as nothing else is asked of that. And waits for the others' agents, before
//! something is done here.

use std::{convert::Infallible, sync::Arc, time::Duration};

use tasuki_core::{
    group::notices::{Heard, Notice, Operation, RoleChange, heard_name},
    ids::ServerName,
    monitor::{LookAnswer, LookOrder, Program},
    registry::{Author, Command, State},
    types::Call,
};
use tokio::{sync::watch, time::timeout};

use crate::{context::Context, ports::ResourceOrder, propose::propose};

/// Before an agent that did not take it is told again.
const AGAIN: Duration = Duration::from_secs(10);
/// For so long the others' agents are waited for: a role that nobody has is worse than one that was not told.
const PATIENCE: Duration = Duration::from_secs(10);

/// For ever; waits for ever where the resource has no roles.
pub async fn run(context: &Arc<Context>, order: &ResourceOrder) -> Infallible {
    if !order.kind.is_promotable() {
        return std::future::pending().await;
    }
    let resource = order.resource.as_str();
    let mut registry = context.registry.subscribe();
    let mut heard = Heard::default();
    loop {
        let state = registry.borrow_and_update().clone();
        let Some(notice) = heard.next(&state, resource, context.me()) else {
            if registry.changed().await.is_err() {
                return std::future::pending().await;
            }
            continue;
        };
        let taken = match &notice {
            Notice::Over(_) => Ok(()),
            Notice::Before(change) => {
                notify(context, order, &state, change, false, heard.hands_over(&change.server)).await
            }
            Notice::After(change) if change.operation == Operation::Promote => tokio::select! {
                taken = notify(context, order, &state, change, true, None) => taken,
                // This one may be the next, and must not be made to follow when it is.
                () = until_over(&mut registry, resource, &change.server) => continue,
            },
            Notice::After(change) => notify(context, order, &state, change, true, None).await,
        };
        if let Err(why) = taken {
            let (Notice::Before(change) | Notice::After(change) | Notice::Over(change)) = &notice;
            let (operation, server) = (change.operation.word(), &change.server);
            let follows = matches!(notice, Notice::After(_)) && change.operation == Operation::Promote;
            let text = match follows {
                true => format!("{resource}: its agent does not follow {server}: {why}"),
                false => {
                    format!("{resource}: its agent could not hear of the {operation} on {server}: {why}")
                }
            };
            context.tell("resource-warning", format!("group/{}", order.group), text);
            if follows {
                tokio::time::sleep(AGAIN).await;
                continue;
            }
        }
        if heard.heard(&notice) {
            note(context, resource, &heard).await;
        }
    }
}

/// Until another server is promoted, or none.
async fn until_over(registry: &mut watch::Receiver<Arc<State>>, resource: &str, server: &ServerName) {
    let other = |state: &Arc<State>| !state.roles(resource).1.contains(server);
    if registry.wait_for(other).await.is_err() {
        std::future::pending::<()>().await;
    }
}

/// For those who wait until it has heard.
async fn note(context: &Arc<Context>, resource: &str, heard: &Heard) {
    let (name, server) = (heard_name(resource), Some(context.me().clone()));
    let command = Command::Note { name, server, value: heard.noted(), until_reboot: true };
    let author = Author::Server(context.me().clone());
    if let Err(error) = propose(context, author, command, None, Vec::new()).await {
        tracing::warn!(resource, %error, "the others do not know that its agent has heard of them");
    }
}

/// Before a start or a stop here: the agents of all instances hear of it.
pub async fn before(context: &Context, order: &ResourceOrder, starts: bool) {
    let (resource, operation) = match order.kind.promotes() {
        Some(of) => (of, if starts { Operation::Promote } else { Operation::Demote }),
        None if order.kind.is_promotable() => {
            (order.resource.as_str(), if starts { Operation::Start } else { Operation::Stop })
        }
        None => return,
    };
    let change = RoleChange { operation, server: context.me().clone(), epoch: order.epoch };
    if operation == Operation::Stop {
        // Nobody else tells its own agent: its checks have ended.
        let state = context.state();
        let told = timeout(PATIENCE, notify(context, order, &state, &change, false, None)).await;
        tracing::debug!(resource, ?told, "it has heard of its own stop");
    }
    let mut registry = context.registry.subscribe();
    let all = registry.wait_for(|state| state.all_have_heard(resource, &change));
    if timeout(PATIENCE, all).await.is_err() {
        let text = format!("{resource}: not every agent has heard that it is about to {}", operation.word());
        context.tell("resource-warning", format!("group/{}", order.group), text);
    }
}

/// Where an instance here has failed, its agent hears first what its recovery would be; and that it is to be promoted
/// again, where it `has_role`. Says whether it runs again by that alone: some agents mend then what they refuse to stop.
pub async fn recover(context: &Context, order: &ResourceOrder, has_role: bool) -> bool {
    let resource = order.resource.as_str();
    let mut order = order.clone();
    order.environment.extend(context.state().told_of_recovery(resource, context.me(), has_role));
    let recovered = context.ports.agent.recover(&order).await.unwrap_or_else(|error| {
        tracing::warn!(resource, %error, "its agent could not hear of its recovery");
        false
    });
    if recovered {
        let text = format!("{resource}: it had failed, and its agent has recovered it where it was");
        context.tell("resource-warning", format!("group/{}", order.group), text);
    }
    recovered
}

async fn notify(
    context: &Context,
    order: &ResourceOrder,
    state: &State,
    change: &RoleChange,
    is_over: bool,
    from: Option<&ServerName>,
) -> Result<(), String> {
    let Some(exec) = order.kind.programs(&order.resource, Call::Notify) else { return Ok(()) };
    let Some(check) = &exec.check else { return Ok(()) };
    let mut environment = order.environment.clone();
    environment.extend(exec.environment.clone());
    environment.extend(state.told_of_roles(&order.kind, &order.resource, context.me()));
    environment.extend(state.told_of_change(order.resource.as_str(), change, is_over, from));
    let program =
        Program { command: check.command.clone(), user: None, directory: None, nice: 0, environment };
    match context.ports.prober.look(&LookOrder::exec(program, check.timeout)).await {
        // 3: it does not want to hear of others.
        Ok(LookAnswer { code: 0 | 3, .. }) => Ok(()),
        Ok(LookAnswer { code, first_line }) => {
            Err(format!("exit code {code} {first_line}").trim_end().to_owned())
        }
        Err(error) => Err(error.to_string()),
    }
}
