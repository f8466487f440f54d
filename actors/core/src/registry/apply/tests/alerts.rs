//! Tests of the alerts that the registry records.

use std::collections::BTreeSet;

use super::{monitors::monitor, *};
use crate::{
    alerts::{derived::of_event, message::next},
    config::{NotifyChannel, NotifyFilter, ProgramNotice},
    registry::alerts::{ALERTS_LIMIT, Alert, AlertCommand, Severity},
};

impl Fixture {
    /// A cluster at the newest feature level.
    pub(super) fn alert() -> Self {
        let mut fixture = Self::all_up();
        fixture.raise_to_newest_level();
        fixture
    }

    /// The newest alerts, as `kind object`, with a `-` before resolved ones.
    pub(super) fn alerts(&self) -> Vec<String> {
        let describe =
            |alert: &Alert| format!("{}{} {}", if alert.over { "-" } else { "" }, alert.kind, alert.object);
        self.state.alerts.kept.iter().map(|alert| describe(alert)).collect()
    }

    pub(super) fn lost(&mut self, server: &str, incarnation: u64) {
        let silent = Duration::from_millis(900);
        let reply = self.submit_as_leader(gone(server, incarnation), Reason::LeaseRanOut { silent });
        assert!(matches!(reply, Reply::Applied { .. }), "{reply:?}");
    }

    pub(super) fn note(&mut self, server: &str, event: &str, object: &str, text: &str) {
        let (alert, _) = of_event(WallTime(7), &server.into(), event, object, text).unwrap();
        self.ok(Command::Alerts { command: AlertCommand::Note { alert } });
    }
}

#[test]
fn a_lost_server_is_one_alert_and_its_return_another() {
    let mut fixture = Fixture::alert();
    fixture.lost("lala", 1);
    let alert = fixture.state.alerts.kept.back().unwrap().clone();
    assert_eq!(
        (alert.text.as_str(), alert.code.as_str()),
        ("lala is lost: no lease request for 900 ms", "TSK-1901")
    );
    assert_eq!((alert.id, alert.severity, fixture.state.alerts.unseen()), (1, Severity::Error, 1));
    fixture.start("lala", 2, "boot-2");
    assert_eq!(fixture.alerts(), ["server-lost server/lala", "-server-lost server/lala"]);
    fixture.ok(stopped("lala", 2));
    fixture.start("lala", 3, "boot-3");
    assert_eq!(fixture.alerts().len(), 2, "who leaves in order is not lost");
}

#[test]
fn a_monitor_that_finds_the_same_in_other_words_is_one_alert() {
    let mut fixture = Fixture::alert();
    fixture.configure(|config| drop(config.monitors.insert("watch".into(), monitor())));
    let found = |state, detail: &str| Command::MonitorReport {
        monitor: "watch".into(),
        server: "kiki".into(),
        report: MonitorReport { state, detail: detail.into() },
    };
    fixture.ok(found(MonitorState::Error, "no answer in 5 s"));
    fixture.ok(found(MonitorState::Error, "no answer in 6 s"));
    fixture.ok(found(MonitorState::Normal, ""));
    assert_eq!(fixture.alerts(), ["monitor-error monitor/watch/kiki", "-monitor-error monitor/watch/kiki"]);
    fixture.ok(found(MonitorState::Error, "no answer"));
    fixture.configure(|config| config.monitors.clear());
    assert_eq!(fixture.alerts()[2..], fixture.alerts()[..2], "its removal resolves it");
}

#[test]
fn a_local_alert_is_recorded_once_and_again_when_it_recurs() {
    let mut fixture = Fixture::alert();
    let full = "TSK-1787: the disk is full";
    for server in ["kiki", "momo", "kiki"] {
        fixture.note(server, "backup-failed", "registry", full);
    }
    assert_eq!(fixture.alerts().len(), 2, "each of them has a disk");
    let alert = fixture.state.alerts.kept.back().unwrap();
    assert_eq!((alert.code.as_str(), alert.text.as_str()), ("TSK-1787", "the disk is full"));
    fixture.note("kiki", "backup-made", "registry", "it is backed up again");
    assert!(fixture.state.alerts.kept.back().unwrap().over);
    fixture.note("kiki", "backup-failed", "registry", full);
    assert_eq!(fixture.alerts().last().unwrap(), "backup-failed registry");
}

#[test]
fn all_know_who_has_seen_an_alert() {
    let mut fixture = Fixture::alert();
    fixture.lost("lala", 1);
    let ids = BTreeSet::from([1, 7]);
    fixture.ok(Command::Alerts { command: AlertCommand::Seen { ids } });
    let seen = fixture.state.alerts.kept[0].seen.clone().unwrap();
    assert_eq!((seen.by.as_str(), fixture.state.alerts.unseen()), ("test", 0));
    assert_eq!(fixture.revision_of(&Key::Alerts), fixture.state.revision);
}

#[test]
fn only_so_many_are_kept() {
    let mut fixture = Fixture::alert();
    for number in 0..ALERTS_LIMIT + 3 {
        fixture.note("kiki", "clock-warning", "server/lala", &number.to_string());
        fixture.note("kiki", "clock-warning", "server/lala", &number.to_string());
    }
    let alerts = &fixture.state.alerts;
    assert_eq!(
        (alerts.kept.len(), alerts.kept[0].id, alerts.last),
        (ALERTS_LIMIT, 4, ALERTS_LIMIT as u64 + 3)
    );
}

#[test]
fn a_registry_below_the_level_notes_nothing() {
    let mut fixture = Fixture::all_up();
    fixture.lost("lala", 1);
    assert!(fixture.state.alerts.is_empty());
    let command = AlertCommand::Seen { ids: BTreeSet::new() };
    assert!(matches!(fixture.refused(Command::Alerts { command }), Refusal::NotYet { .. }));
}

#[test]
fn recipients_are_notified_once_of_alerts_after_their_configuration() {
    let mut fixture = Fixture::alert();
    fixture.lost("lala", 1);
    let wanted = NotifyFilter { level: None, kinds: BTreeSet::from(["clock-warning".to_owned()]) };
    let programs =
        ProgramNotice { run: vec!["/bin/true".into()], recipients: Vec::new(), user: None, wanted };
    fixture.configure(|config| config.settings.notify.programs = Some(programs));
    assert_eq!(next(&fixture.state, NotifyChannel::Programs), None, "that was before");
    fixture.note("momo", "backup-failed", "registry", "full");
    fixture.note("momo", "clock-warning", "server/kiki", "wrong");
    let message = next(&fixture.state, NotifyChannel::Programs).unwrap();
    assert_eq!((message.to(), message.text.as_str()), (3, "wrong"));
    assert_eq!(next(&fixture.state, NotifyChannel::Mail), None);
    fixture.ok(Command::Alerts { command: AlertCommand::Told { outlet: NotifyChannel::Programs, to: 3 } });
    assert_eq!(next(&fixture.state, NotifyChannel::Programs), None);
    fixture.configure(|config| *config.settings.notify = Default::default());
    assert!(fixture.state.alerts.told.is_empty());
}

#[test]
fn a_degraded_monitor_has_its_own_alert_from_level_14_on() {
    use MonitorState::{Caution, Error, Normal};
    for (level, expected) in [
        (crate::registry::Level::INTEGRITY, "monitor-error -monitor-error"),
        (
            crate::registry::Level::MAINTENANCE,
            "monitor-error -monitor-error monitor-degraded -monitor-degraded",
        ),
    ] {
        let mut fixture = Fixture::alert();
        fixture.configure(|config| drop(config.monitors.insert("watch".into(), monitor())));
        fixture.state.level.as_mut().unwrap().value = level;
        for state in [Error, Caution, Normal] {
            let report = MonitorReport { state, detail: "too many clients".into() };
            fixture.ok(Command::MonitorReport { monitor: "watch".into(), server: "kiki".into(), report });
        }
        assert_eq!(fixture.alerts().join(" ").replace(" monitor/watch/kiki", ""), expected);
    }
}
