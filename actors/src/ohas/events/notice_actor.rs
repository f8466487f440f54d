//! Sends alert notifications, by mail and other channels, while this server leads.
//!
//! Started by the events' supervisor; owns each channel's retry schedule, whose failure count a restart
//! loses. Delivery progress is in the registry, so the next leader continues from there.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use ractor::{Actor, ActorProcessingErr, ActorRef};
use tasuki_core::{
    alerts::{
        delivery::{Action, DeliveryQueue, Event, GATHER},
        message::{Message, next},
    },
    config::{ClusterSettings, NotifyChannel},
    monitor::{ProbeOutput, ProbeRequest},
    registry::{Author, Command, alerts::AlertCommand},
};

use crate::{
    context::Context,
    follow::TaskGuard,
    propose::{propose, read},
    task,
};

/// Polling interval for pending notifications.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Attempts to record a delivery in the registry.
const RECORD_ATTEMPTS: usize = 3;

#[derive(Debug)]
pub enum NoticeMsg {
    /// Checks for pending notifications.
    Look,
    /// The result of a delivery.
    Told(NotifyChannel, Result<(), String>),
}

pub struct NoticeActor;

pub struct State {
    context: Arc<Context>,
    queues: BTreeMap<NotifyChannel, DeliveryQueue>,
    _ticks: TaskGuard,
}

impl Actor for NoticeActor {
    type Msg = NoticeMsg;
    type State = State;
    type Arguments = Arc<Context>;

    async fn pre_start(
        &self,
        me: ActorRef<NoticeMsg>,
        context: Arc<Context>,
    ) -> Result<State, ActorProcessingErr> {
        let beats = TaskGuard::beats(context.born, POLL_INTERVAL, me, || NoticeMsg::Look);
        Ok(State { context, queues: BTreeMap::new(), _ticks: beats })
    }

    async fn handle(
        &self,
        me: ActorRef<NoticeMsg>,
        message: NoticeMsg,
        state: &mut State,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            NoticeMsg::Look => {
                let (registry, leads) = (state.context.state(), state.context.leading.borrow().is_some());
                for channel in NotifyChannel::ALL {
                    let waits = leads && next(&registry, channel).is_some();
                    state.on_queue_event(&me, channel, Event::Looked { waits });
                }
            }
            NoticeMsg::Told(channel, outcome) => {
                state.on_queue_event(&me, channel, outcome.map_or_else(Event::Failed, |()| Event::Sent));
                let _ = me.cast(NoticeMsg::Look); // the next one may wait already
            }
        }
        Ok(())
    }
}

impl State {
    fn on_queue_event(&mut self, me: &ActorRef<NoticeMsg>, channel: NotifyChannel, event: Event) {
        // Programs get each alert separately and immediately.
        let gather = if channel == NotifyChannel::Programs { Duration::ZERO } else { GATHER };
        let now = self.context.ports.clock.now();
        match self.queues.entry(channel).or_default().on(event, gather, now) {
            None => {}
            Some(Action::Send) => {
                let (context, me) = (self.context.clone(), me.clone());
                task::spawn(async move {
                    let result = deliver(&context, channel).await;
                    let _ = me.cast(NoticeMsg::Told(channel, result)); // it may have ended
                });
            }
            Some(Action::SayTrouble(why)) => emit_failure(&self.context, channel, &why),
        }
    }
}

fn emit_failure(context: &Context, channel: NotifyChannel, why: &str) {
    context.tell("not-told", format!("notify/{channel}"), format!("notification by {channel} failed: {why}"));
}

/// Delivers the pending notification, based on a linearizable read, and records the delivery.
async fn deliver(context: &Arc<Context>, channel: NotifyChannel) -> Result<(), String> {
    // The previous leader may have delivered it already.
    let registry = read(context).await.map_err(|error| error.to_string())?;
    let (Some(message), Some(settings)) = (next(&registry, channel), &registry.settings) else {
        return Ok(());
    };
    if context.leading.borrow().is_none() {
        return Ok(());
    }
    let object = format!("notify/{channel}");
    match send(context, &message, &settings.value, channel).await {
        Ok(_) => {
            let is_trouble = registry.alerts.lasting.iter().any(|one| one.object == object);
            if is_trouble {
                context.tell("told-again", object, format!("notification by {channel} works again"));
            }
        }
        // A program that failed may still have done its work, so it is not retried.
        Err(why) if channel == NotifyChannel::Programs => emit_failure(context, channel, &why),
        Err(why) => return Err(why),
    }
    let mut noted = Ok(());
    for _ in 0..RECORD_ATTEMPTS {
        let command = Command::Alerts { command: AlertCommand::Told { outlet: channel, to: message.to() } };
        let author = Author::Leader(context.me().clone());
        noted = propose(context, author, command, None, Vec::new()).await.map(drop);
        if noted.is_ok() {
            break;
        }
    }
    noted.map_err(|error| error.to_string())
}

/// Sends one message and returns the response.
async fn send(
    context: &Context,
    message: &Message,
    settings: &ClusterSettings,
    channel: NotifyChannel,
) -> Result<String, String> {
    let json = serde_json::to_string(message).map_err(|error| error.to_string())?;
    let mut response = Ok(String::new());
    for request in message.orders(settings, channel, &json) {
        let one = perform(context, &request).await;
        // Keep the first error.
        response = response.and(one);
    }
    response
}

async fn perform(context: &Context, request: &ProbeRequest) -> Result<String, String> {
    match context.ports.prober.look(request).await {
        Ok(ProbeOutput { code: 0, first_line }) => Ok(first_line),
        Ok(ProbeOutput { code, first_line }) => {
            let program =
                request.program.as_ref().map_or_else(String::new, |program| program.command.join(" "));
            Err(format!("{program} exited with code {code}: {first_line}"))
        }
        Err(error) => Err(error.to_string()),
    }
}

/// Tests every configured channel from this server, whether or not it leads.
pub async fn try_all(context: &Context) -> Vec<(NotifyChannel, Result<String, String>)> {
    let settings = context.config().settings;
    let trial = Message::trial(&settings.name, context.me(), context.ports.clock.wall());
    let mut tried = Vec::new();
    for channel in NotifyChannel::ALL {
        if settings.notify.wanted(channel).is_some() {
            tried.push((channel, send(context, &trial, &settings, channel).await));
        }
    }
    tried
}

#[cfg(test)]
mod tests {
    use std::sync::{Mutex, PoisonError};

    use async_trait::async_trait;
    use tasuki_core::{
        config::{MailNotice, MailTls, NotifyFilter},
        ids::Incarnation,
        monitor::ProbeError,
        reason::Reason,
        registry::level::{Level, SupportedVersion},
    };

    use super::*;
    use crate::{
        mock::{self, Machine},
        ports::Prober,
    };

    /// A fake mail server: the subjects received, and how many mails it refuses first.
    #[derive(Default)]
    struct Server(Mutex<(Vec<String>, usize)>);

    #[async_trait]
    impl Prober for Server {
        async fn look(&self, request: &ProbeRequest) -> Result<ProbeOutput, ProbeError> {
            let mut inner = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            if inner.1 > 0 {
                inner.1 -= 1;
                return Err(ProbeError::Failed("it is down".into()));
            }
            inner.0.push(request.what.text("subject").to_owned());
            Ok(ProbeOutput::default())
        }
    }

    impl Server {
        fn got(&self) -> Vec<String> {
            self.0.lock().unwrap_or_else(PoisonError::into_inner).0.clone()
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_leader_reports_a_lost_server_once_even_after_a_mail_outage() {
        let mut config = mock::with_a_group();
        config.settings.notify.mail = Some(MailNotice {
            server: "mail".into(),
            port: None,
            tls: MailTls::Never,
            ca: None,
            from: "tasuki@example".into(),
            to: vec!["ops@example".into()],
            user: None,
            password_file: None,
            wanted: NotifyFilter::default(),
        });
        let server = Arc::new(Server::default());
        server.0.lock().unwrap_or_else(PoisonError::into_inner).1 = 2;
        let port = server.clone();
        let context = mock::node_with(config, &Machine::new(), |ports| ports.prober = port);
        mock::found(&context).await;
        for server in ["kiki", "lala"] {
            mock::up(&context, server).await;
            let (server, incarnation) = (server.into(), Incarnation(1));
            let announce = Command::Announce { server, incarnation, speaks: SupportedVersion::here("1") };
            mock::tell(&context, announce).await.expect("it says what it reads");
        }
        // A cluster starts at the feature level that its configuration needs.
        assert_eq!(context.state().level(), Level::SHARED);
        mock::start(NoticeActor, context.clone()).await;
        let lost = Command::ServerGone { server: "lala".into(), incarnation: Incarnation(1) };
        let why = Reason::LeaseRanOut { silent: Duration::from_secs(1) };
        let leader = Author::Operator("test".into());
        propose(&context, leader, lost, Some(why), Vec::new()).await.expect("it is lost");
        tokio::time::sleep(GATHER * 3).await;
        assert!(server.got().is_empty(), "another one leads");
        mock::lead(&context, &["kiki"]);
        tokio::time::sleep(GATHER * 10).await;
        assert_eq!(server.got(), ["[mock] lala is lost: no lease request for 1000 ms"]);
        assert_eq!(context.state().alerts.told[&NotifyChannel::Mail], 1);
    }
}
