//! The configuration keys, as the parser lists them when it finds an unknown one.

use std::collections::BTreeSet;

use tasuki_config::{Code, Problem, form::reference_fields};
use tasuki_core::types::{ALL_TYPES, LSB, OCF, ROOT};

use super::list::keeps;

/// Tables within others, as `everything.toml` has none.
const WITHIN: &str = r#"
[cluster]
name = "all"
[cluster.timing]
zzzzzzzz = 1
[[network]]
name = "n"
subnet = "10.1.0.0/24"
use = "public"
[[server]]
name = "kiki"
addresses = { n = "10.1.0.1" }
[[heartbeat]]
kind = "lan"
network = "n"
[[fence]]
name = "agent"
kind = "agent"
program = "fence_ipmilan"
zzzzzzzz = 1
[[fence]]
name = "script"
kind = "script"
program = "/a"
zzzzzzzz = 1
[[fence]]
name = "reservation"
kind = "reservation"
devices = ["/dev/sdb"]
zzzzzzzz = 1
[[type]]
name = "t"
base = "exec"
attributes = { WORD = { kind = "string", zzzzzzzz = 1 } }
[[monitor]]
name = "m"
type = "pid"
recovery = { zzzzzzzz = 1 }
[[group]]
name = "g"
servers = ["kiki"]
[[group.resource]]
name = "exec"
type = "exec"
start = "x"
on_start_failure = { zzzzzzzz = 1 }
on_stop_failure = { zzzzzzzz = 1 }
limits = { zzzzzzzz = 1 }
[[group.resource]]
name = "mirror_disk"
type = "mirror_disk"
resync = { zzzzzzzz = 1 }
"#;

fn problems(text: &str, code: Code) -> Vec<Problem> {
    let errors = tasuki_config::parse(text, "keys.toml").unwrap_err();
    errors.problems().iter().filter(|problem| problem.code == code).cloned().collect()
}

fn expected(problem: &Problem) -> impl Iterator<Item = &str> {
    problem.expected.as_deref().unwrap().split('`').skip(1).step_by(2)
}

/// The keys of each section that has an unknown one.
fn keys(text: &str) -> Vec<String> {
    let mut keys = Vec::new();
    for problem in problems(text, Code::UnknownKey) {
        let section = problem.message.split_once(" in ").unwrap().1;
        let known = expected(&problem).map(str::to_owned).chain(unlisted(text, &problem));
        keys.extend(known.map(|key| format!("{section}: {key}")));
    }
    keys
}

/// The keys that a long list only counts. Those of `[[resource]]` come last, so each is tried in place of the unknown one.
fn unlisted(text: &str, problem: &Problem) -> Vec<String> {
    let Some((_, count)) = problem.expected.as_deref().unwrap().split_once(" or one of ") else {
        return Vec::new();
    };
    let mut keys: Vec<String> = reference_fields("definition").into_iter().map(|field| field.key).collect();
    keys.retain(|key| expected(problem).all(|listed| listed != key));
    keys.retain(|key| {
        let text = text.replace("zzzzzzzz", key);
        let refusals = [Code::UnknownKey, Code::NotOfThisType].map(|code| problems(&text, code)).concat();
        refusals.iter().all(|refusal| refusal.line != problem.line)
    });
    assert_eq!(format!("{} more", keys.len()), count, "{}: {keys:?}", problem.message);
    keys
}

fn section(header: &str, name: &str, key: &str, value: &str) -> String {
    format!(
        "[cluster]\nname = 'all'\n[[group]]\nname = 'g'\n[[{header}]]\nname = '{name}'\n{key} = '{value}'\nzzzzzzzz = 1"
    )
}

#[test]
fn every_key_of_the_configuration_that_was_there_is_there() {
    let mut now = BTreeSet::new();
    for text in [include_str!("../../../node/config/tests/everything.toml"), WITHIN] {
        assert_eq!(problems(text, Code::UnknownKey).len(), text.matches("zzzzzzzz").count());
        now.extend(keys(text));
    }
    let mut add = |name: &str, keys: Vec<String>| {
        assert!(!keys.is_empty(), "the parser lists no keys for the type {name}");
        now.extend(keys);
    };
    for (header, key) in [("monitor", "type"), ("notify.receiver", "type"), ("fence", "kind")] {
        for name in expected(&problems(&section(header, "x", key, "zzzzzzzz"), Code::BadValue)[0]) {
            add(name, keys(&section(header, name, key, name)));
        }
    }
    for name in ALL_TYPES.iter().map(|of| of.name).filter(|name| *name != ROOT) {
        let written = match name {
            LSB => "lsb:vsftpd",
            OCF => "ocf:heartbeat:Dummy",
            _ => name,
        };
        // Some types are allowed in only one of these.
        add(
            name,
            ["resource", "group.resource"]
                .map(|header| keys(&section(header, name, "type", written)))
                .concat(),
        );
    }
    keeps("keys.txt", &now);
}
