//! Server attributes and placement rules survive the writer and the form.

use tasuki_config::{
    form::{FormDocument, SectionKind, SectionRef},
    parse, to_toml,
};
use tasuki_core::config::{ClusterConfig, rules};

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
