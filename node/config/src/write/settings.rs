//! Writes the cluster settings, networks, servers, witnesses, heartbeats, fencing devices and votes.

use tasuki_core::{
    config::{ClusterConfig, Role, Votes},
    internal::added_keys::{AddedKeys as _, FenceKeys},
};

use super::{TomlSection, named, unnamed};
use crate::{
    assemble::default_tie_break,
    section::{cluster, fence, heartbeat, network, server, table, votes, witness},
};

pub(super) fn to_sections(config: &ClusterConfig) -> Vec<TomlSection> {
    let settings = &config.settings;
    let mut sections = cluster::write(config);
    for (name, network) in &settings.networks {
        let mut section = TomlSection::named("[[network]]", name.as_str());
        table::write(&mut section, network::KEYS.iter(), network, None);
        sections.push(section);
    }
    // A number is written only after a gap, which a removed server leaves.
    let mut last = 0;
    for (name, server) in config.runners() {
        sections.push(named("[[server]]", name.as_str(), &server::KEYS, server, &server::defaults(last + 1)));
        last = server.number;
    }
    for (name, witness) in config.servers_by_number().into_iter().filter(|(_, one)| one.role != Role::Server)
    {
        sections.push(named("[[witness]]", name.as_str(), &witness::KEYS, witness, &witness::defaults()));
    }
    sections
        .extend(settings.heartbeats.iter().map(|it| unnamed("[[heartbeat]]", &heartbeat::KEYS, it, None)));
    for (name, fence) in &settings.fences {
        let mut section = named("[[fence]]", name.as_str(), &fence::KEYS, fence, &fence::defaults());
        let added = FenceKeys::of(config, name.as_str());
        table::write(&mut section, fence::ADDED_KEYS.iter(), &added, Some(&FenceKeys::default()));
        sections.push(section);
    }
    let tie_break = default_tie_break(&config.servers, &settings.votes.files);
    let defaults = Votes { tie_break, ..votes::defaults() };
    let section = unnamed("[votes]", &votes::KEYS, &settings.votes, Some(&defaults));
    sections.extend((!section.lines.is_empty()).then_some(section));
    sections
}
