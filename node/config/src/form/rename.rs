//! Updates the references to a renamed definition.

use tasuki_core::{
    config::{
        DependencyTarget,
        dependency_syntax::{parse_start, parse_stop},
    },
    types::MIRROR_DISK,
};
use toml::de::DeValue;

use super::{FormDocument, SectionKind, SectionRef};
use crate::{
    layout::{Edit, Value, apply},
    write::text::{quoted, quoted_key},
};

/// How a key's value refers to a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ReferenceForm {
    /// As a string, or in a list of strings.
    Name,
    /// As the key of a table.
    Key,
    /// In a line of dependencies, or in a list of tables.
    Dependency,
}

/// The kind of definition, the sections that refer to it, and the key and form of the reference.
const REFERENCES: [(SectionKind, &[SectionKind], &str, ReferenceForm); 21] = {
    use ReferenceForm::{Dependency, Key, Name};
    use SectionKind::{Cluster, Fence, Group, Heartbeat, Member, Monitor, Network, Pool, Resource, Server};
    [
        (Network, &[Server], "addresses", Key),
        (Network, &[Heartbeat, Member], "network", Name),
        (Server, &[Group, Pool, Monitor], "servers", Name),
        (Server, &[Resource], "hosting_members", Name),
        (Server, &[Resource], "home", Name),
        (Server, &[Member, Resource], "per_server", Key),
        (Server, &[Fence], "ports", Key),
        (Fence, &[Server, Cluster], "fence", Name),
        (Pool, &[Group, Resource], "server_pools", Name),
        (Group, &[Monitor], "recovery.target", Name),
        (Member, &[Member], "depends_on", Name),
        (Member, &[Monitor], "target", Name),
        (Member, &[Monitor], "recovery.target", Name),
        (Resource, &[Monitor], "target", Name),
        (Resource, &[Monitor], "recovery.target", Name),
        (Resource, &[Member, Resource], "of", Name),
        (Resource, &[Member, Resource], "network", Name),
        (Resource, &[Group, Resource], "start_dependencies", Dependency),
        (Resource, &[Group, Resource], "stop_dependencies", Dependency),
        (Monitor, &[Monitor], "monitors", Name),
        (Monitor, &[Group], "prefer_healthy", Name),
    ]
};

impl FormDocument<'_> {
    /// The text with a group and every reference to it renamed. `None` if no section defines it, or `new` is in use.
    #[must_use]
    pub fn with_group_renamed(&self, old: &str, new: &str) -> Option<String> {
        let group = self.places(SectionKind::Group).into_iter().find(|group| self.name(*group) == old)?;
        let named = apply(self.layout.text, vec![(self.lookup(group, "name")?.span(), quoted(new))])?;
        FormDocument::read(&named)?.followed(group, old)
    }

    /// The text with every reference to `old` replaced by the current name of the section at `section_ref`. `None`
    /// while that name is empty or ambiguous.
    #[must_use]
    pub fn followed(&self, section_ref: SectionRef, old: &str) -> Option<String> {
        let new = self.name(section_ref);
        // Group members and standalone resources share one namespace.
        let alike: &[SectionKind] = match section_ref.part {
            SectionKind::Member | SectionKind::Resource => &[SectionKind::Member, SectionKind::Resource],
            _ => std::slice::from_ref(&section_ref.part),
        };
        let others = alike.iter().flat_map(|part| self.places(*part)).filter(|other| *other != section_ref);
        let others: Vec<String> = others.map(|other| self.name(other)).collect();
        if new.is_empty() || old.is_empty() || others.contains(&new) || others.iter().any(|name| name == old)
        {
            return None;
        }
        let mut edits = Vec::new();
        for (_, holders, key, form) in REFERENCES.iter().filter(|(of, ..)| *of == section_ref.part) {
            for holder in holders.iter().flat_map(|part| self.places(*part)) {
                let elsewhere = match *key {
                    // Members depend on those of their own group.
                    "depends_on" => holder.group != section_ref.group,
                    // Mirror data goes over a `[[network]]`; addresses need a resource of that type.
                    "network" if holder.part == SectionKind::Member => {
                        (self.text_of(holder, "type") == MIRROR_DISK)
                            != (section_ref.part == SectionKind::Network)
                    }
                    _ => false,
                };
                if let Some(value) = self.lookup(holder, key).filter(|_| !elsewhere) {
                    rename_in_value(value, *form, old, &new, &mut edits);
                }
            }
        }
        apply(self.layout.text, edits)
    }
}

fn rename_in_value(value: &Value<'_>, form: ReferenceForm, old: &str, new: &str, edits: &mut Vec<Edit>) {
    match (value.get_ref(), form) {
        (DeValue::String(text), ReferenceForm::Name) if text == old => {
            edits.push((value.span(), quoted(new)))
        }
        (DeValue::String(text), ReferenceForm::Dependency) => {
            if let Some(line) = rename_in_line(text, old, new) {
                edits.push((value.span(), quoted(&line)));
            }
        }
        (DeValue::Array(list), _) => list.iter().for_each(|one| rename_in_value(one, form, old, new, edits)),
        (DeValue::Table(table), ReferenceForm::Key) => {
            let keys = table.keys().filter(|key| key.get_ref() == old);
            edits.extend(keys.map(|key| (key.span(), quoted_key(new))));
        }
        // `{ hard = "db", global = true }`
        (DeValue::Table(table), ReferenceForm::Dependency) => {
            table.values().for_each(|one| rename_in_value(one, ReferenceForm::Name, old, new, edits));
        }
        _ => {}
    }
}

/// Renames a resource in a dependency line; `None` if the line does not mention it or does not parse.
fn rename_in_line(line: &str, old: &str, new: &str) -> Option<String> {
    let end = |on: &DependencyTarget, end: usize| {
        matches!(on, DependencyTarget::Resource(name) if name.as_str() == old).then_some(end)
    };
    let ends: Vec<usize> = match parse_start(line) {
        Ok(all) => all.iter().filter_map(|one| end(&one.value.on, one.span.end)).collect(),
        Err(_) => parse_stop(line).ok()?.iter().filter_map(|one| end(&one.value.on, one.span.end)).collect(),
    };
    if ends.is_empty() {
        return None;
    }
    apply(line, ends.into_iter().map(|end| (end - old.len()..end, new.to_owned())).collect())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    const TEXT: &str = r#"# ours
[[network]]
name = "lan"
[[server]]
name = "kiki"
addresses = { lan = "10.1.0.1" }
[[server]]
name = "lala"
[server.addresses]
lan = "10.1.0.2"  # here
[[heartbeat]]
kind = "lan"
network = "lan"
[[pool]]
name = "big"
servers = ["kiki", "lala"]
[[group]]
name = "web"
servers = ["lala", "kiki"]  # in this order
server_pools = ["big"]
prefer_healthy = ["m"]
start_dependencies = "hard(db, global:vip) pullup:always(db)"
[[group.resource]]
name = "app"
depends_on = ["data"]
[[group.resource]]
name = "data"
per_server = { lala = { device = "/dev/lala" } }
[[group]]
name = "shop"
[[group.resource]]
name = "odd"
depends_on = ["data"]
[[resource]]
name = "db"
stop_dependencies = [{ hard = "vip", global = true }]
[[resource]]
name = "vip"
home = "kiki"
[[monitor]]
name = "m"
target = "app"
recovery = { target = "web", final = "none" }
[[monitor]]
name = "both"
monitors = ["m"]
"#;

    /// The lines that change when a definition is renamed to `new`.
    fn renamed(section_ref: &str, new: &str) -> Vec<String> {
        let section_ref: SectionRef = section_ref.parse().unwrap();
        let before = FormDocument::read(TEXT).unwrap();
        let old = before.name(section_ref);
        let field = before.fields(section_ref).into_iter().find(|field| field.key == "name").unwrap();
        let named = before.set(section_ref, &field, new);
        let after = FormDocument::read(&named).unwrap().followed(section_ref, &old).unwrap();
        assert!(FormDocument::read(&after).is_some(), "{after}");
        assert_eq!(after.lines().count(), TEXT.lines().count());
        let changed = TEXT.lines().zip(after.lines()).filter(|(was, is)| was != is);
        changed.map(|(_, is)| is.to_owned()).collect()
    }

    #[test]
    fn references_use_the_new_name() {
        assert_eq!(
            renamed("network/0", "a b"),
            [
                r#"name = "a b""#,
                r#"addresses = { "a b" = "10.1.0.1" }"#,
                r#""a b" = "10.1.0.2"  # here"#,
                r#"network = "a b""#
            ]
        );
        assert_eq!(
            renamed("server/1", "momo"),
            [
                r#"name = "momo""#,
                r#"servers = ["kiki", "momo"]"#,
                r#"servers = ["momo", "kiki"]  # in this order"#,
                r#"per_server = { momo = { device = "/dev/lala" } }"#
            ]
        );
        assert_eq!(renamed("pool/0", "huge"), [r#"name = "huge""#, r#"server_pools = ["huge"]"#]);
        assert_eq!(
            renamed("group/0", "site"),
            [r#"name = "site""#, r#"recovery = { target = "site", final = "none" }"#]
        );
        assert_eq!(renamed("member/0/0", "app2"), [r#"name = "app2""#, r#"target = "app2""#]);
        // Another group has no resource of that name.
        assert_eq!(renamed("member/0/1", "disk"), [r#"depends_on = ["disk"]"#, r#"name = "disk""#]);
        assert_eq!(
            renamed("resource/0", "pg"),
            [r#"start_dependencies = "hard(pg, global:vip) pullup:always(pg)""#, r#"name = "pg""#]
        );
        assert_eq!(
            renamed("resource/1", "ip"),
            [
                r#"start_dependencies = "hard(db, global:ip) pullup:always(db)""#,
                r#"stop_dependencies = [{ hard = "ip", global = true }]"#,
                r#"name = "ip""#
            ]
        );
        assert_eq!(
            renamed("monitor/0", "n"),
            [r#"prefer_healthy = ["n"]"#, r#"name = "n""#, r#"monitors = ["n"]"#]
        );
    }

    #[test]
    fn a_group_is_renamed_in_place() {
        let file = FormDocument::read(TEXT).unwrap();
        assert_eq!(file.with_group_renamed("web", "site"), Some(TEXT.replace("\"web\"", "\"site\"")));
        assert_eq!(file.with_group_renamed("web", "shop"), None);
        assert_eq!(file.with_group_renamed("db", "site"), None);
    }

    #[test]
    fn no_reference_is_redirected_to_another_object() {
        let text = TEXT.replace("name = \"lala\"", "name = \"kiki\"");
        let written = FormDocument::read(&text).unwrap();
        assert_eq!(written.followed("server/1".parse().unwrap(), "lala"), None, "two are called so now");
        let text = TEXT.replace("name = \"lala\"", "name = \"\"");
        assert_eq!(FormDocument::read(&text).unwrap().followed("server/1".parse().unwrap(), "lala"), None);
        let written = FormDocument::read(TEXT).unwrap();
        assert_eq!(
            written.followed("server/1".parse().unwrap(), "kiki"),
            None,
            "another is called that still"
        );
    }
}
