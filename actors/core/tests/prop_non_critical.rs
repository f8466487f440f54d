//! A group with non-critical members, under random failures of those members, operators' stops and starts, crashes of
//! the critical member, and a release:
//!
//! - the group never fails, and the critical member is never stopped, before the release;
//! - the critical member is started in the same step in which it has crashed;
//! - the group is released only when nothing may run;
//! - once failures end, every member runs that no operator has stopped.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use proptest::prelude::*;
use tasuki_core::{
    config::*,
    group::lifecycle::{Action, Event, Lifecycle},
    ids::ResourceName,
    internal::non_critical::MemberPolicy,
    registry::state::{Failures, GroupState},
    time::Timestamp,
};

const DB: &str = "db";
/// The non-critical members. The first needs the database, and the second needs the first.
const OTHERS: [&str; 3] = ["report", "mailer", "alone"];

#[derive(Clone, Debug)]
enum Step {
    /// The pending operation of a non-critical member succeeds or fails.
    Finish(usize, bool),
    End(usize),
    Found(usize),
    Restart(usize),
    SetStopped(usize, bool),
    DatabaseCrashes,
    Pass(u64),
    Reset,
}

fn step() -> impl Strategy<Value = Step> {
    let member = || 0..OTHERS.len();
    prop_oneof![
        10 => (member(), prop::bool::weighted(0.6)).prop_map(|(member, ok)| Step::Finish(member, ok)),
        2 => member().prop_map(Step::End),
        1 => member().prop_map(Step::Found),
        1 => member().prop_map(Step::Restart),
        2 => (member(), any::<bool>()).prop_map(|(member, stopped)| Step::SetStopped(member, stopped)),
        2 => Just(Step::DatabaseCrashes),
        2 => (1..60u64).prop_map(Step::Pass),
        1 => Just(Step::Reset),
    ]
}

struct World {
    life: Lifecycle,
    now: Timestamp,
    /// Pending operations; `true` is a start.
    operations: BTreeMap<ResourceName, bool>,
    running: BTreeSet<ResourceName>,
    /// Started at some time, with whatever result, and not stopped since.
    may_run: BTreeSet<ResourceName>,
    stopped: BTreeSet<&'static str>,
    releasing: bool,
    released: bool,
}

impl World {
    fn new(retries: u32) -> Self {
        let member = |needs: &[&str], retries| {
            let mut member = ResourceConfig::of(ResourceKind::Exec(ExecConfig::of(Vec::new())));
            member.depends_on = Some(needs.iter().map(|name| (*name).into()).collect());
            member.on_start_failure.retries = retries;
            member
        };
        let resources = BTreeMap::from([
            (DB.into(), member(&[], 1000)),
            (OTHERS[0].into(), member(&[DB], retries)),
            (OTHERS[1].into(), member(&[OTHERS[0]], retries)),
            (OTHERS[2].into(), member(&[], retries)),
        ]);
        let (config, now) = (GroupConfig { resources, ..GroupConfig::default() }, Timestamp(0));
        let life = Lifecycle::new(config, &"kiki".into(), &Failures::default(), now);
        let (operations, running, may_run, stopped) = Default::default();
        let mut world =
            Self { life, now, operations, running, may_run, stopped, releasing: false, released: false };
        world.send_policies();
        world.event(Event::Begin { running: BTreeSet::new() });
        world.finish(DB, true);
        world
    }

    fn send_policies(&mut self) {
        let policy = |name| match self.stopped.contains(name) {
            true => MemberPolicy::Stopped,
            false => MemberPolicy::NonCritical,
        };
        let actions = self.life.on_policies(OTHERS.map(|name| (name.into(), policy(name))).into(), self.now);
        self.perform(actions);
    }

    fn event(&mut self, event: Event) {
        let actions = self.life.on(event, self.now);
        self.perform(actions);
    }

    fn perform(&mut self, actions: Vec<Action>) {
        for action in actions {
            match action {
                Action::Start(name) => {
                    assert!(!self.stopped.contains(name.as_str()), "{name} was stopped by an operator");
                    assert_eq!(self.operations.insert(name.clone(), true), None, "{name}");
                    self.may_run.insert(name);
                }
                Action::Stop(name) => {
                    assert!(self.releasing || name.as_str() != DB, "the database is stopped");
                    assert_ne!(self.operations.insert(name, false), Some(false));
                }
                Action::ClimbAnew(name) => panic!("{name} asks for a failover"),
                Action::Released => {
                    assert_eq!(self.may_run, BTreeSet::new(), "released while they may run");
                    self.released = true;
                }
                _ => {}
            }
        }
    }

    fn finish(&mut self, name: &str, ok: bool) {
        let name = ResourceName::from(name);
        let event = match (self.operations.remove(&name), ok) {
            (None, _) => return,
            (Some(true), true) => {
                self.running.insert(name.clone());
                Event::Started(name)
            }
            (Some(false), true) => {
                self.running.remove(&name);
                self.may_run.remove(&name);
                Event::Stopped(name)
            }
            (Some(true), false) => Event::StartFailed(name, "start".into()),
            (Some(false), false) => Event::StopFailed(name, "stop".into()),
        };
        self.event(event);
    }

    fn step(&mut self, step: &Step) {
        match *step {
            Step::Finish(member, ok) => self.finish(OTHERS[member], ok),
            Step::End(member) => {
                if self.running.remove(&OTHERS[member].into()) {
                    self.event(Event::Ended(OTHERS[member].into(), "killed".into()));
                }
            }
            Step::Found(member) => {
                let (monitor, resources) = ("monitor".into(), vec![OTHERS[member].into()]);
                self.event(Event::Found {
                    monitor,
                    resources,
                    why: "bad".into(),
                    restarts: 0,
                    stands: false,
                });
            }
            Step::Restart(member) => self.event(Event::Restart(OTHERS[member].into())),
            Step::SetStopped(member, stopped) => {
                match stopped {
                    true => self.stopped.insert(OTHERS[member]),
                    false => self.stopped.remove(OTHERS[member]),
                };
                self.send_policies();
            }
            Step::DatabaseCrashes => {
                // The reset makes it a first retry, which has no pause of its own.
                self.event(Event::Reset);
                self.event(Event::Ended(DB.into(), "killed".into()));
                assert_eq!(self.operations.get(&DB.into()), Some(&true), "the database waits");
                self.finish(DB, true);
            }
            Step::Pass(seconds) => {
                self.now = self.now + Duration::from_secs(seconds);
                self.event(Event::Tick);
            }
            Step::Reset => self.event(Event::Reset),
        }
    }

    fn heal(&mut self) {
        for _ in 0..20 {
            OTHERS.iter().chain(&[DB]).for_each(|name| self.finish(name, true));
            self.step(&Step::Pass(300));
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn non_critical_members_never_hurt_their_group(
        retries in 0..3u32,
        steps in prop::collection::vec(step(), 1..100),
        during_release in prop::option::of(prop::collection::vec((0..OTHERS.len(), any::<bool>()), 0..8)),
    ) {
        let mut world = World::new(retries);
        for step in &steps {
            world.step(step);
            prop_assert_eq!((world.life.state(), world.life.failed()), (GroupState::Online, None));
        }
        if let Some(results) = during_release {
            world.releasing = true;
            world.event(Event::Release);
            results.into_iter().for_each(|(member, ok)| world.finish(OTHERS[member], ok));
            world.heal();
            prop_assert!(world.released);
        } else {
            world.heal();
            for name in OTHERS {
                let is_wanted =
                    !(world.stopped.contains(name) || name == OTHERS[1] && world.stopped.contains(OTHERS[0]));
                prop_assert_eq!(world.running.contains(&name.into()), is_wanted, "{}", name);
            }
        }
    }
}
