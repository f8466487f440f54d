//! Carries out one delivery, and records it.

use std::{sync::Arc, time::Duration};

use tasuki_core::{
    alerts::{
        notification::{Notification, NotificationStatus},
        outbox::{DeferredMail, Outbox, QuorumStep},
        requests::{DeliveryFailure, Receipt},
        schedule::{Due, Schedule},
    },
    config::{HttpFormat, MailNotice, NotifyChannel, PingNotice, Receiver, Value},
    internal::delivery::{
        labels,
        rejection::{Rejection, backlog},
    },
    monitor::{ProbeOutput, ProbeRequest},
    registry::{Author, Command, State, alerts::AlertCommand},
    secrets::SecretValues,
};
use tokio::{sync::watch, task::JoinSet};

use super::Lane;
use crate::{
    context::Context,
    propose::{propose, read},
};

/// The name of the dead man's switch, which no receiver may have.
pub(crate) const PING: &str = "ping";
/// Attempts to record a delivery in the registry.
const RECORD_ATTEMPTS: usize = 3;

/// A longer `Retry-After` is taken for a mistake.
const MAX_POSTPONEMENT: Duration = Duration::from_secs(3600);

/// The role in which this server sends the cluster's messages.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Sender {
    Leader,
    Follower,
}

pub(super) enum Job {
    /// Whatever the registry says is due.
    Registry(Sender),
    /// A message about this server's own quorum.
    Quorum {
        receiver: Receiver,
        step: Box<QuorumStep>,
    },
    /// Sends the cluster's active alerts again.
    Refresh(Sender),
    /// Sends this server's message about its quorum again.
    RefreshOwn(Receiver, Box<Notification>),
    Deferred {
        mail: MailNotice,
        deferred: Box<DeferredMail>,
    },
    Ping(PingNotice),
}

/// Why a message is still undelivered.
enum Failure {
    /// The receiver cannot take any message now.
    Unavailable(DeliveryFailure),
    /// It has answered with an error, and might accept another message.
    Rejected(String),
}

impl From<String> for Failure {
    fn from(why: String) -> Self {
        Self::Unavailable(why.into())
    }
}

impl From<Failure> for String {
    fn from(failure: Failure) -> Self {
        let (Failure::Unavailable(DeliveryFailure { why, .. }) | Failure::Rejected(why)) = failure;
        why
    }
}

/// An error makes the lane retry.
pub(super) async fn perform(
    context: &Arc<Context>,
    outbox: &watch::Sender<Outbox>,
    lane: &Lane,
    job: Job,
) -> Result<(), String> {
    let name = lane.name();
    // Another server may have delivered more, and this one may no longer lead.
    let confirmed = async |sender| {
        read(context).await.ok().filter(|_| sender == Sender::Follower || context.leading.borrow().is_some())
    };
    let unconfirmed = || Err("no quorum confirms this server's registry".to_owned());
    match job {
        Job::Registry(sender) => {
            let Some(registry) = confirmed(sender).await.as_deref().map(redacted) else {
                return unconfirmed();
            };
            let now = context.ports.clock.wall();
            let schedule = Schedule::of(&registry, context.me(), &name, now);
            let Some((Some(due), receiver)) = schedule.map(|schedule| (schedule.due(), schedule.receiver))
            else {
                return Ok(());
            };
            let mut overtaking = Vec::new();
            if let Some(notification) = &due.notification {
                let later = async { backlog((&registry, context.me(), now), &name, Some(&due.command)) };
                overtaking =
                    deliver_or_overtake(context, outbox, lane, &receiver, notification, later).await?;
            }
            overtaking.insert(0, due.command);
            record(context, sender, overtaking).await
        }
        Job::Quorum { receiver, step } => {
            let ((notification, announcement), mut overtaking) = (*step, Vec::new());
            if let Some(notification) = &notification {
                // A server may lack a lease in a cluster that has a quorum, whose leader then reports it.
                if notification.status != NotificationStatus::Resolved && read(context).await.is_ok() {
                    tokio::time::sleep(context.timing().lease).await;
                    return Ok(());
                }
                let later = async {
                    let Some(registry) = confirmed(Sender::Leader).await.as_deref().map(redacted) else {
                        return Vec::new();
                    };
                    backlog((&registry, context.me(), context.ports.clock.wall()), &name, None)
                };
                overtaking =
                    deliver_or_overtake(context, outbox, lane, &receiver, notification, later).await?;
            }
            outbox.send_modify(|outbox| outbox.record(&name, announcement));
            record(context, Sender::Leader, overtaking).await
        }
        Job::RefreshOwn(receiver, notification) => {
            deliver(context, outbox, lane, &receiver, &notification).await.map(drop).map_err(String::from)
        }
        Job::Refresh(sender) => {
            let Some(registry) = confirmed(sender).await.as_deref().map(redacted) else {
                return unconfirmed();
            };
            let Some(schedule) = Schedule::of(&registry, context.me(), &name, context.ports.clock.wall())
            else {
                return Ok(());
            };
            let mut result = Ok(());
            for notification in schedule.active() {
                match deliver(context, outbox, lane, &schedule.receiver, &notification).await {
                    Ok(_) => {}
                    Err(Failure::Rejected(why)) => result = Err(why),
                    Err(failure) => return Err(failure.into()),
                }
            }
            result
        }
        Job::Deferred { mail, deferred } => {
            let request = mail.request(&deferred.notification, std::slice::from_ref(&deferred.to));
            let receipt = run(context, &request).await?;
            if !receipt.deferred.is_empty() {
                return Err(receipt.problems().unwrap_or_default());
            }
            report(context, lane, &receipt);
            outbox.send_modify(|outbox| outbox.deferred.retain(|other| *other != *deferred));
            Ok(())
        }
        Job::Ping(ping) => {
            if confirmed(Sender::Leader).await.is_none() {
                return unconfirmed();
            }
            run(context, &ping.request())
                .await
                .map(|receipt| report(context, lane, &receipt))
                .map_err(String::from)
        }
    }
}

fn redacted(registry: &State) -> State {
    SecretValues::configured(registry).sparing_names(registry).redact(registry)
}

/// Delivers a notification. If the receiver has been rejecting it for long enough to raise an alert, the `later` ones
/// are offered too. Once it accepts one of them, those before it get a last attempt. Returns the commands that record
/// the later ones that are done with.
async fn deliver_or_overtake(
    context: &Context,
    outbox: &watch::Sender<Outbox>,
    lane: &Lane,
    receiver: &Receiver,
    notification: &Notification,
    later: impl Future<Output = Vec<Due>>,
) -> Result<Vec<AlertCommand>, Failure> {
    let rejected = match deliver(context, outbox, lane, receiver, notification).await {
        Err(rejected @ Failure::Rejected(_)) if has_alert(context, lane) => rejected,
        result => return result.map(|_| Vec::new()),
    };
    let (later, mut passed) = (later.await, vec![notification]);
    for (index, due) in later.iter().enumerate() {
        let Some(next) = &due.notification else { continue };
        match deliver(context, outbox, lane, receiver, next).await {
            Ok(receipt) if !receipt.response.is_empty() => {}
            Ok(_) | Err(Failure::Rejected(_)) => {
                passed.push(next);
                continue;
            }
            Err(failure) => return Err(failure),
        }
        // An earlier message about the same matter would undo the accepted one.
        passed.retain(|earlier| earlier.key != next.key);
        for earlier in passed {
            match deliver(context, outbox, lane, receiver, earlier).await {
                Ok(_) => {}
                Err(Failure::Rejected(why)) => report_failure(context, lane, &why),
                Err(failure) => return Err(failure),
            }
        }
        return Ok(later[..=index].iter().map(|due| due.command.clone()).collect());
    }
    Err(rejected)
}

/// Succeeds if the notification needs no retry, except for the recipients that it puts in the outbox. The receipt has a
/// `response` only if the receiver has accepted it.
async fn deliver(
    context: &Context,
    outbox: &watch::Sender<Outbox>,
    lane: &Lane,
    receiver: &Receiver,
    notification: &Notification,
) -> Result<Receipt, Failure> {
    let sent = send(context, receiver, notification).await;
    if let Err(Failure::Unavailable(DeliveryFailure { retry_after, .. })) = &sent {
        // The lane stays busy meanwhile.
        tokio::time::sleep(MAX_POSTPONEMENT.min(*retry_after)).await;
    }
    let receipt = sent?;
    // Every later mail has the same recipients, so a retry holds up none that could be delivered.
    if receipt.nobody_accepted {
        return Err(receipt.problems().unwrap_or_default().into());
    }
    outbox.send_if_modified(|outbox| outbox.supersede(&lane.name(), notification));
    for to in receipt.deferred.keys() {
        let mail = DeferredMail { receiver: lane.name(), to: to.clone(), notification: notification.clone() };
        outbox.send_modify(|outbox| outbox.defer(mail));
    }
    // A receiver that refuses some messages would otherwise raise and resolve its own alert for ever.
    let own = format!("notify/{}", lane.name());
    let is_own_recovery = notification.alerts.iter().all(|alert| alert.over && alert.object == own);
    if receipt.refused.is_empty() || !is_own_recovery {
        report(context, lane, &receipt);
    }
    Ok(receipt)
}

/// Raises the lane's alert for a refusal, and resolves it otherwise.
fn report(context: &Context, lane: &Lane, receipt: &Receipt) {
    let name = lane.name();
    if !receipt.refused.is_empty() {
        report_failure(context, lane, &receipt.refused.join("; "));
    } else if has_alert(context, lane) {
        context.tell("told-again", format!("notify/{name}"), format!("notification by {name} works again"));
    }
}

fn has_alert(context: &Context, lane: &Lane) -> bool {
    let object = format!("notify/{}", lane.name());
    context.state().alerts.lasting.iter().any(|one| one.object == object)
        || context.alerts.borrow().iter().any(|one| one.object == object)
}

pub(super) fn report_failure(context: &Context, lane: &Lane, why: &str) {
    let name = lane.name();
    context.tell("not-told", format!("notify/{name}"), format!("notification by {name} failed: {why}"));
}

async fn record(context: &Arc<Context>, sender: Sender, commands: Vec<AlertCommand>) -> Result<(), String> {
    for command in commands {
        let (command, mut recorded) = (Command::Alerts { command }, Ok(()));
        for _ in 0..RECORD_ATTEMPTS {
            let me = context.me().clone();
            let author = if sender == Sender::Leader { Author::Leader(me) } else { Author::Server(me) };
            recorded = propose(context, author, command.clone(), None, Vec::new()).await.map(drop);
            if recorded.is_ok() {
                break;
            }
        }
        recorded.map_err(|error| error.to_string())?;
    }
    Ok(())
}

async fn send(
    context: &Context,
    receiver: &Receiver,
    notification: &Notification,
) -> Result<Receipt, Failure> {
    let json = serde_json::to_string(notification).map_err(|error| error.to_string())?;
    let mut receipt = Receipt::default();
    for mut request in receiver.requests(notification, &json) {
        if receiver.format() == Some(HttpFormat::Alertmanager) {
            let labels = labels::of_notification(notification, context.state().level());
            let labels = serde_json::to_string(&labels).map_err(|error| error.to_string())?;
            request.what.values.insert("labels".to_owned(), Value::String(labels));
        }
        if request.program.is_none() {
            return run(context, &request).await;
        }
        match run(context, &request).await {
            Ok(one) => receipt.response = one.response,
            // A program that failed may still have done its work, so it is not run again.
            Err(failure) => receipt.refused.push(failure.into()),
        }
    }
    Ok(receipt)
}

async fn run(context: &Context, request: &ProbeRequest) -> Result<Receipt, Failure> {
    let ProbeOutput { code, first_line } =
        context.ports.prober.look(request).await.map_err(|error| error.to_string())?;
    match &request.program {
        Some(program) if code != 0 => {
            Err(format!("{} exited with code {code}: {first_line}", program.command.join(" ")).into())
        }
        Some(_) => Ok(Receipt { response: first_line, ..Receipt::default() }),
        None => {
            if let Ok(failure) = serde_json::from_str(&first_line) {
                Err(Failure::Unavailable(failure))
            } else if let Ok(Rejection { answer }) = serde_json::from_str(&first_line) {
                Err(Failure::Rejected(answer))
            } else {
                Ok(serde_json::from_str(&first_line).unwrap_or_default())
            }
        }
    }
}

/// Tests all receivers and the ping at once, from this server, whether or not it leads.
pub async fn test_receivers(context: &Arc<Context>) -> Vec<(String, Result<String, String>)> {
    let settings = context.settings_and_servers().settings;
    let trial = Notification::trial(&settings.name, context.me(), context.ports.clock.wall());
    let mut tests = JoinSet::new();
    for (index, name) in settings.notify.names().enumerate() {
        let Some(receiver) = settings.notify.receiver(name) else { continue };
        let (context, trial, name) = (context.clone(), trial.clone(), name.to_owned());
        tests.spawn(async move { (index, name, send(&context, &receiver, &trial).await) });
    }
    if let Some(request) = settings.notify.ping.as_ref().map(PingNotice::request) {
        let context = context.clone();
        tests.spawn(async move { (usize::MAX, PING.to_owned(), run(&context, &request).await) });
    }
    let mut results = tests.join_all().await;
    results.sort_by_key(|(index, ..)| *index);
    results.into_iter().map(|(_, name, result)| (name, verdict(result))).collect()
}

fn verdict(sent: Result<Receipt, Failure>) -> Result<String, String> {
    let receipt = sent?;
    receipt.problems().map_or(Ok(receipt.response), Err)
}

/// Tests the receivers that have a section of their own.
#[doc(hidden)]
pub async fn try_all(context: &Context) -> Vec<(NotifyChannel, Result<String, String>)> {
    let settings = context.settings_and_servers().settings;
    let trial = Notification::trial(&settings.name, context.me(), context.ports.clock.wall());
    let mut tried = Vec::new();
    for channel in NotifyChannel::ALL {
        if let Some(receiver) = settings.notify.receiver(channel.word()) {
            tried.push((channel, verdict(send(context, &receiver, &trial).await)));
        }
    }
    tried
}
