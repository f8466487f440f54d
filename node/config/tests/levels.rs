//! The feature levels of keys.

use tasuki_config::{
    form::{Input, reference_fields},
    parse,
};
use tasuki_core::{
    config::{MonitorKind, ResourceKind, TypedConfig, Value},
    registry::{Level, level::of_config},
    types,
};
use tasuki_probes::PROBE_TYPES;

fn with_key(name: &str, key: &str) -> TypedConfig {
    let values = [(key.to_owned(), Value::String("set".to_owned()))].into();
    TypedConfig { name: name.into(), values, per_server: [].into() }
}

/// These keys are stored in maps, where the compiler cannot ask for a level.
/// The counts never change: a new key gets a new level in `ResourceKind::level` or `MonitorKind::level`.
#[test]
fn a_new_key_of_a_type_or_probe_needs_a_level_above_28() {
    let of_types = types::attributes()
        .filter(|(of, _)| of.facts.by_table)
        .map(|(of, key)| ResourceKind::Typed(with_key(of.name, key.name)).level());
    let of_probes = PROBE_TYPES.iter().flat_map(|probe| {
        probe.keys.iter().map(|key| MonitorKind::Look(with_key(probe.name, key.name)).level())
    });
    let is_old = |level: &Level| *level <= Level::WRITE_CACHE;
    assert_eq!((of_types.filter(is_old).count(), of_probes.filter(is_old).count()), (82, 92));
}

/// Sets each key of a table to every value that it accepts, out of a few of each kind.
#[test]
fn the_level_in_a_table_is_the_level_that_the_registry_requires() {
    let values =
        r#"true;false;512;"1s";"/opt/a";"1 GiB";"defined a";"02:00-04:00 UTC";["router"];{ a = "b" }"#;
    let file = include_str!("base.toml")
        .replace("detect = \"1s\"", "")
        .replace("[[group]]", "[[group]]\non_quorum_loss = \"stop\"")
        + "[[group.resource]]\nname = \"disk\"\ntype = \"mirror_disk\"\ndata = \"/a\"\nmetadata = \"/b\"\n\
           [[fence]]\nname = \"pdu\"\nkind = \"agent\"\nprogram = \"fence_apc\"\n[[pool]]\nname = \"spare\"\n[votes]\n\
           [[monitor]]\nname = \"router\"\ntype = \"ip\"\naddresses = [\"10.1.0.1\"]\n\
           recovery = { target = \"web\", failovers = 0 }\n\
           [[resource]]\nname = \"alone\"\ntype = \"exec\"\nstart = \"/a\"\n";
    assert_eq!(of_config(&parse(&file, "").unwrap().config), Level::BASE);
    let mut unverified = Vec::new();
    for (module, line) in [
        ("cluster", "[cluster]"),
        ("server", "[[server]]"),
        ("votes", "[votes]"),
        ("fence", "[[fence]]"),
        ("pool", "[[pool]]"),
        ("group", "[[group]]"),
        ("monitor", "[[monitor]]"),
        ("exec", "type = \"exec\""),
        ("resource", "type = \"exec\""),
        ("policies", "type = \"exec\""),
        ("definition", "[[resource]]"),
        ("mirror_disk", "type = \"mirror_disk\""),
    ] {
        for field in reference_fields(module) {
            let values: Vec<String> = match &field.input {
                Input::Word(choices) => choices.iter().map(|choice| format!("{:?}", choice.word)).collect(),
                _ => values.split(';').map(str::to_owned).collect(),
            };
            let texts = values
                .iter()
                .map(|value| file.replacen(line, &format!("{line}\n{} = {value}", field.key), 1));
            let required = texts.filter_map(|text| Some(of_config(&parse(&text, "").ok()?.config))).max();
            let named = field.about.split_once("Needs feature level ");
            let named = named.map(|(_, level)| Level(level.trim_end_matches('.').parse().unwrap()));
            match required {
                Some(required) => assert_eq!(required, named.unwrap_or_default(), "{module} {}", field.key),
                None => unverified.extend(named.map(|_| field.key)),
            }
        }
    }
    // `recovery_keys.rs` checks the level of `min_replicas`.
    assert_eq!(unverified, ["on_degraded", "min_replicas"], "an `ip` monitor and a program lack these keys");
}
