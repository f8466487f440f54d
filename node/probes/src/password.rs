//! Passwords for probes that log in, and the secrets of notifications. Only the node's user can read their
//! files, and the helper that talks to the network is unprivileged. So the privileged helper reads the secret,
//! and the node adds it to the request.

use std::{collections::BTreeMap, fs::File, io::Read as _};

use tasuki_core::{
    config::{HIDDEN, TypedConfig, Value},
    monitor::{ProbeError, ProbeOutput, ProbeRequest},
    secrets::SecretValues,
    types::{AttributeKind, BuiltIn},
};

use crate::{
    rights::Rights,
    slots::BlockingSlots,
    table::{ProbeType, key},
};

/// The key of a monitor that logs in. Its probe receives the password as the value `password`.
pub(crate) const PASSWORD_FILE: BuiltIn = key(
    "password_file",
    AttributeKind::Path,
    "A file with the password on its first line; only the node has to be able to read it.",
);

/// Not a monitor type: reads a password file.
pub(crate) const PROBE: ProbeType = ProbeType {
    name: "password",
    doc: "a file contains a password",
    keys: &[],
    check: |_| Ok(()),
    rights: Rights::Node,
    run: |probe_request, places| Box::pin(run_probe(probe_request, places)),
};

/// Bound on a secret's length, in bytes.
const MAX_SECRET_BYTES: u64 = 16 << 10;
/// Some editors begin a file with it. It is no part of the secret.
const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();
/// The keys that name a secret file, each with the value as which a probe receives the content.
const SECRET_FILES: [(&str, &str); 4] = [
    (PASSWORD_FILE.name, "password"),
    ("url_file", "url"),
    ("routing_key_file", "routing_key"),
    ("headers_file", HEADERS),
];
/// The only secret that has several lines.
pub(crate) const HEADERS: &str = "headers";
/// Shorter words of a secret are not hidden, because they occur in any text.
const MIN_HIDDEN_WORD: usize = 4;

/// The requests that read the secrets of `request`, each with the name of its value.
pub(crate) fn secret_requests(request: &ProbeRequest) -> Vec<(&'static str, ProbeRequest)> {
    let reading = |(key, name): (&str, &'static str)| {
        let file = request.what.values.get(key)?.clone();
        let values = [("file".to_owned(), file), ("secret".to_owned(), Value::String(name.to_owned()))];
        let what =
            TypedConfig { name: PROBE.name.into(), values: values.into(), per_server: BTreeMap::new() };
        Some((name, ProbeRequest { what, program: None, limit: request.limit, for_lease: false }))
    };
    SECRET_FILES.into_iter().filter_map(reading).collect()
}

/// Hides secrets in a server's reply. It goes by their words, because a server may escape what is between them.
pub(crate) fn hide(reply: &str, secrets: &[&str]) -> String {
    let words = secrets.iter().flat_map(|secret| secret.split(|char: char| !char.is_alphanumeric()));
    let mut words: Vec<&str> = words.filter(|word| word.len() >= MIN_HIDDEN_WORD).collect();
    words.extend(secrets.iter().copied().filter(|secret| secret.len() >= MIN_HIDDEN_WORD));
    words.sort_by_key(|word| std::cmp::Reverse(word.len()));
    words.into_iter().fold(reply.to_owned(), |reply, word| reply.replace(word, HIDDEN))
}

/// Hides a password that a server has repeated. One that equals the user's name stays: its mask would give it away.
pub(crate) fn hide_in_error(mut error: ProbeError, given: &TypedConfig) -> ProbeError {
    let password = given.text("password");
    let secrets: SecretValues =
        (password != given.text("user")).then(|| password.to_owned()).into_iter().collect();
    let (ProbeError::Failed(why)
    | ProbeError::Degraded(why)
    | ProbeError::NotRun(why)
    | ProbeError::Late(why)) = &mut error;
    *why = secrets.mask(why);
    error
}

async fn run_probe(request: ProbeRequest, slots: BlockingSlots) -> Result<ProbeOutput, ProbeError> {
    let (file, name) = (request.what.text("file").to_owned(), request.what.text("secret").to_owned());
    let read =
        slots.prepare(&format!("reading {file}"), request.limit, move || read_secret(&file, &name)).await?;
    read.map(|first_line| ProbeOutput { code: 0, first_line }).map_err(ProbeError::NotRun)
}

fn read_secret(file: &str, name: &str) -> Result<String, String> {
    let wrong = |why: &dyn std::fmt::Display| format!("the {name} in {file} cannot be used: {why}");
    let mut text = Vec::new();
    let opened = File::open(file).map_err(|error| wrong(&error))?;
    opened
        .take(MAX_SECRET_BYTES + BYTE_ORDER_MARK.len() as u64)
        .read_to_end(&mut text)
        .map_err(|error| wrong(&error))?;
    let text = text.strip_prefix(BYTE_ORDER_MARK).unwrap_or(&text);
    let (secret, part) = match name {
        HEADERS => (text, "the file"),
        _ => (text.split(|byte| *byte == b'\n').next().unwrap_or_default(), "the first line"),
    };
    match String::from_utf8(secret.strip_suffix(b"\r").unwrap_or(secret).to_vec()) {
        Ok(secret) if secret.is_empty() => Err(wrong(&format!("{part} is empty"))),
        Ok(secret) if secret.len() < MAX_SECRET_BYTES as usize && !secret.contains('\0') => Ok(secret),
        _ => Err(wrong(&format!("{part} is too long or is not text"))),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::{fs, os::unix::fs::PermissionsExt as _, process::Stdio};

    use tokio::process::Command;

    use super::*;
    use crate::{
        dialogue::mock::{LIMIT, probe_request, serve, text},
        pool::ProbePool,
    };

    /// Not a test: the helper process for the last test. Its rights are the argument after the marker.
    #[test]
    #[ignore = "a role, for the test below"]
    fn plays_a_helper() {
        let mut args = std::env::args_os();
        if args.any(|arg| arg == "helper-of-passwords") {
            let _said_by_itself = crate::run_helper(args);
            std::process::exit(0);
        }
    }

    #[test]
    fn only_the_first_line_of_the_file_is_the_password() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("password");
        let file = file.to_str().unwrap();
        for (text, known) in [
            ("s ü§\r\nnotes", Some("s ü§")),
            ("x", Some("x")),
            ("\u{feff}x\r\n", Some("x")),
            ("\nx", None),
            ("a\0b", None),
        ] {
            fs::write(file, text).unwrap();
            assert_eq!(read_secret(file, "password").ok().as_deref(), known, "{text:?}");
        }
        fs::write(file, "A: b\nC: d\n").unwrap();
        assert_eq!(read_secret(file, HEADERS).unwrap(), "A: b\nC: d\n");
        for wrong in [b"\xFFsecret".to_vec(), b"secret".repeat(3000)] {
            fs::write(file, wrong).unwrap();
            let why = read_secret(file, "password").unwrap_err();
            assert!(why.contains(file) && !why.contains("secret"), "{why}");
        }
    }

    #[tokio::test]
    async fn a_probe_gets_the_password_without_access_to_its_file() {
        let pool = ProbePool::start(|_| {
            let mut program = Command::new("/proc/self/exe");
            let role = ["--exact", "password::tests::plays_a_helper", "--ignored", "--nocapture"];
            program.args(role).arg("helper-of-passwords").stdout(Stdio::null());
            program
        })
        .unwrap();
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("password");
        fs::write(&file, "pencil\n").unwrap();
        fs::set_permissions(&file, fs::Permissions::from_mode(0o600)).unwrap();
        // The server asks for SCRAM, which the client begins only if it has a password.
        let asks = b"R\0\0\0\x17\0\0\0\x0ASCRAM-SHA-256\0\0";
        let server = serve("", move |asked| match asked {
            [b'p', ..] => &b"E\0\0\0\x19C28P01\0Mnot pencil\0\0\0"[..],
            _ => &asks[..],
        })
        .await;
        let own = [("user", text("watch")), ("password_file", text(file.to_str().unwrap()))];
        let why = pool.look(probe_request("postgresql", server.at, &own, LIMIT)).await.unwrap_err();
        assert!(matches!(&why, ProbeError::Degraded(why) if why.starts_with("the login at ")), "{why}");
        assert!(why.to_string().contains("not ***"), "{why}");
        assert!(server.received().windows(13).any(|part| part == b"SCRAM-SHA-256"));
        fs::remove_file(&file).unwrap();
        let why = pool.look(probe_request("postgresql", server.at, &own, LIMIT)).await.unwrap_err();
        assert!(matches!(&why, ProbeError::NotRun(why) if why.contains("No such file")), "{why}");
    }
}
