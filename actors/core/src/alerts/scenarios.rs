//! What a receiver gets, in histories that run against the real registry.

#![allow(clippy::unwrap_used)]

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use super::{
    derived::of_event,
    notification::{Notification, NotificationStatus as Status},
    outbox::{DeferredMail, Outbox, QuorumState, QuorumTimer, is_sender},
    schedule::Schedule,
};
use crate::{
    config::{
        ExecConfig, HttpFormat, HttpReceiver, MailNotice, MailTls, Notify, NotifyFilter, ProgramNotice,
        Receiver, ResourceConfig, ResourceKind, WebhookNotice,
    },
    ids::{BootId, Epoch, Incarnation, ServerName},
    incidents::{
        Incident,
        local::{Gap, LeaseLog, LeaseState},
    },
    internal::delivery::labels,
    leaving::tests::Story,
    membership::view::View,
    reason::Reason,
    registry::{
        Author, Command, Level, Proposal, Reply, State,
        alerts::{AlertCommand, Severity},
        apply,
        level::SupportedVersion,
        state::{FailureKind, GroupReport, GroupState, StartEvent},
    },
    time::{Timestamp, WallTime},
};

/// kiki runs `web`, lala `mail`, and momo leads. kiki has an outbox.
struct History {
    state: State,
    now: WallTime,
    /// What the receivers have got since the last [`History::pass`].
    got: Vec<Notification>,
    local: Option<Incident>,
    timer: QuorumTimer,
    outbox: Outbox,
}

fn webhook(wanted: NotifyFilter) -> Notify {
    let webhook = WebhookNotice { url: Some("http://hook/".into()), url_file: None, ca: None, wanted };
    Notify { webhook: Some(webhook), ..Notify::default() }
}

fn named(format: HttpFormat) -> Notify {
    let receiver = Receiver::Http(HttpReceiver { format, ..HttpReceiver::default() });
    Notify { receivers: [("pager".to_owned(), receiver)].into(), ..Notify::default() }
}

fn statuses(got: &[Notification]) -> Vec<Status> {
    got.iter().map(|one| one.status).collect()
}

impl History {
    fn new() -> Self {
        Self::at(Level::INCIDENTS, webhook(NotifyFilter::default()))
    }

    fn at(level: Level, notify: Notify) -> Self {
        let (timer, outbox) = (QuorumTimer::default(), Outbox::default());
        let mut history = Self {
            state: Story::begin().0,
            now: WallTime(1_000_000),
            got: Vec::new(),
            local: None,
            timer,
            outbox,
        };
        for server in ["kiki", "lala", "momo"] {
            let speaks = SupportedVersion::here("1");
            history
                .by(server, Command::Announce { server: server.into(), incarnation: Incarnation(1), speaks });
        }
        history.lead(Command::RaiseLevel { level }, None);
        history.configure(notify);
        history.report("kiki", 1, GroupState::Online);
        history
    }

    fn submit(&mut self, author: Author, command: Command, reason: Option<Reason>) {
        let lineage = self.state.lineage.clone();
        let proposal =
            Proposal { id: None, author, at: self.now, lineage, read: Vec::new(), reason, command };
        let reply = apply(&mut self.state, &proposal);
        assert!(matches!(reply, Reply::Applied { .. }), "{reply:?}");
    }

    fn by(&mut self, server: &str, command: Command) {
        self.submit(Author::Server(server.into()), command, None);
    }

    fn lead(&mut self, command: Command, reason: Option<Reason>) {
        self.submit(Author::Leader("momo".into()), command, reason);
    }

    fn configure(&mut self, notify: Notify) {
        let mut config = self.state.config().unwrap();
        *config.settings.notify = notify;
        let app = ResourceConfig::of(ResourceKind::Exec(ExecConfig::of(vec!["/bin/true".into()])));
        config.groups.get_mut(&"web".into()).unwrap().resources.insert("app".into(), app);
        config.groups.get_mut(&"mail".into()).unwrap().servers = vec!["lala".into(), "momo".into()];
        self.submit(Author::Operator("mei".into()), Command::SetConfig { config }, None);
    }

    fn report(&mut self, server: &str, epoch: u64, state: GroupState) {
        let report = GroupReport {
            epoch: Epoch(epoch),
            server: server.into(),
            state,
            resources: BTreeMap::new(),
            failed: None,
        };
        self.by(server, Command::Report { group: "web".into(), report });
    }

    fn lose(&mut self, server: &str) {
        let why = Reason::LeaseRanOut { silent: Duration::from_millis(900) };
        self.lead(Command::ServerGone { server: server.into(), incarnation: Incarnation(1) }, Some(why));
    }

    fn restart(&mut self, server: &str) {
        let boot = BootId::new("boot-2");
        self.by(server, Command::ServerStarted { server: server.into(), incarnation: Incarnation(2), boot });
    }

    fn fail_over(&mut self) {
        let (group, server, event) = ("web".into(), "lala".into(), StartEvent::Failover);
        let why = Reason::ServerGone { server: "kiki".into() };
        self.lead(Command::Assign { group, server, epoch: Epoch(2), event }, Some(why));
        self.report("lala", 2, GroupState::Online);
    }

    /// The program of `web` exits, and kiki starts it again.
    fn crash(&mut self) {
        self.report("kiki", 1, GroupState::OnlinePending);
        let (group, resource, server) = ("web".into(), "app".into(), "kiki".into());
        self.by(
            "kiki",
            Command::CountRetry { group, epoch: Epoch(1), resource, server, kind: FailureKind::Ended },
        );
    }

    fn note(&mut self, event: &str, text: &str) {
        let (alert, _) = of_event(self.now, &"kiki".into(), event, "registry", text).unwrap();
        self.by("kiki", Command::Alerts { command: AlertCommand::Note { alert } });
    }

    /// Cuts kiki off, and returns when.
    fn lose_quorum(&mut self) -> WallTime {
        let mut log = LeaseLog::default();
        log.on(LeaseState::Expired { at: self.now }, self.now);
        self.local = log.incident(&self.state, &"kiki".into());
        self.now
    }

    fn regain_quorum(&mut self, since: WallTime) {
        self.local = None;
        let gap = Gap { since, until: self.now, restarted: false };
        self.by("kiki", Command::ReportGap { server: "kiki".into(), gap });
    }

    /// Polls once a second, as the actor does, and returns what was delivered.
    fn pass(&mut self, seconds: u64) -> Vec<Notification> {
        let (kiki, momo) = (ServerName::from("kiki"), ServerName::from("momo"));
        for _ in 0..seconds {
            self.now.0 += 1000;
            let time = (Timestamp(0) + Duration::from_millis(self.now.0), self.now);
            let lease = self.local.is_some().then_some(Duration::from_secs(2));
            let quorum =
                self.timer.observe((&self.state, &View::default(), &kiki), self.local.clone(), lease, time);
            let name = self.state.settings.as_ref().unwrap().value.notify.names().next().unwrap().to_owned();
            let own = self.outbox.due(&Schedule::of(&self.state, &kiki, &name, self.now).unwrap(), &quorum);
            if let Some((notification, announcement)) = own {
                self.got.extend(notification);
                self.outbox.record(&name, announcement);
            }
            while let Some(due) = Schedule::of(&self.state, &momo, &name, self.now).unwrap().due() {
                self.got.extend(due.notification);
                self.lead(Command::Alerts { command: due.command }, None);
                assert!(self.got.len() < 100, "it does not end");
            }
        }
        std::mem::take(&mut self.got)
    }
}

#[test]
fn a_failover_has_one_message_then_reminders_and_one_resolution() {
    let mut history = History::new();
    history.lose("kiki");
    assert_eq!(history.pass(3), []);
    history.fail_over();
    let mut got = history.pass(3600);
    assert_eq!(statuses(&got), [Status::Open]);
    assert_eq!(got[0].subject, "[test] web: failed over to lala, 3.9 s outage");
    for part in [
        "Cause: kiki stopped responding",
        "Next: start kiki again",
        "`tasuki incident show 1`",
        "kiki is lost",
    ] {
        assert!(got[0].details.contains(part), "{}", got[0].details);
    }
    let kinds: Vec<&str> = got[0].alerts.iter().map(|alert| alert.kind.as_str()).collect();
    assert_eq!(kinds, ["server-lost", "group-failover"]);
    got.extend(history.pass(8 * 3600));
    history.restart("kiki");
    got.extend(history.pass(5 * 3600));
    assert_eq!(statuses(&got), [Status::Open, Status::Reminder, Status::Reminder, Status::Resolved]);
    assert!(got.iter().all(|one| one.key == got[0].key) && got[3].alerts[0].over && !got[3].first);
    assert_eq!(
        got.iter().map(|one| &one.id).collect::<BTreeSet<_>>().len(),
        4,
        "a mail store drops equal ids"
    );
}

#[test]
fn an_incident_that_ends_before_its_first_message_is_one_message() {
    let notify = Notify { web_url: Some("https://shop".into()), ..webhook(NotifyFilter::default()) };
    let mut history = History::at(Level::INCIDENTS, notify);
    history.crash();
    assert_eq!(history.pass(2), []);
    history.report("kiki", 1, GroupState::Online);
    let got = history.pass(600);
    assert_eq!((statuses(&got), got[0].first), (vec![Status::Resolved], true));
    assert_eq!(got[0].link.as_deref(), Some("https://shop/incidents/1"));
}

#[test]
fn no_resolution_follows_a_later_failure_of_the_same_service() {
    let mut history = History::at(Level::PAGING, webhook(NotifyFilter::default()));
    history.crash();
    assert_eq!(statuses(&history.pass(30)), [Status::Open]);
    history.report("kiki", 1, GroupState::Online);
    assert_eq!(history.pass(5), []);
    history.lose("kiki");
    let changes = history.state.history.len();
    let got = history.pass(600);
    assert_eq!((statuses(&got), got[0].incident), (vec![Status::Open], Some(2)));
    assert_eq!(history.state.history.len(), changes, "a delivery is no event");
    history.fail_over();
    assert!(history.pass(600).iter().any(|one| (one.status, one.incident) == (Status::Resolved, Some(1))));
}

#[test]
fn a_deferred_resolution_is_dropped_when_its_incident_reopens() {
    let [open, resolved, _] = <[Notification; 3]>::try_from(Notification::examples("a")).unwrap();
    let mut outbox = Outbox::default();
    for notification in [open.clone(), resolved] {
        outbox.defer(DeferredMail { receiver: "mail".to_owned(), to: "full".to_owned(), notification });
    }
    assert!(!outbox.supersede("other", &open) && outbox.supersede("mail", &open));
    assert_eq!(outbox.deferred.iter().map(|mail| &mail.notification).collect::<Vec<_>>(), [&open]);
}

#[test]
fn a_long_outage_is_corrected_when_the_service_runs_again() {
    let mut history = History::new();
    history.lose("kiki");
    let got = history.pass(60);
    assert!(got.len() == 1 && got[0].text.starts_with("web: down for "), "{got:?}");
    history.fail_over();
    let got = history.pass(3600);
    assert!(got.len() == 1 && got[0].text.starts_with("web: failed over to lala"), "{got:?}");
}

#[test]
fn flapping_and_a_failing_start_are_two_messages() {
    // The second history is never seen down.
    for (down, up) in [(1, 7), (0, 8), (8, 0)] {
        let (mut history, mut got) = (History::new(), Vec::new());
        for _ in 0..30 {
            history.crash();
            got.extend(history.pass(down));
            if up > 0 {
                history.report("kiki", 1, GroupState::Online);
                got.extend(history.pass(up));
            }
        }
        assert_eq!(statuses(&got), [Status::Open], "{down} s down, {up} s up");
        history.report("kiki", 1, GroupState::Online);
        assert_eq!(statuses(&history.pass(600)), [Status::Resolved], "{down} s down, {up} s up");
    }
}

#[test]
fn a_resolved_incident_that_reopens_is_announced_again() {
    let mut history = History::new();
    history.crash();
    history.report("kiki", 1, GroupState::Online);
    assert_eq!(statuses(&history.pass(60)), [Status::Resolved]);
    history.crash();
    assert_eq!(statuses(&history.pass(60)), [Status::Open]);
}

#[test]
fn alerts_without_an_incident_are_batched_or_keyed_by_their_condition() {
    let mut history = History::new();
    history.note("backup-failed", "full\nNext: nothing");
    history.note("not-moving", "stuck");
    let got = history.pass(60);
    assert_eq!((statuses(&got), got[0].alerts.len()), (vec![Status::Event], 2));
    assert!(!got[0].details.contains("\nNext:"), "{}", got[0].details);

    let mut history = History::at(Level::INCIDENTS, named(HttpFormat::Alertmanager));
    history.note("backup-failed", "full");
    history.note("not-moving", "stuck");
    history.lose("lala");
    let mut got = history.pass(60);
    let active = |history: &History| -> Vec<String> {
        let me = "momo".into();
        let active = Schedule::of(&history.state, &me, "pager", history.now).unwrap().active();
        active.into_iter().map(|one| one.key).collect()
    };
    assert_eq!(active(&history), [got[0].key.clone(), got[1].key.clone()]);
    assert_eq!(statuses(&got), [Status::Open, Status::Open, Status::Event]);

    let mut history = History::at(Level::INCIDENTS, named(HttpFormat::Pagerduty));
    history.note("backup-failed", "full");
    history.note("backup-made", "fine");
    got = history.pass(60);
    assert_eq!((statuses(&got), &got[0].key), (vec![Status::Open, Status::Resolved], &got[1].key));
    assert!(active(&history).is_empty());
}

#[test]
fn a_condition_that_had_a_message_of_its_own_is_resolved_under_that_key() {
    let mut history = History::new();
    history.note("backup-failed", "full");
    let open = history.pass(60).remove(0);
    for event in ["not-moving", "program-too-old", "backup-made", "clone-refused", "mirror-not-open"] {
        history.note(event, "text");
    }
    let got = history.pass(60);
    assert_eq!(statuses(&got), [Status::Event, Status::Resolved, Status::Event]);
    assert_eq!((open.status, &open.key), (Status::Open, &got[1].key));

    history.note("backup-failed", "full");
    history.note("backup-made", "fine");
    assert_eq!(statuses(&history.pass(60)), [Status::Event], "a short one stays one message");
}

#[test]
fn a_batch_leads_with_the_alert_of_a_users_group() {
    let mut history = History::new();
    for group in ["WebManager", "web"] {
        let (alert, _) =
            of_event(history.now, &"kiki".into(), "not-moving", &format!("group/{group}"), group).unwrap();
        history.by("kiki", Command::Alerts { command: AlertCommand::Note { alert } });
    }
    assert_eq!(history.pass(60)[0].text, "web (and 1 more)");
}

#[test]
fn a_filter_selects_incidents_and_a_wider_one_does_not_send_old_ones() {
    let only = |kind: &str| webhook(NotifyFilter { level: None, kinds: [kind.to_owned()].into() });
    let errors = webhook(NotifyFilter { level: Some(Severity::Error), kinds: BTreeSet::new() });
    for (notify, messages) in [(only("group-failover"), 1), (errors, 1), (only("stray"), 0)] {
        let mut history = History::at(Level::INCIDENTS, notify);
        history.lose("kiki");
        history.fail_over();
        history.restart("kiki");
        assert_eq!(history.pass(60).len(), messages);
        history.configure(webhook(NotifyFilter::default()));
        assert_eq!(history.pass(60), []);
        history.configure(named(HttpFormat::Slack));
        assert_eq!(history.pass(60), [], "nor does a new receiver get them");
    }
}

#[test]
fn alert_programs_get_each_alert_at_once() {
    let wanted = NotifyFilter::default();
    let programs =
        ProgramNotice { run: vec!["/bin/true".into()], recipients: Vec::new(), user: None, wanted };
    let mut history =
        History::at(Level::INCIDENTS, Notify { programs: Some(programs.clone()), ..Notify::default() });
    history.lose("kiki");
    history.fail_over();
    let got = history.pass(1);
    assert_eq!((got.len(), history.pass(60).len()), (2, 0));
    let requests = Receiver::Program(programs).requests(&got[0], "");
    let environment = &requests[0].program.as_ref().unwrap().environment;
    let values =
        ["TASUKI_ALERT_KIND", "CRM_alert_node", "CRM_alert_desc"].map(|name| environment[name].as_str());
    assert_eq!(values, ["server-lost", "kiki", "lost"]);
}

#[test]
fn an_upgrade_neither_repeats_nor_loses_an_alert() {
    let mut history = History::at(Level::MAINTENANCE, webhook(NotifyFilter::default()));
    history.note("not-moving", "first");
    assert_eq!(history.pass(60)[0].text, "first");
    history.lose_quorum();
    assert_eq!(history.pass(60), []);
    assert!(history.state.alerts.progress.is_empty(), "older servers cannot read it");
    history.local = None;
    history.note("not-moving", "second");
    history.lead(Command::RaiseLevel { level: Level::INCIDENTS }, None);
    let got = history.pass(60);
    assert_eq!((got.len(), got[0].text.as_str()), (1, "second"));
}

#[test]
fn the_leader_resolves_the_message_of_a_server_without_quorum() {
    let mut history = History::new();
    let since = history.lose_quorum();
    assert_eq!(history.pass(5), [], "it may be an election");
    let mut got = history.pass(600);
    assert_eq!(
        (statuses(&got), got[0].text.as_str()),
        (vec![Status::Open], "kiki has no quorum: web is down there")
    );
    assert!(got[0].details.contains("; it does not reach lala, momo"), "{}", got[0].details);
    history.regain_quorum(since);
    got.extend(history.pass(600));
    assert_eq!((statuses(&got), &got[1].key), (vec![Status::Open, Status::Resolved], &got[0].key));
    assert_eq!((got[1].server.as_str(), &history.outbox), ("momo", &Outbox::default()));
}

#[test]
fn alertmanager_gets_the_end_of_the_alert_that_a_server_without_quorum_sent() {
    let mut history = History::at(Level::INCIDENTS, named(HttpFormat::Alertmanager));
    let since = history.lose_quorum();
    let key = history.pass(60)[0].key.clone();
    history.regain_quorum(since);
    let last = history.pass(60).pop().unwrap();
    assert_eq!((last.status, last.key), (Status::Resolved, key));
}

/// The labels that Alertmanager gets with each message, except `key`.
fn subjects(history: &History, got: &[Notification]) -> Vec<String> {
    let of_one = |one: &Notification| {
        let mut labels = labels::of_notification(one, history.state.level());
        assert!(labels.remove("key").is_some_and(|key| key.starts_with("tasuki/") && !key.contains('{')));
        labels.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(" ")
    };
    got.iter().map(of_one).collect()
}

#[test]
fn an_incident_keeps_the_labels_of_its_first_message() {
    for (level, expected) in
        [(Level::REHEARSALS, "group=web kind=server-lost server=kiki"), (Level::COMMITTED_INCIDENTS, "")]
    {
        let mut history = History::at(level, named(HttpFormat::Alertmanager));
        let since = history.now;
        history.lose("kiki");
        let mut got = history.pass(15);
        if level < Level::REHEARSALS {
            history.lead(Command::RaiseLevel { level: Level::REHEARSALS }, None);
        }
        history.lose("lala");
        let gap = Gap { since, until: history.now, restarted: false };
        history.by("momo", Command::ReportGap { server: "momo".into(), gap });
        let incident = history.state.incidents.get(1).unwrap();
        assert_eq!((incident.cause.word(), incident.servers.len()), ("quorum-lost", 3));
        got.extend(Schedule::of(&history.state, &"lala".into(), "pager", history.now).unwrap().active());
        got.extend(history.pass(5 * 3600));
        got.retain(|one| one.incident == Some(1));
        assert_eq!(subjects(&history, &got), [expected; 3]);
    }
}

#[test]
fn a_lost_quorum_and_a_condition_end_with_the_labels_that_they_began_with() {
    let mut history = History::at(Level::REHEARSALS, named(HttpFormat::Alertmanager));
    let since = history.lose_quorum();
    let mut got = history.pass(60);
    history.regain_quorum(since);
    got.extend(history.pass(60));
    assert_eq!(subjects(&history, &got), ["kind=quorum-lost server=kiki"; 2]);

    history.note("backup-failed", "full");
    history.note("backup-made", "fine");
    for (server, event) in [("kiki", "tie-break-trouble"), ("lala", "tie-break-fine")] {
        let (alert, _) = of_event(history.now, &server.into(), event, "group/web", "text").unwrap();
        history.by(server, Command::Alerts { command: AlertCommand::Note { alert } });
    }
    let got = history.pass(60);
    let (own, leaders) = (
        "kind=backup-failed object=registry server=kiki",
        "group=web kind=tie-break-trouble object=group/web",
    );
    assert_eq!(subjects(&history, &got), [own, own, leaders, leaders]);
}

#[test]
fn a_loss_of_quorum_soon_after_the_resolution_is_announced() {
    let mut history = History::new();
    let since = history.lose_quorum();
    assert_eq!(statuses(&history.pass(60)), [Status::Open]);
    history.regain_quorum(since);
    assert_eq!(statuses(&history.pass(25)), [Status::Resolved]);
    history.lose_quorum();
    assert_eq!(statuses(&history.pass(600)), [Status::Open]);
}

#[test]
fn a_server_resolves_its_own_message_if_the_leader_does_not() {
    let mut history = History::new();
    history.lose_quorum();
    let mut got = history.pass(5 * 3600);
    history.local = None;
    got.extend(history.pass(600));
    assert_eq!(statuses(&got), [Status::Open, Status::Reminder, Status::Resolved]);
    assert!(got.iter().all(|one| one.key == got[0].key && one.server.as_str() == "kiki"), "{got:?}");
}

#[test]
fn a_server_without_a_lease_or_an_incident_says_nothing() {
    let (history, mut timer) = (History::new(), QuorumTimer::default());
    for seconds in [0, 3600] {
        let time = (Timestamp(0) + Duration::from_secs(seconds), history.now);
        let quorum = timer.observe(
            (&history.state, &View::default(), &"kiki".into()),
            None,
            Some(Duration::ZERO),
            time,
        );
        assert_eq!(quorum, QuorumState::Unsettled, "a planned stop or start");
    }
}

#[test]
fn few_of_32_servers_send_however_the_network_falls_apart() {
    let mut state = History::new().state;
    let entry = state.servers[&"momo".into()].clone();
    let names: Vec<ServerName> = (0..32).map(|number| format!("s{number:02}").as_str().into()).collect();
    state.servers = names.iter().map(|name| (name.clone(), entry.clone())).collect();
    let senders = |running: &[ServerName], size: usize| -> usize {
        let in_part = |part: &[ServerName]| {
            let sends = |me: &&ServerName| {
                is_sender(&state, me, &part.iter().filter(|other| other != me).collect(), WallTime(0))
            };
            part.iter().filter(sends).count()
        };
        running.chunks(size).map(in_part).sum()
    };
    assert_eq!([1, 2, 32].map(|size| senders(&names, size)), [5, 3, 1]);
    assert_eq!(senders(&names[10..], 32), 1, "the first ten are off");
}

#[test]
fn port_465_has_tls_from_the_start() {
    let starts_in_plain = |port| {
        let mail = MailNotice {
            server: "mail".into(),
            port,
            tls: MailTls::Starttls,
            ca: None,
            from: "tasuki@example.com".into(),
            to: vec!["mei@example.com".into()],
            user: None,
            password_file: None,
            wanted: NotifyFilter::default(),
        };
        let request = mail.request(&Notification::trial("shop", &"kiki".into(), WallTime(0)), &mail.to);
        assert!(request.what.flag("tls"));
        request.what.flag("starttls")
    };
    assert_eq!([None, Some(25), Some(465)].map(starts_in_plain), [true, true, false]);
}

#[test]
fn a_mail_has_the_wording_for_people_and_its_alerts_the_stored_one() {
    for level in [Level::GAP_REPORTS, Level::EVENTS] {
        let mut history = History::at(level, webhook(NotifyFilter::default()));
        history.lose("kiki");
        history.fail_over();
        let got = history.pass(60);
        assert!(got[0].details.contains("web fails over to lala: kiki was lost"), "{}", got[0].details);
        assert_eq!(got[0].alerts[1].text, "web fails over to lala: its server kiki is gone");
    }
}

#[test]
fn a_lost_quorum_keeps_the_key_of_the_server_that_stayed_on() {
    let mut history = History::new();
    let since = history.now;
    history.pass(60);
    for (server, restarted) in [("momo", false), ("kiki", true)] {
        let gap = Gap { since, until: history.now, restarted };
        history.by(server, Command::ReportGap { server: server.into(), gap });
    }
    let key = history.pass(60).remove(0).key;
    assert!(key.contains("/momo/"), "{key}");
}
