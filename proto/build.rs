//! Compiles the `.proto` files without `protoc`, and keeps their descriptors for reflection.

use std::{
    collections::BTreeMap,
    env,
    fmt::Write as _,
    fs,
    path::{Path, PathBuf},
};

use prost::Message;
use prost_build::{Config, Service, ServiceGenerator};
use protox::prost_reflect::prost_types::FileDescriptorProto;
use tonic_prost_build::FileDescriptorSet;

/// The fields that were added to a message whose Rust struct was already public: file, message and name. Programs
/// construct that struct, so it lacks the field, and `internal::v1` has the file's complete messages. No other file may
/// use such a message. `node/rpc/src/wire.rs` selects the complete ones.
const LATE_FIELDS: &[(&str, &str, &str)] = &[
    ("tasuki/v1/alert.proto", "ListAlertsRequest", "page_size"),
    ("tasuki/v1/alert.proto", "ListAlertsRequest", "page_token"),
    ("tasuki/v1/alert.proto", "ListAlertsResponse", "next_page_token"),
    ("tasuki/v1/decision.proto", "ListDecisionsRequest", "page_size"),
    ("tasuki/v1/decision.proto", "ListDecisionsRequest", "page_token"),
    ("tasuki/v1/decision.proto", "ListDecisionsResponse", "next_page_token"),
    ("tasuki/v1/incident.proto", "ListIncidentsRequest", "page_size"),
    ("tasuki/v1/incident.proto", "ListIncidentsRequest", "page_token"),
    ("tasuki/v1/incident.proto", "ListIncidentsResponse", "next_page_token"),
    ("tasuki/v1/registry.proto", "HistoryRequest", "page_size"),
    ("tasuki/v1/registry.proto", "HistoryRequest", "page_token"),
    ("tasuki/v1/registry.proto", "HistoryResponse", "next_page_token"),
    ("tasuki/v1/registry.proto", "ListKeysRequest", "page_size"),
    ("tasuki/v1/registry.proto", "ListKeysRequest", "page_token"),
    ("tasuki/v1/registry.proto", "ListKeysResponse", "next_page_token"),
    ("tasuki/v1/mirror_io.proto", "MirrorReplicaIo", "repaired_blocks"),
    ("tasuki/v1/verdict.proto", "VerdictResponse", "rehearsals"),
    ("tasuki/v1/verdict.proto", "VerdictResponse", "file_systems"),
];

/// The entries of lists whose request and response have late fields. The complete messages use the public structs of these,
/// so that each has one conversion.
const LIST_ENTRIES: &[&str] =
    &["AlertFilter", "AlertRecord", "Change", "DecisionRound", "IncidentRecord", "RegistryItem"];

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let root = PathBuf::from("proto");
    let mut files = Vec::new();
    for entry in fs::read_dir(root.join("tasuki/v1"))? {
        let path = entry?.path();
        if path.extension().is_some_and(|e| e == "proto") {
            files.push(path);
        }
    }
    files.sort();
    println!("cargo:rerun-if-changed=proto");
    let mut descriptors = protox::compile(&files, [&root])?;
    let out = PathBuf::from(env::var("OUT_DIR")?);
    fs::write(out.join("tasuki_descriptor.bin"), descriptors.encode_to_vec())?;

    generate_complete_messages(&descriptors, &out.join("internal"))?;
    for &(file, message, field) in LATE_FIELDS {
        let file = descriptors.file.iter_mut().find(|it| it.name() == file).ok_or(file)?;
        let message = file.message_type.iter_mut().find(|it| it.name() == message).ok_or(message)?;
        message.field.retain(|it| it.name() != field);
    }
    fs::write(out.join("calls.rs"), generate_call_impls(&methods_of(&descriptors.file))?)?;
    Config::new()
        .service_generator(Box::new(Services))
        // The calls between servers carry large bodies: shared, not copied.
        .bytes(
            ["PeerRequest", "PeerReply", "SnapshotChunk", "MirrorFrame"].map(|it| format!(".tasuki.v1.{it}")),
        )
        .compile_fds(descriptors)?;
    Ok(())
}

/// Generates the files that have a late field. They refer to the public messages of all other files.
fn generate_complete_messages(
    descriptors: &FileDescriptorSet,
    out: &Path,
) -> Result<(), Box<dyn std::error::Error>> {
    let has_late_field =
        |file: &&FileDescriptorProto| LATE_FIELDS.iter().any(|(name, ..)| *name == file.name());
    let (complete, others): (Vec<_>, Vec<_>) = descriptors.file.iter().partition(has_late_field);
    let mut config = Config::new();
    for file in others.into_iter().filter(|file| file.package() == "tasuki.v1") {
        let messages = file.message_type.iter().map(|message| message.name());
        for name in messages.chain(file.enum_type.iter().map(|it| it.name())) {
            config.extern_path(format!(".tasuki.v1.{name}"), format!("crate::v1::{name}"));
        }
    }
    for name in LIST_ENTRIES {
        config.extern_path(format!(".tasuki.v1.{name}"), format!("crate::v1::{name}"));
    }
    fs::create_dir_all(out)?;
    fs::write(out.join("calls.rs"), generate_call_impls(&methods_of(complete))?)?;
    Ok(config.out_dir(out).compile_fds(descriptors.clone())?)
}

/// Generates clients and server traits. The methods of a trait answer `UNIMPLEMENTED` by default, so that a service can
/// gain one without breaking its implementations. Tonic cannot do that for a service that streams responses, because
/// it would remove the trait's associated types.
struct Services;

impl ServiceGenerator for Services {
    fn generate(&mut self, service: Service, code: &mut String) {
        let has_defaults = !service.methods.iter().any(|method| method.server_streaming);
        let tonic = tonic_prost_build::configure().codec_path("crate::codec::RoomyCodec");
        tonic.generate_default_stubs(has_defaults).service_generator().generate(service, code);
    }
}

/// The methods that take a single request.
fn methods_of<'a>(files: impl IntoIterator<Item = &'a FileDescriptorProto>) -> Vec<Method> {
    let mut methods = Vec::new();
    for file in files {
        for service in &file.service {
            for method in service.method.iter().filter(|method| !method.client_streaming()) {
                methods.push(Method {
                    path: format!("/{}.{}/{}", file.package(), service.name(), method.name()),
                    request: method.input_type().to_owned(),
                    response: method.output_type().to_owned(),
                    server_streaming: method.server_streaming(),
                });
            }
        }
    }
    methods
}

struct Method {
    path: String,
    request: String,
    response: String,
    server_streaming: bool,
}

/// Implements `Call` or `Watch` for every request type that only one method uses.
fn generate_call_impls(methods: &[Method]) -> Result<String, std::fmt::Error> {
    let mut uses = BTreeMap::new();
    for method in methods {
        *uses.entry(&method.request).or_insert(0) += 1;
    }
    let mut text = String::new();
    let last = |name: &str| name.rsplit('.').next().unwrap_or_default().to_owned();
    for method in methods.iter().filter(|method| uses[&method.request] == 1) {
        let kind = if method.server_streaming { "Watch" } else { "Call" };
        writeln!(
            text,
            "impl crate::{kind} for {} {{ type Answer = {}; const PATH: &'static str = {:?}; }}",
            last(&method.request),
            last(&method.response),
            method.path
        )?;
    }
    Ok(text)
}
