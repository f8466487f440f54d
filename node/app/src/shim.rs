//! Shims for the Pacemaker commands that OCF agents call: parses the subset of options that agents use, and
//! formats the responses. The program is invoked under these names from a directory that is only on those
//! agents' path.

use std::collections::BTreeMap;

/// The commands that have a shim.
pub const NAMES: [&str; 8] = [
    "attrd_updater",
    "cibadmin",
    "crm_attribute",
    "crm_master",
    "crm_mon",
    "crm_node",
    "crm_resource",
    "pacemakerd",
];
/// The variable that is set when the cluster is unreachable: writes are ignored, and reads find nothing.
pub const ALONE: &str = "TASUKI_ALONE";

/// A parsed shim invocation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ShimRequest {
    /// Print a fixed response.
    Say(String),
    /// Set an attribute, or delete it with `None`. The flag limits its lifetime to the next reboot.
    Note(AttributeKey, Option<String>, bool),
    /// Read an attribute, with an optional default.
    Read(AttributeKey, QueryFormat, Option<String>),
    /// Print servers and resources (`crm_mon`).
    Cluster,
    /// List the servers (`crm_node`).
    Servers(Servers),
}

/// Identifies an attribute of a server or of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AttributeKey {
    pub name: String,
    /// `None` for a cluster attribute.
    pub server: Option<String>,
}

/// The output format of an attribute query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QueryFormat {
    /// The value alone.
    Value,
    /// `scope=… name=… value=…`; some agents read the third word.
    Words,
    /// `name="…" host="…" value="…"`; some agents evaluate it in their shell.
    Line,
}

/// The variants of `crm_node` output.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Servers {
    /// Number, name and state, one server per line.
    Lines,
    /// The names of those that are up, on one line.
    Names,
    /// This server's number.
    Number,
}

/// The calling agent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Caller {
    /// The agent's resource.
    pub resource: String,
    pub server: String,
    /// The machine's host name, which some agents use for their server.
    pub host: String,
}

/// A server, as `crm_mon` shows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Server {
    pub name: String,
    pub number: u32,
    pub online: bool,
    pub standby: bool,
}

/// A resource that is running on a server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Instance {
    pub resource: String,
    /// The resource's type.
    pub agent: String,
    pub server: String,
    /// `Promoted` or `Unpromoted`.
    pub role: &'static str,
}

/// The parsed options, by their short letters.
type ParsedOptions = BTreeMap<char, String>;

/// A command's options: the letter of each long option, and the letters that take a value.
type OptionSpec = (&'static [(&'static str, char)], &'static str);

const CRM_ATTRIBUTE_OPTIONS: OptionSpec = (
    &[
        ("promotion", 'p'),
        ("update", 'v'),
        ("attr-value", 'v'),
        ("delete", 'D'),
        ("delete-attr", 'D'),
        ("query", 'G'),
        ("get-value", 'G'),
        ("node", 'N'),
        ("node-uname", 'N'),
        ("quiet", 'q'),
        ("lifetime", 'l'),
        ("name", 'n'),
        ("attr-name", 'n'),
        ("type", 't'),
        ("set-name", 's'),
        ("utilization", 'z'),
        ("default", 'd'),
    ],
    "vNlntsd",
);
const ATTRD_UPDATER_OPTIONS: OptionSpec = (
    &[
        ("name", 'n'),
        ("update", 'U'),
        ("update-both", 'B'),
        ("delay", 'd'),
        ("delete", 'D'),
        ("query", 'Q'),
        ("node", 'N'),
        ("private", 'p'),
        ("lifetime", 'l'),
        ("all", 'A'),
        ("quiet", 'q'),
        ("section", 'S'),
        ("set", 's'),
    ],
    "nUvBdNlSs",
);
const CRM_RESOURCE_OPTIONS: OptionSpec = (
    &[("meta", 'm'), ("get-parameter", 'g'), ("ban", 'B'), ("node", 'N'), ("quiet", 'Q'), ("resource", 'r')],
    "gNr",
);
const CRM_NODE_OPTIONS: OptionSpec =
    (&[("name", 'n'), ("cluster-id", 'i'), ("list", 'l'), ("partition", 'p'), ("quorum", 'q')], "");

/// Parses a shim invocation.
///
/// # Errors
/// A message for the agent's log when the invocation is not supported.
pub fn ask(command: &str, args: &[String], by: &Caller) -> Result<ShimRequest, String> {
    let unknown = || {
        Err(format!(
            "`{command} {}` is not supported: Tasuki implements only what resource agents need",
            args.join(" ")
        ))
    };
    Ok(match command {
        "crm_attribute" | "crm_master" => {
            return parse_crm_attribute(
                &parse_options(args, &CRM_ATTRIBUTE_OPTIONS)?,
                command == "crm_master",
                by,
            );
        }
        "attrd_updater" => return parse_attrd_updater(&parse_options(args, &ATTRD_UPDATER_OPTIONS)?, by),
        // Placement does not use a resource's utilization, so `VirtualDomain` and `Xen` need not store theirs.
        "crm_resource" if args.iter().any(|arg| arg == "-z" || arg == "--utilization") => {
            ShimRequest::Say(String::new())
        }
        "crm_resource" => {
            let given = parse_options(args, &CRM_RESOURCE_OPTIONS)?;
            match given.get(&'g').map(String::as_str) {
                Some("notify") => ShimRequest::Say("true".to_owned()),
                None if given.contains_key(&'B') => {
                    let key =
                        AttributeKey { name: score_attribute(by), server: Some(target_server(&given, by)) };
                    ShimRequest::Note(key, Some("-INFINITY".to_owned()), true)
                }
                _ => return unknown(),
            }
        }
        "crm_node" => {
            let given = parse_options(args, &CRM_NODE_OPTIONS)?;
            match ['n', 'q', 'i', 'l', 'p'].into_iter().find(|letter| given.contains_key(letter)) {
                Some('n') => ShimRequest::Say(by.server.clone()),
                Some('q') => ShimRequest::Say("1".to_owned()),
                Some('i') => ShimRequest::Servers(Servers::Number),
                Some('l') => ShimRequest::Servers(Servers::Lines),
                Some('p') => ShimRequest::Servers(Servers::Names),
                _ => return unknown(),
            }
        }
        "crm_mon" => ShimRequest::Cluster,
        // An empty answer to a search would be wrong, so only the query for the whole document is accepted.
        "cibadmin" if matches!(args, [only] if only == "-Q" || only == "--query") => {
            ShimRequest::Say("<cib/>".to_owned())
        }
        // Agents infer from the version that `crm_node` exists.
        "pacemakerd" => ShimRequest::Say("Pacemaker 2.1.7".to_owned()),
        _ => return unknown(),
    })
}

fn parse_crm_attribute(given: &ParsedOptions, master: bool, by: &Caller) -> Result<ShimRequest, String> {
    let lifetime = given.get(&'l').map(String::as_str);
    let promotion = master || given.contains_key(&'p');
    let name = match (promotion, given.get(&'n'), given.get(&'p').filter(|name| !name.is_empty())) {
        (true, _, Some(of)) => format!("master-{of}"),
        (true, _, None) => score_attribute(by),
        (false, Some(name), _) => name.clone(),
        (false, None, _) => return Err("an attribute name (-n) is required".to_owned()),
    };
    let of_cluster = match given.get(&'t').map(String::as_str) {
        Some("nodes" | "status") => false,
        Some(_) => true,
        None => !promotion && lifetime.is_none() && !given.contains_key(&'N'),
    };
    let until_reboot = match lifetime {
        Some(lifetime_name) => lifetime_name == "reboot",
        None => promotion && !master || given.get(&'t').is_some_and(|of| of == "status"),
    };
    let key = AttributeKey { name, server: (!of_cluster).then(|| target_server(given, by)) };
    if let Some(value) = given.get(&'v') {
        return Ok(ShimRequest::Note(key, Some(value.clone()), until_reboot));
    }
    if given.contains_key(&'D') {
        return Ok(ShimRequest::Note(key, None, until_reboot));
    }
    let quiet = given.contains_key(&'q') || given.contains_key(&'Q');
    Ok(ShimRequest::Read(
        key,
        if quiet { QueryFormat::Value } else { QueryFormat::Words },
        given.get(&'d').cloned(),
    ))
}

fn parse_attrd_updater(given: &ParsedOptions, by: &Caller) -> Result<ShimRequest, String> {
    let name = given.get(&'n').cloned().ok_or("an attribute name (-n) is required")?;
    let key = AttributeKey { name, server: Some(target_server(given, by)) };
    let value = ['U', 'v', 'B'].iter().find_map(|letter| given.get(letter));
    Ok(match value {
        Some(value) => ShimRequest::Note(key, Some(value.clone()), true),
        None if given.contains_key(&'D') => ShimRequest::Note(key, None, true),
        None => ShimRequest::Read(key, QueryFormat::Line, None),
    })
}

/// The name of the attribute that holds a server's promotion score.
fn score_attribute(by: &Caller) -> String {
    format!("master-{}", by.resource)
}

fn target_server(given: &ParsedOptions, by: &Caller) -> String {
    match given.get(&'N') {
        Some(name) if !name.is_empty() && *name != by.host && name != "." => name.clone(),
        _ => by.server.clone(),
    }
}

fn parse_options(args: &[String], (long, valued): &OptionSpec) -> Result<ParsedOptions, String> {
    let mut given = ParsedOptions::new();
    let mut args = args.iter();
    while let Some(arg) = args.next() {
        if let Some(arg) = arg.strip_prefix("--") {
            let (name, value) = arg.split_once('=').map_or((arg, None), |(name, value)| (name, Some(value)));
            let known = long.iter().find(|(known, _)| *known == name);
            let letter = known.ok_or_else(|| format!("unsupported option --{name}"))?.1;
            let value = match value {
                None if valued.contains(letter) => args.next().cloned().unwrap_or_default(),
                value => value.unwrap_or_default().to_owned(),
            };
            given.insert(letter, value);
            continue;
        }
        let Some(letters) = arg.strip_prefix('-') else {
            return Err(format!("unexpected argument {arg:?}"));
        };
        let mut rest = letters.chars();
        while let Some(letter) = rest.next() {
            if !valued.contains(letter) {
                given.insert(letter, String::new());
                continue;
            }
            let attached = rest.as_str().to_owned();
            let value = if attached.is_empty() { args.next().cloned().unwrap_or_default() } else { attached };
            given.insert(letter, value);
            break;
        }
    }
    Ok(given)
}

/// Formats an attribute's value as the original command does.
#[must_use]
pub fn answer(key: &AttributeKey, form: QueryFormat, value: &str) -> String {
    let (name, server) = (&key.name, key.server.as_deref().unwrap_or_default());
    match form {
        QueryFormat::Value => value.to_owned(),
        QueryFormat::Words => {
            let scope = if key.server.is_some() { "nodes" } else { "crm_config" };
            format!("scope={scope} name={name} value={value}")
        }
        QueryFormat::Line => format!("name=\"{name}\" host=\"{server}\" value=\"{value}\""),
    }
}

/// The servers, as `crm_node` lists them.
#[must_use]
pub fn servers(what: Servers, all: &[Server], by: &Caller) -> String {
    let state = |server: &Server| if server.online { "member" } else { "lost" };
    match what {
        Servers::Lines => {
            let lines = all.iter().map(|one| format!("{} {} {}", one.number, one.name, state(one)));
            lines.collect::<Vec<_>>().join("\n")
        }
        Servers::Names => {
            let up = all.iter().filter(|one| one.online).map(|one| one.name.as_str());
            up.collect::<Vec<_>>().join(" ")
        }
        Servers::Number => {
            let own = all.iter().find(|one| one.name == by.server);
            own.map(|one| one.number.to_string()).unwrap_or_default()
        }
    }
}

/// Formats servers and resources as `crm_mon`'s XML. Agents match attributes in this order on one line.
#[must_use]
pub fn cluster(servers: &[Server], instances: &[Instance]) -> String {
    let mut text = "<?xml version=\"1.0\"?>\n<pacemaker-result api-version=\"2.30\">\n<nodes>\n".to_owned();
    for Server { name, number, online, standby } in servers {
        text += &format!(
            "<node name=\"{name}\" id=\"{number}\" online=\"{online}\" standby=\"{standby}\" maintenance=\"false\" \
             pending=\"false\" unclean=\"false\" type=\"member\"/>\n"
        );
    }
    text += "</nodes>\n<resources>\n";
    for Instance { resource, agent, server, role } in instances {
        text += &format!(
            "<resource id=\"{resource}\" resource_agent=\"{agent}\" role=\"{role}\" active=\"true\" \
             orphaned=\"false\" blocked=\"false\" managed=\"true\" failed=\"false\" failure_ignored=\"false\" \
             nodes_running_on=\"1\"><node name=\"{server}\" cached=\"false\"/></resource>\n"
        );
    }
    text + "</resources>\n</pacemaker-result>"
}

// Former names.
#[doc(hidden)]
pub use self::{AttributeKey as Place, QueryFormat as Form, ShimRequest as Ask};

#[cfg(test)]
mod tests {
    use super::*;

    fn by() -> Caller {
        Caller { resource: "cache".into(), server: "kiki".into(), host: "kiki.example".into() }
    }

    fn asked(line: &str) -> Result<ShimRequest, String> {
        let mut args = line.split(' ').map(str::to_owned);
        let command = args.next().unwrap_or_default();
        ask(&command, &args.collect::<Vec<_>>(), &by())
    }

    fn at(name: &str, server: &str) -> AttributeKey {
        AttributeKey {
            name: name.into(),
            server: Some(server).filter(|name| !name.is_empty()).map(str::to_owned),
        }
    }

    /// Real invocations from Debian's resource agents.
    #[test]
    fn agents_are_understood() {
        let note = |key, value: &str, until_reboot| {
            Ok(ShimRequest::Note(key, Some(value.to_owned()).filter(|value| !value.is_empty()), until_reboot))
        };
        let read = |key, form| Ok(ShimRequest::Read(key, form, None));
        let (score, status) = (|| at("master-cache", "kiki"), || at("cache-status", "lala"));
        for (line, expected) in [
            ("crm_master -N kiki -l reboot -G --quiet", read(score(), QueryFormat::Value)),
            ("crm_master -N kiki.example -l reboot -v 1001", note(score(), "1001", true)),
            ("crm_master -N kiki -l reboot -D", note(score(), "", true)),
            ("crm_master -Q -D", note(score(), "", false)),
            ("crm_attribute -p -v -INFINITY", note(score(), "-INFINITY", true)),
            ("crm_attribute --promotion -N lala -v 5", note(at("master-cache", "lala"), "5", true)),
            (
                "crm_attribute --type crm_config --name cache_REPL_INFO -s redis_replication -v kiki -q",
                note(at("cache_REPL_INFO", ""), "kiki", false),
            ),
            (
                "crm_attribute --type crm_config --name cache_REPL_INFO -s redis_replication --query -q",
                read(at("cache_REPL_INFO", ""), QueryFormat::Value),
            ),
            ("crm_attribute -l reboot -N lala -n cache-status -v HS:alone", note(status(), "HS:alone", true)),
            ("crm_attribute -l forever -N lala -n cache-status -G -q", read(status(), QueryFormat::Value)),
            ("crm_attribute -l forever -N lala -n cache-status -G", read(status(), QueryFormat::Words)),
            ("attrd_updater -n cache-status -N lala -v PRI", note(status(), "PRI", true)),
            ("attrd_updater -n cache-status -N lala -Q", read(status(), QueryFormat::Line)),
            ("attrd_updater -n cache-status -N lala -D", note(status(), "", true)),
            (
                "attrd_updater --private --lifetime reboot --name cache-status --query --node lala",
                read(status(), QueryFormat::Line),
            ),
            ("attrd_updater -n ethmonitor-eth0 -v 1", note(at("ethmonitor-eth0", "kiki"), "1", true)),
            ("attrd_updater -n pingd -B 1000 -d 5s", note(at("pingd", "kiki"), "1000", true)),
            ("attrd_updater -n #health-sda -U red -d 5s", note(at("#health-sda", "kiki"), "red", true)),
            ("attrd_updater -d 0s -S status -n cpu_load -v 0.5", note(at("cpu_load", "kiki"), "0.5", true)),
            ("attrd_updater -D -S state -n machines", note(at("machines", "kiki"), "", true)),
            ("crm_attribute -n runs_ers_HA1 -v 1 -l reboot", note(at("runs_ers_HA1", "kiki"), "1", true)),
            ("crm_attribute -t nodes --node kiki -z -n cpu -v 8", note(at("cpu", "kiki"), "8", false)),
            ("crm_resource -r vm -z -p cpu -v 2", Ok(ShimRequest::Say(String::new()))),
            ("crm_node -n", Ok(ShimRequest::Say("kiki".into()))),
            ("crm_node -l", Ok(ShimRequest::Servers(Servers::Lines))),
            ("crm_mon -1 --output-as=xml", Ok(ShimRequest::Cluster)),
            ("crm_resource --meta --get-parameter notify", Ok(ShimRequest::Say("true".into()))),
            ("crm_resource -B -N lala -Q", note(at("master-cache", "lala"), "-INFINITY", true)),
            ("cibadmin -Q", Ok(ShimRequest::Say("<cib/>".into()))),
        ] {
            assert_eq!(asked(line), expected, "{line}");
        }
    }

    #[test]
    fn unsupported_calls_are_refused_with_their_arguments() {
        for line in [
            "cibadmin --replace",
            "cibadmin -Q --xpath //nvpair",
            "crm_resource --cleanup",
            "crm_attribute -v 1",
            "crm_attribute x",
        ] {
            assert!(asked(line).is_err(), "{line}");
        }
        assert!(asked("crm_node -R").is_err_and(|why| why.contains("`crm_node -R`")));
    }

    #[test]
    fn answers_have_the_form_that_agents_expect() {
        let key = at("cache-status", "lala");
        assert_eq!(answer(&key, QueryFormat::Words, "PRI"), "scope=nodes name=cache-status value=PRI");
        assert_eq!(
            answer(&key, QueryFormat::Line, "PRI"),
            "name=\"cache-status\" host=\"lala\" value=\"PRI\""
        );
        let servers_ = [
            Server { name: "kiki".into(), number: 1, online: true, standby: false },
            Server { name: "lala".into(), number: 2, online: false, standby: false },
        ];
        assert_eq!(servers(Servers::Lines, &servers_, &by()), "1 kiki member\n2 lala lost");
        assert_eq!(servers(Servers::Number, &servers_, &by()), "1");
        let instance = Instance {
            resource: "cache".into(),
            agent: "ocf:heartbeat:redis".into(),
            server: "kiki".into(),
            role: "Promoted",
        };
        let text = cluster(&servers_, &[instance]);
        let line =
            |start: &str| text.lines().find(|line| line.starts_with(start)).unwrap_or_default().to_owned();
        let in_order = |line: &str, parts: &[&str]| {
            parts.iter().try_fold(line, |rest, part| rest.split_once(part).map(|(_, rest)| rest)).is_some()
        };
        let resource = [
            "id=\"cache\"",
            "role=\"Promoted\"",
            "active=\"true\"",
            "orphaned=\"false\"",
            "failed=\"false\"",
        ];
        assert!(in_order(&line("<resource "), &resource), "{text}");
        assert!(in_order(
            &line("<node name=\"kiki\""),
            &["online=\"true\"", "unclean=\"false\"", "type=\"member\""]
        ));
    }
}
