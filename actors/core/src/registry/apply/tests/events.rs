//! Tests of the events that the registry stores beside its sentences.

use super::{monitors::monitor, *};
use crate::{
    events::{ChangeEvent, Event, EventLog, Field},
    registry::{alerts::ALERTS_LIMIT, state::HISTORY_LIMIT},
    secrets::SecretValues,
};

fn with_a_monitor() -> Fixture {
    let mut fixture = Fixture::web_on_kiki();
    fixture.raise_to_newest_level();
    fixture.configure(|config| drop(config.monitors.insert("watch".into(), monitor())));
    fixture
}

fn found(state: MonitorState, detail: &str) -> Command {
    let report = MonitorReport { state, detail: detail.into() };
    Command::MonitorReport { monitor: "watch".into(), server: "kiki".into(), report }
}

fn last_change(state: &State) -> ChangeEvent {
    state.events().recorded(state.revision).unwrap().clone()
}

fn last_alert(state: &State) -> String {
    state.events().of_alert(state.alerts.kept.back().unwrap()).english()
}

#[test]
fn a_change_has_an_event_beside_its_unchanged_sentence() {
    let mut fixture = with_a_monitor();
    fixture.submit_as_leader(release(1, Some("lala")), Reason::StillWanted);
    let (change, event) = (fixture.state.history.back().unwrap(), last_change(&fixture.state));
    assert_eq!(change.what, "web (epoch 1) should be released");
    assert_eq!(change.reason.as_deref(), Some("it is wanted online and nobody runs it"));
    assert_eq!(event.english(), "web has to leave kiki: its desired state is online");
}

#[test]
fn nothing_is_added_below_the_level() {
    let mut fixture = Fixture::web_on_kiki();
    fixture.raise_to_newest_level();
    fixture.state.level.as_mut().unwrap().value = Level::GAP_REPORTS;
    fixture.state.incidents.events = EventLog::default();
    fixture.submit_as_leader(gone("kiki", 1), Reason::LeaseRanOut { silent: Duration::from_secs(1) });
    assert!(!fixture.state.alerts.kept.is_empty() && fixture.state.events().is_empty());
    let change = fixture.state.history.back().unwrap();
    assert_eq!(
        fixture.state.events().of_change(change).english(),
        "server kiki was lost: no lease request for 1000 ms"
    );
}

#[test]
fn a_servers_words_are_not_taken_for_a_reason_of_tasukis() {
    let mut fixture = with_a_monitor();
    let words = "its server kiki is gone";
    fixture.submit_as_leader(release(1, Some("lala")), Reason::said(words.to_owned()).unwrap());
    assert_eq!(last_change(&fixture.state).reason, Some(Event::text(words)));
    assert_eq!(last_change(&fixture.state).english(), format!("web has to leave kiki: {words}"));
}

#[test]
fn secrets_are_masked_in_outside_text_only() {
    let mut fixture = with_a_monitor();
    fixture.ok(found(MonitorState::Error, "Error: wrong password hunter22"));
    let redacted = SecretValues::exactly(["hunter22", "Error"]).redact(&fixture.state);
    assert_eq!(last_alert(&redacted), "monitor watch failed on kiki: ***: wrong password ***");
    assert_eq!(last_change(&redacted).english(), "monitor watch is Error on kiki");
    assert!(!format!("{redacted:?}").contains("hunter22"));

    let mut stop = proposal(&fixture.state, Command::StopGroup { group: web(), force: false });
    stop.reason = Reason::said("upgrade postgres".to_owned());
    apply(&mut fixture.state, &stop);
    let redacted = SecretValues::exactly(["postgres"]).redact(&fixture.state);
    assert_eq!(last_change(&redacted).english(), "stop web: upgrade postgres", "a mask would give it away");
}

#[test]
fn events_are_kept_as_long_as_their_changes_and_alerts() {
    let mut fixture = with_a_monitor();
    for _ in 0..=HISTORY_LIMIT / 2 {
        fixture.ok(found(MonitorState::Error, &"x".repeat(600)));
        fixture.ok(found(MonitorState::Normal, ""));
    }
    let state = &fixture.state;
    assert!(state.events().changes().map(|(at, _)| at).eq(state.history.iter().map(|it| it.revision)));
    assert!(state.events().alerts().map(|(id, _)| id).eq(state.alerts.kept.iter().map(|it| it.id)));
    assert_eq!(state.alerts.kept.len(), ALERTS_LIMIT);
    assert!(state.events().alerts().all(|(_, event)| event.field("detail").is_none_or(|it| it.len() == 500)));
}

#[test]
fn an_event_of_a_later_version_is_shown_by_its_stored_sentence() {
    let mut fixture = with_a_monitor();
    fixture.ok(Command::MonitorSuspend { monitor: "watch".into(), until: None });
    let later = Event::new("volume_changed", [("step", Field::Event(Event::new("volume_teleported", [])))]);
    let mut log = EventLog::default();
    log.record_change(fixture.state.revision, ChangeEvent::new(later, None));
    assert_eq!(log.of_change(fixture.state.history.back().unwrap()).english(), "monitor watch is suspended");
}
