//! Definitions make instances, which come and go with the configuration.

use super::*;

impl Fixture {
    fn with_db(cardinality: Cardinality) -> Self {
        let mut fixture = Self::all_up();
        fixture.set_db(cardinality);
        fixture
    }

    fn set_db(&mut self, cardinality: Cardinality) {
        self.configure(|config| {
            config.resources.insert("db".into(), definition(cardinality));
        });
    }

    fn instances(&self) -> Vec<&str> {
        self.state.groups.keys().map(GroupName::as_str).filter(|name| name.starts_with("db#")).collect()
    }
}

#[test]
fn a_smaller_cardinality_stops_what_is_too_many() {
    let mut fixture = Fixture::with_db(Cardinality::Number(3));
    assert_eq!(fixture.instances(), ["db#1", "db#2", "db#3"]);
    fixture.assign("db#1", "kiki", 1);
    fixture.assign("db#2", "lala", 1);
    fixture.set_db(Cardinality::Number(1));
    // db#2 runs: its owner stops it first. db#3 ran nowhere.
    assert_eq!(fixture.instances(), ["db#1", "db#2"]);
    let two = &fixture.state.groups[&"db#2".into()];
    assert_eq!((two.config.is_none(), two.target.value), (true, Target::Offline));
    assert_eq!(two.ownership.value.release.as_ref().unwrap().reason, Reason::NotConfigured);
    let one = &fixture.state.groups[&"db#1".into()].ownership.value;
    assert_eq!((one.owner.clone(), one.release.clone()), (Some("kiki".into()), None));
    fixture.ok(Command::Released { group: "db#2".into(), epoch: Epoch(1), server: "lala".into() });
    assert_eq!(fixture.instances(), ["db#1"]);
    // Its epochs are not reused.
    fixture.set_db(Cardinality::Number(2));
    assert!(matches!(fixture.refused(assign("db#2", "lala", 1)), Refusal::OtherEpoch { .. }));
    fixture.assign("db#2", "lala", 2);
}

#[test]
fn an_instance_that_comes_back_while_it_is_released_is_wanted_again() {
    let mut fixture = Fixture::with_db(Cardinality::Number(2));
    fixture.assign("db#2", "lala", 1);
    fixture.set_db(Cardinality::Number(1));
    fixture.set_db(Cardinality::Number(2));
    assert_eq!(fixture.target("db#2"), Target::Online);
    assert!(fixture.state.groups[&"db#2".into()].ownership.value.release.is_some());
    fixture.ok(Command::Released { group: "db#2".into(), epoch: Epoch(1), server: "lala".into() });
    fixture.assign("db#2", "momo", 2);
}

#[test]
fn a_local_resource_has_one_on_each_server_also_on_those_that_come() {
    let mut fixture = Fixture::with_db(Cardinality::Local);
    assert_eq!(fixture.instances(), ["db#1", "db#2", "db#3"]);
    let not_allowed = Refusal::NotAllowed { group: "db#2".into(), server: "kiki".into() };
    assert_eq!(fixture.refused(assign("db#2", "kiki", 1)), not_allowed);
    fixture.assign("db#2", "lala", 1);
    fixture.configure(|config| {
        let server = ServerConfig {
            attributes: Default::default(),
            role: Default::default(),
            domain: None,
            fencing: Vec::new(),
            number: 4,
            comment: String::new(),
            addresses: BTreeMap::new(),
        };
        config.servers.insert("nana".into(), server);
    });
    assert_eq!(fixture.instances(), ["db#1", "db#2", "db#3", "db#4"]);
    assert_eq!(fixture.refused(assign("db#4", "nana", 1)), Refusal::NotJoined("nana".into()));
}

#[test]
fn a_definition_that_is_taken_out_goes_with_its_instances_and_types_and_pools_just_go() {
    let mut fixture = Fixture::with_db(Cardinality::Number(1));
    fixture.assign("db#1", "kiki", 1);
    let revision = fixture.configure(|config| config.resources.clear());
    assert!(fixture.state.definitions.is_empty());
    assert!(fixture.state.groups[&"db#1".into()].ownership.value.release.is_some());
    let keys = &fixture.state.history.back().unwrap().keys;
    for key in [Key::Definition("db".into()), Key::GroupConfig("db#1".into()), Key::Ownership("db#1".into())]
    {
        assert!(keys.contains(&key), "{key}");
    }
    assert_eq!(fixture.state.config_revision(), revision);
    assert!(!fixture.state.config().unwrap().groups.contains_key(&"db#1".into()));
}

#[test]
fn disabling_leaves_what_runs_and_lets_nothing_start() {
    let mut fixture = Fixture::web_on_kiki();
    let before = fixture.state.groups[&web()].clone();
    fixture.configure_web(|web| web.enabled = false);
    let now = &fixture.state.groups[&web()];
    assert_eq!((&now.ownership, &now.target), (&before.ownership, &before.target));
    let disabled = Refusal::Disabled(web());
    let to = Command::MoveGroup { group: web(), to: Some("lala".into()), force: false };
    assert_eq!(fixture.refused(to), disabled);
    fixture.ok(Command::StopGroup { group: web(), force: false });
    fixture.ok(released(1, "kiki"));
    assert_eq!(fixture.refused(Command::StartGroup { group: web(), on: None }), disabled);
    assert_eq!(fixture.refused(assign("web", "kiki", 2)), disabled);
    let needed = Reason::NeededBy { group: "mail".into() };
    let by_leader = fixture.submit_as_leader(Command::StartGroup { group: web(), on: None }, needed);
    assert_eq!(refusal(&by_leader), &disabled);
    fixture.configure_web(|web| web.enabled = true);
    fixture.ok(Command::StartGroup { group: web(), on: None });
}
