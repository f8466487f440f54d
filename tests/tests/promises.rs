//! The public interface (`tests/promises`): gRPC calls and fields, commands and flags, and configuration
//! keys. Anything that was ever on main must stay, so the lists only grow.
//!
//! `UPDATE=1 cargo test -p tasuki-tests --test structure promises` adds new entries.

use std::{collections::BTreeSet, env, fs, path::Path};

use clap::{Arg, ArgAction, Command, CommandFactory as _};
use prost::Message as _;
use prost_types::{
    DescriptorProto, FieldDescriptorProto, FileDescriptorSet,
    field_descriptor_proto::{Label, Type},
};
use tasuki_cli::args::CommandLine;
use tasuki_config::Code;

/// The suffix of a required entry.
const NEEDED: &str = " needed";

/// Compares the current interface with the recorded one.
fn keeps(list: &str, now: &BTreeSet<String>) {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("promises").join(list);
    let promised: BTreeSet<String> = fs::read_to_string(&file).unwrap().lines().map(str::to_owned).collect();
    // A required entry may become optional.
    let is_kept = |line: &&String| {
        now.contains(*line) || line.strip_suffix(NEEDED).is_some_and(|line| now.contains(line))
    };
    let lost: Vec<&String> = promised.iter().filter(|line| !is_kept(line)).collect();
    assert!(lost.is_empty(), "programs rely on this, and it is gone or different: {lost:#?}");
    let new: Vec<&String> = now.difference(&promised).collect();
    let more_is_asked: Vec<&&String> = new
        .iter()
        .filter(|line| line.ends_with(NEEDED))
        .filter(|line| line.rsplitn(3, ' ').last().is_some_and(|command| promised.contains(command)))
        .collect();
    assert!(more_is_asked.is_empty(), "scripts do not give this: {more_is_asked:#?}");
    if env::var_os("UPDATE").is_some() {
        let all: Vec<&str> = promised.union(now).map(String::as_str).collect();
        fs::write(&file, all.join("\n") + "\n").unwrap();
        return;
    }
    assert!(new.is_empty(), "new, and promised from now on (UPDATE=1 writes it into {list}): {new:#?}");
}

#[test]
fn every_call_and_field_that_was_there_is_there() {
    let set = FileDescriptorSet::decode(tasuki_proto::FILE_DESCRIPTOR_SET).unwrap();
    let mut now = BTreeSet::new();
    for file in set.file.iter().filter(|file| file.package() == "tasuki.v1") {
        for service in &file.service {
            now.extend(service.method.iter().map(|call| {
                let stream = |streams: bool| if streams { "stream " } else { "" };
                let (asked, response) = (last(call.input_type()), last(call.output_type()));
                let (asks, response_stream) =
                    (stream(call.client_streaming()), stream(call.server_streaming()));
                format!("{}/{}({asks}{asked}) -> {response_stream}{response}", service.name(), call.name())
            }));
        }
        for values in &file.enum_type {
            let name = values.name();
            now.extend(values.value.iter().map(|one| format!("{name}.{} = {}", one.name(), one.number())));
        }
        for message in &file.message_type {
            now.extend(message.field.iter().map(|field| {
                format!("{}.{} = {} {}", message.name(), field.name(), field.number(), kind(message, field))
            }));
        }
    }
    keeps("calls.txt", &now);
}

fn last(path: &str) -> &str {
    path.rsplit('.').next().unwrap()
}

fn kind(message: &DescriptorProto, field: &FieldDescriptorProto) -> String {
    if let Some(map) = message.nested_type.iter().find(|nested| nested.name() == last(field.type_name())) {
        let [key, value] = [0, 1].map(|at| kind(map, &map.field[at]));
        return format!("map<{key}, {value}>");
    }
    let name = match field.r#type() {
        Type::Message | Type::Enum => last(field.type_name()).to_owned(),
        plain => plain.as_str_name().trim_start_matches("TYPE_").to_lowercase(),
    };
    match field.label() {
        Label::Repeated => format!("repeated {name}"),
        _ if field.proto3_optional() => format!("optional {name}"),
        _ => name,
    }
}

#[test]
fn every_command_and_flag_that_was_there_is_there() {
    let mut root = CommandLine::command();
    root.build();
    let mut now = BTreeSet::new();
    walk(&root, "", &mut now);
    keeps("commands.txt", &now);
}

fn walk(command: &Command, path: &str, now: &mut BTreeSet<String>) {
    // Global flags are listed once, without a command.
    let everywhere = ["data", "address", "identity", "json", "idempotent", "color"];
    let own = |arg: &&Arg| path.is_empty() || !everywhere.contains(&arg.get_id().as_str());
    let visible = command.get_arguments().filter(own).filter(|arg| !arg.is_hide_set());
    let visible = visible.filter(|arg| !["help", "version"].contains(&arg.get_id().as_str()));
    let mut positionals = 0;
    for arg in visible {
        let takes = matches!(arg.get_action(), ArgAction::Set | ArgAction::Append);
        let (value, needed) = (if takes { "=" } else { "" }, if arg.is_required_set() { NEEDED } else { "" });
        let names = match arg.get_long() {
            Some(long) => vec![format!("--{long}{value}{needed}")],
            None => {
                positionals += 1;
                let many = arg.get_num_args().is_some_and(|count| count.max_values() > 1);
                vec![format!("WORD{positionals}{}{needed}", if many { "..." } else { "" })]
            }
        };
        let short = arg.get_short().map(|short| format!("-{short}{value}"));
        now.extend(names.into_iter().chain(short).map(|name| format!("{path} {name}").trim().to_owned()));
    }
    if !command.is_subcommand_required_set() {
        now.insert(path.to_owned());
    }
    for verb in command.get_subcommands().filter(|verb| verb.get_name() != "help") {
        if verb.is_hide_set() && !["guard", "node"].contains(&verb.get_name()) {
            continue;
        }
        let name = format!("{path} {}", verb.get_name()).trim().to_owned();
        now.extend(
            verb.get_visible_aliases().map(|alias| format!("{path} {alias} = {name}").trim().to_owned()),
        );
        walk(verb, &name, now);
    }
}

/// Tables within others, as `everything.toml` has none.
const WITHIN: &str = r#"
[cluster]
name = "all"
[cluster.timing]
zzzzzzzz = 1
[[network]]
name = "n"
subnet = "10.1.0.0/24"
use = "public"
[[server]]
name = "kiki"
addresses = { n = "10.1.0.1" }
[[heartbeat]]
kind = "lan"
network = "n"
[[fence]]
name = "agent"
kind = "agent"
program = "fence_ipmilan"
zzzzzzzz = 1
[[fence]]
name = "script"
kind = "script"
program = "/a"
zzzzzzzz = 1
[[fence]]
name = "reservation"
kind = "reservation"
devices = ["/dev/sdb"]
zzzzzzzz = 1
[[type]]
name = "t"
base = "exec"
attributes = { WORD = { kind = "string", zzzzzzzz = 1 } }
[[group]]
name = "g"
servers = ["kiki"]
[[group.resource]]
name = "exec"
type = "exec"
start = "x"
on_start_failure = { zzzzzzzz = 1 }
on_stop_failure = { zzzzzzzz = 1 }
limits = { zzzzzzzz = 1 }
"#;

#[test]
fn every_key_of_the_configuration_that_was_there_is_there() {
    let mut now = BTreeSet::new();
    for text in [include_str!("../../node/config/tests/everything.toml"), WITHIN] {
        let errors = tasuki_config::parse(text, "keys.toml").unwrap_err();
        let unknown: Vec<_> = errors.problems().iter().filter(|one| one.code == Code::UnknownKey).collect();
        assert_eq!(unknown.len(), text.matches("zzzzzzzz").count(), "{errors}");
        for problem in unknown {
            let section = problem.message.split_once(" in ").unwrap().1;
            let keys = problem.expected.as_deref().unwrap().split('`').skip(1).step_by(2);
            now.extend(keys.map(|key| format!("{section}: {key}")));
        }
    }
    keeps("keys.txt", &now);
}
