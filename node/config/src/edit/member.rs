//! Adds a resource to a group.

use tasuki_core::config::ClusterConfig;

use super::{Kind, MEMBER_HEADER, apply_changes, ensure_no_other_changes};
use crate::{
    parse_unnumbered,
    problem::{Code, ConfigErrors, Problem},
    spell::{did_you_mean, nearest, one_of},
    write::{TomlSection, render, to_sections},
};

/// Adds a resource to a group. Attributes are given as text, as for [`edit_define`](super::edit_define).
///
/// # Errors
/// The group does not exist, or the result is invalid.
pub fn edit_member_add(
    config: &ClusterConfig,
    group: &str,
    name: &str,
    attributes: &[(String, String)],
    source: &str,
) -> Result<ClusterConfig, ConfigErrors> {
    let mut all = to_sections(config);
    let Some(at) = all.iter().position(|section| section.header == "[[group]]" && section.name == group)
    else {
        let names = || config.groups.keys().map(|name| name.as_str());
        let problem =
            Problem::without_location(Code::UnknownName, source, format!("there is no group `{group}`"))
                .found(format!("`{group}`"))
                .expected(one_of(names()))
                .remedy(did_you_mean(nearest(group, names()), "see `tasuki group status`"));
        return Err(ConfigErrors::one(problem));
    };
    let mut section = TomlSection::named(MEMBER_HEADER, name);
    apply_changes(config, Kind::Resource, &mut section, attributes, source)?;
    let members = all.iter().skip(at + 1).take_while(|section| section.header == MEMBER_HEADER).count();
    all.insert(at + 1 + members, section);
    let edited = parse_unnumbered(&render(&all), source, config)?.config;
    ensure_no_other_changes(config, Kind::Resource, edited, source)
}
