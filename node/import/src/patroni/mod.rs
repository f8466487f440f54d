//! Converts Patroni's configuration, one file for each member, into a `postgresql` resource and its group.

mod parameters;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
    path::Path,
};

use toml::Table;

use crate::{
    ImportError, Kind, Location, Model, Section, Source,
    yaml::{self, Entry},
};

const RESOURCE: &str = "pg";
const PASSWORD_FILE: &str = "/etc/tasuki/replication.password";
/// Where Patroni keeps its state.
const STORES: [&str; 8] =
    ["etcd", "etcd3", "consul", "zookeeper", "exhibitor", "kubernetes", "raft", "namespace"];
/// The keys that need no equivalent, with the reason.
const UNNEEDED: [(&str, &str); 11] = [
    ("bootstrap.initdb", "the database exists already"),
    ("bootstrap.pg_hba", "its lines are in the database's pg_hba.conf, which Tasuki keeps"),
    ("log", "the agent logs to log/agent.log in `directory`"),
    ("loop_wait", TIMING),
    ("postgresql.authentication", "Tasuki creates a role of its own, and copies no password"),
    ("postgresql.pgpass", "the password is in `password_file`"),
    ("postgresql.use_pg_rewind", "Tasuki rewinds whenever that is possible"),
    ("postgresql.use_unix_socket", "the agent always uses the socket"),
    ("restapi", "`tasuki` and its gRPC API replace the REST API"),
    ("retry_timeout", TIMING),
    ("ttl", TIMING),
];
const TIMING: &str = "the cluster's own heartbeats detect a failure";
/// Directories of the system, in which the user `postgres` cannot write.
const SYSTEM_DIRECTORIES: [&str; 10] =
    ["/", "/home", "/media", "/mnt", "/opt", "/srv", "/usr/local", "/var", "/var/lib", "/var/opt"];

pub(crate) fn is_patroni(source: &Source) -> bool {
    let has = |key: &str| source.text.lines().any(|line| line.starts_with(key));
    has("postgresql:") && (has("scope:") || has("restapi:"))
}

/// One member's file. Entries are removed as they are converted.
struct Member {
    entries: Vec<Entry>,
    /// The local values of parameters that Patroni takes only from the dynamic configuration.
    ignored: Vec<Entry>,
    whole: Location,
}

impl Member {
    /// The dynamic configuration comes first, so that the local one overrides it.
    fn read(source: &Source) -> Result<Self, ImportError> {
        let is_dynamic = |entry: &Entry| entry.path.starts_with(&["bootstrap".to_owned(), "dcs".to_owned()]);
        let document = yaml::parse(source)?;
        // A slot without a definition is a physical one.
        let is_slot =
            |entry: &Entry| is_dynamic(entry) && matches!(&entry.path[2..], [key, _] if key == "slots");
        let all = document.entries.into_iter().chain(document.empty.into_iter().filter(is_slot));
        let (mut entries, mut local): (Vec<_>, Vec<_>) = all.partition(is_dynamic);
        entries.iter_mut().for_each(|entry| drop(entry.path.drain(..2)));
        let is_hba = |entry: &Entry| entry.path == ["postgresql", "pg_hba"];
        if local.iter().any(is_hba) {
            entries.retain(|entry| !is_hba(entry));
        }
        let ignored = local.extract_if(.., |entry| parameters::is_only_dynamic(entry)).collect();
        entries.extend(local);
        Ok(Self { entries, ignored, whole: source.line(0) })
    }

    /// The entries at or below a dotted path, with that removed from theirs.
    fn take_all(&mut self, path: &str) -> Vec<Entry> {
        let path: Vec<String> = path.split('.').map(str::to_owned).collect();
        let mut found: Vec<Entry> =
            self.entries.extract_if(.., |entry| entry.path.starts_with(&path)).collect();
        found.iter_mut().for_each(|entry| drop(entry.path.drain(..path.len())));
        found
    }

    fn take(&mut self, path: &str) -> Option<String> {
        self.take_all(path).pop().map(|entry| entry.value)
    }

    fn flag(&mut self, path: &str) -> bool {
        self.take(path).is_some_and(|value| is_on(&value))
    }
}

fn is_on(value: &str) -> bool {
    ["true", "on", "yes", "quorum"].contains(&value.to_lowercase().as_str())
}

pub(crate) fn convert(sources: &[Source], model: &mut Model) -> Result<(), ImportError> {
    let mut members = sources.iter().map(Member::read).collect::<Result<Vec<_>, _>>()?;
    for entry in members.iter().flat_map(|member| &member.entries) {
        if let Some(key @ ("standby_cluster" | "citus")) = entry.path.first().map(String::as_str) {
            let (message, remedy) = match key {
                "citus" => ("`citus` has no equivalent", "import a cluster that has no coordinator"),
                _ => (
                    "`standby_cluster` is not imported, because a standby cluster takes new copies",
                    "remove it for the import, and then set `upstream` and an empty `directory` in the resource",
                ),
            };
            return Err(ImportError::refused(entry.at.clone(), message, remedy));
        }
    }
    let (mut servers, mut asynchronous, mut resources) = (Vec::new(), Vec::new(), Vec::new());
    let (mut first_address, mut health_port) = (None, None);
    for member in &mut members {
        let scope = member.take("scope");
        if model.name.as_ref().zip(scope.as_ref()).is_some_and(|(first, this)| first != this) {
            let remedy = "give the files of one cluster";
            return Err(ImportError::refused(member.whole.clone(), "this file has another `scope`", remedy));
        }
        model.name = model.name.take().or(scope);
        let address = member.take("postgresql.connect_address").and_then(|text| address(&text));
        let name = member.take("name").unwrap_or_else(|| format!("server{}", servers.len() + 1));
        let server = match sources.len() {
            1 => model.add_unnamed_servers(&[Vec::from_iter(address)])?,
            _ => model.server(&name),
        };
        address.into_iter().for_each(|address| model.server_address(&server, address));
        first_address = first_address.or(address);
        health_port = health_port.or(member.take("restapi.listen").and_then(|text| port(&text)));
        let (no_failover, no_sync) = (member.flag("tags.nofailover"), member.flag("tags.nosync"));
        let has_no_priority = member.take("tags.failover_priority").is_some_and(|priority| priority == "0");
        asynchronous.extend((no_failover || no_sync || has_no_priority).then(|| server.clone()));
        resources.push(resource(member, model));
        report_rest(member, model);
        servers.push(server);
    }
    // The members' files say mostly the same.
    for remarks in [&mut model.notes, &mut model.unsupported] {
        let mut seen = BTreeSet::new();
        remarks.retain(|remark| seen.insert(remark.text.clone()));
    }
    let whole = model.whole.clone();
    let mut database = merge(&servers, resources, model).origin(&whole);
    let network = match first_address {
        Some(address) => model.network(address, None, &["interconnect"]),
        None => model.ask(whole.clone(), "network", "Which [[network]] carries the replication?", "lan"),
    };
    database.set("network", network);
    let promotable: Vec<String> =
        model.servers().into_iter().filter(|it| !asynchronous.contains(it)).collect();
    if promotable.len() == 1 && !asynchronous.is_empty() {
        let text = "every standby is in `asynchronous`, so there is no failover, and with `require_standby` no commit; remove one";
        model.unsupported(whole.clone(), text);
    }
    if !asynchronous.is_empty() {
        database.set("asynchronous", asynchronous);
    }
    let (group, role) = (model.new_name(Kind::Group, "db"), model.new_name(Kind::Resource, "db-primary"));
    let member =
        |name: String, of: &str| Section::new("[[group.resource]]").with("name", name).with("type", of);
    model.sections.extend([
        database,
        Section::new("[[group]]")
            .with("name", group)
            .with("servers", promotable)
            .with("failover_delay", "1s"),
        member(role, "promoted")
            .with("of", RESOURCE)
            .with("on_start_failure.retries", 0)
            .with("on_start_failure.failovers", 2),
    ]);
    if let Some(port) = health_port {
        model.sections.push(
            member("db-health".to_owned(), "health_port").with("port", port).with("protocol", "patroni"),
        );
        let text =
            format!("port {port} answers Patroni's health checks, without its JSON and the rest of its API");
        model.note(whole.clone(), text);
    }
    for text in [
        "only `bootstrap.dcs` was read of the dynamic configuration; compare it with `patronictl show-config`",
        "write a new password to /etc/tasuki/replication.password on every server, and follow docs/services/postgresql-adoption.md",
    ] {
        model.note(whole.clone(), text);
    }
    Ok(())
}

fn address(text: &str) -> Option<IpAddr> {
    text.parse::<SocketAddr>().map(|both| both.ip()).or_else(|_| text.parse()).ok()
}

fn port(text: &str) -> Option<i64> {
    text.rsplit_once(':')?.1.parse::<u16>().ok().map(i64::from)
}

/// The resource as one member describes it.
fn resource(member: &mut Member, model: &mut Model) -> Section {
    let (mut section, at) = (Section::new("[[resource]]"), member.whole.clone());
    let bindir = member.take("postgresql.bin_dir").unwrap_or_else(|| {
        model.ask(
            at.clone(),
            "bindir",
            "Which directory has PostgreSQL's programs?",
            "/usr/lib/postgresql/15/bin",
        )
    });
    section.set("bindir", bindir);
    if let Some(data) = member.take("postgresql.data_dir") {
        let parent = Path::new(&data).parent().map(|parent| parent.display().to_string());
        let parent = parent.unwrap_or_default();
        if SYSTEM_DIRECTORIES.contains(&parent.as_str()) {
            let text = format!(
                "`directory` is {parent}, but the user postgres must be able to write there; move the data to \
                 {data}/data, and set `directory` to {data}"
            );
            model.unsupported(at.clone(), text);
        }
        section.set("directory", parent);
        section.set("data_directory", data);
    }
    for (key, path) in [
        ("config_directory", "postgresql.config_dir"),
        ("socket_directory", "postgresql.parameters.unix_socket_directories"),
        ("user", "postgresql.authentication.superuser.username"),
        ("sslmode", "postgresql.authentication.replication.sslmode"),
        ("sslrootcert", "postgresql.authentication.replication.sslrootcert"),
    ] {
        match member.take(path) {
            Some(value) if key == "socket_directory" && !value.starts_with('/') => {
                model.note(at.clone(), format!("`{path}` is left out: `socket_directory` must be absolute"));
            }
            Some(value) => section.set(key, value.split(',').next().unwrap_or_default()),
            None => {}
        }
    }
    if section.get("user").is_some_and(|user| user.as_str() != Some("postgres")) {
        model.note(at.clone(), "`user` is both the superuser and the system user that runs PostgreSQL");
    }
    model.note(at.clone(), "PostgreSQL listens on all addresses, and its socket is in `socket_directory`");
    let listen = member.take("postgresql.listen");
    listen.as_deref().and_then(port).into_iter().for_each(|port| section.set("port", port));
    if member.flag("synchronous_mode") {
        let count = member.take("synchronous_node_count").and_then(|count| count.parse::<i64>().ok());
        section.set("synchronous_standbys", count.unwrap_or(1));
    } else {
        let text =
            "Patroni replicated asynchronously. Here each commit waits for one standby, so that none is lost";
        model.note(at, text);
        section.set("synchronous_standbys", 1);
    }
    section.set("require_standby", member.flag("synchronous_mode_strict"));
    let hba: Vec<String> =
        member.take_all("postgresql.pg_hba").into_iter().map(|entry| entry.value).collect();
    if !hba.is_empty() {
        section.set("pg_hba", hba.join("\n"));
    }
    let slots = physical_slots(member, model);
    if !slots.is_empty() {
        section.set("slots", slots.join(" "));
    }
    section.set("parameters", parameters::convert(member, model));
    section
}

fn physical_slots(member: &mut Member, model: &mut Model) -> Vec<String> {
    let mut slots = BTreeMap::new();
    for Entry { path, value, at } in member.take_all("slots") {
        let Some(name) = path.first() else { continue };
        let is_logical = value == "logical" || path.last().is_some_and(|key| key == "plugin");
        if is_logical && slots.get(name) != Some(&false) {
            model.unsupported(
                at,
                format!("the logical slot {name} is left out; with PostgreSQL 17 or later, add it to `logical_slots`"),
            );
        }
        *slots.entry(name.clone()).or_insert(true) &= !is_logical;
    }
    slots.into_iter().filter(|(_, is_physical)| *is_physical).map(|(name, _)| name).collect()
}

/// One section for all members. What may differ between servers goes to `per_server`.
fn merge(servers: &[String], resources: Vec<Section>, model: &mut Model) -> Section {
    let mut all = Section::new("[[resource]]").with("name", RESOURCE).with("type", "postgresql");
    all = all.with("cardinality", "uniform").with("password_file", PASSWORD_FILE);
    let mut resources = servers.iter().zip(resources);
    all.entries.extend(resources.next().into_iter().flat_map(|(_, first)| first.entries));
    let mut per_server = Table::new();
    for (server, resource) in resources {
        let different = resource.entries.into_iter().filter(|(key, value)| all.get(key) != Some(value));
        let (own, lost): (Table, Table) = different
            .partition(|(key, _)| key.ends_with("directory") || key == "bindir" || key == "parameters");
        for key in lost.keys() {
            model.unsupported(
                model.whole.clone(),
                format!("{server} has another `{key}`, which cannot differ"),
            );
        }
        per_server.extend((!own.is_empty()).then(|| (server.clone(), own.into())));
    }
    if !per_server.is_empty() {
        all.set("per_server", per_server);
    }
    all
}

/// Lists each section that is left out once, without its values.
fn report_rest(member: &mut Member, model: &mut Model) {
    if let Some(entry) = member.take_all("restapi.certfile").pop() {
        let text = "`restapi.certfile` is not converted: the health port has no TLS, so let the balancer check it with HTTP";
        model.unsupported(entry.at, text);
    }
    let stores = STORES.map(|store| (store, "Tasuki has no separate consensus store"));
    for (path, why) in UNNEEDED.into_iter().chain(stores) {
        if let Some(entry) = member.take_all(path).into_iter().next() {
            model.note(entry.at, format!("`{path}` is not needed: {why}"));
        }
    }
    let mut seen = BTreeSet::new();
    for entry in member.entries.drain(..) {
        let key = entry.path.iter().take(2).cloned().collect::<Vec<_>>().join(".");
        if entry.value == "false" {
            model.note(entry.at, format!("`{}` is off, and is left out", entry.path.join(".")));
        } else if seen.insert(key.clone()) {
            let hint = match key.as_str() {
                "postgresql.create_replica_methods" => "; set `create_standby` to the command",
                "maximum_lag_on_failover" => "; only a standby with every commit is promoted",
                _ => "",
            };
            model.unsupported(entry.at, format!("`{key}` is not converted{hint}"));
        }
    }
}
