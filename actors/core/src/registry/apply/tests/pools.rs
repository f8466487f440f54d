//! Which server is in which pool, and what may run there.

use super::*;

fn pool(max: Option<u32>, servers: &[&str]) -> PoolConfig {
    let servers = servers.iter().map(|name| (*name).into()).collect();
    PoolConfig { comment: String::new(), min: 0, max, importance: 1, servers }
}

fn fill(members: &[(&str, &str)]) -> Command {
    let members = members.iter().map(|(server, pool)| ((*server).into(), (*pool).into())).collect();
    Command::FillPools { members }
}

impl Fixture {
    /// Pools `front` (one server at most) and `back` (not momo); `web` only in `front`.
    fn pooled() -> Self {
        let mut fixture = Self::all_up();
        fixture.configure(|config| {
            config.pools.insert("front".into(), pool(Some(1), &[]));
            config.pools.insert("back".into(), pool(None, &["kiki", "lala"]));
            config.groups.get_mut(&web()).unwrap().pools = vec!["front".into()];
        });
        fixture
    }
}

#[test]
fn pools_have_the_servers_that_their_rules_allow() {
    let mut fixture = Fixture::pooled();
    let unknown = Refusal::NoSuchPool("side".into());
    assert_eq!(fixture.refused(fill(&[("kiki", "side")])), unknown);
    assert_eq!(fixture.refused(fill(&[("nobody", "front")])), Refusal::NoSuchServer("nobody".into()));
    let full = Refusal::PoolFull { pool: "front".into(), max: 1 };
    assert_eq!(fixture.refused(fill(&[("kiki", "front"), ("lala", "front")])), full);
    let not = |pool: &str, server: &str| Refusal::NotForPool { pool: pool.into(), server: server.into() };
    assert_eq!(fixture.refused(fill(&[("momo", "back")])), not("back", "momo"));
    assert_eq!(fixture.refused(fill(&[("momo", "Generic")])), not("Generic", "momo"));

    fixture.ok(fill(&[("kiki", "front"), ("lala", "back"), ("momo", "Free")]));
    let what = &fixture.state.history.back().unwrap().what;
    assert_eq!(what, "server pools have Free: momo; back: lala; front: kiki");
    let members = fixture.state.pool_members.clone().unwrap();
    let expected = [("kiki".into(), "front".into()), ("lala".into(), "back".into())];
    assert_eq!(members.value, BTreeMap::from(expected));
    fixture.ok(fill(&[("kiki", "front"), ("lala", "back")]));
    assert_eq!(fixture.state.pool_members, Some(members), "the same again");
}

#[test]
fn servers_named_in_generic_are_in_no_other_pool() {
    let mut fixture = Fixture::pooled();
    fixture.configure_web(|web| web.pools = vec!["Generic".into()]);
    let not = |pool: &str| Refusal::NotForPool { pool: pool.into(), server: "lala".into() };
    assert_eq!(fixture.refused(fill(&[("lala", "back")])), not("back"));
    assert_eq!(fixture.refused(fill(&[("lala", "Free")])), not("Free"));
    fixture.ok(fill(&[("lala", "Generic")]));
    assert_eq!(
        fixture.refused(assign("web", "kiki", 1)),
        Refusal::NotInPool { group: web(), server: "kiki".into() }
    );
    fixture.assign("web", "lala", 1);
}

#[test]
fn a_group_runs_only_in_its_pools() {
    let mut fixture = Fixture::pooled();
    fixture.ok(fill(&[("lala", "front"), ("kiki", "back")]));
    let not = |server: &str| Refusal::NotInPool { group: web(), server: server.into() };
    assert_eq!(fixture.refused(assign("web", "kiki", 1)), not("kiki"));
    assert_eq!(fixture.refused(Command::StartGroup { group: web(), on: Some("kiki".into()) }), not("kiki"));
    fixture.assign("web", "lala", 1);
    let to = Command::MoveGroup { group: web(), to: Some("kiki".into()), force: false };
    assert_eq!(fixture.refused(to), not("kiki"));
    let anywhere = Command::MoveGroup { group: web(), to: None, force: false };
    assert_eq!(fixture.refused(anywhere), Refusal::NowhereToGo(web()));
}

#[test]
fn unpooled_servers_are_in_free_and_local_resources_are_unaffected() {
    let mut fixture = Fixture::pooled();
    fixture.configure(|config| {
        config.groups.get_mut(&web()).unwrap().pools = vec!["Free".into()];
        let local = definition(Cardinality::Local);
        config
            .resources
            .insert("disk".into(), ResourceDefinition { server_pools: vec!["back".into()], ..local });
    });
    fixture.assign("disk#1", "kiki", 1);
    fixture.assign("web", "kiki", 1);
    fixture.ok(released(1, "kiki"));
    fixture.ok(fill(&[("kiki", "back")]));
    assert!(matches!(fixture.refused(assign("web", "kiki", 2)), Refusal::NotInPool { .. }));
    fixture.assign("web", "lala", 2);
}

#[test]
fn a_configuration_moves_no_server_out_of_a_pool() {
    let mut fixture = Fixture::pooled();
    fixture.ok(fill(&[("kiki", "front")]));
    let members = fixture.state.pool_members.clone();
    fixture.configure(|config| {
        config.pools.clear();
    });
    assert_eq!(fixture.state.pool_members, members, "that is for the leader to decide");
    assert_eq!(fixture.refused(fill(&[("kiki", "front")])), Refusal::NoSuchPool("front".into()));
    fixture.ok(fill(&[]));
    assert_eq!(fixture.state.history.back().unwrap().what, "all servers are in pool Free");
}
