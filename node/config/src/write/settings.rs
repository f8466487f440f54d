//! Writes the cluster settings, networks, servers, witnesses, heartbeats, votes and pools.

use tasuki_core::{
    config::{ClusterConfig, HeartbeatPath, PoolConfig, Role, ServerConfig, TieBreak},
    ids::{PoolName, ServerName},
};

use super::{
    fence,
    sheet::TomlSection,
    text::{keyword_for, list, quoted, quoted_key, string_list},
};
use crate::assemble::default_tie_break;
use crate::draft::{TieBreakKeyword, WitnessKind};
use crate::section::{
    cluster,
    network::USES,
    votes::{DEFAULT_DISK_TIMEOUT, TIE_BREAKS},
    witness::{DEFAULT_WITNESS_PORT, WITNESS_KINDS},
};

pub(super) fn to_sections(config: &ClusterConfig) -> Vec<TomlSection> {
    let mut sections = cluster::write(&config.settings);
    for (name, network) in &config.settings.networks {
        let mut section = TomlSection::named("[[network]]", name.as_str());
        section.text("subnet", &format!("{}/{}", network.subnet, network.prefix));
        let uses: Vec<String> = network.uses.iter().map(|u| quoted(keyword_for(&USES, *u))).collect();
        section.pair("use", if let [only] = &uses[..] { only.clone() } else { list(uses) });
        sections.push(section);
    }
    let mut last = 0;
    for (name, server) in config.runners() {
        let mut section = TomlSection::named("[[server]]", name.as_str());
        // A gap is left by a server that was removed.
        if server.number != last + 1 {
            section.pair("number", server.number.to_string());
        }
        last = server.number;
        if let Some(domain) = &server.domain {
            section.text("domain", domain);
        }
        section.optional_text("comment", &server.comment);
        let addresses = server.addresses.iter();
        let entry = |(network, address): (&_, &std::net::IpAddr)| {
            let network: &tasuki_core::ids::NetworkName = network;
            (quoted_key(network.as_str()), quoted(&address.to_string()))
        };
        section.table("addresses", addresses.map(entry));
        if !server.attributes.is_empty() {
            section.table(
                "attributes",
                server.attributes.iter().map(|(name, value)| (quoted_key(name), quoted(value))),
            );
        }
        fence::levels(&mut section, server);
        sections.push(section);
    }
    let witnesses = config.servers_by_number().into_iter();
    sections.extend(witnesses.filter_map(|(name, server)| witness(name, server)));
    for path in &config.settings.heartbeats {
        let (kind, key, value) = match path {
            HeartbeatPath::Lan { network } => ("lan", "network", network.to_string()),
            HeartbeatPath::Com { device } => ("com", "device", device.display().to_string()),
            HeartbeatPath::Disk { device } => ("disk", "device", device.display().to_string()),
        };
        let mut section = TomlSection::new("[[heartbeat]]");
        section.text("kind", kind);
        section.text(key, &value);
        sections.push(section);
    }
    sections.extend(config.settings.fences.iter().map(|(name, device)| fence::to_section(name, device)));
    sections.extend(votes(config));
    sections
}

/// `[votes]`, if it has values that the rest of the file does not imply.
fn votes(config: &ClusterConfig) -> Option<TomlSection> {
    let votes = &config.settings.votes;
    let mut section = TomlSection::new("[votes]");
    let files: Vec<String> = votes.files.iter().map(|file| file.display().to_string()).collect();
    section.pair_unless_default("[]", "files", string_list(files.iter().map(String::as_str)));
    section.time_unless_default(DEFAULT_DISK_TIMEOUT, "disk_timeout", votes.disk_timeout);
    if votes.tie_break != default_tie_break(&config.servers, &votes.files) {
        let (kind, addresses) = match &votes.tie_break {
            TieBreak::None => (TieBreakKeyword::None, None),
            TieBreak::Witness { .. } => (TieBreakKeyword::Witness, None),
            TieBreak::VotingFiles => (TieBreakKeyword::VotingFiles, None),
            TieBreak::Fence => (TieBreakKeyword::Fence, None),
            TieBreak::UnsafePing { addresses } => (TieBreakKeyword::UnsafePing, Some(addresses)),
        };
        section.text("tie_break", keyword_for(&TIE_BREAKS, kind));
        if let Some(addresses) = addresses {
            let addresses: Vec<String> = addresses.iter().map(ToString::to_string).collect();
            section.pair("addresses", string_list(addresses.iter().map(String::as_str)));
        }
    }
    (!section.lines.is_empty()).then_some(section)
}

fn witness(name: &ServerName, server: &ServerConfig) -> Option<TomlSection> {
    let (kind, port) = match server.role {
        Role::Server => return None,
        Role::Voter { port } => (WitnessKind::Voter, port),
        Role::Register { port } => (WitnessKind::Register, port),
    };
    let mut section = TomlSection::named("[[witness]]", name.as_str());
    section.optional_text("comment", &server.comment);
    let addresses: Vec<String> = server.addresses.values().map(ToString::to_string).collect();
    match &addresses[..] {
        [only] => section.text("address", only),
        several => section.pair("addresses", string_list(several.iter().map(String::as_str))),
    }
    section.pair_unless_default(&DEFAULT_WITNESS_PORT.to_string(), "port", port.to_string());
    section.text("kind", keyword_for(&WITNESS_KINDS, kind));
    if let Some(domain) = &server.domain {
        section.text("domain", domain);
    }
    Some(section)
}

pub(super) fn pool(name: &PoolName, pool: &PoolConfig) -> TomlSection {
    let mut section = TomlSection::named("[[pool]]", name.as_str());
    section.optional_text("comment", &pool.comment);
    section.pair_unless_default("0", "min", pool.min.to_string());
    if let Some(max) = pool.max {
        section.pair("max", max.to_string());
    }
    section.pair_unless_default("0", "importance", pool.importance.to_string());
    section.pair_unless_default(
        "[]",
        "servers",
        string_list(pool.servers.iter().map(|server| server.as_str())),
    );
    section
}
