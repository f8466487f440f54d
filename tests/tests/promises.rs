//! The public interface (`tests/promises`): gRPC calls and fields, commands and flags, configuration
//! keys, and the kinds of events. Anything that was ever on main must stay, so the lists only grow.
//!
//! `UPDATE=1 cargo test -p tasuki-tests --test structure promises` adds new entries.

mod events;
mod keys;
mod list;
mod requests;

use std::{collections::BTreeSet, fs, path::Path};

use clap::{Arg, ArgAction, Command, CommandFactory as _};
use prost::Message as _;
use prost_types::{
    DescriptorProto, FieldDescriptorProto, FileDescriptorSet,
    field_descriptor_proto::{Label, Type},
};
use tasuki_cli::args::CommandLine;

use self::list::{NEEDED, keeps};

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
    let everywhere = ["data", "address", "identity", "json", "idempotent", "color", "local-time"];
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

/// `promised_output.rs` compares the pinned shapes with real output.
#[test]
fn every_command_has_a_pinned_json_shape_or_a_reason() {
    let mut root = CommandLine::command();
    root.build();
    let mut commands = BTreeSet::new();
    walk(&root, "", &mut commands);
    commands
        .retain(|line| !line.is_empty() && !line.split(' ').any(|word| word.starts_with(['-', '=', 'W'])));

    let mut pinned = BTreeSet::new();
    for entry in fs::read_dir(list::path("sessions")).unwrap() {
        let file = entry.unwrap().file_name().into_string().unwrap();
        let Some(session) = file.strip_suffix(".json.txt") else { continue };
        assert!(
            include_str!("promised_output.rs").contains(&format!("run(\"{session}\"")),
            "no test checks {file}"
        );
        for line in list::read(&format!("sessions/{file}")) {
            pinned.insert(line.split([':', '(']).next().unwrap().trim().to_owned());
        }
    }
    for line in list::read("without-json.txt") {
        let (command, _reason) = line.split_once(": ").unwrap();
        assert!(commands.remove(command) && !pinned.contains(command), "this is out of date: {line}");
    }
    let missing: Vec<_> = commands.difference(&pinned).collect();
    assert!(
        missing.is_empty(),
        "pin these in tests/promises/sessions, or add them to without-json.txt: {missing:#?}"
    );
}

/// The Rust source at a path of the repository, without its tests and comments.
fn source(path: &Path) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path);
    if path.file_stem().is_some_and(|stem| stem == "tests") {
        return String::new();
    }
    if path.is_dir() {
        return fs::read_dir(path).unwrap().map(|entry| source(&entry.unwrap().path())).collect();
    }
    let text = fs::read_to_string(path).unwrap();
    let lines = text.split("\nmod tests {").next().unwrap().split_inclusive('\n');
    lines.filter(|line| !line.trim_start().starts_with("//")).collect()
}
