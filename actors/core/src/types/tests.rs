//! Consistency tests of the tables of built-in resource types.

#![allow(clippy::unwrap_used)]

use std::collections::BTreeSet;

use super::*;
use crate::config::{
    ExecConfig, MirrorDiskConfig, PlacementPolicy, ResourceConfig, ResourceKind, Startup, Value,
};

#[test]
fn names_are_unique_on_a_type_and_have_a_sentence() {
    for (index, of) in ALL_TYPES.iter().enumerate() {
        let names: BTreeSet<&str> = of.attributes.iter().map(|attribute| attribute.name).collect();
        assert_eq!(names.len(), of.attributes.len(), "{}", of.name);
        let base = of.base.map(|base| ALL_TYPES.iter().position(|other| other.name == base).unwrap());
        assert!(base.is_none_or(|base| base < index), "{}", of.name);
        for attribute in of.attributes {
            assert!(attribute.doc.ends_with('.'), "{}", attribute.name);
            assert!(!STATE_WORDS.contains(&attribute.name), "{}", attribute.name);
        }
    }
}

/// Types defined by a table alone use only attributes that the table can parse, and declare their timeouts.
#[test]
fn tables_can_be_read_by_themselves() {
    for of in ALL_TYPES.iter().copied().filter(|of| of.facts.by_table) {
        assert!(!of.facts.keeps_its_words, "{}: stored types may have attributes called so", of.name);
        // Networks and routes run nothing.
        let runs = ![NETWORK, ROUTE].contains(&of.name);
        for needed in ["start_timeout", "stop_timeout"].into_iter().filter(|_| runs) {
            let row = of.attributes.iter().find(|attribute| attribute.name == needed);
            assert!(row.is_some_and(|row| row.default != Preset::Nothing), "{} lacks {needed}", of.name);
        }
        for attribute in of.attributes {
            let unread = matches!(
                attribute.kind,
                AttributeKind::NumberOr(_) | AttributeKind::Dependencies(_) | AttributeKind::Table
            );
            assert!(!unread && attribute.name != "per_server", "{}", attribute.name);
            let default = attribute.default.value().map(|value| value.kind());
            assert!(default.is_none_or(|kind| kind == attribute.kind.as_value()), "{}", attribute.name);
        }
    }
}

/// The table's defaults match those of the code that builds a resource.
#[test]
fn defaults_are_those_of_the_code() {
    let line = |names: &[&str]| names.iter().map(|name| find(name).unwrap()).collect::<Vec<_>>();
    let (programs, disks) = (line(&[EXEC, CLUSTER, ROOT]), line(&[MIRROR_DISK, CLUSTER, ROOT]));
    let default = |name| attribute_of(&programs, name).and_then(|(_, attribute)| attribute.default.value());
    let of_disk = |name| attribute_of(&disks, name).and_then(|(_, attribute)| attribute.default.value());
    let exec = ExecConfig::of(Vec::new());
    let resource = ResourceConfig::of(ResourceKind::Exec(exec.clone()));
    let millis = |time: std::time::Duration| u64::try_from(time.as_millis()).ok().map(Value::Duration);
    let disk = MirrorDiskConfig::of("/dev/sdb2".into(), "/dev/sdb1".into());
    assert_eq!(of_disk("start_timeout"), millis(disk.start_timeout));
    assert_eq!(of_disk("stop_timeout"), millis(disk.stop_timeout));
    assert_eq!(of_disk("peer_timeout"), millis(disk.peer_timeout));
    assert_eq!(of_disk("disk_timeout"), millis(disk.disk_timeout));
    assert_eq!(of_disk("port"), Some(Value::Integer(disk.port.into())));
    assert_eq!(of_disk("filesystem"), Some(Value::String(disk.filesystem)));
    assert_eq!(of_disk("fsck"), Some(Value::Boolean(disk.check)));
    assert_eq!(of_disk("automatic"), Some(Value::Boolean(disk.automatic)));
    assert_eq!(default("start_timeout"), millis(exec.start_timeout));
    assert_eq!(default("stop_timeout"), millis(exec.stop_timeout));
    assert_eq!(default("uptime_threshold"), millis(resource.uptime_threshold));
    assert_eq!(default("failure_interval"), millis(resource.failure_interval));
    assert_eq!(default("failure_threshold"), Some(Value::Integer(resource.failure_threshold.into())));
    assert_eq!(default("wait"), Some(Value::Boolean(exec.wait)));
    assert_eq!(default("watch"), Some(Value::Boolean(exec.watch)));
    assert_eq!(
        (Startup::default(), PlacementPolicy::default()),
        (Startup::Always, PlacementPolicy::Balanced)
    );
    assert_eq!(default("auto_start"), Some(Value::String("always".into())));
    assert_eq!(default("placement"), Some(Value::String("balanced".into())));
    assert_eq!(default("cardinality"), Some(Value::Integer(1)));
}
