//! Every request field is used or refused. The compiler checks that once a request is destructured, and this test
//! checks that each one is.

use prost::Message as _;
use prost_types::FileDescriptorSet;

use super::{last, source};

/// These services only carry the frames of `tasuki-net`.
const TRANSPORTS: [&str; 2] = ["Peer", "Mirror"];

/// Whether `calls!`, `messages!` or a pattern binds every field of a message.
fn is_destructured(source: &str, message: &str) -> bool {
    source.match_indices(message).any(|(at, _)| {
        let (before, after) =
            (source[..at].rsplit('\n').next().unwrap().trim_start(), &source[at + message.len()..]);
        let is_call = before.ends_with("= ") && after.starts_with(',');
        let Some((fields, rest)) = after.strip_prefix(" {").and_then(|after| after.split_once('}')) else {
            return is_call;
        };
        let is_mapped = before.starts_with(char::is_uppercase) && before.ends_with(" = ");
        let is_pattern = before.ends_with([' ', ':']) && rest.trim_start().starts_with(['=', '|']);
        is_mapped || is_pattern && !fields.contains("..") && !fields.contains(": _")
    })
}

#[test]
fn every_request_is_destructured() {
    let set = FileDescriptorSet::decode(tasuki_proto::FILE_DESCRIPTOR_SET).unwrap();
    let server = source("node/rpc/src/server".as_ref());
    let services =
        set.file.iter().flat_map(|file| &file.service).filter(|it| !TRANSPORTS.contains(&it.name()));
    let requests = services.flat_map(|service| &service.method).map(|call| last(call.input_type()));
    let unchecked: Vec<_> = requests.filter(|request| !is_destructured(&server, request)).collect();
    assert!(unchecked.is_empty(), "bind every field of these, without `..` or `_`: {unchecked:?}");
}

#[test]
fn a_handler_that_may_skip_a_field_is_found() {
    assert!(is_destructured("|app, Ask { a, b }| a + b", "Ask"));
    for source in [
        "|app, it: Ask| it.a",
        "let Ask { a, .. } = it;",
        "let Ask { a, b: _ } = it;",
        "let it = Ask { a, b };",
        "let OtherAsk { a } = it;",
    ] {
        assert!(!is_destructured(source, "Ask"), "{source}");
    }
}
