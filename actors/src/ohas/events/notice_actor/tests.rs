use std::sync::{Mutex, MutexGuard, PoisonError};

use async_trait::async_trait;
use tasuki_core::{
    alerts::{
        delivery::GATHER,
        derived::of_event,
        notification::{Notification, NotificationStatus},
        requests::{DeliveryFailure, Receipt},
    },
    config::{
        HttpEndpoint, HttpReceiver, MailNotice, MailTls, Notify, NotifyChannel, NotifyFilter, PingNotice,
    },
    ids::Incarnation,
    incidents::local::{LeaseLog, LeaseState},
    internal::delivery::rejection::Rejection,
    monitor::{ProbeError, ProbeOutput, ProbeRequest},
    reason::Reason,
    registry::{
        Author, Command,
        alerts::AlertCommand,
        level::{Level, SupportedVersion},
    },
    time::WallTime,
};
use tokio::time::sleep;

use super::*;
use crate::{
    mock::{self, Machine},
    ports::Prober,
    propose::propose,
};

/// The mail server and all web servers. The one at the URL `silent` never answers.
#[derive(Default)]
struct Servers(Mutex<Seen>);

#[derive(Default)]
struct Seen {
    /// Each accepted mail, as `recipient: subject`.
    mails: Vec<String>,
    /// The URL and the notification of each request.
    requests: Vec<(String, Option<Notification>)>,
    /// How many mails fail first.
    outage: usize,
    /// The recipient `full` is deferred.
    is_full: bool,
    /// A request whose body has this text gets a 404.
    rejects: Option<&'static str>,
    /// The mail server refuses every recipient.
    denies_relaying: bool,
}

#[async_trait]
impl Prober for Servers {
    async fn look(&self, request: &ProbeRequest) -> Result<ProbeOutput, ProbeError> {
        let (what, mut receipt) = (&request.what, Receipt::default());
        if what.text("url") == "silent" {
            sleep(request.limit).await;
            return Err(ProbeError::Failed("no answer".into()));
        }
        let mut seen = self.seen();
        if request.kind() == "post" {
            if what.text("url") == "busy" && seen.requests.is_empty() {
                seen.requests.push(("refused".to_owned(), None));
                let failure =
                    DeliveryFailure { why: "429".to_owned(), retry_after: Duration::from_secs(200) };
                return Ok(ProbeOutput {
                    code: 0,
                    first_line: serde_json::to_string(&failure).expect("JSON"),
                });
            }
            if seen.rejects.is_some_and(|text| what.text("body").contains(text)) {
                let first_line =
                    serde_json::to_string(&Rejection { answer: "404".to_owned() }).expect("JSON");
                return Ok(ProbeOutput { code: 0, first_line });
            }
            receipt.response = "200".to_owned();
            seen.requests.push((what.text("url").to_owned(), serde_json::from_str(what.text("body")).ok()));
        } else if seen.outage > 0 {
            seen.outage -= 1;
            return Err(ProbeError::Failed("it is down".into()));
        }
        for to in what.names("recipients") {
            match to {
                _ if seen.denies_relaying => {
                    receipt.refused.push(format!("{to} was refused: 554"));
                    receipt.nobody_accepted = true;
                }
                "full" if seen.is_full => drop(receipt.deferred.insert(to.to_owned(), "450".to_owned())),
                "gone" => receipt.refused.push("gone was refused: 550".to_owned()),
                _ => seen.mails.push(format!("{to}: {}", what.text("subject"))),
            }
        }
        Ok(ProbeOutput { code: 0, first_line: serde_json::to_string(&receipt).expect("JSON") })
    }
}

impl Servers {
    fn seen(&self) -> MutexGuard<'_, Seen> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn statuses(&self, url: &str) -> Vec<Option<NotificationStatus>> {
        let seen = self.seen();
        let there = seen.requests.iter().filter(|(other, _)| other == url);
        there.map(|(_, notification)| notification.as_ref().map(|one| one.status)).collect()
    }
}

fn mail(to: &[&str]) -> Option<MailNotice> {
    Some(MailNotice {
        server: "mail".into(),
        port: None,
        tls: MailTls::Never,
        ca: None,
        from: "tasuki@example".into(),
        to: to.iter().map(|to| (*to).to_owned()).collect(),
        user: None,
        password_file: None,
        wanted: NotifyFilter::default(),
    })
}

fn endpoint(url: &str) -> HttpEndpoint {
    HttpEndpoint { url: Some(url.to_owned()), ..HttpEndpoint::default() }
}

/// Receivers whose URL is their name.
fn receivers(all: &[(&str, HttpFormat)]) -> Notify {
    let receiver = |(name, format): &(&str, HttpFormat)| {
        let http = HttpReceiver { format: *format, endpoint: endpoint(name), ..HttpReceiver::default() };
        ((*name).to_owned(), Receiver::Http(http))
    };
    Notify { receivers: all.iter().map(receiver).collect(), ..Notify::default() }
}

/// kiki's context, in a cluster at the level that `notify` needs.
async fn cluster(notify: Notify, servers: &Arc<Servers>) -> Arc<Context> {
    let (mut config, port) = (mock::with_a_group(), servers.clone());
    *config.settings.notify = notify;
    let context = mock::node_with(config, &Machine::new(), |ports| ports.prober = port);
    mock::found(&context).await;
    for server in ["kiki", "lala"] {
        mock::up(&context, server).await;
        let (server, incarnation) = (server.into(), Incarnation(1));
        let announce = Command::Announce { server, incarnation, speaks: SupportedVersion::here("1") };
        mock::tell(&context, announce).await.expect("it says what it reads");
    }
    context
}

async fn lose_lala(context: &Arc<Context>) {
    let lost = Command::ServerGone { server: "lala".into(), incarnation: Incarnation(1) };
    let why = Reason::LeaseRanOut { silent: Duration::from_secs(1) };
    propose(context, Author::Operator("test".into()), lost, Some(why), Vec::new()).await.expect("it is lost");
}

async fn raise(context: &Arc<Context>, text: &str) {
    let now = context.ports.clock.wall();
    let (alert, _) = of_event(now, context.me(), "not-moving", "server/kiki", text).expect("an alert");
    mock::tell(context, Command::Alerts { command: AlertCommand::Note { alert } })
        .await
        .expect("it is noted");
}

#[tokio::test(start_paused = true)]
async fn the_leader_reports_a_lost_server_once_even_after_a_mail_outage() {
    let servers = Arc::new(Servers::default());
    servers.seen().outage = 2;
    let context = cluster(Notify { mail: mail(&["ops"]), ..Notify::default() }, &servers).await;
    assert_eq!(context.state().level(), Level::SHARED);
    mock::start(NoticeActor, context.clone()).await;
    lose_lala(&context).await;
    sleep(GATHER * 3).await;
    assert!(servers.seen().mails.is_empty(), "another one leads");
    mock::lead(&context, &["kiki"]);
    sleep(GATHER * 10).await;
    assert_eq!(servers.seen().mails, ["ops: [mock] lala is lost: no lease request for 1000 ms"]);
    assert_eq!(context.state().alerts.told[&NotifyChannel::Mail], 1);
}

#[tokio::test(start_paused = true)]
async fn a_secret_in_a_stored_alert_is_not_sent() {
    let servers = Arc::new(Servers::default());
    let chat = receivers(&[("http://chat/hunter2token", HttpFormat::Webhook)]);
    let context = cluster(Notify { mail: mail(&["ops"]), ..chat }, &servers).await;
    mock::start(NoticeActor, context.clone()).await;
    mock::lead(&context, &["kiki"]);
    raise(&context, "it printed: hunter2token").await;
    sleep(GATHER * 10).await;
    assert_eq!(servers.seen().mails, ["ops: [mock] it printed: ***"]);
}

#[tokio::test(start_paused = true)]
async fn a_deferred_recipient_gets_the_mail_later_and_a_refused_one_is_reported() {
    let servers = Arc::new(Servers::default());
    servers.seen().is_full = true;
    let context =
        cluster(Notify { mail: mail(&["full", "gone", "ops"]), ..Notify::default() }, &servers).await;
    let mut events = context.events.subscribe();
    mock::start(NoticeActor, context.clone()).await;
    mock::lead(&context, &["kiki"]);
    for text in ["one", "two"] {
        raise(&context, text).await;
        sleep(GATHER * 2).await;
    }
    assert_eq!(servers.seen().mails, ["ops: [mock] one", "ops: [mock] two"]);
    servers.seen().is_full = false;
    sleep(GATHER * 10).await;
    assert_eq!(servers.seen().mails[2..], ["full: [mock] one", "full: [mock] two"]);
    let events: Vec<_> = std::iter::from_fn(|| events.try_recv().ok()).collect();
    assert!(events.iter().any(|event| event.kind == "not-told" && event.text.contains("gone was refused")));
}

#[tokio::test(start_paused = true)]
async fn a_silent_receiver_delays_no_other_and_alertmanager_is_refreshed() {
    let servers = Arc::new(Servers::default());
    let all = [
        ("silent", HttpFormat::Slack),
        ("team", HttpFormat::Teams),
        ("the-manager", HttpFormat::Alertmanager),
    ];
    let context = cluster(receivers(&all), &servers).await;
    mock::start(NoticeActor, context.clone()).await;
    mock::lead(&context, &["kiki"]);
    lose_lala(&context).await;
    sleep(GATHER + POLL_INTERVAL * 2).await;
    let open = Some(NotificationStatus::Open);
    assert_eq!((servers.statuses("team"), servers.statuses("the-manager")), (vec![open], vec![open]));
    sleep(REFRESH_INTERVAL * 3).await;
    assert_eq!((servers.statuses("team"), servers.statuses("the-manager")), (vec![open], vec![open; 4]));
    let tried = test_receivers(&context).await;
    let tried: Vec<_> = tried.iter().map(|(name, result)| (name.as_str(), result.is_ok())).collect();
    assert_eq!(tried, [("silent", false), ("team", true), ("the-manager", true)]);
}

#[tokio::test(start_paused = true)]
async fn a_retry_waits_as_long_as_the_receiver_asks() {
    let servers = Arc::new(Servers::default());
    let context = cluster(receivers(&[("busy", HttpFormat::Slack)]), &servers).await;
    mock::start(NoticeActor, context.clone()).await;
    mock::lead(&context, &["kiki"]);
    lose_lala(&context).await;
    sleep(Duration::from_secs(200)).await;
    assert_eq!((servers.statuses("refused"), servers.statuses("busy")), (vec![None], vec![]));
    sleep(Duration::from_secs(60)).await;
    assert_eq!(servers.statuses("busy").first(), Some(&Some(NotificationStatus::Open)));
}

#[tokio::test(start_paused = true)]
async fn a_mail_whose_every_recipient_is_refused_is_retried() {
    let servers = Arc::new(Servers::default());
    servers.seen().denies_relaying = true;
    let context = cluster(Notify { mail: mail(&["ops"]), ..Notify::default() }, &servers).await;
    mock::start(NoticeActor, context.clone()).await;
    mock::lead(&context, &["kiki"]);
    raise(&context, "one").await;
    sleep(GATHER * 3).await;
    servers.seen().denies_relaying = false;
    sleep(GATHER * 10).await;
    assert_eq!(servers.seen().mails, ["ops: [mock] one"]);
}

/// What a pager gets of three alerts, if it rejects every request with `text` for an hour, and then none.
async fn accepted_after_rejecting(text: &'static str) -> [Vec<String>; 2] {
    let servers = Arc::new(Servers::default());
    servers.seen().rejects = Some(text);
    let context = cluster(receivers(&[("pager", HttpFormat::Pagerduty)]), &servers).await;
    mock::start(NoticeActor, context.clone()).await;
    mock::lead(&context, &["kiki"]);
    for text in ["odd one", "odd two", "plain"] {
        raise(&context, text).await;
    }
    sleep(GATHER * 5).await;
    assert_eq!(servers.statuses("pager"), [], "no message overtakes before the failure is reported");
    let now = context.ports.clock.wall();
    let (alert, _) = of_event(now, context.me(), "not-told", "notify/pager", "failed").expect("an alert");
    mock::tell(&context, Command::Alerts { command: AlertCommand::Note { alert } })
        .await
        .expect("it is noted");
    let mut accepted = [Vec::new(), Vec::new()];
    for texts in &mut accepted {
        sleep(Duration::from_secs(3600)).await;
        let mut seen = servers.seen();
        texts.extend(seen.requests.drain(..).filter_map(|(_, one)| Some(one?.text)));
        seen.rejects = None;
    }
    accepted
}

#[tokio::test(start_paused = true)]
async fn a_receiver_that_rejects_everything_for_an_hour_loses_nothing() {
    assert_eq!(accepted_after_rejecting("").await, [vec![], vec!["odd one", "odd two", "plain", "failed"]]);
}

#[tokio::test(start_paused = true)]
async fn messages_that_are_always_rejected_do_not_block_later_ones() {
    assert_eq!(accepted_after_rejecting("odd ").await, [vec!["plain", "failed"], vec![]]);
}

#[tokio::test(start_paused = true)]
async fn a_follower_delivers_what_the_leader_has_not_and_keeps_the_alert_active() {
    let servers = Arc::new(Servers::default());
    let context = cluster(receivers(&[("the-manager", HttpFormat::Alertmanager)]), &servers).await;
    context.set_lease(Some(context.ports.clock.now() + Duration::from_secs(3600)));
    mock::start(NoticeActor, context.clone()).await;
    lose_lala(&context).await;
    sleep(GATHER * 4).await;
    assert_eq!(servers.statuses("the-manager"), [], "it is the leader's turn");
    sleep(GATHER * 2).await;
    let sent = servers.statuses("the-manager").len();
    assert!(sent > 0 && context.state().alerts.progress["the-manager"].incidents.len() == 1);
    sleep(REFRESH_INTERVAL * 2).await;
    assert_eq!(servers.statuses("the-manager"), vec![Some(NotificationStatus::Open); sent + 2]);
}

#[tokio::test(start_paused = true)]
async fn a_follower_keeps_the_alert_active_once_the_leader_cannot() {
    let servers = Arc::new(Servers::default());
    let context = cluster(receivers(&[("the-manager", HttpFormat::Alertmanager)]), &servers).await;
    context.set_lease(Some(context.ports.clock.now() + Duration::from_secs(3600)));
    mock::lead(&context, &["kiki"]);
    mock::start(NoticeActor, context.clone()).await;
    lose_lala(&context).await;
    sleep(GATHER * 4).await;
    context.leading.send_replace(None);
    let sent = servers.statuses("the-manager").len();
    sleep(REFRESH_INTERVAL * 2).await;
    assert!(sent > 0 && servers.statuses("the-manager").len() == sent, "it is the leader's task");
    let now = context.ports.clock.wall();
    let (alert, _) =
        of_event(now, &"lala".into(), "not-told", "notify/the-manager", "no route").expect("an alert");
    mock::tell(&context, Command::Alerts { command: AlertCommand::Note { alert } })
        .await
        .expect("it is noted");
    sleep(GATHER).await;
    assert_eq!(servers.statuses("the-manager").len(), sent + 1);
}

/// A node that has started with this registry, and that no quorum answers.
fn alone(registry: Arc<Registry>, servers: &Arc<Servers>, journal: Option<&std::path::Path>) -> Arc<Context> {
    let port = servers.clone();
    let context = mock::node_with(mock::with_a_group(), &Machine::new(), |ports| ports.prober = port);
    let mut context = Arc::into_inner(context).expect("nothing runs yet");
    context.options.journal = journal.map(Into::into);
    context.registry.send_replace(registry);
    Arc::new(context)
}

#[tokio::test(start_paused = true)]
async fn the_ping_needs_a_leader_that_a_quorum_confirms() {
    let servers = Arc::new(Servers::default());
    let ping = PingNotice { endpoint: endpoint("switch"), interval: Duration::from_secs(60) };
    let context = cluster(Notify { ping: Some(ping), ..Notify::default() }, &servers).await;
    let cut_off = alone(context.state(), &servers, None);
    mock::lead(&cut_off, &["kiki"]);
    mock::start(NoticeActor, cut_off).await;
    mock::start(NoticeActor, context.clone()).await;
    sleep(Duration::from_secs(200)).await;
    assert!(servers.statuses("switch").is_empty());
    mock::lead(&context, &["kiki"]);
    sleep(Duration::from_secs(150)).await;
    assert_eq!(servers.statuses("switch"), [None; 3]);
}

#[tokio::test(start_paused = true)]
async fn a_server_without_quorum_notifies_once_and_resolves_after_a_restart() {
    let (servers, journal) = (Arc::new(Servers::default()), tempfile::tempdir().expect("a directory"));
    let registry = cluster(receivers(&[("pager", HttpFormat::Pagerduty)]), &servers).await.state();
    let mut log = LeaseLog::default();
    log.on(LeaseState::Expired { at: WallTime(0) }, WallTime(0));
    for has_lease in [false, false, true] {
        let context = alone(registry.clone(), &servers, Some(journal.path()));
        if has_lease {
            context.set_lease(Some(context.ports.clock.now() + Duration::from_secs(3600)));
        } else {
            context.local_incident.send_replace(log.incident(&registry, context.me()));
        }
        let actor = mock::start(NoticeActor, context).await;
        // Paused time does not advance while the outbox is read or written.
        sleep(Duration::from_secs(120)).await;
        actor.stop_and_wait(None, None).await.expect("it stops");
    }
    assert_eq!(servers.statuses("pager"), [NotificationStatus::Open, NotificationStatus::Resolved].map(Some));
    let seen = servers.seen();
    let keys: BTreeSet<_> = seen.requests.iter().filter_map(|(_, one)| Some(&one.as_ref()?.key)).collect();
    assert_eq!(keys.len(), 1);
}
