//! Tests of flap damping for servers that fail repeatedly.

#![allow(clippy::unwrap_used)]

use super::*;
use crate::{ids::Revision, registry::state::ServerMode};

fn at(seconds: u64) -> Timestamp {
    Timestamp(seconds * 1_000_000_000)
}

/// Parses `1 up boot`: incarnation, state, boot id.
fn presence(text: &str) -> Presence {
    let words: Vec<&str> = text.split(' ').collect();
    Presence {
        raft_id: crate::ids::RaftId(1),
        incarnation: Incarnation(words[0].parse().unwrap()),
        started: Revision(0),
        boot: Some(BootId::new(words[2])),
        up: words[1] == "up",
        mode: ServerMode::Active,
        down_because: match words[1] {
            "left" => Some(Reason::SaidSo),
            "lost" => Some(Reason::LeaseRanOut { silent: Duration::from_secs(1) }),
            _ => None,
        },
        watchdog: None,
        leftovers: Default::default(),
        speaks: None,
        paused_until: None,
        revoked: None,
        after_loss: false,
    }
}

/// Observes one presence per second; returns the penalties that begin, in seconds.
fn pauses(story: &[&str]) -> Vec<u64> {
    let mut damping = FlapDamping::default();
    let kiki = ServerName::from("kiki");
    let penalties =
        story.iter().zip(0..).filter_map(|(text, second)| damping.look(&kiki, &presence(text), at(second)));
    penalties.map(|pause| pause.as_secs()).collect()
}

#[test]
fn a_server_whose_lease_ends_again_and_again_rests_longer_each_time() {
    let again: Vec<String> = (1..=9).map(|life| format!("{life} up a")).collect();
    let again: Vec<&str> = again.iter().map(String::as_str).collect();
    assert_eq!(pauses(&again), [10, 20, 40, 80, 160, 300, 300], "the first time is chance");
}

#[test]
fn a_server_declared_dead_is_damped_but_one_that_left_or_booted_is_not() {
    assert_eq!(pauses(&["1 up a", "1 lost a", "2 up a", "2 lost a", "3 up a"]), [10]);
    assert_eq!(
        pauses(&["1 up a", "1 left a", "2 up a", "2 left a", "3 up a", "3 left a", "4 up a"]),
        [0_u64; 0]
    );
    assert_eq!(pauses(&["1 up a", "2 up b", "3 up c", "4 up d"]), [0_u64; 0]);
    assert_eq!(pauses(&["0 down a", "1 up a", "2 up a"]), [0_u64; 0], "joining is no relapse");
}

#[test]
fn old_losses_are_forgotten() {
    let (mut damping, kiki) = (FlapDamping::default(), ServerName::from("kiki"));
    for (life, second) in [(1, 0), (2, 10), (3, 20)] {
        damping.look(&kiki, &presence(&format!("{life} up a")), at(second));
    }
    assert_eq!(damping.resting(at(29)), BTreeSet::from([kiki.clone()]));
    assert!(damping.resting(at(30)).is_empty());
    assert_eq!(damping.look(&kiki, &presence("4 up a"), at(700)), None);
}

#[test]
fn a_damped_server_gets_only_groups_that_need_it_or_were_sent_to_it() {
    let set =
        |names: &str| -> BTreeSet<ServerName> { names.split_whitespace().map(ServerName::from).collect() };
    let (mimi, resting) = (ServerName::from("mimi"), set("lala mimi"));
    for (servers, free, chosen, expected) in [
        ("kiki lala mimi", true, None, "kiki"),
        ("lala mimi", false, None, "kiki"),
        ("lala mimi", true, None, "kiki lala mimi"),
        ("lala nana", true, None, "kiki lala"),
        ("kiki lala mimi", false, Some(&mimi), "kiki mimi"),
    ] {
        let servers: Vec<ServerName> = servers.split(' ').map(ServerName::from).collect();
        let wanted = [Wanted { servers: &servers, free, chosen }];
        assert_eq!(
            workers(set("kiki lala mimi"), &resting, wanted.into_iter()),
            set(expected),
            "{servers:?}"
        );
    }
    // Even if every server is damped, groups still run.
    let servers = [mimi.clone()];
    let wanted = [Wanted { servers: &servers, free: true, chosen: None }];
    assert_eq!(workers(set("mimi"), &set("mimi"), wanted.into_iter()), set("mimi"));
}
