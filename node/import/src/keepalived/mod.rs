//! Converts a keepalived.conf: each sync group, and each VRRP instance outside one, becomes a group.

mod addresses;
mod leftovers;
mod lines;
mod notify;
#[cfg(test)]
mod tests;
mod tracking;
mod tree;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use self::{tracking::Trackers, tree::Statement};
use crate::{ImportError, Kind, Location, Model, Remark, Section, Source, duration};

/// A virtual router id has eight bits, but each interface has its own.
const MAX_INSTANCES: usize = 2000;

/// The instances that fail over together.
struct Group<'a> {
    name: String,
    sync: Option<&'a Statement>,
    /// Never empty.
    instances: Vec<&'a Statement>,
}

impl<'a> Group<'a> {
    /// The sync group, if any, and the instances.
    fn blocks(&self) -> impl Iterator<Item = &'a Statement> {
        self.sync.into_iter().chain(self.instances.iter().copied())
    }

    fn at(&self) -> &'a Location {
        &self.sync.unwrap_or(self.instances[0]).at
    }

    fn starts_as_master(&self) -> bool {
        self.instances.iter().any(|instance| instance.value("state") == Some("MASTER"))
    }

    /// keepalived ignores `nopreempt` on an instance that starts as master.
    fn preempts(&self) -> bool {
        self.starts_as_master() || self.instances.iter().any(|instance| instance.find("nopreempt").is_none())
    }
}

/// The state of one conversion.
struct Converter<'a> {
    model: &'a mut Model,
    /// The whole file as one block.
    file: &'a Statement,
    /// `script_user` of `global_defs`.
    script_user: Option<&'a str>,
    addresses: BTreeSet<IpAddr>,
    /// The [`notify::master_test`] of the group that is being converted.
    master_test: Option<String>,
    /// Values that keepalived would not accept either.
    invalid: Vec<Remark>,
}

pub(crate) fn convert(source: &Source, model: &mut Model) -> Result<(), ImportError> {
    let block = tree::parse(lines::read(source, model)?)?;
    let file = Statement { at: source.line(0), words: vec![source.name.clone()], block };
    let groups = groups(&file, model)?;
    let script_user = global(&file, "script_user").map(|user| user.word(1));
    let mut converter = Converter {
        model,
        file: &file,
        script_user,
        addresses: BTreeSet::new(),
        master_test: None,
        invalid: Vec::new(),
    };
    converter.convert(&groups)?;
    if converter.invalid.is_empty() {
        leftovers::report(&file, converter.model);
        return Ok(());
    }
    converter.invalid.sort();
    converter.invalid.dedup();
    let remedy = "correct these values, or import the file of a running server";
    let error = ImportError::refused(source.line(0), "the file has placeholders or invalid values", remedy);
    Err(converter.invalid.into_iter().fold(error, |error, one| error.also(one.at, one.text)))
}

fn global<'a>(file: &'a Statement, keyword: &str) -> Option<&'a Statement> {
    file.entries("global_defs").filter(|one| one.keyword() == keyword).last()
}

fn priority(instance: &Statement) -> &str {
    instance.value("priority").unwrap_or(if instance.value("state") == Some("MASTER") {
        "255"
    } else {
        "100"
    })
}

fn groups<'a>(file: &'a Statement, model: &mut Model) -> Result<Vec<Group<'a>>, ImportError> {
    let all = |keyword: &'static str| file.block.iter().filter(move |one| one.keyword() == keyword);
    let mut free: BTreeMap<&str, &Statement> = BTreeMap::new();
    for instance in all("vrrp_instance") {
        if free.len() == MAX_INSTANCES {
            let message = format!("there are more than {MAX_INSTANCES} instances");
            return Err(ImportError::too_large(instance.at.clone(), message));
        }
        if let Some(first) = free.insert(instance.word(1), instance) {
            let message = format!("vrrp_instance {} is defined twice", instance.word(1));
            return Err(
                ImportError::malformed(instance.at.clone(), message).also(first.at.clone(), "first here")
            );
        }
    }
    if free.is_empty() {
        let at = all("virtual_server").next().unwrap_or(file).at.clone();
        let message = "there is no vrrp_instance, so no address fails over; Tasuki does not balance load";
        let error =
            ImportError::refused(at, message, "import a file with VRRP instances; keep keepalived for LVS");
        return Err(model.unsupported.drain(..).fold(error, |error, one| error.also(one.at, one.text)));
    }
    let mut groups = Vec::new();
    for sync in all("vrrp_sync_group") {
        let mut instances = Vec::new();
        for (entry, name) in
            sync.entries("group").flat_map(|one| one.words.iter().map(move |name| (one, name)))
        {
            match free.remove(name.as_str()) {
                Some(instance) => instances.push(instance),
                None => {
                    model.unsupported(entry.at.clone(), format!("{name} is undefined, or already in a group"))
                }
            }
        }
        if instances.is_empty() {
            model.unsupported(sync.at.clone(), format!("`{}` has no instances", sync.text()));
        } else {
            groups.push(Group {
                name: model.new_name(Kind::Group, sync.word(1)),
                sync: Some(sync),
                instances,
            });
        }
    }
    for instance in all("vrrp_instance").filter(|instance| free.contains_key(instance.word(1))) {
        groups.push(Group {
            name: model.name(Kind::Group, instance.word(1)),
            sync: None,
            instances: vec![instance],
        });
    }
    Ok(groups)
}

impl<'a> Converter<'a> {
    fn convert(&mut self, groups: &[Group<'a>]) -> Result<(), ImportError> {
        let known = self.server_addresses(groups);
        let this_server = self.model.add_unnamed_servers(&known)?;
        let servers = self.model.servers();
        let has_master = groups.iter().any(Group::starts_as_master);
        let mut trackers = Trackers::new(self.file);
        let (mut all_uniform, mut with_scripts) = (Vec::new(), Vec::new());
        for group in groups {
            let mut resources = self.addresses_and_routes(group);
            self.master_test = resources.first().and_then(notify::master_test);
            let scripts = self.notify_scripts(group);
            let has_scripts = !(scripts.members.is_empty() && scripts.uniform.is_empty());
            if resources.is_empty() && !scripts.members.is_empty() && !scripts.uniform.is_empty() {
                let text = format!(
                    "{} has no address that shows its master. Stop it before you add or restart a [[resource]], \
                     which would demote that server",
                    group.name
                );
                self.model.note(group.at().clone(), text);
            }
            resources.extend(scripts.members);
            if resources.is_empty() {
                let text = format!("{} has no address and no notify script", group.name);
                self.model.unsupported(group.at().clone(), text);
                continue;
            }
            // A server that is master of some instances and backup of others shares the load.
            let mut servers = servers.clone();
            if has_master && group.instances.iter().any(|instance| instance.find("state").is_some()) {
                servers.sort_by_key(|server| (*server == this_server) != group.starts_as_master());
            }
            let mut section = Section::new("[[group]]")
                .origin(group.at())
                .with("name", &*group.name)
                .with("servers", servers);
            if group.preempts() {
                section.set("failback", "auto");
                // A sync group becomes master only when all its instances may.
                let delays =
                    group.instances.iter().filter_map(|one| tracking::seconds(self, one, "preempt_delay"));
                if let Some(delay) = delays.max() {
                    section.set("failback_delay", duration(delay));
                }
            }
            let monitors = trackers.monitors_of(self, group);
            if !monitors.is_empty() {
                section.set("prefer_healthy", monitors);
            }
            let names: Vec<&str> =
                scripts.uniform.iter().filter_map(|one| one.get("name")?.as_str()).collect();
            if !names.is_empty() {
                let names = names.join(", ");
                section.set("stop_dependencies", format!("hard({names})"));
                all_uniform.push(names);
            }
            self.model.sections.extend(scripts.uniform);
            with_scripts.extend(has_scripts.then_some(self.model.sections.len()));
            self.model.sections.push(section);
            self.model.sections.append(&mut resources);
        }
        // The scripts of several groups may drive one service, so every initial BACKUP precedes any MASTER.
        let names = all_uniform.join(", ");
        for group in with_scripts.into_iter().filter(|_| !names.is_empty()) {
            self.model.sections[group].set("start_dependencies", format!("hard({names}) pullup({names})"));
        }
        trackers.finish(self.model);
        self.mail(groups);
        let priorities: Vec<String> =
            groups.iter().map(|group| format!("{} {}", group.name, priority(group.instances[0]))).collect();
        let text = format!(
            "the file has the priorities of one server only ({}); check that `servers` of each group begins with \
             the server of the highest priority",
            priorities.join(", ")
        );
        self.model.note(self.file.at.clone(), text);
        Ok(())
    }

    /// The addresses of this server, and then of each peer. The instances are taken to list their peers in
    /// one order.
    fn server_addresses(&mut self, groups: &[Group<'a>]) -> Vec<Vec<IpAddr>> {
        let mut servers: Vec<Vec<IpAddr>> = vec![Vec::new()];
        let mut seen = BTreeSet::new();
        for instance in groups.iter().flat_map(|group| &group.instances) {
            let own = instance.find("unicast_src_ip").or(instance.find("mcast_src_ip"));
            let own = own.and_then(|own| self.parse::<IpAddr>(own, own.word(1), "an IP address"));
            let peers: Vec<IpAddr> = instance
                .entries("unicast_peer")
                .filter_map(|peer| self.parse(peer, peer.keyword(), "an IP address"))
                .filter(|peer| Some(*peer) != own)
                .collect();
            let peers = peers.into_iter().take(tasuki_config::MOST_SERVERS).map(Some);
            for (index, address) in std::iter::once(own).chain(peers).enumerate() {
                // Servers cannot reach each other at link-local addresses.
                let is_usable = |one: &IpAddr| !matches!(one, IpAddr::V6(one) if one.is_unicast_link_local());
                if let Some(address) = address.filter(|address| is_usable(address) && seen.insert(*address)) {
                    servers.resize(servers.len().max(index + 1), Vec::new());
                    servers[index].push(address);
                }
            }
        }
        servers
    }

    /// Parses a word of a statement, and records it if it is invalid.
    fn parse<T: std::str::FromStr>(
        &mut self,
        statement: &Statement,
        word: &str,
        expected: &str,
    ) -> Option<T> {
        let value = word.parse().ok();
        if value.is_none() {
            self.reject(statement, word, expected);
        }
        value
    }

    fn reject(&mut self, statement: &Statement, found: &str, expected: &str) {
        self.invalid.push(Remark::new(statement.at.clone(), &format!("`{found}` is not {expected}")));
    }

    /// The number after a keyword of a block.
    fn number<T: std::str::FromStr>(&mut self, block: &Statement, keyword: &str) -> Option<T> {
        let statement = block.find(keyword)?;
        self.parse(statement, statement.word(1), &format!("a valid {keyword}"))
    }

    /// The arguments of the script in the first argument of a statement.
    fn command(&mut self, statement: &Statement) -> Option<Vec<String>> {
        let line = statement.word(1);
        let Some(words) = shell_words::split(line).ok().filter(|words| !words.is_empty()) else {
            let text = format!("`{}` has no command, or one with an open quotation", statement.keyword());
            self.invalid.push(Remark::new(statement.at.clone(), &text));
            return None;
        };
        let is_for_shell = |word: &String| {
            let operator = word.trim_start_matches(|c: char| c.is_ascii_digit());
            operator.starts_with(['<', '>', '|', '&', '`', '$']) || word.ends_with(';')
        };
        // An argument that was quoted is not for a shell.
        let bare: BTreeSet<&str> = line.split_whitespace().collect();
        if !words.iter().any(|word| is_for_shell(word) && bare.contains(word.as_str())) {
            return Some(words);
        }
        let text = "the command has shell syntax, so it runs in a shell; keepalived 2 passes such words as arguments";
        self.model.note(statement.at.clone(), text);
        let shell = if line.contains("/dev/tcp/") || line.contains("/dev/udp/") { "bash" } else { "sh" };
        Some([shell, "-c", line].map(str::to_owned).into())
    }
}
