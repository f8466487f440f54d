//! Pre- and post-notifications for promotable agents. Notifies the local agent of operations on other
//! instances, alongside its checks, and waits for the other agents to be notified before a local operation.

use std::{sync::Arc, time::Duration};

use tasuki_core::{
    group::notifications::{Notice, NotificationState, Operation, RoleChange, heard_name},
    ids::ServerName,
    monitor::{ProbeOutput, ProbeRequest, Program},
    registry::{Author, Command, State},
    types::Call,
};
use tokio::{sync::watch, time::timeout};

use crate::{context::Context, ports::ResourceRequest, propose::propose};

/// Delay before a failed notification is retried.
const RETRY_DELAY: Duration = Duration::from_secs(10);
/// Timeout for notifying the other agents: leaving a role unfilled is worse than a missed notification.
const NOTIFY_TIMEOUT: Duration = Duration::from_secs(10);

/// Never returns. Does nothing for a resource that is not promotable.
pub async fn run(context: &Arc<Context>, request: &ResourceRequest) -> ! {
    if !request.kind.is_promotable() {
        std::future::pending().await
    }
    let resource = request.resource.as_str();
    let mut registry = context.registry.subscribe();
    let mut heard = NotificationState::default();
    loop {
        let state = registry.borrow_and_update().clone();
        let Some(notice) = heard.next(&state, resource, context.me()) else {
            if registry.changed().await.is_err() {
                std::future::pending().await
            }
            continue;
        };
        let changed = match &notice {
            Notice::Over(_) => heard.heard(&notice),
            Notice::After(change) if change.operation == Operation::Promote => tokio::select! {
                () = follow(context, request, change) => heard.heard(&notice),
                // This instance may be promoted next, and must then not be made to follow the old primary.
                () = until_demoted(&mut registry, resource, &change.server) => heard.missed(change),
            },
            Notice::Before(change) | Notice::After(change) => {
                let is_over = matches!(notice, Notice::After(_));
                let from = heard.hands_over(&change.server).filter(|_| !is_over);
                if let Err(why) = notify(context, request, &state, change, is_over, from).await {
                    let (operation, server) = (change.operation.word(), &change.server);
                    let text =
                        format!("its agent could not be notified of the {operation} on {server}: {why}");
                    warn(context, request, &text);
                }
                heard.heard(&notice)
            }
        };
        if changed {
            record_delivered(context, resource, &heard).await;
        }
    }
}

/// Notifies the agent of a promotion, until that succeeds.
async fn follow(context: &Context, request: &ResourceRequest, promotion: &RoleChange) {
    while let Err(why) = notify(context, request, &context.state(), promotion, true, None).await {
        warn(context, request, &format!("its agent does not follow {}: {why}", promotion.server));
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

fn warn(context: &Context, request: &ResourceRequest, text: &str) {
    let group = context.current_name(&request.group);
    context.tell("resource-warning", format!("group/{group}"), format!("{}: {text}", request.resource));
}

/// Waits until `server` is no longer the promoted one.
async fn until_demoted(registry: &mut watch::Receiver<Arc<State>>, resource: &str, server: &ServerName) {
    let other = |state: &Arc<State>| !state.roles(resource).1.contains(server);
    if registry.wait_for(other).await.is_err() {
        std::future::pending::<()>().await;
    }
}

/// Records the delivered notifications in the registry, for the servers that wait for them.
async fn record_delivered(context: &Arc<Context>, resource: &str, heard: &NotificationState) {
    let (name, server) = (heard_name(resource), Some(context.me().clone()));
    let command = Command::Note { name, server, value: heard.noted(), until_reboot: true };
    let author = Author::Server(context.me().clone());
    if let Err(error) = propose(context, author, command, None, Vec::new()).await {
        tracing::warn!(resource, %error, "cannot record that the agent was notified");
    }
}

/// Before a local operation, waits until the agents of all instances have been notified.
pub async fn before(context: &Context, request: &ResourceRequest, starts: bool) {
    let (resource, operation) = match request.kind.promotes() {
        Some(of) => (of, if starts { Operation::Promote } else { Operation::Demote }),
        None if request.kind.is_promotable() => {
            (request.resource.as_str(), if starts { Operation::Start } else { Operation::Stop })
        }
        None => return,
    };
    let change = RoleChange { operation, server: context.me().clone(), epoch: request.epoch };
    if operation == Operation::Stop {
        // The notification loop has ended with the checks, so notify the local agent here.
        let state = context.state();
        let result = timeout(NOTIFY_TIMEOUT, notify(context, request, &state, &change, false, None)).await;
        tracing::debug!(resource, ?result, "notified the agent of its own stop");
    }
    let mut registry = context.registry.subscribe();
    let all = registry.wait_for(|state| state.all_have_heard(resource, &change));
    if timeout(NOTIFY_TIMEOUT, all).await.is_err() {
        let text =
            format!("{resource}: timed out notifying all agents that it is about to {}", operation.word());
        context.tell("resource-warning", format!("group/{}", context.current_name(&request.group)), text);
    }
}

/// Notifies the agent of a failed local instance of its planned recovery, including promotion if it
/// `has_role`. Returns whether that alone recovered it: some agents repair at this point what they would
/// refuse to stop.
pub async fn recover(context: &Context, request: &ResourceRequest, has_role: bool) -> bool {
    let resource = request.resource.as_str();
    let mut request = request.clone();
    request.environment.extend(context.state().told_of_recovery(resource, context.me(), has_role));
    let recovered = context.ports.agent.recover(&request).await.unwrap_or_else(|error| {
        tracing::warn!(resource, %error, "cannot notify the agent of its recovery");
        false
    });
    if recovered {
        warn(context, &request, "failed, and its agent recovered it in place");
    }
    recovered
}

async fn notify(
    context: &Context,
    request: &ResourceRequest,
    state: &State,
    change: &RoleChange,
    is_over: bool,
    from: Option<&ServerName>,
) -> Result<(), String> {
    let Some(exec) = request.kind.programs(&request.resource, Call::Notify) else { return Ok(()) };
    let Some(check) = &exec.check else { return Ok(()) };
    let mut environment = request.environment.clone();
    environment.extend(exec.environment.clone());
    environment.extend(state.told_of_roles(&request.kind, &request.resource, context.me()));
    environment.extend(state.told_of_change(request.resource.as_str(), change, is_over, from));
    let program =
        Program { command: check.command.clone(), user: None, directory: None, nice: 0, environment };
    match context.ports.prober.look(&ProbeRequest::exec(program, check.timeout)).await {
        // 3: the agent does not implement notifications.
        Ok(ProbeOutput { code: 0 | 3, .. }) => Ok(()),
        Ok(ProbeOutput { code, first_line }) => {
            Err(format!("exit code {code} {first_line}").trim_end().to_owned())
        }
        Err(error) => Err(error.to_string()),
    }
}
