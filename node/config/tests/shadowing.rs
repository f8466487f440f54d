//! A user type's attribute wins over a built-in key that is newer than the type's base.

use std::collections::BTreeSet;

use tasuki_config::{Code, Kind, Loaded, edit_modify, parse, parse_change, to_toml};
use tasuki_core::{
    config::{AtLeaseEnd, ClusterConfig, ResourceConfig},
    registry::level::of_config,
};

const SCRIPT: (&str, &str) = ("script", "action_script = \"/opt/job\"");
const MIRROR: (&str, &str) = ("mirror_disk", "data = \"/dev/sdb1\"\nmetadata = \"/dev/sdb2\"");

/// A file whose member `job` has a type with these attributes.
fn file((base, required): (&str, &str), attributes: &str, keys: &str) -> String {
    let cluster = include_str!("base.toml");
    format!(
        "{cluster}[[group.resource]]\nname = \"job\"\ntype = \"own\"\n{required}\n{keys}\n\
         [[type]]\nname = \"own\"\nbase = \"{base}\"\n{attributes}\n"
    )
}

fn read(text: &str) -> Loaded {
    let loaded = parse(text, "own.toml").unwrap_or_else(|errors| panic!("{errors}"));
    assert_eq!(parse(&to_toml(&loaded.config), "written.toml").unwrap().config, loaded.config);
    loaded
}

fn job(config: &ClusterConfig) -> &ResourceConfig {
    &config.groups[&"web".into()].resources[&"job".into()]
}

fn warns(loaded: &Loaded) -> bool {
    loaded.warnings.iter().any(|warning| warning.code == Code::BadType)
}

/// The keys come from the reader, so this covers a new one too. The counts of the original keys never change.
#[test]
fn every_key_is_shadowed_unless_its_type_always_had_it() {
    let bases = [
        SCRIPT,
        MIRROR,
        ("systemd", "unit = \"job.service\""),
        ("exec", "start = \"/opt/job\""),
        ("floating_ip", "address = \"10.1.0.99\""),
        ("route", "to = \"default\"\nvia = \"10.1.0.1\"\nsource = \"10.1.0.88\""),
        ("health_port", "port = 62000"),
    ];
    let mut shadowed = BTreeSet::new();
    let originals = bases.map(|base| {
        let plain = read(&file(base, "", "")).config;
        let errors = parse(&file(base, "", "zzzzzzzz = 1"), "").unwrap_err();
        let mut originals = 0;
        for key in errors.problems()[0].expected.as_deref().unwrap().split('`').skip(1).step_by(2) {
            let declared = |how: &str| format!("attributes.{key} = {{ kind = {how} }}");
            let texts = [
                file(base, &declared("\"string\""), &format!("{key} = \"ours\"")),
                file(base, &declared("\"integer\""), &format!("{key} = 513")),
                file(base, &declared("\"integer\", default = 7"), ""),
                file(base, &declared("\"string\", default = \"mine\""), ""),
            ];
            if parse(&texts[0], "").is_err() || parse(&texts[1], "").is_err() {
                originals += 1;
                continue;
            }
            for (text, value) in texts.iter().zip(["ours", "513", "7", "mine"]) {
                let config = read(text).config;
                let attributes = [(key.to_uppercase(), value.to_owned())].into();
                assert_eq!(*job(&config), ResourceConfig { attributes, ..job(&plain).clone() }, "{text}");
                assert_eq!(of_config(&config), of_config(&plain));
            }
            shadowed.insert(key.to_owned());
        }
        originals
    });
    let later = "acknowledge disk_timeout isolation on_stray routed sector_size snapshot_before_resync \
                 snapshot_command snapshot_directory snapshot_limit verify_every";
    assert!(later.split(' ').all(|key| shadowed.contains(key)), "{shadowed:?}");
    assert_eq!(originals, [18, 33, 14, 25, 14, 15, 16]);
}

#[test]
fn a_valid_default_or_value_sets_the_built_in_key() {
    for (base, key, kind, value) in [
        (SCRIPT, "isolation", "string", "\"stop\""),
        (MIRROR, "acknowledge", "string", "\"flush\""),
        (MIRROR, "disk_timeout", "duration", "\"5s\""),
        (MIRROR, "verify_every", "duration", "\"1h\""),
        (MIRROR, "sector_size", "integer", "512"),
        (MIRROR, "snapshot_directory", "string", "\"/srv\""),
        (MIRROR, "snapshot_command", "string", "\"/opt/snap\""),
        (MIRROR, "snapshot_limit", "string", "\"1 GiB\""),
        (MIRROR, "snapshot_before_resync", "boolean", "true"),
    ] {
        let by_type =
            read(&file(base, &format!("attributes.{key} = {{ kind = \"{kind}\", default = {value} }}"), ""));
        let by_key = read(&file(base, "", &format!("{key} = {value}"))).config;
        assert_eq!(job(&by_type.config), job(&by_key));
        assert!(!warns(&by_type), "{key}");
        let text =
            file(base, &format!("attributes.{key} = {{ kind = \"{kind}\" }}"), &format!("{key} = {value}"));
        let stored = parse_change(&text, "", Some(&by_key)).unwrap().config;
        assert_eq!(job(&stored), job(&by_key));
        assert_eq!(parse_change(&to_toml(&stored), "", Some(&stored)).unwrap().config, stored);
        assert_eq!(job(&read(&text).config), job(&by_key));
        assert!(!warns(&read(&text)), "{key}");
    }
}

#[test]
fn bounds_on_a_built_in_key_do_not_shadow_it() {
    let bounded = "attributes.disk_timeout = { kind = \"duration\", max = \"1m\" }";
    let stored = read(&file(MIRROR, bounded, "")).config;
    let with = |value: &str| {
        parse_change(&file(MIRROR, bounded, &format!("disk_timeout = \"{value}\"")), "", Some(&stored))
    };
    assert_eq!(
        job(&with("5s").unwrap().config),
        job(&read(&file(MIRROR, "", "disk_timeout = \"5s\"")).config)
    );
}

#[test]
fn a_default_in_a_derived_type_overrides_too() {
    let types = "attributes.isolation = { kind = \"string\", default = \"stop\" }\n\
                 [[type]]\nname = \"parent\"\nbase = \"script\"\nattributes.isolation = { kind = \"string\" }";
    assert_eq!(job(&read(&file(("parent", SCRIPT.1), types, "")).config).kind.isolation(), AtLeaseEnd::Stop);
}

#[test]
fn a_misspelt_default_is_a_warning_and_cannot_undo_a_stored_setting() {
    let with = |word: &str| {
        file(SCRIPT, &format!("attributes.isolation = {{ kind = \"string\", default = \"{word}\" }}"), "")
    };
    assert!(warns(&read(&with("stpo"))));
    assert!(parse_change(&with("stpo"), "", Some(&read(&with("stop")).config)).is_err());
}

#[test]
fn a_stored_attribute_stays_the_users_although_its_default_fits_the_key() {
    let text =
        file(SCRIPT, "attributes.mine = { kind = \"string\", default = \"stop\" }", "mine = \"other\"");
    // A version without the key stored this.
    let json = serde_json::to_string(&read(&text).config).unwrap();
    let stored: ClusterConfig =
        serde_json::from_str(&json.replace("mine", "isolation").replace("MINE", "ISOLATION")).unwrap();
    assert_eq!(job(&stored).kind.isolation(), AtLeaseEnd::Freeze);
    for text in [text.replace("mine", "isolation"), to_toml(&stored)] {
        assert_eq!(parse_change(&text, "", Some(&stored)).unwrap().config, stored);
    }
    let change = [("comment".to_owned(), "edited".to_owned())];
    assert_eq!(job(&edit_modify(&stored, Kind::Type, "own", &change).unwrap()), job(&stored));
}

#[test]
fn a_flag_that_undoes_its_types_default_is_written() {
    for key in ["snapshot_before_resync", "known_equal"] {
        let attribute = format!("attributes.{key} = {{ kind = \"boolean\", default = true }}");
        let line = format!("{key} = false");
        assert!(to_toml(&read(&file(MIRROR, &attribute, &line)).config).contains(&line));
    }
}
