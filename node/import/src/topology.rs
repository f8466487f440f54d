//! Servers, networks and heartbeats: merges what the source knows with the answers, and asks for the rest.

use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr, SocketAddr},
};

use tasuki_config::MOST_SERVERS;
use toml::{Table, Value};

use crate::{
    Answers, ImportError, Kind, Model, Section,
    model::{OPEN, open},
    names::valid,
    subnet::{Subnet, parse_prefixed, width},
};

/// The network of the example addresses if the source has none (RFC 5737).
const EXAMPLE_NETWORK: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 0));

/// Each address is compared with each network.
const MAX_NETWORKS: usize = 256;

#[derive(Debug, Default)]
pub(crate) struct Topology {
    servers: Vec<Server>,
    networks: Vec<Network>,
    /// Every address that is in use, so that the examples avoid them.
    used: BTreeSet<IpAddr>,
}

#[derive(Debug)]
struct Server {
    name: String,
    /// Of several in one network, the first counts.
    addresses: Vec<IpAddr>,
    section: Section,
}

#[derive(Debug)]
struct Network {
    name: String,
    subnet: Subnet,
    uses: Vec<&'static str>,
    /// Neither the source nor an answer has given its prefix length.
    assumed: bool,
}

impl Topology {
    fn server(&mut self, name: &str) -> &mut Server {
        let index = self.servers.iter().position(|server| server.name == name).unwrap_or_else(|| {
            let section = Section::new("[[server]]");
            self.servers.push(Server { name: name.to_owned(), addresses: Vec::new(), section });
            self.servers.len() - 1
        });
        &mut self.servers[index]
    }

    fn network_of(&self, address: IpAddr) -> Option<usize> {
        self.networks.iter().position(|network| network.subnet.contains(address))
    }

    /// Adds a network, or widens one that the subnet covers.
    fn add(&mut self, subnet: Subnet, assumed: bool) -> usize {
        if let Some(index) = self.networks.iter().position(|network| subnet.covers(network.subnet)) {
            (self.networks[index].subnet, self.networks[index].assumed) = (subnet, assumed);
            return index;
        }
        let name = format!("lan{}", self.networks.len() + 1);
        self.networks.push(Network { name, subnet, uses: Vec::new(), assumed });
        self.networks.len() - 1
    }

    fn address_in(&self, server: &Server, network: usize) -> Option<IpAddr> {
        let inside = |address: &IpAddr| self.networks[network].subnet.contains(*address);
        server
            .addresses
            .iter()
            .copied()
            .filter(inside)
            .find(|address| self.network_of(*address) == Some(network))
    }

    /// The networks in which every server has an address, not counting servers without any.
    fn shared(&self) -> Vec<usize> {
        let known = || self.servers.iter().filter(|server| !server.addresses.is_empty());
        let is_shared = |index: &usize| known().all(|server| self.address_in(server, *index).is_some());
        (0..self.networks.len()).filter(is_shared).collect()
    }

    /// An unused address in each network.
    fn example_addresses(&mut self) -> Vec<IpAddr> {
        if self.networks.is_empty() {
            self.add(Subnet::around(EXAMPLE_NETWORK, 24), true);
        }
        let mut take = |network: &Network| network.subnet.hosts().find(|host| self.used.insert(*host));
        self.networks.iter().filter_map(&mut take).collect()
    }
}

impl Model {
    /// Declares a server, and returns its valid name.
    pub(crate) fn server(&mut self, raw: &str) -> String {
        let name = self.name(Kind::Server, raw);
        self.topology.server(&name);
        name
    }

    pub(crate) fn server_address(&mut self, server: &str, address: IpAddr) {
        self.topology.used.insert(address);
        self.topology.server(server).addresses.push(address);
    }

    pub(crate) fn server_section(&mut self, server: &str) -> &mut Section {
        &mut self.topology.server(server).section
    }

    pub(crate) fn servers(&self) -> Vec<String> {
        self.topology.servers.iter().map(|server| server.name.clone()).collect()
    }

    /// The name of the network that contains the address. A prefix with no room for other hosts says nothing
    /// about the network, and counts as none.
    pub(crate) fn network(&mut self, address: IpAddr, prefix: Option<u8>, uses: &[&'static str]) -> String {
        let topology = &mut self.topology;
        // `complete_servers` refuses such a source.
        if topology.networks.len() > MAX_NETWORKS {
            return String::new();
        }
        topology.used.insert(address);
        let prefix = prefix.filter(|prefix| (1..width(address) - 1).contains(prefix));
        let subnet = Subnet::around(address, prefix.unwrap_or(if address.is_ipv4() { 24 } else { 64 }));
        let confirms = |known: &Network| prefix.is_some() && subnet.covers(known.subnet);
        let index = match topology.network_of(address) {
            Some(index) if !confirms(&topology.networks[index]) => index,
            _ => topology.add(subnet, prefix.is_none()),
        };
        let network = &mut topology.networks[index];
        for purpose in uses {
            if !network.uses.contains(purpose) {
                network.uses.push(purpose);
            }
        }
        network.name.clone()
    }

    /// Declares the networks of the answers, before the source adds its own.
    pub(crate) fn add_answered_networks(&mut self) -> Result<(), ImportError> {
        for text in self.answers.networks.clone() {
            let Some((address, Some(prefix @ 1..))) = parse_prefixed(&text) else {
                return Err(self.bad_answer(format!("`{text}` is not a subnet"), "write it as 10.1.0.0/24"));
            };
            self.topology.add(Subnet::around(address, prefix), false);
        }
        Ok(())
    }

    /// Declares the servers of a source that names none. `known` has the addresses that it gives for each;
    /// they go to the answered server that has one of them, or else to the next that has no address. Returns
    /// the server that got the first.
    pub(crate) fn add_unnamed_servers(&mut self, known: &[Vec<IpAddr>]) -> Result<String, ImportError> {
        let mut answered = self.answered_servers()?;
        if answered.is_empty() {
            let first: Vec<String> = known.iter().filter_map(|own| Some(own.first()?.to_string())).collect();
            let text = match first.len() {
                0 => "The source names no server. Which are they, as NAME=ADDRESS, the preferred one first?"
                    .to_owned(),
                1 => format!("One server has {}. Which are the servers, as NAME=ADDRESS?", first[0]),
                _ => format!("What are the names of the servers {}, in this order?", first.join(", ")),
            };
            let flag = "--server NAME=ADDRESS, once for each".to_owned();
            self.add_question(self.whole.clone(), Answers::SERVERS, &text, flag);
            let name = |number: usize| match self.with_examples {
                true => format!("server{number}"),
                false => open(&format!("server {number}")),
            };
            answered = (1..=known.len().max(2)).map(|number| (name(number), Vec::new())).collect();
        }
        for (name, _) in &answered {
            self.topology.server(name);
        }
        let has_one_of = |own: &Vec<IpAddr>| {
            answered.iter().position(|(_, given)| given.iter().any(|address| own.contains(address)))
        };
        let mut owners: Vec<Option<usize>> = known.iter().map(has_one_of).collect();
        for (index, own) in known.iter().enumerate() {
            let is_free = |server: &usize| {
                !owners.contains(&Some(*server)) && (own.is_empty() || answered[*server].1.is_empty())
            };
            let owner = owners[index].or_else(|| (0..answered.len()).find(is_free));
            owners[index] = owner;
            for address in own {
                match owner {
                    Some(server) => self.server_address(&answered[server].0, *address),
                    None => self.note(self.whole.clone(), format!("no --server has the address {address}")),
                }
            }
        }
        Ok(answered.swap_remove(owners.first().copied().flatten().unwrap_or(0)).0)
    }

    fn bad_answer(&self, message: String, remedy: impl Into<String>) -> ImportError {
        ImportError::bad_answer(self.whole.clone(), message, remedy)
    }

    fn parse_addresses(&self, text: &str) -> Result<Vec<IpAddr>, ImportError> {
        let parse = |one: &str| {
            let remedy = "write addresses as 10.1.0.85,192.168.0.1; --network gives the prefix length";
            one.trim().parse().map_err(|_| self.bad_answer(format!("`{one}` is not an IP address"), remedy))
        };
        text.split(',').map(parse).collect()
    }

    fn answered_servers(&mut self) -> Result<Vec<(String, Vec<IpAddr>)>, ImportError> {
        let mut servers: Vec<(String, Vec<IpAddr>)> = Vec::new();
        for word in self.answer(Answers::SERVERS).unwrap_or_default().split_whitespace() {
            let (raw, addresses) = match word.split_once('=') {
                Some((raw, addresses)) => (raw, self.parse_addresses(addresses)?),
                None => (word, Vec::new()),
            };
            let name = valid(Kind::Server, raw);
            let is_name = !raw.is_empty() && !raw.contains(',') && raw.parse::<IpAddr>().is_err();
            if !is_name || servers.iter().any(|(other, _)| *other == name) {
                let message = format!("`{word}` does not name a server of its own");
                return Err(self.bad_answer(message, "give each server once, as NAME=ADDRESS[,ADDRESS]"));
            }
            servers.push((name, addresses));
        }
        Ok(servers)
    }

    /// Puts the answered addresses before those of the source, and asks for the missing ones.
    fn complete_servers(&mut self) -> Result<(), ImportError> {
        if self.topology.servers.is_empty() {
            self.add_unnamed_servers(&[])?;
        }
        let names = self.servers();
        if names.len() > MOST_SERVERS {
            let message = format!("{} servers are more than the {MOST_SERVERS} of one cluster", names.len());
            return Err(ImportError::too_large(self.whole.clone(), message));
        }
        let mut answered = self.answered_servers()?;
        if let Some((name, _)) = answered.iter().find(|(name, _)| !names.contains(name)) {
            let remedy = format!("its servers are {}", names.join(", "));
            return Err(self.bad_answer(format!("the source has no server `{name}`"), remedy));
        }
        for name in &names {
            if let Some(text) = self.answer(&format!("{name}.address")) {
                answered.push((name.clone(), self.parse_addresses(&text)?));
            }
        }
        for (name, addresses) in answered {
            self.topology.server(&name).addresses.splice(0..0, addresses);
        }
        let all: Vec<IpAddr> = self.topology.servers.iter().flat_map(|one| one.addresses.clone()).collect();
        for address in all {
            self.network(address, None, &[]);
        }
        if self.topology.networks.len() > MAX_NETWORKS {
            let message = format!("the addresses are in more than {MAX_NETWORKS} networks");
            return Err(ImportError::too_large(self.whole.clone(), message));
        }
        for name in names {
            if !self.topology.server(&name).addresses.is_empty() {
                continue;
            }
            if self.with_examples {
                let examples = self.topology.example_addresses();
                self.topology.server(&name).addresses = examples;
            } else if !name.contains(OPEN) {
                let text = format!("What is the address of server {name}? Separate several with commas.");
                let flag = format!("--server {name}=ADDRESS");
                self.add_question(self.whole.clone(), &format!("{name}.address"), &text, flag);
            }
        }
        Ok(())
    }

    /// Heartbeats need one network that has all servers, even if routers lie between them.
    fn share_a_network(&mut self) {
        let topology = &mut self.topology;
        let firsts: Vec<IpAddr> =
            topology.servers.iter().filter_map(|server| server.addresses.first().copied()).collect();
        let Some(first) = firsts.first().filter(|_| topology.shared().is_empty()) else { return };
        let mut subnets = (1..width(*first)).rev().map(|prefix| Subnet::around(*first, prefix));
        if let Some(subnet) = subnets.find(|subnet| firsts.iter().all(|address| subnet.contains(*address))) {
            topology.add(subnet, true);
            topology
                .networks
                .retain(|one| one.subnet == subnet || !subnet.covers(one.subnet) || !one.uses.is_empty());
        }
    }

    /// Puts `[cluster]`, the networks, the servers and their heartbeats before the source's sections.
    pub(crate) fn complete_topology(&mut self) -> Result<(), ImportError> {
        self.complete_servers()?;
        self.share_a_network();
        self.set_tie_break()?;
        let name = self.answers.name.as_deref().or(self.name.as_deref());
        let name =
            name.filter(|name| name.starts_with(|c: char| c.is_ascii_alphanumeric())).unwrap_or("imported");
        let mut cluster = Section::new("[cluster]").with("name", valid(Kind::Server, name));
        cluster.entries.append(&mut self.cluster.entries);
        let mut sections = vec![cluster];

        let mut topology = std::mem::take(&mut self.topology);
        let mut shared = topology.shared();
        // Without addresses, it is unknown which networks the servers are on.
        if topology.servers.iter().all(|server| server.addresses.is_empty()) {
            shared.truncate(1);
        }
        // The servers use a public network among themselves only if they share no other.
        let is_private = |one: &Network| one.uses.contains(&"interconnect") || !one.uses.contains(&"public");
        let has_private = shared.iter().any(|index| is_private(&topology.networks[*index]));
        for (index, network) in topology.networks.iter_mut().enumerate() {
            let is_needed =
                network.uses.is_empty() || shared.contains(&index) && (is_private(network) || !has_private);
            if is_needed && !network.uses.contains(&"interconnect") {
                network.uses.push("interconnect");
            }
            if network.assumed {
                let text = format!("the subnet {} is assumed; --network gives the real one", network.subnet);
                self.note(self.whole.clone(), text);
            }
            sections.push(network_section(&network.name, network.subnet.to_string(), network.uses.clone()));
        }
        let mut paths: Vec<&str> =
            shared.iter().map(|index| topology.networks[*index].name.as_str()).collect();
        if topology.networks.is_empty() {
            sections.push(network_section("lan1", open("subnet"), vec!["interconnect"]));
            paths.push("lan1");
        }

        for server in &topology.servers {
            let mut addresses = Table::new();
            for address in &server.addresses {
                let Some(index) = topology.network_of(*address) else { continue };
                let network = &topology.networks[index].name;
                if topology.address_in(server, index) == Some(*address) {
                    addresses.insert(network.clone(), address.to_string().into());
                } else {
                    let text = format!("{address} is left out: its server has another address in {network}");
                    self.note(self.whole.clone(), text);
                }
            }
            if addresses.is_empty() {
                addresses.extend(paths.iter().map(|name| ((*name).to_owned(), Value::from(open("address")))));
            }
            let mut section =
                Section::new("[[server]]").with("name", &*server.name).with("addresses", addresses);
            section.entries.extend(server.section.entries.iter().cloned());
            sections.push(section);
        }
        let is_lan = |one: &Section| one.header == "[[heartbeat]]" && one.get("network").is_some();
        if !self.sections.iter().any(is_lan) {
            let path = |name: &&str| Section::new("[[heartbeat]]").with("kind", "lan").with("network", *name);
            sections.extend(paths.iter().map(path));
        }
        self.sections.splice(0..0, sections);
        Ok(())
    }

    fn set_tie_break(&mut self) -> Result<(), ImportError> {
        let Some(answer) = self.answer(Answers::TIE_BREAK) else { return Ok(()) };
        let key = if answer.starts_with('/') {
            "voting_file"
        } else if answer.parse::<SocketAddr>().is_ok() {
            "witness"
        } else {
            let remedy = "give a witness as 10.1.0.10:29004, or the absolute path of a voting file";
            return Err(self.bad_answer(format!("`{answer}` is not a tie-break"), remedy));
        };
        self.cluster.set(key, answer);
        // An explicit `tie_break` would overrule the answer.
        let is_explicit = |one: &Section| one.header == "[votes]" && one.get("tie_break").is_some();
        if let Some(index) = self.sections.iter().position(is_explicit) {
            let at = self.sections.remove(index).from.unwrap_or_else(|| self.whole.clone());
            self.note(at, format!("the source's tie-break is replaced by `{key}`"));
        }
        Ok(())
    }

    /// Whether the completed sections have two servers and nothing that could break their tie.
    pub(crate) fn lacks_tie_break(&self) -> bool {
        let decides = |one: &Section| match one.header {
            "[cluster]" => ["witness", "voting_file", "fence"].iter().any(|key| one.get(key).is_some()),
            header => matches!(header, "[votes]" | "[[witness]]"),
        };
        self.sections.iter().filter(|one| one.header == "[[server]]").count() == 2
            && !self.sections.iter().any(decides)
    }

    /// Asks for the tie-break before anything else: no source has one, and a pair stops without it.
    pub(crate) fn ask_for_tie_break(&mut self) {
        let text = "Two servers need a tie-break: without one, both stop when they lose contact, and nothing fails \
                    over. Which witness (ADDRESS:PORT, on a third machine) or voting file (PATH) decides?";
        let at = self.whole.clone();
        self.add_question(
            at,
            Answers::TIE_BREAK,
            text,
            "--witness ADDRESS:PORT or --voting-file PATH".into(),
        );
        self.questions.rotate_right(1);
    }
}

fn network_section(name: &str, subnet: String, uses: Vec<&str>) -> Section {
    let uses = if let [only] = uses[..] { Value::from(only) } else { Value::from(uses) };
    Section::new("[[network]]").with("name", name).with("subnet", subnet).with("use", uses)
}
