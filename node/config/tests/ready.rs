//! A resource's key `ready`.

use std::{fs, path::Path};

use tasuki_config::{Kind, check_scripts, edit_delete, edit_modify, load, parse, to_toml};
use tasuki_core::{
    config::{ClusterConfig, instances::units},
    internal::added_keys::{AddedKeys as _, ResourceKeys},
    registry::level::{Level, of_config},
};

fn file(line: &str) -> String {
    let alone = "[[resource]]\nname = \"alone\"\ntype = \"exec\"\nstart = \"/bin/true\"";
    format!("{}{line}\n{alone}\n{line}\n", include_str!("base.toml"))
}

fn read(text: &str) -> ClusterConfig {
    parse(text, "file").unwrap_or_else(|errors| panic!("{errors}")).config
}

fn ready(config: &ClusterConfig, name: &str) -> String {
    ResourceKeys::of(config, name).ready.unwrap_or_default().join("|")
}

#[test]
fn it_is_written_back_needs_its_level_and_changes_no_group() {
    let (config, without) = (read(&file("ready = \"test -e '/a b'\"")), read(&file("")));
    assert_eq!(
        ["web-server", "alone", "web-ip"].map(|it| ready(&config, it)),
        ["test|-e|/a b", "test|-e|/a b", ""]
    );
    assert_eq!(read(&to_toml(&config)), config);
    assert_eq!(of_config(&config), Level::REHEARSALS);
    assert_eq!(units(&config), units(&without));
    assert!(without.types.is_empty());
}

#[test]
fn it_is_edited_and_removed_with_its_resource() {
    let change = [("ready".to_owned(), "/bin/true".to_owned())];
    for name in ["web-ip", "alone"] {
        let config = edit_modify(&read(&file("")), Kind::Resource, name, &change).unwrap();
        assert_eq!(ready(&config, name), "/bin/true");
        assert!(edit_delete(&config, Kind::Resource, name).unwrap().types.is_empty());
    }
}

#[test]
fn its_program_is_found_beside_the_file_and_has_to_exist() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().canonicalize().unwrap().join("tasuki.toml");
    fs::write(&path, file("ready = \"./ready.sh\"")).unwrap();
    let config = load(&path).unwrap().config;
    assert_eq!(Path::new(&ready(&config, "alone")), path.with_file_name("ready.sh"));
    let errors = check_scripts(&config, dir.path()).unwrap_err().to_string();
    assert!(errors.contains("`ready` of resource alone cannot be run"), "{errors}");
}

#[test]
fn an_attribute_of_that_name_keeps_its_meaning() {
    let own = "[[type]]\nname = \"own\"\nbase = \"exec\"\nattributes.ready = { kind = \"boolean\" }\n\
               [[resource]]\nname = \"old\"\ntype = \"own\"\nstart = \"/bin/true\"\nready = true\n";
    let config = read(&(file("") + own));
    assert_eq!(ready(&config, "old"), "");
    assert_eq!(read(&to_toml(&config)), config);
}
