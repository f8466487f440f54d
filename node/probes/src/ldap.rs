//! The `ldap` probe: a simple or anonymous bind (RFC 4511).

use tasuki_core::{
    config::TypedConfig,
    monitor::{ProbeError, ProbeOutput, ProbeRequest},
};

use crate::{
    dialogue::{self, ADDRESS, Dialogue, HOST, Ports, Server, TLS, port, quote_reply},
    password::PASSWORD_FILE,
    rights::Rights,
    slots::BlockingSlots,
    table::{Fault, ProbeType, TEXT, key},
    tls::{CA, VERIFY},
};

pub(crate) const PROBE: ProbeType = ProbeType {
    name: "ldap",
    doc: "an LDAP server answers a bind",
    keys: &[
        ADDRESS,
        port("Its port; by default 389, or 636 with `tls`."),
        key(
            "user",
            TEXT,
            "The bind DN, such as `cn=watch,dc=example,dc=com`. Without one, the bind is anonymous.",
        ),
        PASSWORD_FILE,
        TLS,
        HOST,
        CA,
        VERIFY,
    ],
    check: check_config,
    rights: Rights::UNPRIVILEGED,
    run: |probe_request, places| Box::pin(run_probe(probe_request, places)),
};

const PORTS: Ports = (389, 636);
/// Maximum size of a response.
const MAX_RESPONSE_BYTES: usize = 1 << 16;

/// BER tags.
mod is {
    pub(super) const INTEGER: u8 = 0x02;
    pub(super) const OCTET_STRING: u8 = 0x04;
    pub(super) const ENUMERATED: u8 = 0x0A;
    pub(super) const SEQUENCE: u8 = 0x30;
    pub(super) const BIND_REQUEST: u8 = 0x60;
    pub(super) const UNBIND_REQUEST: u8 = 0x42;
    pub(super) const SIMPLE_AUTH: u8 = 0x80;
}

fn check_config(given: &TypedConfig) -> Result<(), Fault> {
    let server = Server::of(given, PORTS)?;
    let (user, password) = (given.text("user"), given.text(PASSWORD_FILE.name));
    let fault = |key, why: &str, expected| Err(Fault { key, why: why.to_owned(), expected });
    match () {
        () if user.is_empty() && !password.is_empty() => {
            fault(PASSWORD_FILE.name, "is never used: there is no `user`", "`user = \"…\"` as well")
        }
        // Servers treat a bind without a password as anonymous, and accept it.
        () if !user.is_empty() && password.is_empty() => {
            fault("user", "has no password", "`password_file = \"…\"` as well")
        }
        () if !user.is_empty() && !server.is_private() => {
            let expected = "`tls = true` as well, or the path of the server's socket as `address`";
            fault("user", "would send its password unencrypted", expected)
        }
        () => Ok(()),
    }
}

async fn run_probe(request: ProbeRequest, slots: BlockingSlots) -> Result<ProbeOutput, ProbeError> {
    let (user, password) = (request.what.text("user"), request.what.text("password"));
    dialogue::run_dialogue(&request, &slots, PORTS, |dialogue| converse(dialogue, user, password)).await
}

async fn converse(dialogue: Dialogue, user: &str, password: &str) -> Result<(), ProbeError> {
    let mut dialogue = dialogue.start_tls().await?;
    let what = format!("the login at {}", dialogue.endpoint());
    dialogue.step(what, |dialogue| bind(dialogue, user, password)).await?;
    dialogue.quit(encode_message(2, &encode_tlv(is::UNBIND_REQUEST, &[])));
    Ok(())
}

/// Encodes tag, length and value.
fn encode_tlv(kind: u8, content: &[u8]) -> Vec<u8> {
    let length = content.len();
    let size = match u8::try_from(length) {
        Ok(short @ ..0x80) => vec![short],
        _ => [&[0x84][..], &u32::try_from(length).unwrap_or(u32::MAX).to_be_bytes()].concat(),
    };
    [&[kind][..], &size, content].concat()
}

fn encode_message(number: u8, content: &[u8]) -> Vec<u8> {
    encode_tlv(is::SEQUENCE, &[&encode_tlv(is::INTEGER, &[number]), content].concat())
}

async fn bind(dialogue: &mut Dialogue, user: &str, password: &str) -> Result<(), ProbeError> {
    let version_3 = encode_tlv(is::INTEGER, &[3]);
    let who = [
        version_3,
        encode_tlv(is::OCTET_STRING, user.as_bytes()),
        encode_tlv(is::SIMPLE_AUTH, password.as_bytes()),
    ];
    dialogue.send_bytes(&encode_message(1, &encode_tlv(is::BIND_REQUEST, &who.concat()))).await?;
    let [kind, first] = dialogue.peek::<2>().await?;
    let more = usize::from(first & 0x7F); // bytes of the length, where it is long
    if kind != is::SEQUENCE || (first >= 0x80 && !(1..=4).contains(&more)) {
        return Err(dialogue.wrong_protocol("LDAP").await);
    }
    let mut size = 2;
    if first >= 0x80 {
        size += more;
        dialogue.receive_until(|heard| heard.len() >= size).await?;
    }
    let length = parse_header(&dialogue.received()).map(|(_, length, _)| length);
    match length {
        Some(length) if length <= MAX_RESPONSE_BYTES => {
            let answer = dialogue.read_bytes(size + length).await?;
            check_bind_response(&answer[size..], user.is_empty())
                .unwrap_or_else(|| Err(not_ldap_message(&answer).into()))
        }
        _ => Err(dialogue.wrong_protocol("LDAP").await),
    }
}

fn not_ldap_message(answer: &[u8]) -> String {
    format!("the server does not speak LDAP: {}", quote_reply(answer))
}

/// The tag and length of the first element, and all bytes after them.
fn parse_header(bytes: &[u8]) -> Option<(u8, usize, &[u8])> {
    let (&[kind, first], rest) = bytes.split_first_chunk::<2>()?;
    if first < 0x80 {
        return Some((kind, first.into(), rest));
    }
    let (length, rest) = rest.split_at_checked(usize::from(first & 0x7F))?;
    let length = length.iter().fold(0_usize, |length, byte| length << 8 | usize::from(*byte));
    Some((kind, length, rest))
}

/// Consumes the first element, which must have the tag `wanted`.
fn take_element<'a>(bytes: &mut &'a [u8], wanted: u8) -> Option<&'a [u8]> {
    let all = *bytes;
    let (kind, length, rest) = parse_header(all)?;
    let (content, rest) = rest.split_at_checked(length)?;
    *bytes = rest;
    (kind == wanted).then_some(content)
}

/// Interprets a bind response; `None` if it is malformed.
fn check_bind_response(mut answer: &[u8], anonymous: bool) -> Option<Result<(), ProbeError>> {
    take_element(&mut answer, is::INTEGER)?;
    // A bind response, or a notice of disconnection.
    let (0x61 | 0x78, _, mut result) = parse_header(answer)? else { return None };
    let &[code] = take_element(&mut result, is::ENUMERATED)? else { return None };
    let (_nearest_known, diagnostic) =
        (take_element(&mut result, is::OCTET_STRING)?, take_element(&mut result, is::OCTET_STRING)?);
    let why = match code {
        0 => return Some(Ok(())),
        // The server requires authentication or TLS, so it is healthy.
        8 | 13 | 48 | 49 if anonymous => return Some(Ok(())),
        8 => "stronger authentication is required",
        13 => "TLS is required",
        32 | 34 | 48 | 49 => "authentication failed",
        51 => "the server is busy",
        52 => "the server is unavailable",
        53 => "the server is unwilling to perform",
        _ => "the bind was refused",
    };
    let diagnostic =
        if diagnostic.is_empty() { String::new() } else { format!(", {}", quote_reply(diagnostic)) };
    let why = format!("{why} (code {code}){diagnostic}");
    // Operations error, unavailable and "other" are faults of the server; the rest refuse this bind.
    Some(Err(if matches!(code, 1 | 52 | 80) { ProbeError::Failed(why) } else { ProbeError::Degraded(why) }))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use tasuki_core::config::Value;

    use super::*;
    use crate::dialogue::mock::{self, LIMIT, probe_request, seen, serve, text};

    fn answer(code: u8, diagnostic: &str) -> Vec<u8> {
        let parts = [
            encode_tlv(is::ENUMERATED, &[code]),
            encode_tlv(is::OCTET_STRING, b""),
            encode_tlv(is::OCTET_STRING, diagnostic.as_bytes()),
        ];
        encode_message(1, &encode_tlv(0x61, &parts.concat()))
    }

    #[tokio::test]
    async fn a_directory_that_asks_who_we_are_is_well_and_one_that_is_busy_is_not() {
        for (code, diagnostic) in [(0, ""), (48, "anonymous bind disallowed"), (13, "TLS required")] {
            let server = serve("", move |_| answer(code, diagnostic)).await;
            assert_eq!(seen("ldap", server.at, &[], LIMIT).await, Ok(()));
            server
                .expect_received(b"0\x0C\x02\x01\x01`\x07\x02\x01\x03\x04\0\x80\x000\x05\x02\x01\x02B\0")
                .await;
        }
        let busy = serve("", |_| answer(51, &"too many operations ".repeat(20))).await;
        let why = seen("ldap", busy.at, &[], LIMIT).await.unwrap_err();
        let diagnostic = "the server is busy (code 51), \"too many operations";
        assert!(
            why.starts_with(&format!("the login at {}: {diagnostic}", busy.at)) && why.len() < 300,
            "{why}"
        );
        let user = [("user", text("cn=watch")), ("password", text("pencil"))];
        let refuses = serve("", |_| answer(49, "")).await;
        let why = seen("ldap", refuses.at, &user, LIMIT).await.unwrap_err();
        assert!(why.ends_with("authentication failed (code 49)"), "{why}");
        let received = refuses.received();
        assert!(received.ends_with(b"\x04\x08cn=watch\x80\x06pencil"), "{received:?}");
    }

    #[tokio::test]
    async fn a_refused_bind_is_degraded_and_an_unavailable_server_has_failed() {
        let user = [("user", text("cn=watch")), ("password", text("pencil"))];
        for (code, expected) in [(49, "degraded"), (51, "degraded"), (52, "failed"), (80, "failed")] {
            let server = serve("", move |_| answer(code, "")).await;
            assert_eq!(mock::outcome("ldap", server.at, &user).await, expected, "{code}");
        }
    }

    #[tokio::test]
    async fn a_truncated_or_mismatched_answer_is_reported() {
        for strange in
            [&b"0\x03\x02\x01\x01"[..], b"0\x05\x02\x01\x01\x61\x00", b"0\x80", b"0\x84\x7F\xFF\xFF\xFF"]
        {
            let server = serve("", move |_| strange).await;
            let why = seen("ldap", server.at, &[], LIMIT).await.unwrap_err();
            assert!(why.contains("the server does not speak LDAP: "), "{why}");
        }
        let cut = serve("", |_| "0\u{0C}\u{02}\u{04}").await;
        let why = seen("ldap", cut.at, &[], LIMIT).await.unwrap_err();
        assert!(why.contains("the connection was closed"), "{why}");
    }

    #[test]
    fn a_password_is_not_sent_in_clear_text() {
        let fault = |own: &[(&str, Value)]| {
            check_config(&probe_request("ldap", ([10, 1, 0, 1], 389).into(), own, LIMIT).what)
                .map_err(|fault| fault.key)
        };
        let user = ("user", text("cn=watch"));
        let file = ("password_file", text("/etc/tasuki/ldap.password"));
        assert_eq!(fault(&[]), Ok(()));
        assert_eq!(fault(std::slice::from_ref(&file)), Err("password_file"));
        assert_eq!(fault(std::slice::from_ref(&user)), Err("user"));
        assert_eq!(fault(&[user.clone(), file.clone()]), Err("user"));
        assert_eq!(fault(&[user.clone(), file.clone(), ("tls", Value::Boolean(true))]), Ok(()));
        assert_eq!(fault(&[user, file, ("address", text("/run/slapd/ldapi"))]), Ok(()));
    }

    #[tokio::test]
    async fn who_is_absent_silent_or_endless_is_told() {
        mock::sick("ldap", &[]).await;
    }
}
