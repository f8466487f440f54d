//! Tests of the cross-check with an unreachable router, against the real registry. kiki runs `web`.

use std::time::Duration;

use super::*;
use crate::{
    config::{
        ExecConfig, FinalAction, MonitorConfig, MonitorKind, MonitorTiming, RecoveryConfig, RecoveryTarget,
        ResourceConfig, ResourceKind,
    },
    ids::Incarnation,
    leaving::tests::{Story, config},
    registry::{Command, state::MonitorReport},
};

fn gateway(servers: &[&str]) -> Story {
    let mut story = Story::begin();
    let mut config = config();
    let program = ResourceConfig::of(ResourceKind::Exec(ExecConfig::of(vec!["/bin/true".into()])));
    for group in config.groups.values_mut() {
        group.resources.insert("app".into(), program.clone());
    }
    let monitor = MonitorConfig {
        comment: String::new(),
        kind: MonitorKind::Ip { addresses: vec![[10, 1, 0, 1].into()] },
        interval: Duration::from_secs(5),
        timeout: Duration::from_secs(2),
        retries: 1,
        start_delay: Duration::ZERO,
        timing: MonitorTiming::Always,
        target: None,
        nice: 0,
        servers: servers.iter().map(|name| (*name).into()).collect(),
        recovery: RecoveryConfig {
            target: RecoveryTarget::Group("web".into()),
            restarts: 0,
            failovers: 1,
            last: FinalAction::None,
        },
    };
    config.monitors.insert("gateway".into(), monitor);
    story.operator(Command::SetConfig { config });
    story
}

impl Story {
    fn finds(&mut self, server: &str, state: MonitorState, detail: &str) {
        let report = MonitorReport { state, detail: detail.into() };
        let (monitor, name) = ("gateway".into(), server.into());
        self.server(server, Command::MonitorReport { monitor, server: name, report });
    }

    fn web(&self, over: bool) -> CrossCheck {
        elsewhere(&self.0, &"gateway".into(), &"web".into(), &"kiki".into(), over)
    }

    fn asked(&self, server: &str) -> Vec<String> {
        asks(&self.0, &"gateway".into(), &server.into()).iter().map(ToString::to_string).collect()
    }
}

use MonitorState::{Error, Normal, Unused};

#[test]
fn a_router_that_no_server_reaches_moves_nothing() {
    let mut story = gateway(&[]);
    for server in ["kiki", "lala", "momo"] {
        story.finds(server, Normal, "");
    }
    story.finds("kiki", Error, "no answer");
    assert_eq!(story.web(false), CrossCheck::Open, "what the others said is from before");
    assert_eq!((story.asked("lala"), story.asked("kiki")), (vec!["kiki".to_owned()], vec![]));
    story.finds("lala", Error, "no answer");
    assert_eq!(story.web(false), CrossCheck::Open);
    story.finds("momo", Error, "no answer");
    assert_eq!(story.web(false), CrossCheck::Nowhere);
    assert_eq!(story.web(true), CrossCheck::Nowhere, "for as long as it takes");
}

#[test]
fn a_server_that_reaches_it_is_preferred_after_a_new_probe() {
    let mut story = gateway(&[]);
    story.finds("lala", Normal, "");
    story.finds("kiki", Error, "no answer");
    story.finds("momo", Error, "no answer");
    assert_eq!(story.web(false), CrossCheck::Open);
    story.finds("lala", Normal, "well here, and not on kiki");
    assert_eq!(story.web(false), CrossCheck::Better);
    let bad = |server: &str| is_bad_for(&story.0, &"web".into(), &server.into());
    assert_eq!(["kiki", "lala", "momo"].map(bad), [true, false, true], "the group goes to lala");
    assert!(!is_bad_for(&story.0, &"mail".into(), &"kiki".into()), "no matter of this monitor's");
}

#[test]
fn a_silent_or_non_probing_server_counts_as_healthy() {
    let mut story = gateway(&[]);
    story.finds("kiki", Error, "no answer");
    story.finds("lala", Unused, "its target is not online here");
    story.finds("momo", Error, "no answer");
    assert_eq!((story.web(false), story.web(true)), (CrossCheck::Open, CrossCheck::Better));
    let mut story = gateway(&["kiki"]);
    story.finds("kiki", Error, "no answer");
    assert_eq!(story.web(false), CrossCheck::Better, "as its list of servers says");
    assert!(story.asked("lala").is_empty());
}

#[test]
fn without_another_server_there_is_nowhere_to_go() {
    let mut story = gateway(&[]);
    story.finds("kiki", Error, "no answer");
    for server in ["lala", "momo"] {
        story.leader(Command::ServerGone { server: server.into(), incarnation: Incarnation(1) });
    }
    assert_eq!(story.web(true), CrossCheck::Nowhere);
}

#[test]
fn a_server_that_runs_none_of_it_asks_no_peer() {
    let mut story = gateway(&[]);
    story.finds("lala", Error, "no answer");
    assert!(story.asked("kiki").is_empty() && story.asked("momo").is_empty());
}
