//! The forecast for a new configuration matches what happens in a running group.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use proptest::prelude::*;
use tasuki_core::{
    config::*,
    group::{
        changes::{ResourceChange, changes},
        lifecycle::{Action, Event, Lifecycle},
        order::GroupOrder,
    },
    ids::ResourceName,
    registry::state::{Failures, GroupState},
    time::Timestamp,
};

const NAMES: [&str; 6] = ["a", "b", "c", "d", "e", "f"];

/// A resource's type, settings version and dependencies (later names only).
type Given = (u8, u8, Option<Vec<usize>>);

fn group() -> impl Strategy<Value = GroupConfig> {
    let needs = prop::option::weighted(0.5, prop::collection::vec(0..NAMES.len(), 0..=2));
    let resource = prop::option::weighted(0.7, (0..3u8, 0..2u8, needs));
    prop::collection::vec(resource, NAMES.len()).prop_map(|given| {
        let there: BTreeSet<usize> = (0..NAMES.len()).filter(|n| given[*n].is_some()).collect();
        let resources = given.into_iter().enumerate().filter_map(|(n, given)| {
            let (what, version, needs): Given = given?;
            let mut resource = ResourceConfig::of(kind(what, version));
            let after = |other: &usize| *other > n && there.contains(other);
            resource.depends_on =
                needs.map(|needs| needs.into_iter().filter(after).map(|n| NAMES[n].into()).collect());
            Some((NAMES[n].into(), resource))
        });
        GroupConfig { resources: resources.collect(), ..GroupConfig::default() }
    })
}

fn kind(what: u8, version: u8) -> ResourceKind {
    match what {
        0 => ResourceKind::Exec(ExecConfig::of(vec![format!("/bin/{version}")])),
        1 => ResourceKind::FloatingIp(FloatingIpConfig {
            address: std::net::IpAddr::from([10, 0, 0, version]),
            prefix: 24,
            device: None,
            per_server: BTreeMap::new(),
            extras: Default::default(),
        }),
        _ => ResourceKind::Typed(TypedConfig {
            name: "disk".into(),
            values: BTreeMap::from([("device".into(), Value::String(format!("/dev/{version}")))]),
            per_server: BTreeMap::new(),
        }),
    }
}

/// Completes every requested action at once until none remain; returns them all.
fn settle(life: &mut Lifecycle, first: Event) -> Vec<Action> {
    let (mut events, mut asked) = (vec![first], Vec::new());
    while let Some(event) = events.pop() {
        for action in life.on(event, Timestamp(0) + Duration::from_secs(1)) {
            match &action {
                Action::Start(name) => events.push(Event::Started(name.clone())),
                Action::Stop(name) => events.push(Event::Stopped(name.clone())),
                _ => continue,
            }
            asked.push(action);
        }
    }
    asked
}

proptest! {
    #[test]
    fn the_effects_of_a_push_match_its_plan(old in group(), new in group()) {
        prop_assume!(GroupOrder::of(&old).circle().is_none() && GroupOrder::of(&new).circle().is_none());
        let mut life = Lifecycle::new(old.clone(), &"kiki".into(), &Failures::default(), Timestamp(0));
        settle(&mut life, Event::Begin { running: BTreeSet::new() });
        prop_assert_eq!(life.state(), GroupState::Online);

        let said = changes(&old, &new, &"kiki".into());
        let asked = settle(&mut life, Event::Configured(Box::new(new.clone())));
        prop_assert_eq!(life.state(), GroupState::Online);
        let names: BTreeSet<&ResourceName> = old.resources.keys().chain(new.resources.keys()).collect();
        for name in names {
            let of: Vec<&Action> = asked
                .iter()
                .filter(|action| matches!(action, Action::Start(it) | Action::Stop(it) if it == name))
                .collect();
            let expected = match said.get(name) {
                Some(ResourceChange::Starts) => vec![Action::Start(name.clone())],
                Some(ResourceChange::Stops) => vec![Action::Stop(name.clone())],
                Some(ResourceChange::Restarts) => vec![Action::Stop(name.clone()), Action::Start(name.clone())],
                Some(ResourceChange::FromNextStart) | None => vec![],
                Some(ResourceChange::Reloads) => unreachable!("nobody was asked"),
            };
            prop_assert_eq!(of, expected.iter().collect::<Vec<_>>(), "{}: {:?}", name, said);
        }

        // After a stop and a start, everything runs with the new configuration.
        let all: Vec<ResourceName> = new.resources.keys().cloned().collect();
        if !all.is_empty() {
            let found =
                Event::Found { monitor: "m".into(), resources: all, why: String::new(), restarts: 1, stands: false };
            settle(&mut life, found);
        }
        prop_assert_eq!(&life.config().resources, &new.resources);
        prop_assert_eq!(changes(life.config(), &new, &"kiki".into()), BTreeMap::new());
    }
}
