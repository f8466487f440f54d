//! gRPC and the command line offer exactly the operations of the service layer.

use std::collections::BTreeSet;

use clap::CommandFactory as _;
use prost::Message;
use tasuki_app::operations::{self, Operation};
use tasuki_cli::args::CommandLine;
use tasuki_rpc::server::calls;

/// Commands about local processes rather than a cluster.
const OTHER_COMMANDS: &[&str] =
    &["lab", "witness", "watch-database", "faces", "guard", "node", "__names", "__stand-in", "__demo-http"];
/// Between servers, or between a server and a witness.
const OTHER_SERVICES: &[&str] = &["TieBreak", "Peer", "Mirror"];
/// Short forms of other commands.
const SHORTCUTS: &[&str] = &["status"];

fn all() -> Vec<Operation> {
    operations::all(&calls())
}

#[test]
fn every_rpc_is_an_operation() {
    let listed: BTreeSet<String> = all().iter().filter_map(|i| i.rpc).map(str::to_owned).collect();
    assert_eq!(listed, rpcs());
}

#[test]
fn every_verb_is_an_operation() {
    let listed: BTreeSet<String> = all().into_iter().filter_map(|i| i.verb).collect();
    assert_eq!(listed, verbs());
}

#[test]
fn every_gap_in_a_front_end_has_a_reason() {
    for operation in all() {
        assert_eq!(
            operation.rpc.is_none() || operation.verb.is_none(),
            !operation.why.is_empty(),
            "{operation:?}"
        );
    }
}

/// Service and method of every call, from the descriptors that reflection serves.
fn rpcs() -> BTreeSet<String> {
    let set = prost_types::FileDescriptorSet::decode(tasuki_proto::FILE_DESCRIPTOR_SET).unwrap();
    set.file
        .iter()
        .filter(|file| file.package() == "tasuki.v1")
        .flat_map(|file| &file.service)
        .filter(|service| !OTHER_SERVICES.contains(&service.name()))
        .flat_map(|service| {
            service.method.iter().map(move |method| format!("{}/{}", service.name(), method.name()))
        })
        .collect()
}

fn verbs() -> BTreeSet<String> {
    let mut verbs = BTreeSet::new();
    for noun in CommandLine::command().get_subcommands() {
        if OTHER_COMMANDS.contains(&noun.get_name()) || SHORTCUTS.contains(&noun.get_name()) {
            continue;
        }
        if noun.has_subcommands() {
            verbs.extend(
                noun.get_subcommands().map(|verb| format!("{} {}", noun.get_name(), verb.get_name())),
            );
        } else {
            verbs.insert(noun.get_name().to_owned());
        }
    }
    verbs
}
