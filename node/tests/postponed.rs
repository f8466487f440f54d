//! What `explain` and `plan` say about a start that waits for a slot, and about a failback that waits for its time.

use std::time::Duration;

use tasuki_app::{
    explain::explain,
    plan::{self, PlanScenario},
};
use tasuki_core::{
    config::{Automatic, ClusterConfig},
    internal::added_keys::{AddedKeys as _, ClusterKeys, GroupKeys},
    placement::forecast::ClusterSnapshot,
    registry::{Author, Command},
};

use crate::support::Registry;

/// `web` is online on kiki, and lala is up.
fn configured(change: impl FnOnce(&mut ClusterConfig)) -> Registry {
    let mut registry = Registry::running().at_newest_level();
    let mut config = registry.0.config().unwrap();
    change(&mut config);
    registry.must(Author::Operator("root".into()), None, Command::SetConfig { config });
    registry
}

fn assert_explained_and_planned(registry: Registry, group: &str, sentence: &str) {
    let because = explain(&registry.0, &group.into()).unwrap().because;
    assert!(because.iter().any(|reason| reason == sentence), "{because:#?}");
    let plan = plan::forecast(&ClusterSnapshot::of(registry.0), &PlanScenario::default(), "aoi").unwrap();
    let steps = tasuki_cli::plan::steps(&plan, false);
    assert!(steps.contains(sentence), "{steps}");
}

#[test]
fn a_delayed_failback_names_its_delay() {
    let registry = configured(|config| {
        let web = config.groups.get_mut(&"web".into()).unwrap();
        (web.servers, web.failback) = (vec!["lala".into(), "kiki".into()], Automatic::Auto);
        let keys = GroupKeys { failback_delay: Duration::from_secs(600), ..GroupKeys::default() };
        keys.store(&mut config.types, "web");
    });
    let home = explain(&registry.0, &"web".into()).unwrap().not_there.remove(0);
    assert_eq!(home.because[0], "it would be better: it comes earlier in the list of servers");
    let sentence = "web fails back once lala has been ready for it for 10m (failback_delay)";
    assert_explained_and_planned(registry, "web", sentence);
}

#[test]
fn a_queued_start_names_the_start_before_it() {
    let registry = configured(|config| {
        for name in ["archive", "mail"] {
            let mut group = config.groups[&"web".into()].clone();
            let program = group.resources[&"app".into()].clone();
            group.resources = [(format!("{name}-app").as_str().into(), program)].into();
            config.groups.insert(name.into(), group);
        }
        GroupKeys { priority: 1, ..GroupKeys::default() }.store(&mut config.types, "mail");
        ClusterKeys { max_concurrent_starts: 1 }.store(&mut config.types, ClusterKeys::NAME);
    });
    let sentence = "archive waits to start on kiki, after mail (max_concurrent_starts)";
    assert_explained_and_planned(registry, "archive", sentence);
}
