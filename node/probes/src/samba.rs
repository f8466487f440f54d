//! The `samba` probe: checks that an SMB server negotiates a dialect, or that a share is accessible.

use std::time::Duration;

use tasuki_core::{
    config::TypedConfig,
    monitor::{ProbeError, ProbeOutput, ProbeRequest},
};

use crate::{
    client::Client,
    dialogue::{self, Dialogue, Ports, REMOTE_ADDRESS, Server, invalid_setting, port, quote_reply},
    password::PASSWORD_FILE,
    rights::Rights,
    slots::BlockingSlots,
    sockets,
    table::{Fault, ProbeType, TEXT, key},
};

pub(crate) const PROBE: ProbeType = ProbeType {
    name: "samba",
    doc: "a Samba or Windows server answers an SMB 2 or 3 negotiation; with `share`, `smbclient` can access it",
    keys: &[
        REMOTE_ADDRESS,
        port("Its port; by default 445."),
        key("share", TEXT, "The share to access."),
        key("user", TEXT, "The user to log in as. Without one, guest access is used."),
        PASSWORD_FILE,
    ],
    check: check_config,
    rights: Rights::UNPRIVILEGED,
    run: |probe_request, places| Box::pin(run_probe(probe_request, places)),
};

const PORTS: Ports = (445, 445);
/// Dialects 2.0.2, 2.1, 3.0 and 3.0.2. A server that requires a later one answers `STATUS_NOT_SUPPORTED`.
const DIALECTS: [u16; 4] = [0x0202, 0x0210, 0x0300, 0x0302];
/// The protocol id at the start of each message.
const PROTOCOL_ID: &[u8] = b"\xFESMB";
/// Maximum size of a response.
const MAX_RESPONSE_BYTES: usize = 1 << 16;
const HEADER_LEN: usize = 64;
/// The status codes, as `smbclient` prints them, with which a working server refuses a client.
const REFUSALS: [&str; 8] = [
    "NT_STATUS_ACCESS_DENIED",
    "NT_STATUS_ACCOUNT_",
    "NT_STATUS_INSUFFICIENT_RESOURCES",
    "NT_STATUS_LOGON_FAILURE",
    "NT_STATUS_NO_LOGON_SERVERS",
    "NT_STATUS_NO_SUCH_USER",
    "NT_STATUS_PASSWORD_",
    "NT_STATUS_REQUEST_NOT_ACCEPTED",
];

fn check_config(given: &TypedConfig) -> Result<(), Fault> {
    Server::remote(given, PORTS)?;
    let text = |key| given.text(key);
    let fault = |key, why: &str, expected| Err(Fault { key, why: why.to_owned(), expected });
    for (key, needs) in [("user", "share"), (PASSWORD_FILE.name, "user")] {
        if !text(key).is_empty() && text(needs).is_empty() {
            let expected =
                if needs == "share" { "`share = \"…\"` as well" } else { "`user = \"…\"` as well" };
            return fault(key, &format!("is never used: there is no `{needs}`"), expected);
        }
    }
    if !text("user").is_empty() && text(PASSWORD_FILE.name).is_empty() {
        return fault("user", "has no password", "`password_file = \"…\"` as well");
    }
    if text("share").contains(['/', '\\', '"']) || text("share").chars().any(char::is_control) {
        return fault("share", "is not a valid share name", "only its name, such as `files`");
    }
    if text("user").contains('%') || text("user").chars().any(char::is_control) {
        return fault("user", "is not a valid user name", "a name such as `watch` or `SHOP\\watch`");
    }
    Ok(())
}

async fn run_probe(request: ProbeRequest, slots: BlockingSlots) -> Result<ProbeOutput, ProbeError> {
    match request.what.text("share") {
        "" => dialogue::run_dialogue(&request, &slots, PORTS, converse).await,
        share => access_share(share, &request, &slots).await,
    }
}

async fn converse(mut dialogue: Dialogue) -> Result<(), ProbeError> {
    let what = format!("the response from {}", dialogue.endpoint());
    dialogue.step(what, negotiate).await
}

/// Sends NEGOTIATE. The chosen dialect does not matter.
async fn negotiate(dialogue: &mut Dialogue) -> Result<(), ProbeError> {
    let bytes = |numbers: &[u16]| numbers.iter().flat_map(|number| number.to_le_bytes()).collect::<Vec<_>>();
    let (credit, signing) = (1, 1);
    let head =
        [PROTOCOL_ID, &bytes(&[HEADER_LEN as u16, 0, 0, 0, 0, credit]), &[0; HEADER_LEN - 16]].concat();
    let body = [bytes(&[36, DIALECTS.len() as u16, signing, 0]), vec![0; 28], bytes(&DIALECTS)].concat();
    let length = u32::try_from(head.len() + body.len()).unwrap_or(u32::MAX).to_be_bytes();
    dialogue.send_bytes(&[&length[..], &head, &body].concat()).await?;
    let first = dialogue.peek::<8>().await?;
    let length = u32::from_be_bytes([first[0], first[1], first[2], first[3]]) as usize;
    if &first[4..] != PROTOCOL_ID || !(HEADER_LEN..MAX_RESPONSE_BYTES).contains(&length) {
        return Err(dialogue.wrong_protocol("SMB 2").await);
    }
    let answer = dialogue.read_bytes(4 + HEADER_LEN).await?;
    let status = u32::from_le_bytes([answer[12], answer[13], answer[14], answer[15]]);
    let why = format!("negotiation failed with status {status:#010x}");
    match status {
        0 | 0xC000_00BB => Ok(()), // success, or no common dialect
        // Access denied, insufficient resources, or too many connections.
        0xC000_0022 | 0xC000_009A | 0xC000_00D0 => Err(ProbeError::Degraded(why)),
        _ => Err(ProbeError::Failed(why)),
    }
}

async fn access_share(
    share: &str,
    request: &ProbeRequest,
    slots: &BlockingSlots,
) -> Result<ProbeOutput, ProbeError> {
    let server = Server::of(&request.what, PORTS).map_err(invalid_setting)?;
    let (user, password) = (request.what.text("user"), request.what.text("password"));
    // `smbclient` has no status code for a name that it cannot resolve.
    sockets::resolve(&server.address, server.port, request.limit).await?;
    let within = request.limit.max(Duration::from_secs(1)).as_secs();
    let path = format!("//{}/{share}", server.address);
    let mut arguments = ["--configfile=/dev/null", "--command=allinfo /"].map(str::to_owned).to_vec();
    arguments.extend([format!("--port={}", server.port), format!("--timeout={within}")]);
    arguments.push(if user.is_empty() { "--no-pass".to_owned() } else { format!("--user={user}") });
    arguments.push(path.clone());
    let client = Client {
        program: "smbclient".into(),
        package: "smbclient",
        arguments,
        environment: if user.is_empty() { Vec::new() } else { vec![("PASSWD_FD", "0".into())] },
        input: format!("{password}\n"),
    };
    let what = format!("accessing {path}");
    let ended = client.run(&what, slots, request.limit).await?;
    if ended.success {
        return Ok(ProbeOutput::default());
    }
    let why = format!("{what}: {}", quote_reply(ended.stdout.as_bytes()));
    let refused = REFUSALS.iter().any(|status| ended.stdout.contains(status));
    Err(if refused { ProbeError::Degraded(why) } else { ProbeError::Failed(why) })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::dialogue::mock::{self, LIMIT, probe_request, seen, serve, text};

    fn answer(status: u32) -> Vec<u8> {
        let head = [&[0, 0, 0, 64][..], PROTOCOL_ID, &[64, 0, 0, 0], &status.to_le_bytes(), &[0; 52]];
        head.concat()
    }

    #[tokio::test]
    async fn a_server_of_later_versions_is_well_and_one_that_refuses_is_not() {
        for well in [0, 0xC000_00BB] {
            let server = serve("", move |_| answer(well)).await;
            assert_eq!(seen("samba", server.at, &[], LIMIT).await, Ok(()));
            let received = server.received();
            assert_eq!(
                (received.len(), &received[..12]),
                (4 + 64 + 36 + 8, &b"\0\0\0\x6C\xFESMB\x40\0\0\0"[..])
            );
        }
        let full = serve("", |_| answer(0xC000_009A)).await;
        let why = seen("samba", full.at, &[], LIMIT).await;
        assert_eq!(
            why,
            Err(format!("the response from {}: negotiation failed with status 0xc000009a", full.at))
        );
        assert_eq!(mock::outcome("samba", full.at, &[]).await, "degraded");
    }

    #[test]
    fn settings_that_cannot_be_used_are_refused_before_anybody_looks() {
        let fault = |own: &[(&str, &str)]| {
            let own: Vec<_> = own.iter().map(|(key, value)| (*key, text(value))).collect();
            check_config(&probe_request("samba", ([10, 1, 0, 1], 445).into(), &own, LIMIT).what)
                .map_err(|fault| fault.key)
        };
        let file = ("password_file", "/etc/tasuki/files.password");
        assert_eq!(fault(&[("share", "files")]), Ok(()));
        assert_eq!(fault(&[("share", "files"), ("user", "SHOP\\watch"), file]), Ok(()));
        assert_eq!(fault(&[("share", "//nas/files")]), Err("share"));
        assert_eq!(fault(&[("user", "watch"), file]), Err("user"));
        assert_eq!(fault(&[("share", "files"), ("user", "watch")]), Err("user"));
        assert_eq!(fault(&[("share", "files"), ("user", "watch%pencil"), file]), Err("user"));
        assert_eq!(fault(&[("share", "files"), file]), Err("password_file"));
    }

    #[tokio::test]
    async fn who_is_absent_silent_or_endless_is_told() {
        mock::sick("samba", &[]).await;
    }
}
