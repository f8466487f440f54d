//! The `nfs` probe: sends the RPC NULL call (RFC 5531).

use tasuki_core::monitor::ProbeError;

use crate::{
    dialogue::{self, Dialogue, Ports, REMOTE_ADDRESS, Server, port},
    rights::Rights,
    table::ProbeType,
};

pub(crate) const PROBE: ProbeType = ProbeType {
    name: "nfs",
    doc: "an NFS server answers the RPC NULL call over TCP; nothing is mounted",
    keys: &[REMOTE_ADDRESS, port("Its port; by default 2049.")],
    check: |given| Server::remote(given, PORTS).map(drop),
    rights: Rights::UNPRIVILEGED,
    run: |order, places| {
        Box::pin(async move { dialogue::run_dialogue(&order, &places, PORTS, converse).await })
    },
};

const PORTS: Ports = (2049, 2049);

/// Transaction id, CALL, RPC version 2, the NFS program, version 4, procedure NULL, and no credentials.
const NULL_CALL: [u32; 10] = [0x7461_7375, 0, 2, 100_003, 4, 0, 0, 0, 0, 0];
/// The last-fragment bit of a record marker.
const LAST_FRAGMENT: u32 = 1 << 31;
/// Maximum size of a response.
const MAX_RESPONSE_BYTES: u32 = 1024;

async fn converse(mut dialogue: Dialogue) -> Result<(), ProbeError> {
    let what = format!("the response from {}", dialogue.endpoint());
    dialogue.step(what, call_null).await
}

async fn call_null(dialogue: &mut Dialogue) -> Result<(), ProbeError> {
    let length = LAST_FRAGMENT | size_of_val(&NULL_CALL) as u32;
    let call: Vec<u8> = [length].iter().chain(&NULL_CALL).flat_map(|number| number.to_be_bytes()).collect();
    dialogue.send_bytes(&call).await?;
    let head = u32::from_be_bytes(dialogue.peek::<4>().await?);
    let length = head & !LAST_FRAGMENT;
    if head & LAST_FRAGMENT == 0 || !(12..MAX_RESPONSE_BYTES).contains(&length) {
        return Err(dialogue.wrong_protocol("NFS").await);
    }
    let answer = dialogue.read_bytes(4 + length as usize).await?;
    let numbers: Vec<u32> =
        answer[4..].as_chunks().0.iter().map(|bytes| u32::from_be_bytes(*bytes)).collect();
    check_reply(&numbers)
}

/// Checks a reply: transaction id, message type, reply status, verifier and accept status.
fn check_reply(answer: &[u32]) -> Result<(), ProbeError> {
    let why = match answer {
        [call, ..] if *call != NULL_CALL[0] => "wrong transaction ID",
        // Success, or the server has only other NFS versions.
        [_, 1, 0, _, 0, 0 | 2, ..] => return Ok(()),
        [_, 1, 0, _, 0, 1, ..] => "the NFS program is unavailable",
        [_, 1, 0, _, 0, 5, ..] => "RPC system error",
        [_, 1, 1, ..] => return Err(ProbeError::Degraded("the call was denied".to_owned())),
        _ => "unrecognised RPC reply",
    };
    Err(ProbeError::Failed(why.to_owned()))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::dialogue::mock::{self, LIMIT, seen, serve};

    fn answer(numbers: &[u32]) -> Vec<u8> {
        let length = LAST_FRAGMENT | size_of_val(numbers) as u32;
        [length].iter().chain(numbers).flat_map(|number| number.to_be_bytes()).collect()
    }

    #[tokio::test]
    async fn a_server_of_another_version_is_well_and_one_without_nfs_is_not() {
        for well in [vec![NULL_CALL[0], 1, 0, 0, 0, 0], vec![NULL_CALL[0], 1, 0, 0, 0, 2, 3, 3]] {
            let server = serve("", move |_| answer(&well)).await;
            assert_eq!(seen("nfs", server.at, &[], LIMIT).await, Ok(()));
            server.expect_received(answer(&NULL_CALL)).await;
        }
        for (bad, why) in [
            (vec![NULL_CALL[0], 1, 0, 0, 0, 1], "the NFS program is unavailable"),
            (vec![NULL_CALL[0], 1, 1, 0, 2, 2], "the call was denied"),
            (vec![NULL_CALL[0], 1, 0, 0, 0, 5], "RPC system error"),
            (vec![7, 1, 0, 0, 0, 0], "wrong transaction ID"),
            (vec![NULL_CALL[0], 1, 0], "unrecognised RPC reply"),
        ] {
            let server = serve("", move |_| answer(&bad)).await;
            let result = seen("nfs", server.at, &[], LIMIT).await;
            assert_eq!(result, Err(format!("the response from {}: {why}", server.at)));
        }
        assert!(matches!(check_reply(&[NULL_CALL[0], 1, 1, 1, 5]), Err(ProbeError::Degraded(_))));
    }

    #[tokio::test]
    async fn who_is_absent_silent_or_endless_is_told() {
        mock::sick("nfs", &[]).await;
    }
}
