//! Tests of the alerts that the registry records.

use std::collections::BTreeSet;

use super::{monitors::monitor, *};
use crate::{
    alerts::{derived::of_event, message::next},
    config::{NotifyChannel, NotifyFilter, ProgramNotice},
    registry::alerts::{ALERTS_LIMIT, Alert, AlertCommand, Severity},
};

impl Play {
    /// A cluster at the newest feature level.
    fn alert() -> Self {
        let mut play = Self::all_up();
        play.read_all_words();
        play
    }

    /// The newest alerts, as `kind object`, with a `-` before resolved ones.
    fn alerts(&self) -> Vec<String> {
        let word =
            |alert: &Alert| format!("{}{} {}", if alert.over { "-" } else { "" }, alert.kind, alert.object);
        self.state.alerts.kept.iter().map(|alert| word(alert)).collect()
    }

    fn lost(&mut self, server: &str, incarnation: u64) {
        let silent = Duration::from_millis(900);
        let reply = self.leader_says(gone(server, incarnation), Reason::LeaseRanOut { silent });
        assert!(matches!(reply, Reply::Applied { .. }), "{reply:?}");
    }

    fn note(&mut self, server: &str, event: &str, object: &str, text: &str) {
        let (alert, _) = of_event(WallTime(7), &server.into(), event, object, text).unwrap();
        self.ok(Command::Alerts { command: AlertCommand::Note { alert } });
    }
}

#[test]
fn a_lost_server_is_one_alert_and_its_return_another() {
    let mut play = Play::alert();
    play.lost("lala", 1);
    let alert = play.state.alerts.kept.back().unwrap().clone();
    assert_eq!(
        (alert.text.as_str(), alert.code.as_str()),
        ("lala is lost: no lease request for 900 ms", "TSK-1901")
    );
    assert_eq!((alert.id, alert.severity, play.state.alerts.unseen()), (1, Severity::Error, 1));
    play.start("lala", 2, "boot-2");
    assert_eq!(play.alerts(), ["server-lost server/lala", "-server-lost server/lala"]);
    play.ok(stopped("lala", 2));
    play.start("lala", 3, "boot-3");
    assert_eq!(play.alerts().len(), 2, "who leaves in order is not lost");
}

#[test]
fn a_monitor_that_finds_the_same_in_other_words_is_one_alert() {
    let mut play = Play::alert();
    play.configure(|config| drop(config.monitors.insert("watch".into(), monitor())));
    let found = |state, detail: &str| Command::MonitorReport {
        monitor: "watch".into(),
        server: "kiki".into(),
        report: MonitorReport { state, detail: detail.into() },
    };
    play.ok(found(MonitorState::Error, "no answer in 5 s"));
    play.ok(found(MonitorState::Error, "no answer in 6 s"));
    play.ok(found(MonitorState::Normal, ""));
    assert_eq!(play.alerts(), ["monitor-error monitor/watch/kiki", "-monitor-error monitor/watch/kiki"]);
    play.ok(found(MonitorState::Error, "no answer"));
    play.configure(|config| config.monitors.clear());
    assert!(play.state.alerts.lasting.is_empty(), "it is no more");
}

#[test]
fn a_local_alert_is_recorded_once_and_again_when_it_recurs() {
    let mut play = Play::alert();
    let full = "TSK-1787: the disk is full";
    for server in ["kiki", "momo", "kiki"] {
        play.note(server, "backup-failed", "registry", full);
    }
    assert_eq!(play.alerts().len(), 2, "each of them has a disk");
    let alert = play.state.alerts.kept.back().unwrap();
    assert_eq!((alert.code.as_str(), alert.text.as_str()), ("TSK-1787", "the disk is full"));
    play.note("kiki", "backup-made", "registry", "it is backed up again");
    assert!(play.state.alerts.kept.back().unwrap().over);
    play.lost("momo", 1);
    play.start("momo", 2, "boot-2");
    play.note("momo", "backup-failed", "registry", full);
    assert_eq!(play.alerts().last().unwrap(), "backup-failed registry");
}

#[test]
fn all_know_who_has_seen_an_alert() {
    let mut play = Play::alert();
    play.lost("lala", 1);
    let ids = BTreeSet::from([1, 7]);
    play.ok(Command::Alerts { command: AlertCommand::Seen { ids } });
    let seen = play.state.alerts.kept[0].seen.clone().unwrap();
    assert_eq!((seen.by.as_str(), play.state.alerts.unseen()), ("test", 0));
    assert_eq!(play.revision_of(&Key::Alerts), play.state.revision);
}

#[test]
fn only_so_many_are_kept() {
    let mut play = Play::alert();
    for number in 0..ALERTS_LIMIT + 3 {
        play.note("kiki", "clock-warning", "server/lala", &number.to_string());
        play.note("kiki", "clock-warning", "server/lala", &number.to_string());
    }
    let alerts = &play.state.alerts;
    assert_eq!(
        (alerts.kept.len(), alerts.kept[0].id, alerts.last),
        (ALERTS_LIMIT, 4, ALERTS_LIMIT as u64 + 3)
    );
}

#[test]
fn a_registry_below_the_level_notes_nothing() {
    let mut play = Play::all_up();
    play.lost("lala", 1);
    assert!(play.state.alerts.is_empty());
    let command = AlertCommand::Seen { ids: BTreeSet::new() };
    assert!(matches!(play.refused(Command::Alerts { command }), Refusal::NotYet { .. }));
}

#[test]
fn recipients_are_notified_once_of_alerts_after_their_configuration() {
    let mut play = Play::alert();
    play.lost("lala", 1);
    let wanted = NotifyFilter { level: None, kinds: BTreeSet::from(["clock-warning".to_owned()]) };
    let programs =
        ProgramNotice { run: vec!["/bin/true".into()], recipients: Vec::new(), user: None, wanted };
    play.configure(|config| config.settings.notify.programs = Some(programs));
    assert_eq!(next(&play.state, NotifyChannel::Programs), None, "that was before");
    play.note("momo", "backup-failed", "registry", "full");
    play.note("momo", "clock-warning", "server/kiki", "wrong");
    let message = next(&play.state, NotifyChannel::Programs).unwrap();
    assert_eq!((message.to(), message.text.as_str()), (3, "wrong"));
    assert_eq!(next(&play.state, NotifyChannel::Mail), None);
    play.ok(Command::Alerts { command: AlertCommand::Told { outlet: NotifyChannel::Programs, to: 3 } });
    assert_eq!(next(&play.state, NotifyChannel::Programs), None);
    play.configure(|config| *config.settings.notify = Default::default());
    assert!(play.state.alerts.told.is_empty());
}
