//! Shutdown scenarios, run against the real registry.

#![allow(clippy::unwrap_used)]

use std::{collections::BTreeMap, time::Duration};

use super::*;
use crate::{
    config::{ClusterConfig, ClusterSettings, FinalAction, GroupConfig, ServerConfig},
    ids::{BootId, Epoch, Incarnation, Lineage, RaftId},
    membership::view::{GossipState, PeerView, View},
    registry::{
        Command, Proposal, Reply, apply,
        state::{ClusterMode, FailedResource, GroupReport, GroupState, StartEvent},
    },
    time::WallTime,
};

/// kiki runs `web`, lala `mail`, momo nothing.
pub(crate) struct Story(pub(crate) State);

pub(crate) fn config() -> ClusterConfig {
    let server = |number| ServerConfig {
        attributes: Default::default(),
        role: Default::default(),
        domain: None,
        fencing: Vec::new(),
        number,
        comment: String::new(),
        addresses: BTreeMap::new(),
    };
    let group =
        || GroupConfig { servers: ["kiki", "lala", "momo"].map(Into::into).into(), ..GroupConfig::default() };
    ClusterConfig {
        settings: ClusterSettings { startup_wait: Duration::from_secs(5), ..ClusterSettings::new("test") },
        servers: (1..).zip(["kiki", "lala", "momo"]).map(|(n, name)| (name.into(), server(n))).collect(),
        groups: BTreeMap::from([("web".into(), group()), ("mail".into(), group())]),
        types: BTreeMap::new(),
        pools: BTreeMap::new(),
        resources: BTreeMap::new(),
        monitors: BTreeMap::new(),
    }
}

impl Story {
    pub(crate) fn begin() -> Self {
        let mut story = Self(State::default());
        let (lineage, founder) = (Lineage::new("history-1"), "kiki".into());
        story.operator(Command::Initialise { lineage, config: config(), founder, text: None });
        for name in ["lala", "momo"] {
            let (digest, server) = ("secret".to_owned(), Some(name.into()));
            let issue = Command::IssueToken { id: name.into(), digest, server, expires: WallTime(1000) };
            story.operator(issue);
            let join = Command::Join { token: name.into(), digest: "secret".into(), server: name.into() };
            story.server(name, join);
        }
        for name in ["kiki", "lala", "momo"] {
            story.start(name, 1);
        }
        for (group, server) in [("web", "kiki"), ("mail", "lala")] {
            let (group, server, event) = (group.into(), server.into(), StartEvent::Start);
            story.leader(Command::Assign { group, server, epoch: Epoch(1), event });
        }
        story
    }

    fn submit(&mut self, author: Author, command: Command) {
        let lineage = self.0.lineage.clone();
        let (at, read) = (WallTime(100), Vec::new());
        let proposal = Proposal { id: None, author, at, lineage, read, reason: None, command };
        let reply = apply(&mut self.0, &proposal);
        assert!(matches!(reply, Reply::Applied { .. }), "{reply:?}");
    }

    pub(crate) fn operator(&mut self, command: Command) {
        self.submit(Author::Operator("mei".into()), command);
    }

    pub(crate) fn leader(&mut self, command: Command) {
        self.submit(Author::Leader("momo".into()), command);
    }

    pub(crate) fn server(&mut self, name: &str, command: Command) {
        self.submit(Author::Server(name.into()), command);
    }

    fn start(&mut self, name: &str, incarnation: u64) {
        let (server, boot) = (name.into(), BootId::new("boot-1"));
        self.server(name, Command::ServerStarted { server, incarnation: Incarnation(incarnation), boot });
    }

    fn shut_down(&mut self, after: AfterStop) {
        self.operator(Command::SetMode { mode: ClusterMode::Stopping(after) });
    }

    fn released(&mut self, group: &str, server: &str) {
        let (to, event, charge) = (None, StartEvent::Start, None);
        self.leader(Command::Release { group: group.into(), epoch: Epoch(1), to, event, charge });
        self.server(
            server,
            Command::Released { group: group.into(), epoch: Epoch(1), server: server.into() },
        );
    }

    /// A resource of kiki's `web` has not stopped, and nothing more is tried.
    fn web_does_not_stop(&mut self) {
        let failed = FailedResource { resource: "db".into(), kind: FailureKind::Stop, monitor: None };
        let report = GroupReport {
            epoch: Epoch(1),
            server: "kiki".into(),
            state: GroupState::Error,
            resources: BTreeMap::new(),
            failed: Some(failed),
        };
        self.server("kiki", Command::Report { group: "web".into(), report });
    }

    fn finally(&mut self, action: FinalAction) {
        let (group, resource) = ("web".into(), "db".into());
        self.leader(Command::Finally { group, epoch: Epoch(1), resource, action });
    }

    fn leave(&mut self, name: &str) {
        self.operator(Command::ServerLeave { server: name.into(), after: AfterStop::Nothing });
    }

    fn all(&self) -> [Leave; 3] {
        ["kiki", "lala", "momo"].map(|name| decide(&self.0, &name.into()))
    }
}

const AWAY: ExitAction = ExitAction::Away(AfterStop::Nothing);
const OFF: ExitAction = ExitAction::Away(AfterStop::PowerOff);

#[test]
fn all_servers_of_a_cluster_wait_for_the_last_group_and_leave_together() {
    let mut story = Story::begin();
    assert_eq!(story.all(), [Leave::Stays; 3]);
    story.shut_down(AfterStop::PowerOff);
    assert_eq!(story.all(), [Leave::Waits(OFF); 3], "momo runs nothing, and its vote is needed");
    story.released("mail", "lala");
    assert_eq!(story.all(), [Leave::Waits(OFF); 3]);
    story.released("web", "kiki");
    assert_eq!(story.all(), [Leave::Goes(OFF); 3]);
}

#[test]
fn a_shutdown_can_be_called_off_until_the_last_group_has_stopped() {
    let mut story = Story::begin();
    story.shut_down(AfterStop::Nothing);
    story.released("mail", "lala");
    story.operator(Command::SetMode { mode: ClusterMode::Running });
    assert_eq!(story.all(), [Leave::Stays; 3]);
}

#[test]
fn a_server_lost_midway_blocks_nothing_once_declared_dead() {
    let mut story = Story::begin();
    story.shut_down(AfterStop::Nothing);
    story.released("mail", "lala");
    story.leader(Command::ServerGone { server: "kiki".into(), incarnation: Incarnation(1) });
    assert_eq!(story.all(), [Leave::Stays, Leave::Goes(AWAY), Leave::Goes(AWAY)]);
}

#[test]
fn a_group_that_does_not_stop_is_left_to_its_guard_and_its_server_goes_with_the_others() {
    let mut story = Story::begin();
    story.shut_down(AfterStop::PowerOff);
    story.web_does_not_stop();
    assert_eq!(story.all(), [Leave::Waits(OFF); 3], "mail still stops");
    story.finally(FinalAction::Stop);
    story.released("mail", "lala");
    assert_eq!(story.all(), [Leave::Goes(OFF); 3], "a final action changes nothing of the shutdown");
}

#[test]
fn one_that_leaves_waits_for_its_own_groups_and_for_those_of_others_that_leave_too() {
    let mut story = Story::begin();
    story.leave("momo");
    assert_eq!(story.all(), [Leave::Stays, Leave::Stays, Leave::Goes(AWAY)], "web and mail run on");
    // All servers power off at once: none may leave and break the quorum while another is still stopping.
    story.leave("kiki");
    assert_eq!(story.all(), [Leave::Waits(AWAY), Leave::Stays, Leave::Waits(AWAY)]);
    assert_eq!(all_leave(&story.0, &"momo".into()), None, "lala stays");
    story.leave("lala");
    story.released("web", "kiki");
    assert_eq!(story.all(), [Leave::Waits(AWAY); 3]);
    let others = BTreeSet::from(["kiki".into(), "lala".into()]);
    assert_eq!(all_leave(&story.0, &"momo".into()), Some(others.clone()));
    assert_eq!(all_ready_to_exit(&story.0, &"momo".into()), None, "mail still needs the quorum");
    story.released("mail", "lala");
    assert_eq!(all_ready_to_exit(&story.0, &"momo".into()), Some(others));
    assert_eq!(story.all(), [Leave::Goes(AWAY); 3]);
}

#[test]
fn a_server_that_left_over_a_failure_comes_back_and_one_that_was_shut_down_does_not() {
    for (action, becomes) in [
        (FinalAction::Stop, ExitAction::Back),
        (FinalAction::StopAndReboot, ExitAction::Away(AfterStop::Reboot)),
        (FinalAction::StopAndPowerOff, OFF),
        (FinalAction::Reset, ExitAction::Reset),
    ] {
        let mut story = Story::begin();
        story.web_does_not_stop();
        story.finally(action);
        assert_eq!(story.all(), [Leave::Goes(becomes), Leave::Stays, Leave::Stays]);
    }
    let mut story = Story::begin();
    story.web_does_not_stop();
    story.leave("kiki");
    story.finally(FinalAction::Stop);
    assert_eq!(story.all()[0], Leave::Goes(AWAY), "an operator wanted it away");
    // The actions of an earlier incarnation do not count for this one.
    let mut story = Story::begin();
    story.web_does_not_stop();
    story.finally(FinalAction::Stop);
    let stopped = Command::ServerStopped { server: "kiki".into(), incarnation: Incarnation(1) };
    story.server("kiki", stopped);
    story.start("kiki", 2);
    assert_eq!(story.all(), [Leave::Stays; 3]);
    story.submit(
        Author::Server("kiki".into()),
        Command::ServerLeave { server: "kiki".into(), after: AfterStop::Nothing },
    );
    assert_eq!(story.all()[0], Leave::Goes(AWAY), "its own init stops it");
}

#[test]
fn r56_the_voters_that_stay_must_be_a_majority_of_each_voter_set() {
    let stays = |sets: &[&[u64]], answers: &[(u64, bool)]| {
        let sets: Vec<BTreeSet<RaftId>> =
            sets.iter().map(|set| set.iter().copied().map(RaftId).collect()).collect();
        quorum::quorum_stays(&sets, &answers.iter().map(|(id, stays)| (RaftId(*id), *stays)).collect())
    };
    assert_eq!(stays(&[&[1, 2, 3]], &[(1, true), (2, false)]), None);
    assert_eq!(stays(&[&[1, 2, 3]], &[(1, true), (3, true)]), Some(true));
    assert_eq!(stays(&[&[1, 2, 3]], &[(2, false), (3, false)]), Some(false));
    assert_eq!(stays(&[&[1, 2]], &[(1, true), (2, false), (9, true)]), Some(false), "9 has no vote");
    assert_eq!(
        stays(&[&[1, 2, 3], &[1, 4, 5]], &[(1, true), (2, true), (4, false), (5, false)]),
        Some(false)
    );
}

#[test]
fn r56_a_member_waits_only_for_groups_that_can_still_stop() {
    let mut story = Story::begin();
    let mut view = View::default();
    assert!(!quorum::groups_have_stopped(&story.0, &view));
    story.web_does_not_stop();
    assert!(!quorum::groups_have_stopped(&story.0, &view), "mail still runs");
    view.peers.insert("lala".into(), PeerView { gossip: GossipState::Alive, paths: BTreeMap::new() });
    assert!(quorum::groups_have_stopped(&story.0, &view), "its server is silent");
    story.released("mail", "lala");
    assert!(quorum::groups_have_stopped(&story.0, &View::default()));
}
