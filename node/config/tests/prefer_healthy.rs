//! `prefer_healthy`, and the systemd units on every server that it follows.

use tasuki_config::{parse, to_toml};
use tasuki_core::{
    config::ClusterConfig,
    ids::MonitorName,
    registry::level::{Level, of_config},
};

const SAMPLE: &str = include_str!("../../../deploy/samples/proxy.toml");
const KEY: &str = "prefer_healthy = [\"haproxy-answers\"]\n";
const UNIFORM: &str = "cardinality = \"uniform\"";
const SYSTEMD: &str = "type = \"systemd\"\nunit = \"haproxy.service\"";

fn edited(edits: &[(&str, &str)]) -> String {
    edits.iter().fold(SAMPLE.to_owned(), |text, (from, to)| {
        assert!(text.contains(from), "{from}");
        text.replace(from, to)
    })
}

fn read(text: &str) -> ClusterConfig {
    parse(text, "proxy.toml").unwrap_or_else(|errors| panic!("{errors}")).config
}

fn errors(edits: &[(&str, &str)]) -> Vec<String> {
    let errors = parse(&edited(edits), "proxy.toml").err().unwrap_or_else(|| panic!("{edits:?} is accepted"));
    let errors = errors.problems().iter().filter(|problem| !problem.code.is_warning());
    errors.map(|problem| format!("{}: {}", problem.code.as_str(), problem.message)).collect()
}

#[test]
fn the_writer_keeps_the_sample_and_the_tutorial_shows_it() {
    let config = read(SAMPLE);
    assert_eq!(config.groups[&"front".into()].rules.healthy, [MonitorName::from("haproxy-answers")]);
    assert_eq!(read(&to_toml(&config)), config);
    let (_, shown) = include_str!("../../../docs/tutorials/proxy.md").split_once("```toml\n").unwrap();
    assert!(SAMPLE.ends_with(shown.split_once("```").unwrap().0));
}

#[test]
fn the_key_and_a_standalone_unit_each_need_their_level() {
    let (no_key, no_unit) = ((KEY, ""), (SYSTEMD, "type = \"exec\"\nstart = \"/opt/proxy\""));
    let level = |edits: &[(&str, &str)]| of_config(&read(&edited(edits)));
    assert_eq!([level(&[no_key]), level(&[no_unit])], [Level::RECIPES; 2]);
    assert!(level(&[no_key, no_unit]) < Level::RECIPES);
}

#[test]
fn a_monitor_that_the_group_could_not_follow_is_refused() {
    let names = "`prefer_healthy` of group front names";
    assert_eq!(
        errors(&[(KEY, "prefer_healthy = [\"haproxy\"]\n")]),
        [format!("TSK-1013: {names} `haproxy`, but there is no such monitor")]
    );
    assert_eq!(
        errors(&[(UNIFORM, "")]),
        [format!("TSK-1025: {names} haproxy-answers, which runs only on the server of its target")]
    );
    for target in ["front", "front-ip", "cluster"] {
        let recovery = format!("{{ target = \"{target}\" }}");
        assert_eq!(
            errors(&[("{ target = \"haproxy\", restarts = 1, failovers = 0 }", &recovery)]),
            [format!(
                "TSK-1025: {names} haproxy-answers, whose recovery would restart the group or give it up"
            )]
        );
    }
    let many = format!("prefer_healthy = \"{}\"\n", "haproxy-answers ".repeat(17));
    assert!(errors(&[(KEY, &many)])[0].ends_with("names too many monitors"));
}

#[test]
fn a_unit_is_managed_once_on_each_server() {
    let only = |edits: &[(&str, &str)], end: &str| {
        let found = errors(edits);
        assert!(matches!(&found[..], [one] if one.ends_with(end)), "{found:?}");
    };
    only(&[(KEY, ""), (UNIFORM, "cardinality = 2")], "could share a server, which has the service only once");
    let on_lala = format!("{UNIFORM}\nplacement = \"restricted\"\nhosting_members = [\"lala\"]");
    // Each of the two finds the other, whichever name is later.
    for (name, pair) in [("a", "haproxy and a"), ("z", "z and haproxy")] {
        let member = format!("[[group.resource]]\nname = \"{name}\"\n{SYSTEMD}\n\n[[group.resource]]");
        let end = format!("{pair} start and stop the same service on lala");
        only(&[(UNIFORM, &on_lala), ("[[group.resource]]", &member)], &end);
    }
}
