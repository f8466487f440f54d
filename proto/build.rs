//! Compiles the `.proto` files without `protoc`, and keeps their descriptors for reflection.

use std::{collections::BTreeMap, env, fmt::Write as _, fs, path::PathBuf};

use prost::Message;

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
    let descriptors = protox::compile(&files, [&root])?;
    let out = PathBuf::from(env::var("OUT_DIR")?);
    fs::write(out.join("tasuki_descriptor.bin"), descriptors.encode_to_vec())?;
    let mut methods = Vec::new();
    for file in &descriptors.file {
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
    fs::write(out.join("calls.rs"), generate_call_impls(&methods)?)?;
    tonic_prost_build::configure()
        .build_client(true)
        .build_server(true)
        .codec_path("crate::codec::RoomyCodec")
        // The calls between servers carry large bodies: shared, not copied.
        .bytes(".tasuki.v1.PeerRequest")
        .bytes(".tasuki.v1.PeerReply")
        .bytes(".tasuki.v1.SnapshotChunk")
        .bytes(".tasuki.v1.MirrorFrame")
        .compile_fds(descriptors)?;
    Ok(())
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
