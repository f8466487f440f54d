//! Which servers may run a resource that they have not reported (R44), at each feature level that differs in that.

use std::time::Duration;

use tasuki_core::{
    config::{ExecConfig, FinalAction, GroupConfig, ResourceConfig, ResourceKind},
    ids::{Epoch, Incarnation},
    membership::fencing::is_withheld,
    reason::Reason,
    registry::{
        Command, Level, Proposal, Reply, State, apply,
        level::KNOWN,
        state::{
            FailureKind, GroupReport, GroupState, ResourceReport, ResourceState, ServerMode, StartEvent,
        },
    },
    time::WallTime,
};

use super::script::{at_level, plain};

const FENCING_PENDING: &str = "waits: task of web may still be running on momo; \
                               momo gets no lease while its fencing is pending, see `tasuki fence status`";

pub struct Story(pub State);

impl Story {
    /// `web` runs `job` on momo, and `mail` runs `spool` on lala. A push has added `task` to `web`, and momo has not
    /// reported it.
    pub fn with_unreported_task(level: Level) -> Self {
        let mut story = Self(at_level(level));
        story.push(&["job"], &["spool"]);
        for (group, server, resource) in [("web", "momo", "job"), ("mail", "lala", "spool")] {
            let (epoch, event) = (Epoch(1), StartEvent::Start);
            let assign = Command::Assign { group: group.into(), server: server.into(), epoch, event };
            story.accept_because(assign, Some(Reason::ClusterStarted));
            story.report(group, GroupState::Online, &[(resource, ResourceState::Online)]);
        }
        story.push(&["job", "task"], &["spool"]);
        story
    }

    pub fn give_task_to_mail(&mut self) {
        self.push(&["job"], &["spool", "task"]);
    }

    pub fn fence_for_silence(&mut self) {
        self.request_fence(Some(Reason::LeaseRanOut { silent: Duration::from_secs(1) }));
    }

    pub fn shut_down_by_final_action(&mut self) {
        self.report("web", GroupState::Error, &[("job", ResourceState::OnlineFailure)]);
        let (group, epoch, resource) = (|| "web".into(), Epoch(1), || "job".into());
        let (server, kind) = ("momo".into(), FailureKind::Ended);
        self.accept(Command::CountRetry { group: group(), epoch, resource: resource(), server, kind });
        self.accept(Command::Finally {
            group: group(),
            epoch,
            resource: resource(),
            action: FinalAction::Stop,
        });
        assert_ne!(self.0.presence(&"momo".into()).unwrap().mode, ServerMode::Active);
    }

    fn request_fence(&mut self, reason: Option<Reason>) {
        let (server, incarnation) = ("momo".into(), Incarnation(1));
        self.accept_because(Command::RequestFence { server, incarnation, because: String::new() }, reason);
    }

    fn fail_fence(&mut self) {
        let (server, incarnation) = ("momo".into(), Incarnation(1));
        self.accept(Command::FenceTried { server, incarnation, tried: Vec::new(), failed: true });
    }

    fn accept(&mut self, command: Command) {
        self.accept_because(command, None);
    }

    fn accept_because(&mut self, command: Command, reason: Option<Reason>) {
        let proposal = Proposal { reason, at: WallTime(60_000), ..plain(&self.0, command) };
        let reply = apply(&mut self.0, &proposal);
        assert!(matches!(reply, Reply::Applied { .. }), "{}: {reply:?}", proposal.command);
    }

    fn push(&mut self, web: &[&str], mail: &[&str]) {
        let program = |name: &&str| {
            let kind = ResourceKind::Exec(ExecConfig::of(vec![(*name).into()]));
            ((*name).into(), ResourceConfig::of(kind))
        };
        let group = |server: &str, names: &[&str]| GroupConfig {
            servers: vec![server.into(), "kiki".into()],
            resources: names.iter().map(program).collect(),
            ..GroupConfig::default()
        };
        let mut config = self.0.config().unwrap();
        config.groups = [("web".into(), group("momo", web)), ("mail".into(), group("lala", mail))].into();
        (config.resources, config.pools, config.monitors) = Default::default();
        self.accept(Command::SetConfig { config });
    }

    fn report(&mut self, group: &str, state: GroupState, resources: &[(&str, ResourceState)]) {
        let server = self.0.groups[&group.into()].ownership.value.owner.clone().unwrap();
        let reported = |&(name, state): &(&str, ResourceState)| {
            (name.into(), ResourceReport { state, detail: String::new(), since: WallTime(1) })
        };
        let resources = resources.iter().map(reported).collect();
        let report = GroupReport { epoch: Epoch(1), server, state, resources, failed: None };
        self.accept(Command::Report { group: group.into(), report });
    }

    /// Why `mail` does not start `task`. Checks that `apply` refuses a restart of `mail` for just as long.
    fn mail_waits(&self) -> Option<String> {
        let waits = self.0.wait_for_others(&"mail".into());
        let restart = Command::Restart { group: "mail".into(), member: None, force: false };
        let reply = apply(&mut self.0.clone(), &plain(&self.0, restart));
        assert_eq!(matches!(reply, Reply::Refused(_)), waits.is_some(), "{waits:?}, but {reply:?}");
        waits
    }
}

/// An operator can fence a server that answers. That server gets no lease either, so it cannot stop what it has started.
#[test]
fn r44_a_pending_fencing_is_waited_for_without_the_advice_to_confirm_it() {
    for level in [Level::COMMITTED_INCIDENTS, KNOWN] {
        let mut story = Story::with_unreported_task(level);
        story.request_fence(None);
        story.give_task_to_mail();
        assert_eq!(story.mail_waits().as_deref(), Some(FENCING_PENDING));
        story.fail_fence();
        assert!(is_withheld(&story.0, &"momo".into()));
        assert_eq!(story.mail_waits().as_deref(), Some(FENCING_PENDING));
    }
}

#[test]
fn the_wait_for_a_pending_fencing_ends_with_a_report_or_with_that_fencing() {
    let (server, incarnation) = (|| "momo".into(), Incarnation(1));
    let mut waiting = Story::with_unreported_task(KNOWN);
    waiting.request_fence(None);
    waiting.fail_fence();
    waiting.give_task_to_mail();
    assert!(waiting.mail_waits().is_some());
    let confirmed = Command::ServerFenced { server: server(), incarnation, by: Vec::new() };
    for end in [Command::FenceLifted { server: server() }, confirmed] {
        let mut story = Story(waiting.0.clone());
        story.accept(end);
        assert_eq!(story.mail_waits(), None);
    }
    waiting.report("web", GroupState::Online, &[("job", ResourceState::Intermediate)]);
    assert_eq!(waiting.mail_waits(), None);
}

#[test]
fn a_server_that_shuts_down_for_a_final_action_is_not_cut_off_from_level_31_on() {
    for level in [Level::QUORUM_SHUTDOWN, Level::COMMITTED_INCIDENTS, KNOWN] {
        let mut story = Story::with_unreported_task(level);
        story.shut_down_by_final_action();
        story.give_task_to_mail();
        assert_eq!(story.mail_waits().is_some(), level < Level::COMMITTED_INCIDENTS, "at level {level}");
    }
}

#[test]
fn r44_a_server_that_shuts_down_for_a_final_action_must_still_stop_what_it_has_reported() {
    let mut story = Story::with_unreported_task(KNOWN);
    story.shut_down_by_final_action();
    let resources = [("job", ResourceState::OnlineFailure), ("task", ResourceState::Online)];
    story.report("web", GroupState::Error, &resources);
    story.give_task_to_mail();
    assert_eq!(story.mail_waits().as_deref(), Some("waits: task of web has not stopped on momo yet"));
}
