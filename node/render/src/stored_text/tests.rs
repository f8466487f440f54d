//! The stored texts are built from the real enums, so that the templates cannot drift from them. Derived
//! alerts need a registry: `node/tests/alerts.rs` tests those.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use tasuki_core::{
    config::{ClusterConfig, ClusterSettings, FinalAction, NotifyChannel},
    ids::{Epoch, Incarnation, RaftId, Revision, ServerName},
    membership::{
        adaptive_detect::{DetectSetting, LateRenewal},
        jitter::JitterWarning,
        tie_break::{Mode, Record},
    },
    placement::{forecast::StepKind, survivors::SurvivingResources},
    reason::Reason,
    registry::{
        Author, Change, Command, Level,
        access::{RevocationScope, Role},
        alerts::{Alert, AlertCommand, Severity},
        desired_state::DesiredState,
        keys::KeysCommand,
        level::SupportedVersion,
        mirror::VolumeCommand,
        passwords::PasswordCommand,
        state::{AfterStop, MonitorReport, MonitorState, StartEvent},
    },
    time::WallTime,
};

use super::{
    alert, alert_contains, changes, command, ending, explained, reason, reword_reason,
    reword_reason_for_json, step, warnings,
};

const EPOCH: Epoch = Epoch(7);

fn kiki() -> ServerName {
    "kiki".into()
}

#[track_caller]
fn shows(stored: Command, expected: &str) {
    assert_eq!(command(&stored.to_string()), expected);
}

#[test]
fn reasons_are_reworded() {
    let check = |stored: Reason, expected: &str| assert_eq!(reason(&stored.to_string()), expected);
    check(Reason::ServerGone { server: kiki() }, "kiki was lost");
    check(Reason::StillWanted, "its desired state is online");
    check(
        Reason::MonitorFound { monitor: "m".into(), server: kiki() },
        "monitor m reported a failure on kiki",
    );
    check(Reason::DependencyStopped { on: "db".into() }, "its dependency db is not running there");
    check(Reason::PoolChanged { server: kiki() }, "kiki is no longer in any of its server pools");
    let pools = vec!["a".into(), "b".into()];
    check(Reason::PoolsFilled { pools }, "server pools a, b are rebalanced by importance");
    let joined = Reason::ServerJoined { server: kiki(), avoids: "db".into() };
    check(joined, "kiki joined, so it can run apart from db");
    check(Reason::SaidSo, "clean shutdown");
    check(Reason::Lacks { resource: "ip".into(), server: kiki() }, "ip has no network on kiki");
    check(Reason::InstanceStopped { on: "db#1".into() }, "the promoted instance db#1 no longer runs there");
    check(Reason::StandbyOver, "the standby period ended");
    check(Reason::SuspensionOver, "the suspension period ended");
}

#[test]
fn placement_reasons_are_in_the_past_tense() {
    let reasons = [
        (Reason::ServerGone { server: kiki() }, "failed over when kiki was lost", "kiki was lost"),
        (Reason::ServerLeaving { server: kiki() }, "moved when kiki was shut down", "kiki was shut down"),
        (
            Reason::HomeIsBack { server: kiki() },
            "failed back when kiki returned",
            "its home server kiki is back",
        ),
        (Reason::StillWanted, "started because its desired state is online", "its desired state is online"),
        (
            Reason::Lacks { resource: "ip".into(), server: kiki() },
            "moved when ip lost its network on kiki",
            "ip lost its network on kiki",
        ),
    ];
    for (stored, owned, unowned) in reasons {
        let stored = stored.to_string();
        assert_eq!(reword_reason(&stored, true), owned);
        assert_eq!(reword_reason_for_json(&stored, true), owned);
        assert_eq!(reword_reason(&stored, false), unowned);
    }
    let stored = Reason::StillWanted.to_string();
    assert_eq!(reword_reason_for_json(&stored, false), stored);
}

#[test]
fn server_commands_are_reworded() {
    let incarnation = Incarnation(3);
    shows(Command::ServerStarted { server: kiki(), incarnation, boot: "b".into() }, "server kiki started");
    shows(Command::ServerGone { server: kiki(), incarnation }, "server kiki was lost");
    shows(Command::ServerStopped { server: kiki(), incarnation }, "server kiki has stopped");
    shows(Command::ServerLeave { server: kiki(), after: AfterStop::Nothing }, "server kiki is shutting down");
    shows(Command::ServerResume { server: kiki() }, "server kiki left standby");
    let speaks = SupportedVersion { level: Level(9), version: "1.2".into() };
    let announce = Command::Announce { server: kiki(), incarnation, speaks };
    shows(announce, "server kiki runs version 1.2 (feature level 9)");
    shows(Command::FillPools { members: [(kiki(), "front".into())].into() }, "server pools: front: kiki");
    let request = Command::RequestFence { server: kiki(), incarnation, because: String::new() };
    shows(request, "server kiki has to be fenced");
    shows(Command::ServerFenced { server: kiki(), incarnation, by: Vec::new() }, "server kiki is fenced");
    shows(Command::FenceLifted { server: kiki() }, "server kiki is unfenced");
}

#[test]
fn cluster_commands_are_reworded() {
    let tie_break = |made| {
        let record = Record { lineage: "l".into(), number: 2, mode: Mode::Majority };
        Command::NoteTieBreak { record, made, place: String::new() }
    };
    shows(tie_break(false), "the tie-break record will be set to number 2: a majority decides");
    shows(tie_break(true), "the tie-break record is set to number 2: a majority decides");
    let wishes = DesiredState { from: Revision(5), ..DesiredState::default() };
    let restore = Command::Restore {
        config: ClusterConfig {
            settings: ClusterSettings::new("demo"),
            servers: BTreeMap::new(),
            groups: BTreeMap::new(),
            types: BTreeMap::new(),
            pools: BTreeMap::new(),
            resources: BTreeMap::new(),
            monitors: BTreeMap::new(),
        },
        text: String::new(),
        wishes,
    };
    shows(restore, "restore the desired state of revision 5");
    shows(Command::RaiseLevel { level: Level(9) }, "the feature level was raised to 9");
    let detect = |late| Command::SetKnob {
        setting: DetectSetting { late, ..DetectSetting::first(Duration::from_millis(500)) },
    };
    shows(detect(None), "`detect` set to 500 ms: all lease renewals are on time");
    let late = LateRenewal { server: kiki(), by: Duration::from_millis(80) };
    shows(detect(Some(late)), "`detect` set to 500 ms: kiki renewed its lease 80 ms late");
}

fn lacks(what: Option<&str>) -> Command {
    let what = what.map(str::to_owned);
    Command::Lacks { group: "web".into(), epoch: EPOCH, resource: "ip".into(), server: kiki(), what }
}

fn note(server: Option<ServerName>, value: Option<&str>) -> Command {
    Command::Note { name: "score".into(), server, value: value.map(str::to_owned), until_reboot: false }
}

#[test]
fn resource_and_monitor_commands_are_reworded() {
    shows(
        Command::ClimbAnew { group: "web".into(), epoch: EPOCH, resource: "app".into() },
        "recovery of app restarts from the first escalation step",
    );
    shows(
        Command::Steady { group: "web".into(), epoch: EPOCH, resource: "app".into(), monitors: Vec::new() },
        "app is stable: its failure counters are reset",
    );
    for (action, shown) in [
        (FinalAction::None, "none"),
        (FinalAction::Stop, "stop"),
        (FinalAction::StopAndReboot, "stop and reboot"),
        (FinalAction::StopAndPowerOff, "stop and power off"),
        (FinalAction::Reset, "reset"),
    ] {
        let last = Command::Finally { group: "web".into(), epoch: EPOCH, resource: "app".into(), action };
        shows(last, &format!("final action of app: {shown}"));
    }
    shows(lacks(Some("no carrier")), "web has no network on kiki: no carrier");
    shows(lacks(None), "web has its network on kiki");
    shows(note(Some(kiki()), Some("10")), "attribute score of kiki set to 10");
    shows(note(None, None), "attribute score of the cluster deleted");
    shows(Command::MonitorResume { monitor: "m".into() }, "monitor m is resumed");
    shows(
        Command::MonitorFail { monitor: "m".into(), server: kiki() },
        "simulated failure of monitor m on kiki",
    );
    let report = MonitorReport { state: MonitorState::Unused, detail: String::new() };
    shows(
        Command::MonitorReport { monitor: "m".into(), server: kiki(), report },
        "monitor m is Inactive on kiki",
    );
    let (group, monitor, resource) = ("web".into(), "m".into(), "app".into());
    let restart = Command::CountRestart { group, epoch: EPOCH, monitor, resource, server: kiki() };
    assert_eq!(
        alert(&format!("{restart}: app: HTTP 403")),
        "monitor m triggered a restart of app on kiki: app: HTTP 403"
    );
    shows(restart, "monitor m triggered a restart of app on kiki");
}

#[test]
fn volume_commands_are_reworded() {
    let check = |stored: VolumeCommand, expected: &str| {
        shows(
            Command::Volume { volume: "data".into(), command: stored },
            &format!("volume data: {expected}"),
        );
    };
    let two = || BTreeSet::from(["lala", "mimi"].map(ServerName::from));
    check(
        VolumeCommand::Form { group: "db".into(), server: kiki(), group_epoch: EPOCH, size: 1, good: two() },
        "created; up-to-date replicas: lala, mimi",
    );
    let outdate = VolumeCommand::Outdate { server: kiki(), epoch: EPOCH, copies: two() };
    check(outdate, "kiki marked it outdated on lala, mimi");
    let synced = VolumeCommand::UpToDate { server: kiki(), epoch: EPOCH, copy: "lala".into() };
    check(synced, "the replica on lala is up to date");
    check(VolumeCommand::Force { server: kiki() }, "the replica on kiki was forced to be the up-to-date one");
    check(VolumeCommand::Forget, "removed from the configuration");
    assert_eq!(
        alert("the copy of data on lala is not up to date"),
        "the replica of data on lala is outdated"
    );
    assert_eq!(
        alert("the copy of data on lala is up to date again"),
        "the replica of data on lala is up to date again"
    );
}

#[test]
fn access_commands_are_reworded() {
    let until = WallTime(0);
    let show = Command::ShowKey { server: kiki(), raft_id: RaftId(1), key: "ab".into() };
    shows(show, "server kiki registered its key");
    let begin = KeysCommand::Begin { authority: "ab".into(), server: kiki() };
    shows(Command::Keys { command: begin }, "key rotation started on kiki");
    let certify = KeysCommand::Certify { server: kiki(), key: "ab".into(), until };
    shows(Command::Keys { command: certify }, "the certificate of server kiki expires on 1970-01-01");
    shows(
        Command::IssueCertificate { key: "ab".into(), name: "aoi".into(), role: Role::Admin, until },
        "certificate issued to aoi as admin, valid until 1970-01-01T00:00:00.000Z",
    );
    shows(Command::Revoke { which: RevocationScope::One("ab".into()) }, "certificate ab was revoked");
    shows(
        Command::Revoke { which: RevocationScope::Of("aoi".into()) },
        "all certificates of aoi were revoked",
    );
    shows(Command::Revoke { which: RevocationScope::Unlisted }, "all unlisted certificates were revoked");
    let withdraw = PasswordCommand::Withdraw { name: "aoi".into() };
    shows(Command::Password { command: withdraw }, "the password of aoi was removed");
}

fn alert_with(text: &str) -> Alert {
    Alert {
        id: 1,
        at: WallTime(0),
        server: kiki(),
        severity: Severity::Warning,
        kind: "some-kind".into(),
        object: "server/kiki".into(),
        code: "TSK-1790".into(),
        text: text.to_owned(),
        over: false,
        seen: None,
    }
}

#[test]
fn alert_commands_are_reworded() {
    let check = |stored: AlertCommand, expected: &str| shows(Command::Alerts { command: stored }, expected);
    let ms = Duration::from_millis;
    let tight = JitterWarning { worst: ms(210), patience: ms(300), fits: ms(1500) };
    let sentence = tight.sentence(&"mimi".into(), &"public".into(), ms(1000));
    check(
        AlertCommand::Note { alert: alert_with(sentence.trim_start_matches("TSK-1790: ")) },
        "alert from kiki: heartbeats from mimi on public are up to 210 ms apart (timeout 300 ms): `detect` of \
         1000 ms is too low; use 1500 ms",
    );
    check(AlertCommand::Seen { ids: BTreeSet::from([1]) }, "an alert was acknowledged");
    check(AlertCommand::Seen { ids: BTreeSet::from([1, 2]) }, "2 alerts were acknowledged");
    let sent = AlertCommand::Told { outlet: NotifyChannel::Mail, to: 4 };
    check(sent, "notifications up to alert 4 were sent by mail");
}

#[test]
fn alerts_are_found_by_their_displayed_and_their_stored_text() {
    let one = alert_with("kiki is let in again");
    for wanted in ["", "Unfenced", "let in", "some-kind", "tsk-1790"] {
        assert!(alert_contains(&one, wanted), "{wanted}");
    }
    assert!(!alert_contains(&one, "disk"));
}

#[test]
fn forecast_steps_are_reworded() {
    let check = |stored: StepKind, expected: &str| assert_eq!(step(&stored.to_string()), expected);
    check(StepKind::Cut { server: kiki(), network: "public".into() }, "the link of kiki to public goes down");
    check(StepKind::Gone { server: kiki() }, "the lease of kiki expires: it is declared dead");
    check(StepKind::Assign { group: "web".into(), server: kiki() }, "web is assigned to kiki");
    check(StepKind::Want { group: "web".into() }, "the desired state of web becomes online");
    let fails = |start| StepKind::Fails {
        group: "web".into(),
        resource: "ip".into(),
        server: kiki(),
        network: "public".into(),
        start,
    };
    check(fails(true), "kiki cannot start ip of web: its link to public is down");
    check(fails(false), "ip of web fails on kiki: its link to public is down");
    let last = StepKind::Finally { group: "web".into(), resource: "app".into(), action: FinalAction::Reset };
    check(last, "final action of app of web: reset");
    check(StepKind::StandDown, "quorum is lost: every server self-fences when its lease expires");
    let what = format!("operator aoi asks: {}", Command::ServerResume { server: kiki() });
    check(StepKind::Asked { what }, "operator aoi requests: server kiki left standby");
}

#[test]
fn each_clause_of_an_ending_is_reworded() {
    let (group, frozen, reading) = ("db".into(), Vec::new(), vec!["a".into(), "b".into()]);
    let read_only = SurvivingResources { group, server: kiki(), frozen, reading };
    let frozen = SurvivingResources { frozen: vec!["c".into()], ..read_only.clone() };
    assert_eq!(
        ending(&format!("then nothing more follows; {frozen}; {read_only}")),
        "the cluster is then stable; db is frozen on kiki; db keeps only its read-only resources on kiki: a, b"
    );
}

#[test]
fn reasons_in_explanations_are_reworded() {
    assert_eq!(explained(&format!("it is down: {}", Reason::SaidSo)), "it is down: clean shutdown");
    let gone = Reason::ServerGone { server: kiki() };
    assert_eq!(explained(&format!("it was given up: {gone}")), "it was released: kiki was lost");
    assert_eq!(
        explained("monitor m found it failed there: 2 retries used, handed on 1 times"),
        "monitor m reported a failure there: restarted twice, failed over once"
    );
}

#[test]
fn placeholders_in_a_value_are_not_filled() {
    shows(lacks(Some("{1} {2} {3:reason} {")), "web has no network on kiki: {1} {2} {3:reason} {");
    assert_eq!(alert("{2} finds on kiki: {1}"), "monitor {2} failed on kiki: {1}");
}

#[test]
fn script_output_is_kept_verbatim() {
    shows(lacks(Some("nothing is steady")), "web has no network on kiki: nothing is steady");
    shows(note(None, Some("10 no more")), "attribute score of the cluster set to 10 no more");
    assert_eq!(
        alert("m finds on kiki: lala is let in again"),
        "monitor m failed on kiki: lala is let in again"
    );
    let failed = "web has failed on kiki: app is let in again";
    assert_eq!(alert(failed), failed);
    let detail = "resource app: (exit 1): its server kiki is gone";
    assert_eq!(explained(detail), detail);
    assert_eq!(reword_reason("the disk is full", true), "the disk is full");
}

fn change(stored: &Command, author: Author, reason: Option<&str>) -> Change {
    Change {
        revision: Revision(1),
        author,
        at: WallTime(0),
        what: stored.to_string(),
        reason: reason.map(str::to_owned),
        keys: Vec::new(),
    }
}

#[test]
fn the_server_that_must_release_a_group_is_named() {
    let (group, epoch) = ("web".into(), Epoch(7));
    let release = Command::Release { group, epoch, to: None, event: StartEvent::Failover, charge: None };
    let released = Command::Released { group: "web".into(), epoch, server: "kiki".into() };
    let leader = || Author::Leader("lala".into());
    let both = [change(&release, leader(), None), change(&released, leader(), None)];
    assert_eq!(changes(&both)[0].what, "web has to leave kiki");
    assert_eq!(changes(&both[..1])[0].what, "web has to leave its server");
}

#[test]
fn operator_text_is_kept_verbatim() {
    let stop = Command::StopGroup { group: "web".into(), force: false };
    let operator_change = change(&stop, Author::Operator("aoi".into()), Some("its server kiki is gone"));
    assert_eq!(changes(std::slice::from_ref(&operator_change)), [operator_change]);
}

#[test]
fn one_tight_detection_timeout_is_one_warning() {
    let ms = Duration::from_millis;
    let tight = |fits| JitterWarning { worst: ms(210), patience: ms(300), fits: ms(fits) };
    let warning = |fits| tight(fits).sentence(&"mimi".into(), &"public".into(), ms(1000));
    let all = [warning(1500), "TSK-1843: another".to_owned(), warning(2200)];
    assert_eq!(
        warnings(&all),
        ["detect = 1s is too low for the heartbeat jitter; use 2.2s (TSK-1790)", "TSK-1843: another"]
    );
}

#[test]
fn failures_are_counted_as_people_count() {
    let text = explained("resource app failed there: 1 retries used, handed on 0 times");
    assert_eq!(text, "resource app failed there: restarted once, failed over 0 times");
    let text = explained("lala owns it since T (epoch 2): its server kiki is gone");
    assert_eq!(text, "lala owns it since T (epoch 2): failed over when kiki was lost");
}
