//! Server attributes and placement rules survive the writer and the form.

use tasuki_config::{
    form::{FormDocument, SectionKind, SectionRef},
    parse, to_toml,
};
use tasuki_core::{
    config::{ClusterConfig, rules, type_tree::TypeTree},
    registry::level::{Level, of_config},
};

use crate::golden::patched;

const DIFF: &str = r##" name = "kiki"
+attributes = { site = "east", cores = 16, "#ssd.nvme" = true, load = 1.5 }
@@
 servers = ["kiki", "lala"]
+require_attributes = "site!=dr,cores >= 8"
+prefer_attributes = "defined #ssd.nvme"
@@
+[[resource]]
+name = "job"
+type = "exec"
+start = "/opt/job"
+require_attributes = "not_defined load"
+prefer_attributes = "site == east, cores < 64""##;

fn read(text: &str) -> ClusterConfig {
    parse(text, "rules.toml").unwrap_or_else(|errors| panic!("{errors}")).config
}

#[test]
fn the_writer_keeps_attributes_and_rules() {
    let config = read(&patched(DIFF));
    let values: Vec<&String> = config.servers[&"kiki".into()].attributes.values().collect();
    assert_eq!(values, ["true", "16", "1.5", "east"]);
    assert_eq!(rules::format(&config.groups[&"web".into()].rules.require), "site != dr, cores >= 8");
    assert_eq!(rules::format(&config.resources[&"job".into()].rules.prefer), "site == east, cores < 64");
    assert_eq!(read(&to_toml(&config)), config);
}

#[test]
fn the_form_keeps_attributes_and_rules() {
    let text = patched(DIFF);
    for (kind, key) in [
        (SectionKind::Server, "attributes"),
        (SectionKind::Group, "require_attributes"),
        (SectionKind::Group, "prefer_attributes"),
        (SectionKind::Resource, "require_attributes"),
        (SectionKind::Resource, "prefer_attributes"),
    ] {
        let (form, section) = (FormDocument::read(&text).unwrap(), SectionRef::of(kind, 0));
        let field = form.fields(section).into_iter().find(|field| field.key == key).unwrap();
        let (shown, cleared) = (form.value(section, &field), form.set(section, &field, ""));
        assert_ne!(cleared, text, "{key}");
        let retyped = FormDocument::read(&cleared).unwrap().set(section, &field, &shown);
        assert_eq!(read(&retyped), read(&text), "{key}");
    }
}

/// Such types were valid before the keys existed, and may be stored.
#[test]
fn an_attribute_of_a_users_type_shadows_a_key_of_level_14() {
    let values = [("string", "\"stop\"", "\"defined a\"", "defined a"), ("integer", "1", "2", "2")];
    for key in ["on_stray", "require_attributes", "prefer_attributes"] {
        for (kind, default, value, passed) in values {
            let mut text = include_str!("base.toml").to_owned();
            for (header, name, of) in [
                ("group.resource", "member", "heir"),
                ("resource", "job", "own"),
                ("resource", "local", "each"),
            ] {
                text += &format!(
                    "[[{header}]]\nname = \"{name}\"\ntype = \"{of}\"\nstart = \"/opt/job\"\n{key} = {value}\n"
                );
            }
            for (name, base) in [("own", "cluster_resource"), ("heir", "own"), ("each", "local_resource")] {
                text += &format!("[[type]]\nname = \"{name}\"\nbase = \"{base}\"\n");
                text += &format!("attributes.{key} = {{ kind = \"{kind}\", default = {default} }}\n");
            }
            let config = read(&text);
            assert!(
                TypeTree::new(&config.types).is_ok() && of_config(&config) < Level::MAINTENANCE,
                "{text}"
            );
            let member = &config.groups[&"web".into()].resources[&"member".into()];
            for resource in config.resources.values().map(|alone| &alone.resource).chain([member]) {
                assert_eq!(resource.attributes[&key.to_uppercase()], passed, "{text}");
            }
            assert_eq!(read(&to_toml(&config)), config);
            let form = FormDocument::read(&text).unwrap();
            for section in [SectionRef::of(SectionKind::Member, 2), SectionRef::of(SectionKind::Resource, 0)]
            {
                assert_eq!(form.fields(section).iter().filter(|field| field.key == key).count(), 1, "{text}");
            }
        }
    }
}
