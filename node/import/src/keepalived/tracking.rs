//! Converts tracked scripts, processes and interfaces into monitors for `prefer_healthy`.

use std::{cmp::Reverse, collections::BTreeMap, net::SocketAddr, time::Duration};

use super::{Converter, Group, addresses, tree::Statement};
use crate::{Kind, Model, Section, duration};

/// The most monitors in `prefer_healthy`.
const MAX_PREFERRED: usize = 16;
/// keepalived's default for scripts.
const INTERVAL: Duration = Duration::from_secs(1);

/// The lists of an instance or sync group, each with the keyword that defines its entries.
const LISTS: [(&str, &str); 3] = [
    ("track_interface", "interface"),
    ("track_process", "vrrp_track_process"),
    ("track_script", "vrrp_script"),
];

/// The keyword and the name of a definition; an interface needs none.
type Key<'a> = (&'a str, &'a str);

struct Tracked<'a> {
    key: Key<'a>,
    entry: &'a Statement,
    /// Without its sign. With 0, a failure takes the instance down.
    weight: u16,
}

/// The definitions of a file, and the monitors of those that a group tracks. Groups share monitors.
pub(super) struct Trackers<'a> {
    definitions: BTreeMap<Key<'a>, &'a Statement>,
    /// `None` for what is tracked but was not converted.
    names: BTreeMap<Key<'a>, Option<String>>,
    monitors: Vec<Section>,
}

impl<'a> Trackers<'a> {
    pub(super) fn new(file: &'a Statement) -> Self {
        let defined =
            file.block.iter().filter(|one| matches!(one.keyword(), "vrrp_script" | "vrrp_track_process"));
        let definitions = defined.map(|one| ((one.keyword(), one.word(1)), one)).collect();
        Self { definitions, names: BTreeMap::new(), monitors: Vec::new() }
    }

    /// The monitors of a group, the most important first.
    pub(super) fn monitors_of(&mut self, converter: &mut Converter<'a>, group: &Group<'a>) -> Vec<String> {
        let mut tracked = self.tracked_by(converter, group);
        tracked.sort_by_key(|one| (one.weight != 0, Reverse(one.weight)));
        let (mut names, mut required, mut weighted) = (Vec::new(), Vec::new(), Vec::new());
        for one in tracked {
            if names.len() == MAX_PREFERRED {
                let text = format!("{}: a group follows at most {MAX_PREFERRED} monitors", one.key.1);
                converter.model.unsupported(one.entry.at.clone(), text);
            } else if let Some(name) =
                self.monitor(converter, group, &one).filter(|name| !names.contains(name))
            {
                let list: &mut Vec<String> = if one.weight == 0 { &mut required } else { &mut weighted };
                list.push(name.clone());
                names.push(name);
            }
        }
        let mut note =
            |text: String| converter.model.note(group.at().clone(), format!("{}: {text}", group.name));
        if !required.is_empty() {
            note(format!(
                "the addresses stay up if {} fails on every server; keepalived removes them",
                required.join(" or ")
            ));
        }
        if !weighted.is_empty() {
            let unlike = match group.preempts() {
                true => "keepalived moves it only if the weights exceed the difference of the priorities",
                false => "with `nopreempt`, keepalived never moves it for a weight",
            };
            note(format!("it moves to a server where {} passes; {unlike}", weighted.join(" or ")));
        }
        if weighted.len() > 1 {
            note("weights are not added: in `prefer_healthy`, a monitor outweighs all later ones".to_owned());
        }
        names
    }

    fn tracked_by(&mut self, converter: &mut Converter<'a>, group: &Group<'a>) -> Vec<Tracked<'a>> {
        let mut tracked = Vec::new();
        for block in group.blocks() {
            let drops_weights = block.keyword() == "vrrp_instance"
                && group.sync.is_some_and(|sync| {
                    ["sync_group_tracking_weight", "global_tracking"].iter().all(|it| sync.find(it).is_none())
                });
            // An address watches its own link.
            if let Some(entry) =
                block.find("interface").filter(|_| block.find("dont_track_primary").is_none())
                && addresses::entries(block)
                    .all(|one| addresses::option(one, "dev").is_some_and(|device| device != entry.word(1)))
            {
                tracked.push(Tracked { key: ("interface", entry.word(1)), entry, weight: 0 });
            }
            for (list, kind) in LISTS {
                for entry in block.entries(list) {
                    let key = (kind, entry.keyword());
                    match self.weight(converter, key, entry) {
                        Ok(weight) if weight == 0 || !drops_weights => {
                            tracked.push(Tracked { key, entry, weight })
                        }
                        Ok(_) if kind == "interface" => tracked.push(Tracked { key, entry, weight: 0 }),
                        other => {
                            let why =
                                other.err().unwrap_or("keepalived ignores a weight within a sync group");
                            converter
                                .model
                                .unsupported(entry.at.clone(), format!("{list} `{}`: {why}", entry.text()));
                        }
                    }
                }
            }
        }
        tracked
    }

    /// The weight of an entry or else of its definition; or why the entry is left out.
    fn weight(
        &self,
        converter: &mut Converter<'a>,
        key: Key<'a>,
        entry: &Statement,
    ) -> Result<u16, &'static str> {
        let definition = self.definitions.get(&key);
        if definition.is_none() && key.0 != "interface" {
            return Err("it is not defined");
        }
        if !matches!(entry.word(1), "" | "weight") {
            return Err("keepalived reads one name on each line");
        }
        let default = definition.and_then(|definition| definition.find("weight"));
        let reverses = |one: &Statement| one.words.last().is_some_and(|last| last == "reverse");
        let forward = entry.words.last().is_some_and(|last| last == "noreverse");
        if reverses(entry) || !forward && default.is_some_and(reverses) {
            return Err("a monitor cannot be reversed; negate the check in a script");
        }
        let (statement, text) = match (addresses::option(entry, "weight"), default) {
            (Some(text), _) => (entry, text),
            (None, Some(default)) => (default, default.word(1)),
            (None, None) => return Ok(0),
        };
        Ok(converter.parse::<i16>(statement, text, "a weight").map_or(0, i16::unsigned_abs))
    }

    fn monitor(
        &mut self,
        converter: &mut Converter<'a>,
        group: &Group<'a>,
        one: &Tracked<'a>,
    ) -> Option<String> {
        if let Some(name) = self.names.get(&one.key) {
            return name.clone();
        }
        let from = self.definitions.get(&one.key).copied().unwrap_or(one.entry);
        let (wanted, keys) = match one.key {
            ("vrrp_script", name) => (name.to_owned(), script(converter, from)),
            ("vrrp_track_process", name) => (name.to_owned(), process(converter, from)),
            (_, name) => {
                let nic = |device: &str| check("nic", INTERVAL).with("device", device);
                (format!("link-{name}"), converter.interface(from, name).map(nic))
            }
        };
        let name = keys.map(|keys| {
            let name = converter.model.new_name(Kind::Monitor, &wanted);
            let mut section = Section::new("[[monitor]]").origin(&from.at).with("name", &*name);
            section.entries.extend(keys.entries);
            // keepalived restarts nothing, and `prefer_healthy` does the moving.
            let recovery = [("target", toml::Value::from(&*group.name)), ("failovers", 0.into())];
            self.monitors.push(section.with("recovery", BTreeMap::from(recovery)));
            name
        });
        self.names.insert(one.key, name.clone());
        name
    }

    /// Adds the monitors, and lists the definitions that have none.
    pub(super) fn finish(mut self, model: &mut Model) {
        model.sections.append(&mut self.monitors);
        for (_, definition) in self.definitions.iter().filter(|(key, _)| !self.names.contains_key(*key)) {
            let text = format!("`{}`: no group tracks it, so it has no effect", definition.text());
            model.unsupported(definition.at.clone(), text);
        }
    }
}

fn check(kind: &str, interval: Duration) -> Section {
    Section::new("").with("type", kind).with("interval", duration(interval))
}

pub(super) fn seconds(converter: &mut Converter<'_>, block: &Statement, keyword: &str) -> Option<Duration> {
    Duration::try_from_secs_f64(converter.number(block, keyword)?).ok().filter(|span| !span.is_zero())
}

fn script(converter: &mut Converter<'_>, definition: &Statement) -> Option<Section> {
    let Some(script) = definition.find("script") else {
        converter.model.unsupported(definition.at.clone(), format!("`{}` has no script", definition.text()));
        return None;
    };
    if script.words.len() > 2 {
        converter
            .model
            .unsupported(script.at.clone(), "the words after the script; quote them together with it");
    }
    let interval = seconds(converter, definition, "interval").unwrap_or(INTERVAL);
    // Bash's idiom for a port check.
    let port = script.word(1).trim().strip_prefix("</dev/tcp/").map(|rest| rest.replacen('/', ":", 1));
    let mut keys = match port.and_then(|port| port.parse::<SocketAddr>().ok()) {
        Some(to) => {
            check("tcp", interval).with("address", to.ip().to_string()).with("port", u32::from(to.port()))
        }
        None => {
            let mut keys =
                check("exec", interval).with("command", shell_words::join(converter.command(script)?));
            if let Some(user) = definition.value("user").or(converter.script_user) {
                keys.set("user", user);
            }
            keys
        }
    };
    keys.set("timeout", duration(seconds(converter, definition, "timeout").unwrap_or(interval)));
    if let Some(fall @ 2..) = converter.number::<u32>(definition, "fall") {
        keys.set("retries", fall - 1);
    }
    if let (Some(2..), Some(rise)) = (converter.number::<u32>(definition, "rise"), definition.find("rise")) {
        converter
            .model
            .unsupported(rise.at.clone(), format!("`{}`: one good check ends a failure", rise.text()));
    }
    Some(keys)
}

fn process(converter: &mut Converter<'_>, definition: &Statement) -> Option<Section> {
    let (least, most) =
        (converter.number::<u32>(definition, "quorum"), converter.number::<u32>(definition, "quorum_max"));
    let Some(process) = definition.find("process").filter(|one| one.words.len() > 1 && most != Some(0))
    else {
        let text = format!("`{}`: a monitor needs a process that must run", definition.text());
        converter.model.unsupported(definition.at.clone(), text);
        return None;
    };
    let wildcard = if definition.value("param_match").is_some_and(|how| !how.is_empty()) { "*" } else { "" };
    let mut keys = check("process", INTERVAL).with("program", process.words[1..].join(" ") + wildcard);
    for (key, count) in [("least", least), ("most", most)] {
        if let Some(count) = count {
            keys.set(key, count);
        }
    }
    Some(keys)
}
