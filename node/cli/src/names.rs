//! `tasuki __names`: gives the completion scripts the names of servers, groups and other cluster objects.

use std::{path::PathBuf, sync::Arc, time::Duration};

use clap::{Arg, Command, CommandFactory as _};
use tasuki_app::AppError;
use tasuki_core::{
    config::{ClusterConfig, ResourceKind},
    internal::added_keys::user_types,
};
use tasuki_storage::json::Json;

use super::{
    Context,
    args::{CommandLine, Options},
    output::Output,
};

/// Timeout for the query: completion must feel immediate.
const QUERY_TIMEOUT: Duration = Duration::from_secs(1);

/// The kind of object that an argument names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Server,
    Group,
    Resource,
    Type,
    Pool,
    Volume,
    Fence,
    Monitor,
    /// A group or a resource.
    Placed,
    /// Any object that has a history.
    Any,
}

/// The parts of a partial command line that completion needs.
#[derive(Debug, Default, PartialEq, Eq)]
struct PartialCommand {
    /// The kind of name that the last word takes.
    kind: Option<Kind>,
    /// The prefix of the name typed so far.
    prefix: String,
    data: Option<String>,
    address: Option<String>,
    identity: Option<String>,
}

/// Prints the completions of the last word, one per line. Errors print nothing, so that they do not reach the
/// shell.
pub(super) async fn perform(context: &Context, words: &[String]) {
    let mut root = CommandLine::command();
    root.build();
    let typed = read(&root, words);
    let Some(kind) = typed.kind else { return };
    let given = &context.options;
    let options = Options {
        data: typed.data.map_or_else(|| given.data.clone(), PathBuf::from),
        address: typed.address.or_else(|| given.address.clone()),
        identity: typed.identity.map(PathBuf::from).or_else(|| given.identity.clone()),
        ..given.clone()
    };
    let asking = Context {
        out: Output::new(options.json, options.color),
        options,
        response_flags: Arc::default(),
        ..*context
    };
    if let Ok(Ok(names)) = tokio::time::timeout(QUERY_TIMEOUT, fetch_names(&asking, kind)).await {
        for name in names.iter().filter(|name| name.starts_with(&typed.prefix) && is_shell_safe(name)) {
            println!("{name}");
        }
    }
}

/// Names come from the cluster and go to a shell, so only harmless characters are allowed.
fn is_shell_safe(name: &str) -> bool {
    name.chars().all(|c| c.is_alphanumeric() || "-_.:#@".contains(c))
}

async fn fetch_names(context: &Context, kind: Kind) -> Result<Vec<String>, AppError> {
    let client = context.connect().await?;
    if kind == Kind::Type {
        return Ok(client.type_list().await?.into_iter().map(|one| one.name.to_string()).collect());
    }
    let config = ClusterConfig::from_json(client.config_show().await?.config_json.as_bytes())
        .map_err(|error| AppError::Failed(error.to_string()))?;
    Ok(names_in(&config, kind))
}

fn names_in(config: &ClusterConfig, kind: Kind) -> Vec<String> {
    fn to_strings<N: ToString>(names: impl Iterator<Item = N>) -> Vec<String> {
        names.map(|name| name.to_string()).collect()
    }
    let servers = || to_strings(config.servers.keys());
    let groups = || to_strings(config.groups.keys());
    let types = || to_strings(user_types(&config.types).map(|(name, _)| name));
    let inside = || config.groups.values().flat_map(|group| &group.resources);
    let outside = || to_strings(config.resources.keys());
    let mut names = match kind {
        Kind::Server => servers(),
        Kind::Group => groups(),
        Kind::Resource => outside(),
        Kind::Type => types(),
        Kind::Pool => to_strings(config.pools.keys()),
        Kind::Volume => {
            let disk = |kind: &ResourceKind| matches!(kind, ResourceKind::MirrorDisk(_));
            to_strings(inside().filter(|(_, resource)| disk(&resource.kind)).map(|(name, _)| name))
        }
        Kind::Fence => to_strings(config.settings.fences.keys()),
        Kind::Monitor => to_strings(config.monitors.keys()),
        Kind::Placed => [groups(), to_strings(inside().map(|(name, _)| name)), outside()].concat(),
        Kind::Any => [
            servers(),
            groups(),
            to_strings(inside().map(|(name, _)| name)),
            outside(),
            to_strings(config.pools.keys()),
            types(),
            to_strings(config.monitors.keys()),
        ]
        .concat(),
    };
    names.sort();
    names.dedup();
    names
}

/// Parses a partial command line whose last word is incomplete.
fn read(root: &Command, words: &[String]) -> PartialCommand {
    let mut typed = PartialCommand::default();
    let Some((last, before)) = words.split_last() else { return typed };
    let (mut command, mut noun) = (root, "");
    let mut positionals = 0;
    let mut options = true;
    let mut awaits: Option<&Arg> = None;
    for word in before {
        // Some shells split `--to=lala` into three words.
        if word == "=" && awaits.is_some() {
            continue;
        }
        if let Some(argument) = awaits.take() {
            record_option(&mut typed, argument, word);
        } else if options && word == "--" {
            options = false;
        } else if let Some(option) =
            Some(word).filter(|word| options && word.len() > 1 && word.starts_with('-'))
        {
            let (name, value) = option.split_once('=').map_or((option.as_str(), None), |(n, v)| (n, Some(v)));
            match (find(command, name).filter(|argument| argument.get_action().takes_values()), value) {
                (Some(argument), None) => awaits = Some(argument),
                (Some(argument), Some(value)) => record_option(&mut typed, argument, value),
                (None, _) => {}
            }
        } else if let Some(next) = command.find_subcommand(word) {
            noun = if noun.is_empty() { next.get_name() } else { noun };
            command = next;
            positionals = 0;
        } else {
            positionals += 1;
        }
    }
    let (argument, begun) = match (awaits, last.split_once('=')) {
        (Some(argument), Some(("", begun))) => (Some(argument), begun),
        (Some(argument), _) => (Some(argument), last.as_str()),
        (None, Some((option, begun))) if options && option.starts_with("--") => {
            (find(command, option), begun)
        }
        (None, _) if options && last.starts_with('-') => (None, ""),
        (None, _) => (command.get_positionals().nth(positionals), last.as_str()),
    };
    typed.kind = argument.and_then(|argument| kind(noun, command.get_name(), argument));
    begun.clone_into(&mut typed.prefix);
    typed
}

fn find<'a>(command: &'a Command, option: &str) -> Option<&'a Arg> {
    command.get_arguments().find(|argument| match option.strip_prefix("--") {
        Some(long) => argument.get_long() == Some(long),
        None => argument.get_short().is_some() && argument.get_short() == option.chars().last(),
    })
}

/// Records the options that select the node.
fn record_option(typed: &mut PartialCommand, argument: &Arg, value: &str) {
    let slot = match argument.get_id().as_str() {
        "data" => &mut typed.data,
        "address" => &mut typed.address,
        "identity" => &mut typed.identity,
        _ => return,
    };
    *slot = Some(value.to_owned());
}

/// Derives the kind from the argument's value name in the help.
fn kind(noun: &str, verb: &str, argument: &Arg) -> Option<Kind> {
    let named = argument.get_value_names().and_then(|names| names.first()).map(ToString::to_string);
    let value_name = named.unwrap_or_else(|| argument.get_id().as_str().to_uppercase());
    match (value_name.as_str(), noun) {
        ("SERVER" | "SERVER=NETWORK" | "SERVERS", _) => Some(Kind::Server),
        ("GROUP" | "GROUP[=SERVER]", _) => Some(Kind::Group),
        ("TYPE", _) => Some(Kind::Type),
        ("VOLUME", _) => Some(Kind::Volume),
        ("MONITOR", _) => Some(Kind::Monitor),
        ("DEVICE", "fence") => Some(Kind::Fence),
        // A new name cannot be completed.
        ("NAME", _) if verb == "add" => None,
        ("NAME", "resource") => Some(Kind::Resource),
        ("NAME", "type") => Some(Kind::Type),
        ("NAME", "pool") => Some(Kind::Pool),
        ("NAME", "explain") => Some(Kind::Placed),
        ("NAME", "history") => Some(Kind::Any),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn typed(line: &str) -> PartialCommand {
        let mut root = CommandLine::command();
        root.build();
        read(&root, &line.split(' ').map(str::to_owned).collect::<Vec<_>>())
    }

    fn asked(line: &str) -> (Option<Kind>, String) {
        let PartialCommand { kind, prefix: begun, .. } = typed(line);
        (kind, begun)
    }

    #[test]
    fn a_name_is_asked_for_where_one_belongs() {
        for (line, kind, begun) in [
            ("group move ", Kind::Group, ""),
            ("group move da", Kind::Group, "da"),
            ("group move database --to ki", Kind::Server, "ki"),
            ("group move --to=ki", Kind::Server, "ki"),
            ("group move --to = ki", Kind::Server, "ki"),
            ("group move --to =", Kind::Server, ""),
            ("--json group status ", Kind::Group, ""),
            ("group --data /tmp/x stop ", Kind::Group, ""),
            ("mirror detail ", Kind::Volume, ""),
            ("resource delete ", Kind::Resource, ""),
            ("resource add web --type ", Kind::Type, ""),
            ("pool status ", Kind::Pool, ""),
            ("fence test ", Kind::Fence, ""),
            ("monitor fail ", Kind::Monitor, ""),
            ("monitor fail ping --on ki", Kind::Server, "ki"),
            ("server remove ", Kind::Server, ""),
            ("plan --server-down ", Kind::Server, ""),
            ("explain ", Kind::Placed, ""),
            ("history -n 5 ", Kind::Any, ""),
        ] {
            assert_eq!(asked(line), (Some(kind), begun.to_owned()), "{line:?}");
        }
    }

    #[test]
    fn nothing_is_asked_for_elsewhere() {
        for line in
            ["", "gro", "group ", "group move database ", "group move --t", "server add ", "resource add "]
        {
            assert_eq!(asked(line).0, None, "{line:?}");
        }
    }

    #[test]
    fn the_node_is_asked_that_the_line_names() {
        let typed = typed("--address 10.0.0.1 --identity=/etc/id group move ");
        assert_eq!(typed.address.as_deref(), Some("10.0.0.1"));
        assert_eq!((typed.identity.as_deref(), typed.data), (Some("/etc/id"), None));
    }
}
